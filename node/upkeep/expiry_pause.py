"""Pauses expiry after a restore, recovery, import or clock jump, until an administrator resumes it.

Restored data lacks the legal holds that were placed later, so expiry could erase protected documents. Each
pause is a document in the table "expiry_pauses" of $system, and resuming deletes it. Every client may read
$system, so the documents name a ledger only by its id.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Literal

import structlog

from consensus.errors import NotLeader
from consensus.replica import Replica
from node.ledger.committer import CommitError, Committer, Overloaded
from node.ledger.own_ledgers import SYSTEM_LEDGER, WRITTEN_BY, make_table
from node.stamps import Stamps
from node.upkeep.clock_steps import ClockSteps
from stele.backup.mark import RESTORE_MARK
from stele.format.canonical import canonicalize
from storage.commands import Operation, Transact
from storage.database import directory
from storage.limits import SCAN_LIMIT_MAX
from storage.outcomes import Refused
from storage.store import Store
from storage.view import View

PAUSES_TABLE = "expiry_pauses"

WHOLE_CLUSTER = "cluster"
"""The key of the document that pauses expiry in all ledgers. For one ledger, the key is its id in hex."""

CLOCK = "clock"
"""The key of the document that records a clock jump.

It is separate from WHOLE_CLUSTER, because expiry may be paused for another cause at the same time.
"""

POLL_S = 0.25

FOLLOWING_S = 30.0
"""After following a leader this long, a restored node need not pause automatic erasure.

