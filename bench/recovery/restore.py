"""Measures the time from `steled restore` to the first read, with and without a rehearsal."""

import asyncio
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path
from time import perf_counter

from bench import limits
from bench.common import bulk
from bench.common.cluster import started
from bench.common.code import Code
from bench.common.connection import ask_in_turn, expect
from bench.common.documents import BULK_PATH, LEDGER, TABLE, put, random_document
from bench.common.report import Report, head, row
from bench.common.rounds import rest
from bench.common.secured import SecuredNode, init
from bench.common.stores import LOG_KEY
from bench.recovery.archiver import archiving
from stele.backup.follow import POLL_S


async def run(codes: Sequence[Code], folder: Path, documents: int, puts: int, report: Report) -> None:
    """The first of `codes` is this checkout. An archive of the same size in `folder` is used again."""
    kept = folder / f"archive-{documents}-{puts}"
    if not (kept / "rehearsals").exists():
        shutil.rmtree(kept, ignore_errors=True)
        await _archive(codes[0], kept, documents, puts)
    cases: list[tuple[str, Code, Sequence[object]]] = [
        *((f"{each.name}, all checks", each, ()) for each in reversed(codes)),
        (f"{codes[0].name}, after a rehearsal", codes[0], ("--rehearsals", kept / "rehearsals")),
    ]
    report(head("restore", "until the first read, s", "ratio"))
    times_s = []
    for name, code, options in cases:
        with tempfile.TemporaryDirectory(dir=folder) as scratch:
            times_s.append(await _restore(code, kept, Path(scratch), options))
        report(row(name, times_s[-1], times_s[-1] / times_s[0]))


async def _archive(code: Code, kept: Path, documents: int, puts: int) -> None:
    """Load documents, take a base, put further documents singly, and rehearse the restore."""
    async with started(code, kept, 1) as cluster:
        (node,) = cluster.nodes
        await bulk.load(cluster.leader, BULK_PATH, documents=documents, source=random_document)
        await rest([cluster], limits.WAIT_S)
        async with archiving(cluster, kept / "place"):
            shares = (range(first, puts, limits.CONNECTIONS) for first in range(limits.CONNECTIONS))
            sent = await asyncio.gather(*(ask_in_turn(node.http, map(put, each)) for each in shares))
            expect(sum(status in (200, 201) for each in sent for status, _ in each), puts)
            await asyncio.sleep(3 * POLL_S)
        await node.stele("policy", "make", LEDGER, "--required", 1, "-o", kept / "policy")
        node.stop()
        shutil.rmtree(node.data)
        options = ("--policy", kept / "policy", "--temp-dir", kept, "--rehearsals", kept / "rehearsals")
        await node.steled("check-backup", kept / "place", *options)


async def _restore(code: Code, kept: Path, scratch: Path, options: Sequence[object]) -> float:
    """Restore, start the node, and read a document. Returns the elapsed seconds."""
    await init(code, scratch / "init", [1], "--log-key", kept / "init" / LOG_KEY)
    with SecuredNode(code, scratch / "init", 1, None) as node:
        settings = ("--config", node.write_settings(), "--policy", kept / "policy", "--reason", "a benchmark")
        began_s = perf_counter()
        await node.steled("restore", kept / "place", *settings, *options)
        await node.start()
        async with node.client() as client:
            await client.ledger(LEDGER).get(TABLE, random_document(0)[0].decode())
        return perf_counter() - began_s
