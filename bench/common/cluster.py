"""Starts a cluster, and the programs that run beside it."""

import asyncio
import re
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import ExitStack, asynccontextmanager, contextmanager
from pathlib import Path
from subprocess import Popen
from time import perf_counter
from typing import Literal

from bench import limits
from bench.common import processes
from bench.common.code import Code
from bench.common.connection import Address, BenchmarkError
from bench.common.documents import LEDGER, TABLE
from bench.common.nodes import Node, documents_in
from bench.common.rounds import came_to_rest, rest
from bench.common.secured import SecuredNode, init
from stele.client import Client, Conflict

NODES = 3

Guards = Literal["none", "token", "all"]
"""What clients meet: plain HTTP, access control, or access control and TLS."""


async def until(
    is_done: Callable[[], Awaitable[bool]], what: str, timeout_s: float, period_s: float = limits.POLL_S
) -> None:
    """Poll a condition. Raises BenchmarkError."""
    try:
        async with asyncio.timeout(timeout_s):
            while not await is_done():  # noqa: ASYNC110
                await asyncio.sleep(period_s)
    except TimeoutError:
        raise BenchmarkError(f"waited {timeout_s:g} s for {what}") from None


class Cluster:
    """The nodes, and a client for their administration. `wait_s` bounds each wait."""

    def __init__(self, folder: Path, nodes: list[Node], client: Client, wait_s: float) -> None:
        self.folder, self.nodes, self.client, self.wait_s = folder, nodes, client, wait_s
        self.ledger = client.ledger(LEDGER)
        self.settings: Mapping[str, object] = {}
        self._beside: list[Popen[bytes]] = []

    async def start(self, *nodes: Node, clock: Mapping[str, str] | None = None) -> None:
        """Start these nodes, and wait until they have caught up."""
        for node in nodes:
            self.launch(node, clock)
        await self.until_back(*nodes)

    def launch(self, node: Node, clock: Mapping[str, str] | None = None) -> None:
        node.launch(clock=clock, peers=[each.peer for each in self.nodes], **self.settings)

    async def start_all(self) -> None:
        """Start all nodes, and wait only until they serve."""
        peers = [each.peer for each in self.nodes]
        await asyncio.gather(*(each.start(clock=None, peers=peers) for each in self.nodes))

    def kill(self) -> None:
        for node in self.nodes:
            node.stop(signal.SIGKILL)

    def pids(self) -> list[int]:
        return [each.pid for each in self.nodes]

    async def stop(self, *nodes: Node) -> None:
        await asyncio.gather(*(asyncio.to_thread(each.stop) for each in nodes))

    async def configure(self, settings: Mapping[str, object]) -> None:
        """Restart all nodes, unless they already run with these settings."""
        if settings != self.settings or not any(each.is_running for each in self.nodes):
            self.settings = settings
            await self.stop(*self.nodes)
            await self.start(*self.nodes)

    async def until_back(self, *nodes: Node) -> None:
        """Wait until the nodes serve and apply recent writes, and the leader misses no member."""
        committed: int | None = None

        async def are_back() -> bool:
            nonlocal committed
            if not all([await each.is_ready() for each in nodes]):
                committed = None
                return False
            status = await self.client.cluster(consistency="strong")
            recent, committed = committed, status.commit_index
            if status.missing or recent is None:
                return False
            try:
                return all([await metric(each, "stele_raft_applied_index") >= recent for each in nodes])
            except (BenchmarkError, OSError):  # The node has begun to install a snapshot.
                return False

        await until(are_back, f"{', '.join(each.id for each in nodes)} to catch up", self.wait_s)

    async def rest(self) -> bool:
        """Give the nodes some time for their compactions. Returns whether they are idle."""
        return await came_to_rest(self.nodes, limits.SETTLING_S_MAX, limits.SETTLED_CORES_MAX)

    async def by_role(self) -> list[Node]:
        """The nodes, with the leader first."""
        status = await self.client.cluster(consistency="strong")
        return sorted(self.nodes, key=lambda each: each.id != status.leader)

    async def leader(self) -> Address:
        return (await self.by_role())[0].http

    async def join(self, new: Node) -> None:
        """Start an empty node, and make it a voter."""

        async def is_promoted() -> bool:
            try:
                return await new.is_ready() and (await self.client.promote_member(new.id)).voter
            except Conflict:  # The learner has not caught up.
                return False

        raft, http = (f"{each.host}:{each.port}" for each in (new.raft, new.http))
        self.nodes.append(new)
        await new.start(join=True, peers=[each.peer for each in self.nodes])
        await self.client.add_member(new.id, zone=f"zone-{new.id}", raft=raft, http=http)
        await until(is_promoted, f"{new.id} to become a voter", self.wait_s)
        await self.until_back(new)

    async def documents(self, table: str) -> int:
        return await documents_in(self.ledger, table)

    def processor_s(self) -> float:
        """Of the nodes, their workers, and the programs beside them."""
        beside = (processes.tree_processor_s(each.pid) for each in self._beside if each.poll() is None)
        return sum(each.processor_s() for each in self.nodes) + sum(beside)

    async def timed(self, *arguments: object) -> float:
        """Run a command of `stele` once the nodes are idle. Returns its seconds, or raises CommandFailed."""
        await rest([self])
        leader = (await self.by_role())[0]
        began_s = perf_counter()
        await leader.stele(*arguments)
        return perf_counter() - began_s

    @contextmanager
    def beside(
        self, log: Path, *arguments: object, code: Code | None = None, **variables: str
    ) -> Iterator[Popen[bytes]]:
        """Run a command of `stele` meanwhile. `variables` are added to its environment."""
        first, endpoints = self.nodes[0], ",".join(each.http.url for each in self.nodes)
        environment = first.environment(code or first.code) | {
            "STELE_ENDPOINTS": endpoints,
            "STELE_STATE_DIR": str(log.with_suffix(".state")),
        }
        log.unlink(missing_ok=True)
        command = [sys.executable, "-P", "-m", "stele.cli", *map(str, arguments)]
        self._beside.append(process := processes.start(command, log, environment=environment | variables))
        try:
            yield process
        finally:
            self._beside.remove(process)
            processes.stop([process])

    async def until_printed(self, process: Popen[bytes], log: Path, pattern: str) -> re.Match[str]:
        """Wait until a program `beside` the cluster prints a regular expression. Raises BenchmarkError."""
        found: list[re.Match[str]] = []

        async def has_printed() -> bool:
            printed = await asyncio.to_thread(log.read_text)
            found.extend(re.finditer(pattern, printed))
            if not found and process.poll() is not None:
                raise BenchmarkError(f"a command has ended: {printed[-1000:]}")
            return bool(found)

        await until(has_printed, f"{pattern!r} in {log}", self.wait_s)
        return found[0]

    @asynccontextmanager
    async def gateway(self, kind: str, *arguments: str, code: Code | None = None) -> AsyncIterator[str]:
        """Run `stele gateway` meanwhile, and yield its HOST:PORT."""
        log, listen = self.folder / f"{kind}.log", ("--listen", "127.0.0.1:0")
        with self.beside(log, "gateway", kind, *arguments, *listen, code=code) as process:
            yield (await self.until_printed(process, log, r"listening on (\S+)\n"))[1]


