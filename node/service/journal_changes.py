"""Walks the journal for `changes()`, a page at a time."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import product
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from node import limits
from node.query.changes import OF_AUTHOR, OF_CONTENTS, Change, Commit, Side
from node.query.pages import Page, Wanted
from node.service.authors import Authors
from node.service.source_times import commit_of, members_of
from stele.format.limits import INTEGER_MAX
from stele.format.names import table_name
from stele.query.plan.journal import Place, Walk
from stele.rules.contexts import SOURCE_POSITION, SOURCE_TABLE
from stele.rules.declaration import Declaration
from storage.declarations import Declarations
from storage.journal.blocks import Journal, Leaf, decode_leaf
from storage.ledger_state import CATALOGUE_TABLE
from storage.view import Revision, TableInfo, View

PAGE_COST_MAX = 4_000
BLOCK_COST = 10
"""The work of one turn, and of reading a block or its author, in decoded leaves."""

LAG_US_MAX = 60_000_000
"""A commit time that is further from its block's gets a warning if it takes a change out of a period."""

PARTS_MAX = 1_024
"""The later blocks of a transaction in which its claim is sought."""

_LEFT_OUT = (
    "changes that were recorded in this period are left out, because their commit times lie outside it"
)

SOUGHT_DOCUMENTS_MAX = 64
"""For more documents, a seek for each costs more than reading the next block."""


class Extent(NamedTuple):
    """The blocks to walk. A source's commits count by their times, and other blocks if they are `recorded`.

    All bounds are inclusive.
    """

    first_seq: int
    last_seq: int
    recorded: range
    start_us: int | None = None
    end_us: int | None = None

    def has(self, commit: Commit) -> bool:
        # An origin can state any time, which must not hide its change from every period.
        if commit.time_from != "source":
            return commit.seq in self.recorded
        is_early = self.start_us is not None and commit.time_us < self.start_us
        return not is_early and (self.end_us is None or commit.time_us <= self.end_us)


class _Block(NamedTuple):
    """`shown` has the index and the leaf of each change, by its ordinal."""

    seq: int
    shown: list[tuple[int, Leaf]]
    is_of_source: bool


def is_listed(name: str) -> bool:
    """Whether `changes()` lists a table that is not a system table."""
    return name not in (CATALOGUE_TABLE, SOURCE_TABLE)


