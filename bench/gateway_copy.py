"""Measures COPY through the gateway: inwards beside `stele bulk`, and outwards beside a streamed query."""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from time import perf_counter
from typing import Any

from bench import limits, processes, throughput
from bench.connection import BenchmarkError, ask, request
from bench.report import aim_line
from bench.stele import LEDGER, Stele

_CREATE = "CREATE TABLE postings (id int PRIMARY KEY, account text, booked date, amount numeric(12, 2))"
_HEAD = "| case | seconds | rows per second |\n|:--|--:|--:|"
_PIECE_SIZE_BYTES = 64 << 10


async def run(stele: Stele, connection: Any, rows: int, report: Callable[[str], None]) -> list[str]:
    """Fill the table `postings` through a connection of psycopg, and return the lines of the aims."""
    file, seconds = stele.folder / "postings.csv", {}
    _write(file, rows)
    report(_HEAD)

    @contextmanager
    def timed(case: str) -> Iterator[None]:
        began_s = perf_counter()
        yield
        seconds[case] = perf_counter() - began_s
        report(f"| {case} | {seconds[case]:.1f} | {rows / seconds[case]:,.0f} |")

    connection.execute(_CREATE)
    other = Stele(stele.folder / "bulk")  # A cluster of its own, because a filled store is slower.
    other.folder.mkdir()
    try:
        await other.start()
        leader, body = await other.leader(), json.dumps({"statement": _CREATE, "dialect": "postgres"})
        status, answer = await ask(leader, request("POST", f"{LEDGER}/query", body.encode()))
        if status != 200:
            raise BenchmarkError(f"the table was not created: {answer[:300]!r}")
        with timed("stele bulk"):
            bulk = ("bulk", "bench", "postings", file, "--endpoints", leader.url)
            processes.run_stele(bulk, other.folder / "bulk.log")
    finally:
        other.stop()
    connection.execute("SET stele.commit_in_parts = on; SET statement_timeout = 0")
    inwards = connection.cursor().copy("COPY postings FROM STDIN (FORMAT csv, HEADER)")
    with timed("COPY FROM"), inwards as copy, file.open("rb") as source:
        while piece := source.read(_PIECE_SIZE_BYTES):
            copy.write(piece)
    await throughput.rest([stele])
    with timed("streamed query"):
        streamed = sum(row[0] + 1 for row in connection.cursor().stream("SELECT * FROM postings"))
    with timed("COPY TO"), connection.cursor().copy("COPY postings TO STDOUT (FORMAT csv)") as copy:
        copied = sum(int(bytes(line).partition(b",")[0]) + 1 for line in copy)
    if not streamed == copied == rows * (rows + 1) // 2:
        raise BenchmarkError("the gateway did not return each row once")
    report("")
    aims, lowest = [], limits.GATEWAY_COPY_RATIO_MIN
    for case, other_case in (("COPY FROM", "stele bulk"), ("COPY TO", "streamed query")):
        ratio = seconds[other_case] / seconds[case]
        aims.append(
            aim_line(case, f"rate / {other_case}", f"{ratio:.2f}", f"at least {lowest}", ratio >= lowest)
        )
    return aims


def _write(file: Path, rows: int) -> None:
    with file.open("w") as lines:
        lines.write("id,account,booked,amount\n")
        lines.writelines(f"{number},DE{number:020},2026-01-01,{number}.25\n" for number in range(rows))
