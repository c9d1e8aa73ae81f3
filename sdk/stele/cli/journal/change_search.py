"""Searches a journal in parts for `stele changes`, and notes what the search covers."""

from __future__ import annotations

import heapq
import warnings
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import islice

from stele.cli.data.queries import StreamedRows
from stele.cli.data.query_progress import QueryProgress
from stele.cli.terminal.output import Item
from stele.client import BlockingLedger, SteleError
from stele.client.queries.changes import ChangeFilter, coverage, listed_row
from stele.rules.contexts import SOURCE_TABLE
from stele.wire.acts import ONLY_READABLE

PART_BLOCKS = 100_000
COUNTED_ACTS_MAX = 10_000


class ChangeSearch:
    """Searches a ledger's document changes up to block `head_seq`, for `stele changes`.

    Other events ("acts"), such as erasures, are listed with `shows_acts`, and otherwise only counted.
    """

    def __init__(
        self, ledger: BlockingLedger, wanted: ChangeFilter, head_seq: int, *, shows_acts: bool
    ) -> None:
        self._ledger, self._wanted = ledger, replace(wanted, last_block=head_seq)
        self._head_seq, self._shows_acts = head_seq, shows_acts
        self._notes: list[str] = []
        self._act_count = self._unread_count = self._erased = 0

    def rows(self, progress: QueryProgress, timeout_s: float | None) -> Iterator[Item]:
        """Yield the rows of `changes()`, querying one range of blocks at a time.

        If the server refuses a query as too large, continue with smaller ranges.
        """
        left, limit = self._wanted.blocks(self._head_seq), self._wanted.limit
        size, total, seen = PART_BLOCKS, len(left), 0
        while True:
            part = left[:size]
            progress.note_blocks(total - len(left), total)
            text, values = replace(self._wanted.within(part), limit=limit and limit + seen).statement()
            answer = self._ledger.rows_together(text, *values, timeout_s=timeout_s)
            rows = StreamedRows(progress.closing(answer))
            try:
                for row in islice(rows, seen, None):
                    # `seen` counts the rows of the first block that is left.
                    seen = seen + 1 if row["block"] == left.start else 1
                    left, limit = range(row["block"], left.stop, left.step), limit and limit - 1
                    yield row
            except SteleError as error:
                if error.slug != "query-too-large" or len(part) <= 1:
                    raise
                size = max(1, len(part) // 4)
            else:
                left, seen, self._erased = range(part.stop, left.stop, left.step), 0, rows.last.erased or 0
            if not left or limit == 0:
                return

    def note_unsigned_warnings(self, timeout_s: float | None) -> None:
        """Repeat the query without cosignatures, to collect its warnings about omitted changes.

        A cosigned result lacks these details, because replicas sign only generic warnings.
        """
        text, values = self._wanted.statement(("block",))
        try:
            with warnings.catch_warnings(action="ignore", category=UserWarning), QueryProgress():
                found = [*self._ledger.query(text, *values, timeout_s=timeout_s).warnings]
        except SteleError as error:
            found = [f"the search for omitted changes failed: {error}"]
        self._notes += [f"warning (not cosigned): {each}" for each in found if ONLY_READABLE not in each]

    def with_acts(self, rows: Iterable[Item]) -> Iterator[Item]:
        """Merge document changes with other events, such as erasures, in block order.

        The limit applies to each of the two kinds separately.
        """
        rows, count = map(listed_row, rows), 0
        acts = self._acts()
        for item in heapq.merge(rows, acts, key=lambda each: each["block"], reverse=self._wanted.newest):
            self._act_count += "act" in item
            if "act" in item and item["operation"] in ("put", "delete"):
                self._unread_count += item["table_name"] != SOURCE_TABLE
            if "operation" in item and (self._shows_acts or "act" not in item):
                yield item
                count += "act" not in item
                if count == self._wanted.limit:
                    self._notes.append(f"--limit ended the list in block {item['block']}")
                    for _ in rows:  # The warnings follow the last row.
                        pass
                    return

    def _acts(self) -> Iterator[Item]:
        wanted = self._wanted
        while self._shows_acts or self._act_count < COUNTED_ACTS_MAX:
            page = self._ledger.acts(wanted)
            self._notes = self._notes or [coverage(wanted, self._head_seq, page)]
            self._notes += [each for each in page.omissions if each not in self._notes]
            for act in page.acts:
                if self._shows_acts and self._act_count == wanted.limit:
                    self._notes.append(f"--limit leaves out further acts, beginning in block {act.block}")
                    return
                yield listed_row(act)
            if page.next is None:
                return
            yield {"block": page.next}  # Lets the rows before this block pass without a further page.
            wanted = wanted.resumed(page.next)

    def notes(self) -> Iterator[str]:
        """What the finished search has covered and left out."""
        yield from self._notes
        left_out = {
            "writes of documents that are left out, because you may not read them": self._unread_count,
            "other acts, such as erasures and changes of tables": self._act_count - self._unread_count,
        }
        bound = "at least " * (self._act_count >= COUNTED_ACTS_MAX)
        for what, count in left_out.items():
            if count and not self._shows_acts:
                yield f"{what}: {bound}{count:,}; --all lists them"
        if self._erased:
            yield f"erased contents and contexts in these blocks, before any filter: {self._erased}"
