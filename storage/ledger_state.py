"""State of each ledger that the state machine keeps in memory."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from weakref import WeakKeyDictionary

import msgspec

from stele.format.block import leaf_end, parse_header
from stele.format.erasure import parse_erasure
from stele.format.errors import FormatError
from stele.format.names import make_table_id
from stele.format.state_map import key_hash_prefix
from stele.rules.references import References
from stele.rules.system import COUNTERS_TABLE, ROOTS_TABLE
from stele.rules.table import IndexDefinition, Retention, Table, TableEntry
from stele.rules.writes import restricts_revisions, restricts_writes
from storage import keys, limits, rows
from storage.approval_requests import Pending
from storage.database.disk import Disk
from storage.declarations import Declarations
from storage.errors import InvariantBroken, LedgerUnknown
from storage.field_survey import FieldSurvey
from storage.index.change_log import NO_LOG, Bounds
from storage.index.definition import Index
from storage.journal.tree import TILE_SIZE_BYTES, JournalTree, TileCache
from storage.key_survey import KeySurvey
from storage.lifecycle import Phase
from storage.outcomes import Committed
from storage.statemap.state_map import StateMap
from storage.uncleared import Uncleared

CATALOGUE_TABLE = "$tables"
CATALOGUE_NUMBER = 0
_TAG_LENGTH = 8
_COPY_ID_LENGTH = 32
_tile_caches: WeakKeyDictionary[Disk, TileCache] = WeakKeyDictionary()


class _Index(IndexDefinition, frozen=True, forbid_unknown_fields=True): ...


class _Retention(Retention, frozen=True, forbid_unknown_fields=True): ...


class CatalogueEntry(TableEntry, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A table's catalogue entry, decoded strictly: a node cannot enforce an unknown field."""

    indexes: tuple[_Index, ...]
    retention: _Retention | None = None
    concealed_holds: bool = False


def decode_entry(payload: bytes) -> TableEntry:
    """Decode a document of the catalogue. Raises msgspec.MsgspecError."""
    msgspec.json.decode(payload, type=CatalogueEntry)
    return msgspec.json.decode(payload, type=TableEntry)


class _Information(msgspec.Struct, frozen=True):
    idempotency_key: str | None = None


class _Leaf(msgspec.Struct, frozen=True):
    key: str
    version: int


_decode_information = msgspec.json.Decoder(_Information).decode
_decode_leaf = msgspec.json.Decoder(_Leaf).decode


@dataclass(slots=True)
class TableState:
    """A table as of the newest block. `number` is the seq of the block that created it.

    `tag` distinguishes the table in ETags, also from former and later tables with its name.

    `documents`, `revisions` and `size_bytes` as in `rows.TableUse`.

    No current row has a key above `last_key`. So documents with ascending keys, such as those that a node
    generates, are known to be new without a lookup.
    """

    name: str
    number: int
    ledger: rows.LedgerRow
    entry: TableEntry
    last_seq: int = 0
    documents: int = 0
    revisions: int = 0
    size_bytes: int = 0
    last_key: bytes = keys.BEHIND_ALL
    id: str = field(init=False)
    tag: str = field(init=False)
    first_leaf_end: str = field(init=False)
    key_hash_prefix: bytes = field(init=False)
    current_prefix: bytes = field(init=False)
    revisions_prefix: bytes = field(init=False)
    indexes: dict[str, Index] = field(default_factory=dict)
    """By name. A table that was dropped has none."""
    kept_indexes: tuple[Index, ...] = ()
    """Indexes that writes maintain."""
    index_log: Bounds = NO_LOG
    key_survey: KeySurvey = field(default_factory=KeySurvey, compare=False)
    field_survey: FieldSurvey = field(default_factory=FieldSurvey, compare=False)
    is_writable: bool = field(init=False)
    """Whether clients may write: the table is neither dropped nor a system table."""
    restricts_writes: bool = field(init=False)
    restricts_revisions: bool = field(init=False)

    def __post_init__(self) -> None:
        self.id = make_table_id(self.name, self.number)
        self.first_leaf_end = leaf_end(self.id, 0, "put", None)
        self.key_hash_prefix = key_hash_prefix(self.ledger.id, self.id)
        self.tag = hashlib.sha256(self.key_hash_prefix).hexdigest()[:_TAG_LENGTH]
        self.current_prefix = keys.current_of_table(self.ledger.number, self.number)
        self.revisions_prefix = keys.revisions_of_table(self.ledger.number, self.number)
        self.take(self.entry)

    @property
    def active(self) -> bool:
        return self.entry.state == "active"

    @property
    def definition(self) -> Table:
        return Table(self.id, self.entry)

    def take(self, entry: TableEntry) -> None:
        """Update the table and its indexes from a catalogue entry. New indexes are not built yet."""
        self.entry = entry
        self.field_survey.declare(entry)
        self.is_writable = self.active and not entry.system
        self.restricts_writes, self.restricts_revisions = restricts_writes(entry), restricts_revisions(entry)
        known = {each.number: each for each in self.indexes.values()}
        self.indexes = {
            each.name: known.get(each.created_seq) or Index(each, self.ledger.number, self.number)
            for each in entry.live_indexes
        }
        for index in self.indexes.values():
            index.declare(entry)


