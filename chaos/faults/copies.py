"""Kills while a node has a temporary copy of its database, for a backup or a snapshot.

The leftovers must neither block an erasure nor keep erased contents. The trial `keeping` judges both: it
waits for its erasures, and the run then searches the whole data directories.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

import aiohttp

from chaos import limits
from chaos.lab.access import HEADERS
from chaos.lab.cluster import Cluster
from chaos.lab.node import Node
from chaos.trials.trial import nodes_at

_LEDGER = "fault-copies"
_WATCH_PERIOD_S = 0.001
_BACKUP_TRIES_MAX = 50
_SNAPSHOT_TRIES_MAX = 3
_READ_SIZE_BYTES_MAX = 4 << 20


class KillInBackup:
    """Kills a node while it checks a table of a backup, and again while it links a backup's files."""

    kind = "kill in a backup"

    def __init__(self, cluster: Cluster, node: Node) -> None:
        self.targets = (node.id,)
        self._cluster = cluster
        self._node = node
        self._left: list[str] = []

    async def inject(self) -> None:
        for pattern in ("backup/*/*.sst", "backup.tmp/*.sst"):
            await self._node.start()
            await self._cluster.until_ready(self.targets)
            for _ in range(_BACKUP_TRIES_MAX):
                if left := await _kill_at(self._node, pattern, self._back_up()):
                    self._left += left
                    break

    async def _back_up(self) -> None:
        """Reads the start of a backup. A refusal, as during the archiver's base, only costs a try."""
        timeout = aiohttp.ClientTimeout(total=limits.ADMINISTRATION_TIMEOUT_S)
        url = f"{self._node.http}/v1/backup"
        with suppress(aiohttp.ClientError, TimeoutError, asyncio.IncompleteReadError):
            async with aiohttp.request("POST", url, json={}, headers=HEADERS, timeout=timeout) as response:
                await response.content.readexactly(_READ_SIZE_BYTES_MAX)
        await asyncio.sleep(limits.POLL_S)

    async def heal(self) -> str:
        await self._node.start()
        return ", ".join(self._left)


class KillInSnapshot:
    """Wipes a follower. Kills the leader while it checks a table of the snapshot, and then the receiver."""

    kind = "kill in a snapshot"

    def __init__(self, cluster: Cluster, rng: random.Random) -> None:
        self.targets: tuple[str, ...] = ()
        self._cluster = cluster
        self._rng = rng
        self._left: list[str] = []

    async def inject(self) -> None:
        await self._cluster.until_whole()
        await self._compact_logs()
        for _ in range(_SNAPSHOT_TRIES_MAX):
            # A majority need not survive two lost disks at once.
            await self._cluster.until_whole()
            if (leader := await self._cluster.leader()) is not None:
                await self._interrupt_snapshot(leader)
            if self._left:
                return

    async def _compact_logs(self) -> None:
        """Erases a document, so that no node can catch up from the start of a log. Raises TimeoutError."""
        erasure = {"table": "t", "key": "k", "versions": "all", "reason": "a fault"}
        async with (
            nodes_at(self._cluster.endpoints, self._rng) as nodes,
            asyncio.timeout(limits.CHANGE_TIMEOUT_S),
        ):
            await nodes.create(_LEDGER, "t")
            while True:  # If the response to an erasure is lost, its repetition is refused.
                await nodes.insist("PUT", f"{_LEDGER}/tables/t/documents/k", {})
                erased = await nodes.patiently(f"{_LEDGER}/erasures", method="POST", body=erasure)
                if erased.status < 300:
                    break
                await asyncio.sleep(limits.POLL_S)
            await nodes.until(f"{_LEDGER}/erasures/{erased.body['seq']}", "complete", True)

    async def _interrupt_snapshot(self, leader: Node) -> None:
        follower = self._rng.choice([each for each in self._cluster.nodes.values() if each is not leader])
        self.targets = leader.id, follower.id
        await follower.kill()
        await follower.wipe()
        await follower.start()
        for node, pattern in ((leader, "checkpoint/*/*.sst"), (follower, "received/files/*")):
            self._left += await _kill_at(node, pattern, self._cluster.until_ready([follower.id]))
            await node.start()

    async def heal(self) -> str:
        for node_id in self.targets:
            await self._cluster.nodes[node_id].start()
        await self._cluster.until_whole()
        return ", ".join(self._left)


async def _kill_at(node: Node, pattern: str, work: Coroutine[Any, Any, None]) -> list[str]:
    """Kills a node if its data directory has a matching file before `work` ends. Returns the evidence."""

    def match() -> str:
        try:
            return next((str(each.relative_to(data)) for each in data.glob(pattern)), "")
        except FileNotFoundError:  # The node has just deleted the folder.
            return ""

    data, working = node.place.data, asyncio.create_task(work)
    try:
        while not working.done():
            if match():
                await node.pause_all_threads()  # The file may exist for only milliseconds.
                if (left := match()) and await node.kill():
                    return [f"{node.id} left {left}"]
                node.resume()
            await asyncio.sleep(_WATCH_PERIOD_S)
        working.result()
        return []
    finally:
        node.resume()
        working.cancel()
        await asyncio.wait([working])
