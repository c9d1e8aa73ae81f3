"""The nodes of a laboratory as one cluster."""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp

from chaos import limits
from chaos.lab import commands, local_request, shim
from chaos.lab.access import HEADERS
from chaos.lab.network import CLIENTS, Network
from chaos.lab.node import Node, Place
from node import certificates
from node.trust.keys.signing_keys import create_log_key

CLUSTER = "chaos"
_CERTIFICATE_DAYS = 2


class NotWhole(TimeoutError):
    """The cluster did not recover though no fault is active; the message has the state of its members."""


class Answer(NamedTuple):
    """A response of a node's API; `body` is {} when the response has none."""

    status: int
    body: dict[str, Any]

    @property
    def problem(self) -> str:
        """The slug of the problem type; empty for a success."""
        return str(self.body.get("type", "")).rpartition(":")[2] if self.status >= 400 else ""


def zones_of(nodes: int, zones: int) -> dict[str, str]:
    """Assigns nodes n0, n1, … to zone-a, zone-b, … in turn. Raises ValueError."""
    if not 1 <= nodes <= limits.NODES_MAX:
        raise ValueError(f"nodes: must be 1 to {limits.NODES_MAX}, got {nodes}")
    if not 1 <= zones <= min(nodes, limits.ZONES_MAX):
        raise ValueError(f"zones: must be 1 to {min(nodes, limits.ZONES_MAX)}, got {zones}")
    return {f"n{number}": f"zone-{chr(ord('a') + number % zones)}" for number in range(nodes)}


