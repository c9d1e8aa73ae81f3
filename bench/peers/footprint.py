"""Measures the memory and disk of each peer's largest node, and a follower's restart after a kill."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from time import monotonic

from bench import limits
from bench.common import processes
from bench.common.connection import BenchmarkError
from bench.common.report import comparison, comparison_head
from bench.common.rounds import came_to_rest, take_turns
from bench.common.stores import size_bytes
from bench.peers.peer import Peer

WriteNew = Callable[[Peer], Awaitable[int]]
"""Writes a document that the peer does not have yet, and returns its number."""
_POLL_S = 0.05


async def table(peers: Sequence[Peer], rounds: int, write_new: WriteNew) -> list[str]:
    """The lines of a table. Ratios compare the first peer with each other peer."""

    async def restart(peer: Peer) -> float:
        await came_to_rest(peers, limits.REST_TIMEOUT_S)
        return await restart_s(peer, write_new)

    await came_to_rest(peers, limits.REST_TIMEOUT_S)
    memory = [[processes.memory_bytes(pid) for pid in peer.pids()] for peer in peers]
    return [
        comparison_head("the largest node", [peer.name for peer in peers]),
        comparison("memory, MB", [[max(now for now, _ in nodes) / 1e6] for nodes in memory]),
        comparison("peak memory, MB", [[max(peak for _, peak in nodes) / 1e6] for nodes in memory]),
        comparison("disk, MB", [[max(map(size_bytes, peer.data_folders())) / 1e6] for peer in peers]),
        comparison("restart after a kill, s", await take_turns(peers, rounds, restart)),
    ]


async def restart_s(peer: Peer, write_new: WriteNew) -> float:
    """The time from a follower's kill until it serves a document that was written after the kill."""
    began_s = monotonic()
    member = await peer.restart_follower()
    number = await write_new(peer)
    while monotonic() - began_s < limits.WAIT_S:
        with suppress(OSError, BenchmarkError):  # The node is starting.
            if await peer.has_applied(member, number):
                return monotonic() - began_s
        await asyncio.sleep(_POLL_S)
    raise BenchmarkError(f"the killed follower of {peer.name} did not come back")
