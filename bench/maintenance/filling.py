"""Fills three nodes, keeps their stores, and runs clusters on copies of the stores."""

import asyncio
import json
import shutil
import tempfile
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

from bench import limits
from bench.common import bulk, processes
from bench.common.cluster import NODES, Cluster, of_nodes
from bench.common.code import Code
from bench.common.documents import DOCUMENT, LEDGER, OWN_KEY, TABLE
from bench.common.expiry import shifted_clock
from bench.common.nodes import Node
from bench.common.stores import LOG_KEY, new_log_key, sync

FILLED, LOADED, WRITTEN = TABLE, "loaded", "steady"
"""The tables of the first documents, of later bulk loads, and of single puts."""
DISTINCT_FIELD = "note"

_FIRST_PORT = "first-port"
"""The stores contain the members' addresses, so each copy needs the same ports."""


def loaded_document(key: str) -> dict[str, object]:
    return DOCUMENT | {DISTINCT_FIELD: f"second instalment of {key}"}


async def add_documents(cluster: Cluster, table: str, documents: int) -> bulk.Loaded:
    """Add new documents over one stream. Raises BenchmarkError unless all are acknowledged."""
    return await bulk.load(
        cluster.leader,
        f"/v1/ledgers/{LEDGER}/bulk?table={table}",
        documents=documents,
        first=await cluster.documents(table),
        source=bulk.copies_of(json.dumps(loaded_document(OWN_KEY)).encode()),
    )


def past_clock(scratch: Path) -> Mapping[str, str]:
    """The environment of a clock that is two days behind, so that documents can expire later."""
    return shifted_clock(scratch, -2)


async def populate(cluster: Cluster, clock: Mapping[str, str], documents: int, loaded: int = 0) -> None:
    """Start empty nodes, fill and stop them. The table LOADED gets `loaded` further documents."""
    await cluster.start(*cluster.nodes, clock=clock)
    await cluster.client.create_ledger(LEDGER)
    for table in (FILLED, LOADED, WRITTEN):
        await cluster.ledger.create_table(table)
    for first in range(0, documents, limits.MAINTENANCE_FILL_STREAM_DOCUMENTS):
        await add_documents(cluster, FILLED, min(limits.MAINTENANCE_FILL_STREAM_DOCUMENTS, documents - first))
    if loaded:
        await add_documents(cluster, LOADED, loaded)
    await cluster.until_back(*cluster.nodes)
    await cluster.rest()
    await cluster.stop(*cluster.nodes)


async def fill(code: Code, documents: int, kept: Path, scratch: Path, wait_s: float) -> None:
    """Create the folder `kept`."""
    clock = past_clock(scratch)
    folder = Path(tempfile.mkdtemp(dir=scratch))
    new_log_key(folder)
    (folder / _FIRST_PORT).write_text(str(processes.free_ports(*range(2 * NODES))))
    async with _opened(code, folder, wait_s) as cluster:
        await populate(cluster, clock, documents)
    sync(folder)
    await asyncio.to_thread(folder.rename, kept)


@asynccontextmanager
async def copied(code: Code, kept: Path, scratch: Path, wait_s: float) -> AsyncIterator[Cluster]:
    """A cluster on a copy of the kept stores. Its nodes do not run yet."""
    with tempfile.TemporaryDirectory(dir=scratch) as name:
        shutil.copytree(kept, name, dirs_exist_ok=True)
        sync(Path(name))
        async with _opened(code, Path(name), wait_s) as cluster:
            yield cluster


def _opened(code: Code, folder: Path, wait_s: float) -> AbstractAsyncContextManager[Cluster]:
    first = int((folder / _FIRST_PORT).read_text())
    nodes = [
        Node(code, folder / f"n{at}", folder / LOG_KEY, f"n{at}", (first + at, first + NODES + at))
        for at in range(NODES)
    ]
    return of_nodes(folder, nodes, wait_s)
