"""Locks on rows, for which the gateway's transactions wait as they would in PostgreSQL.

Every commit is still checked, and other writers ignore the locks. So a transaction may lose the lock of a
write. It keeps one of FOR UPDATE, which may guard work outside the ledger. Unlike a turn (turns.py), a lock
needs no earlier conflict.
"""

from __future__ import annotations

import asyncio
from collections.abc import Hashable
from contextlib import suppress
from dataclasses import dataclass, field

from node.problems import Problem

HOLD_S_MAX = 10.0
"""How long the next in line waits for one holder before it takes the lock of a write away."""

LOCKS_PER_TRANSACTION_MAX = 1_000
"""A transaction does not lock or wait for further rows."""

Lines = dict[Hashable, list["_Claim"]]
"""The claims on each row, in order of arrival. A claim is granted if no earlier one conflicts with it."""


@dataclass(eq=False, slots=True)
class _Claim:
    owner: RowLocks
    lines: Lines
    row: Hashable
    is_shared: bool
    is_kept: bool
    ended: asyncio.Event = field(default_factory=asyncio.Event)

    def blockers(self) -> list[_Claim]:
        line = [] if self.ended.is_set() else self.lines[self.row]
        earlier = line[: line.index(self)] if line else []
        others = [each for each in earlier if each.owner is not self.owner]
        return [each for each in others if not (each.is_shared and self.is_shared)]

    def end(self) -> None:
        if not self.ended.is_set():
            self.ended.set()
            self.lines[self.row].remove(self)
            if not self.lines[self.row]:
                del self.lines[self.row]


class RowLocks:
    """The locks of one transaction. Only its last claim can be waiting."""

    def __init__(self) -> None:
        self.claims: list[_Claim] = []
        self.at_savepoints: dict[int, int] = {}
        """The number of claims at each savepoint."""
        self._has_ended = False

    async def take(
        self, lines: Lines, row: Hashable, *, is_shared: bool, may_wait: bool, is_kept: bool
    ) -> bool:
        """Wait for a row, and return whether the lock is new. The caller limits the time.

        With `is_kept`, no waiter takes the lock away.
        Raises Problem, and TimeoutError unless it `may_wait`. The caller must then release the claim.
        """
        own = [each for each in lines.get(row, ()) if each.owner is self]
        for each in own:
            each.is_kept |= is_kept
        is_held = any(is_shared or not each.is_shared for each in own)
        if is_held or self._has_ended or len(self.claims) >= LOCKS_PER_TRANSACTION_MAX:
            return False
        claim, line = _Claim(self, lines, row, is_shared, is_kept), lines.setdefault(row, [])
        # A holder of a shared lock goes before those who wait for it.
        line.insert(sum(not each.blockers() for each in line) if own else len(line), claim)
        self.claims.append(claim)
        if not may_wait and claim.blockers():
            raise TimeoutError
        if len(self.claims) > 1 and self._is_deadlocked():
            detail = "deadlock detected: transactions wait for each other's rows; run this one again"
            # Not 40P01: programs retry 40001, and would take another code for a lasting error.
            raise Problem("condition-failed", detail)
        while blockers := claim.blockers():
            nearest = blockers[-1]
            is_holder = not nearest.blockers()
            with suppress(TimeoutError):
                async with asyncio.timeout(HOLD_S_MAX):
                    await nearest.ended.wait()
            if is_holder and not nearest.is_kept:
                nearest.end()
        return True

    def _is_deadlocked(self) -> bool:
        seen: set[RowLocks] = set()
        rest = self.claims[-1].blockers()
        while rest and self not in seen:
            if (other := rest.pop().owner) not in seen:
                seen.add(other)
                rest += other.claims[-1].blockers()
        return self in seen

    def release(self, kept_count: int) -> None:
        """Release all locks but the first ones."""
        while len(self.claims) > kept_count:
            self.claims.pop().end()

    def end(self) -> None:
        """Release all locks, and take no more."""
        self._has_ended = True
        self.release(0)
