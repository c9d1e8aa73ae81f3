"""Measures the voters' puts without a standby, and with a distant, slow, paused or stopped one.

The cluster is that of the fault laboratory, because only its network can be slowed.
"""

import asyncio
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path

from bench import limits
from bench.common import processes
from bench.common.cluster import NODES
from bench.common.connection import Address, BenchmarkError, Measurement, measure
from bench.common.documents import LEDGER, TABLE_PATH, puts
from bench.common.report import Report, head, row
from chaos.faults.partitions import isolated
from chaos.lab.cluster import Cluster, zones_of
from chaos.lab.network import CLIENTS, Shape
from chaos.lab.proxies import Proxies
from chaos.limits import REGION_LATENCY_S

_VOTERS = zones_of(NODES, NODES)
_NONE = "none"


class _Network(Proxies):
    """Only the links between the voters and a standby have proxies."""

    def dial(self, source: str, target: str) -> str:
        is_direct = source == CLIENTS or {source, target} <= _VOTERS.keys()
        return self.address(target) if is_direct else super().dial(source, target)


async def run(folder: Path, seconds: float, rounds: int, report: Report) -> None:
    """Each round adds a standby and removes it; the case without one comes before and after each round.

    A running standby and its proxies take processor time from the voters here, but not in production. The
    leader's processor time per put shows the cost that remains.
    """
    network = _Network(_VOTERS)
    cluster = Cluster(folder / "standby", _VOTERS, network)
    used_s: defaultdict[str, float] = defaultdict(float)
    results: defaultdict[str, Measurement] = defaultdict(Measurement)

    async def measured(case: str) -> None:
        await asyncio.sleep(limits.STANDBY_REST_S)
        leader = await cluster.leader()
        if leader is None or (pid := leader.pid) is None:
            raise BenchmarkError("no Stele node leads")
        before_s, (host, _, port) = processes.processor_s(pid), leader.http.rpartition(":")
        address = Address(host.removeprefix("http://"), int(port))
        results[case].add(await measure(address, puts(), connections=limits.CONNECTIONS, seconds=seconds))
        used_s[case] += processes.processor_s(pid) - before_s

    try:
        for node in cluster.nodes.values():
            node.environment.clear()  # No shims for faults.
        await cluster.start()
        for path in (f"/v1/ledgers/{LEDGER}", TABLE_PATH):
            await _change(cluster, "PUT", path)
        await measured("warming up")
        del results["warming up"]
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
    report(head("standby", "puts a second", "ratio", "p99 ms", "leader, µs a put"))
    for case, result in results.items():
        rate, leader_us = result.answered_per_s, 1e6 * used_s[case] / len(result.latencies_s)
        report(row(case, rate, rate / results[_NONE].answered_per_s, result.percentile_ms(99), leader_us))


async def _change(cluster: Cluster, method: str, path: str, body: Mapping[str, object] | None = None) -> None:
    answer = await cluster.request(method, cluster.nodes["n0"], path, body)
    if answer is None or answer.status >= 400:
        raise BenchmarkError(f"{method} {path}: {answer}")
