"""A disk's random id (its incarnation), and how long its node refuses to vote after hearing a leader.

Both are independent of the log's entries, and stored under the key `i`: crc32 of the rest, incarnation
(16 bytes), duration in microseconds (8 bytes, integer big-endian).
"""

from __future__ import annotations

import struct
from collections.abc import Callable

from consensus.errors import LogCorrupt
from consensus.membership import INCARNATION_SIZE_BYTES

IDENTITY_KEY = b"i"
_BODY = struct.Struct(f">{INCARNATION_SIZE_BYTES}sQ")


class Identity:
    """A disk's random id, and how long the node refuses to vote after hearing a leader.

    The id, `incarnation` (membership.py), is empty until it is generated, and then never changes. The
    duration, `promise_us`, survives a restart, because a read lease may still rely on it (raft/reads.py).
    `staged` means that a value has changed, and that the log must write it with its next batch.
    """

    def __init__(self) -> None:
        self.incarnation = b""
        self.promise_us = 0
        self.staged = False

    def draw(self, random_bytes: Callable[[int], bytes]) -> None:
        """Generates the disk's random id (its incarnation), if it has none."""
        if not self.incarnation:
            self.incarnation = random_bytes(INCARNATION_SIZE_BYTES)
            self.staged = True

    def promise(self, promise_us: int) -> None:
        """Sets for how long this node grants no vote after it has heard a leader."""
        if promise_us != self.promise_us:
            self.promise_us = promise_us
            self.staged = True

    def body(self) -> bytes:
        return _BODY.pack(self.incarnation, self.promise_us)

    def load(self, body: bytes) -> None:
        """Loads `incarnation` and `promise_us` from their stored row. Raises LogCorrupt."""
        if len(body) != _BODY.size:
            raise LogCorrupt("the row of the log's incarnation has a wrong size")
        self.incarnation, self.promise_us = _BODY.unpack(body)
