"""Bounds the requests that a client has in progress, and so its connections.

A node drops connections beyond its limit, which the client does not know. The window therefore adapts like
TCP's: it halves when a connection fails, and grows by one for each full window of answers.
"""

from __future__ import annotations

import asyncio
from collections import deque

from stele.client.limits import WINDOW_REQUESTS_MAX, WINDOW_REQUESTS_MIN
from stele.client.transport import retry


class Window:
    """An adaptive limit on a client's concurrent requests. Belongs to one event loop."""

    def __init__(self) -> None:
        self._size = float(WINDOW_REQUESTS_MAX)
        self._running = 0
        self._halvings = 0
        self._waiting: deque[asyncio.Future[None]] = deque()

    async def enter(self, *, first: bool) -> int:
        """Wait for a free request slot. With `first`, go to the front of the queue.

        The caller must pass the result to `leave`.
        """
        if self._running < int(self._size):
            self._running += 1
            return self._halvings
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        if first:
            self._waiting.appendleft(turn)
        else:
            self._waiting.append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():  # It got its turn in the same iteration of the event loop.
                self._release()
            raise
        return self._halvings

    def leave(self, halvings: int, error: BaseException | None) -> None:
        """Free a request's slot. Raise the concurrency limit on success, and halve it on overload.

        `halvings` is how often the limit had been halved when the request began.
        """
        if error is None:
            self._size = min(WINDOW_REQUESTS_MAX, self._size + 1 / self._size)
        else:
            is_pressure = isinstance(error, retry.CONNECTION_ERRORS) or retry.slug_of(error) == "rate-limited"
            # Requests that were sent together fail together, and count once.
            if is_pressure and halvings == self._halvings and self._running > WINDOW_REQUESTS_MIN:
                self._size = max(WINDOW_REQUESTS_MIN, self._size / 2)
                self._halvings += 1
        self._release()

    def _release(self) -> None:
        self._running -= 1
        while self._waiting and self._running < int(self._size):
            turn = self._waiting.popleft()
            if not turn.done():
                self._running += 1
                turn.set_result(None)
