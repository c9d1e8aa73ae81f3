"""Measures the voters' puts without a standby, and with a distant, slow, paused or stopped one."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path

from bench import limits, processes
from bench.connection import BenchmarkError, Measurement, measure, request
from bench.documents import DOCUMENT_BYTES, key
from bench.stele import LEDGER, NODES, TABLE, address_of
from chaos.faults.partitions import isolated
from chaos.lab.cluster import Cluster, zones_of
from chaos.lab.network import CLIENTS, Shape
from chaos.lab.proxies import Proxies
from chaos.limits import REGION_LATENCY_S

HEAD = "| standby | puts a second | ratio | p99 ms | leader's CPU us a put |\n|:--|--:|--:|--:|--:|"
_VOTERS = zones_of(NODES, NODES)
_NONE = "none"


class _Network(Proxies):
    """Only the links between the voters and a standby have proxies."""

    def dial(self, source: str, target: str) -> str:
        is_direct = source == CLIENTS or {source, target} <= _VOTERS.keys()
        return self.address(target) if is_direct else super().dial(source, target)


async def run(folder: Path, seconds: float, rounds: int, report: Callable[[str], None]) -> None:
    """Each round adds a standby and removes it; the case without one comes before and after each round.

    A running standby and its proxies take processor time from the voters here, but not in production. The
    leader's processor time per put shows the cost that remains.
    """
    network = _Network(_VOTERS)
    cluster = Cluster(folder / "cluster", _VOTERS, network)
    puts = [request("PUT", f"{TABLE}/documents/{key(each)}", DOCUMENT_BYTES) for each in range(limits.KEYS)]
    results: defaultdict[str, Measurement] = defaultdict(Measurement)

    async def measured(case: str) -> None:
        await asyncio.sleep(limits.STANDBY_REST_S)
        leader = await cluster.leader()
        if leader is None or (pid := leader.pid) is None:
            raise BenchmarkError("no Stele node leads")
        before_s = processes.processor_s(pid)
        part = await measure(
            address_of(leader.http), puts, connections=limits.STANDBY_CONNECTIONS, seconds=seconds
        )
        part.peer_cpu_s = processes.processor_s(pid) - before_s
        if part.refused:
            raise BenchmarkError(part.first_refusal)
        results[case].add(part)

    try:
        for node in cluster.nodes.values():
            node.environment.clear()  # No shims for faults.
        await cluster.start()
        for path in (LEDGER, TABLE):
            await _change(cluster, "PUT", path)
        await measured("warming up")
        results.clear()
        await measured(_NONE)
        for _ in range(rounds):
            standby = await cluster.spare("region-b")
            standby.environment.clear()
            links = isolated(standby.id, _VOTERS, clients=False)
            await network.shape(links, Shape(delay_s=REGION_LATENCY_S))
            await standby.start()
            raft, http = cluster.addresses(standby.id)
            member = {"id": standby.id, "zone": standby.zone, "raft": raft, "http": http, "standby": True}
            await _change(cluster, "POST", "/v1/cluster/members", member)
            await cluster.until_following(standby)
            await measured(f"{2_000 * REGION_LATENCY_S:.0f} ms away")
            await cluster.until_following(standby)
            await network.shape(
                links, Shape(delay_s=REGION_LATENCY_S, bytes_per_s=limits.STANDBY_SLOW_BYTES_PER_S)
            )
            await measured(f"slow, {limits.STANDBY_SLOW_BYTES_PER_S // 1_000} kB a second")
            standby.pause()
            await measured("paused")
            await standby.kill()
            await network.shape((), Shape())
            await measured("stopped")
            await _change(cluster, "DELETE", f"/v1/cluster/members/{standby.id}")
            await measured(_NONE)
    finally:
        await cluster.stop()
    report(HEAD)
    for case, result in results.items():
        rate, leader_us = result.answered_per_s, 1e6 * result.peer_cpu_s / len(result.latencies_s)
        ratio = rate / results[_NONE].answered_per_s
        report(f"| {case} | {rate:,.0f} | {ratio:.2f} | {result.percentile_ms(99):.1f} | {leader_us:.0f} |")


async def _change(cluster: Cluster, method: str, path: str, body: Mapping[str, object] | None = None) -> None:
    answer = await cluster.request(method, cluster.nodes["n0"], path, body)
    if answer is None or answer.status >= 400:
        raise BenchmarkError(f"{method} {path}: {answer}")
