"""Replays an archive's segments onto a restored base, with the ordinary `apply`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing

from consensus.log import record
from consensus.log.durable_log import DurableLog
from node.trust.keys.key_journal import RecordedKeys
from node.upkeep.archive_segments import journal_ends
from stele.backup.archive import Archive, Segment
from stele.backup.chains import Source, needed_by
from stele.backup.recipients import readable_warning
from stele.backup.repository import BackupArchived, BackupInvalid
from stele.backup.segment import Body, Head, digest
from stele.encryption import Identities, IdentityNeeded
from stele.format.times import format_time
from storage import keys
from storage.check.findings import Progress
from storage.check.fsck.records import is_line_of, states_root
from storage.commands import decode_group
from storage.journal.checkpoints import Cosignature
from storage.learned import save_learned
from storage.store import Store

_UNSYNCED_SIZE_BYTES_MAX = 8 << 20
"""The log keeps its entries in memory until they are synced. A replay that is killed begins again."""


def drop_unapplied(store: Store) -> DurableLog:
    """Delete the entries that a backup's node had not applied. No signature covers them.

    A backup has applied every write that was acknowledged before it began.
    """
    log, applied_index = DurableLog(store.raft_rows), store.machine.applied_index
    log.check_applied(applied_index)
    if log.last_index > applied_index:
        log.truncate_from(applied_index + 1)
        log.sync()
    return log


class Replay:
    """Applies the segments that follow a base. The caller must then judge the keys in `signers`.

    `is_base_proved`: an earlier replay has made the base, so no segment with all roots need follow it.
    """

    def __init__(
        self,
        store: Store,
        archive: Archive,
        source: Source,
        identities: Identities,
        on_entry: Callable[[bytes], None],
        *,
        is_base_proved: bool,
    ) -> None:
        self._store = store
        self._on_entry = on_entry
        self._archive = archive
        self._source = source
        self._identities = identities
        self._keys = RecordedKeys(store)
        self._log = log = drop_unapplied(store)
        self._first_index = log.last_index
        self._end = digest(log.records(log.last_index, count_max=1, size_bytes_max=0)[0])
        self._unsynced_size_bytes = 0
        self._is_base_proved = is_base_proved
        self._readable_segments = 0
        self._locked: Segment | None = None
        """The newest segment that no identity opens. Another archiver may have stored its entries too."""
        self.complete_us = source.base.link.at_us if is_base_proved else 0
        """The data has every write that was acknowledged before this time."""
        self.signers: dict[bytes, str] = {}
        """The public keys that have signed segments, each with the path of its first."""

    @property
    def entries(self) -> int:
        return self._log.last_index - self._first_index

    @property
    def warnings(self) -> list[str]:
        if not (self._readable_segments and self._source.backup.recipients):
            return []
        return [readable_warning(self._source.base.link.chain, self._readable_segments)]

    def run(self, show: Progress) -> None:
        """Raises BackupInvalid, RepositoryFailed, EncryptionError, StorageError and LogCorrupt."""
        try:
            self._run(show)
        except BackupArchived:
            raise
        except BackupInvalid as error:
            self._source.repository.check_not_pruned(self._source.backup)
            raise BackupInvalid(f"{error}. Put back the original files. {self._way_out()}") from error
        self._sync()
        for state in self._store.machine.ledgers.values():
            save_learned(self._store.engine, state)  # Otherwise each opening reads the replayed blocks again.

    def _run(self, show: Progress) -> None:
        source, until_us = self._source, self._source.until_us
        last_index = source.end.last if source.end else 0
        with closing(self._archive.fetched(needed_by(self._archive, source.base))) as fetched:
            for name, future in fetched:
                if name.after > self._log.last_index:
                    self._check_none_locked()
                    missing = f"{self._log.last_index + 1} to {name.after}"
                    raise BackupInvalid(f"the entries {missing} are missing before {name.path}")
                segment = future.result()
                try:
                    body = segment.body(self._identities)
                except IdentityNeeded:
                    self._locked = segment
                    continue
                is_whole = self._apply(segment, body)
                show("replaying: entries", self.entries, max(self.entries, last_index - self._first_index))
                if until_us is not None and (not is_whole or self.complete_us >= until_us):
                    self.complete_us = until_us
                    break
            else:
                self._take_locked_time()
                self._check_none_locked()
        # The listing that chose the base is the evidence that the archive went this far.
        expected_us = until_us or (source.end.at_us if source.end else 0)
        if self.complete_us < expected_us:
            raise BackupInvalid(f"the segments up to {format_time(expected_us)} are missing")
        if not self._is_base_proved:
            raise BackupInvalid(f"the segment that has the roots of the base {source.backup.id} is missing")

    def _take_locked_time(self) -> None:
        """Take the time of a segment that no identity opens, if its signed head ends where the log does."""
        if self._locked is None or self._source.until_us is not None:
            return
        head = self._locked.head
        if (head.last, head.end) == (self._log.last_index, self._end):
            self._note_signer(self._locked)
            self.complete_us = max(self.complete_us, head.at_us)

    def _check_none_locked(self) -> None:
        """Raise IdentityNeeded if the replay lacks what a segment has that no identity opens."""
        if self._locked is None:
            return
        head = self._locked.head
        if head.last > self._log.last_index or head.at_us > self.complete_us or not self._is_base_proved:
            raise IdentityNeeded(
                f"no given identity opens {self._locked.path}, because its archiver had other recipients "
                "than the base. Give --identity once for each secret key, also for those that were replaced. "
                f"{self._way_out()}"
            )

    def _way_out(self) -> str:
        if self._is_base_proved:
            return f"To restore without the later writes, add --until {format_time(self.complete_us)}"
        return (
            "Or choose another base with --backup. To restore only the base, give the place "
            f"{self._archive.bases.place} with --backup {self._source.backup.id}"
        )

    def _apply(self, segment: Segment, body: Body) -> bool:
        """Apply a segment's new entries, and keep its checkpoints. False if `until_us` lies within it."""
        head = segment.head
        self._readable_segments += not segment.is_encrypted
        self._note_signer(segment)
        is_whole = all(map(self._append, self._new_records(segment, body)))
        if is_whole:
            if head.is_current:
                self._compare_journals(head, segment.path)
            self.complete_us = max(self.complete_us, head.at_us)
        self._keep_checkpoints(body, segment.path)
        return is_whole

    def _note_signer(self, segment: Segment) -> None:
        log_key = segment.head.log_key
        if any(each.public_key == log_key for each in self._keys.history().former_logs):
            raise BackupInvalid(f"{segment.path} is signed with a log key that had been replaced")
        self.signers.setdefault(log_key, segment.path)

    def _new_records(self, segment: Segment, body: Body) -> Iterator[bytes]:
        """Skip the records that the log has. The last of them is a regular entry, so it stands for all."""
        head, known = segment.head, self._log.last_index - segment.head.after
        if len(body.records) != head.last - head.after:
            raise BackupInvalid(f"{segment.path} has {len(body.records)} entries")
        if (digest(body.records[known - 1]) if known else head.previous) != self._end:
            raise BackupInvalid(
                f"{segment.path} belongs to another history or cluster: its entry {self._log.last_index} "
                "differs from the one that was restored"
            )
        return iter(body.records[known:])

    def _append(self, entry: bytes) -> bool:
        """Append and apply an entry. Returns False instead if it is later than `until_us`."""
        log, machine, until_us = self._log, self._store.machine, self._source.until_us
        try:
            index, term, kind = record.check(entry)
        except record.RecordCorrupt as error:
            raise BackupInvalid(f"entry {log.last_index + 1} of the archive is invalid: {error}") from error
        payload = record.payload_of(entry) if kind is record.Kind.REGULAR else None
        if payload is not None and until_us is not None and decode_group(payload).at > until_us:
            return False
        log.set_hard_state(max(term, log.current_term), None)
        log.append(index, term, entry)
        self._on_entry(entry)
        if payload is not None:
            machine.apply(index, payload)
            if machine.disputes:
                raise BackupInvalid(
                    f"entry {index} seals another journal of {machine.disputes[0].ledger} than the base has"
                )
            self._end = digest(entry)
        self._unsynced_size_bytes += len(entry)
        if self._unsynced_size_bytes >= _UNSYNCED_SIZE_BYTES_MAX:
            self._sync()
        return True

    def _sync(self) -> None:
        log, applied_index = self._log, self._store.machine.applied_index
        log.sync()
        if applied_index > log.first_index:
            log.delete_before(applied_index)
            log.sync()
        self._unsynced_size_bytes = 0

    def _compare_journals(self, head: Head, path: str) -> None:
        """Check the journals against the leader's roots, which prove even the blocks that no seal covers."""
        named = {each.number for each in head.journals}
        states = self._store.machine.ledgers.values()
        own = journal_ends(each for each in states if head.has_all_journals or each.number in named)
        if set(own) != set(head.journals):
            self._is_base_proved = False
            raise BackupInvalid(
                f"the journals differ from those that {path} names, so the base may be forged"
            )
        self._is_base_proved |= head.has_all_journals

    def _keep_checkpoints(self, body: Body, path: str) -> None:
        """Check a segment's checkpoints as fsck would, because no rehearsal's digest covers them."""
        if not body.checkpoints:
            return
        states = {each.number: each for each in self._store.machine.ledgers.values()}
        for each in body.checkpoints:
            if each.number not in states or each.size > states[each.number].size:
                continue
            lines = [Cosignature(each.number, each.size, *line) for line in each.cosignatures]
            if not (
                each.size > 0
                and states_root(each.note.encode(), each.size, states[each.number].tree.root(each.size))
                and all(is_line_of(keys.cosignature(*line[:-1]), line.line.encode()) for line in lines)
            ):
                raise BackupInvalid(f"{path} has a checkpoint that does not fit the journals")
            self._store.checkpoints.keep([(each.number, each.size, each.note)], sync=False)
            self._store.checkpoints.keep_cosignatures(lines)
