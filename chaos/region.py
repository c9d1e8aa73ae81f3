"""The scenario region-lost: all voters are lost, and a standby takes over as in docs/runbooks/region.md."""

from __future__ import annotations

import asyncio
import random
import sys
import time
from collections.abc import Callable, Sequence
from datetime import UTC, datetime

import aiohttp
import msgspec

from chaos import folder, limits
from chaos.checkers import takeover
from chaos.checkers.anomaly import Anomaly
from chaos.checkers.replicas import check_disks, check_exports
from chaos.exports import fetch, until_equal
from chaos.faults.fault import took_effect
from chaos.faults.partitions import isolated
from chaos.history import Operation, write_history
from chaos.lab import access, commands
from chaos.lab.cluster import Cluster, zones_of
from chaos.lab.network import Shape
from chaos.lab.node import Node
from chaos.run import Plan, network_of
from chaos.workloads.client import LEDGER, TABLE, Client, new_session
from chaos.workloads.mix import Mix
from chaos.workloads.pace import Pace

_VOTERS = 3
_SEEN = LEDGER, "seen", "lost"
"""The document of a client that verifies."""


class Outcome(msgspec.Struct, kw_only=True):
    """region.json. Seconds are counted from the loss; they include no time for a person's decision."""

    kept_blocks: int = 0
    lost_writes: int = 0
    lost_s: float = 0.0
    """How long before the loss the first lost write was acknowledged."""
    cut_off_s: float = 0.0
    """How long the voters outlived their link to the standby. Up to this much of `lost_s` is no lag."""
    first_write_s: float = 0.0
    new_writes: int = 0
    anomalies: list[folder.Broken] = []

    def __str__(self) -> str:
        lines = [
            f"kept {self.kept_blocks:,} blocks; lost {self.lost_writes:,} acknowledged writes, "
            f"of the last {self.lost_s:.3f} s (the standby was cut off for {self.cut_off_s:.3f} s)",
            f"first new write after {self.first_write_s:.1f} s; {self.new_writes:,} new writes",
            *(f"BROKEN: {each.promise}: {each.what}" for each in self.anomalies),
        ]
        return "\n".join(lines if self.anomalies else [*lines, "no promise was broken"])


async def run(plan: Plan, progress: Callable[[str], None]) -> Outcome:
    """Plays and judges the scenario, and stops all processes. Raises TimeoutError and CommandFailed."""
    zones = zones_of(_VOTERS, _VOTERS)
    network = network_of(zones, plan.zone_latency_s)
    cluster = Cluster(plan.folder / "cluster", zones, network, images=plan.images, settings=access.SETTINGS)
    try:
        await cluster.start()
        region = _Region(plan, cluster, await cluster.spare("region-b"), progress)
        await region.play()
    finally:
        await cluster.stop()
    outcome = region.judge()
    (plan.folder / "region.json").write_bytes(msgspec.json.format(msgspec.json.encode(outcome)) + b"\n")
    return outcome


def _acknowledged(history: Sequence[Operation]) -> list[Operation]:
    return [each for each in history if each.writes and each.outcome == "ok" and each.kind != "repeat"]


