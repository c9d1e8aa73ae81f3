"""Commits a client's pipelined writes in order. Such a sequence of writes is called a chain.

A write is normally queued before its predecessor has an outcome. But replicas limit the work per Raft entry,
and refuse transactions beyond the limit as overloaded. The client retries a refused transaction, so no later
write of its chain may commit. Two kinds of write count towards such limits:

- A transaction with signatures or conditions. The next write waits for its outcome.
- A partial update of a document, which must be quick on a busy key. Once an update is refused, so are all
  later updates in its entry. Only updates may therefore follow a pending update, and only in the same entry.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextvars import ContextVar

from storage.commands import Transact, Updating
from storage.outcomes import Outcome, Refused


class Link:
    """One write in a chain of writes that must commit in order.

    The write may begin once its predecessor is queued for commit, or has ended.
    """

    __slots__ = ("_has_passed", "_previous", "_update", "after", "is_broken", "outcome")

    def __init__(self, previous: Link | None) -> None:
        self._previous = previous
        self._has_passed = asyncio.Event()
        self.after: asyncio.Future[Outcome] | None = None
        """The future outcome of the client's nearest earlier pipelined write that was queued for commit."""
        self._update: asyncio.Future[Outcome] | None = None
        """The future outcome of the last partial document update that this chain of writes has queued."""
        self.outcome: asyncio.Future[Outcome] | None = None
        self.is_broken = False
        """Whether this write or an earlier one must be repeated, so that later ones must not commit."""

    async def wait(self) -> None:
        """Wait until the client's previous pipelined write is queued for commit or has finished.

        The caller must then check `is_broken`.
        """
        if (previous := self._previous) is not None:
            await previous._has_passed.wait()
            self.is_broken = previous.is_broken
            self.after = previous.outcome or previous.after
            self._update = previous._update

    async def wait_to_queue(self, command: Transact) -> None:
        """Wait for the client's earlier pipelined partial updates, which may be refused as overloaded.

        Returns at once if `command` is an update too: in the same Raft entry, it would be refused with them.
        """
        if self._update is not None and not isinstance(command, Updating):
            await asyncio.wait([self._update])

    def note_queued(self, command: Transact, outcome: asyncio.Future[Outcome], *, is_delayed: bool) -> None:
        """Record that this write is queued, and let the client's next pipelined write begin.

        If this write is delayed, signed or conditional, the next write could overtake it, and keeps waiting.
        """
        self.outcome = outcome
        if not (is_delayed or command.signed or command.conditions):
            self._update = outcome if isinstance(command, Updating) else self._update
            self.release()

    @property
    def awaits_update(self) -> bool:
        """Whether the client has an earlier pipelined update pending. Valid only at proposal time."""
        update = None if self._previous is None else self._previous._update
        return update is not None and not update.done()

    @property
    def has_gap(self) -> bool:
        """Whether an earlier pipelined write failed and will be retried, so this write must not commit."""
        return any(map(_has_failed, self._earlier_outcomes()))

    def _earlier_outcomes(self) -> Iterator[asyncio.Future[Outcome]]:
        link = self._previous
        while link is not None:
            if link.outcome is not None and link.outcome.done():
                yield link.outcome
            link = link._previous

    async def skip(self) -> None:
        """Skip a refused write in a client's pipeline: await its predecessor, then unblock its successor."""
        await self.wait()
        self.release()

    def release(self) -> None:
        """Unblock the client's next pipelined write, which waits for this write."""
        self._has_passed.set()


def _has_failed(outcome: asyncio.Future[Outcome]) -> bool:
    if outcome.cancelled() or outcome.exception() is not None:
        return True
    result = outcome.result()
    return isinstance(result, Refused) and result.reason == "overloaded"


CURRENT_LINK: ContextVar[Link | None] = ContextVar("link", default=None)
"""The Link of the write that the current task handles; None unless it is in a chain of ordered writes."""