@dataclass(slots=True)
class Run:
    """The command `Steps` that is being applied. All of its blocks get the time `at`."""

    at: int
    build_documents_left: int
    """How many more documents the run may add to new indexes. The rest is built in the background."""
    validated_indexes: set[int] = field(default_factory=set)
    """Unfinished unique indexes, by number, against which the leader has checked the run's writes."""
    violated_indexes: set[int] = field(default_factory=set)
    """Unique indexes, by number, whose build has failed on equal values."""


@dataclass(slots=True)
class LedgerState:
    """The in-memory state of a ledger as of the newest applied command.

    `map` is the state map, a Merkle tree of each key's newest revision. It is as of `sealed`, the newest seal
    (a block that records the map's root). `unsealed` has the `rows.state_entry` of every key that was written
    from block `unsealed_from` on and is not yet staged in `map`, keyed by the input of the key hash. Blocks
    between the newest seal and `unsealed_from` are read again at the next seal, for example after a restart.

    `last_at` is the newest block's time. New blocks must be dated after `closed_at`, because readers rely on
    the state at that time. `corrections` has (block, time) of the blocks that set the time back, both
    ascending. A correction is left out if a later correction set the time back further.

    `blocks_size_bytes` is the stored size of all blocks. `content_size_bytes` is the size of all tables'
    contents, including dropped tables whose names were reused.
    """

    name: str
    row: rows.LedgerRow
    tree: JournalTree
    map: StateMap
    head: bytes = bytes(32)
    last_at: int = 0
    closed_at: int = 0
    corrections: tuple[tuple[int, int], ...] = ()
    refusals_from: int = 0
    refusals_to: int = 0
    blocks_size_bytes: int = 0
    replayed: int | None = None
    """Number of the next transaction to replay from another database's journal; None if the ledger has none
    from there."""
    content_size_bytes: int = 0
    written_at: int = 0
    """The time of the newest block that wrote contents (`retention.writes_contents`), or 0."""
    sealed: rows.Sealed | None = None
    unsealed: dict[bytes, bytes] = field(default_factory=dict)
    unsealed_from: int = 0
    tables: dict[str, TableState] = field(default_factory=dict)
    replaced: dict[str, TableState] = field(default_factory=dict)
    """By id: dropped tables that lost their name to a newer table, but still have an expiry rule to run."""
    erasures: Uncleared = field(default_factory=Uncleared)
    """Erasures that this node has not completed."""
    erased_seq: int = -1
    """The newest erasure's block since startup, or -1. Data read before it may since have been erased."""
    loaded_erasures_size: int = field(default=0, compare=False)
    """All erasures from before startup are in this many leading blocks."""
    examined_size: int = field(default=0, compare=False)
    """How many leading blocks this node has found to have no idempotency key to delete."""
    swept_size: int = field(default=0, compare=False)
    """How many leading blocks this node has found to have no erasure whose attachments remain."""
    learned_checksum: bytes = field(default=b"", compare=False)
    """The checksum of the row that `save_learned` wrote last."""
    approval_requests: dict[bytes, Pending] = field(default_factory=dict)
    """Requests that wait for approvals, by transaction id."""
    indexed: dict[str, TableState] = field(default_factory=dict)
    """Tables with indexes that writes maintain."""
    dropped_indexes: set[tuple[int, int]] = field(default_factory=set)
    """Dropped indexes that this node has not cleared from its files, each as (table, index) in numbers."""
    declarations: dict[int, tuple[int, Declarations]] = field(default_factory=dict, compare=False)
    """A cache for `declarations_of`: by table number, the next block to read and what was read so far."""
    unerased: set[int] = field(default_factory=set, compare=False)
    """A cache: the numbers of tables that are known to have no erased contents."""
    recent_blocks: dict[int, rows.StoredBlock] = field(default_factory=dict, compare=False)
    """A cache for proofs: the small blocks among the newest, by number. An erasure clears it."""
    deleted: bool = False
    """Whether the ledger was deleted. Readers that still hold this state find no rows."""
    last_transaction_key: bytes = field(default=keys.BEHIND_ALL, compare=False)
    """An upper bound of the stored transactions' row keys.

    Transaction ids begin with their time, so most new ids exceed it and need no lookup for duplicates.
    """
    run: Run | None = field(default=None, compare=False)
    number: int = field(init=False)
    transactions_prefix: bytes = field(init=False)
    _references: References | None = field(default=None, init=False, compare=False)

    def __post_init__(self) -> None:
        self.number = self.row.number
        self.transactions_prefix = keys.transaction(self.number, b"")
        self.take_entry(CATALOGUE_NUMBER, TableEntry(CATALOGUE_TABLE, "active"))

    @property
    def size(self) -> int:
        """How many blocks the journal has."""
        return self.tree.size

    @property
    def size_bytes(self) -> int:
        """The size that a quota limits."""
        return self.content_size_bytes + self.blocks_size_bytes

    @property
    def phase(self) -> Phase:
        if not self.row.importing:
            return "live"
        return "copying" if self.replayed is None else "replaying"

    @property
    def references(self) -> References:
        if self._references is None:
            self._references = References(each.entry for each in self.tables.values())
        return self._references

    @property
    def has_rules(self) -> bool:
        """Whether any table is write-once, has legal holds or approval rules, or ever had a retention."""
        return bool(self.row.keep_days) or any(each.entry.is_protected for each in self.tables.values())

    @property
    def unsealed_keys(self) -> int:
        """About how many keys were revised since the newest seal; some may count twice."""
        return self.map.staged_rows + len(self.unsealed)

    @property
    def needs_seal(self) -> bool:
        """Whether there are blocks since the newest seal, or a provable index waits for its first root."""
        if self.sealed is None or self.sealed.size < self.size:
            return True
        is_waiting = any(each.tree and not each.tree.is_published for each in self.ready_provable())
        return is_waiting and self.phase == "live" and self.row.move is None

    @property
    def roots_name(self) -> str:
        """The name that the table with the roots of provable indexes has, or would get."""
        return self._system_name(ROOTS_TABLE)

    @property
    def counters_name(self) -> str:
        """The name of the system table for serial and identity counters, even if it does not exist yet."""
        return self._system_name(COUNTERS_TABLE)

    def _system_name(self, stem: str) -> str:
        name, number = stem, 1
        while name in self.tables and not self.tables[name].entry.system:
            number += 1
            name = f"{stem}_{number}"
        return name

    @property
    def roots_table(self) -> TableState | None:
        return self.tables.get(self.roots_name) if ROOTS_TABLE in self.tables else None

    def ready_provable(self) -> list[Index]:
        """The provable indexes that are ready."""
        kept = (each for table in self.indexed.values() for each in table.kept_indexes)
        return [each for each in kept if each.provable and each.progress.state == "ready"]

    @property
    def has_all_tables(self) -> bool:
        """Whether the ledger has reached its limit of table names. The catalogue does not count."""
        return len(self.tables) > limits.TABLES_PER_LEDGER_MAX

    def take_entry(self, seq: int, entry: TableEntry) -> TableState:
        """Create or update a table's in-memory state from `entry`, a validated definition in block `seq`."""
        if self._references is not None:
            self._references = self._references.with_entry(entry)
        table = self.tables.get(entry.name)
        if table is not None and not entry.is_creation:
            table.take(entry)
            return table
        if table is not None and table.entry.erase_after_days is not None and table.size_bytes:
            self.replaced[table.id] = table
        self.tables[entry.name] = TableState(
            entry.name,
            seq,
            self.row,
            entry,
            key_survey=KeySurvey(after=None),
            field_survey=FieldSurvey(after=None),
        )
        return self.tables[entry.name]

    def note_indexes(self, *tables: TableState) -> None:
        """Recompute which indexes writes must maintain. Call it for tables whose indexes have changed.

        An import maintains none until its end, unless it has `indexes_ahead`.
        """
        are_kept = self.phase == "live" or self.row.indexes_ahead
        self.indexed = {**self.indexed}  # Background work may be iterating over it.
        for table in tables:
            found = table.indexes.values() if are_kept else ()
            table.kept_indexes = tuple([each for each in found if each.is_kept])
            if table.kept_indexes:
                self.indexed[table.name] = table
            else:
                self.indexed.pop(table.name, None)

    def check_not_deleted(self) -> None:
        """Raises LedgerUnknown if the ledger was deleted: missing rows would look like damage."""
        if self.deleted:
            raise LedgerUnknown(self.name)

    def next_at(self, proposed_at: int) -> int:
        """The time of the next block, in a Raft entry proposed at `proposed_at`.

        Later than every block and than every time that a reader asked about, so that what a ledger held at a
        time never changes once it was reported. During an import it is 1 µs after the last block instead,
        so that replayed transactions can keep their original times. The blocks of a run share one time.
        """
        if self.run is not None:
            return self.run.at
        if self.row.importing:
            return self.last_at + 1
        return max(proposed_at, self.last_at + 1, self.closed_at + 1)

    def next_copy_id(self, nonce: bytes, index: int) -> str:
        """Derive a new id for this copy of the ledger, in the Raft entry at `index`.

        The nonce alone would not do: a dishonest leader could choose it to repeat the id of another copy.
        """
        former = (self.row.copy_id or "").encode()
        return hashlib.sha256(former + self.head + nonce + index.to_bytes(8)).hexdigest()[:_COPY_ID_LENGTH]

    def end_row(self) -> bytes:
        return rows.encode_journal_end(
            rows.JournalEnd(
                self.size,
                self.head,
                self.refusals_from,
                self.refusals_to,
                self.sealed,
                self.closed_at,
                self.corrections,
                self.blocks_size_bytes,
                self.replayed,
                self.written_at,
            )
        )


