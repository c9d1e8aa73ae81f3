"""Times, ids and salts for commands.

They are chosen before replication, because `apply` must be deterministic.
"""

from __future__ import annotations

import os
import struct
import time
from collections.abc import Callable
from io import BytesIO

from stele.wire.transactions import transaction_id

_POOL_SIZE_BYTES = 8 << 10
_SALT_SIZE_BYTES = 32
_SALT = struct.Struct(f"{_SALT_SIZE_BYTES}s")
_ID_ENTROPY_SIZE_BYTES = 10
_LEDGER_ID_SIZE_BYTES = 16


class Stamps:
    """Generates the time, ids and salts of commands.

    `clock_ns` returns nanoseconds since the epoch; `entropy(n)` returns n random bytes. Entropy is read in
    pools, because a system call for each salt would cost more than hashing it.
    """

    def __init__(
        self, clock_ns: Callable[[], int] = time.time_ns, entropy: Callable[[int], bytes] = os.urandom
    ) -> None:
        self._clock_ns = clock_ns
        self._entropy = entropy
        self._pool = BytesIO()

    def now_us(self) -> int:
        """This node's time in microseconds since the epoch. Blocks get their entry's time."""
        return self._clock_ns() // 1000

    def salt(self) -> bytes:
        """32 bytes for the commitment of one revision."""
        return self._take(_SALT_SIZE_BYTES)

    def salts(self, count: int) -> list[bytes]:
        """`count` salts of 32 bytes."""
        taken = self._take(count * _SALT_SIZE_BYTES)
        return [salt for (salt,) in _SALT.iter_unpack(taken)]

    def ledger_id(self) -> bytes:
        return self._take(_LEDGER_ID_SIZE_BYTES)

    def transaction_id(self, at_us: int) -> bytes:
        return transaction_id(at_us, int.from_bytes(self._take(_ID_ENTROPY_SIZE_BYTES), "big"))

    def _take(self, size_bytes: int) -> bytes:
        taken = self._pool.read(size_bytes)
        if len(taken) == size_bytes:
            return taken
        self._pool = BytesIO(self._entropy(max(_POOL_SIZE_BYTES, size_bytes)))
        return self._pool.read(size_bytes)


def next_id() -> bytes:
    """An id of 16 bytes for a new document, greater than all earlier ones.

    So documents are stored in the order of their insertion.
    """
    global _last_id
    made = int.from_bytes(_stamps.transaction_id(_stamps.now_us()), "big")
    _last_id = max(made, _last_id + 1)
    return _last_id.to_bytes(16, "big")


_last_id = 0
_stamps = Stamps()
