"""Ensures that the result of a read as of a past time never changes afterwards.

Each block's time is later than that of every earlier block. So once a block has reached a time, reads as of
that time are final. For a later time, the leader first replicates a command that forbids new blocks up to
that time ("closes" the ledger). One command serves all waiting readers (docs/internals/consensus.md).
"""

from __future__ import annotations

import asyncio
from typing import Protocol

from consensus.errors import NotLeader
from node.ledger.committer import Submitter
from node.ledger.reads import Reader
from node.problems import Problem
from stele.format.times import format_time
from storage.commands import CloseTime
from storage.errors import LedgerImporting, LedgerUnknown
from storage.limits import TIME_AHEAD_US
from storage.outcomes import Outcome, Refused
from storage.store import Store

AS_OF_AHEAD_S_MAX = 1.0
"""How far `as_of` may be ahead of the leader's clock. The request waits until that time."""


class NotPast(Exception):
    """The requested time is in the future.

    `now_us` is the server's time, in microseconds.
    """

    def __init__(self, at: int, now_us: int) -> None:
        super().__init__(f"{format_time(at)} is in the future: the server's clock says {format_time(now_us)}")
        self.now_us = now_us


class TimeAhead(Exception):
    """A wrong clock has dated a ledger's blocks in the future.

    Until the ledger's time is corrected, the result of a read as of a recent time could still change.
    """

    def __init__(self, ledger: str) -> None:
        super().__init__(
            f"a wrong clock has put the time of ledger {ledger!r} ahead; correct it with "
            "'stele ledger correct-time'"
        )


class Clock(Protocol):
    def now_us(self) -> int: ...


class Past:
    """Makes reads as of a time repeatable, by ensuring that all new blocks get later times.

    Belongs to one event loop.
    """

    def __init__(self, store: Store, reader: Reader, submitter: Submitter, clock: Clock) -> None:
        self._store = store
        self._reader = reader
        self._submitter = submitter
        self._clock = clock
        self._closing: dict[str, asyncio.Future[Outcome]] = {}

    async def reached(self, ledger: str, at: int) -> None:
        """Wait until no later block can get a time at or below `at` (microseconds).

        Raises NotPast, TimeAhead, LedgerImporting, LedgerUnknown, NotLeader on a follower that cannot know,
        Problem for a time after the ledger's move, and what the committer raises.
        """
        self._check_imported(ledger, at)
        if self._is_past(ledger, at):
            return
        if not self._reader.is_leader:
            raise NotLeader(self._reader.leader_id)
        if self._store.journal(ledger).is_ahead(self._latest()):
            raise TimeAhead(ledger)
        await self._wait_for(at)
        while not self._is_past(ledger, at):
            under_way = self._closing.get(ledger)
            if under_way is None:
                await self._close(ledger)
            else:
                await asyncio.wait([under_way])

    def alarms(self) -> list[str]:
        """An alarm for each ledger whose time a wrong clock has set into the future."""
        latest = self._latest()
        ledgers = [info.name for info in self._store.ledgers()]
        return [str(TimeAhead(name)) for name in ledgers if self._store.journal(name).is_ahead(latest)]

    def _latest(self) -> int:
        """The latest plausible time of a ledger, in microseconds. Later times imply a wrong clock.

        The margin is half of TIME_AHEAD_US, the threshold for correcting a ledger's time, so that clocks that
        differ a little agree on which times are wrong.
        """
        return self._clock.now_us() + TIME_AHEAD_US // 2

    def _check_imported(self, ledger: str, at: int) -> None:
        """Refuse a read as of a time after the last block of an unfinished import.

        Imported blocks keep their original times, so blocks that are still to come could change the result.
        """
        info = self._store.ledger(ledger)
        if info is None or not info.importing or self._store.seq_at(ledger, at - 1) != info.size - 1:
            return
        if not self._reader.is_leader:
            raise NotLeader(self._reader.leader_id)
        raise LedgerImporting(ledger, "cannot be read as of a time after its last block")

    def _is_past(self, ledger: str, at: int) -> bool:
        return self._store.journal(ledger).is_past(at, self._latest())

    async def _wait_for(self, at: int) -> None:
        """Wait until `at`, if it is only slightly in the future. Raises NotPast."""
        now_us = self._clock.now_us()
        if at - now_us > AS_OF_AHEAD_S_MAX * 1_000_000:
            raise NotPast(at, now_us)
        while at > now_us:
            await asyncio.sleep((at - now_us) / 1_000_000)
            now_us = self._clock.now_us()

    async def _close(self, ledger: str) -> None:
        """Commit a command that makes all new blocks dated after now. Concurrent reads share one command."""
        closing = self._submitter.submit_ahead(CloseTime(ledger, self._clock.now_us()))
        self._closing[ledger] = closing
        closing.add_done_callback(lambda done: self._closed(ledger, done))
        outcome = await asyncio.shield(closing)
        if isinstance(outcome, Refused):
            if outcome.reason in ("overloaded", "ledger-read-only"):  # The target may have later blocks.
                raise Problem(outcome.reason, outcome.detail)
            raise LedgerUnknown(ledger)

    def _closed(self, ledger: str, closing: asyncio.Future[Outcome]) -> None:
        del self._closing[ledger]
        if not closing.cancelled():
            closing.exception()  # Mark it as retrieved: its waiters may be gone.
