"""Writes that commit in order, although each is queued before its predecessor has an outcome."""

from __future__ import annotations

import asyncio
from contextvars import ContextVar

from storage.outcomes import Outcome


class Link:
    """One write of a series. It may begin once its predecessor is queued for commit, or has ended."""

    __slots__ = ("_has_passed", "_previous", "after", "is_broken", "outcome")

    def __init__(self, previous: Link | None) -> None:
        self._previous = previous
        self._has_passed = asyncio.Event()
        self.after: asyncio.Future[Outcome] | None = None
        """The outcome of the last transaction that earlier writes have queued."""
        self.outcome: asyncio.Future[Outcome] | None = None
        self.is_broken = False
        """Whether this write or an earlier one must be repeated, so that later ones must not commit."""

    async def wait(self) -> None:
        """Wait until this write may begin, unless `is_broken` is then set."""
        if (previous := self._previous) is not None:
            await previous._has_passed.wait()
            self.is_broken = previous.is_broken
            self.after = previous.outcome or previous.after

    async def skip(self) -> None:
        """Pass the turn on, for a write that was refused before it began."""
        await self.wait()
        self.release()

    def release(self) -> None:
        """Let the next write begin."""
        self._has_passed.set()


CURRENT_LINK: ContextVar[Link | None] = ContextVar("link", default=None)
"""Set in the task that handles a write of a series."""
