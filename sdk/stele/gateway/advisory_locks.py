"""A connection's advisory locks, and the lease under which the leader keeps them."""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from itertools import count

from stele.client.errors import SteleError
from stele.gateway.errors import LIMIT_EXCEEDED, Fatal, Refusal
from stele.wire.locks import LEASE_S, LOCKS_PER_HOLDER_MAX, Lock, LockRequest, LockState

TRUSTED_S = LEASE_S - 1.0
"""How long after sending a successful request a connection relies on its locks. The leader waits longer."""

RENEWAL_INTERVAL_S = 1.0
RELEASE_TIMEOUT_S = 2.0
"""How long a release may delay a statement. If the leader misses it, a renewal or the lease's end follows."""


class AdvisoryLocks:
    """Counts a connection's locks, and tells the leader which they are. Use it within `leasing`."""

    def __init__(self, send: Callable[[LockRequest], Awaitable[LockState]]) -> None:
        self._send, self._holder, self._steps = send, secrets.token_hex(16), count()
        self._of_session: Counter[Lock] = Counter()
        self._of_transaction: list[Lock] = []
        """The transaction's locks, in the order in which it first took them."""
        self._sending = asyncio.Lock()
        self._has_locks = asyncio.Event()
        self._lease: asyncio.Timeout | None = None
        self._keeping: asyncio.TimerHandle | None = None

    @property
    def _held(self) -> set[Lock]:
        return {*self._of_session, *self._of_transaction}

    @property
    def transaction_count(self) -> int:
        """The number of the transaction's locks, for `release_of_transaction`."""
        return len(self._of_transaction)

    @asynccontextmanager
    async def leasing(self) -> AsyncIterator[None]:
        """Renew the lease during the body. If the lease ends, interrupt the body, and raise Fatal."""
        renewing, lease = asyncio.create_task(self._renew()), asyncio.timeout(None)
        try:
            async with lease as self._lease:
                yield
        except TimeoutError:
            if not lease.expired():
                raise
            cause = "the leader did not renew its advisory locks in time, so others may have them now"
            raise Fatal("57P01", f"terminating connection because {cause}") from None
        finally:
            renewing.cancel()
            self._lease = None
            await self.release_all(with_transaction=True)

    async def acquire(self, lock: Lock, *, waits: bool, is_of_transaction: bool) -> bool:
        """Take a lock, or count it again. Returns whether it is held. Raises Refusal and SteleError."""
        held = self._held
        if lock not in held:
            if len(held) >= LOCKS_PER_HOLDER_MAX:
                detail = f"a connection may have {LOCKS_PER_HOLDER_MAX} advisory locks; release some"
                raise Refusal(LIMIT_EXCEEDED, detail)
            try:
                if not await self._ask_for(lock, waits=waits):
                    return False
            except BaseException:
                await self._tell()  # Leaves the line, and gives back a lock that was just granted.
                raise
        if not is_of_transaction:
            self._of_session[lock] += 1
        elif lock not in self._of_transaction:
            self._of_transaction.append(lock)
        self._has_locks.set()
        return True

    async def release(self, lock: Lock) -> bool:
        """Undo one acquisition for the session. Returns whether there was one."""
        if lock not in self._of_session:
            return False
        self._of_session -= Counter([lock])
        if lock not in self._held:
            await self._tell()
        return True

    async def release_all(self, *, with_transaction: bool = False) -> None:
        before = self._held
        self._of_session.clear()
        if with_transaction:
            self._of_transaction.clear()
        if self._held != before:
            await self._tell()

    def keep_transaction(self, *, is_kept: bool) -> None:
        """Send renewals for a transaction that has locked rows, so that it does not expire while idle."""
        if is_kept and self._keeping is None:
            self._keeping = asyncio.get_running_loop().call_later(RENEWAL_INTERVAL_S, self._has_locks.set)
        elif not is_kept and self._keeping is not None:
            self._keeping.cancel()
            self._keeping = None
            if not self._held:
                self._has_locks.clear()

    async def release_of_transaction(self, kept_count: int = 0) -> None:
        """Release the transaction's locks, except the first ones."""
        if len(self._of_transaction) > kept_count:
            del self._of_transaction[kept_count:]
            await self._tell()

    async def _ask_for(self, lock: Lock, *, waits: bool) -> bool:
        """Ask until the leader decides. Each request also renews the lease."""
        clock = asyncio.get_running_loop().time
        async with self._sending:
            while True:
                sent_s = clock()
                state = await self._request(lock, queues=waits)
                if state == "deadlock":
                    raise Refusal(
                        "40P01", "deadlock detected: connections wait for each other's advisory locks"
                    )
                if state == "taken":
                    return False
                if state == "granted" and clock() - sent_s < TRUSTED_S / 2:  # A late lease is renewed first.
                    self._end_lease_at(sent_s + TRUSTED_S)
                    return True

    async def _request(self, wanted: Lock | None = None, *, queues: bool = False) -> LockState:
        held, sent_s = self._held, asyncio.get_running_loop().time()
        state = await self._send(LockRequest(self._holder, next(self._steps), tuple(held), wanted, queues))
        if self._held:
            self._end_lease_at(0 if state == "lost" else sent_s + TRUSTED_S)
        return state

    def _end_lease_at(self, time_s: float | None) -> None:
        if self._lease is not None and not self._lease.expired():
            self._lease.reschedule(time_s)

    async def _tell(self) -> None:
        """Send the current locks. After a failure, the lease decides what happens."""
        if not self._held:
            self._end_lease_at(None)
        if not (self._held or self._keeping):
            self._has_locks.clear()
        with suppress(SteleError, TimeoutError):
            async with asyncio.timeout(RELEASE_TIMEOUT_S), self._sending:
                await self._request()

    async def _renew(self) -> None:
        while await self._has_locks.wait():
            await asyncio.sleep(RENEWAL_INTERVAL_S)
            with suppress(SteleError):
                async with self._sending:
                    await self._request()
