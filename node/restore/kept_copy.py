"""The folder in which `steled check-backup --keep` keeps its checked store between runs.

    checked-copy/          store/, and state.json, which says how far it was replayed
    checked-copy.work/     the next copy, which begins as hard links
    checked-copy.former/   the copy that is being replaced
    base/                  the newest base, if the destination does not take it (stele.backup.rehearsed)
    distrusted             says that a whole check has failed, which runs without the lock
    lock                   held by the run that uses the copy

A run that is killed leaves the last good copy.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import msgspec

from consensus.log.durable_log import DurableLog
from node.restore.checked_restore import Report
from node.restore.rehearsals import SEED, withdraw_bases
from stele.backup.chains import Source
from stele.backup.rehearsed import LOCAL_FOLDER
from stele.backup.repository import ChainLink
from stele.common.files import sync_directory, write_private
from storage.conversion.format_upgrade import STORE_FORMAT
from storage.database import directory
from storage.learned import save_learned
from storage.store import Store

_STATE = "state.json"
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
        folder.chmod(0o700)

    @contextmanager
    def locked(self) -> Iterator[Path]:
        """Tidy up after killed runs, and yield an empty folder for the work. Raises StoreInUse."""
        with directory.DirectoryLock(self.folder):
            if self._former.exists() and not self.copy.exists():
                self._former.rename(self.copy)
            directory.remove(self._former)
            self.drop_if_distrusted()
            directory.remove(self._work)
            self._work.mkdir()
            try:
                yield self._work
            finally:
                directory.remove(self._work)

    def distrust(self) -> None:
        """Withdraw the copy's bases, and make the holder of the lock delete the copy."""
        self._distrusted.touch()
        sync_directory(self.folder)
        withdraw_bases(self.rehearsals)

    def drop_if_distrusted(self) -> bool:
        """Call it with the lock, also after recording a base: `distrust` may have missed that record."""
        if not self._distrusted.exists():
            return False
        withdraw_bases(self.rehearsals)
        directory.remove(self.copy)
        directory.remove(self.folder / LOCAL_FOLDER)
        sync_directory(self.folder)
        self._distrusted.unlink()
        return True

    def continued(self, source: Source) -> Source | None:
        """The part of an archive that follows the copy. None without a copy that the archive continues."""
        try:
            state = msgspec.json.decode((self.copy / _STATE).read_bytes(), type=_State)
        except (FileNotFoundError, msgspec.MsgspecError):
            return None
        end = source.end
        if end is None or end.chain != state.chain or end.last < state.applied_index:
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
