"""Serves a running statement's requests for documents, revisions and table definitions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cached_property
from itertools import islice

import msgspec
from msgspec.json import encode

from node import limits
from node.access.read_notes import ReadNotes
from node.access.roles import require
from node.ledger.past import NotPast, TimeAhead
from node.ledger.transaction import Transaction
from node.problems import Problem
from node.query.messages import StatementRequest
from node.query.pages import (
    Between,
    ByIndex,
    ByKey,
    ByVersions,
    CountEntries,
    CoverageWarnings,
    DocumentRead,
    GroupTotals,
    HasTarget,
    HoldIndex,
    LagWarnings,
    Page,
    PastDeclaration,
    Scan,
    SkipNumbers,
    SurveyIndex,
    SurveyKeys,
    TakeNumbers,
    TimesAscend,
    Total,
    WalkChanges,
    Wanted,
    WatchKeys,
    WatchRanges,
    WeighRanges,
    WithoutDropped,
    history_after,
)
from node.query.revisions import MEMBERS
from node.service.document_history import page_of_versions
from node.service.journal_changes import Extent, JournalChanges
from node.service.mirror_reads import MirrorReads
from node.service.revision_texts import RevisionTexts
from node.service.scan_choice import prefers_scan
from node.service.schema.counters import Counters
from node.service.sender import Sender
from node.service.stale_values import current_contents
from node.service.statement_columns import columns_page
from node.service.statement_tables import HeldIndexes, usable_tables
from node.service.statement_tables import tables_of as tables_of
from node.service.stored_pages import (
    Part,
    Stored,
    addends,
    has_content,
    index_range_of,
    stored_page,
    total_page,
    watch_ranges,
    with_field,
)
from node.service.views import Views, check_complete
from node.service.written_revisions import Written, written_in
from stele.format.index_keys import Range
from stele.format.names import is_table_id, make_table_id, table_name
from stele.query.plan.past import (
    INFORMATION_SCHEMA,
    USER_TABLES,
    History,
    JournalRange,
    Moment,
    Past,
    Period,
    Snapshot,
)
from stele.query.syntax.declarations import definitions_of
from stele.query.syntax.schema import Table
from stele.rules.contexts import SOURCE_TABLE
from stele.rules.declaration import Declaration
from stele.rules.labels import table_labelled
from stele.rules.references import with_keys
from stele.rules.system import CONTEXTS_TABLE
from stele.rules.table import TableEntry
from storage.errors import BlockUnknown, TableUnknown
from storage.index.reading import IndexInfo
from storage.ledger_state import CATALOGUE_TABLE, CatalogueEntry
from storage.subtotals import Addend, Subtotals
from storage.view import Content, Revision, RevisionPlace, TableInfo, View

FORMER_INDEX_COST_AT_ONCE = 1_000
"""Work per event-loop step to prepare an index for a read of the past.

The unit is one scanned document. A step takes a few milliseconds.
"""

TOTALS_AT_ONCE = 16
"""How many index ranges or uncommitted writes a COUNT or SUM processes in one event-loop step."""

SUBTOTAL_STEPS_AT_ONCE = 64
"""Index tree nodes, or changed documents, that are added to subtotals in one event-loop step."""

COMMIT_DISORDER_US = 2_000_000
"""How far PostgreSQL's commit times are assumed to be out of order at most.

