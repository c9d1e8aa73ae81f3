"""Keeps one client's writes to a document in the order of their calls."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection

DocumentName = tuple[str, str, str]
"""A ledger, a table and a key."""


class Turn:
    """A write's position in the queue behind earlier, unfinished writes to the same documents."""

    __slots__ = ("blockers", "documents", "followers", "has_left", "on_ready")

    def __init__(self, documents: Collection[DocumentName]) -> None:
        self.documents = documents
        self.blockers: set[Turn] = set()
        self.followers: list[Turn] = []
        self.has_left = False
        self.on_ready: Callable[[], None] | None = None
        """Called when all earlier writes to the same documents have ended."""

    async def ready(self) -> None:
        """Wait until all earlier writes of the documents have ended."""
        if self.blockers:
            is_ready = asyncio.Event()
            self.on_ready = is_ready.set
            await is_ready.wait()


class WriteOrder:
    """The unfinished writes of one client, in one event loop."""

    def __init__(self) -> None:
        self._last: dict[DocumentName, Turn] = {}

    def join(self, documents: Collection[DocumentName]) -> Turn:
        """Queue a write behind earlier writes to `documents`. The caller must pass the result to `leave`."""
        turn = Turn(documents)
        for document in documents:
            previous = self._last.get(document)
            self._last[document] = turn
            if previous is not None and previous is not turn and previous not in turn.blockers:
                turn.blockers.add(previous)
                previous.followers.append(turn)
        return turn

    def leave(self, turn: Turn) -> None:
        """End a write, and wake the writes that waited only for it.

        A write that ends before its predecessors stays queued, so that later writes cannot overtake them.
        """
        turn.has_left, turn.on_ready = True, None
        ended = [] if turn.blockers else [turn]
        while ended:
            turn = ended.pop()
            for document in turn.documents:
                if self._last.get(document) is turn:
                    del self._last[document]
            for follower in turn.followers:
                follower.blockers.remove(turn)
                if follower.blockers:
                    continue
                if follower.has_left:
                    ended.append(follower)
                elif follower.on_ready is not None:
                    follower.on_ready()
