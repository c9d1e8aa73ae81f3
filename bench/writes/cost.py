"""Measures processor time, disk and network per write, by number of nodes and size of the document.

These are counters, not times, so other load on the machine hardly affects them.
"""

import json
import random
from collections.abc import Sequence
from pathlib import Path

from bench import limits
from bench.common.cluster import started
from bench.common.code import Code
from bench.common.connection import measure, request
from bench.common.documents import TABLE_PATH
from bench.common.nodes import Node
from bench.common.processes import disk_written_bytes, network_sent_bytes
from bench.common.report import Report, head, row

_COSTS = ("leader, ms", "each follower, ms", "disk of each node, kB", "between the nodes, kB")


async def run(code: Code, folder: Path, seconds: float, report: Report) -> None:
    report(head("nodes", "document, bytes", "clients at once", *_COSTS, texts=0))
    for count, cases in limits.COST_CASES.items():
        async with started(code, folder / f"cost-{count}", count) as cluster:
            nodes = await cluster.by_role()
            for size_bytes, connections in cases:
                puts = _puts(size_bytes)
                await measure(nodes[0].http, puts, connections=connections, seconds=seconds / 3)
                before = _used(nodes)
                done = await measure(nodes[0].http, puts, connections=connections, seconds=seconds)
                used = (after - old for after, old in zip(_used(nodes), before, strict=True))
                report(row(count, size_bytes, connections, *(each / len(done.latencies_s) for each in used)))


def _used(nodes: Sequence[Node]) -> tuple[float, ...]:
    """The totals of `_COSTS` so far. The leader comes first in `nodes`."""
    leader, *followers = nodes
    return (
        1e3 * leader.processor_s(),
        1e3 * sum(each.processor_s() for each in followers) / len(followers),
        sum(disk_written_bytes(each.pid) for each in nodes) / len(nodes) / 1e3,
        network_sent_bytes([each.raft.port for each in nodes]) / 1e3,
    )


def _puts(size_bytes: int) -> list[bytes]:
    """New revisions of some documents with text that is hard to compress."""
    text = random.Random(size_bytes).randbytes(size_bytes // 2).hex()
    bodies = (json.dumps({"number": number, "text": text[: size_bytes - 30]}) for number in range(100))
    return [request("PUT", f"{TABLE_PATH}/documents/{at}", body.encode()) for at, body in enumerate(bodies)]
