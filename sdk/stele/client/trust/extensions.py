"""Lets concurrent answers share the proof that one checkpoint extends another."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import TypeVar

from stele.verify.checkpoint import Checkpoint
from stele.verify.limits import CHECKPOINTS_CACHED_MAX
from stele.wire.journal import Consistency

K = TypeVar("K")
V = TypeVar("V")

_TURN_WAIT_S = 1.0
"""How long an answer waits for the requests of others. Turns only save work, so it may then go ahead."""


class Extensions:
    """The last pairs of checkpoints that were proved consistent, and the turn to request further proofs."""

    def __init__(self) -> None:
        self.proved: dict[tuple[Checkpoint, Checkpoint], None] = {}
        self._locks: dict[asyncio.AbstractEventLoop, asyncio.Lock] = {}

    def needs_no_request(self, known: Checkpoint, seen: Checkpoint, offered: Consistency | None) -> bool:
        return known.size == seen.size or (seen, known) in self.proved or bool(fitting(offered, known, seen))

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Context manager: wait until the answers that came earlier, or with this one, are admitted."""
        await asyncio.sleep(0)  # A later answer of the same batch may have the proof that fits.
        loop = asyncio.get_running_loop()
        if loop not in self._locks:  # A client may outlive its event loop, or its process.
            self._locks = {loop: asyncio.Lock()}
        async with AsyncExitStack() as held:
            with suppress(TimeoutError):
                async with asyncio.timeout(_TURN_WAIT_S):
                    await held.enter_async_context(self._locks[loop])
            yield


def fitting(offered: Consistency | None, older: Checkpoint, newer: Checkpoint) -> Consistency | None:
    """The unverified proof `offered`, if it has the sizes of the two checkpoints."""
    return offered if offered and (offered.from_size, offered.to_size) == (older.size, newer.size) else None


def keep(cache: dict[K, V], key: K, value: V) -> V:
    """Add a value to a small cache, which evicts its oldest entry, and return the value."""
    if len(cache) >= CHECKPOINTS_CACHED_MAX:
        del cache[next(iter(cache))]
    cache[key] = value
    return value
