"""Measures `stele bulk` into a large table, a GROUP BY on it, and `stele verify` of its export.

The table is declared and write-once, and has random keys and a provable index. Each load has its own cluster.
"""

import asyncio
import os
import random
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from time import perf_counter
from typing import NamedTuple

from bench import processes
from bench.balance_load import FIELDS, INDEX, TABLE
from bench.connection import BenchmarkError
from bench.report import AIMS_HEAD, aim_line, memory_aim
from bench.stele import Stele
from chaos.lab import builds
from stele.client import Client

ACCOUNTS = 10_000
LEDGER = "books"
GROUP_BY = "SELECT account, SUM(amount) AS total FROM postings GROUP BY account"

GROWTH_MAX = 12
"""The time of the whole load, in times of its tenth."""
SPEEDUPS_MIN = {"stele bulk": 2, "GROUP BY": 5, "stele verify": 1.5}

HEAD = (
    "| code | rows | stele bulk, s | rows/s | a node's processor time, s | GROUP BY, s | stele verify, s "
    "| a node's memory, MB |\n|:--|--:|--:|--:|--:|--:|--:|--:|"
)

_ROWS_A_DAY = 2_000
_FIRST_DAY = date(2025, 1, 1)
_QUERY_TIMEOUT_S = 600.0


class Postings(NamedTuple):
    """A CSV file, and the sum of each account in it."""

    path: Path
    rows: int
    totals: dict[str, Decimal]


class Measured(NamedTuple):
    """`seconds` has the keys of SPEEDUPS_MIN. The other figures are the highest of any node."""

    seconds: dict[str, float]
    load_processor_s: float
    memory_bytes: int


async def run(stele: Stele, documents: int, against: str | None, report: Callable[[str], None]) -> None:
    """`against` is a commit. Raises BenchmarkError if a command fails or a sum is wrong."""
    stele.stop()  # Only its folder is used.
    codes: dict[str, str | None] = {"this": None}
    if against is not None:
        codes[against] = builds.python_path(builds.of_commit(against, stele.folder / "build"))
    sizes = {"tenth": max(1, documents // 10), "all": documents}
    found: dict[tuple[str | None, str], Measured] = {}
    report(HEAD)
    for size, rows in sizes.items():
        postings = write_postings(stele.folder / f"{size}.csv", rows)
        for number, (code, python_path) in enumerate(codes.items()):
            (stele.folder / (name := f"{size}-{number}")).mkdir()
            each = found[python_path, size] = await _measure(stele.folder / name, python_path, postings)
            load_s, group_s, verify_s = (each.seconds[step] for step in SPEEDUPS_MIN)
            load = f"{load_s:.1f} | {rows / load_s:,.0f} | {each.load_processor_s:.1f}"
            rest = f"{group_s:.2f} | {verify_s:.1f} | {each.memory_bytes / 1e6:.0f}"
            report(f"| {code} | {rows:,} | {load} | {rest} |")
    other = None if against is None else found[codes[against], "all"]
    report("\n".join(["", AIMS_HEAD, *aims(found[None, "tenth"], found[None, "all"], other)]))


def aims(tenth: Measured, whole: Measured, other: Measured | None) -> Iterator[str]:
    """A line for each aim that was measured. `other` is the whole load with another commit."""
    growth = whole.seconds["stele bulk"] / tenth.seconds["stele bulk"]
    aim = f"at most {GROWTH_MAX}"
    yield aim_line("stele bulk", "time of all / of a tenth", f"{growth:.1f}", aim, growth <= GROWTH_MAX)
    if other is not None:
        for step, lowest in SPEEDUPS_MIN.items():
            ratio, aim = other.seconds[step] / whole.seconds[step], f"at least {lowest:g}"
            yield aim_line(step, "speed / other commit", f"{ratio:.2f}", aim, ratio >= lowest)
    yield memory_aim("all rows", whole.memory_bytes)


def write_postings(path: Path, rows: int) -> Postings:
    """Write postings in the order of their days, with random keys, accounts and amounts."""
    chance, cents_of = random.Random(0), Counter[str]()
    with path.open("w") as file:
        file.write("id,account,booked,amount\n")
        for number in range(rows):
            account, cents = f"DE{chance.randrange(ACCOUNTS):08}", chance.randrange(-100_000, 150_000)
            booked = _FIRST_DAY + timedelta(days=number // _ROWS_A_DAY)
            file.write(f"p{chance.getrandbits(128):032x},{account},{booked},{Decimal(cents).scaleb(-2)}\n")
            cents_of[account] += cents
    return Postings(path, rows, {account: Decimal(cents).scaleb(-2) for account, cents in cents_of.items()})


async def _measure(folder: Path, python_path: str | None, postings: Postings) -> Measured:
    cluster, export = Stele(folder, python_path=python_path), folder / "export.ndjson"
    try:
        await cluster.start()
        leader = await cluster.leader()
        url = f"http://{leader.host}:{leader.port}"
        os.environ.update(STELE_ENDPOINTS=url, STELE_STATE_DIR=str(folder / "state"))
        async with Client(url, timeout_s=_QUERY_TIMEOUT_S) as client:
            await client.create_ledger(LEDGER)
            ledger = client.ledger(LEDGER)
            await ledger.create_table(TABLE, FIELDS, write_once=True)
            await ledger.query(INDEX)
            before_s = {pid: processes.processor_s(pid) for pid in cluster.pids()}
            load_s = await _timed(folder, python_path, "bulk", LEDGER, TABLE, postings.path, "--key", "id")
            processor_s = max(processes.processor_s(pid) - each for pid, each in before_s.items())
            began_s = perf_counter()
            groups = await ledger.query(GROUP_BY)
            group_s = perf_counter() - began_s
        if {each["account"]: each["total"] for each in groups} != postings.totals:
            raise BenchmarkError("the sums of the accounts differ from those in the file")
        await _timed(folder, python_path, "export", LEDGER, "--output", export)
        memory_bytes = max(processes.memory_bytes(pid)[1] for pid in cluster.pids())
    finally:
        cluster.stop()
    verify_s = await _timed(folder, python_path, "verify", "--file", export)
    export.unlink()
    seconds = dict(zip(SPEEDUPS_MIN, (load_s, group_s, verify_s), strict=True))
    return Measured(seconds, processor_s, memory_bytes)


async def _timed(folder: Path, python_path: str | None, *arguments: object) -> float:
    """The duration of a command of `stele`."""
    log, began_s = folder / "commands.log", perf_counter()
    process = processes.start([sys.executable, "-m", "stele.cli", *map(str, arguments)], log, python_path)
    try:
        status = await asyncio.to_thread(process.wait)
    finally:
        processes.stop([process])
    if status:
        raise BenchmarkError(f"stele {arguments[0]} failed: {log.read_text()[-1000:]}")
    return perf_counter() - began_s
