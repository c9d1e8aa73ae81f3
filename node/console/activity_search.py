"""Search a ledger's writes, erasures and other events in ranges of blocks, newest first.

A long search shows its progress every few seconds. It continues by itself until it finds a change, or has to
warn of changes that were recorded under another date.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field, replace
from typing import Generic, TypeVar

from node.api.edge.route import Call
from node.console.authors import Commit
from node.console.own_api import OwnApi, Refused
from node.console.statements import ask
from node.query.changes import LEFT_OUT
from stele.client.queries.changes import ChangeFilter, coverage
from stele.wire.acts import FILES_UNMATCHED, ONLY_READABLE, Act, ActPage
from stele.wire.problem_rules import is_answer_too_large

CONSOLE_PART_BLOCKS_MAX = 100_000

_Row = TypeVar("_Row", bound=Commit)


@dataclass
class Search(Generic[_Row]):
    """A resumable search of a ledger's activity.

    `left` has the blocks still to search. `skip` entries of the first of them were already returned. The
    fields of `kind` are the columns to read. In a block, events such as erasures precede document changes.
    """

    call: Call
    api: OwnApi
    kind: type[_Row]
    wanted: ChangeFilter
    head_seq: int
    skip: int = 0
    covered: str = ""
    notes: dict[str, None] = field(default_factory=dict)
    has_more: bool = False
    """Whether a further entry is known to exist."""

    def __post_init__(self) -> None:
        self.left = self.wanted.blocks(self.head_seq)
        self._part_blocks = CONSOLE_PART_BLOCKS_MAX

    @property
    def has_left_out(self) -> bool:
        """Whether a warning says that results were omitted.

        The console must then show this page: redirecting to the next page would lose the warning.
        """
        return any(each.startswith((LEFT_OUT, FILES_UNMATCHED)) for each in self.notes)

    async def take(self, count: int, duration_s: float) -> list[_Row | Act]:
        """Return up to `count` further search results. Raises Refused, Problem.

        After `duration_s`, the search begins no further range of blocks.
        """
        found: list[_Row | Act] = []
        deadline = time.monotonic() + duration_s
        while True:
            try:
                found += await self._part(count - len(found))
            except Refused as refused:
                if is_answer_too_large(refused.problem) and count > 1:
                    if found:
                        return found
                    count = max(1, count // 16)
                elif refused.slug == "query-too-large" and self._part_blocks > 1:
                    self._part_blocks = max(1, min(self._part_blocks, len(self.left)) // 16)
                else:
                    raise
            else:
                if self.has_more or not self.left or time.monotonic() >= deadline:
                    return found

    async def _part(self, count: int) -> list[_Row | Act]:
        acts, part = await self._acts()
        if not part:
            return []
        passed = min(self.skip, sum(each.block == part.start for each in acts))
        wanted = replace(self.wanted.within(part), limit=count + 1)
        text, parameters = wanted.statement(self.kind.__struct_fields__, offset=self.skip - passed)
        answer = await ask(self.call, self.api, self.kind, text, parameters)
        self.notes |= dict.fromkeys(each for each in answer.notes if not each.startswith(ONLY_READABLE))
        found: list[_Row | Act] = [*acts[passed:], *answer.rows]
        found.sort(key=lambda each: -each.block)
        self.has_more = len(found) > count
        seq = found[count].block if self.has_more else part.stop
        self.skip = sum(each.block == seq for each in found[:count]) + (self.skip if seq == part.start else 0)
        self.left = range(seq, self.left.stop, -1)
        return found[:count]

    async def _acts(self) -> tuple[list[Act], range]:
        """Fetch events such as erasures for the next range of blocks; return them and the range."""
        part, query = self.left[: self._part_blocks], self.wanted.within(self.left).acts_query()
        page = await self.api.get(self.call, "ledgers", self.call.names[0], "acts", kind=ActPage, **query)
        self.covered = self.covered or coverage(self.wanted, self.head_seq, page)
        self.notes |= dict.fromkeys(page.omissions)
        if page.next is not None:
            part = part[: part.start - page.next]
        return [each for each in page.acts if each.block in part], part
