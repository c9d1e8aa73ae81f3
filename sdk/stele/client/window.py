"""Bounds the requests that a client has in progress, and so its connections.

A node drops connections beyond its limit, which the client does not know. The window therefore adapts like
TCP's: it halves when a connection fails, and grows by one for each full window of answers.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from stele.client import retry
from stele.client.limits import WINDOW_REQUESTS_MAX, WINDOW_REQUESTS_MIN


class Window:
    """Lets requests take turns. Belongs to one event loop."""

    def __init__(self) -> None:
        self._size = float(WINDOW_REQUESTS_MAX)
        self._running = 0
        self._halvings = 0
        self._waiting: deque[asyncio.Future[None]] = deque()

    @asynccontextmanager
    async def turn(self, *, first: bool) -> AsyncIterator[None]:
        """Context manager for one attempt. With `first`, it overtakes those that wait."""
        await self._enter(first)
        halvings = self._halvings
        try:
            yield
        except Exception as error:
            is_pressure = isinstance(error, retry.CONNECTION_ERRORS) or retry.slug_of(error) == "rate-limited"
            # Requests that were sent together fail together, and count once.
            if is_pressure and halvings == self._halvings and self._running > WINDOW_REQUESTS_MIN:
                self._size = max(WINDOW_REQUESTS_MIN, self._size / 2)
                self._halvings += 1
            raise
        else:
            self._size = min(WINDOW_REQUESTS_MAX, self._size + 1 / self._size)
        finally:
            self._leave()

    async def _enter(self, first: bool) -> None:
        if self._running < int(self._size):
            self._running += 1
            return
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        if first:
            self._waiting.appendleft(turn)
        else:
            self._waiting.append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():  # It got its turn in the same iteration of the event loop.
                self._leave()
            raise

    def _leave(self) -> None:
        self._running -= 1
        while self._waiting and self._running < int(self._size):
            turn = self._waiting.popleft()
            if not turn.done():
                self._running += 1
                turn.set_result(None)