The pause protects legal holds that the backup lacks. The leader either has those holds, or was restored too
and has already paused automatic erasure.
"""

Cause = Literal["recovery", "restore", "import", "clock"]

_log = structlog.get_logger("node.expiring")


def pausing(key: str, cause: Cause, stamps: Stamps) -> Operation:
    """Build the write that pauses automatic expiry, and records the cause."""
    return Operation("put", PAUSES_TABLE, key, _document(cause), stamps.salt())


def _document(cause: Cause) -> bytes:
    return canonicalize({"cause": cause})


class ExpiryPause:
    """Pauses and resumes automatic expiry, and tells the erasing tasks whether they must wait."""

    def __init__(
        self, store: Store, replica: Replica, committer: Committer, stamps: Stamps, data_dir: Path
    ) -> None:
        self._store = store
        self._replica = replica
        self._committer = committer
        self._stamps = stamps
        self._mark = data_dir / directory.STORE / RESTORE_MARK
        self._is_restored = self._mark.exists()
        """Whether the node has yet to record a pause of automatic erasure after a restore.

        Applies to a node that was started from a backup without `steled recover`.
        """
        self._steps = ClockSteps()
        self._size_before_step = self._system_size()
        """The number of blocks in $system at the last check that found no clock jump."""
        self.with_abandoned_uploads: set[bytes] = set()
        """The ids of ledgers whose abandoned uploads this node has not erased, because expiry is paused."""

    def is_paused(self, ledger_id: bytes) -> bool:
        """Whether automatic expiry is paused in a ledger, as far as this node has applied the log."""
        return self._may_lack_holds(ledger_id) or self.doubts_clock()

    def doubts_clock(self) -> bool:
        """Whether expiry is paused for a clock jump. A follower's jump counts once it becomes leader."""
        return (self._has_stepped() and self._replica.is_leader) or self._recorded(CLOCK) is not None

    def may_expire(self, ledger_id: bytes) -> bool:
        """Whether this node may propose an automatic erasure now. Ask again before each one."""
        # A new leader may not have applied the record of its recovery yet.
        return self._replica.is_leader and not self._replica.is_new_leader and not self.is_paused(ledger_id)

    def waiting(self) -> list[str]:
        """The names of the paused ledgers in which something can expire."""
        ids = {each.ledger_id for each in self._store.tables_that_expire()} | self.with_abandoned_uploads
        return sorted(
            name
            for name, state in self._store.machine.ledgers.items()
            if state.row.id in ids and not state.row.importing and self.is_paused(state.row.id)
        )

    def alarms(self) -> list[str]:
        """Alarms for paused expiry: one per ledger that may have lost legal holds, one for a clock jump."""
        alarms = [
            f"expiry waits in ledger {name!r}, because a restore, recovery or import may have lost holds: "
            "place them again, then run `stele retention resume`"
            for name in self.waiting()
            if self._may_lack_holds(self._store.id_of(name))
        ]
        if self.doubts_clock():
            alarms.append(
                "expiry waits, because the clock has stepped by more than an hour: correct the clocks and "
                "the ledgers' times (docs/runbooks/clocks.md), then run `stele retention resume`"
            )
        return alarms

    async def pause_import(self, ledger: str, by: str) -> None:
        """Pause expiry in a ledger whose import is about to finish, since it may lack legal holds.
        Imports from QLDB, which has no holds, are exempt.

        Call after a read barrier. Raises NotLeader and CommitError.
        """
        info = self._store.ledger(ledger)
        if info is not None and info.importing and info.replayed is None:
            await self._write([pausing(info.id.hex(), "import", self._stamps)], by)

    async def resume(self, by: str) -> list[str]:
        """Resume expiry everywhere except in unfinished imports.

        Returns the names of the ledgers that were paused and have data that can expire. Call after a read
        barrier. Raises NotLeader and CommitError.
        """
        await self._record_restore()
        await self._record_step()
        waiting, view = self.waiting(), self._pauses()
        importing = {each.id.hex() for each in self._store.ledgers() if each.importing}
        after: str | None = ""
        while view is not None and after is not None:
            page = view.scan(PAUSES_TABLE, after=after, limit=SCAN_LIMIT_MAX)
            ended = [each.key for each in page.revisions if each.key not in importing]
            if ended:
                deletes = [Operation("delete", PAUSES_TABLE, key, b"", self._stamps.salt()) for key in ended]
                await self._write(deletes, by)
            after = page.after
        self._has_stepped()  # Accepts the clock now, so that the next step counts.
        return waiting

    async def run(self) -> None:
        """Pause expiry after a restore from a backup or a clock jump. Runs as a background task."""
        followed_s = 0.0
        while True:
            await asyncio.sleep(POLL_S)
            follows = self._replica.leader_id is not None and not self._replica.is_leader
            followed_s = followed_s + POLL_S if follows else 0.0
            has_stepped = self._has_stepped()
            if self._is_restored and followed_s >= FOLLOWING_S:
                self._forget_restore()
            elif self._replica.is_leader and (self._is_restored or has_stepped):
                try:
                    await self._record_restore()
                    await self._record_step()
                except (NotLeader, CommitError) as error:
                    _log.info("the pause of expiry is not recorded yet; retrying", reason=str(error))

    async def _record_restore(self) -> None:
        if self._is_restored:
            await self._write([pausing(WHOLE_CLUSTER, "restore", self._stamps)], WRITTEN_BY)
            self._forget_restore()

    async def _record_step(self) -> None:
        # A new leader may not have applied an earlier pause, or its end.
        if self._has_stepped() and not self._replica.is_new_leader and self._recorded(CLOCK) is None:
            keys = [key for key in (CLOCK, WHOLE_CLUSTER) if self._recorded(key) is None]
            await self._write([pausing(key, "clock", self._stamps) for key in keys], WRITTEN_BY)
            _log.warning("the clock has stepped; expiry waits for `stele retention resume`")

    def _has_stepped(self) -> bool:
        """Whether this node's clock has jumped. A jump is forgotten once expiry has been resumed."""
        if self._steps.exceed_limit():
            view = self._pauses()
            newest = None if view is None else view.get(PAUSES_TABLE, CLOCK)
            if newest is None or newest.op == "put" or newest.seq < self._size_before_step:
                return True
            self._steps.accept()
        self._size_before_step = self._system_size()
        return False

    def _system_size(self) -> int:
        state = self._store.machine.ledgers.get(SYSTEM_LEDGER)
        return 0 if state is None else state.size

    def _may_lack_holds(self, ledger_id: bytes) -> bool:
        found = [self._recorded(key) for key in (WHOLE_CLUSTER, ledger_id.hex())]
        return self._is_restored or any(each not in (None, _document("clock")) for each in found)

    def _recorded(self, key: str) -> bytes | None:
        """The JSON document under `key` that pauses automatic erasure; None if absent or deleted."""
        view = self._pauses()
        newest = None if view is None else view.get(PAUSES_TABLE, key)
        return newest.payload if newest is not None and newest.op == "put" else None

    def _forget_restore(self) -> None:
        self._mark.unlink(missing_ok=True)
        self._is_restored = False

    def _pauses(self) -> View | None:
        """A current view of $system, which stores the expiry pauses; None if none was ever recorded."""
        view = None if self._store.ledger(SYSTEM_LEDGER) is None else self._store.view(SYSTEM_LEDGER)
        return None if view is None or view.table(PAUSES_TABLE) is None else view

    async def _write(self, operations: list[Operation], by: str) -> None:
        refused = await make_table(self._store, self._committer, self._stamps, SYSTEM_LEDGER, PAUSES_TABLE)
        at = self._stamps.now_us()
        command = Transact(SYSTEM_LEDGER, self._stamps.transaction_id(at), at, by, tuple(operations))
        outcome = refused or await self._committer.submit(command)
        if isinstance(outcome, Refused):  # For example, another request has just resumed.
            raise Overloaded(
                f"{SYSTEM_LEDGER} has refused a change of the pauses of expiry: {outcome.detail}"
            )
