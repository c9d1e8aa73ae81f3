"""Measures what access control and TLS for clients add to a put. Both clusters replicate over TLS."""

from pathlib import Path

from bench import limits
from bench.common.cluster import Cluster, started
from bench.common.code import Code
from bench.common.connection import measure
from bench.common.documents import puts
from bench.common.report import Report, comparison, comparison_head
from bench.common.rounds import rest, take_turns


async def run(code: Code, folder: Path, seconds: float, rounds: int, report: Report) -> None:
    async def puts_per_s(cluster: Cluster) -> float:
        await rest(clusters)
        done = await measure(await cluster.leader(), puts(), connections=limits.CONNECTIONS, seconds=seconds)
        return done.answered_per_s

    async with (
        started(code, folder / "secured", guards="all") as secured,
        started(code, folder / "open") as plain,
    ):
        clusters = [secured, plain]
        await take_turns(clusters, 1, puts_per_s)  # Warm up.
        rates = await take_turns(clusters, rounds, puts_per_s)
    report(comparison_head("", ["token and HTTPS", "neither"]))
    report(comparison("puts a second", rates))
