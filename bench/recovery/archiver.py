"""Measures writes beside `stele backup follow`, and the archiver's memory."""

import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from bench import limits
from bench.common import bulk, processes
from bench.common.cluster import Cluster, started
from bench.common.code import Code
from bench.common.connection import measure
from bench.common.documents import BULK_PATH, TABLE, puts, random_document
from bench.common.report import Report, comparison, comparison_head
from bench.common.rounds import rest, take_turns


@asynccontextmanager
async def archiving(cluster: Cluster, place: Path) -> AsyncIterator[int]:
    """Run an archiver meanwhile. Yields its process id once it has stored a base."""
    log = cluster.folder / "archiver.log"
    with cluster.beside(log, "backup", "follow", place) as process:
        await cluster.until_printed(process, log, "stored the base")
        yield process.pid


async def run(code: Code, folder: Path, documents: int, seconds: float, rounds: int, report: Report) -> None:
    """The writes go to two clusters in turns. The archive is a folder on the same disk."""

    async def puts_per_s(connections: int, cluster: Cluster) -> float:
        await rest(clusters)
        done = await measure(await cluster.leader(), puts(), connections=connections, seconds=seconds)
        return done.answered_per_s

    async def documents_per_s(cluster: Cluster) -> float:
        await rest(clusters)
        first, added = await cluster.documents(TABLE), documents // rounds
        done = await bulk.load(
            cluster.leader, BULK_PATH, documents=added, first=first, source=random_document
        )
        return done.documents / done.elapsed_s

    with tempfile.TemporaryDirectory(dir=folder) as name:
        async with (
            started(code, Path(name, "archived")) as archived,
            started(code, Path(name, "plain")) as plain,
            archiving(archived, Path(name, "place")) as archiver,
        ):
            clusters = [archived, plain]
            report(comparison_head("a second", ["with an archiver", "alone"]))
            for connections in (1, limits.CONNECTIONS):
                rates = await take_turns(clusters, rounds, partial(puts_per_s, connections))
                report(comparison(f"puts, connections: {connections}", rates))
            report(comparison("documents in bulk", await take_turns(clusters, rounds, documents_per_s)))
            share = processes.processor_s(archiver) / archived.processor_s()
            peak_mb = processes.memory_bytes(archiver)[1] / 1e6
            report(f"\nThe archiver took {share:.1%} of its cluster's processor time, and {peak_mb:.0f} MB.")
