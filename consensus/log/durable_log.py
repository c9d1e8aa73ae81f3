"""The Raft log on disk: entries, current term, vote and incarnation.

Staged and written changes are lost in a crash until they are synced. The core sends nothing that depends on
them before (Raft thesis section 3.8: term, vote and log are on stable storage before a message is answered).
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from consensus import limits, membership, membership_history
from consensus.errors import InvariantBroken, LogCorrupt
from consensus.log import record
from consensus.log import rows as log_rows
from consensus.log.identity import IDENTITY_KEY, Identity
from consensus.log.record import Kind
from consensus.log.rows import entry_key
from consensus.log.sizes import LogSizes
from consensus.log.store import LogStore
from consensus.log.term_runs import TermRuns
from consensus.membership import MembershipInvalid
from consensus.membership_history import MembershipEntry, MembershipHistory


class DurableLog:
    """The Raft log on disk: entries first_index..last_index, with the newest cached in memory.

    Opening the log checks every record; raises LogCorrupt. `memberships` tracks the log's membership entries.
    Only the log itself changes its attributes.
    """

    def __init__(self, store: LogStore) -> None:
        self._store = store
        self.memberships = MembershipHistory()
        self.identity = Identity()
        self._terms = TermRuns()
        self.sizes = LogSizes()
        self._cache: dict[int, bytes] = {}
        self.cached_from = 1
        """Entries from here on are in memory; older ones are read from disk."""
        self._cache_size_bytes = 0
        self.synced_index = 0
        """The last entry that is on disk."""
        self._truncated_from: int | None = None
        self._deleted_from: int | None = None
        self._hard_state: tuple[int, str | None] = (0, None)
        self.hard_state_staged = False
        self._syncing = False
        self._written_index = 0
        self.written_size_bytes = 0
        self._load()

    @property
    def first_index(self) -> int:
        return self._terms.first

    @property
    def last_index(self) -> int:
        """Index of the last entry, staged ones included; first_index - 1 when there is none."""
        return self._terms.last

    @property
    def last_term(self) -> int:
        return self._terms.last_term

    @property
    def entries_staged(self) -> bool:
        return self.synced_index < self._terms.last

    @property
    def _bounds_staged(self) -> bool:
        return self.entries_staged or self._truncated_from is not None or self._deleted_from is not None

    @property
    def staged(self) -> bool:
        """Whether there is anything to write."""
        return self._bounds_staged or self.hard_state_staged or self.identity.staged

    @property
    def current_term(self) -> int:
        return self._hard_state[0]

    @property
    def voted_for(self) -> str | None:
        return self._hard_state[1]

    def term_at(self, index: int) -> int | None:
        """Term of the entry at `index`, None outside the log."""
        return self._terms.term_at(index)

    def checksum_at(self, index: int) -> int:
        """Checksum of the record at `index`, which must be in the log. Raises LogCorrupt."""
        return record.checksum_of(self._record_at(index))

    def fingerprint(self, last: int) -> tuple[int, int]:
        """Index and checksum of an entry up to `last`, to detect diverged logs.

        Prefers the newest regular entry, if one is near: no-op and membership entries can be equal in
        different histories. Raises LogCorrupt.
        """
        index, found = last, self._record_at(last)
        while record.kind_of(found) is not Kind.REGULAR:
            if index <= max(self.first_index, last - limits.FINGERPRINT_ENTRIES_MAX):
                break
            index -= 1
            found = self._record_at(index)
        return index, record.checksum_of(found)

    def _record_at(self, index: int) -> bytes:
        return self._cache.get(index) or next(self._read_disk(index, index + 1))

    def check_applied(self, applied_index: int) -> None:
        """Raises LogCorrupt unless a state machine at this index can resume from this log."""
        # A start gives an empty log its first entry, which is never applied.
        if not self.first_index <= max(1, applied_index) <= max(1, self.last_index):
            raise LogCorrupt(
                f"the state machine applied {applied_index}; the log begins at {self.first_index} and"
                f" ends at {self.last_index}"
            )

    def first_index_of_term_at(self, index: int) -> int:
        """The first index in this log with the term of `index`, which must be in it."""
        return self._terms.run_start(index)

    def last_index_of_term(self, term: int) -> int | None:
        return self._terms.last_index_of(term)

    def records(
        self, first: int, *, count_max: int, size_bytes_max: int, last: int | None = None
    ) -> list[bytes]:
        """Records from `first` to `last`, within the limits, but at least one.

        Raises LogCorrupt when a record on disk is damaged.
        """
        if first < self.first_index:
            raise InvariantBroken(f"entry {first} was requested from {self._span()}")
        end = min(first + count_max, (self.last_index if last is None else last) + 1)
        found: list[bytes] = []
        size_bytes = 0
        for each in self._read(first, end):
            size_bytes += len(each)
            if found and size_bytes > size_bytes_max:
                break
            found.append(each)
        return found

    def _read(self, first: int, end: int) -> Iterator[bytes]:
        cached = map(self._cache.__getitem__, range(max(first, self.cached_from), end))
        if first >= self.cached_from:
            return cached
        on_disk_end = min(end, self.cached_from, first + limits.LOG_SCAN_ENTRIES_MAX)
        on_disk = self._read_disk(first, on_disk_end)
        return on_disk if on_disk_end < self.cached_from else chain(on_disk, cached)

    def _read_disk(self, first: int, end: int) -> Iterator[bytes]:
        expected = first
        for key, each in self._store.scan(entry_key(first), entry_key(end)):
            log_rows.check_entry(key, each, expected, self._terms.term_at(expected))
            yield each
            expected += 1
        if expected < end:
            raise LogCorrupt(f"entry {expected} is missing", expected)

    def append(self, index: int, term: int, record_bytes: bytes) -> None:
        """Stages a checked record after the last entry."""
        if index != self.last_index + 1:
            raise InvariantBroken(f"entry {index} appended to a log that ends at {self.last_index}")
        self._terms.append(term)
        self.sizes.append(index, len(record_bytes))
        if record.kind_of(record_bytes) is Kind.MEMBERSHIP:
            try:
                found = membership.decode(record.payload_of(record_bytes))
            except MembershipInvalid as error:
                raise LogCorrupt(f"entry {index} is {error}", index) from error
            self.memberships.append(MembershipEntry(index, found))
        self._cache[index] = record_bytes
        self._cache_size_bytes += len(record_bytes)

    def append_new(self, term: int, kind: Kind, payload: bytes) -> int:
        """Stages an entry created by this node; returns its index."""
        index = self.last_index + 1
        self.append(index, term, record.encode(index, term, kind, payload))
        return index

    def truncate_from(self, index: int) -> None:
        """Stages the deletion of `index` and everything after it."""
        if not self.first_index < index <= self.last_index:
            raise InvariantBroken(f"cannot truncate {self._span()} from {index}")
        for each in range(max(index, self.cached_from), self.last_index + 1):
            self._cache_size_bytes -= len(self._cache.pop(each))
        self.cached_from = min(self.cached_from, index)
        self._terms.truncate_from(index)
        self.sizes.truncate_from(index)
        self.memberships.truncate_from(index)
        if index <= self.synced_index:
            self._truncated_from = index
            self.synced_index = index - 1

    def delete_before(self, index: int) -> None:
        """Stages the deletion of everything before `index`, which must be on disk."""
        if not self.first_index < index <= self.synced_index:
            raise InvariantBroken(f"cannot delete before {index} from {self._span()}")
        if self._deleted_from is None:
            self._deleted_from = self.first_index
        for each in range(self.cached_from, index):
            self._cache_size_bytes -= len(self._cache.pop(each))
        self.cached_from = max(self.cached_from, index)
        self._terms.drop_before(index)
        self.sizes.drop_before(index)
        self.memberships.drop_before(index)

    def _span(self) -> str:
        return f"a log of {self.first_index}..{self.last_index}"

    def set_hard_state(self, term: int, voted_for: str | None) -> None:
        """Stages the current term and whom this node voted for in it."""
        if (term, voted_for) != self._hard_state:
            self._hard_state = (term, voted_for)
            self.hard_state_staged = True

    def write(self) -> bool:
        """Writes everything staged in one batch; False when there was nothing.

        The batch counts as durable only after `sync_written`, and the next one must wait for that. What is
        staged meanwhile goes into the next batch.
        """
        if self._syncing:
            raise InvariantBroken("the log failed before, or its last batch is not on disk yet")
        if not self.staged:
            return False
        puts: list[tuple[bytes, bytes]] = []
        if self._bounds_staged:
            term_at = self._terms.term_at
            for index in range(self.synced_index + 1, self.last_index + 1):
                puts.append((entry_key(index, term_at(index) or 0), self._cache[index]))
            puts.append(log_rows.bounds_row(self.first_index, self.last_index, self.last_term))
            base = self.memberships.at(self.first_index) if self._deleted_from is not None else None
            if base is not None:
                puts.append(log_rows.membership_row(base))
        if self.hard_state_staged:
            puts.append(log_rows.hard_state_row(*self._hard_state))
        if self.identity.staged:
            puts.append((IDENTITY_KEY, log_rows.sealed(self.identity.body())))
        self._syncing = True
        self._store.write(puts, self._staged_deletions())
        self._written_index = self.last_index
        self.written_size_bytes = sum(len(row) for _, row in puts)
        self._truncated_from = self._deleted_from = None
        self.hard_state_staged = self.identity.staged = False
        return True

    def sync_written(self) -> bool:
        """Syncs the log's writes to disk; returns False if there were no unsynced writes.

        Any exception of the store is final: after a failed sync, the state of the disk is unknown, and a
        second try may report success for pages the kernel has already dropped. So every later call raises.
        """
        if not self.written_size_bytes:
            return False
        self._store.sync()
        self.synced()
        return True

    def synced(self) -> None:
        """The store was synced after `write`: mark the batch as durable."""
        self.synced_index = self._written_index
        self.written_size_bytes = 0
        self._syncing = False
        self._evict()

    def sync(self) -> bool:
        """Writes and syncs everything staged; False when there was nothing."""
        self.write()
        return self.sync_written()

    def _staged_deletions(self) -> list[tuple[bytes, bytes]]:
        ranges: list[tuple[bytes, bytes]] = []
        if self._truncated_from is not None:
            ranges.append((entry_key(self._truncated_from), log_rows.ENTRIES_END))
        if self._deleted_from is not None:
            ranges.append((entry_key(self._deleted_from), entry_key(self.first_index)))
        return ranges

    def _evict(self) -> None:
        """Evicts the oldest cached records beyond the bounds; those not on disk stay."""
        while self.cached_from <= self.synced_index and (
            len(self._cache) > limits.LOG_CACHE_ENTRIES_MAX
            or self._cache_size_bytes > limits.LOG_CACHE_SIZE_BYTES_MAX
        ):
            self._cache_size_bytes -= len(self._cache.pop(self.cached_from))
            self.cached_from += 1

    def _load(self) -> None:
        bounds = self._store.get(log_rows.BOUNDS_KEY)
        hard_state = self._store.get(log_rows.HARD_STATE_KEY)
        rows = self._store.scan(log_rows.ENTRIES, log_rows.ENTRIES_END)
        others = [self._store.get(key) for key in (log_rows.MEMBERSHIP_KEY, IDENTITY_KEY)]
        if bounds is None:
            stray = next(rows, None)
            if stray is not None or any(each is not None for each in (hard_state, *others)):
                raise LogCorrupt("the log's bounds are missing, but not the rest of it")
            return
        first, last, last_term = log_rows.decode_bounds(bounds)
        self._load_identity(first, *others)
        self._load_entries(rows, first, last, last_term)
        if hard_state is not None:
            self._load_hard_state(hard_state)
        if self.current_term < self.last_term:
            raise LogCorrupt(f"the log's last term {self.last_term} is above its current term")

    def _load_identity(self, first: int, base_row: bytes | None, identity_row: bytes | None) -> None:
        """Loads the membership as of the log's beginning, and the node's identity."""
        if base_row is not None:
            try:
                base = membership_history.decode(log_rows.unsealed(base_row, "membership"))
            except MembershipInvalid as error:
                raise LogCorrupt(f"as of its beginning, the log has {error}") from error
            if base.index > first:
                raise LogCorrupt(f"the membership as of entry {first} is that of entry {base.index}")
            self.memberships.append(base)
        if identity_row is not None:
            self.identity.load(log_rows.unsealed(identity_row, "incarnation"))

    def _load_entries(
        self, rows: Iterator[tuple[bytes, bytes]], first: int, last: int, last_term: int
    ) -> None:
        self._terms = TermRuns(first)
        self.cached_from = first
        for key, row in rows:
            index = self.last_index + 1
            if index > last:
                raise LogCorrupt(f"entry {index} comes after the last one, {last}", index)
            try:
                self.append(index, log_rows.check_entry(key, row, index, None), row)
            except ValueError as error:
                raise LogCorrupt(f"entry {index}: {error}", index) from error
            self.synced_index = index
            self._evict()
        if self.last_index < last:
            raise LogCorrupt(f"entry {self.last_index + 1} is missing", self.last_index + 1)
        if self.last_term != last_term:
            raise LogCorrupt(f"the last entry {last} is of term {self.last_term}, expected {last_term}", last)

    def _load_hard_state(self, row: bytes) -> None:
        self._hard_state = log_rows.decode_hard_state(row)
