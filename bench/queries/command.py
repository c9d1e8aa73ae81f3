"""The command `queries`.

Processor time is that of client, gateway, nodes and workers together. All builds get the same calls from the
client of this checkout, and every answer is checked.
"""

import warnings
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

import uvloop

from bench import limits
from bench.common.cluster import started
from bench.common.code import Code, compared
from bench.common.options import Data, Documents, Repeats, Seconds, chosen, data_folder
from bench.common.report import Report, comparison, comparison_head, show
from bench.common.rounds import rest, take_turns
from bench.queries import small_answers, workload
from bench.queries.side import Side
from bench.queries.workload import BANK, CROWDED, LARGE, PAGE_ROWS, SMALL
from stele.client import QueryWarning


class Row(NamedTuple):
    title: str
    ledger: str
    measure: Callable[[Side, float], Awaitable[float]]


def _cost(title: str, ledger: str, call: Callable[..., Awaitable[None]], *arguments: str) -> Row:
    return Row(
        f"{title}, processor µs",
        ledger,
        lambda side, seconds: side.processor_us(partial(call, side, *arguments), seconds),
    )


ROWS = {
    "newest": _cost("the newest ten of {rows:,} rows", LARGE, Side.newest, LARGE),
    "newest-tenth": _cost("the newest ten of {tenth:,} rows", SMALL, Side.newest, SMALL),
    "key": _cost("SELECT by key, with constants in the text", SMALL, Side.by_key),
    "pgbench": Row("pgbench with the simple protocol, processor µs", BANK, Side.pgbench_us),
    "page": _cost(f"a page of {PAGE_ROWS} rows by an index", SMALL, Side.page, SMALL),
    "tables": _cost(f"that page beside {workload.OTHER_TABLES} other tables", CROWDED, Side.page, CROWDED),
    "filter": _cost("a filter on a text among {rows:,} rows", LARGE, Side.filter),
    "get": _cost("a verified get", SMALL, Side.verified_get),
    "cosigned": Row("a put and a cosigned get, pairs a second", SMALL, Side.pairs_per_s),
    "puts": Row("other puts alone, a second", SMALL, Side.puts_per_s),
    "puts-beside": Row("other puts beside those pairs, a second", SMALL, Side.puts_beside_pairs_per_s),
    "writer": Row("a steady writer beside pages, p99 µs", SMALL, Side.writer_p99_us),
}


class Plan(NamedTuple):
    names: Sequence[str]
    rows: int
    seconds: float
    rounds: int


def queries(
    *,
    only: str = "",
    against: str | None = None,
    rows: Documents = limits.QUERIES_ROWS,
    orders: tuple[Documents, Documents] = limits.QUERIES_ORDERS,
    seconds: Seconds = limits.QUERIES_SECONDS,
    rounds: Repeats = limits.ROUNDS,
    data: Data = None,
) -> None:
    """Measure an application's statements, pgbench, verified reads, and writes beside them.

    Parameters
    ----------
    only: rows, separated by commas: newest, newest-tenth, key, pgbench, page, tables, filter, get, cosigned,
        puts, puts-beside, writer; and the tables small, small-writer, executemany
    against: also measure the gateway and nodes of this commit
    rows: number of rows in the large table; the other tables get a tenth
    orders: the two numbers of rows at which statements with small answers are timed
    seconds: duration of each measurement
    rounds: how often the clusters take turns in each row
    """
    names = chosen(only, [*ROWS, *small_answers.PARTS])
    plan = Plan([each for each in names if each in ROWS], rows, seconds, rounds)
    with data_folder(data) as folder:
        codes = compared(against, folder)
        if plan.names:
            uvloop.run(run(codes, folder, plan, show))
        if parts := [each for each in names if each not in ROWS]:
            uvloop.run(small_answers.run(codes, folder, parts, orders, seconds, rounds, show))


async def run(codes: Sequence[Code], folder: Path, plan: Plan, report: Report) -> None:
    """Report each row as soon as the builds have taken their turns. Raises BenchmarkError."""
    rows = {name: ROWS[name] for name in plan.names}
    if "pgbench" in rows and workload.pgbench() is None:
        del rows["pgbench"]
        report("pgbench is not installed, so its row is skipped.")
    async with AsyncExitStack() as stack:
        stack.enter_context(warnings.catch_warnings(action="ignore", category=QueryWarning))  # Of scans.
        sides = []
        for number, code in enumerate(codes):
            cluster = await stack.enter_async_context(started(code, folder / f"queries-{number}"))
            sides.append(Side(cluster, stack, plan.rows))
            await sides[-1].prepare(sorted({row.ledger for row in rows.values()}))
        await rest([side.cluster for side in sides])
        report(comparison_head("three nodes", [each.name for each in codes]))
        for row in rows.values():
            title = row.title.format(rows=plan.rows, tenth=plan.rows // 10)
            report(comparison(title, await _turns(sides, row, plan)))


async def _turns(sides: Sequence[Side], row: Row, plan: Plan) -> list[list[float]]:
    for side in sides:
        await row.measure(side, plan.seconds * limits.WARM_UP_SHARE)  # Starts workers and fills caches.
    return await take_turns(sides, plan.rounds, lambda side: row.measure(side, plan.seconds))
