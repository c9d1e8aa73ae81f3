"""Operations on a running cluster: membership, leadership, certificates, restarts."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping

from chaos import limits
from chaos.faults.fault import took_effect
from chaos.faults.partitions import between
from chaos.lab.cluster import CLUSTER, Cluster
from chaos.lab.network import CLIENTS
from chaos.lab.node import Node
from node import certificates

_RENEWED_DAYS = 3
_IDLE_S = 3.0
_NO_MEMBER = frozenset({"member-removed", "member-unknown"})


class MembershipChange:
    """Adds a node, promotes it once it has caught up and, to heal, removes it. Ids are never reused.

    A standby is not promoted.
    """

    def __init__(self, cluster: Cluster, *, standby: bool = False) -> None:
        self.kind = "standby member" if standby else "membership change"
        self.targets: tuple[str, ...] = ()
        self._is_standby = standby
        self._cluster = cluster
        self._node: Node | None = None
        self._done: list[str] = []
        self._request = cluster.request
        self._also_asked: tuple[Node, ...] = ()

    async def inject(self) -> None:
        # A change needs a leader and running voters; those of the last fault may still be starting.
        await self._cluster.until_whole()
        self._node = node = await self._cluster.spare()
        self.targets = (node.id,)
        await node.start()
        raft, http = self._cluster.addresses(node.id)
        member = {"id": node.id, "zone": node.zone, "raft": raft, "http": http}
        if self._is_standby:
            await self._insist(node, "added", "POST", "/v1/cluster/members", {**member, "standby": True})
            await self._cluster.until_following(node)
            self._done.append("caught up")
        else:
            await self._insist(node, "added", "POST", "/v1/cluster/members", member)
            await self._promote(node)

    async def _promote(self, node: Node) -> None:
        # Refused until it has caught up.
        await self._insist(node, "promoted", "POST", f"/v1/cluster/members/{node.id}/promote")

    async def heal(self) -> str:
        node = self._node
        if node is None:
            return ""
        try:
            await self._insist(node, "removed", "DELETE", f"/v1/cluster/members/{node.id}")
        finally:
            await node.kill()
        return f"{node.id}: {', '.join(self._done)}" if len(self._done) >= 3 else ""

    async def _insist(
        self, node: Node, done: str, method: str, path: str, body: Mapping[str, object] | None = None
    ) -> None:
        """Asks one node after the other until the change, which may be repeated, is done.

        Raises TimeoutError with the last refusal.
        """
        refusal = "no node answered"
        deadline_s = time.monotonic() + limits.CHANGE_TIMEOUT_S
        while time.monotonic() < deadline_s:
            for asked in (*self._cluster.nodes.values(), *self._also_asked):
                answer = await self._request(method, asked, path, body)
                if answer is None:
                    continue
                # The answer to the first request for a removal may have been lost.
                if answer.status < 400 or (method == "DELETE" and answer.problem in _NO_MEMBER):
                    self._done.append(done)
                    return
                refusal = f"{asked.id} answered {answer.status} {answer.problem}: {answer.body.get('detail')}"
            await asyncio.sleep(limits.POLL_S)
        ended = "" if node.pid is not None else f"; {node.id} ended with {node.exit_code}"
        raise TimeoutError(
            f"{node.id} was not {done} within {limits.CHANGE_TIMEOUT_S:.0f} s: {refusal}{ended}; "
            f"see {node.place.log_file}"
        )


class IdleMembershipChange(MembershipChange):
    """A new node is promoted and leads while no client writes. All nodes die while it removes itself.

    A write after a change can hide a node's wrong idea of which membership is committed. So the clients are
    cut off, and the changes are requested on the nodes' own hosts.
    """

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.kind = "idle membership change"

    async def _promote(self, node: Node) -> None:
        founders = list(self._cluster.nodes.values())
        await self._cluster.until_following(node)
        await self._cluster.network.block(between([CLIENTS], [*self._cluster.nodes, node.id]))
        # With proxies, the founders cannot forward to the new node now: they use the clients' link to it.
        self._request, self._also_asked = self._cluster.request_locally, (node,)
        try:
            await asyncio.sleep(_IDLE_S)
            await super()._promote(node)
            await self._insist(node, "made leader", "POST", "/v1/cluster/transfer", {"target": node.id})
            await asyncio.sleep(_IDLE_S)
            # Only the leader stores its removal. A pause keeps its connections open, so it still leads.
            for each in founders:
                each.pause()
            await self._request("DELETE", node, f"/v1/cluster/members/{node.id}")
            await asyncio.gather(*(each.kill() for each in (*founders, node)))
        finally:
            self._request, self._also_asked = self._cluster.request, ()
            await self._cluster.network.block(())
        for each in (*founders, node):
            await each.start()
        self._done.append("killed with all others during its removal")


class Transfer:
    """Transfers the leadership to the most up-to-date node."""

    kind = "leadership transfer"

    def __init__(self, cluster: Cluster) -> None:
        self.targets: tuple[str, ...] = ()
        self._cluster = cluster
        self._to = ""

    async def inject(self) -> None:
        await took_effect(self._handed_over)

    async def _handed_over(self) -> bool:
        """Whether the transfer succeeded. It is refused without a leader, or without a successor."""
        leader = await self._cluster.leader()
        if leader is None:
            return False
        self.targets = (leader.id,)
        answer = await self._cluster.ask("POST", leader, "/v1/cluster/transfer", {})
        if answer is None or answer["leader"] == leader.id:
            return False
        self._to = str(answer["leader"])
        return True

    async def heal(self) -> str:
        return f"{self.targets[0]} handed over to {self._to}" if self._to else ""


class RollingRestart:
    """Stops and starts every node in turn, the next one when all are back."""

    kind = "rolling restart"

    def __init__(self, cluster: Cluster) -> None:
        self.targets = tuple(cluster.nodes)
        self._cluster = cluster
        self._restarted: list[str] = []

    async def inject(self) -> None:
        for node in self._cluster.nodes.values():
            await self._cluster.until_whole()
            before = node.pid
            await node.terminate()
            await node.start()
            self._restarted.append(f"{node.id} (pid {before} to {node.pid})")

    async def heal(self) -> str:
        whole = len(self._restarted) == len(self._cluster.nodes)
        return ", ".join(self._restarted) if whole else ""


class CertificateRotation:
    """Every node gets a new key and certificate while it runs; links made from then on use them.

    One node is restarted, so that there are such links.
    """

    kind = "certificate rotation"

    def __init__(self, cluster: Cluster, restarted: Node) -> None:
        self.targets = tuple(cluster.nodes)
        self._cluster = cluster
        self._restarted = restarted
        self._log_from: dict[str, int] = {}

    async def inject(self) -> None:
        # A node that is still starting would load the new files at once, and reload nothing.
        await self._cluster.until_whole()
        self._log_from = {
            node.id: node.log_size_bytes
            for node in self._cluster.nodes.values()
            if node is not self._restarted
        }
        folder, ids = self._cluster.certificates, list(self._cluster.nodes)
        await asyncio.to_thread(
            certificates.renew, folder, CLUSTER, ids, _RENEWED_DAYS, within_days=_RENEWED_DAYS
        )
        await self._restarted.terminate()
        await self._restarted.start()
        await took_effect(self._taken_up)

    async def _taken_up(self) -> bool:
        """Whether all nodes that kept running have reloaded. Each has a link to the restarted one."""
        return bool(self._log_from) and all(
            self._cluster.nodes[node_id].log_contains(b"new certificate from", start)
            for node_id, start in self._log_from.items()
        )

    async def heal(self) -> str:
        await self._restarted.start()
        taken_up = await self._taken_up()
        await self._cluster.until_whole()
        return f"{', '.join(self._log_from)} took up new certificates while running" if taken_up else ""
