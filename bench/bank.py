"""Measures transfers between accounts, in Stele and in PostgreSQL, and compares them with the aims."""

import asyncio
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path

from bench import bank_stele, limits, postgres, processes
from bench.bank_load import Case, Result
from bench.connection import BenchmarkError
from bench.report import AIMS_HEAD, aim_line, file_system, memory_aim
from bench.stele import Stele

HEAD = "| case | clients | per second | p50 ms | p99 ms | out of retries |\n|:--|--:|--:|--:|--:|--:|"

CASES = (
    Case("stele", "update"),
    Case("stele", "update", busy=True),
    Case("stele", "write_many", busy=True),
    Case("stele", "transact"),
    *(
        Case(system, form, busy=True, clients=clients)
        for system, form in (("stele", "transact"), ("stele", "statements"), ("pyqldb", "statements"))
        for clients in (limits.BANK_CLIENTS, 1)
    ),
    Case("stele", "get"),
    Case("stele", "select"),
    *(
        Case("postgres", form, busy=busy, chained=chained)
        for form in ("statements", "function")
        for chained in (True, False)
        for busy in (False, True)
    ),
)

_INTERACTIVE = ("stele transact busy", "stele statements busy", "pyqldb statements busy")
RATE_AIMS = (
    ("stele update busy", "postgres statements chained busy", 3.0),
    ("stele update busy", "postgres function chained busy", 1.0),
    ("stele write_many busy", "postgres statements chained busy", 5.0),
    ("stele transact uniform", "postgres statements chained uniform", 0.7),
    *((name, f"{name} alone", 1.0) for name in _INTERACTIVE),
    ("stele select uniform", "stele get uniform", 0.7),
)
"""A case, the case to compare it with, and the lowest ratio of their rates."""
TAIL_RATIO_MAX = 5.0


def chosen(pattern: str) -> list[Case]:
    """The cases in whose names a regular expression is found. Raises BenchmarkError if there is none."""
    try:
        cases = [case for case in CASES if re.search(pattern, case.name)]
    except re.error as error:
        raise BenchmarkError(f"{pattern!r} is not a regular expression: {error}") from error
    if not cases:
        raise BenchmarkError(f"no case matches {pattern!r}; cases: {', '.join(each.name for each in CASES)}")
    return cases


async def run(stele: Stele, cases: Sequence[Case], seconds: float, report: Callable[[str], None]) -> None:
    """Measure the cases one after the other. Raises BenchmarkError if the books of one are wrong."""
    systems = {case.system for case in cases}
    pyqldb = await _pyqldb(stele.folder / "pyqldb", report) if "pyqldb" in systems else None
    has_postgres = "postgres" in systems and _has_postgres(report)
    results: dict[str, Result] = {}

    def record(case: Case, result: Result) -> None:
        results[case.name] = result
        p50_ms, p99_ms = map(result.measured.percentile_ms, (50, 99))
        report(
            f"| {case.name} | {case.clients} | {result.per_s:,.0f} | {p50_ms:.1f} | {p99_ms:.1f} "
            f"| {result.given_up} |"
        )

    report(HEAD)
    # PostgreSQL goes first, so that Stele's compactions do not slow it down.
    if has_postgres:
        from bench import bank_postgres  # It needs asyncpg.

        with postgres.running("fsync=on", standbys=bank_postgres.STANDBYS) as url:
            for case in cases:
                if case.system == "postgres":
                    record(case, await bank_postgres.measure(url, case, seconds))
    for case in cases:
        if case.system == "stele":
            record(case, await bank_stele.measure(stele, case, seconds))
        elif case.system == "pyqldb" and pyqldb is not None:
            record(case, await bank_stele.measure(stele, case, seconds, pyqldb))
    memory_bytes = max(processes.memory_bytes(pid)[1] for pid in stele.pids())
    report("\n".join(["", AIMS_HEAD, *aims(results, memory_bytes)]))


async def _pyqldb(folder: Path, report: Callable[[str], None]) -> Path | None:
    try:
        return await asyncio.to_thread(bank_stele.install_pyqldb, folder)
    except (OSError, subprocess.SubprocessError) as error:
        report(f"Skipping pyqldb, which cannot be installed: {error}\n")
        return None


def _has_postgres(report: Callable[[str], None]) -> bool:
    programs = postgres.programs()
    if programs is None or find_spec("asyncpg") is None:
        report("Skipping PostgreSQL: install the Debian package postgresql, and asyncpg\n")
        return False
    report(
        f"PostgreSQL: {programs}, on Unix sockets, with fsync and quorum-synchronous standbys, "
        f"data on {file_system(Path(tempfile.gettempdir()))}\n"
    )
    return True


def aims(results: Mapping[str, Result], memory_bytes: int) -> Iterator[str]:
    """A line for each aim whose cases were measured."""
    for name, other, lowest in RATE_AIMS:
        if name in results and other in results and results[other].per_s:
            ratio = results[name].per_s / results[other].per_s
            yield aim_line(name, f"rate / {other}", f"{ratio:.2f}", f"at least {lowest:g}", ratio >= lowest)
    for name in ("stele update busy", *_INTERACTIVE):
        if name in results:
            ratio = results[name].measured.percentile_ms(99) / results[name].measured.percentile_ms(50)
            yield aim_line(
                name, "p99 / p50", f"{ratio:.2f}", f"under {TAIL_RATIO_MAX:g}", ratio < TAIL_RATIO_MAX
            )
    for name in _INTERACTIVE:
        if name in results:
            yield aim_line(
                name, "out of retries", str(results[name].given_up), "0", not results[name].given_up
            )
    yield memory_aim("all", memory_bytes)