def new_tree(disk: Disk, number: int) -> JournalTree:
    """An empty tree that reads its full tiles from `disk`."""

    def read_tile(level: int, index: int) -> bytes:
        tile = disk.get(keys.tile(number, level, index))
        if tile is None or len(tile) != TILE_SIZE_BYTES:
            raise InvariantBroken(f"ledger {number}: tile {index} of level {level} is missing or short")
        return tile

    return JournalTree(read_tile, _tile_caches.setdefault(disk, TileCache(disk.cache_sizes.tiles_size_bytes)))


def stored_block(disk: Disk, number: int, seq: int) -> rows.StoredBlock:
    """Block `seq`, which must exist. Raises `InvariantBroken` when its row is missing or unreadable."""
    row = disk.get(keys.block(number, seq))
    if row is None:
        raise InvariantBroken(f"ledger {number}: block {seq} is missing")
    return _decoded(number, seq, row)


def stored_blocks(disk: Disk, number: int, start: int, end: int) -> Iterator[tuple[int, rows.StoredBlock]]:
    """Blocks `start` to `end` (exclusive) with their seqs, which must exist. Raises as `stored_block`."""
    seq = start
    for key, row in disk.scan(keys.block(number, start), keys.block(number, end)):
        if key != keys.block(number, seq):
            break
        yield seq, _decoded(number, seq, row)
        seq += 1
    if seq != end:
        raise InvariantBroken(f"ledger {number}: block {seq} is missing")


