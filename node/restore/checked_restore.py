"""Restores a backup or an archive into a folder, and verifies its data and signatures.

`steled restore` keeps the result, and `steled check-backup` deletes it or continues it later (kept_copy.py).
"""

from __future__ import annotations

import errno
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from consensus.errors import ConsensusError
from consensus.raft.recovery import payloads_after
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.restore.log_rebuild import fault_of_log
from node.restore.rehearsals import Rehearsal, digest_of, extended
from node.restore.replay import Replay, drop_unapplied
from node.restore.stored_journals import LedgerCheck, StoredJournals, named_ledgers
from node.restore.verifier import Signed, verifying
from node.trust.keys.key_journal import RecordedKeys
from node.upkeep.restored import note_unstarted
from stele.backup.chains import Source
from stele.backup.repository import Backup, BackupArchived, BackupInvalid
from stele.backup.restore import restore
from stele.common.text import NotText, restored
from stele.encryption import Identities
from stele.format.times import format_time
from stele.format.wording import plural
from stele.verify.errors import VerificationError
from stele.verify.key_history import KeyStatement, note_in
from stele.verify.limits import POLICY_SIZE_BYTES_MAX
from stele.verify.policy import TrustPolicy
from storage import keys, limits
from storage.check import fsck
from storage.check.findings import STORE_FORMAT_PLACE, FsckReport, Progress
from storage.conversion.format_upgrade import upgrade_closed
from storage.database import directory
from storage.database.engine import Engine
from storage.erasure.erased_ranges import under
from storage.errors import DiskSpaceShort, FormatUnknown, NotAStore, StorageError, StorageFailed
from storage.ledger_state import LedgerState
from storage.store import Store

_DISK_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EFBIG)
_SCRATCH_SIZE_BYTES = 200
"""The least temporary space that one of the long checks needs for each revision of a large ledger."""
_SCRATCHES_TOGETHER = 4


class CannotCheck(Exception):
    """An argument is unusable."""


