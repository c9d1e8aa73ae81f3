"""Faults of disks: full, failing, slow, hung, wiped, and rotten."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Sequence
from pathlib import Path

from chaos import limits
from chaos.checkers.anomaly import Anomaly
from chaos.faults.fault import PromiseBroken, took_effect
from chaos.faults.probe import write_probe
from chaos.lab.cluster import Cluster
from chaos.lab.disk import Disk, DiskMode
from chaos.lab.node import Node
from node.cli.repairing import FORCED_SEARCH_S, diagnose
from node.limits import DISK_EXIT_CODE
from storage.database.engine import MAP_FAMILY
from storage.errors import StorageError

_SLOW_S = 0.02
_EXIT_S = 2.0
"""How long a node that has decided to stop may still seem to run."""
_CATCH_PERIOD_S = 0.002
_MAP_TABLES = "tables of the state maps"
_FILES = ("*.sst", _MAP_TABLES, "*.log", "MANIFEST-*")
"""RocksDB's tables, write-ahead logs and manifests; a bit flips in a file of a random kind."""


class FailingDisk:
    """The disk of a running node fails in one way; heal mends it and restarts the node if it stopped.

    After a failed write or sync, a node must stop, because the state of its disk is unknown. Its exit status
    must say that it was the disk; otherwise there is no evidence.
    """

    def __init__(self, node: Node, disk: Disk, mode: DiskMode) -> None:
        self.kind = f"disk {mode}"
        self.targets = (node.id,)
        self._node = node
        self._disk = disk
        self._mode: DiskMode = mode

    async def inject(self) -> None:
        self._disk.set(self._mode, delay_s=_SLOW_S)
        await took_effect(self._hit)

    async def _hit(self) -> bool:
        return self._disk.hits > 0

    async def heal(self) -> str:
        hits = self._disk.hits
        if hits and self._mode != "slow":
            await self._node.ended_within(limits.FAIL_STOP_S)
        status = self._node.exit_code
        self._disk.set("none")
        await self._node.start()
        if not hits:
            return ""
        if self._mode == "slow":
            return f"{hits} calls delayed by {_SLOW_S * 1e3:.0f} ms"
        if status != DISK_EXIT_CODE:
            return ""
        return f"{hits} calls failed, and the node stopped itself for its disk"


class HungDisk:
    """No sync of a node returns. The other nodes must accept writes; the node may stop itself."""

    kind = "disk sync hangs"

    def __init__(self, cluster: Cluster, node: Node, disk: Disk) -> None:
        self.targets = (node.id,)
        self._cluster = cluster
        self._node = node
        self._disk = disk

    async def inject(self) -> None:
        await self._cluster.until_whole()
        self._disk.set("sync hangs")
        await took_effect(self._others_write_during_hang)

    async def _others_write_during_hang(self) -> bool:
        hangs = self._disk.hits > 0
        others = [node for node in self._cluster.nodes.values() if node is not self._node]
        await write_probe(self._cluster, others)
        return hangs

    async def heal(self) -> str:
        hits = self._disk.hits
        self._disk.set("none")
        await self._node.ended_within(_EXIT_S)
        await took_effect(self._is_back_or_ended)
        status, ending = self._node.exit_code, self._node.ending
        await self._node.start()
        if status not in (None, DISK_EXIT_CODE):
            raise PromiseBroken(Anomaly("a hung disk is reported as a failed disk", ending))
        conduct = "continued afterwards" if status is None else "stopped itself for its disk"
        return f"{hits} syncs hung, the others accepted writes, and the node {conduct}" if hits else ""

    async def _is_back_or_ended(self) -> bool:
        return self._node.pid is None or await self._cluster.whole()


class PowerLoss:
    """Kills nodes and discards all data that their disks had not synced."""

    kind = "power loss"

    def __init__(self, nodes: Sequence[Node], rng: random.Random, kind: str = kind) -> None:
        self._rng = rng
        self.kind = kind
        self.targets = tuple(node.id for node in nodes)
        self._nodes = nodes
        self._lost_bytes = 0
        self._killed: list[str] = []

    async def inject(self) -> None:
        struck = [node for node in self._nodes if node.pid is not None]
        self._killed = [node.id for node in struck]
        # Cut the disks first: what a process writes without power must not count.
        await asyncio.gather(
            *(asyncio.to_thread(node.image.cut) for node in struck if node.image is not None)
        )
        await asyncio.gather(*(node.kill() for node in struck))
        for node in struck:
            self._lost_bytes += await node.lose_power(self._rng)

    async def heal(self) -> str:
        for node in self._nodes:
            await node.start()
        if not self._killed:
            return ""
        real = self._nodes[0].image is not None
        how = "their file systems cut off and mounted again" if real else "their files cut"
        lost = f"{self._lost_bytes:,} bytes that were not synced are gone"
        return f"killed {', '.join(self._killed)}, {how}; {lost}"


