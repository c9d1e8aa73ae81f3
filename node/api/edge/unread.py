"""The memory limit for answers that clients have not read yet."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

UNREAD_ANSWERS_BYTES_MAX = 128 << 20
"""Answers buffered for slow clients, over all connections. Beyond this, the connection without progress for
the longest time is reset."""


class Sender(Protocol):
    """The methods of a connection that are used here (edge/connection.py)."""

    def abort(self) -> None: ...


class UnreadAnswers:
    """Connections with slow readers, and the bytes buffered for each.

    If the total exceeds UNREAD_ANSWERS_BYTES_MAX, the connection without progress for the longest time is
    aborted, so that slow clients take no memory from others.
    """

    def __init__(self) -> None:
        self.on_abort: Callable[[], None] = lambda: None
        """Called for each aborted connection."""

        self._held: dict[Sender, int] = {}
        self.size_bytes = 0

    def hold(self, sender: Sender, size_bytes: int) -> None:
        """Record how many response bytes are buffered for a connection that has just made progress.

        While the total exceeds the limit, abort the connections that have been stalled the longest.
        """
        self.release(sender)
        self._held[sender] = size_bytes
        self.size_bytes += size_bytes
        while self.size_bytes > UNREAD_ANSWERS_BYTES_MAX and len(self._held) > 1:
            self.abort(next(iter(self._held)))

    def release(self, sender: Sender) -> None:
        self.size_bytes -= self._held.pop(sender, 0)

    def abort(self, sender: Sender) -> None:
        self.release(sender)
        sender.abort()
        self.on_abort()
