"""Log compaction: which entries may be deleted (Raft thesis chapter 5)."""

from __future__ import annotations

import math

from consensus import limits
from consensus.config import CatchUp
from consensus.raft.replication import Replication
from consensus.raft.state import State
from consensus.state_machine import StateMachine


class Compaction:
    """Compacts the log of one member.

    With `keeps_for_all`, an entry is deleted only once every member has it, because no snapshots are sent.
    """

    def __init__(
        self,
        state: State,
        machine: StateMachine,
        replication: Replication,
        catch_up: CatchUp,
        *,
        keeps_for_all: bool,
    ) -> None:
        self._state = state
        self._log = state.log
        self._machine = machine
        self._replication = replication
        self._retained_size_bytes = catch_up.log_retained_size_bytes
        self._keeps_for_all = keeps_for_all
        self._unwanted_index = 0
        # On a follower: requests of this interval, requests before it, and when it ends (`_overdue`).
        self._awaited_index = self._overdue_index = 0
        self._overdue_at = -math.inf

    def request(self, index: int) -> None:
        """Compacts the log up to `index` once this member has applied a later payload.

        Members that the leader hears must hold it, too. A restart forgets the request.
        """
        self._state.check_running()
        self._unwanted_index = max(self._unwanted_index, index)

    def advance(self) -> None:
        """Deletes the oldest entries in one atomic batch (F6).

        These are entries that every member has, entries beyond the retained size (members that lack them get
        a snapshot), and entries that `request` names, however few.
        """
        log, state = self._log, self._state
        held = min(state.retain_index, state.last_applied)
        index = held - limits.LOG_RETAINED_ENTRIES
        if log.sizes.total > limits.LOG_RETAINED_ENTRIES_SIZE_BYTES_MAX:
            index = max(index, min(held, log.sizes.first_within(limits.LOG_RETAINED_ENTRIES_SIZE_BYTES_MAX)))
        if not self._keeps_for_all and log.sizes.total > self._retained_size_bytes:
            index = max(index, self._outgrown_before())
        unwanted = self._unwanted_before()
        if unwanted > log.first_index:
            index = max(index, unwanted)
        elif not self._worth_it(index):
            return
        # Entries behind the last one applied to the state machine may be needed again after a crash.
        index = min(index, self._machine.applied_index)
        if index > log.first_index:
            log.delete_before(index)

    def _worth_it(self, index: int) -> bool:
        """Whether the entries before `index` are worth a range tombstone."""
        if index - self._log.first_index >= limits.LOG_COMPACTION_STEP_ENTRIES:
            return True
        step_size_bytes = min(limits.LOG_COMPACTION_STEP_SIZE_BYTES, self._retained_size_bytes)
        return index > self._log.first_index and self._log.sizes.before(index) >= step_size_bytes

    def _outgrown_before(self) -> int:
        """Where the log must begin to keep its size; members that catch up may need more."""
        log, state = self._log, self._state
        pinned = self._replication.pinned_index(log.last_index) if state.leads else log.last_index
        outgrown = log.sizes.first_within(limits.LOG_PINNED_FACTOR * self._retained_size_bytes)
        return min(log.sizes.first_within(self._retained_size_bytes), max(pinned, outgrown))

    def _unwanted_before(self) -> int:
        """Where the log may begin after a `request`; 0 without one.

        Entries that recently heard members lack are kept; other members get a snapshot.
        """
        if self._unwanted_index < self._log.first_index:
            return 0
        held = min(self._state.retain_index, self._state.last_applied)
        if not self._keeps_for_all:
            last = self._machine.applied_index
            held = max(held, self._replication.needed_index(last) if self._state.leads else self._overdue())
        return min(held, self._unwanted_index + 1)

    def _overdue(self) -> int:
        """On a follower, where the log may begin after a `request` that is old enough.

        This follower may become the leader. Without the delay, it would have to send a snapshot to every
        member that was away for a moment.
        """
        now = self._state.clock()
        if now >= self._overdue_at:
            self._overdue_at = now + limits.SNAPSHOT_ABANDONED_S
            self._overdue_index, self._awaited_index = self._awaited_index, self._unwanted_index + 1
        return self._overdue_index
