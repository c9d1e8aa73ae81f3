"""Maps PostgreSQL commit times to block numbers, and warns if a mirrored table may lack commits."""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import cached_property

import msgspec

from node.problems import Problem
from node.service.source_times import Reach, SourceTimes
from node.service.views import Views
from stele.format.names import table_name
from stele.format.times import format_time
from stele.query.plan.past import JournalRange, Moment, Snapshot
from storage.view import View

_NOT_REACHED = "the source has not yet recorded all commits up to that time"
_INTERRUPTED = "it was altered or not followed at an unknown time before the next commit"
_NOT_EXACT = "the next changes in the ledger have no commit time"


class MirrorReads:
    """Maps PostgreSQL's commit times to blocks for one statement, as of `view`."""

    def __init__(self, views: Views, view: View, may_read: Callable[[str], bool]) -> None:
        self._views, self._view, self._may_read = views, view, may_read
        self._reaches: dict[int, Reach] = {}

    @cached_property
    def _source_times(self) -> SourceTimes:
        return SourceTimes(self._views.store, self._views.reads, self._view)

    async def period_warnings(self, past: JournalRange) -> list[str]:
        """Warnings that PostgreSQL's commits in the range of a `changes()` query may not all be mirrored."""
        if not any(map(self._may_read, self._source_times.tables)):
            return []
        if past.end is None and (complete_us := self._source_times.complete_us()):
            return [f"the source has recorded PostgreSQL's commits up to {format_time(complete_us)}"]
        if past.end is None or past.end.time_us is None:
            return []
        reach = await self.reach(past.end.time_us)
        is_doubtful = reach.is_reached and not reach.is_exact
        return [f"changes() may lack changes of mirrored tables: {_NOT_EXACT}"] if is_doubtful else []

    async def check_period(self, past: JournalRange, tables: Collection[str] | None) -> None:
        """Raise Problem if commits of these `tables`, or of any for None, may yet arrive for a period."""
        if past.end is None or past.end.time_us is None:
            return
        asked = self._source_times.tables if tables is None else tables
        if any(map(self._is_mirrored, asked)) and not (await self.reach(past.end.time_us)).is_reached:
            detail = f"the changes of mirrored tables cannot be listed up to that end yet: {_NOT_REACHED}"
            advice = "Give an earlier end, or none for all that is recorded, or check that the source runs"
            raise Problem("query-invalid", f"{detail}. {advice}")

    async def gap_warnings(self, past: JournalRange, recorded: range, tables: set[str] | None) -> list[str]:
        """Return a warning if some tables were not mirrored throughout a period.

        With `tables=None`, all mirrored tables are checked.
        """
        if not self._source_times.tables:
            return []
        start_us, end_us = ((each or Moment()).time_us for each in (past.start, past.end))
        first_seq, last_seq = recorded.start, recorded.stop - 1
        if start_us is not None:
            first_seq = min(first_seq, (await self.reach(start_us)).next_seq) - 1
        if end_us is not None:
            last_seq = max(last_seq, (await self.reach(end_us)).beyond_seq)
        found = await self._source_times.unfollowed(first_seq, last_seq, from_copy=start_us is None)
        names = sorted(filter(self._may_read, found if tables is None else found & tables))
        reason = "the source did not follow these tables throughout the period"
        return [f"changes() may lack changes of {', '.join(map(repr, names))}: {reason}"] if names else []

    async def _is_interrupted(self, table: str, reach: Reach) -> bool:
        """Whether mirroring of a table was interrupted in the blocks around a PostgreSQL commit time.

        The check extends past that time, to the block that shows all commits up to it have arrived, because
        mirroring detects a schema migration only after a delay.
        """
        return table in await self._source_times.unfollowed(reach.seq, reach.beyond_seq)

    async def table_warnings(self, past: Snapshot, *, is_cosigned: bool) -> list[str]:
        """Return warnings if a mirrored table may lack PostgreSQL commits made by the AS OF time."""
        table, moment = table_name(past.table), past.moment or Moment()
        if moment.source_time_us is not None:
            await self.in_ledger(past)
            reach = await self.reach(moment.source_time_us)
            if not self._source_times.was_followed(table, reach.seq):
                return [f"table {table!r} may lack commits up to that time: the source did not follow it"]
            if reach.is_exact:
                if not is_cosigned and await self._is_interrupted(table, reach):
                    return [f"table {table!r} may lack commits up to that time: {_INTERRUPTED}"]
                return []
            return [
                f"table {table!r} may lack commits up to that time: the next changes in the ledger have no "
                "commit time, because they were copied, reconciled or replicated, or their context is erased"
            ]
        if moment.time_us is None or not self._is_mirrored(table):
            return []
        store, ledger = self._views.store, self._view.ledger
        # The statement's own view may be as of that time, and so lack the late blocks.
        newest = SourceTimes(store, self._views.reads, store.view(ledger))
        reach = await newest.reach(moment.time_us)
        seq = store.seq_at(ledger, moment.time_us) or 0
        if reach.seq > seq:
            return [
                f"table {table!r} is mirrored, and commits before that time were recorded later: for "
                "PostgreSQL's rows at that time, read it AS OF SOURCE TIME"
            ]
        if not self._source_times.was_followed(table, seq):
            return [f"table {table!r} is mirrored, and the source did not follow it at that time"]
        if reach.is_reached and reach.is_exact:
            if table in await newest.unfollowed(seq, reach.beyond_seq):
                return [f"table {table!r} is mirrored, and may lack commits before that time: {_INTERRUPTED}"]
            return []
        reason = _NOT_EXACT if reach.is_reached else _NOT_REACHED
        return [f"table {table!r} is mirrored, and may lack commits before that time: {reason}"]

    async def in_ledger(self, past: Snapshot) -> Snapshot:
        """Resolve AS OF SOURCE TIME, a PostgreSQL commit time, to a block number. Raises Problem."""
        if past.moment is None or past.moment.source_time_us is None:
            return past
        if not self._is_mirrored(table_name(past.table)):
            detail = f"AS OF SOURCE TIME needs a mirrored table, and {past.table!r} is none: use AS OF TIME"
            raise Problem("query-invalid", detail)
        reach = await self.reach(past.moment.source_time_us)
        if not reach.is_reached:
            detail = f"table {past.table!r} cannot be read as of that source time yet: {_NOT_REACHED}"
            raise Problem("query-invalid", f"{detail}. Give an earlier time, or check that the source runs")
        return msgspec.structs.replace(past, moment=Moment(seq=reach.seq))

    def _is_mirrored(self, table: str) -> bool:
        return self._may_read(table) and table in self._source_times.tables

    async def reach(self, time_us: int) -> Reach:
        if time_us not in self._reaches:
            self._reaches[time_us] = await self._source_times.reach(time_us)
        return self._reaches[time_us]
