"""Fair queues for contended documents and index ranges, on the leader.

After a conflict on a document or range, transactions that read it take turns, first come first served. A turn
is only an advisory lock: every commit is still checked for conflicts, so a turn may end at any time.

A turn is short, so that a stalled client delays the others little. Time in another queue does not count.

A transaction that loses its turn and then tries to commit was slow, not stalled. Its refusal is delayed,
which leaves the document to the others, and the queue then offers one long turn. The leader cannot recognize
a rerun, so the long turn goes to the first transaction that queues after the offer and outlasts a short turn.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

from storage.commands import Condition, Transact

TURN_S_MAX = 0.2
"""How long a transaction may keep others from a contended document before it commits.

This bounds the delay that a stalled client causes.
"""

LONG_TURN_S_MAX = 2.0
"""The turn for the rerun of a slow transaction."""

LONG_TURN_PAUSE_S = 1.0
"""The longest delay of a slow transaction's refusal. It ends once the document is idle for a short turn.

It exceeds two short turns, so a slow client in a loop holds a document for less than half of the time.
"""

LONG_TURNS_OFFERED_MAX = 4

TURN_WAIT_S_MAX = 9.0
"""The total time that a transaction queues, by default. Released clients abandon a read after 12 seconds."""

SHARED_WAIT_S_MAX = 5.0
"""The total time that a blind write queues. Its request also needs time for the commit."""

CONTENDED_S = 1.0
"""How long a document or range stays contended after a conflict, or after a turn whose holder had to wait."""

CONTENDED_SUBJECTS_MAX = 10_000

FOUND_ENTRIES_MAX = 64
"""Keys found through an index join the read set, for fair queueing, only while it is smaller than this."""

Subject = tuple[str, Condition]
"""What transactions queue for: a ledger's name, and a document or range that they read."""


class Waiter:
    """The locks on contended documents and index ranges that a transaction holds or waits for.

    With `shares`, its locks are shared, so that several blind writes can access one document concurrently.
    """

    __slots__ = (
        "awaited",
        "has_left",
        "held",
        "is_committing",
        "joined_s",
        "lost_turn_s",
        "shares",
        "timer",
        "turn_s",
        "waited_s",
    )

    def __init__(self, *, shares: bool = False) -> None:
        self.shares = shares
        self.is_committing = False
        """Whether the transaction is committing.

        Its locks on contended documents then do not time out, because a slow client can no longer hold it up.
        """
        self.has_left = False
        self.joined_s: float | None = None
        """When it first asked for a turn."""
        self.waited_s = 0.0
        self.awaited: _Wait | None = None
        self.turn_s = TURN_S_MAX
        self.held: dict[_Queue, float] = {}
        """When each of its turns began, by `own_time_s`, oldest first."""
        self.lost_turn_s: float | None = None
        """When its first expired turn began, by `own_time_s`."""
        self.timer: asyncio.TimerHandle | None = None

    def own_time_s(self) -> float:
        """The time on a clock that skips this transaction's waits."""
        return asyncio.get_running_loop().time() - self.waited_s

    def may_wait(self, wait_s_max: float) -> bool:
        return not self.has_left and self.waited_s < wait_s_max

    def stop_timer(self) -> None:
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None


class _Wait(NamedTuple):
    queue: _Queue
    over: asyncio.Future[None]
    began_s: float