PostgreSQL reads its clock before it writes a commit, so commit times ascend only roughly.
"""

_Unnamed = (
    TakeNumbers | SkipNumbers | PastDeclaration | WalkChanges | CoverageWarnings | LagWarnings | TimesAscend
)
"""Requests that do not add their table to the set of tables that the statement has read."""

_OfIndex = ByIndex | SurveyIndex | WatchRanges | Total | CountEntries

_decode_entry = msgspec.json.Decoder(CatalogueEntry).decode


@dataclass
class StatementReads:
    """Serves one statement's read requests, as of `view`.

    In a transaction, `view` is the transaction's snapshot, and the reads are added to its read set.
    """

    sender: Sender
    views: Views
    view: View
    transaction: Transaction | None = None
    counters: Counters | None = None
    """Allocates values of serial columns. Set only if the statement may write in `transaction`."""
    names: set[str] = field(default_factory=set, init=False)
    """The tables that the statement has read."""
    _notes: ReadNotes | None = field(default=None, init=False)
    _statement: str = field(default="", init=False)
    _indexes: HeldIndexes = field(default_factory=dict, init=False)
    _written: dict[tuple[History, Period], Written] = field(default_factory=dict, init=False)
    _former: dict[Moment, View] = field(default_factory=dict, init=False)
    """Cached views of the past, by moment. Each view keeps its indexes readable."""
    _texts: dict[int, RevisionTexts] = field(default_factory=dict, init=False)
    _subtotals: dict[tuple[str, str], Subtotals | None] = field(default_factory=dict, init=False)
    _addends: Iterator[list[Addend] | None] | None = field(default=None, init=False)
    """Yields the remaining batches of per-group counts and sums for the GROUP BY in progress."""
    _journals: dict[JournalRange, JournalChanges] = field(default_factory=dict, init=False)

    async def check(self) -> None:
        """Raise Problem if the sender may no longer read what the statement has read."""
        await self.sender.check()
        for name in self.names:
            require(self.sender.principal, "read", self.view.ledger, name)

    @contextmanager
    def tables(self, statement: str | None = None, *, is_pinned: bool = True) -> Iterator[list[Table]]:
        """Yield the tables that the client may read or write, and pin their indexes until exit.

        To the statement, other tables do not exist. With `statement`, only those that it may use are yielded.
        Without `is_pinned`, the caller must call `pin` before it waits.
        """
        if self.transaction is not None:
            self.transaction.has_plans = True
        try:
            found, self._indexes = usable_tables(
                self.view, self.sender.principal, self.transaction, statement
            )
            if is_pinned:
                self.pin()
            yield found
        finally:
            self.view.release_indexes()
            self._former.clear()
            self._written.clear()
            self._subtotals.clear()
            self._addends = None

    def log_for(self, ask: StatementRequest) -> None:
        """Record the following pages for the log of reads, if the node keeps one."""
        self._notes, self._statement = self.sender.read_notes, ask.statement
        if self._notes is not None:
            self._notes.is_postgres = ask.postgres is not None

    def pin(self) -> None:
        """Keep the indexes of `tables` readable as they are now. This opens iterators of the store."""
        self.view.hold_again(self._indexes)

    def _table(self, name: str) -> str:
        """Translate a table name in the statement to the name or id that the catalogue uses."""
        return name

    def read(self, wanted: Wanted) -> Page | None:
        """Read a page of the present in one step; None if the request needs `page`. Raises as `page` does."""
        if not self._admits(wanted):
            return Page([])
        if isinstance(wanted, _OfIndex):
            self.pin()
        if isinstance(wanted, Stored) and getattr(wanted, "past", None) is None:
            return self._noted(wanted, stored_page(self.view, self.transaction, wanted))
        if isinstance(wanted, WithoutDropped) and wanted.past is None:
            return self._noted(wanted, self._without_dropped(self.view, self.transaction, wanted))
        if isinstance(wanted, Total | CountEntries):
            parts = [*islice(addends(self.view, self.transaction, wanted), TOTALS_AT_ONCE)]
            return self._noted(wanted, total_page(parts)) if len(parts) < TOTALS_AT_ONCE else None
        return None

    async def page(self, wanted: Wanted) -> Page:
        """Read any page, taking turns with other work.

        Raises Problem, and what reading a view or a transaction raises.
        """
        return self._noted(wanted, await self._page(wanted)) if self._admits(wanted) else Page([])

    def _admits(self, wanted: Wanted) -> bool:
        """Check a request, and remember its table. False if it is declined."""
        if isinstance(wanted, CountEntries) and self._lists_keys_of(wanted.table):
            return False
        if self.view.is_incomplete and _reads_present(wanted):
            check_complete(self.view)
        if not isinstance(wanted, _Unnamed) and wanted.table not in INFORMATION_SCHEMA:
            self.names.add(table_name(wanted.table))
        return True

    def _lists_keys_of(self, table: str) -> bool:
        """Whether the documents that the statement counts must be named, and so be read."""
        return self._notes is not None and self._notes.log.covers(self.view.ledger, table)

    def _noted(self, wanted: Wanted, page: Page) -> Page:
        """Record a page for the log of reads."""
        if (notes := self._notes) is None:
            return page
        if isinstance(wanted, WalkChanges):
            keys = None if wanted.walk.keys is None else sorted(wanted.walk.keys)
            for name in dict(page.documents):
                notes.examined(self.view.ledger, name, self._statement, keys)
        elif (
            page.documents or (page.skipped and isinstance(wanted, Scan))
        ) and wanted.table not in INFORMATION_SCHEMA:
            is_scan = isinstance(wanted, Scan) and not wanted.prefix
            keys = None if is_scan else [key for key, _ in page.documents]
            notes.examined(self.view.ledger, self._table(wanted.table), self._statement, keys)
        elif page.subtotals or (page.total and page.total[0]):  # The keys of its documents are not known.
            notes.examined(self.view.ledger, self._table(wanted.table), self._statement, None)
        return page

    async def _page(self, wanted: Wanted) -> Page:
        match wanted:
            case ByKey() | ByIndex() if wanted.past:
                return await self._of_past(wanted, wanted.past)
            case Scan() if wanted.past:
                return with_field(await self._of_past(wanted, wanted.past), wanted.field)
            case Between(table, past=Snapshot() as past):
                page = await self._in_slice(await self._view_of(table, past), None, wanted)
                declarations = [await self._declaration(table, past)] if page.documents else []
                return msgspec.structs.replace(page, declarations=declarations)
            case SurveyKeys(table, Snapshot() as past):
                return await self._in_slice(await self._view_of(table, past), None, wanted)
            case ByKey() | HasTarget() | WatchKeys() | WatchRanges():
                return stored_page(self.view, self.transaction, wanted)
            case ByIndex() | Scan() | Between() | SurveyKeys() | SurveyIndex():
                return await self._in_slice(self.view, self.transaction, wanted)
            case WithoutDropped(table, past=moment):
                view = await self._view_of(table, moment) if moment else self.view
                async with self.views.reads.slice():
                    return self._without_dropped(view, None if moment else self.transaction, wanted)
            case HoldIndex(table, index, past):
                return await self._hold(await self._view_of(table, past), table, index)
            case WeighRanges():
                view = await self._view_of(wanted.table, wanted.past) if wanted.past else self.view
                cache_sizes = self.views.store.engine.cache_sizes
                return Page([], prefers_scan=await prefers_scan(self.views.reads, view, wanted, cache_sizes))
            case Total() | CountEntries():
                return await self._total(addends(self.view, self.transaction, wanted))
            case TimesAscend():
                ledger = self.views.store.ledger(self.view.ledger)
                return Page([], times_ascend=ledger is not None and not ledger.corrections)
            case GroupTotals():
                return await self._next_subtotals(wanted)
            case PastDeclaration():
                return Page([], entry=await self._past_entry(wanted))
            case WalkChanges():
                return await self._changes(wanted)
            case CoverageWarnings():
                return Page([], warnings=await self._coverage_warnings(wanted.past))
            case LagWarnings():
                return Page([], warnings=await self._lag_warnings(wanted))
            case TakeNumbers() | SkipNumbers():
                return Page([], numbers=await self._count(wanted))

    async def _in_slice(self, view: View, transaction: Transaction | None, wanted: Stored) -> Page:
        async with self.views.reads.slice():
            return stored_page(view, transaction, wanted)

    def _without_dropped(self, view: View, transaction: Transaction | None, wanted: WithoutDropped) -> Page:
        return Page([*current_contents(self.views.store, view, transaction, wanted)])

    async def _count(self, wanted: TakeNumbers | SkipNumbers) -> Sequence[int]:
        if self.counters is None or self.transaction is None:
            raise Problem("query-invalid", "a statement that only reads cannot change a counter")
        require(self.sender.principal, "write", self.view.ledger, wanted.table)
        if isinstance(wanted, SkipNumbers):
            await self.counters.skip_to(self.transaction, wanted.table, wanted.column, int(wanted.number))
            return ()
        return await self.counters.take(self.transaction, wanted.table, wanted.column, wanted.count)

    async def _view_of(self, table: str, past: Snapshot) -> View:
        moment = (await self._mirrors.in_ledger(past)).moment
        view = self.view if moment is None else await self._as_of(moment)
        self._check_readable(table)
        return view

    def _check_readable(self, table: str) -> None:
        if not self._may_read(table_name(table)):
            raise Problem("query-invalid", f"there is no table {table!r}")

    async def _of_past(self, wanted: DocumentRead, past: Snapshot | History) -> Page:
        if isinstance(past, Snapshot):
            past = await self._mirrors.in_ledger(past)
        moment = past.end if isinstance(past, History) else past.moment
        if isinstance(past, History) and past.end is not None:
            if _is_before(past.end, past.start):
                raise Problem("query-invalid", "history() takes the earlier moment first")
            if await self._seq_of(past.end) is None:
                return Page([], None)  # The ledger did not exist yet.
        view = self.view if moment is None else await self._as_of(moment)
        if wanted.table in INFORMATION_SCHEMA and not isinstance(wanted, ByIndex):
            if self.transaction is not None and moment is None:
                self.transaction.read_catalogue()
            if wanted.table != USER_TABLES:
                readable = (each for each in tables_of(view) if self._may_read(each.name))
                return columns_page(view.ledger, readable, wanted)
            # A page has each key once.
            tables = [(each.id, each) for each in former_tables_of(view)]
            tables += [(each.name, each) for each in tables_of(view)]
            shown = [(key, _described(view, each)) for key, each in tables if self._may_read(each.name)]
            return Page(shown, None)
        self._check_readable(wanted.table)
        page = await self._revisions(view, wanted, past)
        if self.transaction is not None and moment is None:
            self._remember(self.transaction, wanted, page)
        if page.documents and isinstance(past, Snapshot) and moment is not None:
            return msgspec.structs.replace(page, declarations=[await self._declaration(wanted.table, past)])
        return page

    async def _revisions(self, view: View, wanted: DocumentRead, past: Snapshot | History) -> Page:
        if isinstance(past, Snapshot) and not past.committed and not isinstance(wanted, ByKey):
            return await self._in_slice(view, None, wanted)
        if isinstance(wanted, ByIndex):
            async with self.views.reads.slice():
                found = view.index_range(wanted.table, wanted.index, *index_range_of(wanted))
            return Page(self._committed(view, wanted.table, found.revisions, wanted), place=found.after)
        if isinstance(past, History):
            return await self._history(view, wanted, past)
        revisions, after = await self._current(view, wanted)
        if past.committed:
            return Page(self._committed(view, wanted.table, revisions, wanted), after)
        return Page([(each.key, each.payload) for each in revisions], after)

    async def _total(self, parts: Iterator[Part]) -> Page:
        taken: list[Part] = []
        while True:
            async with self.views.reads.slice():
                taken += (step := [*islice(parts, TOTALS_AT_ONCE)])
            if len(step) < TOTALS_AT_ONCE or None in step:
                return total_page(taken)

    async def _next_subtotals(self, wanted: GroupTotals) -> Page:
        async with self.views.reads.slice():
            if not wanted.place:
                self._addends = self._begin_subtotals(wanted)
            steps = [None] if self._addends is None else [*islice(self._addends, SUBTOTAL_STEPS_AT_ONCE)]
        if None in steps:
            return Page([])
        found = [(group, count, str(units)) for step in steps for group, count, units in step or ()]
        return Page([], place=b"+" if len(steps) == SUBTOTAL_STEPS_AT_ONCE else None, subtotals=found)

    def _begin_subtotals(self, wanted: GroupTotals) -> Iterator[list[Addend] | None] | None:
        table, index, transaction = wanted.table, wanted.index, self.transaction
        if transaction is not None and transaction.writes_to(table):
            return None
        if (table, index) not in self._subtotals:
            self._subtotals[table, index] = Subtotals.of(self.views.store, self.view, table, index)
        if (subtotals := self._subtotals[table, index]) is None:
            return None
        watch_ranges(transaction, table, index, wanted.ranges)
        return subtotals.addends([Range(*each) for each in wanted.ranges], wanted.fields)

    async def _current(self, view: View, wanted: ByKey | Scan) -> tuple[list[Revision], str | None]:
        if isinstance(wanted, ByKey):
            found = view.get(wanted.table, wanted.key)
            return [found] if found is not None and has_content(found) else [], None
        async with self.views.reads.slice():
            page = view.scan(
                wanted.table,
                wanted.prefix,
                wanted.after,
                _revisions_at_once(wanted),
                limits.QUERY_PAGE_SIZE_BYTES,
            )
        return page.revisions, page.after

    def _remember(self, transaction: Transaction, wanted: DocumentRead, page: Page) -> None:
        """Add a read of revisions to the transaction's read set.

        Revisions are read from the view, without the transaction's writes.
        """
        name = table_name(wanted.table)
        table = self.view.table(name)
        if table is None or table.state == "dropped" or wanted.table not in (name, table.id):
            return  # A dropped table never changes.
        if isinstance(wanted, ByIndex):
            last = self.view.get(name, page.documents[-1][0]) if page.documents and page.place else None
            if last is not None or page.place is None:
                transaction.remember_index(
                    name,
                    wanted.index,
                    wanted.low,
                    wanted.high,
                    None if last is None else last.payload,
                    descending=wanted.descending,
                )
        elif isinstance(wanted, ByKey):
            transaction.remember_key(name, wanted.key)
        elif isinstance(wanted.past, History):
            transaction.remember_keys(name)  # Its pages are in block order, so all keys count as read.
        else:
            transaction.remember_keys(name, wanted.prefix, wanted.after, page.after)

    async def erased(self, sources: Iterable[Past] | None) -> int | None:
        """Count the erased documents in a query's tables.

        Call this after the query, because an erasure may be applied while the query runs.
        """
        if sources is None:
            return None
        counts: dict[tuple[str, int | None, int], int] = {}
        sides = 0
        for given in dict.fromkeys(sources):
            if isinstance(given, JournalRange):
                sides += await self._erased_sides(given)
                continue
            if given.table in INFORMATION_SCHEMA or not self._may_read(table_name(given.table)):
                continue
            each = (
                await self._mirrors.in_ledger(given)
                if isinstance(given, Snapshot) and given.moment
                else given
            )
            # A query that needs no document of a source succeeds even if its table or moment does not exist.
            with suppress(TableUnknown, BlockUnknown, NotPast, TimeAhead):
                table, since = each.table, None
                moment = each.end if isinstance(each, History) else each.moment
                if moment is not None and moment not in self._former and await self._seq_of(moment) is None:
                    continue
                view = self.view if moment is None else await self._as_of(moment)
                if isinstance(each, History):
                    table, since = self._history_table(table), await self._since(each)
                source = view.tag(table), since, view.seq
                if self.transaction is not None and each == Snapshot(table):
                    counts.setdefault(source, self.transaction.erased(table))
                else:
                    counts[source] = view.erased(table, since)
        return sum(counts.values()) + sides

    # The journal.

    async def _coverage_warnings(self, past: JournalRange) -> Sequence[str]:
        if (walked := self._journals.get(past)) is None:
            return ()
        gaps = await self._mirrors.gap_warnings(past, walked.extent.recorded, walked.asked_tables)
        return [*walked.omissions(), *gaps]

    async def _lag_warnings(self, wanted: LagWarnings) -> Sequence[str]:
        if isinstance(wanted.past, Snapshot):
            return await self._mirrors.table_warnings(wanted.past, is_cosigned=wanted.is_cosigned)
        await self._journal(wanted.past)  # Refuses an invalid period.
        return await self._mirrors.period_warnings(wanted.past)

    async def _changes(self, wanted: WalkChanges) -> Page:
        past = wanted.past
        changes = await self._journal(past)
        await self._mirrors.check_period(past, wanted.walk.tables)
        if self.transaction is not None and not wanted.after and (past.end is None or past.end.seq is None):
            self.transaction.read_catalogue()
            for table in tables_of(self.view):
                if table.state == "active" and self._may_read(table.name):
                    self.transaction.remember_keys(table.name)
        async with self.views.reads.slice():
            page = changes.page(wanted)
        self.names.update(dict(page.documents))
        return page

    async def _journal(self, past: JournalRange) -> JournalChanges:
        if past not in self._journals:
            extent, store = await self._extent(past), self.views.store
            view = store.view(self.view.ledger, max(self.view.seq, extent.last_seq))
            journal, tables = store.journal(view.ledger), (*former_tables_of(view), *tables_of(view))
            self._journals[past] = JournalChanges(journal, view, extent, tables, self._may_read)
        return self._journals[past]

    async def _extent(self, past: JournalRange) -> Extent:
        start, end = past.start or Moment(seq=0), past.end or Moment(seq=self.view.seq)
        if past.end is not None and _is_before(end, start):
            raise Problem("query-invalid", "changes() takes the earlier moment first")
        first_seq, last_seq = start.seq or 0, await self._seq_of(end) or 0
        if start.time_us is not None:
            first_seq = (await self._seq_of(Moment(time_us=start.time_us - 1)) or 0) + 1
        recorded = range(first_seq, last_seq + 1)
        if self.view.table(SOURCE_TABLE) is not None:
            if start.time_us is not None:
                reach = await self._mirrors.reach(start.time_us - COMMIT_DISORDER_US)
                first_seq = min(first_seq, reach.next_seq)
            if end.time_us is not None:
                reach = await self._mirrors.reach(end.time_us + COMMIT_DISORDER_US)
                last_seq = max(last_seq, reach.seq)
        return Extent(first_seq, last_seq, recorded, start.time_us, end.time_us)

    async def _erased_sides(self, past: JournalRange) -> int:
        """Count the erased before and after images in a range of blocks.

        Erased transaction contexts count too, if the client may read contexts.
        """
        changes = await self._journal(past)
        view, extent = changes.view, changes.extent
        tables, contexts = [*changes.tables], view.table(CONTEXTS_TABLE)
        if contexts is not None and contexts.entry.system and self._may_read(CONTEXTS_TABLE):
            tables.append(contexts.id)
        journal = self.views.store.journal(view.ledger)
        return sum(journal.erased_sides(each, extent.first_seq, extent.last_seq) for each in tables)

    @cached_property
    def _mirrors(self) -> MirrorReads:
        return MirrorReads(self.views, self.view, self._may_read)

    # The past.

    async def _past_entry(self, wanted: PastDeclaration) -> TableEntry | None:
        past, by_label = wanted.past, False
        if isinstance(past, Snapshot):
            by_label = wanted.by_label and not (past.moment and past.moment.is_source)
            past = await self._mirrors.in_ledger(past)
        return None if isinstance(past, JournalRange) else await self._entry(wanted.table, past, by_label)

    async def _declaration(self, table: str, past: Snapshot | History) -> Declaration | None:
        entry = await self._entry(table, past)
        return None if entry is None else entry.declaration

    async def _entry(self, table: str, past: Snapshot | History, by_label: bool = False) -> TableEntry | None:
        """What a plan needs to read a table's past; None if the table is unknown or not readable."""
        if table in INFORMATION_SCHEMA or not (by_label or self._may_read(table_name(table))):
            return None
        with suppress(TableUnknown, BlockUnknown, NotPast, TimeAhead):
            moment = past.end if isinstance(past, History) else past.moment
            if moment is not None and moment not in self._former and await self._seq_of(moment) is None:
                return None
            view = self.view if moment is None else await self._as_of(moment)
            if isinstance(past, History):
                common = self.view.declarations(table).common(view.seq, self.view.seq)
                today = self.view.table(table)
                return TableEntry(table, "active", declaration=common, sql=today and today.entry.sql)
            found = next(self._readable([view.table(table)]), None)
            if by_label and (found is None or found.label != table):
                found = table_labelled(self._readable(tables_of(view)), table) or found
            return found and TableEntry(found.name, "active", declaration=found.declaration, sql=found.sql)
        return None

    def _readable(self, tables: Iterable[TableInfo | None]) -> Iterator[TableEntry]:
        return (
            each.entry for each in tables if each and each.state == "active" and self._may_read(each.name)
        )

    async def _hold(self, view: View, table: str, index: str) -> Page:
        """Prepare an index for an AS OF read. Give up after about as much work as a table scan.

        The work is kept, so a later statement continues it.
        """
        now = self.view.table(table)
        cost_left = FORMER_INDEX_COST_AT_ONCE + (0 if now is None else now.documents)
        while cost_left > 0:
            async with self.views.reads.slice():
                found = view.hold_former_index(self.view, table, index, FORMER_INDEX_COST_AT_ONCE)
            if isinstance(found, bool):
                survey = self.view.index_survey(table, index)
                contents = None if survey is None or survey.after is not None else survey.contents
                return Page([], contents=contents, is_held=found)
            cost_left -= found
        return Page([])

    async def _history(self, view: View, wanted: ByKey | Scan, past: History) -> Page:
        table = self._history_table(wanted.table)
        try:
            view.check_table(table)
        except TableUnknown:
            self.view.check_table(table)
            return Page([], None)  # It was created after `end`.
        since, written = await self._since(past), None
        if isinstance(wanted, Scan) and wanted.period is not None:
            if (past, wanted.period) not in self._written:
                self._written[past, wanted.period] = await written_in(
                    self.views, view, table, wanted.period, since
                )
            written = self._written[past, wanted.period]
        async with self.views.reads.slice():
            if isinstance(wanted, ByVersions):
                revisions, behind = page_of_versions(view, table, wanted, since, _revisions_at_once(wanted))
            elif isinstance(wanted, ByKey) and wanted.version is not None:
                revisions, behind = view.history(table, wanted.key, wanted.version + 1, 1), None
            elif written is not None:
                revisions, after = written.page(since, _place(wanted.after), _revisions_at_once(wanted))
                behind = None if after is None else history_after(*after)
            else:
                revisions, after = view.revisions(
                    table,
                    since,
                    _place(wanted.after),
                    _revisions_at_once(wanted),
                    limits.QUERY_PAGE_SIZE_BYTES,
                    key=wanted.key if isinstance(wanted, ByKey) else None,
                )
                behind = None if after is None else history_after(*after)
            documents = self._committed(view, table, revisions, wanted)
        seqs = [each.seq for each in revisions]
        declarations, places = view.declarations(table).of_revisions(seqs, self.view.seq)
        return Page(documents, behind, declarations=declarations, declared_by=places)

    def _history_table(self, name: str) -> str:
        """Resolve a table name to its id: at the queried time, another table may have had the name."""
        named = self.view.table(name)
        return name if named is None else named.id

    async def _since(self, past: History) -> int:
        return 0 if past.start is None else await self._seq_of(past.start) or 0

    async def _as_of(self, moment: Moment) -> View:
        """Return a view of the ledger as of a past block or time.

        Raises Problem (not-found), BlockUnknown and NotPast. Raises NotLeader on a follower that cannot tell
        whether more blocks will be committed with a time up to `moment`.
        """
        if moment not in self._former:
            seq = await self._seq_of(moment)
            if seq is None:
                raise Problem("not-found", f"ledger {self.view.ledger!r} did not exist at that time")
            self._former[moment] = self.views.store.view(self.view.ledger, seq)
        return self._former[moment]

    async def _seq_of(self, moment: Moment) -> int | None:
        """The newest block as of a moment; None before the ledger existed."""
        ledger = self.view.ledger
        if moment.time_us is None:
            return moment.seq
        await self.views.past.reached(ledger, moment.time_us)
        self.views.store.check_identity(ledger, self.view.ledger_id)
        return self.views.store.seq_at(ledger, moment.time_us)

    def _committed(
        self, view: View, table: str, revisions: list[Revision], wanted: DocumentRead
    ) -> list[Content]:
        """Return a (document key, revision encoded with its metadata) pair for each revision."""
        found = None if is_table_id(table) else view.table(table)
        if view.seq not in self._texts:
            self._texts[view.seq] = RevisionTexts(self.views.store.journal(view.ledger), view)
        members = MEMBERS if wanted.members is None else wanted.members
        texts = self._texts[view.seq].of(table if found is None else found.id, revisions, members)
        return [*zip([each.key for each in revisions], texts, strict=True)]

    def _may_read(self, table: str) -> bool:
        return self.sender.principal.may("read", self.view.ledger, table)


