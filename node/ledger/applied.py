"""Notifies readers after entries are applied: a wrapper around the state machine."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from consensus.state_machine import StateMachine

Idle = Callable[[], Awaitable[None]]
"""Waits until a background task may have new work."""


class AnnouncingMachine:
    """Applies entries, then notifies waiters. Satisfies consensus' StateMachine."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._waiting: dict[asyncio.Future[None], Callable[[], bool]] = {}
        self._callbacks: list[Callable[[], None]] = []

    @property
    def applied_index(self) -> int:
        return self._machine.applied_index

    def on_applied(self, callback: Callable[[], None]) -> None:
        """Call `callback` after every entry. It must not raise."""
        self._callbacks.append(callback)

    def apply(self, index: int, payload: bytes) -> object:
        outcome = self._machine.apply(index, payload)
        for callback in self._callbacks:
            callback()
        # Checking here costs less than waking each waiter's task for every entry.
        for future, condition in self._waiting.items():
            try:
                if not future.done() and condition():
                    future.set_result(None)
            except Exception as error:
                future.set_exception(error)
        return outcome

    async def wait_until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """Wait for a condition, checked after every entry; False after `timeout_s`."""
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(timeout_s):
                while not condition():
                    future: asyncio.Future[None] = loop.create_future()
                    self._waiting[future] = condition
                    try:
                        await future
                    finally:
                        del self._waiting[future]
        except TimeoutError:
            return False
        return True


class News:
    """Notifies all readers of applied entries, at most once every `interval_s`.

    So the cost does not grow with the number of entries. The first notification after a pause comes at once.
    """

    def __init__(self, machine: AnnouncingMachine, interval_s: float) -> None:
        self._machine, self._interval_s = machine, interval_s
        self._timer: asyncio.TimerHandle | None = None
        self._told_s = 0.0
        self._is_due = False
        self._next: asyncio.Future[None] | None = None
        self.count = 0
        machine.on_applied(self._applied)

    def _applied(self) -> None:
        self._is_due = True
        if self._timer is None and self._next is not None:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_at(max(loop.time(), self._told_s + self._interval_s), self.tell)

    def tell(self) -> None:
        """Immediately wake all tasks that wait for newly applied Raft entries."""
        self.count += 1
        self._is_due = False
        self._told_s = asyncio.get_running_loop().time()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._next is not None:
            self._next.set_result(None)
            self._next = None

    async def since(self, count: int, timeout_s: float) -> None:
        """Wait for a notification after the one with number `count`, or for the timeout."""
        if self.count == count and timeout_s > 0:
            self._next = self._next or asyncio.get_running_loop().create_future()
            if self._is_due:
                self._applied()
            await asyncio.wait([self._next], timeout=timeout_s)

    async def hasten(self, is_done: Callable[[], bool], timeout_s: float) -> bool:
        """Wake the readers at once, and wait until their work `is_done`; False after `timeout_s`."""
        if not is_done():
            self.tell()
        return await self._machine.wait_until(is_done, timeout_s)

    def reader(self, timeout_s: float) -> Idle:
        """Return a function that waits up to `timeout_s` for a notification, missing none between calls."""
        count = self.count

        async def wait() -> None:
            nonlocal count
            await self.since(count, timeout_s)
            count = self.count

        return wait