@asynccontextmanager
async def of_nodes(folder: Path, nodes: list[Node], wait_s: float) -> AsyncIterator[Cluster]:
    """A cluster whose nodes do not run yet. Leaving the context kills them."""
    with ExitStack() as stack:
        first, *_ = (stack.enter_context(each).http for each in nodes)
        endpoints = [each.http.url for each in nodes]
        async with Client(endpoints, token=first.token, tls=first.tls) as client:
            yield Cluster(folder, nodes, client, wait_s)


async def new_nodes(
    code: Code,
    folder: Path,
    count: int = NODES,
    *,
    guards: Guards = "none",
    port: int | None = None,
    clock: Mapping[str, str] | None = None,
) -> list[Node]:
    """The nodes of a new cluster. Their certificates are valid from the time of `clock` on.

    Raises BenchmarkError if `folder` has a cluster.
    """
    files = folder / "init"
    if files.exists():
        raise BenchmarkError(f"{folder} has the cluster of an earlier run: give --data an empty folder")
    await init(code, files, range(count), clock=clock)
    token = None if guards == "none" else (files / "admin.token").read_text().strip()
    return [SecuredNode(code, files, each, token, port, https=guards == "all") for each in range(count)]


@asynccontextmanager
async def started(
    code: Code, folder: Path, count: int = NODES, *, guards: Guards = "none"
) -> AsyncIterator[Cluster]:
    """A new, running cluster with the empty table of `bench.common.documents`."""
    nodes = await new_nodes(code, folder, count, guards=guards)
    async with of_nodes(folder, nodes, limits.WAIT_S) as cluster:
        await cluster.start(*nodes)
        await cluster.client.create_ledger(LEDGER)
        await cluster.ledger.create_table(TABLE)
        yield cluster


async def metric(node: Node, name: str) -> float:
    """The value of a metric without labels. Raises BenchmarkError and OSError."""
    status, body = await node.get("/metrics")
    for line in body.decode().splitlines():
        if line.startswith(f"{name} "):
            return float(line.split()[1])
    raise BenchmarkError(f"node {node.id} does not report {name} (status {status})")
