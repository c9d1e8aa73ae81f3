"""What happens to the cluster during a soak. Each step returns its result in words, or raises."""

import asyncio
import random
import signal
import sys
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from subprocess import Popen
from typing import cast

from bench import limits, processes
from bench.connection import BenchmarkError
from bench.documents import key
from bench.large_ledger.nodes import Code, Node
from bench.maintenance.cluster import FILLED, LEDGER, LOADED, Cluster, until
from bench.maintenance.members import join
from bench.maintenance.upkeep import until_complete
from bench.soak.payments import Sums, proved_sums
from bench.soak.record import Plan, Record
from bench.soak.secured import SecuredNode, init
from bench.stele import NODES
from chaos.checkers.anomaly import Anomaly
from chaos.lab.archive import restorable_index
from stele.client import TrustPolicy
from stele.wire.access import Role


@dataclass
class Soak:
    """A running soak. `added` ends the processes that steps have started."""

    plan: Plan
    record: Record
    cluster: Cluster
    previous: Code
    current: Code
    added: ExitStack
    archiver: Popen[bytes] | None = None

    @property
    def spared(self) -> SecuredNode:
        """The node that only upgrades restart, so that a leak has time to show."""
        return cast(SecuredNode, self.cluster.nodes[0])

    @property
    def policy(self) -> Path:
        return self.cluster.folder / "policy"

    @property
    def checkpoints(self) -> Path:
        return self.cluster.folder / "checkpoints"

    @property
    def archive(self) -> Path:
        return self.cluster.folder / "archive"

    async def token(self, role: Role, ledger: str | None = None, table: str | None = None) -> str:
        """A token of a new principal that has only this role."""
        client = self.cluster.client
        await client.add_grant(role, role, ledger=ledger, table=table)
        return await client.create_token(role, datetime.now(UTC) + timedelta(days=90))

    async def stop(self, *nodes: Node) -> None:
        """Stop nodes, and record a failure for each node that crashed or had to be killed."""
        await self.cluster.stop(*nodes)
        self.record.failures += [
            Anomaly("every node stops cleanly", f"{each.id} ended with status {each.exit_status}")
            for each in nodes
            if each.exit_status
        ]

    async def stele(self, *arguments: object) -> None:
        """Run a command of this checkout, whichever code the nodes run. Raises CommandFailed."""
        options = ("--endpoints", self.spared.http.url, "--timeout-s", self.plan.wait_s)
        await self.spared.command(
            "stele.cli", *arguments, *options, code=self.current, timeout_s=limits.SOAK_COMMAND_TIMEOUT_S
        )


async def upgrade(soak: Soak) -> str:
    return await _restart_with(soak, soak.current)


async def rollback(soak: Soak) -> str:
    return await _restart_with(soak, soak.previous)


async def _restart_with(soak: Soak, code: Code) -> str:
    away = []
    for node in soak.cluster.nodes:
        began_s = soak.record.now_s()
        await soak.stop(node)
        # The last release has today's store format.
        if code is soak.previous and soak.plan.previous != limits.SOAK_PREVIOUS_RELEASE:
            await node.command(
                "node.cli.main",
                "downgrade",
                node.data,
                code=soak.current,
                timeout_s=limits.SOAK_COMMAND_TIMEOUT_S,
            )
        node.code = code
        await soak.cluster.start(node)
        away.append(f"{node.id} {soak.record.now_s() - began_s:.0f} s")
    return f"all nodes run {code.name}; from the stop until caught up: {', '.join(away)}"


async def backup(soak: Soak) -> str:
    place = soak.cluster.folder / "backups"
    await soak.spared.stele("backup", "create", place)
    await soak.spared.command("stele.cli", "backup", "verify", place)
    return "verified"


async def start_of_archiver(soak: Soak) -> str:
    folder, endpoints = soak.cluster.folder, ",".join(each.http.url for each in soak.cluster.nodes)
    environment = soak.spared.environment(soak.current) | {
        "STELE_ENDPOINTS": endpoints,
        "STELE_STATE_DIR": str(folder / "archiver-state"),
        "STELE_TOKEN": await soak.token("backup"),
    }
    command = [sys.executable, "-P", "-m", "stele.cli", "backup", "follow", str(soak.archive)]
    log = folder / "archiver.log"
    soak.archiver = process = processes.start(command, log, soak.current.python_path, environment=environment)
    soak.added.callback(processes.stop, [process])

    async def has_base() -> bool:
        if process.poll() is not None:
            raise BenchmarkError(f"the archiver has ended: see {log}")
        return await asyncio.to_thread(restorable_index, soak.archive) > 0

    await until(has_base, "the first base backup", soak.cluster.wait_s)
    return "the first base is stored"