class JournalChanges:
    """The changes in one extent, for one statement."""

    def __init__(
        self,
        journal: Journal,
        view: View,
        extent: Extent,
        tables: Iterable[TableInfo],
        may_read: Callable[[str], bool],
    ) -> None:
        """`tables` are all that users have had up to `view`."""
        self.view, self.extent = view, extent
        self.tables = {each.id: each.name for each in tables if is_listed(each.name) and may_read(each.name)}
        """The names of the listed tables, by their ids."""
        self._journal, self._may_read = journal, may_read
        self._authors = Authors(journal, view)
        self._declarations: dict[str, Declarations] = {}
        self._block = _Block(-1, [], False)
        """The last one read, because a large block has many pages."""
        self._cost = 0
        self._claims: dict[object, str | None] = {}
        """By its xid, the user of the last transaction that has several blocks."""

    def page(self, wanted: Wanted) -> Page:
        """The page from the place `after` on. It may be short or empty without being the last one."""
        walk, used = wanted.walk or Walk(), wanted.members or frozenset()
        rows_max = min(wanted.rows, limits.QUERY_PAGE_ROWS)
        found: list[tuple[str, bytes]] = []
        declarations: list[Declaration | None] = []
        commit, warnings = None, list[str]()
        self._cost = size_bytes = 0
        for seq, ordinal, shown in self._places(walk, wanted.after):
            if len(found) >= rows_max or size_bytes > limits.QUERY_PAGE_SIZE_BYTES or shown is None:
                return Page(found, f"{seq} {ordinal}", declarations=declarations, warnings=warnings)
            index, leaf = shown
            name = self.tables[leaf.table]
            if not _is_among(name, walk.tables) or not _is_among(leaf.key, walk.keys):
                continue
            if commit is not None and commit.seq == seq and not self.extent.has(commit):
                continue
            revision, previous = self._journal.with_previous(leaf, seq, index)
            size_bytes += len(revision.payload) + (0 if previous is None else len(previous.payload))
            if commit is None or commit.seq != seq:
                commit = self._commit(revision, needs_author=bool(used & OF_AUTHOR))
            if self.extent.has(commit):
                typed = declarations if used & OF_CONTENTS else None
                before, after = (self._side(leaf.table, each, typed) for each in (previous, revision))
                change = Change(commit, ordinal, leaf.key, leaf.version, before, after)
                found.append((name, msgspec.msgpack.encode(change)))
                size_bytes += len(commit.context)
            elif seq in self.extent.recorded and abs(commit.recorded_us - commit.time_us) > LAG_US_MAX:
                warnings = [_LEFT_OUT]
        return Page(found, declarations=declarations, warnings=warnings)

    def _places(self, walk: Walk, after: str) -> Iterator[tuple[int, int, tuple[int, Leaf] | None]]:
        """The block, ordinal and leaf of each change. A place without a leaf ends the turn."""
        first: Place = max(walk.first, (self.extent.first_seq, 0))
        last: Place = min(walk.last, (self.extent.last_seq, INTEGER_MAX))
        if after:
            seq, ordinal = map(int, after.split())
            first, last = (first, (seq, ordinal)) if walk.descending else ((seq, ordinal), last)
        step = -1 if walk.descending else 1
        for seq in self._blocks(walk, first[0], last[0]):
            if self._cost > PAGE_COST_MAX:
                yield seq, INTEGER_MAX if walk.descending else 0, None
            shown = self._read(seq).shown
            end = min(len(shown), last[1] + 1) if seq == last[0] else len(shown)
            for ordinal in range(first[1] if seq == first[0] else 0, end)[::step]:
                yield seq, ordinal, shown[ordinal]

    def _blocks(self, walk: Walk, first_seq: int, last_seq: int) -> Iterator[int]:
        """The blocks that may have changes of the walk. Those of a few documents need no search."""
        tables = {table: name for table, name in self.tables.items() if _is_among(name, walk.tables)}
        # A table that was never written says nothing of earlier tables with its name.
        written = [self.view.table_use(name).last_seq or last_seq for name in tables.values()]
        last_seq, step = min(last_seq, max(written, default=-1)), -1 if walk.descending else 1
        if walk.keys is None or len(tables) * len(walk.keys) > SOUGHT_DOCUMENTS_MAX:
            yield from range(first_seq, last_seq + 1)[::step]
            return
        seq = last_seq if walk.descending else first_seq
        while first_seq <= seq <= last_seq:
            found = [
                self._journal.nearest_seq(table, key, seq, descending=walk.descending)
                for table, key in product(tables, walk.keys)
            ]
            self._cost += BLOCK_COST * len(found)
            seq = (max if walk.descending else min)(filter(None, found), default=-1)
            if not first_seq <= seq <= last_seq:
                return
            yield seq
            seq += step

    def _read(self, seq: int) -> _Block:
        if self._block.seq != seq:
            leaves = [*map(decode_leaf, self._journal.block(seq).leaves)]
            self._cost += BLOCK_COST + len(leaves)
            self._block = _Block(
                seq,
                [each for each in enumerate(leaves) if each[1].table in self.tables],
                any(
                    each.key == SOURCE_POSITION and table_name(each.table) == SOURCE_TABLE for each in leaves
                ),
            )
        return self._block

    def _commit(self, revision: Revision, *, needs_author: bool) -> Commit:
        if not (needs_author or self._block.is_of_source):
            return Commit(revision.seq, revision.tx, revision.at, revision.at)
        self._cost += BLOCK_COST
        found = commit_of(revision, self._authors, is_of_source=self._block.is_of_source)
        context = members_of(found.context) if self._block.is_of_source else {}
        if found.claimed_user is None and context.get("last") is False and needs_author:
            found = replace(found, claimed_user=self._later_claim(revision.seq, context.get("xid")))
        if not isinstance(names := context.get("unreconciled"), list):
            return found
        # The source names other tables of the transaction here.
        context["unreconciled"] = [each for each in names if isinstance(each, str) and self._may_read(each)]
        if not context["unreconciled"]:
            del context["unreconciled"]
        return replace(found, context=msgspec.json.encode(context))

    def _later_claim(self, seq: int, xid: object) -> str | None:
        """The user whom a later block of the same transaction of PostgreSQL claims."""
        if not isinstance(xid, int):
            return None
        if xid not in self._claims:
            self._claims = {xid: None}
            later = self.view.revisions(SOURCE_TABLE, seq + 1, limit=PARTS_MAX, key=SOURCE_POSITION)
            for position in later.revisions:
                if members_of(position.payload).get("xid") != xid:
                    break
                self._cost += BLOCK_COST
                if user := commit_of(position, self._authors, is_of_source=True).claimed_user:
                    self._claims[xid] = user
                    break
        return self._claims[xid]

    def _side(
        self, table: str, revision: Revision | None, declarations: list[Declaration | None] | None
    ) -> Side | None:
        """Adds its declaration to those of the page. Without them, it leaves out the contents."""
        if revision is None or revision.op == "delete":
            return None
        if revision.erased_by is not None or declarations is None:
            return Side(is_erased=revision.erased_by is not None)
        if table not in self._declarations:
            self._declarations[table] = self.view.declarations(table)
        declaration = self._declarations[table].of_revision(revision.seq, self.view.seq)
        if declaration not in declarations:
            declarations.append(declaration)
        return Side(revision.payload, declarations.index(declaration))


def _is_among(text: str, wanted: frozenset[str] | None) -> bool:
    return wanted is None or text in wanted
