"""What happens to the cluster during a soak. Each step returns its result in words, or raises."""

import asyncio
import random
import signal
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from subprocess import Popen
from time import perf_counter
from typing import cast

import psycopg

from bench import limits
from bench.common.cluster import NODES, Cluster, of_nodes, until
from bench.common.code import Code
from bench.common.connection import BenchmarkError
from bench.common.documents import LEDGER, key
from bench.common.nodes import Node
from bench.common.secured import SecuredNode, init
from bench.maintenance.filling import FILLED, LOADED
from bench.maintenance.upkeep import until_complete
from bench.soak import cascades, nested
from bench.soak.payments import Sums, proved_sums
from bench.soak.record import Plan, Record
from chaos.checkers.anomaly import Anomaly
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
    added: AsyncExitStack
    archiver: Popen[bytes] | None = None
    gateway_clients: list[asyncio.Task[None]] = field(default_factory=list)
    migrator_dsn: str = ""
    is_upgraded: bool = False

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

    @property
    def rehearsals(self) -> Path:
        return self.cluster.folder / "rehearsals"

    def new_node(self, code: Code, files: Path, number: int, port: int | None = None) -> SecuredNode:
        return SecuredNode(code, files, number, self.spared.http.token, port, https=True)

    async def token(self, *roles: Role, ledger: str | None = None, table: str | None = None) -> str:
        """A token of a new principal that has only these roles."""
        client, principal = self.cluster.client, "-".join(roles)
        for role in roles:
            await client.add_grant(principal, role, ledger=ledger, table=table)
        return await client.create_token(principal, datetime.now(UTC) + timedelta(days=90))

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
            "stele.cli", *arguments, *options, code=self.current, timeout_s=limits.WHOLE_STORE_WAIT_S
        )


async def partial_upgrade(soak: Soak) -> str:
    """One node keeps the previous release, because a cluster cannot return from a whole upgrade."""
    return await _restart_with(soak, soak.current, soak.cluster.nodes[:-1])


async def upgrade(soak: Soak) -> str:
    result = await _restart_with(soak, soak.current, soak.cluster.nodes)
    soak.is_upgraded = True
    return result


async def rollback(soak: Soak) -> str:
    return await _restart_with(soak, soak.previous, soak.cluster.nodes[:-1])


async def _restart_with(soak: Soak, code: Code, nodes: Sequence[Node]) -> str:
    away = []
    for node in nodes:
        began_s = soak.record.now_s()
        await soak.stop(node)
        node.code = code
        await soak.cluster.start(node)
        away.append(f"{node.id} {soak.record.now_s() - began_s:.0f} s")
    return f"{len(nodes)} nodes run {code.name}; from the stop until caught up: {', '.join(away)}"


async def backup(soak: Soak) -> str:
    place = soak.cluster.folder / "backups"
    await soak.spared.stele("backup", "create", place)
    await soak.spared.command("stele.cli", "backup", "verify", place)
    return "verified"


async def start_of_archiver(soak: Soak) -> str:
    cluster, log, token = soak.cluster, soak.cluster.folder / "archiver.log", await soak.token("backup")
    archiving = cluster.beside(log, "backup", "follow", soak.archive, code=soak.current, STELE_TOKEN=token)
    soak.archiver = soak.added.enter_context(archiving)
    await cluster.until_printed(soak.archiver, log, "stored the base")
    return "the first base is stored"


async def start_of_gateway(soak: Soak) -> str:
    """It follows the upgrades, because a gateway needs upgraded nodes."""

    def dsn(token: str | None) -> str:
        return f"postgresql://soak:{token}@{address}/{LEDGER}"

    address = await soak.added.enter_async_context(soak.cluster.gateway("postgres", code=soak.current))
    soak.migrator_dsn = dsn(soak.spared.http.token)
    async with await psycopg.AsyncConnection.connect(soak.migrator_dsn) as connection:
        await connection.execute(cascades.DEFINITIONS)
    for table in (nested.TABLE, cascades.CUSTOMERS, cascades.INVOICES):
        token = await soak.token("reader", "writer", ledger=LEDGER, table=table)
    for run in (nested.run, cascades.run):
        soak.gateway_clients.append(task := asyncio.create_task(run(dsn(token), soak.record)))
        soak.added.callback(task.cancel)
    return "nested transactions and cascades have begun"


async def migration(soak: Soak) -> str:
    await cascades.migrate(soak.migrator_dsn, soak.record)
    return "a column was added, renamed and indexed"


async def rehearsal(soak: Soak) -> str:
    options = ("--rehearsals", soak.rehearsals, "--keep", soak.cluster.folder / "kept")
    await soak.spared.steled("check-backup", soak.archive, "--policy", soak.policy, *options)
    return "passed"


def lose_all(soak: Soak) -> None:
    """Kill the archiver and the nodes. It does not yield, so the load sees no response in between."""
    soak.record.lost_s = soak.record.now_s()
    if soak.archiver is not None:
        if (status := soak.archiver.poll()) is not None:
            soak.record.failures.append(Anomaly("the archiver keeps running", f"it ended with {status}"))
        soak.archiver.kill()
    soak.record.failures += [
        Anomaly("the gateway's clients keep running", repr(each.exception()))
        for each in soak.gateway_clients
        if not each.cancel()
    ]
    soak.cluster.kill()


async def restore(soak: Soak, export: Path) -> Sums:
    """Restore three new voters as the runbook does. Then export their ledger, and prove its sums."""
    files, numbers = soak.cluster.folder / "init-restored", range(NODES + 1, 2 * NODES + 1)
    await init(soak.current, files, numbers, "--log-key", soak.spared.log_key_file)
    nodes: list[Node] = [soak.new_node(soak.current, files, each) for each in numbers]
    async with of_nodes(soak.cluster.folder, nodes, soak.plan.wait_s) as cluster:
        first, began_s = nodes[0], perf_counter()
        settings = first.write_settings(peers=[each.peer for each in nodes])
        options = ("--policy", soak.policy, "--rehearsals", soak.rehearsals, "--reason=soak", "--add-peers")
        printed = await first.steled("restore", soak.archive, "--config", settings, *options)
        if "trusted the rehearsal" not in printed:
            raise BenchmarkError(f"the restore has not used the rehearsal: {printed}")
        await cluster.start_all()
        await first.stele("cluster", "status", "--wait", "--voters", NODES, "--wait-s", soak.plan.wait_s)
        soak.record.restore_s = perf_counter() - began_s
        await nodes[-1].stele("export", LEDGER, "-o", export, timeout_s=limits.WHOLE_STORE_WAIT_S)
        await first.stele("policy", "make", LEDGER, "-o", first.folder / "policy")
        return await all_sums(first, first.folder / "policy")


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
    new = soak.added.enter_context(soak.new_node(old.code, files, NODES, soak.plan.port))
    await cluster.join(new)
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
    (0.05, partial_upgrade),
    (0.09, erasure),
    (0.13, rollback),
    (0.17, erasure),
    (0.21, upgrade),
    (0.23, start_of_archiver),
    (0.24, start_of_gateway),
    (0.26, replacement),
    (0.30, rehearsal),
    (0.34, migration),
    (0.36, killed_leader),
    (0.42, expiry),
    (0.50, rehearsal),
    (0.55, backup),
    (0.58, migration),
    (0.62, handover),
    (0.70, erasure),
    (0.72, rehearsal),
    (0.78, killed_leader),
    (0.82, backup),
    (0.88, rehearsal),
    (0.92, migration),
)
"""Each step begins at this share of the run, or when the step before it has ended."""
