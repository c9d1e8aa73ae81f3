"""The command `transfers`."""

import re
import tempfile
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path

import uvloop

from bench import limits
from bench.common import postgres
from bench.common.cluster import started
from bench.common.code import Code, compared
from bench.common.connection import BenchmarkError
from bench.common.options import Data, Repeats, Seconds, data_folder
from bench.common.report import Report, comparison, comparison_head, file_system, show
from bench.common.rounds import rest, take_turns
from bench.transfers import in_postgres, in_stele
from bench.transfers.workload import Case, Turn

CASES = {
    Case("write", busy=True): "function",
    Case("write", busy=False): "function",
    Case("write_many", busy=True): "function",
    Case("transact", busy=False): "statements",
    Case("transact", busy=True): "statements",
    Case("statements", busy=False): "statements",
}
"""The cases of Stele, each with the form in which PostgreSQL gets the same transfers."""

_POSTGRES = {"PostgreSQL with an audit log": True, "without": False}


def transfers(
    *,
    only: str = "",
    provable: bool = False,
    against: str | None = None,
    seconds: Seconds = limits.SECONDS_A_MEASUREMENT,
    rounds: Repeats = limits.ROUNDS,
    data: Data = None,
) -> None:
    """Measure transfers between accounts through the Python client, beside PostgreSQL if it is installed.

    Parameters
    ----------
    only: measure only cases whose name has this regular expression, such as "transact, busy"
    provable: compare Stele with and without a provable index on the postings, instead of with PostgreSQL
    against: compare with the nodes of this commit, instead of with PostgreSQL
    seconds: duration of each measurement
    rounds: how often the systems take turns
    """
    cases = chosen(only)
    with data_folder(data) as folder:
        uvloop.run(run(compared(against, folder), folder, cases, provable, seconds, rounds, show))


def chosen(pattern: str) -> list[Case]:
    """The cases in whose names a regular expression is found. Raises BenchmarkError if there is none."""
    try:
        cases = [case for case in CASES if re.search(pattern, case.name)]
    except re.error as error:
        raise BenchmarkError(f"{pattern!r} is not a regular expression: {error}") from error
    if not cases:
        raise BenchmarkError(f"no case matches {pattern!r}; cases: {'; '.join(each.name for each in CASES)}")
    return cases


async def run(
    codes: Sequence[Code],
    folder: Path,
    cases: Sequence[Case],
    provable: bool,
    seconds: float,
    rounds: int,
    report: Report,
) -> None:
    """Each variant of Stele has its own cluster. Raises BenchmarkError if any books are wrong."""
    variants = {"provable index": codes[0]} if provable else {}
    variants |= {each.name: each for each in codes}

    async def per_s(turn: Turn) -> float:
        await rest(clusters)
        await turn(seconds * limits.WARM_UP_SHARE)
        return await turn(seconds)

    async with AsyncExitStack() as running:
        clusters = [
            await running.enter_async_context(started(code, folder / f"transfers-{at}"))
            for at, code in enumerate(variants.values())
        ]
        url = None
        if len(variants) == 1 and postgres.programs() is not None:
            url = running.enter_context(postgres.running("fsync=on", standbys=in_postgres.STANDBYS))
            report(f"PostgreSQL: {postgres.programs()}, data on {file_system(Path(tempfile.gettempdir()))}")
        report(comparison_head("transfers a second", [*variants, *(_POSTGRES if url else ())]))
        for case in cases:
            banks = [
                in_stele.bank(each, case, provable=provable and each is clusters[0]) for each in clusters
            ]
            if url is not None:
                similar = case._replace(form=CASES[case])
                banks += [in_postgres.bank(url, similar, chained=each) for each in _POSTGRES.values()]
            async with AsyncExitStack() as opened:
                turns = [await opened.enter_async_context(each) for each in banks]
                rates = await take_turns(turns, rounds, per_s)
            report(comparison(case.name + (f"; PostgreSQL: {CASES[case]}" if url else ""), rates))
