"""The phases in which a member joins or returns. Its time counts from the start of its process."""

import asyncio
import shutil
from statistics import median
from time import perf_counter

from bench import limits
from bench.common.cluster import Cluster, metric, until
from bench.common.connection import BenchmarkError
from bench.common.nodes import Node
from bench.maintenance.figures import Row, back_note
from bench.maintenance.filling import LOADED, add_documents
from bench.maintenance.session import Session
from bench.maintenance.upkeep import erase_one, until_complete


async def restart(session: Session, cluster: Cluster, row: Row) -> None:
    times_s = []
    async with session.writing(cluster, row):
        for node in reversed(await cluster.by_role()):
            await cluster.stop(node)
            began_s = perf_counter()
            await cluster.start(node)
            times_s.append(perf_counter() - began_s)
    session.restart_s = median(times_s)
    row.notes.append(f"back after {', '.join(f'{each:.1f}' for each in times_s)} s")


async def new_member(session: Session, cluster: Cluster, row: Row) -> None:
    first, name = cluster.nodes[0], f"n{len(cluster.nodes)}"
    with Node(first.code, cluster.folder / name, first.log_key_file, name) as new:
        async with session.writing(cluster, row):
            began_s = perf_counter()
            await cluster.join(new)
            session.new_member_s = perf_counter() - began_s
        row.notes += [f"a voter after {session.new_member_s:.1f} s", f"snapshots: {new.snapshots()}"]
        await cluster.client.remove_member(name)
        cluster.nodes.remove(new)
    shutil.rmtree(new.data)


async def away(session: Session, cluster: Cluster, row: Row) -> None:
    follower = (await cluster.by_role())[-1]
    await cluster.stop(follower)
    await _return(session, cluster, row, follower, session.restart_s, "a plain restart")


async def away_beyond_log(session: Session, cluster: Cluster, row: Row) -> None:
    """A bulk load outgrows the log before the writer begins, so that the row does not measure the load."""
    leader, *_, follower = await cluster.by_role()
    await cluster.stop(follower)
    last_index, before = await metric(leader, "stele_raft_last_index"), follower.snapshots()

    async def is_outgrown() -> bool:
        await add_documents(cluster, LOADED, limits.MAINTENANCE_OUTGROW_DOCUMENTS)
        return await metric(leader, "stele_raft_first_index") > last_index + 1

    await until(is_outgrown, "the leader to compact its log", cluster.wait_s)
    row.notes.append(f"missed a load of {await cluster.documents(LOADED):,} documents")
    await _return(session, cluster, row, follower, session.new_member_s, "a new member's time")
    if follower.snapshots() == before:
        raise BenchmarkError(f"the log of {follower.id} shows no snapshot")


async def _return(
    session: Session, cluster: Cluster, row: Row, follower: Node, reference_s: float | None, reference: str
) -> None:
    """Start a stopped follower after its absence, and erase documents until it is back."""

    async def come_back() -> float:
        await asyncio.sleep(session.plan.away_s)
        began_s = perf_counter()
        await cluster.start(follower)
        return perf_counter() - began_s

    erasures, before = [], follower.snapshots()
    period_s = session.plan.away_s / limits.MAINTENANCE_ERASURES_AN_ABSENCE
    async with session.writing(cluster, row):
        returning = asyncio.create_task(come_back())
        try:
            while not returning.done():
                erasures.append(await erase_one(session, cluster))
                await asyncio.wait([returning], timeout=period_s)
            row.notes.append(back_note(returning.result(), reference_s, reference))
        finally:
            returning.cancel()
            row.notes += [f"snapshots: {follower.snapshots() - before}", f"erasures: {len(erasures)}"]
    for seq in erasures:
        await until_complete(cluster, seq)