class Cluster:
    """Real nodes with mutual TLS, each with its own directory below `folder`."""

    def __init__(
        self,
        folder: Path,
        zones: Mapping[str, str],
        network: Network,
        *,
        images: bool = False,
        settings: Mapping[str, object] | None = None,
    ) -> None:
        """`settings` apply to every node, in addition to its own."""
        self.folder = folder
        self._common = dict(settings or {})
        self.network = network
        self._images = images
        self.zones = dict(zones)
        folder.mkdir(parents=True, exist_ok=True)
        self.log_key = folder / "log-key.pem"
        create_log_key(self.log_key)
        self.certificates = folder / "certificates"
        certificates.create(self.certificates, CLUSTER, list(zones), _CERTIFICATE_DAYS)
        self.nodes = {
            node_id: Node(self._place(node_id, zone), network, self._settings(node_id, zone, zones))
            for node_id, zone in zones.items()
        }
        self._joined: list[Node] = []
        self.spare_environment: dict[str, str] = {}
        """Additional variables of nodes that are added later."""
        self._shim = shim.build(folder)
        for node in self.nodes.values():
            self._use_shim(node)

    def _place(self, node_id: str, zone: str) -> Place:
        return Place(node_id, zone, self.folder / node_id, self._images)

    def _use_shim(self, node: Node) -> None:
        if self._shim is not None:
            node.use_shim(self._shim)

    async def spare(self, zone: str = "") -> Node:
        """Creates a node with a new id that can be added later. It is not started and never in `nodes`."""
        node_id = f"n{len(self.nodes) + len(self._joined)}"
        zones = sorted(set(self.zones.values()))
        zone = zone or zones[len(self._joined) % len(zones)]
        await self.network.add(node_id, zone)
        certificates.create(self.certificates, CLUSTER, [node_id], _CERTIFICATE_DAYS)
        raft, http = self.addresses(node_id)
        peers = [
            *(self._peer(node_id, each) for each in self.nodes),
            f"{node_id},{zone},{raft},http://{http}",
        ]
        settings = {**self._settings(node_id, zone, ()), "peers": peers, "join": True}
        node = Node(self._place(node_id, zone), self.network, settings)
        node.environment |= self.spare_environment
        if node.image is not None:
            await node.image.make()
        self._use_shim(node)
        self._joined.append(node)
        return node

    def addresses(self, spare_id: str) -> tuple[str, str]:
        """A spare's addresses for replication and HTTP. With proxies, all nodes share one link to it."""
        raft, http = (self.network.dial(source, spare_id) for source in (next(iter(self.nodes)), CLIENTS))
        return f"{raft}:{limits.RAFT_PORT}", f"{http}:{limits.HTTP_PORT}"

    def _peer(self, source: str, node_id: str) -> str:
        address = self.network.dial(source, node_id)
        raft, http = f"{address}:{limits.RAFT_PORT}", f"http://{address}:{limits.HTTP_PORT}"
        return f"{node_id},{self.zones[node_id]},{raft},{http}"

    def _settings(self, node_id: str, zone: str, peers: Iterable[str]) -> dict[str, object]:
        files = certificates.credential_files(self.certificates, node_id)
        address = self.network.address(node_id)
        return {
            **self._common,
            "node_id": node_id,
            "cluster": CLUSTER,
            "zone": zone,
            "data_dir": str(self._place(node_id, zone).data),
            "log_key_file": str(self.log_key),
            "http_host": address,
            "http_port": limits.HTTP_PORT,
            "raft_host": address,
            "raft_port": limits.RAFT_PORT,
            "peers": [self._peer(node_id, each) for each in peers],
            "raft_ca_file": str(files.authority),
            "raft_certificate_file": str(files.certificate),
            "raft_key_file": str(files.key),
            # HTTP has no TLS here and must listen beyond the loopback, in a network private to this process.
            "insecure": True,
        }

    async def start(self) -> None:
        """Starts every node and waits until all are ready. Raises TimeoutError."""
        await self.network.start()
        for node in self.nodes.values():
            if node.image is not None:
                await node.image.make()
            await node.start()
        await self.until_ready(list(self.nodes))

    async def stop(self) -> None:
        """Ends every process that was started, even after errors."""
        every = [*self.nodes.values(), *self._joined]
        for node in every:
            node.resume()
            if node.disk is not None:
                node.disk.set("none")
        await asyncio.gather(*(node.terminate() for node in every), return_exceptions=True)
        await asyncio.gather(*(node.kill() for node in every))
        await self.network.stop()

    @property
    def endpoints(self) -> list[str]:
        return [node.http for node in self.nodes.values()]

    async def until_ready(self, node_ids: Sequence[str]) -> None:
        """Waits until these nodes are ready. Raises TimeoutError, which names a node that is not."""
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=2)) as session:
            for node_id in node_ids:
                try:
                    async with asyncio.timeout(limits.READY_TIMEOUT_S):
                        while not await _answers(session, f"{self.nodes[node_id].http}/readyz"):
                            await asyncio.sleep(limits.POLL_S)
                except TimeoutError as error:
                    log_file = self.nodes[node_id].place.log_file
                    raise TimeoutError(f"{node_id} does not become ready; see {log_file}") from error

    async def status(self, node_id: str) -> dict[str, Any] | None:
        """GET /v1/cluster of one node; None when it does not answer."""
        timeout = aiohttp.ClientTimeout(total=1)
        async with aiohttp.ClientSession(timeout=timeout, headers=HEADERS) as session:
            try:
                async with session.get(f"{self.nodes[node_id].http}/v1/cluster") as answer:
                    status: dict[str, Any] = await answer.json()
                    return status if answer.status == 200 else None
            except (aiohttp.ClientError, TimeoutError):
                return None

    async def members(self) -> dict[str, dict[str, Any]]:
        """The members as a confirmed leader sees them; empty without a leader."""
        for node in self.nodes.values():
            found = await self.ask("GET", node, "/v1/cluster?consistency=strong")
            if found is not None:
                return {each["id"]: each for each in found["members"]}
        return {}

    async def whole(self) -> bool:
        """Whether the members are exactly these nodes, all voters with the whole log."""
        return self._is_whole(await self.members())

    def _is_whole(self, members: Mapping[str, Mapping[str, Any]]) -> bool:
        return set(members) == set(self.nodes) and all(
            each["voter"] and each["healthy"] and each.get("caught_up", True) for each in members.values()
        )

    async def until_whole(self) -> None:
        """Waits until `whole` is true. Raises NotWhole."""
        seen: Mapping[str, Mapping[str, Any]] = {}
        try:
            async with asyncio.timeout(limits.CONVERGE_TIMEOUT_S):
                while not self._is_whole(seen := await self.members()):
                    await asyncio.sleep(limits.POLL_S)
        except TimeoutError as error:
            dead = [node.id for node in self.nodes.values() if node.pid is None]
            raise NotWhole(
                f"not whole after {limits.CONVERGE_TIMEOUT_S:.0f} s: members {seen}, not running {dead}"
            ) from error

    async def repair(self, node: Node, *, force: bool) -> None:
        """Repairs a stopped node by the runbook. Raises CommandFailed and NotWhole."""
        aside = await node.repair(force=force)
        await node.start()
        await self.until_whole()
        for path in aside:
            await asyncio.to_thread(shutil.rmtree, path)

    async def until_following(self, standby: Node) -> None:
        """Waits until a standby has what the voters have now, without a vote. Raises TimeoutError."""
        seen, index = None, 0
        try:
            async with asyncio.timeout(limits.CHANGE_TIMEOUT_S):
                while True:
                    members = await self.members()
                    index = index or max((each.get("match_index", 0) for each in members.values()), default=0)
                    seen = members.get(standby.id)
                    if seen and not seen["voter"] and seen.get("match_index", 0) >= index > 0:
                        return
                    await asyncio.sleep(limits.POLL_S)
        except TimeoutError as error:
            log_file = standby.place.log_file
            raise TimeoutError(
                f"{standby.id} does not reach entry {index}: {seen}; see {log_file}"
            ) from error

    async def ask(
        self, method: str, node: Node, path: str, body: Mapping[str, object] | None = None
    ) -> dict[str, Any] | None:
        """The JSON response of one node's API, {} when it is empty; None when the request fails."""
        answer = await self.request(method, node, path, body)
        return None if answer is None or answer.status >= 400 else answer.body

    async def request(
        self, method: str, node: Node, path: str, body: Mapping[str, object] | None = None
    ) -> Answer | None:
        """Like `ask`, but also returns error responses; None when there is no response."""
        timeout = aiohttp.ClientTimeout(total=limits.ADMINISTRATION_TIMEOUT_S)
        async with aiohttp.ClientSession(timeout=timeout, headers=HEADERS) as session:
            try:
                async with session.request(method, f"{node.http}{path}", json=body) as answer:
                    found = {} if answer.status == 204 else await answer.json(content_type=None)
                    return Answer(answer.status, found)
            except (aiohttp.ClientError, TimeoutError, ValueError):
                return None

    async def request_locally(
        self, method: str, node: Node, path: str, body: Mapping[str, object] | None = None
    ) -> Answer | None:
        """Like `request`, but from the node's own host, so it works while the clients are cut off."""
        address = f"{self.network.address(node.id)}:{limits.HTTP_PORT}"
        given = json.dumps([address, limits.ADMINISTRATION_TIMEOUT_S, method, path, body, HEADERS])
        command = self.network.command(node.id, [sys.executable, "-IS", local_request.__file__])
        answer = json.loads(await commands.run(*command, given=given))
        return None if answer is None else Answer(*answer)

    async def leader(self) -> Node | None:
        """The node that claims to lead in the highest term, or None."""
        told = await asyncio.gather(*(self.status(node_id) for node_id in self.nodes))
        leading = [
            (status["term"], node)
            for node, status in zip(self.nodes.values(), told, strict=True)
            if status is not None and status["leader"] == node.id
        ]
        return max(leading, key=lambda each: int(each[0]))[1] if leading else None


async def _answers(session: aiohttp.ClientSession, url: str) -> bool:
    try:
        async with session.get(url) as answer:
            return answer.status == 200
    except (aiohttp.ClientError, TimeoutError):
        return False