class TornWrite:
    """A node dies in the middle of a write: what it wrote since the last sync ends anywhere.

    The rest is not filled with zeros: file systems that keep the order of writes do not do that, and RocksDB
    does not open such a log (docs/internals/storage.md). It would be corruption, like a flipped bit.
    """

    kind = "torn write"

    def __init__(self, node: Node, disk: Disk, rng: random.Random) -> None:
        self.targets = (node.id,)
        self._node = node
        self._disk = disk
        self._rng = rng
        self._torn = ""

    async def inject(self) -> None:
        # Unsynced data of an earlier crash must not be taken for a write in progress.
        await took_effect(self._node.serves)
        # With slow syncs, there is time to catch the node before one.
        self._disk.set("slow", delay_s=_SLOW_S)
        deadline_s = time.monotonic() + limits.EFFECT_TIMEOUT_S
        caught = False
        while not caught and time.monotonic() < deadline_s:
            await asyncio.sleep(_CATCH_PERIOD_S)
            caught = self._caught()
        self._disk.set("none")
        if not caught:
            return
        await self._node.kill()
        self._torn = await asyncio.to_thread(self._disk.tear, self._rng)

    def _caught(self) -> bool:
        """Pauses the process if it has unsynced writes; returns whether they are still unsynced."""
        if not self._disk.unsynced("*.log") or not self._node.pause():
            return False
        if self._disk.unsynced("*.log"):
            return True
        self._node.resume()
        return False

    async def heal(self) -> str:
        await self._node.start()
        return f"killed in the middle of a write: {self._torn}" if self._torn else ""


class WipedDisk:
    """A node dies and gets an empty disk. It must rejoin, and its earlier promises must not count."""

    kind = "disk wiped"

    def __init__(self, cluster: Cluster, node: Node) -> None:
        self.targets = (node.id,)
        self._cluster = cluster
        self._node = node
        self._wiped = False

    async def inject(self) -> None:
        # A majority need not survive two lost disks at once.
        await self._cluster.until_whole()
        await self._node.kill()
        await self._node.wipe()
        self._wiped = True

    async def heal(self) -> str:
        await self._node.start()
        if not self._wiped:
            return ""
        await self._cluster.until_whole()
        return "an empty directory, and a voter with the whole log again"


class BitFlip:
    """A bit flips in a stopped node's files. The node must report it or not serve it; it is repaired."""

    kind = "bit flip"

    def __init__(self, cluster: Cluster, node: Node, rng: random.Random) -> None:
        self.targets = (node.id,)
        self._cluster = cluster
        self._node = node
        self._rng = rng
        self._where = ""
        self._found = ""
        self._served = False

    async def inject(self) -> None:
        await self._cluster.until_whole()
        kinds = self._rng.sample(_FILES, len(_FILES))
        # In a short run, only a clean stop is sure to flush the state maps.
        await (self._node.terminate() if kinds[0] == _MAP_TABLES else self._node.kill())
        files = next(found for each in kinds if (found := _files_of(self._node.place.data, each)))
        self._where = flip_a_bit(self._rng.choice(files), self._rng)
        self._found = await asyncio.to_thread(_fsck_of, self._node.place.data)
        await self._node.start()
        await took_effect(self._decided)

    async def _decided(self) -> bool:
        """Whether the node has either started to serve or ended."""
        self._served = await self._node.serves()
        return self._served or self._node.pid is None

    async def heal(self) -> str:
        if not self._where:
            await self._node.start()
            return ""
        found = f"fsck: {self._found}; the node {self._conduct()}"
        await self._node.kill()
        # Force the repair, because fsck finds nothing if the bit is in unused bytes.
        await self._cluster.repair(self._node, force=True)
        return f"{self._where}: {found}; repaired and back"

    def _conduct(self) -> str:
        ended = self._node.pid is None
        if self._served:
            return "started, and ended when it came upon it" if ended else "started"
        return "refused to start" if ended else "was still starting"


def _files_of(data: Path, kind: str) -> list[Path]:
    """The files of one of `_FILES` that are not empty."""
    if kind == _MAP_TABLES:
        # A table file's properties name its column family.
        name = f"name{MAP_FAMILY}".encode()
        return [each for each in _files_of(data, "*.sst") if name in each.read_bytes()]
    return [each for each in sorted(data.rglob(kind)) if each.stat().st_size]


def flip_a_bit(path: Path, rng: random.Random) -> str:
    """Flips one bit of a file that is not empty, and says which."""
    at, bit = rng.randrange(path.stat().st_size), rng.randrange(8)
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ (1 << bit)]))
    return f"bit {bit} of byte {at:,} of {path.name}"


def _fsck_of(data: Path) -> str:
    try:
        return diagnose(data, FORCED_SEARCH_S).text
    except StorageError as error:
        return f"it cannot be opened: {error}"