def _reads_present(wanted: Wanted) -> bool:
    """Whether a request reads documents, or their totals, up to the statement's own view."""
    if isinstance(wanted, DocumentRead | Between | WalkChanges) and wanted.table not in INFORMATION_SCHEMA:
        past = wanted.past
        return past is None or (past.moment if isinstance(past, Snapshot) else past.end) is None
    return isinstance(wanted, Total | CountEntries | GroupTotals)


@dataclass
class NamedReads(StatementReads):
    """Collects the keys of the documents that a query reads, by table."""

    keys: dict[str, dict[str, None]] = field(default_factory=dict, init=False)

    def _lists_keys_of(self, table: str) -> bool:
        return True  # The client counts the documents itself.

    def _noted(self, wanted: Wanted, page: Page) -> Page:
        """Collect a page's keys. Raises Problem (query-too-large) beyond QUERY_READS_MAX keys."""
        super()._noted(wanted, page)
        if isinstance(wanted, WithoutDropped) and page.documents:
            detail = (
                f"a proof shows the stored documents, which have old values of {min(wanted.names)!r}, a "
                "dropped column: select other fields by name"
            )
            raise Problem("query-invalid", detail)
        found = self.keys.setdefault(wanted.table, {})
        if isinstance(wanted, ByKey | HasTarget):
            found[wanted.key] = None
        found.update(dict.fromkeys(key for key, _ in page.documents))
        if sum(map(len, self.keys.values())) > limits.QUERY_READS_MAX:
            detail = (
                f"the query reads more than {limits.QUERY_READS_MAX} documents, too many to prove each: let "
                "it read fewer, by their keys or an index (EXPLAIN shows what it reads)"
            )
            raise Problem("query-too-large", detail, limit=limits.QUERY_READS_MAX)
        return page


