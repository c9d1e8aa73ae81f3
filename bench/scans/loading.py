"""Loads the events into a store.

A store is loaded in a scratch folder, and renamed at the end, so a kept store is always complete.
"""

import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from time import perf_counter

import msgspec

from bench.common.nodes import Node
from bench.common.stores import Store, new_log_key, size_bytes, sync
from bench.scans.events import DEFINITIONS, LEDGER, TABLE, Event, events, old_count
from bench.scans.figures import Figures
from stele.client import Ledger

_LOAD = "load.json"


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
            figures.add(system, "load: memory of the node, MB", self.memory_bytes / 1e6)


async def load_events(store: Store, count: int) -> None:
    """Raises BenchmarkError if an event is refused."""
    loading = Path(tempfile.mkdtemp(dir=store.scratch))
    with Node(store.code, loading, new_log_key(loading)) as node:
        await node.start()
        async with node.client() as client:
            await client.create_ledger(LEDGER)
            ledger, stream = client.ledger(LEDGER), events(count)
            for statement in DEFINITIONS:
                await ledger.query(statement)
            began_s, before_s = perf_counter(), node.processor_s()
            await _write_events(ledger, islice(stream, old_count(count)))
            old_seq = (await ledger.info()).size - 1
            await _write_events(ledger, stream)
            elapsed_s = perf_counter() - began_s
        await node.settle()
        processor_s, memory_bytes = node.processor_s() - before_s, node.memory_bytes()
        node.stop()
    disk_bytes = size_bytes(node.data)
    Load(count, elapsed_s, processor_s, disk_bytes, memory_bytes, old_seq).keep(loading, store.folder)


async def _write_events(ledger: Ledger, some: Iterator[Event]) -> None:
    lines = (f'{{"key":"{each.key}","data":{each.document()}}}'.encode() for each in some)
    await ledger.bulk(lines, table=TABLE)
