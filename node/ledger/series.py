"""Writes that commit in order, although each is queued before its predecessor has an outcome.

Replicas refuse a transaction as overload once its entry has used up a budget. The client then repeats it, so
no later write of its series may commit. Signatures and conditions have such budgets, and their transactions
hold back the next write. Updates have one too, but must be quick on a busy key: after a refused update, the
entry refuses all later ones, so only updates may follow an update, and only in the same entry.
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
        """The outcome of the last transaction that earlier writes have queued."""
        self._update: asyncio.Future[Outcome] | None = None
        """The outcome of the last update that was queued in this series."""
        self.outcome: asyncio.Future[Outcome] | None = None
        self.is_broken = False
        """Whether this write or an earlier one must be repeated, so that later ones must not commit."""

    async def wait(self) -> None:
        """Wait until the previous write is queued or has ended. The caller must then check `is_broken`."""
        if (previous := self._previous) is not None:
            await previous._has_passed.wait()
            self.is_broken = previous.is_broken
            self.after = previous.outcome or previous.after
            self._update = previous._update

    async def wait_to_queue(self, command: Transact) -> None:
        """Wait for the outcome of earlier updates, unless `command` is itself an update."""
        if self._update is not None and not isinstance(command, Updating):
            await asyncio.wait([self._update])

    def note_queued(self, command: Transact, outcome: asyncio.Future[Outcome], *, is_delayed: bool) -> None:
        """Let the next write begin, unless it could overtake this one."""
        self.outcome = outcome
        if not (is_delayed or command.signed or command.conditions):
            self._update = outcome if isinstance(command, Updating) else self._update
            self.release()

    @property
    def awaits_update(self) -> bool:
        """Whether an earlier update has no outcome yet. Only for a write that is being proposed."""
        update = None if self._previous is None else self._previous._update
        return update is not None and not update.done()

    @property
    def has_gap(self) -> bool:
        """Whether an earlier transaction has failed, so that its client repeats it."""
        return any(map(_has_failed, self._earlier_outcomes()))

    def _earlier_outcomes(self) -> Iterator[asyncio.Future[Outcome]]:
        link = self._previous
        while link is not None:
            if link.outcome is not None and link.outcome.done():
                yield link.outcome
            link = link._previous

    async def skip(self) -> None:
        """Skip a refused write: wait for the previous write, then let the next write begin."""
        await self.wait()
        self.release()

    def release(self) -> None:
        """Let the next write begin."""
        self._has_passed.set()


def _has_failed(outcome: asyncio.Future[Outcome]) -> bool:
    if outcome.cancelled() or outcome.exception() is not None:
        return True
    result = outcome.result()
    return isinstance(result, Refused) and result.reason == "overloaded"


CURRENT_LINK: ContextVar[Link | None] = ContextVar("link", default=None)
"""Set in the task that handles a write of a series."""
