"""Measures disk space per document, by kind of row, with real documents and random keys in one store."""

import json
import shutil
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import TypeVar

from bench import limits
from bench.common.flights import COUNT, flights
from bench.common.payments import Payment
from bench.common.report import Report, head, row
from bench.writes.store_load import Load
from stele.rules.declaration import Field
from storage import keys
from storage.database.engine import Engine
from storage.limits import SEAL_KEYS
from storage.store import Store

_KINDS = {
    b"D": "documents, with all revisions",
    b"B": "blocks",
    keys.STATE_NODES: "state map",
    b"T": "tree of the journal",
    b"C": "newest versions",
    b"I": "idempotency keys",
    b"X": "transaction ids",
}
_INDEX_KINDS = {
    b"P": "in addition, for an index of two fields",
    b"p": "in addition, if that index is provable",
}
_ROWS_A_BATCH = 1_000

_T = TypeVar("_T")


def run(documents: int, folder: Path, report: Report) -> None:
    """Measure bytes per document after full compaction, for bulk loads and for single puts of the SDK."""
    documents = min(documents, COUNT)
    payload = sum(len(each) for _, each in _documents(documents)) / documents
    loaded = _measure(documents, folder / "bulk", limits.DISK_CHUNK_DOCUMENTS)
    put = _measure(documents, folder / "put", 1)
    report(head("bytes a document", "bulk load", "single put"))
    for kind, name in _KINDS.items():
        report(row(name, round(loaded[kind]), round(put[kind])))
    report(row("all", *(round(sum(each[kind] for kind in _KINDS)) for each in (loaded, put))))
    for kind, name in _INDEX_KINDS.items():
        report(row(name, round(loaded[kind]), round(put[kind])))
    report(row("the document itself, as JSON", round(payload), round(payload)))


def _key(number: int) -> str:
    """A random UUID, which takes more space than an ascending key."""
    return Payment.of(number).key


def _documents(count: int) -> Iterator[tuple[str, bytes]]:
    for number, flight in zip(range(count), flights(), strict=False):
        yield _key(number), json.dumps(flight, separators=(",", ":"), sort_keys=True).encode()


def _batches(items: Iterator[_T], size: int) -> Iterator[list[_T]]:
    while some := list(islice(items, size)):
        yield some


def _measure(documents: int, path: Path, chunk: int) -> dict[bytes, float]:
    """Bytes per document for each kind of row, with ``chunk`` documents per transaction."""
    store = Store.open(path)
    load = Load(store)
    load.begin()
    load.create_index((Field("STRING", "tailnum"), Field("STRING", "time_hour")), Field("INT", "distance"))
    unsealed = 0
    for some in _batches(_documents(documents), chunk):
        load.write(some, as_request=chunk == 1)
        unsealed += len(some)
        if unsealed >= SEAL_KEYS:
            load.seal()
            unsealed = 0
    if unsealed:
        load.seal()
    kinds = _KINDS | _INDEX_KINDS
    sizes = {kind: _size_bytes(store.engine, kind, path / "rows") / documents for kind in kinds}
    store.close()
    shutil.rmtree(path)
    return sizes


def _size_bytes(source: Engine, kind: bytes, path: Path) -> int:
    """Size of the files of a new database with only this kind of row."""
    alone = Engine(path)
    for some in _batches(source.scan(kind, keys.end_of(kind)), _ROWS_A_BATCH):
        batch = alone.batch()
        for key, value in some:
            batch.put(key, value)
        alone.write(batch)
    alone.flush()
    alone.compact(keys.EVERYTHING)
    alone.close()
    size_bytes = sum(file.stat().st_size for file in path.glob("*.sst"))
    shutil.rmtree(path)
    return size_bytes
