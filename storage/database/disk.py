"""Interface of the state machine to its store: ordered rows and atomic writes.

`Engine` (engine.py) is one on RocksDB; the simulation (chaos/simulation) has one that loses power.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Protocol

from storage.database.cache_sizes import CacheSizes


class Batch(Protocol):
    """Rows of one atomic write, applied in the order they came."""

    @property
    def raw(self) -> Any:
        """The storage backend's native batch object, such as a RocksDB write batch."""
        ...

    def put(self, key: bytes, value: bytes, /) -> None: ...
    def delete(self, key: bytes, /) -> None: ...
    def delete_range(self, start: bytes, end: bytes, /) -> None:
        """Deletes the rows with start <= key < end."""
        ...


class Cursor(Protocol):
    """A position among rows; both methods return the row there, or None past the end."""

    def seek(self, key: bytes, /) -> tuple[bytes, bytes] | None:
        """Goes to the first row at or after `key`."""
        ...

    def next(self) -> tuple[bytes, bytes] | None: ...


class Rows(Protocol):
    """Read access to rows. Every method raises `StorageFailed` when the disk fails."""

    def get(self, key: bytes, /) -> bytes | None: ...

    def scan(self, start: bytes, end: bytes, /) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end, in key order, as they are when the scan begins."""
        ...


class FrozenRows(Protocol):
    """A point-in-time view of the rows. Any new read invalidates a scan that is in progress."""

    def scan(self, start: bytes, end: bytes, /) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end, in key order."""
        ...

    def scan_backwards(self, start: bytes, end: bytes, /) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end, in descending key order."""
        ...

    def last(self, start: bytes, end: bytes, /) -> tuple[bytes, bytes] | None:
        """The last row with start <= key < end."""
        ...


class Disk(Rows, Protocol):
    """Read and write access. Every method raises `StorageFailed` when the disk fails."""

    @property
    def cache_sizes(self) -> CacheSizes:
        """The bounds of the caches of this disk's rows."""
        ...

    def get_many(self, wanted: list[bytes], /) -> list[bytes | None]:
        """The rows with these keys. Neighbours in the list share work if their keys are close."""
        ...

    def walk(self, start: bytes, end: bytes, /) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end, in key order. Faster than `scan`, but may show later writes."""
        ...

    def cursor(self, end: bytes, /) -> Cursor:
        """A cursor over the rows below `end`."""
        ...

    def last(self, start: bytes, end: bytes, /) -> tuple[bytes, bytes] | None:
        """The last row with start <= key < end."""
        ...

    def frozen(self) -> FrozenRows:
        """The rows as they are now."""
        ...

    def batch(self) -> Batch:
        """An empty batch for `write` of this disk."""
        ...

    def write(self, batch: Batch, /, *, sync: bool = False) -> None:
        """Writes `batch` atomically; on return it is on disk when `sync` is set, with all before it."""
        ...


def differences(
    first: Iterator[tuple[bytes, bytes]], second: Iterator[tuple[bytes, bytes]]
) -> Iterator[tuple[bytes, bytes | None, bytes | None]]:
    """Yield each key at which two scans differ, with its row in each of them or None."""
    left = next(first, None)
    for right in second:
        key = right[0]
        while left is not None and left[0] < key:
            yield left[0], left[1], None
            left = next(first, None)
        if left is None or left[0] != key:
            yield key, None, right[1]
            continue
        if left != right:
            yield key, left[1], right[1]
        left = next(first, None)
    while left is not None:
        yield left[0], left[1], None
        left = next(first, None)
