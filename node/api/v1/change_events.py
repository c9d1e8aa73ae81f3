"""Converts blocks to events of a change stream (WHATWG HTML, section 9.2)."""

from __future__ import annotations

from typing import NamedTuple

from node import limits
from node.api.edge.answers import encode
from node.api.v1.journal import EXPORT_CHUNK_BLOCKS_MAX, EXPORT_CHUNK_SIZE_BYTES
from node.problems import Problem
from node.service.authors import author_members, principal_in
from stele.format.erasure import Erasure, parse_erasure
from stele.format.names import make_table_id, table_name
from stele.format.times import format_time
from stele.rules.system import CONTEXTS_TABLE, system_kind
from storage.errors import TableUnknown
from storage.journal.blocks import Journal, Leaf, decode_leaf
from storage.ledger_state import CATALOGUE_TABLE
from storage.rows import Commit, RevisionRow
from storage.store import Store
from storage.view import TableInfo, View

STREAM_PROGRESS_BLOCKS = 1_000
"""After this many blocks without a change in its tables, a stream sends a position to resume from."""

STREAM_SHARED_BLOCKS = 256
STREAM_SHARED_SIZE_BYTES_MAX = 16 << 20
"""The size limit of the event cache that all change streams share.

The cache takes only the newest STREAM_SHARED_BLOCKS blocks of each ledger.
"""

STREAM_RETRY_MS = 1_000
"""How long a browser waits before it reconnects a change stream (`retry:`)."""

TAG_LENGTH = 16
"""Digits of the block's hash in an event's id, which distinguish one journal from another."""

_CATALOGUE_ID = make_table_id(CATALOGUE_TABLE, 0)

_CONTINUES = b',"continues":true'

_OVERHEAD_SIZE_BYTES = 300
"""Approximate memory overhead of a cached event."""


class Shown(NamedTuple):
    """A block as a stream shows it.

    `event` is empty for a block without changes in the followed tables. `tables` are the names of tables that
    the block creates or drops; `revisions` is the number of leaves that were read for it. With
    `continues`, the block's transaction goes on in the next block.
    """

    event: bytes
    tables: tuple[str, ...]
    revisions: int
    continues: bool


class SharedEvents:
    """Creates events, and caches those of new blocks for all streams.

    Streams that follow the same tables share them.
    """

    def __init__(self) -> None:
        self._made: dict[tuple[bytes, int, int, frozenset[str] | None], Shown] = {}
        self._size_bytes = 0

    def of(self, journal: Journal, view: View, seq: int, tables: frozenset[str] | None) -> Shown:
        """Convert block `seq` to a stream event, using the cache for recent blocks.

        `tables` has the ids of the tables to include; None means all. `view` must be the ledger's newest
        state.
        """
        if seq < journal.size - STREAM_SHARED_BLOCKS:
            return _shown(journal, view, seq, tables)
        place = journal.ledger_id, journal.erased_seq, seq, tables
        shown = self._made.get(place)
        if shown is None:
            shown = self._made[place] = _shown(journal, view, seq, tables)
            self._size_bytes += _size_bytes(shown)
            while self._size_bytes > STREAM_SHARED_SIZE_BYTES_MAX:
                self._size_bytes -= _size_bytes(self._made.pop(next(iter(self._made))))
        return shown


def _size_bytes(shown: Shown) -> int:
    return len(shown.event) + _OVERHEAD_SIZE_BYTES