class _Queue:
    __slots__ = ("contended_until_s", "grants", "holders", "offers_s", "waiting")

    def __init__(self) -> None:
        self.contended_until_s = 0.0
        self.grants = 0
        self.holders: set[Waiter] = set()
        self.waiting: deque[Waiter] = deque()
        self.offers_s: list[float] = []
        """When each unclaimed long turn was offered, oldest first."""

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
        self._contended(command, condition)

    async def refuse(self, waiter: Waiter, command: Transact, condition: int | None) -> None:
        """Note the refusal of a commit. If a long turn would have sufficed, pause and then offer one."""
        self.release(waiter)
        queue = self._contended(command, condition)
        if queue is None or waiter.lost_turn_s is None:
            return
        if waiter.own_time_s() - waiter.lost_turn_s > LONG_TURN_S_MAX:
            return
        await _pause(queue)
        queue = self._contended(command, condition)  # The queue may have ended during the pause.
        if queue is not None and len(queue.offers_s) < LONG_TURNS_OFFERED_MAX:
            queue.offers_s.append(asyncio.get_running_loop().time())

    def _contended(self, command: Transact, condition: int | None) -> _Queue | None:
        """Open or prolong the queue for a failed condition; None if it cannot have a queue."""
        if condition is None or command.conditions[condition].kind != "unchanged":
            return None
        subject, loop = (command.ledger, command.conditions[condition]), asyncio.get_running_loop()
        if subject not in self._queues and len(self._queues) >= CONTENDED_SUBJECTS_MAX:
            return None
        queue = self._queues.setdefault(subject, _Queue())
        queue.contended_until_s = loop.time() + CONTENDED_S
        self._sweep = self._sweep or loop.call_later(CONTENDED_S, self._forget)
        return queue

    def needed(self, waiter: Waiter, ledger: str, reads: Iterable[Condition]) -> Subject | None:
        """The first contended document or range in `reads` for which the waiter has no turn, if any."""
        for each in reads:
            queue = self._queues.get((ledger, each))
            if queue is not None and queue not in waiter.held:
                return ledger, each
        return None

    async def take(self, waiter: Waiter, subject: Subject, wait_s_max: float) -> None:
        """Queue for access to a contended document or range.

        Returns without access once all the waiter's waits add up to `wait_s_max`, or if waiting would
        deadlock.
        """
        queue, loop = self._queues.get(subject), asyncio.get_running_loop()
        if queue is None or queue in waiter.held or not waiter.may_wait(wait_s_max):
            return
        now_s = loop.time()
        if waiter.joined_s is None:
            waiter.joined_s = now_s
        if not queue.waiting and all(waiter.shares and each.shares for each in queue.holders):
            self._grant(queue, waiter)
            return
        if _waits_for(queue, waiter):
            return
        waiter.stop_timer()
        waiter.awaited = wait = _Wait(queue, loop.create_future(), now_s)
        queue.waiting.append(waiter)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s_max - waiter.waited_s):
                    await wait.over
        finally:
            self._stop_waiting(waiter)

    def release(self, waiter: Waiter) -> None:
        """End a waiter's turns and its wait. It never queues again."""
        waiter.has_left = True
        self._stop_waiting(waiter)
        waiter.stop_timer()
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
                    if subject in self._queues:
                        await self.take(waiter, subject, SHARED_WAIT_S_MAX)
            waiter.is_committing = True
            yield
        finally:
            self.release(waiter)

    def _grant(self, queue: _Queue, waiter: Waiter) -> None:
        queue.grants += 1
        queue.holders.add(waiter)
        waiter.held[queue] = waiter.own_time_s()
        self._set_timer(waiter)

    def _set_timer(self, waiter: Waiter) -> None:
        """Schedule the end of a waiter's oldest turn."""
        waiter.stop_timer()
        if waiter.held:
            left_s = next(iter(waiter.held.values())) + waiter.turn_s - waiter.own_time_s()
            waiter.timer = asyncio.get_running_loop().call_later(left_s, self._expire, waiter)

    def _expire(self, waiter: Waiter) -> None:
        if waiter.is_committing:
            return
        if not _claim_long_turn(waiter):
            queue, began_s = next(iter(waiter.held.items()))
            if waiter.lost_turn_s is None:
                waiter.lost_turn_s = began_s
            self._end_turn(queue, waiter)
        self._set_timer(waiter)

    def _end_turn(self, queue: _Queue, waiter: Waiter) -> None:
        del waiter.held[queue]
        queue.holders.remove(waiter)
        if waiter.waited_s > 0 and not waiter.shares:
            queue.contended_until_s = asyncio.get_running_loop().time() + CONTENDED_S
        self._admit(queue)

    def _stop_waiting(self, waiter: Waiter) -> None:
        if waiter.awaited is not None:
            queue = waiter.awaited.queue
            _wake(waiter)
            self._set_timer(waiter)
            self._admit(queue)

    def _admit(self, queue: _Queue) -> None:
        """Grant a free document or range to its first waiter. Blind writes are all admitted together."""
        if queue.holders or not queue.waiting:
            return
        first = queue.waiting[0]
        for waiter in [each for each in queue.waiting if each.shares] if first.shares else [first]:
            _wake(waiter)
            self._grant(queue, waiter)

    def _forget(self) -> None:
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        self._queues = {subject: each for subject, each in self._queues.items() if not each.is_over(now_s)}
        self._sweep = loop.call_later(CONTENDED_S, self._forget) if self._queues else None


async def _pause(queue: _Queue) -> None:
    """Leave a document to the others while they use it. The refused client may have a short deadline."""
    for _ in range(round(LONG_TURN_PAUSE_S / TURN_S_MAX)):
        grants = queue.grants
        await asyncio.sleep(TURN_S_MAX)
        if queue.grants == grants and not queue.holders:
            return


def _wake(waiter: Waiter) -> None:
    """Take a waiter out of the queue in which it waits."""
    wait, waiter.awaited = waiter.awaited, None
    if wait is not None:
        wait.queue.waiting.remove(waiter)
        waiter.waited_s += asyncio.get_running_loop().time() - wait.began_s
        if not wait.over.done():
            wait.over.set_result(None)


def _claim_long_turn(waiter: Waiter) -> bool:
    """Lengthen all the waiter's turns, once, if one of its queues made an offer before the waiter joined."""
    if waiter.turn_s == LONG_TURN_S_MAX or waiter.joined_s is None:
        return False
    for queue in waiter.held:
        if queue.offers_s and queue.offers_s[0] <= waiter.joined_s:
            del queue.offers_s[0]
            waiter.turn_s = LONG_TURN_S_MAX
            return True
    return False


def _waits_for(queue: _Queue, waiter: Waiter) -> bool:
    """Detect a deadlock: whether a holder of the queue's lock waits, even indirectly, for `waiter`."""
    seen, rest = {queue}, [queue]
    while rest and waiter.held:
        for holder in rest.pop().holders:
            if holder is waiter:
                return True
            if holder.awaited is not None and holder.awaited.queue not in seen:
                seen.add(holder.awaited.queue)
                rest.append(holder.awaited.queue)
    return False