@dataclass
class Report:
    """The result of the checks.

    `data` lists damage to the database and to the stored files. Journals are verified only without damage.
    `complete_us` is the time up to which the data has all writes. `replayed_entries` is None without an
    archive. `digest` names the data, as in rehearsals.py. `trusted` is the rehearsal that stands for fsck and
    the verifier.
    """

    backup: Backup | None = None
    data: FsckReport = field(default_factory=FsckReport)
    journals: list[LedgerCheck] = field(default_factory=list)
    unapplied_entries: int = 0
    warnings: list[str] = field(default_factory=list)
    complete_us: int | None = None
    replayed_entries: int | None = None
    manifest_digest: str = ""
    digest: str = ""
    trusted: Rehearsal | None = None
    is_foreign: bool = False
    """Whether the policies have refused the whole cluster, so that the data was not checked."""
    applied_index: int = 0
    is_unsound: bool = False
    """Whether fsck or the verifier has a finding, as opposed to a missing file or an unmet policy."""
    passed_at: str | None = None
    """When the same backup has passed, if it was not checked again."""
    is_continued: bool = False
    """Whether the replay began at a kept copy."""
    stored_base: str | None = None
    """The id of the base that was made from the result."""

    @property
    def passed(self) -> bool:
        return not self.data.findings and all(each.result != "failed" for each in self.journals)

    def rehearsal(self) -> Rehearsal:
        """The record of data that has passed just now."""
        times = format_time(self.complete_us or 0), format_time(time.time_ns() // 1_000)
        return Rehearsal(self.backup.id if self.backup else "", self.manifest_digest, self.digest, *times)

    def lines(self) -> Iterator[str]:
        """The findings, and how far each ledger is proved."""
        yield from (f"{finding.where}: {finding.what}" for finding in self.data.findings)
        later = "not signed" if self.replayed_entries is None else "signed by the log key alone"
        for each in self.journals:
            until = f" up to {each.signed_until}" if each.signed_until else ""
            signed = plural(each.signed_blocks, "block")
            yield f"{each.ledger}: {each.result}: {signed} signed{until}, {each.unsigned_blocks} {later}"
            if each.note is not None:
                yield f"  {each.note}"
        yield from (f"warning: {each}" for each in self.warnings)
        if self.is_foreign:
            yield "the data was not checked for damage, because no policy proves its cluster"
        if self.passed and (trusted := self.trusted) is not None:
            yield (
                f"trusted the rehearsal of {trusted.checked_at} for the data up to {trusted.complete_until}, "
                "instead of fsck and the verifier. Checked the hashes of files, the signatures of segments, "
                "and the roots of journals"
            )
        if self.is_continued:
            yield "continued the kept copy: checked the signatures of new segments, and the roots of journals"
        if self.stored_base is not None:
            yield f"kept the copy. Its base is {self.stored_base}"
        if self.passed and self.replayed_entries is not None and self.complete_us is not None:
            entries = plural(self.replayed_entries, "log record")
            yield f"replayed {entries}: the data is complete up to {format_time(self.complete_us)}"


def read_policies(paths: Sequence[Path]) -> list[TrustPolicy]:
    """Raises CannotCheck."""
    policies = []
    for path in paths:
        try:
            with path.open("rb") as file:
                policies.append(TrustPolicy.parse(restored(file.read(POLICY_SIZE_BYTES_MAX + 1))))
        except OSError as error:
            raise CannotCheck(f"--policy: {path}: {error.strerror or error}") from error
        except (NotText, VerificationError) as error:
            raise CannotCheck(f"--policy: {path}: {error}") from error
    return policies


def _revisions_of(ledger: LedgerState) -> int:
    return sum(each.revisions for each in ledger.tables.values())


def _forget_scans(database: Path) -> None:
    """Delete the saved results of scans, which only the same scans could check. The node repeats them.

    Forged results would spoil the order of query results, or keep contents from expiring.
    """
    with closing(Engine(database)) as engine:
        batch = engine.batch()
        batch.delete_range(*under(keys.LEARNED))
        batch.delete(keys.EXPIRY_CURSORS)
        engine.write(batch, sync=True)


@dataclass
class CheckedRestore:
    """One restore into the empty `folder`, whose results go into `report`.

    `is_kept`: a node will run on the data. `later_keys` are statements about keys from after the time that
    is restored. `stops_early`: skip the long checks if no policy proves the cluster. `rehearsals` may stand
    for those checks. `check_first` can refuse the data before them; it gets the number of blocks of $system
    that the policies prove. `copy` is a folder with a checked store, which stands for the source's base.
    `repeats_checks`: a rehearsal only proves its base, and does not stand for the long checks.
    """

    source: Source
    identities: Identities
    policies: list[TrustPolicy]
    folder: Path
    report: Report
    show: Progress
    is_kept: bool = False
    later_keys: Sequence[bytes] = ()
    stops_early: bool = True
    rehearsals: Sequence[Rehearsal] = ()
    check_first: Callable[[Store, int], None] = lambda store, signed_size: None
    copy: Path | None = None
    repeats_checks: bool = False

    def run(self) -> None:
        """Disk errors, an unknown format and failures of the destination are raised. Damage is reported."""
        try:
            self._by_digest = {} if self.repeats_checks else {each.digest: each for each in self.rehearsals}
            if self.copy is None:
                self._take_base()
            else:
                directory.copy_store(self.copy / directory.STORE, self.folder / directory.STORE)
                self.report.is_continued = True
            self._check(self._replay())
        except BackupArchived:
            raise
        except BackupInvalid as error:
            self.report.journals = []
            self.report.data.add("backup", str(error))
        except (FormatUnknown, DiskSpaceShort):
            raise
        except (StorageError, ConsensusError) as error:
            if isinstance(error, StorageFailed) and error.errno in _DISK_ERRNOS:
                raise
            self.report.data.add("store", str(error))

    def _take_base(self) -> None:
        self._pin_manifest()
        self._download()
        if not fsck.is_store(self.folder):
            raise NotAStore("the backup has no database")
        note_unstarted(self.folder)
        upgrade_closed(self.folder / directory.STORE)
        if self.is_kept or self.source.archive is not None:
            _forget_scans(self.folder / directory.STORE)

    def _pin_manifest(self) -> None:
        """Read the list of files once, because the destination could answer differently the next time."""
        backup = msgspec.structs.replace(self.source.backup, files=tuple(self.source.backup.files))
        self.source = self.source._replace(backup=backup)
        self.report.manifest_digest = digest_of(backup)
        self._note_digest(self.report.manifest_digest)

    def _note_digest(self, digest: str) -> None:
        self.report.digest = digest
        self.report.trusted = self._by_digest.get(digest, self.report.trusted)

    def _check(self, signers: dict[bytes, str]) -> None:
        """Check the signatures, which takes no time, and then the data beneath them."""
        report = self.report
        try:
            with closing(Store.open(self.folder, ignore_mark=True)) as store:
                signed = self._check_journals(store)
                revisions = max(map(_revisions_of, store.machine.ledgers.values()), default=0)
        except Exception:
            if self._is_sound():  # Damaged rows can raise any error, and fsck names them.
                raise
            return
        if report.passed:
            with closing(Store.open(self.folder, ignore_mark=True)) as store:
                self._check_signers(store, signers, signed[SYSTEM_LEDGER][0])
                self.check_first(store, signed[SYSTEM_LEDGER][0])
        report.is_foreign = self.stops_early and any(
            each.ledger == SYSTEM_LEDGER and each.result == "failed" for each in report.journals
        )
        if report.data.findings or report.is_foreign or report.is_continued or report.trusted is not None:
            return
        self._check_data(signed, revisions * _SCRATCH_SIZE_BYTES)

    def _check_data(self, signed: Signed, scratch_size_bytes: int) -> None:
        """Run fsck and the verifier: side by side, unless their temporary files might not fit together."""
        self._check_room(scratch_size_bytes)
        is_tight = directory.free_size_bytes(self.folder) < _SCRATCHES_TOGETHER * scratch_size_bytes
        if is_tight and not self._is_sound():
            return
        with verifying(self.folder, signed) as verdict:
            failures = verdict(self.show) if is_tight or self._is_sound() else {}
        for each in self.report.journals:
            if each.ledger in failures:
                self.report.is_unsound = True
                each.unsigned_blocks += each.signed_blocks
                each.result, each.note = "failed", failures[each.ledger]
                each.signed_blocks, each.signed_until = 0, None

    def _is_sound(self) -> bool:
        """Run fsck. After damage, no journal counts as verified."""
        self.report.data = data = fsck.check(self.folder, self.show, fault_of_log)
        if any(each.where == STORE_FORMAT_PLACE for each in data.findings):
            raise FormatUnknown(f"cannot read the backup: {data.findings[0].what}")
        if data.findings:
            self.report.journals, self.report.is_unsound = [], True
        return not data.findings

    def _check_room(self, needed_bytes: int) -> None:
        if (free_bytes := directory.free_size_bytes(self.folder)) < needed_bytes:
            raise DiskSpaceShort(
                f"{free_bytes >> 20} MiB are free in {self.folder.parent}, but it needs "
                f"{needed_bytes >> 20} MiB"
            )

    def _download(self) -> None:
        size_bytes, done_bytes = self.source.backup.size_bytes, 0
        self._check_room(size_bytes + limits.START_DISK_FREE_SIZE_BYTES_MIN)

        def progress(piece_size_bytes: int) -> None:
            nonlocal done_bytes
            done_bytes += piece_size_bytes
            self.show("restoring: bytes", done_bytes, size_bytes)

        restore(self.source.repository, self.source.backup, self.folder, progress, identities=self.identities)

    def _replay(self) -> dict[bytes, str]:
        """Bring the store to its final state. Returns the keys that signed segments, as `Replay.signers`."""
        source, report = self.source, self.report
        # The node writes some of the files when it makes the copy, and its clock also dates the blocks.
        report.complete_us = max(each.modified_us for each in source.backup.files)
        if source.archive is None and not self.is_kept:
            return {}

        def note_entry(entry: bytes) -> None:
            self._note_digest(extended(report.digest, entry))

        with closing(Store.open(self.folder, ignore_mark=True)) as store:
            if source.archive is None:
                drop_unapplied(store)
                return {}
            is_proved = report.is_continued or any(
                each.is_base and each.digest == report.manifest_digest for each in self.rehearsals
            )
            replay = Replay(
                store, source.archive, source, self.identities, note_entry, is_base_proved=is_proved
            )
            replay.run(self.show)
            report.applied_index = store.machine.applied_index
        report.complete_us, report.replayed_entries = replay.complete_us, replay.entries
        report.warnings += replay.warnings
        return replay.signers

    def _check_journals(self, store: Store) -> Signed:
        report = self.report
        if store.ledger(SYSTEM_LEDGER) is None:
            report.data.add("store", f"it lacks the ledger {SYSTEM_LEDGER}, which every cluster has")
            return {}
        # Signed segments vouch for all blocks, so a cosigner that was down does not stop a restore.
        is_vouched = self.is_kept and self.source.archive is not None
        journals = StoredJournals(store, self.policies, report.complete_us or 0, is_vouched=is_vouched)
        report.journals = [journals.check(info) for info in store.ledgers()]
        if is_vouched and any(each.note and each.result == "verified" for each in report.journals):
            report.warnings.append("the policy does not prove all older blocks, so only the log key does")
        report.unapplied_entries = sum(
            1 for _ in payloads_after(store.raft_rows, store.machine.applied_index)
        )
        report.warnings += [
            f"a policy names the ledger {name!r}, which the backup lacks"
            for name in sorted(named_ledgers(self.policies))
            if store.ledger(name) is None
        ]
        return journals.signed

    def _check_signers(self, store: Store, signers: dict[bytes, str], signed_size: int) -> None:
        """Raise BackupInvalid unless each key is a log key that the policies prove, or its successor."""
        history = RecordedKeys(store).history()
        changes: list[tuple[bool, KeyStatement]] = [
            (each.seq < signed_size, each.statement) for each in history.recorded
        ]
        for document in self.later_keys:
            with suppress(VerificationError):  # An invalid statement has no effect.
                changes.append((False, history.apply(note_in(document))))
        trusted, is_trusted = set(), False
        for is_proved, statement in changes:
            if statement.node_id is None:
                # Anybody can sign a reset, but only the former key can sign a rotation.
                is_trusted = is_proved or (is_trusted and statement.action == "set")
                trusted |= {statement.keys[0].public_key} if is_trusted else set()
        if forged := [path for key, path in signers.items() if key not in trusted]:
            raise BackupInvalid(
                f"{forged[0]} is forged or of another cluster: no log key of this cluster has signed it. "
                "Move it and any other foreign files out of the archive"
            )
