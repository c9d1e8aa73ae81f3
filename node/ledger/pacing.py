"""Gives small writes priority over the chunks of files.

The log is applied in order, so a write waits for every chunk that was proposed before it. While clients send
single writes, chunks are therefore proposed one at a time, with a pause after each.
"""

from __future__ import annotations

import asyncio

from node.ledger.committer import GROUP_SIZE_BYTES_MAX, Committer
from storage.commands import Command
from storage.outcomes import Outcome

RECENT_S = 1.0
"""Chunks are paced for this long after a single write."""

PAUSE_SHARE = 0.5
PAUSE_S_MAX = 0.05
"""The pause after a chunk, as a share of the time that its commit took."""


class Pacer:
    """Commits chunks on the leader. Belongs to one event loop."""

    def __init__(self, committer: Committer) -> None:
        self._committer = committer
        self._turn = asyncio.Lock()
        self._paused_until_s = 0.0

    async def commit(self, command: Command, size_bytes: int) -> Outcome:
        """Commit a chunk of this size. Raises as `Committer.submit_patiently` and its future do."""
        committer, clock = self._committer, asyncio.get_running_loop().time
        if size_bytes <= GROUP_SIZE_BYTES_MAX or clock() > committer.single_queued_s + RECENT_S:
            return await (await committer.submit_patiently(command))
        async with self._turn:
            await asyncio.sleep(self._paused_until_s - clock())
            started_s = clock()
            outcome = await (await committer.submit_patiently(command))
            self._paused_until_s = clock() + min((clock() - started_s) * PAUSE_SHARE, PAUSE_S_MAX)
            return outcome
