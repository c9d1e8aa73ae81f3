"""The state that the phases of a run share, and the writer beside them."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from itertools import count
from typing import NamedTuple
from uuid import uuid4

from bench import limits
from bench.common.cluster import Cluster
from bench.common.connection import BenchmarkError, measure, request
from bench.common.documents import DOCUMENT, DOCUMENT_BYTES, LEDGER, key
from bench.common.writer import write_steadily
from bench.maintenance.figures import Row
from bench.maintenance.filling import WRITTEN
from stele.client import Client

_ERASED_STRIDE = 104_729
"""A prime, so that erasures meet different documents in different files."""


class Plan(NamedTuple):
    """The options of the command."""

    documents: int
    phases: tuple[str, ...]
    commit: str | None
    rate_per_s: float | None
    seconds: float
    away_s: float
    log_retained_mib: int
    wait_s: float


class Session:
    """Outlives a cluster, which is replaced after a failed phase."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.rate_per_s = plan.rate_per_s or 0.0
        self.restart_s: float | None = None
        self.new_member_s: float | None = None
        self.keys_to_erase: Iterator[str] = (
            key(number * _ERASED_STRIDE % plan.documents) for number in count(1)
        )

    async def measure_rate(self, cluster: Cluster) -> float:
        """Set the writer's rate from the cluster's highest rate of puts, which is returned."""
        path = f"/v1/ledgers/{LEDGER}/tables/{WRITTEN}/documents"
        puts = (request("PUT", f"{path}/{uuid4().hex}", DOCUMENT_BYTES) for _ in count())
        leader, seconds = await cluster.leader(), self.plan.seconds / 2
        result = await measure(leader, puts, connections=limits.CONNECTIONS, seconds=seconds)
        self.rate_per_s = result.answered_per_s * limits.MAINTENANCE_RATE_SHARE
        return result.answered_per_s

    @asynccontextmanager
    async def writing(self, cluster: Cluster, row: Row) -> AsyncIterator[None]:
        """Measure the writer and the memory meanwhile. Raises BenchmarkError if a put is lost."""
        endpoints = [each.http.url for each in await cluster.by_role()]
        async with Client(endpoints, timeout_s=limits.ANSWER_TIMEOUT_S, batch_writes=False) as client:
            ledger, stopped = client.ledger(LEDGER), asyncio.Event()

            async def put() -> None:
                await ledger.put(WRITTEN, uuid4().hex, DOCUMENT)

            for _ in range(limits.MAINTENANCE_WARM_UP_PUTS):
                await put()
            before = await cluster.documents(WRITTEN)
            beside = asyncio.gather(
                write_steadily(put, self.rate_per_s, stopped, row.writes),
                _watch_memory(cluster, stopped, row),
            )
            try:
                yield
            finally:
                stopped.set()
                await beside
        stored, puts = await cluster.documents(WRITTEN) - before, len(row.writes.latencies_s)
        if stored < puts - row.writes.refused:
            raise BenchmarkError(f"{puts - row.writes.refused} puts were acknowledged, but {stored} stored")


async def _watch_memory(cluster: Cluster, stopped: asyncio.Event, row: Row) -> None:
    for node in cluster.nodes:
        node.reset_memory()
    while not stopped.is_set():
        await asyncio.sleep(limits.REST_PERIOD_S)
        for node in cluster.nodes:
            with suppress(BenchmarkError, OSError):  # The phase has stopped the node.
                row.node_memory_bytes = max(row.node_memory_bytes, node.memory_bytes())
                row.worker_memory_bytes = max(row.worker_memory_bytes, node.worker_memory_bytes())
