"""Runs a statement in the node if it is cheap, and otherwise in a worker.

A statement that does not wait pins no index that it does not read, and does not watch its connection.
"""

from __future__ import annotations

from contextlib import nullcontext

from msgspec.structs import replace

from node.query.in_node import Attempt, MustWait
from node.query.messages import Answer, Refusal, StatementRequest
from node.service.query_progress import Report, reporting
from node.service.query_workers import QueryWorkers, TakeRows, accepted
from node.service.statement_reads import StatementReads
from node.service.statement_tables import usable_tables
from stele.query.syntax.schema import Table

_ROUNDS_PER_MS = 20
"""Iterations of the event loop after each millisecond of a run, so that a write ends between two runs."""


async def run_statement(
    workers: QueryWorkers,
    reads: StatementReads,
    ask: StatementRequest,
    take: TakeRows,
    report: Report | None = None,
    *,
    suggests_tables: bool = False,
) -> Answer:
    """Run a statement, and pass its rows to `take`, except the last ones, which are in the answer.

    With `suggests_tables`, an error may name tables that `ask` lacks. Raises as `QueryWorkers.run` does.
    """
    ask, sender, read_page = workers.limited(ask), reads.sender, reads.page
    reads.log_for(ask)
    if (attempt := workers.in_node.attempt(ask, reads)) is not None:
        if (found := await _in_node(attempt, reads)) is not None:
            for each in attempt.sent:
                await workers.note(each, ask, take)
            return accepted(found)
        workers.in_node.plans.dismiss(ask)
        read_page = attempt.page

    def all_tables() -> list[Table]:
        return usable_tables(reads.view, sender.principal, reads.transaction)[0]

    reads.pin()
    reported = nullcontext(read_page) if report is None else reporting(read_page, report)
    async with reported as counted, sender.unless_gone():
        return await workers.run(ask, counted, take, all_tables if suggests_tables else None)


async def run_whole(
    workers: QueryWorkers, reads: StatementReads, ask: StatementRequest, *, suggests_tables: bool = False
) -> Answer:
    """As `run_statement`, with all rows in `Answer.lines`."""
    pieces: list[bytes] = []

    async def take(lines: bytes) -> None:
        pieces.append(lines)

    found = await run_statement(workers, reads, ask, take, suggests_tables=suggests_tables)
    return replace(found, lines=b"".join([*pieces, found.lines])) if pieces else found


async def _in_node(attempt: Attempt, reads: StatementReads) -> Answer | Refusal | None:
    """Run a cheap statement. Unless it reads by key, it takes turns with the pages of other requests."""
    turns = reads.views.reads
    while True:  # Each wait adds a page, of which a run has PAGES_MAX.
        try:
            if attempt.is_by_key:
                return attempt.run()
            if turns.is_slicing:
                reads.pin()
            async with turns.slice(_ROUNDS_PER_MS):
                return attempt.run()
        except MustWait as needed:
            wanted = needed.wanted
        reads.pin()
        async with reads.sender.unless_gone():
            await attempt.fetch(wanted)
