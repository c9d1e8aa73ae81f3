"""Measures the memory and disk of each peer's largest node, and a follower's restart after a kill."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from statistics import median
from time import monotonic

from bench import limits, processes, throughput
from bench.connection import BenchmarkError
from bench.large_ledger.stores import size_bytes
from bench.peer import Peer

WriteNew = Callable[[Peer], Awaitable[int]]
"""Writes a document that the peer does not have yet, and returns its number."""
_POLL_S = 0.05


async def table(peers: Sequence[Peer], rounds: int, write_new: WriteNew) -> list[str]:
    """The lines of a table. Ratios compare the first peer with each other peer."""
    await throughput.came_to_rest(peers, limits.FOOTPRINT_REST_S)
    memory = [[processes.memory_bytes(pid) for pid in peer.pids()] for peer in peers]
    rows = {
        "memory, MB": [max(now for now, _ in nodes) / 1e6 for nodes in memory],
        "peak memory, MB": [max(peak for _, peak in nodes) / 1e6 for nodes in memory],
        "disk, MB": [max(map(size_bytes, peer.data_folders())) / 1e6 for peer in peers],
    }
    restarts_s: dict[Peer, list[float]] = {peer: [] for peer in peers}
    for peer in throughput.in_turns(peers, rounds):
        await throughput.came_to_rest(peers, limits.FOOTPRINT_REST_S)
        restarts_s[peer].append(await restart_s(peer, write_new))
    rows["restart after a kill, s"] = [median(each) for each in restarts_s.values()]
    columns = [*(peer.name for peer in peers), *(f"ratio to {peer.name}" for peer in peers[1:])]
    head = [f"| one node | {' | '.join(columns)} |", f"|:--|{'--:|' * len(columns)}"]
    return [*head, *(_line(name, values) for name, values in rows.items())]


async def restart_s(peer: Peer, write_new: WriteNew) -> float:
    """The time from a follower's kill until it serves a document that was written after the kill."""
    began_s = monotonic()
    member = await peer.restart_follower()
    number = await write_new(peer)
    while monotonic() - began_s < limits.FOOTPRINT_RESTART_TIMEOUT_S:
        with suppress(OSError, BenchmarkError):  # The node is starting.
            if await peer.has_applied(member, number):
                return monotonic() - began_s
        await asyncio.sleep(_POLL_S)
    raise BenchmarkError(f"the killed follower of {peer.name} did not come back")


def _line(name: str, values: Sequence[float]) -> str:
    cells = [*(f"{each:,.1f}" for each in values), *(f"{values[0] / each:.2f}" for each in values[1:])]
    return f"| {name} | {' | '.join(cells)} |"
