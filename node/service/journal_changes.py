"""Walks the journal for `changes()`, a page at a time."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import product
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from node import limits
from node.query.changes import LEFT_OUT, OF_AUTHOR, OF_CONTENTS, Change, Commit, Side
from node.query.pages import Page, WalkChanges
from node.service.authors import Authors, principal_in
from node.service.source_times import commit_of, commit_time_us, members_of
from stele.format.limits import INTEGER_MAX
from stele.format.names import table_name
from stele.query.plan.journal import Place, Walk
from stele.query.plan.journal_authors import CLAIMED_USER, CONTEXT_USER, PRINCIPAL
from stele.query.values.ion_types import ION
from stele.query.values.names import fold
from stele.rules.contexts import SOURCE_POSITION, SOURCE_TABLE
from stele.rules.declaration import Declaration
from stele.rules.system import CONTEXTS_TABLE
from stele.wire.acts import ONLY_READABLE
from storage.declarations import Declarations
from storage.journal.blocks import Journal, Leaf, decode_leaf
from storage.ledger_state import CATALOGUE_TABLE
from storage.rows import RevisionRow, StoredBlock
from storage.view import Revision, TableInfo, View

PAGE_COST_MAX = 4_000
"""The work limit for one page of `changes()`. Decoding one leaf costs 1."""

BLOCK_COST = 10
"""The cost of reading a block or its author, where decoding one leaf costs 1."""

LAG_US_MAX = 60_000_000
"""The delay between PostgreSQL's commit and the ledger's block above which `changes()` warns.

The warning is about changes that were recorded in the queried period, but committed outside it.
"""

PARTS_MAX = 1_024
"""How many later blocks of a multi-block PostgreSQL transaction are searched for the end user's name."""

LEFT_OUT_BLOCKS_MAX = 10_000
"""The most omitted blocks that `changes()` tracks for its warning.

Such a block reached the ledger within the queried time range, but PostgreSQL committed it outside that range.
"""

SKIPPED_BYTES_PER_COST = 1_024
"""How many bytes of a block's undecoded leaves can be searched for one unit of cost.

One unit is about the time that decoding one leaf takes.
"""

SOUGHT_DOCUMENTS_MAX = 64
"""The most documents whose changes are looked up by key. For more, scanning the blocks is cheaper."""