class _Region:
    def __init__(self, plan: Plan, cluster: Cluster, standby: Node, progress: Callable[[str], None]) -> None:
        self._plan, self._cluster, self._standby, self._progress = plan, cluster, standby, progress
        self._voters = list(cluster.nodes.values())
        self._links = isolated(standby.id, cluster.nodes, clients=False)
        self._rng = random.Random(plan.seed)
        self._mix = Mix(self._rng, plan.clients)
        self._old_policy, self._new_policy = (
            f"--policy={plan.folder}/{each}.policy" for each in ("old", "new")
        )
        self._old: list[Operation] = []
        self._new: list[Operation] = []
        self._found: list[Anomaly] = []

    async def play(self) -> None:
        await self._prepare()
        lost, ended = asyncio.Event(), asyncio.Event()
        async with new_session() as session, asyncio.TaskGroup() as tasks:
            old_clients = tasks.create_task(self._load(session, self._voters, self._old, lost))
            await asyncio.sleep(min(self._plan.seconds, limits.REGION_LOAD_S_MAX))
            await self._lose_voters()
            lost.set()
            await self._take_over()
            tasks.create_task(self._load(session, [self._standby], self._new, ended))
            await self._stele([self._standby], "cluster", "status", "--wait")
            await self._resume_expiry()
            await self._make_policy([self._standby], "new")
            self._progress("the voters return, cut off from the new cluster")
            for node in self._voters:
                await node.start()
            await self._cluster.until_ready(list(self._cluster.nodes))
            await old_clients
            await self._see_lost_block()
            await self._unfence()
            ended.set()
        await self._check_client()
        (self._new_export,) = (await fetch([self._standby], LEDGER, self._plan.folder)).values()

    async def _prepare(self) -> None:
        standby, voters = self._standby, self._voters
        await self._cluster.network.shape(self._links, Shape(delay_s=limits.REGION_LATENCY_S))
        await standby.start()
        raft, http = self._cluster.addresses(standby.id)
        options = f"--zone={standby.zone}", f"--raft={raft}", f"--http={http}"
        await self._stele(voters, "cluster", "add", standby.id, *options, "--standby")
        for path in (LEDGER, f"{LEDGER}/tables/{TABLE}", f"{LEDGER}/tables/{_SEEN[1]}"):
            await self._ask(voters[0], "PUT", path)
        await self._stele(
            voters, "retention", "set", *_SEEN[:2], "--keep-days=0", "--erase-after-days=9", "--yes"
        )
        self._verifier_key = str((await self._ask(voters[0], "GET", LEDGER))["verifier_key"])
        await self._make_policy(voters, "old")
        await self._cluster.until_following(standby)
        self._progress(f"{standby.id} follows as a standby")

    async def _load(
        self,
        session: aiohttp.ClientSession,
        nodes: Sequence[Node],
        history: list[Operation],
        stopped: asyncio.Event,
    ) -> None:
        endpoints = [node.http for node in nodes]
        pace = Pace(self._plan.operations_max / limits.REGION_LOAD_S_MAX)
        async with asyncio.TaskGroup() as tasks:
            for number in range(self._plan.clients):
                client = Client(
                    number, session, endpoints, random.Random(self._rng.random()), history.append, pace
                )
                tasks.create_task(self._mix.work(client, stopped))

    async def _lose_voters(self) -> None:
        """Cuts the standby off, and kills the voters once they have acknowledged a write that it must lack.

        Without the cut, the messages in flight would arrive, and usually no write would be lost.
        """
        await self._cluster.network.block(self._links)
        self._cut_ns = time.monotonic_ns()
        await self._cluster.network.shape((), Shape())
        cut_ns, before = time.monotonic_ns(), len(self._old)

        async def has_lost_write() -> bool:
            return any(each.invoked_ns > cut_ns for each in _acknowledged(self._old[before:]))

        await took_effect(has_lost_write)
        self._lost_ns = time.monotonic_ns()
        if not all(await asyncio.gather(*(node.kill() for node in self._voters))):
            self._found.append(Anomaly("a node ends only when its disk fails", "a voter had ended before"))
        self._lost_at = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"
        self._progress("all voters are lost")

    async def _take_over(self) -> None:
        standby = self._standby
        await standby.terminate()
        recover = [sys.executable, "-m", "node.cli.main", "recover", "--reason=region lost"]
        recover.append(f"--config={standby.place.config_file}")
        self._progress((await commands.run(*self._cluster.network.command(standby.id, recover))).strip())
        await standby.start()

    async def _resume_expiry(self) -> None:
        """Expiry waits after the takeover, also after a crash. It is resumed while clients write."""
        standby = self._standby
        await standby.kill()
        await standby.start()
        await self._stele([standby], "cluster", "status", "--wait")
        if not (await self._ask(standby, "GET", LEDGER)).get("expiry_paused"):
            self._found.append(Anomaly("expiry waits after a takeover", "it was not paused"))
        await self._stele([standby], "retention", "resume", "--yes")
        if (await self._ask(standby, "GET", LEDGER)).get("expiry_paused"):
            self._found.append(
                Anomaly("expiry waits after a takeover", "it was still paused after its resumption")
            )

    async def _see_lost_block(self) -> None:
        """The old cluster continues from its disks. A client verifies a block that the new one lacks."""
        await self._ask(self._voters[0], "PUT", "{}/tables/{}/documents/{}".format(*_SEEN), {"lost": True})
        await self._stele(self._voters, "document", "get", *_SEEN, self._old_policy)
        await until_equal(self._cluster, LEDGER)
        (self._old_export,) = (await fetch(self._voters[:1], LEDGER, self._plan.folder)).values()

    async def _unfence(self) -> None:
        """Lets the old voters reach the new cluster, as after a mistake with the firewall."""
        await self._cluster.network.block(())

        async def is_refusing() -> bool:
            return self._standby.log_contains(b"the recovery gave it up")

        await took_effect(is_refusing)
        if not await is_refusing():
            self._found.append(Anomaly("lost members stay out", "the new cluster refused no connection"))

    async def _check_client(self) -> None:
        """The client fails with both policies until it forgets its checkpoint."""
        standby, key = [self._standby], (*_SEEN[:2], "new")
        await self._ask(self._standby, "PUT", "{}/tables/{}/documents/{}".format(*key), {"lost": False})
        for policy in (self._old_policy, self._new_policy):
            try:
                error = "no error: " + await self._stele(standby, "document", "get", *key, policy)
            except commands.CommandFailed as failure:
                error = str(failure)
            if "steled recover" not in error:
                self._found.append(Anomaly("the error after lost blocks names the recovery", error))
        await self._stele(standby, "checkpoint", "forget", LEDGER, self._new_policy)
        await self._stele(standby, "document", "get", *key, self._new_policy)
        members = (await self._cluster.ask("GET", self._standby, "/v1/cluster") or {}).get("members", [])
        if [each["id"] for each in members] != [self._standby.id]:
            self._found.append(Anomaly("lost members stay out", f"the members are {members}"))

    async def _make_policy(self, nodes: Sequence[Node], name: str) -> None:
        await self._stele(nodes, "policy", "make", LEDGER, "-o", f"{self._plan.folder}/{name}.policy")

    async def _stele(self, nodes: Sequence[Node], *arguments: str) -> str:
        environment = (
            f"STELE_ENDPOINTS={','.join(node.http for node in nodes)}",
            f"STELE_TOKEN={access.TOKEN}",
            f"STELE_STATE_DIR={self._plan.folder}/client",
        )
        return await commands.run("env", *environment, sys.executable, "-m", "stele.cli", *arguments)

    async def _ask(
        self, node: Node, method: str, path: str, body: dict[str, object] | None = None
    ) -> dict[str, object]:
        async with asyncio.timeout(limits.READY_TIMEOUT_S):
            while (found := await self._cluster.ask(method, node, f"/v1/ledgers/{path}", body)) is None:  # noqa: ASYNC110
                await asyncio.sleep(limits.POLL_S)
        return found

    def judge(self) -> Outcome:
        write_history(self._plan.folder / "history-old.jsonl", self._old)
        write_history(self._plan.folder / "history-new.jsonl", self._new)
        old, new = takeover.Side(self._old_export, self._old), takeover.Side(self._new_export, self._new)
        compared = takeover.check(old, new, self._lost_at)
        found = self._found + compared.anomalies
        for name, side in (("the voters", old), ("the standby", new)):
            found += check_exports({name: side.export}, self._verifier_key)
        found += check_disks(
            {each.id: each.place.data for each in (self._standby, *self._voters)}, self._progress
        )
        written_ns = [each.completed_ns for each in _acknowledged(self._new)]
        if not written_ns:
            found.append(Anomaly("writes resume", "the new cluster acknowledged no write"))
        # Retries that the voters acknowledged after their return do not count.
        lost_ns = [
            each.completed_ns
            for each in compared.lost
            if each.attempts == 1 or each.completed_ns < self._lost_ns
        ]
        return Outcome(
            kept_blocks=compared.kept_blocks,
            lost_writes=len(lost_ns),
            lost_s=(self._lost_ns - min([self._lost_ns, *lost_ns])) / 1e9,
            cut_off_s=(self._lost_ns - self._cut_ns) / 1e9,
            first_write_s=(min(written_ns, default=self._lost_ns) - self._lost_ns) / 1e9,
            new_writes=len(written_ns),
            anomalies=folder.broken(found),
        )