def _decoded(number: int, seq: int, row: bytes) -> rows.StoredBlock:
    try:
        return rows.decode_block(row)
    except msgspec.MsgspecError as error:
        raise InvariantBroken(f"ledger {number}: block {seq} is unreadable: {error}") from error


def idempotency_key_of(information: bytes) -> str | None:
    """Extract the idempotency key from a block's JSON metadata; None if the transaction had no key."""
    found: str | None = _decode_information(information).idempotency_key
    return found


def first_outcome(block: rows.StoredBlock) -> Committed:
    """Rebuild the outcome of the write or erasure that made `block`, to answer a retry of that request.

    Raises `InvariantBroken` when the block is unreadable.
    """
    try:
        header = parse_header(block.header)
        versions = (
            tuple(parse_erasure(block.information))
            if header.kind == "erasure"
            else tuple(_decode_leaf(leaf).version for leaf in block.leaves)
        )
        return Committed(header.seq, header.at_us, bytes.fromhex(header.tx), versions, repeated=True)
    except (FormatError, msgspec.MsgspecError) as error:
        raise InvariantBroken(f"a repeated request made a block that is unreadable: {error}") from error


def catalogue_table(disk: Disk, ledger: rows.LedgerRow, name: str, current: rows.Current) -> TableState:
    """Load a table from the catalogue revision that `current` points to. Its indexes start as not built."""
    entry, prev_seq = _catalogue_entry(disk, ledger.number, name, current.seq, current.leaf_index)
    created_seq = entry.number(current.seq, prev_seq)
    if created_seq is None:
        raise InvariantBroken(f"ledger {ledger.number}: table {name!r} was dropped but never created")
    return TableState(name, created_seq, ledger, entry)


