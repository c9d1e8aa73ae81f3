"""Fair queues for contended documents and index ranges, on the leader.

After a conflict on a document or range, transactions that read it take turns, first come first served. A turn
is only an advisory lock: every commit is still checked for conflicts, so a turn may end at any time.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress

from storage.commands import Condition, Transact

TURN_S_MAX = 0.2
"""How long a transaction may keep others from a contended document before it commits.

This bounds the delay that a stalled client causes.
"""

TURN_WAIT_S_MAX = 5.0
"""The total time that a transaction queues for contended documents. It then stops queueing."""

CONTENDED_S = 1.0
"""How long a document or range counts as contended after a conflict, or after a wait for it."""

CONTENDED_SUBJECTS_MAX = 10_000

FOUND_ENTRIES_MAX = 64
"""Keys found through an index join the read set, for fair queueing, only while it is smaller than this."""

Subject = tuple[str, Condition]
"""What transactions queue for: a ledger's name, and a document or range that they read."""


class Waiter:
    """The locks on contended documents and index ranges that a transaction holds or waits for.

    With `shares`, its locks are shared, so that several blind writes can access one document concurrently.
    """

    __slots__ = ("awaited", "held", "is_committing", "shares", "wait_left_s")

    def __init__(self, *, shares: bool = False) -> None:
        self.shares = shares
        self.is_committing = False
        """Whether the transaction is committing.

        Its locks on contended documents then do not time out, because a slow client can no longer hold it up.
        """
        self.wait_left_s = TURN_WAIT_S_MAX
        self.held: dict[_Queue, asyncio.TimerHandle] = {}
        self.awaited: tuple[_Queue, asyncio.Future[None]] | None = None


class _Queue:
    __slots__ = ("contended_until_s", "holders", "waiting")

    def __init__(self) -> None:
        self.contended_until_s = 0.0
        self.holders: set[Waiter] = set()
        self.waiting: deque[Waiter] = deque()

    def is_over(self, now_s: float) -> bool:
        return now_s > self.contended_until_s and all(each.shares for each in (*self.waiting, *self.holders))


class Turns:
    """Queues in which transactions wait for contended documents and ranges. Belongs to one event loop."""

    def __init__(self) -> None:
        self._queues: dict[Subject, _Queue] = {}
        self._sweep: asyncio.TimerHandle | None = None

    def __bool__(self) -> bool:
        """Whether any document or index range has a queue because of a conflict."""
        return bool(self._queues)

    def note_conflict(self, command: Transact, condition: int | None) -> None:
        """Mark the document or range of a failed commit condition as contended."""
        if condition is None or command.conditions[condition].kind != "unchanged":
            return
        subject, loop = (command.ledger, command.conditions[condition]), asyncio.get_running_loop()
        if subject in self._queues or len(self._queues) < CONTENDED_SUBJECTS_MAX:
            self._queues.setdefault(subject, _Queue()).contended_until_s = loop.time() + CONTENDED_S
            self._sweep = self._sweep or loop.call_later(CONTENDED_S, self._forget)

    def needed(self, waiter: Waiter, ledger: str, reads: Iterable[Condition]) -> Subject | None:
        """The first contended document or range in `reads` for which the waiter must queue, if any."""
        for each in reads if waiter.wait_left_s > 0 else ():
            queue = self._queues.get((ledger, each))
            if queue is not None and queue not in waiter.held:
                return ledger, each
        return None

    async def take(self, waiter: Waiter, subject: Subject) -> None:
        """Queue for access to a contended document or range.

        Returns without access when the waiter's time is used up, or if waiting would deadlock.
        """
        queue, loop = self._queues.get(subject), asyncio.get_running_loop()
        if queue is None or queue in waiter.held:
            return
        if not queue.waiting and all(waiter.shares and each.shares for each in queue.holders):
            self._grant(queue, waiter)
            return
        if _waits_for(queue, waiter):
            return
        began_s, turn = loop.time(), loop.create_future()
        if not waiter.shares:
            queue.contended_until_s = began_s + CONTENDED_S
        waiter.awaited = queue, turn
        queue.waiting.append(waiter)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(waiter.wait_left_s):
                    await turn
        finally:
            waiter.wait_left_s -= loop.time() - began_s
            self._stop_waiting(waiter)

    def release(self, waiter: Waiter) -> None:
        """Release the contended documents and ranges that a waiter holds, and end its wait."""
        self._stop_waiting(waiter)
        for queue in [*waiter.held]:
            self._end_turn(queue, waiter)

    @asynccontextmanager
    async def shared(self, commands: Sequence[Transact]) -> AsyncIterator[None]:
        """Queue blind writes for shared access to the contended documents that they write.

        Without queueing, blind writes would starve transactions that read first.
        """
        waiter = Waiter(shares=True)
        try:
            for command in commands if self._queues else ():
                for each in command.operations:
                    subject = command.ledger, Condition(each.table, each.key, None, None, "unchanged")
                    if subject in self._queues and waiter.wait_left_s > 0:
                        await self.take(waiter, subject)
            waiter.is_committing = True
            yield
        finally:
            self.release(waiter)

    def _grant(self, queue: _Queue, waiter: Waiter) -> None:
        queue.holders.add(waiter)
        waiter.held[queue] = asyncio.get_running_loop().call_later(TURN_S_MAX, self._expire, queue, waiter)

    def _expire(self, queue: _Queue, waiter: Waiter) -> None:
        if not waiter.is_committing:
            self._end_turn(queue, waiter)

    def _end_turn(self, queue: _Queue, waiter: Waiter) -> None:
        waiter.held.pop(queue).cancel()
        queue.holders.remove(waiter)
        self._admit(queue)

    def _stop_waiting(self, waiter: Waiter) -> None:
        if waiter.awaited is not None:
            queue = waiter.awaited[0]
            self._wake(queue, waiter)
            self._admit(queue)

    def _admit(self, queue: _Queue) -> None:
        """Grant a free document or range to its first waiter. Blind writes are all admitted together."""
        if queue.holders or not queue.waiting:
            return
        first = queue.waiting[0]
        for waiter in [each for each in queue.waiting if each.shares] if first.shares else [first]:
            self._wake(queue, waiter)
            self._grant(queue, waiter)

    def _wake(self, queue: _Queue, waiter: Waiter) -> None:
        queue.waiting.remove(waiter)
        awaited, waiter.awaited = waiter.awaited, None
        if awaited is not None and not awaited[1].done():
            awaited[1].set_result(None)

    def _forget(self) -> None:
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        self._queues = {subject: each for subject, each in self._queues.items() if not each.is_over(now_s)}
        self._sweep = loop.call_later(CONTENDED_S, self._forget) if self._queues else None


def _waits_for(queue: _Queue, waiter: Waiter) -> bool:
    """Detect a deadlock: whether a holder of the queue's lock waits, even indirectly, for `waiter`."""
    seen, rest = {queue}, [queue]
    while rest and waiter.held:
        for holder in rest.pop().holders:
            if holder is waiter:
                return True
            if holder.awaited is not None and holder.awaited[0] not in seen:
                seen.add(holder.awaited[0])
                rest.append(holder.awaited[0])
    return False
