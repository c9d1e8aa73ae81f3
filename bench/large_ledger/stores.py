"""Loads the events into a store, keeps it, and starts nodes on copies of it.

A store is loaded in a scratch folder, and renamed at the end, so a kept store is always complete.
"""

import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from time import perf_counter

import msgspec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from bench.connection import BenchmarkError
from bench.large_ledger.events import DEFINITIONS, LEDGER, TABLE, Event, events, old_count
from bench.large_ledger.figures import LOAD_MEMORY, Figures
from bench.large_ledger.nodes import Code, Node
from stele.client import Ledger
from stele.key_files.private_keys import encode_private_key

LOG_KEY, _LOAD = "log-key.pem", "load.json"


class Load(msgspec.Struct):
    """What a load has cost. `processor_s` is the server's, and includes the compactions afterwards."""

    events: int
    elapsed_s: float
    processor_s: float
    disk_bytes: int
    memory_bytes: int = 0
    old_seq: int = 0
    at: datetime = msgspec.field(default_factory=lambda: datetime.now(UTC))

    @classmethod
    def of(cls, store: Path) -> "Load":
        return msgspec.json.decode((store / _LOAD).read_bytes(), type=cls)

    def keep(self, loaded: Path, store: Path) -> None:
        """Make the folder of a stopped server the kept store."""
        (loaded / _LOAD).write_bytes(msgspec.json.encode(self))
        sync(loaded)
        loaded.rename(store)

    def report(self, system: str, figures: Figures) -> None:
        figures.add(system, "load, s", self.elapsed_s, f"loaded at {self.at:%Y-%m-%d %H:%M} UTC")
        figures.add(system, "load, processor s", self.processor_s)
        figures.add(system, "size on disk, MB", self.disk_bytes / 1e6)
        if self.memory_bytes:
            figures.add(system, LOAD_MEMORY, self.memory_bytes / 1e6)


@dataclass(frozen=True)
class Store:
    """The kept store of one commit. `scratch` is on the same file system as `folder`."""

    code: Code
    folder: Path
    scratch: Path

    async def load(self, count: int) -> None:
        """Raises BenchmarkError if an event is refused."""
        loading = Path(tempfile.mkdtemp(dir=self.scratch))
        with Node(self.code, loading, new_log_key(loading)) as node:
            await node.start()
            async with node.client() as client:
                await client.create_ledger(LEDGER)
                ledger, stream = client.ledger(LEDGER), events(count)
                for statement in DEFINITIONS:
                    await ledger.query(statement)
                began_s, before_s = perf_counter(), node.processor_s()
                await write_events(ledger, islice(stream, old_count(count)))
                old_seq = (await ledger.info()).size - 1
                await write_events(ledger, stream)
                elapsed_s = perf_counter() - began_s
            await node.settle()
            processor_s, memory_bytes = node.processor_s() - before_s, node.memory_bytes()
            node.stop()
        disk_bytes = size_bytes(node.data)
        Load(count, elapsed_s, processor_s, disk_bytes, memory_bytes, old_seq).keep(loading, self.folder)

    @asynccontextmanager
    async def node(self, **settings: object) -> AsyncIterator[Node]:
        """A running node on a copy. Hard links would not do: a node clears no erasure from shared files."""
        with (
            tempfile.TemporaryDirectory(dir=self.scratch) as folder,
            Node(self.code, Path(folder), self.folder / LOG_KEY) as node,
        ):
            shutil.copytree(self.folder / "data", node.data)
            sync(node.data)
            await node.start(clock=None, **settings)
            yield node


def new_log_key(folder: Path) -> Path:
    file = folder / LOG_KEY
    file.touch(0o600)
    file.write_bytes(encode_private_key(Ed25519PrivateKey.generate()))
    return file


def sync(folder: Path) -> None:
    """Write all files to the disk, so that the kernel does not do it during a measurement."""
    for path in _files(folder):
        with path.open("rb") as file:
            os.fsync(file.fileno())


def size_bytes(folder: Path) -> int:
    return sum(each.stat().st_size for each in _files(folder))


def _files(folder: Path) -> Iterator[Path]:
    return (each for each in folder.rglob("*") if each.is_file())


async def write_events(ledger: Ledger, some: Iterator[Event]) -> None:
    lines = (f'{{"key":"{each.key}","data":{each.document()}}}'.encode() for each in some)
    loaded = await ledger.bulk(lines, table=TABLE)
    if loaded.refused:
        raise BenchmarkError(f"{loaded.refused} events were refused: {loaded.refusals[0]}")
