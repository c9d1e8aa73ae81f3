"""A disk loses synced data, while so many nodes lag that they form a majority with it."""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import struct
from pathlib import Path
from typing import Literal

from chaos.checkers.anomaly import Anomaly
from chaos.faults.fault import PromiseBroken, took_effect
from chaos.faults.probe import has_probe, write_probe
from chaos.lab.cluster import Cluster
from chaos.lab.commands import CommandFailed
from chaos.lab.node import Node
from node.fatal import FATAL_EXIT_CODE
from storage.database.directory import STORE, copy_store

Damage = Literal["shortened log", "shortened manifest", "older store"]

_BLOCK_SIZE_BYTES = 32 << 10
_HEADER = struct.Struct("<IHB")
"""RocksDB's log format: blocks of records, each with a checksum, a length and a type."""
_RECORDS_CUT = 3
"""A start appends about as many records, when it moves the write-ahead log into tables."""


class SyncedDataLost:
    """A bare majority acknowledges writes, and dies. One node loses data, and starts with the minority.

    If that node votes, the writes are lost. It should refuse to start, and is then repaired as in
    docs/runbooks/damage.md. It may start if it does not need the lost bytes, so only the writes are judged.
    """

    def __init__(self, cluster: Cluster, node: Node, damage: Damage, rng: random.Random) -> None:
        others = [each for each in cluster.nodes.values() if each is not node]
        self._lagging = rng.sample(others, len(others) // 2)
        self._majority = [each for each in cluster.nodes.values() if each not in self._lagging]
        self.kind = damage
        self.targets = (node.id, *(each.id for each in self._lagging))
        self._cluster = cluster
        self._node = node
        self._rng = rng
        self._store = node.place.data / STORE
        self._probe = ""
        self._lost = ""

    async def inject(self) -> None:
        await self._cluster.until_whole()
        await asyncio.gather(*(node.kill() for node in self._lagging))
        match self.kind:
            case "shortened log":
                self._lost = await self._shorten_log()
            case "shortened manifest":
                self._lost = await self._shorten_manifest()
            case "older store":
                self._lost = await self._put_back_store()
        for node in (self._node, *self._lagging):
            await node.start()
        await took_effect(self._has_refused_or_voted)

    async def _write(self) -> None:
        self._probe = await write_probe(self._cluster, self._majority)

    async def _kill_majority(self) -> None:
        await asyncio.gather(*(node.kill() for node in self._majority))

    async def _shorten_log(self) -> str:
        await took_effect(self._pause_with_log)
        await self._kill_majority()
        logs = self._logs()
        if not logs:
            return ""
        return _shorten(logs[-1], self._rng.randint(0, logs[-1].stat().st_size // 2))

    async def _pause_with_log(self) -> bool:
        """Writes, and pauses the node unless a flush has just emptied its write-ahead log."""
        await self._write()
        await self._node.pause_all_threads()
        if self._logs():
            return True
        self._node.resume()
        return False

    def _logs(self) -> list[Path]:
        return [path for path in sorted(self._store.glob("*.log")) if path.stat().st_size]

    async def _shorten_manifest(self) -> str:
        await self._write()
        await self._kill_majority()
        # After a start, only the MANIFEST's last records name the tables that have the writes.
        await self._node.start()
        await took_effect(self._has_opened)
        await self._node.kill()
        manifest = self._store / (self._store / "CURRENT").read_text().strip()
        return _shorten(manifest, _record_offsets(manifest.read_bytes())[-_RECORDS_CUT])

    async def _has_opened(self) -> bool:
        answer = await self._cluster.ask("GET", self._node, "/v1/cluster?consistency=snapshot")
        return answer is not None or self._node.pid is None

    async def _put_back_store(self) -> str:
        older = self._node.place.data.with_name("older-store")
        # A node that has acknowledged a write is not replacing its store with a snapshot.
        await self._write()
        await self._node.kill()
        await asyncio.to_thread(copy_store, self._store, older)
        try:
            await self._node.start()
            await self._write()
        except TimeoutError:
            await asyncio.to_thread(shutil.rmtree, older)
            raise
        await self._kill_majority()
        await asyncio.to_thread(shutil.rmtree, self._store)
        older.rename(self._store)
        return "an older copy replaced the store"

    async def _has_refused_or_voted(self) -> bool:
        return self._node.pid is None or bool(await self._cluster.members())

    async def heal(self) -> str:
        for node in self._cluster.nodes.values():
            if node is not self._node or not self._lost:
                await node.start()
        if not self._lost:
            return ""
        what = f"{self._node.id}: {self._lost}"
        if not await has_probe(self._cluster, self._probe):
            lost = f"{what}, and {self._probe} is gone"
            raise PromiseBroken(Anomaly("an acknowledged write is never lost", lost))
        if self._node.pid is not None:
            await self._cluster.until_whole()
            return f"{what}; it started, and no write was lost"
        if self._node.exit_code != FATAL_EXIT_CODE:
            raise PromiseBroken(Anomaly("damage is reported as damage", f"{what}; {self._node.ending}"))
        try:
            await self._cluster.repair(self._node, force=False)
        except CommandFailed as error:
            raise PromiseBroken(Anomaly("the runbook repairs a node", f"{what}; {error}")) from error
        return f"{what}; it refused to start; repaired and back"


def _shorten(path: Path, size_bytes: int) -> str:
    before_bytes = path.stat().st_size
    os.truncate(path, size_bytes)
    return f"{path.name} was cut from {before_bytes:,} to {size_bytes:,} bytes"


def _record_offsets(log: bytes) -> list[int]:
    offsets = []
    for block in range(0, len(log), _BLOCK_SIZE_BYTES):
        offset, end = block, min(block + _BLOCK_SIZE_BYTES, len(log))
        while offset + _HEADER.size <= end:
            offsets.append(offset)
            _, size_bytes, _ = _HEADER.unpack_from(log, offset)
            offset += _HEADER.size + size_bytes
    return offsets