class Extent(NamedTuple):
    """The block range and time range that `changes()` covers. All bounds are inclusive.

    Commits mirrored from PostgreSQL are selected by their commit time there. Other blocks must be in
    `recorded`: the numbers of the blocks that the ledger wrote within the queried range.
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
        return self.has_time(commit.time_us)

    def has_time(self, time_us: int) -> bool:
        is_early = self.start_us is not None and time_us < self.start_us
        return not is_early and (self.end_us is None or time_us <= self.end_us)


class _Block(NamedTuple):
    """A decoded block. `shown` has the index and the leaf of each listed change."""

    seq: int
    shown: list[tuple[int, Leaf]]
    is_of_source: bool


def is_listed(name: str) -> bool:
    """Whether `changes()` reports changes of this table. The caller must exclude system tables."""
    return name not in (CATALOGUE_TABLE, SOURCE_TABLE)


class JournalChanges:
    """Reads the rows of `changes()` from a range of blocks, for one statement."""

    def __init__(
        self,
        journal: Journal,
        view: View,
        extent: Extent,
        tables: Iterable[TableInfo],
        may_read: Callable[[str], bool],
    ) -> None:
        """Prepare to list changes. `tables` has every user table that has existed up to `view`."""
        self.view, self.extent = view, extent
        self.tables = {each.id: each.name for each in tables if is_listed(each.name) and may_read(each.name)}
        """The names of the tables whose changes are reported to this reader, by table id."""
        self._journal, self._may_read = journal, may_read
        self._authors = Authors(journal, view)
        self._declarations: dict[str, Declarations] = {}
        self._block = _Block(-1, [], False)
        """The last block read, cached because a large block spans many pages."""
        self._cost = 0
        self._claims: dict[object, str | None] = {}
        """Caches {xid: user reported by the application} for the last multi-block PostgreSQL transaction."""
        self.asked_tables: set[str] | None = set()
        """The tables whose changes the statement has requested; None means all."""
        self._left_out: dict[int, int] = {}
        """By block, the number of changes omitted because they committed outside the queried period."""

    def omissions(self) -> list[str]:
        """Warnings about changes that the pages read so far have omitted."""
        found = []
        # Only the grants count, so that the warning does not tell whether other tables exist.
        if not all(map(self._may_read, ["*"] if self.asked_tables is None else self.asked_tables)):
            scope = "your grants do not cover all tables" if self.tables else "you may read none"
            found.append(f"{ONLY_READABLE}, and {scope}")
        if self._left_out:
            first, last = min(self._left_out), max(self._left_out)
            found.append(
                f"{LEFT_OUT}: at least {sum(self._left_out.values()):,} in blocks {first} to {last}. "
                f"To list them, use changes({first}, {last}), or --since {first} --until {last}"
            )
        return found

    def page(self, wanted: WalkChanges) -> Page:
        """Read the page of changes at the cursor `wanted.after`.

        A short or empty page may not be the last.
        """
        walk, used = wanted.walk, wanted.columns
        rows_max = min(wanted.rows, limits.QUERY_PAGE_ROWS)
        found: list[tuple[str, bytes]] = []
        declarations: list[Declaration | None] = []
        commit, warnings = None, list[str]()
        self._cost = size_bytes = 0
        if self.asked_tables is not None:
            self.asked_tables = None if walk.tables is None else self.asked_tables | walk.tables
        for seq, ordinal, shown in self._places(walk, wanted.after):
            if len(found) >= rows_max or size_bytes > limits.QUERY_PAGE_SIZE_BYTES or shown is None:
                return Page(found, f"{seq} {ordinal}", declarations=declarations, warnings=warnings)
            index, leaf = shown
            name = self.tables[leaf.table]
            if not self._is_wanted(leaf, walk):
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
                warnings = [LEFT_OUT]
                if len(self._left_out) >= LEFT_OUT_BLOCKS_MAX:
                    self._left_out.popitem()  # The first and the last block of the walk remain.
                self._left_out[seq] = sum(self._is_wanted(each, walk) for _, each in self._block.shown)
        return Page(found, declarations=declarations, warnings=warnings)

    def _is_wanted(self, leaf: Leaf, walk: Walk) -> bool:
        return _is_among(self.tables[leaf.table], walk.tables) and _is_among(leaf.key, walk.keys)

    def _places(self, walk: Walk, after: str) -> Iterator[tuple[int, int, tuple[int, Leaf] | None]]:
        """Yield (block, ordinal, leaf) for each change. The leaf is None once the page's budget is spent."""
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
        """Yield the numbers of the blocks that may match the filters in `walk`.

        If `walk` names few documents, their blocks are looked up by key instead of by a scan.
        """
        tables = {table: name for table, name in self.tables.items() if _is_among(name, walk.tables)}
        # A table that was never written says nothing of earlier tables with its name.
        written = [self.view.table_use(name).last_seq or last_seq for name in tables.values()]
        last_seq, step = min(last_seq, max(written, default=-1)), -1 if walk.descending else 1
        if walk.keys is None or len(tables) * len(walk.keys) > SOUGHT_DOCUMENTS_MAX:
            seqs = range(first_seq, last_seq + 1)[::step]
            is_filtered = walk.tables is not None or walk.authors is not None
            yield from self._filtered(seqs, walk, tables) if is_filtered else seqs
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

    def _filtered(self, seqs: range, walk: Walk, table_ids: Iterable[str]) -> Iterator[int]:
        """Yield the numbers of the blocks that may match the table and author filters in `walk`.

        Once the page's budget is spent, the next block is yielded unfiltered, so that the page can end.
        """
        has_table = re.compile("|".join(map(re.escape, table_ids)).encode() if walk.tables else b"").search
        contexts = CONTEXTS_TABLE.encode()
        for seq, block in self._journal.blocks(seqs):
            leaves = b"".join(block.leaf_ends)
            if self._cost > PAGE_COST_MAX:
                yield seq
            elif leaves and has_table(leaves):
                is_author = (
                    walk.authors is None or (PRINCIPAL, principal_in(block.information)) in walk.authors
                )
                if is_author or (contexts in leaves and self._has_context(seq, block, walk)):
                    yield seq
            self._cost += 1 + len(leaves) // SKIPPED_BYTES_PER_COST + BLOCK_COST * (contexts in leaves)

    def _has_context(self, seq: int, block: StoredBlock, walk: Walk) -> bool:
        found = self._journal.rows_naming(seq, block, CONTEXTS_TABLE)
        return any(self._may_matter(row, walk) for row in found)

    def _may_matter(self, row: RevisionRow, walk: Walk) -> bool:
        """Whether a transaction's context (metadata) may name one of the users in `walk.authors`.

        Also true if the context may cause a warning, as for a commit time outside the queried range.
        """
        context, authors = members_of(row.payload), walk.authors or ()
        if row.erased_by is not None or not context or ION in context or context.get("last") is False:
            return True
        match context:
            case {"claimed": {"user": str(user)}} if (CLAIMED_USER, user) in authors:
                return True
        users = [value for name, value in context.items() if fold(name) == "user" and value is not None]
        if any(type(each) is not str or (CONTEXT_USER, each) in authors for each in users):
            return True
        time_us = commit_time_us(context) if "committed_at" in context else None
        return time_us is not None and not self.extent.has_time(time_us)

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
        """Find the user that the application reported for PostgreSQL transaction `xid`, after block `seq`.

        A large transaction spans several blocks, and the user may appear only in a later block.
        """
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
        """The before or after image of a change; None if the document does not exist.

        Adds the revision's declaration to `declarations`. With `declarations=None`, the content is omitted.
        """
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