def replaced_table(disk: Disk, ledger: rows.LedgerRow, number: int) -> TableState:
    """The dropped table that block `number` created, and whose name is reused."""
    name = _decode_leaf(stored_block(disk, ledger.number, number).leaves[0]).key
    stem = keys.revisions_of_table(ledger.number, CATALOGUE_NUMBER) + name.encode() + b"\0"
    last = last_change(disk, stem, number)
    if last is None:
        raise InvariantBroken(f"ledger {ledger.number}: the catalogue lacks the table of block {number}")
    return catalogue_table(disk, ledger, name, rows.Current(0, *keys.place_of(last[len(stem) :]), 0))


def declarations_of(disk: Disk, state: LedgerState, table: TableState) -> Declarations:
    """A table's schema history up to the newest block, even if a newer table has taken its name."""
    start, found = state.declarations.get(table.number, (table.number, Declarations()))
    if start > state.tables[CATALOGUE_TABLE].last_seq:
        return found
    stem = keys.revisions_of_table(state.number, CATALOGUE_NUMBER) + table.name.encode() + b"\0"
    stored = disk.frozen()
    row = stored.last(stem, stem + keys.revision_suffix(start, 0) + b"\0")
    while row is not None:  # Newer revisions sort first.
        seq, _ = keys.place_of(row[0][len(stem) :])
        entry, prev_seq = _entry_in(row[1], state.number, table.name)
        if entry.number(seq, prev_seq) != table.number:
            break
        found = found.then(seq, entry.declaration)
        row = stored.last(stem, row[0])
    state.declarations[table.number] = state.size, found
    return found


def last_change(disk: Disk, stem: bytes, number: int) -> bytes | None:
    """The row key of the newest catalogue revision of the table that block `number` created, or None.

    `stem` is the key prefix of the catalogue revisions for the table's name. Later tables with the same name
    may have added thousands of newer revisions, so this is a binary search.
    """
    cursor = disk.cursor(keys.end_of(stem))
    row = cursor.seek(stem)
    low, high = number, -1 if row is None else keys.place_of(row[0][len(stem) :])[0]
    while low < high:
        middle = (low + high + 1) // 2
        row = cursor.seek(stem + keys.revision_suffix(middle, 0))
        if row is None:
            return None
        seq, _ = keys.place_of(row[0][len(stem) :])
        if table_changed(rows.decode_revision(row[1]), seq) == number:
            low = middle
        else:
            high = seq - 1
    row = cursor.seek(stem + keys.revision_suffix(low, 0)) if low == high else None
    return None if row is None else row[0]


def table_changed(revision: rows.RevisionRow, seq: int) -> int | None:
    """The number of the table that a revision of the catalogue, in block `seq`, is about."""
    return decode_entry(revision.payload).number(seq, revision.prev_seq)


def _catalogue_entry(
    disk: Disk, number: int, name: str, seq: int, leaf_index: int
) -> tuple[TableEntry, int | None]:
    key = keys.revisions_of_table(number, CATALOGUE_NUMBER) + name.encode() + b"\0"
    stored = disk.get(key + keys.revision_suffix(seq, leaf_index))
    if stored is None:
        raise InvariantBroken(f"ledger {number}: the catalogue's entry for table {name!r} is missing")
    return _entry_in(stored, number, name)


def _entry_in(stored: bytes, number: int, name: str) -> tuple[TableEntry, int | None]:
    revision = rows.decode_revision(stored)
    try:
        entry = decode_entry(revision.payload)
    except msgspec.MsgspecError as error:
        raise InvariantBroken(f"ledger {number}: table {name!r} is unreadable: {error}") from error
    return entry, revision.prev_seq