def lose_all(soak: Soak) -> None:
    """Kill the archiver and the nodes. It does not yield, so the load sees no response in between."""
    soak.record.lost_s = soak.record.now_s()
    if soak.archiver is not None:
        if (status := soak.archiver.poll()) is not None:
            soak.record.failures.append(Anomaly("the archiver keeps running", f"it ended with {status}"))
        soak.archiver.kill()
    for node in soak.cluster.nodes:
        node.stop(signal.SIGKILL)


async def restore(soak: Soak, export: Path) -> Sums:
    """Restore a new node from the archive, export its ledger, and prove its sums."""
    timeout_s, files = limits.SOAK_COMMAND_TIMEOUT_S, soak.cluster.folder / "init-restored"
    await init(soak.current, files, [NODES + 1], "--log-key", soak.spared.log_key_file)
    with SecuredNode(soak.current, files, NODES + 1, soak.spared.token) as node:
        options = ("--config", node.write_settings(), "--policy", soak.policy, "--reason", "soak")
        await node.command("node.cli.main", "restore", soak.archive, *options, timeout_s=timeout_s)
        await node.start()
        await node.stele("export", LEDGER, "-o", export, timeout_s=timeout_s)
        await node.stele("policy", "make", LEDGER, "-o", node.folder / "policy")
        return await all_sums(node, node.folder / "policy")


async def all_sums(node: Node, policy: Path) -> Sums:
    async with node.client(TrustPolicy.parse(await asyncio.to_thread(policy.read_text))) as client:
        return await proved_sums(client.ledger(LEDGER))


async def erasure(soak: Soak) -> str:
    erased = soak.record.erased_keys
    chosen = key(random.Random(len(erased)).randrange(soak.plan.documents))
    erased.add(chosen)
    done = await soak.cluster.ledger.erase(FILLED, chosen, "all", reason="soak")
    await until_complete(soak.cluster, done.seq)
    return "complete on all nodes"


async def expiry(soak: Soak) -> str:
    cluster = soak.cluster
    left = before = await cluster.documents(LOADED)

    async def has_advanced() -> bool:
        return await cluster.documents(LOADED) < left

    # For the nodes, the two days since the fill may look like a step of the clock.
    await cluster.client.resume_expiry()
    await cluster.ledger.set_retention(LOADED, keep_days=0, erase_after_days=1)
    while left:
        await until(has_advanced, f"{left:,} documents to expire", cluster.wait_s)
        left = await cluster.documents(LOADED)
    return f"{before:,} documents expired"


async def replacement(soak: Soak) -> str:
    cluster, old, files = soak.cluster, soak.cluster.nodes[-1], soak.spared.files
    await init(old.code, files, [NODES])
    new = soak.added.enter_context(SecuredNode(old.code, files, NODES, soak.spared.token, soak.plan.port))
    await join(cluster, new)
    await cluster.client.remove_member(old.id)
    cluster.nodes.remove(old)
    await soak.stop(old)
    await soak.stele("policy", "update", soak.policy, "-o", soak.policy)
    return f"{new.id} replaced {old.id}"


async def handover(soak: Soak) -> str:
    leader, *_, target = await soak.cluster.by_role()
    return f"from {leader.id} to {await soak.cluster.client.transfer_leadership(target.id)}"


async def killed_leader(soak: Soak) -> str:
    if (await soak.cluster.by_role())[0] is soak.spared:
        await handover(soak)
    leader = (await soak.cluster.by_role())[0]
    await asyncio.to_thread(leader.stop, signal.SIGKILL)
    await asyncio.sleep(soak.plan.minutes * 60 * limits.SOAK_AWAY_SHARE)
    await soak.cluster.start(leader)
    return f"{leader.id} is back"


SCHEDULE: tuple[tuple[float, Callable[[Soak], Awaitable[str]]], ...] = (
    (0.02, backup),
    (0.05, upgrade),
    (0.09, erasure),
    (0.13, rollback),
    (0.17, erasure),
    (0.21, upgrade),
    (0.23, start_of_archiver),
    (0.26, replacement),
    (0.36, killed_leader),
    (0.42, expiry),
    (0.55, backup),
    (0.62, handover),
    (0.70, erasure),
    (0.78, killed_leader),
    (0.86, backup),
)
"""Each step begins at this share of the run, or when the step before it has ended."""
