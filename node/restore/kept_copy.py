"""The folder in which `steled check-backup --keep` keeps its checked store between runs.

    checked-copy/          store/, and state.json, which says how far it was replayed
    checked-copy.work/     the next copy, which begins as hard links
    checked-copy.former/   the copy that is being replaced
    base/                  the newest base, if the destination does not take it (stele.backup.rehearsed)
    distrusted             a whole check has found damage; the lock's holder moves this into the copy
    failed                 names the data whose whole check has failed
    kept-by-steled         marks the folder as ours
    lock                   held by the run that uses the copy

A run that is killed leaves the last good copy. A copy goes only for a checked one that has its writes.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import msgspec

from consensus.log.durable_log import DurableLog
from node.restore.checked_restore import CannotCheck, Report
from node.restore.rehearsals import SEED, withdraw_bases
from stele.backup.archive import Archive
from stele.backup.chains import Source, newest_of
from stele.backup.repository import BackupInvalid, ChainLink
from stele.common.files import sync_directory, write_private
from stele.format.times import format_time
from storage.conversion.format_upgrade import STORE_FORMAT
from storage.database import directory
from storage.learned import save_learned
from storage.store import Store

_STATE = "state.json"
_MARK = "kept-by-steled"
_VERSION = SEED + STORE_FORMAT


class _State(msgspec.Struct, frozen=True):
    version: bytes
    chain: str
    applied_index: int
    complete_us: int


class KeptCopy:
    """`rehearsals` is the file that records the copy's bases. All methods raise OSError."""

    def __init__(self, folder: Path, rehearsals: Path) -> None:
        self.folder = folder
        self.copy = folder / "checked-copy"
        self._work = folder / "checked-copy.work"
        self._former = folder / "checked-copy.former"
        self._distrusted = folder / "distrusted"
        self.rehearsals = rehearsals
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        names = {each.name for each in folder.iterdir() if each.resolve() != rehearsals.resolve()}
        if _MARK not in names and names - {"lost+found"}:
            raise CannotCheck(f"--keep needs a new or empty folder, but {folder} has other files")
        (folder / _MARK).touch()
        folder.chmod(0o700)

    @contextmanager
    def locked(self) -> Iterator[Path]:
        """Tidy up after killed runs, and yield an empty folder for the work. Raises StoreInUse."""
        with directory.DirectoryLock(self.folder):
            if self._former.exists() and not self.copy.exists():
                self._former.rename(self.copy)
            directory.remove(self._former)
            self.set_aside_if_distrusted()
            directory.remove(self._work)
            self._work.mkdir()
            try:
                yield self._work
            finally:
                directory.remove(self._work)

    def distrust(self) -> None:
        """Withdraw the copy's bases, and make the holder of the lock set the copy aside."""
        self._distrusted.touch()
        sync_directory(self.folder)
        withdraw_bases(self.rehearsals)

    def set_aside_if_distrusted(self) -> bool:
        """Call it with the lock, also after recording a base: `distrust` may have missed that record."""
        if not self._distrusted.exists():
            return False
        withdraw_bases(self.rehearsals)
        self.copy.mkdir(exist_ok=True)
        self._distrusted.rename(self.copy / self._distrusted.name)
        return True

    def _state(self) -> _State | None:
        try:
            return msgspec.json.decode((self.copy / _STATE).read_bytes(), type=_State)
        except (FileNotFoundError, msgspec.MsgspecError):
            return None

    def newest_in(self, archive: Archive | None, warn: Callable[[str], None]) -> Source | None:
        """The archive's newest data. Raises as `newest_of`, also if it lacks writes of the copy."""
        state = self._state()  # First, because another run may continue the copy.
        source = None if archive is None else newest_of(archive, warn)
        if state is None:
            return source
        if source is not None and (end := source.end) is not None:
            continued_us = min(end.at_us, source.base.link.continues.get(state.chain, 0))
            is_same = end.chain == state.chain
            if (end.last >= state.applied_index) if is_same else (continued_us >= state.complete_us):
                return source
        raise BackupInvalid(
            f"the archive lacks writes up to {format_time(state.complete_us)}, which the kept copy has. "
            "Put back the archive's files. If you gave up those writes or that archive on purpose, move "
            f"{self.copy} elsewhere. Erasures no longer reach it"
        )

    def continued(self, source: Source) -> Source | None:
        """The part of an archive that follows the copy. None without a trusted copy of the same chain."""
        state = self._state()
        is_distrusted = (self.copy / self._distrusted.name).exists()
        if state is None or state.chain != source.base.link.chain or is_distrusted:
            return None
        if state.version != _VERSION or not (self.copy / directory.STORE / "CURRENT").exists():
            return None
        link = ChainLink(state.chain, state.complete_us, {})
        base = msgspec.structs.replace(source.backup, applied_index=state.applied_index, link=link)
        return source._replace(backup=base)

    def replace_by(self, folder: Path, source: Source, report: Report) -> None:
        """Make the closed store in `folder`, which has passed, the copy. Raises StorageError too."""
        state = _State(_VERSION, source.base.link.chain, report.applied_index, report.complete_us or 0)
        new = folder / self.copy.name
        new.mkdir()
        (folder / directory.STORE).rename(new / directory.STORE)
        write_private(new / _STATE, msgspec.json.encode(state))
        directory.sync_tree(new / directory.STORE)
        directory.sync_tree(new)
        if self.copy.exists():
            self.copy.rename(self._former)
        new.rename(self.copy)
        sync_directory(self.folder)
        directory.remove(self._former)
        self._purge()

    def _purge(self) -> None:
        """Remove erased contents from the files, as a node does. They must have no other hard links."""
        with closing(Store.open(self.copy, ignore_mark=True)) as store:
            if not (pending := store.clearing.pending()):
                return
            store.clearing.rewriting(pending)()
            # The log keeps its last entry, so an erasure in that entry needs another pass.
            first_index = DurableLog(store.raft_rows).first_index
            cleared = [each for each in pending if each.raft_index < first_index]
            store.clearing.complete(cleared, time.time_ns() // 1_000)
            for state in store.machine.ledgers.values():
                save_learned(store.engine, state)
