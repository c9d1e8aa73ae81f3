"""Fills three nodes, keeps their stores, and runs clusters on copies of the stores."""

import asyncio
import json
import shutil
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path

from bench import bulk, limits, processes
from bench.connection import Address, BenchmarkError
from bench.documents import DOCUMENT, OWN_KEY
from bench.large_ledger.nodes import Code, Node
from bench.large_ledger.stores import LOG_KEY, new_log_key, sync
from bench.stele import NODES
from chaos.lab import shim
from chaos.lab.clock import Clock
from stele.client import Client

LEDGER = "bench"
FILLED, LOADED, WRITTEN = "transfers", "loaded", "steady"
"""The tables of the first documents, of later bulk loads, and of single puts."""
DISTINCT_FIELD = "note"

_FIRST_PORT = "first-port"
"""The stores contain the members' addresses, so each copy needs the same ports."""
_AGE_S = 2 * 86_400


def loaded_document(key: str) -> dict[str, object]:
    return DOCUMENT | {DISTINCT_FIELD: f"second instalment of {key}"}


async def until(is_done: Callable[[], Awaitable[bool]], what: str, timeout_s: float) -> None:
    """Poll a condition. Raises BenchmarkError."""
    try:
        async with asyncio.timeout(timeout_s):
            while not await is_done():  # noqa: ASYNC110
                await asyncio.sleep(limits.MAINTENANCE_POLL_S)
    except TimeoutError:
        raise BenchmarkError(f"timed out waiting for {what}; --wait-s is {timeout_s:g}") from None


class Cluster:
    """The nodes, and a client for their administration. `wait_s` bounds each wait."""

    def __init__(self, folder: Path, nodes: list[Node], client: Client, wait_s: float) -> None:
        self.folder, self.nodes, self.client, self.wait_s = folder, nodes, client, wait_s
        self.ledger = client.ledger(LEDGER)
        self.settings: Mapping[str, object] = {}

    async def start(self, *nodes: Node, clock: Mapping[str, str] | None = None) -> None:
        """Start these nodes, and wait until they have caught up."""
        for node in nodes:
            node.launch(clock=clock, peers=[each.peer for each in self.nodes], **self.settings)
        await self.until_back(*nodes)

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
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.MAINTENANCE_REST_S_MAX):
                await asyncio.gather(*(each.settle() for each in self.nodes))
                return True
        return False

    async def by_role(self) -> list[Node]:
        """The nodes, with the leader first."""
        status = await self.client.cluster(consistency="strong")
        return sorted(self.nodes, key=lambda each: each.id != status.leader)

    async def leader_address(self) -> Address:
        return (await self.by_role())[0].http

    async def documents(self, table: str) -> int:
        return next(each.documents for each in (await self.ledger.usage()).tables if each.table == table)

    async def load(self, table: str, documents: int) -> bulk.Loaded:
        """Add new documents over one stream. Raises BenchmarkError unless all are acknowledged."""
        return await bulk.load(
            self.leader_address,
            f"/v1/ledgers/{LEDGER}/bulk?table={table}",
            streams=1,
            documents=documents,
            first=await self.documents(table),
            source=bulk.copies_of(json.dumps(loaded_document(OWN_KEY)).encode()),
        )


async def metric(node: Node, name: str) -> float:
    """The value of a metric without labels. Raises BenchmarkError and OSError."""
    status, body = await node.get("/metrics")
    for line in body.decode().splitlines():
        if line.startswith(f"{name} "):
            return float(line.split()[1])
    raise BenchmarkError(f"node {node.id} does not report {name} (status {status})")


def past_clock(scratch: Path) -> Mapping[str, str]:
    """The environment of a clock that is two days behind, so that documents can expire later."""
    library = shim.build(scratch)
    if library is None:
        raise BenchmarkError("the fill sets the nodes' clocks with a library, and needs gcc: install it")
    clock = Clock(library, scratch / "clock")
    clock.set(-_AGE_S)
    return clock.environment


async def populate(cluster: Cluster, clock: Mapping[str, str], documents: int, loaded: int = 0) -> None:
    """Start empty nodes, fill and stop them. The table LOADED gets `loaded` further documents."""
    await cluster.start(*cluster.nodes, clock=clock)
    await cluster.client.create_ledger(LEDGER)
    for table in (FILLED, LOADED, WRITTEN):
        await cluster.ledger.create_table(table)
    for first in range(0, documents, limits.MAINTENANCE_FILL_STREAM_DOCUMENTS):
        await cluster.load(FILLED, min(limits.MAINTENANCE_FILL_STREAM_DOCUMENTS, documents - first))
    if loaded:
        await cluster.load(LOADED, loaded)
    await cluster.until_back(*cluster.nodes)
    await cluster.rest()
    await cluster.stop(*cluster.nodes)


async def fill(code: Code, documents: int, kept: Path, scratch: Path, wait_s: float) -> None:
    """Create the folder `kept`."""
    clock = past_clock(scratch)
    folder = Path(tempfile.mkdtemp(dir=scratch))
    new_log_key(folder)
    (folder / _FIRST_PORT).write_text(str(processes.free_ports(*range(2 * NODES))))
    async with opened(code, folder, wait_s) as cluster:
        await populate(cluster, clock, documents)
    sync(folder)
    await asyncio.to_thread(folder.rename, kept)


@asynccontextmanager
async def copied(code: Code, kept: Path, scratch: Path, wait_s: float) -> AsyncIterator[Cluster]:
    """A cluster on a copy of the kept stores. Its nodes do not run yet."""
    with tempfile.TemporaryDirectory(dir=scratch) as name:
        shutil.copytree(kept, name, dirs_exist_ok=True)
        sync(Path(name))
        async with opened(code, Path(name), wait_s) as cluster:
            yield cluster


@asynccontextmanager
async def opened(code: Code, folder: Path, wait_s: float) -> AsyncIterator[Cluster]:
    """A cluster on the stores in `folder`. Its nodes do not run yet."""
    first_port = int((folder / _FIRST_PORT).read_text())
    with ExitStack() as stack:
        nodes = []
        for number in range(NODES):
            name, ports = f"n{number}", (first_port + number, first_port + NODES + number)
            nodes.append(stack.enter_context(Node(code, folder / name, folder / LOG_KEY, name, ports)))
        async with Client([each.http.url for each in nodes]) as client:
            yield Cluster(folder, nodes, client, wait_s)
