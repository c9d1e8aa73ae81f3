"""Advisory locks, as leases in the leader's memory. Nothing is stored.

A new leader does not know the locks of the last one. For one lease period it accepts their holders' claims,
and grants no lock. A ledger that was created under this leader has no such locks, and need not wait.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field

from consensus.errors import NotLeader, ReadFailed
from node.background import Background
from node.ledger.reads import Reads
from node.problems import Problem
from stele.wire.locks import LEASE_S, WAIT_S, Lock, LockRequest, LockState
from storage.store import Store

LOCKS_MAX = 100_000
LOCKS_PER_PRINCIPAL_MAX = 20_000
"""The most locks of one principal. Here and in LOCKS_MAX, each holder counts as a further lock."""


@dataclass(eq=False)
class _Holder:
    """A connection of a gateway. It is kept for a lease after its last lock, because of its `step`."""

    ledger_id: bytes
    principal: str
    step: int = -1
    size: int = 0
    held: set[Lock] = field(default_factory=set)
    wanted: Lock | None = None
    has_got: asyncio.Event = field(default_factory=asyncio.Event)
    expiry: asyncio.TimerHandle | None = None


@dataclass
class _Line:
    """The holders of one key, in each mode, and those who wait for it, in order."""

    exclusive: set[_Holder] = field(default_factory=set)
    shared: set[_Holder] = field(default_factory=set)
    waiting: list[_Holder] = field(default_factory=list)

    def holders(self, lock: Lock) -> set[_Holder]:
        return self.shared if lock.shared else self.exclusive

    def blockers(self, holder: _Holder, lock: Lock) -> Iterator[_Holder]:
        """The others whose lock or earlier wish conflicts. As in PostgreSQL, a holder need not queue."""
        for others in (self.exclusive, () if lock.shared else self.shared):
            yield from (each for each in others if each is not holder)
        if holder in self.exclusive or holder in self.shared:
            return
        for each in self.waiting:
            if each is holder:
                return
            if not (lock.shared and each.wanted == lock):
                yield each


class LockTable:
    """The locks of one leadership."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._claims_end_s = self._loop.time() + LEASE_S
        self.inherited: set[bytes] | None = None
        """The ids of the ledgers that an earlier leader may have known; None while that is unknown."""
        self._holders: dict[tuple[bytes, str, str], _Holder] = {}
        self._lines: dict[tuple[bytes, str], _Line] = {}
        self._sizes: Counter[str] = Counter()

    async def request(self, ledger_id: bytes, principal: str, asked: LockRequest) -> LockState:
        """Renew a holder's lease, and change its locks. Raises Problem if there are too many."""
        name = ledger_id, principal, asked.holder
        holder = self._holders.get(name) or _Holder(ledger_id, principal)
        if asked.step < holder.step:
            return "lost"
        self._resize(holder, 1 + len(asked.held) + (asked.wanted is not None))
        self._holders[name], holder.step = holder, asked.step
        if holder.expiry is not None:
            holder.expiry.cancel()
        holder.expiry = self._loop.call_later(LEASE_S, self._expire, name)
        self._keep_only(holder, {*asked.held, asked.wanted})
        if not all(self._claim(holder, each) for each in asked.held):
            self._keep_only(holder, set())
            return "lost"
        if asked.wanted is None or asked.wanted in holder.held:
            return "granted"
        return await self._acquire(holder, asked.wanted, queues=asked.queues)

    async def _acquire(self, holder: _Holder, lock: Lock, *, queues: bool) -> LockState:
        if not queues and self._is_blocked(holder, lock):
            return "taken"
        if claims_s := self._claims_s(holder.ledger_id):
            await asyncio.sleep(min(claims_s, WAIT_S))
            return "waiting"
        if holder.wanted is None:
            if self._would_deadlock(holder, lock):
                return "deadlock"
            holder.wanted = lock
            holder.has_got.clear()
            self._line(holder, lock).waiting.append(holder)
            self._advance(holder.ledger_id, lock.key)
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                await holder.has_got.wait()
        return "granted" if lock in holder.held else "waiting"

    def _claims_s(self, ledger_id: bytes) -> float:
        """For how much longer holders may claim the locks of an earlier leader."""
        is_new = self.inherited is not None and ledger_id not in self.inherited
        return 0.0 if is_new else max(0.0, self._claims_end_s - self._loop.time())

    def _claim(self, holder: _Holder, lock: Lock) -> bool:
        if (
            lock not in holder.held
            and self._claims_s(holder.ledger_id)
            and not self._is_blocked(holder, lock)
        ):
            self._grant(holder, lock)
        return lock in holder.held

    def _line(self, holder: _Holder, lock: Lock) -> _Line:
        return self._lines.setdefault((holder.ledger_id, lock.key), _Line())

    def _blockers(self, holder: _Holder, lock: Lock | None) -> Iterator[_Holder]:
        if lock is not None and (line := self._lines.get((holder.ledger_id, lock.key))):
            yield from line.blockers(holder, lock)

    def _is_blocked(self, holder: _Holder, lock: Lock) -> bool:
        return any(self._blockers(holder, lock))

    def _would_deadlock(self, holder: _Holder, lock: Lock) -> bool:
        if not holder.held:  # No other session waits for this holder.
            return False
        seen: set[_Holder] = set()
        rest = [*self._blockers(holder, lock)]
        while rest and holder not in seen:
            if (other := rest.pop()) not in seen:
                seen.add(other)
                rest += self._blockers(other, other.wanted)
        return holder in seen

    def _grant(self, holder: _Holder, lock: Lock) -> None:
        self._line(holder, lock).holders(lock).add(holder)
        holder.held.add(lock)

    def _keep_only(self, holder: _Holder, kept: set[Lock | None]) -> None:
        """Release a holder's other locks, and its place in line for another."""
        released = {each for each in holder.held if each not in kept}
        holder.held -= released
        for each in released:
            self._line(holder, each).holders(each).remove(holder)
        if holder.wanted is not None and holder.wanted not in kept:
            self._line(holder, holder.wanted).waiting.remove(holder)
            released.add(holder.wanted)
            holder.wanted = None
        for key in {each.key for each in released}:
            self._advance(holder.ledger_id, key)

    def _advance(self, ledger_id: bytes, key: str) -> None:
        """Grant a key to those in line who can have it now."""
        line = self._lines[ledger_id, key]
        for each in [*line.waiting]:
            if each.wanted is not None and not self._is_blocked(each, each.wanted):
                line.waiting.remove(each)
                self._grant(each, each.wanted)
                each.wanted = None
                each.has_got.set()
        if not (line.exclusive or line.shared):
            del self._lines[ledger_id, key]

    def _expire(self, name: tuple[bytes, str, str]) -> None:
        holder = self._holders.pop(name)
        self._keep_only(holder, set())
        self._resize(holder, 0)

    def _resize(self, holder: _Holder, size: int) -> None:
        added, sizes = size - holder.size, self._sizes
        if added > 0 and (
            sizes[holder.principal] + added > LOCKS_PER_PRINCIPAL_MAX or sizes.total() + added > LOCKS_MAX
        ):
            limits = f"{LOCKS_PER_PRINCIPAL_MAX} advisory locks, and all together {LOCKS_MAX}"
            raise Problem("query-too-large", f"a principal may have {limits}: release some")
        sizes[holder.principal] += added
        holder.size = size
        if not sizes[holder.principal]:
            del sizes[holder.principal]


class AdvisoryLocks:
    """Keeps a LockTable for each leadership of this node."""

    def __init__(self, store: Store, reads: Reads, background: Background) -> None:
        self._store, self._reads, self._background = store, reads, background
        self._table: LockTable | None = None

    def on_leadership(self, leads: bool) -> None:
        self._table = LockTable() if leads else None
        if self._table is not None:
            self._background.start("advisory-locks", self._note_ledgers(self._table))

    async def _note_ledgers(self, table: LockTable) -> None:
        with suppress(NotLeader, ReadFailed):  # Then all ledgers wait.
            await self._reads.strong()
            table.inherited = {each.id for each in self._store.ledgers()}

    async def request(self, ledger: str, ledger_id: bytes, principal: str, asked: LockRequest) -> LockState:
        """As LockTable.request. Also raises what a strong read raises, LedgerUnknown and LedgerReplaced."""
        await self._reads.strong()  # A deposed leader must not prolong a lease.
        if ledger_id:
            self._store.check_identity(ledger, ledger_id)
        if self._table is None:
            raise NotLeader(None)
        return await self._table.request(self._store.id_of(ledger), principal, asked)
