"""The command `integrations`."""

from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path

import uvloop

from bench import limits
from bench.common.cluster import Cluster, started
from bench.common.code import code_of
from bench.common.options import Data, Documents, Seconds, chosen, data_folder
from bench.common.report import Report, head, ratio, row, show
from bench.integrations import gateway, logs, move, sink, source
from bench.integrations.rates import Plan, Rates

PARTS: dict[str, Callable[[Cluster, Plan], AsyncIterator[Rates]]] = {
    "source": source.measure,
    "gateway": gateway.measure,
    "logs": logs.measure,
    "sink": sink.measure,
    "move": move.measure,
}


def integrations(
    *,
    only: str = "",
    rows: Documents = limits.INTEGRATIONS_ROWS,
    seconds: Seconds = limits.SECONDS_A_MEASUREMENT,
    data: Data = None,
) -> None:
    """Measure the source, the gateway, the receiver of logs, the Delta sink and a move, each beside a load.

    Parameters
    ----------
    only: parts, separated by commas: source, gateway, logs, sink, move
    rows: number of rows that each part copies
    seconds: duration of each measurement of SELECT by key
    """
    parts = chosen(only, PARTS)
    with data_folder(data) as folder:
        uvloop.run(run(parts, Plan(rows, seconds), folder, show))


async def run(parts: Sequence[str], plan: Plan, folder: Path, report: Report) -> None:
    """Each part has a cluster of its own. Raises BenchmarkError if a command fails, or rows are missing."""
    code = code_of(None, folder)
    report(head("feature", "baseline", "a second", "baseline, a second", "ratio", texts=2))
    for part in parts:
        async with started(code, folder / part) as cluster:
            async for rates in PARTS[part](cluster, plan):
                report(row(*rates, ratio(rates.per_s, rates.baseline_per_s)))
