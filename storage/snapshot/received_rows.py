"""Compare and copy rows between this node's database and a received one."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from storage import keys
from storage.engine import Engine

_ROWS_A_BATCH = 1_000


def paired_rows(own: Engine, received: Engine, prefix: bytes) -> Iterator[tuple[bytes, bytes, bytes | None]]:
    """Each key of `own` with this prefix, with its row in `own` and that in `received`, if it has one."""
    others = received.scan(prefix, keys.end_of(prefix))
    other = next(others, None)
    for key, row in own.scan(prefix, keys.end_of(prefix)):
        while other is not None and other[0] < key:
            other = next(others, None)
        yield key, row, other[1] if other is not None and other[0] == key else None


def copy_rows(own: Engine, received: Engine, prefix: bytes) -> None:
    """Copy the rows with this prefix into `received`."""
    for found in row_batches(own, prefix):
        batch = received.batch()
        for key, value in found:
            batch.put(key, value)
        received.write(batch)


def row_batches(engine: Engine, prefix: bytes) -> Iterator[list[tuple[bytes, bytes]]]:
    """The rows with this prefix, in lists of bounded length."""
    found = engine.scan(prefix, keys.end_of(prefix))
    while batch := list(islice(found, _ROWS_A_BATCH)):
        yield batch