class Feed:
    """The blocks of a ledger from `next_seq` on, as events.

    Shows the changes of all tables or of some. The feed ends when a followed table is dropped, unless it was
    undropped since. It does not continue in another table that takes the name.
    """

    def __init__(
        self,
        store: Store,
        events: SharedEvents,
        ledger: str,
        next_seq: int,
        tables: list[str],
        as_of_seq: int,
    ) -> None:
        """Stream the changes to `tables` from block `next_seq` on; an empty list means all tables.

        Each name means the table that had it at block `as_of_seq`, or else a table created later.

        Raises LedgerUnknown, TableUnknown and Problem (table-dropped).
        """
        self.journal = store.journal(ledger)
        self._store = store
        self._events = events
        self._ledger = ledger
        self._next_seq = next_seq
        self._shown_seq = next_seq - 1
        self._is_within_run = 0 < next_seq < self.journal.size and self.journal.run_start(next_seq) < next_seq
        self.names = tables
        self._tables = frozenset[str]() if tables else None
        self._end: Problem | None = None
        for name in tables:
            self._follow(name, as_of_seq)
        if self._end is not None:
            raise self._end

    def _follow(self, name: str, seq: int) -> None:
        """Update the followed tables after block `seq` has created or dropped `name`."""
        info, now = (self._store.view(self._ledger, at).table(name) for at in (seq, None))
        if now is None:
            raise TableUnknown(name)
        if info is None:
            return
        if info.state == "dropped":
            later = self._next_active(name, seq)
            if later is None or later.id != info.id:
                detail = f"table {name!r} was dropped"
                if later is not None:
                    detail += f"; the next one of its name begins with block {later.created_seq}"
                self._end = Problem("table-dropped", detail, field="tables")
                return
        self._tables = (self._tables or frozenset()) | {info.id}

    def _next_active(self, name: str, dropped_seq: int) -> TableInfo | None:
        """The first active table called `name` after block `dropped_seq`, new or undropped; else None."""
        view = self._store.view(self._ledger)
        found, version = None, None
        while version != 0:
            for each in view.history(CATALOGUE_TABLE, name, version, limits.PAGE_LIMIT_MAX):
                if each.seq <= dropped_seq:
                    return found
                info = self._store.view(self._ledger, each.seq).table(name)
                if info is not None and info.state == "active":
                    found = info
                version = each.version
        return found

    @property
    def _has_ended(self) -> bool:
        return self._end is not None

    @property
    def next_seq(self) -> int:
        return self._next_seq

    @property
    def table_ids(self) -> frozenset[str] | None:
        """The followed tables; None for all."""
        return self._tables

    @property
    def is_behind(self) -> bool:
        """Whether there are events to send. Raises LedgerUnknown for a deleted ledger."""
        return self.journal.shared_size > self._next_seq or self._has_ended

    def next(self) -> bytes:
        """Return the next batch of events. Raises Problem (table-dropped) after a followed table's drop."""
        if self._end is not None:
            raise self._end
        events: list[bytes] = []
        size_bytes = revisions = 0
        view = self._store.view(self._ledger)
        for seq in range(
            self._next_seq, min(self._next_seq + EXPORT_CHUNK_BLOCKS_MAX, self.journal.shared_size)
        ):
            shown = self._events.of(self.journal, view, seq, self._tables)
            self._next_seq = seq + 1
            for name in shown.tables:
                if name in self.names:
                    self._follow(name, seq)
            # A consumer that waits for the end of a transaction needs its last block, even if that is empty.
            ends_run, self._is_within_run = self._is_within_run and not shown.continues, shown.continues
            if shown.event:
                events.append(shown.event)
                self._shown_seq = seq
            elif ends_run or self._has_ended or seq - self._shown_seq >= STREAM_PROGRESS_BLOCKS:
                events.append(self.place())
            size_bytes += len(shown.event)
            revisions += shown.revisions
            if size_bytes >= EXPORT_CHUNK_SIZE_BYTES or revisions >= limits.REVISIONS_AT_ONCE_MAX:
                break
            if self._has_ended:
                break
        return b"".join(events)

    def beginning(self) -> bytes:
        """The change stream's opening message: the client's retry delay, and the position to resume from."""
        place = _event_id(self.journal, self._next_seq - 1) if self._next_seq else b""
        return b"retry: %d\n%b\n" % (STREAM_RETRY_MS, place)

    def place(self) -> bytes:
        """A keep-alive for the change stream. It carries the resume position if that has advanced."""
        seq = self._next_seq - 1
        if self._shown_seq >= seq:
            return b":\n\n"
        self._shown_seq = seq
        commit = self.journal.block(seq).commit()
        return _event(self.journal, seq, commit, [], None, _CONTINUES if self._is_within_run else b"")


