"""Interfaces to make, store and install snapshots (thesis chapter 5).

A snapshot is the state machine after one entry, as opaque bytes. A leader takes one from its SnapshotSource
when a follower needs entries that the log no longer has, and sends it in chunks to the follower's
SnapshotSink. Once the sink has all of it, the node stops, replaces its state and starts again: the log and
the state machine of a running core are never replaced.

A source is called on the core's thread and must not block. A sink works on a thread of its own.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import Annotated, Protocol, TypeVar

from msgspec import Meta, Struct

from consensus import limits

T = TypeVar("T")

Size = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]
Digest = Annotated[bytes, Meta(min_length=32, max_length=32)]


class Snapshot(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """Identifies a snapshot; part of every chunk.

    `digest` is the SHA-256 of all its bytes. `index` and `term` are those of the last entry in it;
    `membership` is the cluster's as of that entry, encoded as in the log.
    """

    digest: Digest
    size_bytes: Size
    index: Size
    term: Size
    membership: Annotated[bytes, Meta(max_length=limits.MEMBERSHIP_SIZE_BYTES_MAX)]


class Taken(Struct, frozen=True):
    """A finished snapshot's SHA-256, its size, and the index of its last log entry."""

    digest: bytes
    size_bytes: int
    index: int


class SnapshotFailed(Exception):
    """A snapshot could not be made, read or stored."""


class SnapshotSource(Protocol):
    """Makes snapshots of this node's state machine, one at a time."""

    def begin(self) -> None:
        """Start a new snapshot, replacing the current one. Poll `taken` for the result."""
        ...

    def taken(self) -> Taken | None:
        """The snapshot once it can be read, None before. Raises SnapshotFailed; `begin` may then be tried
        again after a `release`."""
        ...

    def read(self, offset: int, size_bytes: int, /) -> bytes:
        """Read `size_bytes` from `offset` on, fewer at the end. Raises SnapshotFailed."""
        ...

    def release(self) -> None:
        """Delete the snapshot, finished or not. Safe to call when there is none."""
        ...


class SnapshotSink(Protocol):
    """Stores the chunks of one snapshot at a time, and installs it when complete.

    All methods but `submit` are called within submitted work, and may block.
    """

    def submit(self, work: Callable[[], T], /) -> Future[T]:
        """Run `work` on the sink's thread. The caller submits one job at a time."""
        ...

    def offset(self, snapshot: Snapshot, /) -> int:
        """Prepares to store `snapshot`, deleting any other; returns how many of its bytes are stored.

        Called before each `write`. Raises SnapshotFailed when there is no room for the snapshot.
        """
        ...

    def write(self, data: bytes, /) -> None:
        """Append `data`. Raises SnapshotFailed, and then everything stored is deleted."""
        ...

    def sync(self) -> None:
        """Put on disk what was written. Raises as `write` does."""
        ...

    def finish(self, snapshot: Snapshot, /) -> None:
        """Verify the complete snapshot and have it installed. May be called again.

        A snapshot that fails the check is deleted, and sent again; one that cannot be installed stops the
        node (F8).
        """
        ...

    def discard(self) -> None:
        """Delete what is stored. Safe to call when there is nothing."""
        ...
