"""The phases in which all members stay. Each raises BenchmarkError unless its work has happened."""

import asyncio
import shutil
from time import perf_counter

from bench import limits
from bench.common.cluster import Cluster, until
from bench.common.connection import BenchmarkError
from bench.maintenance.figures import Row
from bench.maintenance.filling import DISTINCT_FIELD, FILLED, LOADED, add_documents
from bench.maintenance.session import Session

_INDEX = "by_note"


async def quiet(session: Session, cluster: Cluster, row: Row) -> None:
    async with session.writing(cluster, row):
        await asyncio.sleep(session.plan.seconds)


async def load(session: Session, cluster: Cluster, row: Row) -> None:
    async def documents_per_s() -> float:
        documents, elapsed_s = 0, 0.0
        stream_documents = min(session.plan.documents, limits.MAINTENANCE_STREAM_DOCUMENTS)
        while elapsed_s < session.plan.seconds:
            loaded = await add_documents(cluster, LOADED, stream_documents)
            documents += loaded.documents
            elapsed_s += loaded.elapsed_s
        return documents / elapsed_s

    alone_per_s = await documents_per_s()
    await cluster.rest()
    async with session.writing(cluster, row):
        per_s = await documents_per_s()
    row.notes.append(f"{per_s:,.0f} documents/s, {per_s / alone_per_s:.2f} of {alone_per_s:,.0f} alone")


async def backup(session: Session, cluster: Cluster, row: Row) -> None:
    destination, node = cluster.folder / "backup", cluster.nodes[0]
    destination.mkdir()
    async with session.writing(cluster, row):
        await node.stele("backup", "create", destination)
    await node.command("stele.cli", "backup", "verify", destination)
    size_bytes = sum(each.stat().st_size for each in destination.rglob("*") if each.is_file())
    if not size_bytes:
        raise BenchmarkError("the backup is empty")
    row.notes.append(f"{size_bytes / 1e6:,.0f} MB, verified")
    shutil.rmtree(destination)


async def erasure(session: Session, cluster: Cluster, row: Row) -> None:
    async with session.writing(cluster, row):
        await until_complete(cluster, await erase_one(session, cluster))
    row.notes.append("complete on all nodes")


async def erase_one(session: Session, cluster: Cluster) -> int:
    """Returns the block of the erasure."""
    return (await cluster.ledger.erase(FILLED, next(session.keys_to_erase), "all", reason="bench")).seq


async def until_complete(cluster: Cluster, seq: int) -> None:
    async def is_complete() -> bool:
        return (await cluster.ledger.erasure(seq)).complete

    await until(is_complete, f"the erasure in block {seq} to complete", cluster.wait_s)


async def index(session: Session, cluster: Cluster, row: Row) -> None:
    async with session.writing(cluster, row):
        deadline_s = perf_counter() + 2 * session.plan.seconds
        built = await cluster.ledger.create_index(FILLED, _INDEX, [DISTINCT_FIELD])
        while built.state == "building" and perf_counter() < deadline_s:
            await asyncio.sleep(limits.REST_PERIOD_S)
            built = await cluster.ledger.index(FILLED, _INDEX)
    if built.state == "failed" or not built.documents_done:
        raise BenchmarkError(f"the index was not built: {built}")
    row.notes.append(f"{built.documents_done:,} of {built.documents_total:,} documents indexed")
    await cluster.ledger.drop_index(FILLED, _INDEX)


async def expiry(session: Session, cluster: Cluster, row: Row) -> None:
    """Expiry continues afterwards, so this phase must be the last."""
    # For the nodes, the two days since the fill may look like a step of the clock.
    await cluster.nodes[0].stele("retention", "resume")
    before = left = await cluster.documents(FILLED)
    async with session.writing(cluster, row):
        deadline_s = perf_counter() + 2 * session.plan.seconds
        await cluster.ledger.set_retention(FILLED, keep_days=0, erase_after_days=1)
        while left and perf_counter() < deadline_s:
            await asyncio.sleep(limits.REST_PERIOD_S)
            left = await cluster.documents(FILLED)
    if left == before:
        raise BenchmarkError("no document has expired")
    row.notes.append(f"{before - left:,} of {before:,} documents expired")