def _shown(journal: Journal, view: View, seq: int, tables: frozenset[str] | None) -> Shown:
    block = journal.block(seq)
    catalogue: list[str] = []

    def wanted(leaf: Leaf) -> bool:
        if leaf.table == _CATALOGUE_ID:
            catalogue.append(leaf.key)
        return _is_followed(journal, tables, leaf.table) or _is_context(journal, leaf.table)

    revisions, context = [], None
    for leaf, row in journal.changes(seq, block, wanted):
        if _is_context(journal, leaf.table):
            context = row
        if _is_followed(journal, tables, leaf.table):
            revisions.append(_revision(leaf, row))
    erasure, leaves, commit = None, block.leaves, block.commit()
    continues = journal.continues(seq, commit)
    if commit.kind == "erasure":
        erasure = parse_erasure(block.information)
        if not _is_context(journal, erasure.table):
            erasure = erasure if _is_followed(journal, tables, erasure.table) else None
        elif tables is not None:
            # A consumer has a context if it follows a table of the context's transaction.
            written = view.get(CONTEXTS_TABLE, erasure.key)
            leaves = () if written is None else journal.block(written.seq).leaves
            erasure = erasure if any(decode_leaf(each).table in tables for each in leaves) else None
    event = b""
    if tables is None or revisions or erasure is not None:
        shown = () if context is None else (context.payload, context.erased_by)
        author = author_members(principal_in(block.information), *shown) if revisions or erasure else b""
        event = _event(journal, seq, commit, revisions, erasure, author + (_CONTINUES if continues else b""))
    return Shown(event, tuple(catalogue), len(leaves), continues)


def _is_followed(journal: Journal, tables: frozenset[str] | None, table_id: str) -> bool:
    return not journal.is_system(table_id) if tables is None else table_id in tables


def _is_context(journal: Journal, table_id: str) -> bool:
    return system_kind(table_id, journal.is_system(table_id)) == "contexts"


def _event(
    journal: Journal,
    seq: int,
    commit: Commit,
    revisions: list[bytes],
    erasure: Erasure | None,
    members: bytes,
) -> bytes:
    erased = b""
    if erasure is not None:
        document = _document(erasure.table, erasure.key)
        erased = b',"erasure":{%b,"versions":%b}' % (document, encode(erasure.versions))
    return b'%bdata: {"seq":%d,"kind":"%b","at":"%b","tx":"%b","prev":"%b","revisions":[%b]%b}\n\n' % (
        _event_id(journal, seq),
        seq,
        commit.kind.encode(),
        format_time(commit.at).encode(),
        commit.tx.hex().encode(),
        commit.prev.hex().encode(),
        b",".join(revisions),
        erased + members,
    )


def _event_id(journal: Journal, seq: int) -> bytes:
    """The id line of an event, which is the position to resume from."""
    return b"id: %d-%b\n" % (seq, tag_of(journal, seq).encode())


def tag_of(journal: Journal, seq: int) -> str:
    """A tag that distinguishes block `seq` from that of another journal."""
    return journal.leaf_hash(seq).hex()[:TAG_LENGTH]


def _document(table_id: str, key: str) -> bytes:
    name = table_name(table_id)
    return b'"table":"%b","table_id":"%b","key":%b' % (name.encode(), table_id.encode(), encode(key))


def _revision(leaf: Leaf, row: RevisionRow) -> bytes:
    data = b',"data":' + row.payload if row.payload else b""
    if row.erased_by is not None:
        data = b',"erased":%d' % row.erased_by
    return b'{%b,"version":%d,"op":"%b"%b}' % (
        _document(leaf.table, leaf.key),
        leaf.version,
        leaf.op.encode(),
        data,
    )