def _revisions_at_once(wanted: DocumentRead) -> int:
    """The revisions per page. Capped if hashes or authors are needed, which cost several reads each."""
    is_slow = wanted.members is None or not wanted.members.isdisjoint(("hash", "author"))
    return min(wanted.rows, limits.QUERY_PAGE_ROWS) if is_slow else wanted.rows


def _is_before(end: Moment, start: Moment | None) -> bool:
    """Whether `end` is before `start`; False if they cannot be compared."""
    if start is None:
        return False
    if end.seq is not None and start.seq is not None:
        return end.seq < start.seq
    return end.time_us is not None and start.time_us is not None and end.time_us < start.time_us


def _place(after: str) -> RevisionPlace | None:
    if not after:
        return None
    seq, leaf_index, key = after.split(" ", 2)
    return RevisionPlace(key, int(seq), int(leaf_index))


def former_tables_of(view: View) -> Iterator[TableInfo]:
    """Dropped tables whose names other tables have taken, without their definitions."""
    now = {table.name: table.id for table in tables_of(view, with_system=True)}
    after = None
    while True:
        page = view.revisions(CATALOGUE_TABLE, 0, after)
        for each in page.revisions:
            entry = _decode_entry(each.payload)
            created = make_table_id(each.key, each.seq)
            if entry.state == "active" and entry.created_seq is None and now[each.key] != created:
                yield TableInfo(each.key, created, each.seq, TableEntry(each.key, "dropped"), each.seq)
        after = page.after
        if after is None:
            return


def provable_members(index: IndexInfo) -> dict[str, bool | str]:
    """Return the extra fields of an index's information_schema row; {} unless the index is provable."""
    if not index.provable:
        return {}
    return {"provable": True} if index.sum is None else {"provable": True, "sum": index.sum}


def _described(view: View, table: TableInfo) -> bytes:
    """A table in the format of Amazon QLDB's information_schema."""
    is_active = table.state == "active"
    indexes = [
        {
            "indexId": each.name,
            "expr": f"[{', '.join(each.fields)}]",
            "status": {"building": "BUILDING", "failed": "FAILED"}.get(each.state, "ONLINE"),
            **provable_members(each),
        }
        for each in (view.indexes(table.name) if is_active else ())
    ]
    status = "ACTIVE" if is_active else "INACTIVE"
    described: dict[str, object] = {
        "tableId": table.id,
        "name": table.name,
        "indexes": indexes,
        "status": status,
    }
    if table.declaration is not None:
        described |= {
            "definitions": definitions_of(with_keys(table.entry)),
            "closed": table.declaration.closed,
        }
    if table.entry.write_once_seq is not None:
        described["writeOnceSeq"] = table.entry.write_once_seq
    return encode(described)
