"""Log compaction: which entries may be deleted (Raft thesis chapter 5)."""

from __future__ import annotations

from collections import deque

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
        self._erasure_wait_s = catch_up.erasure_wait_s
        # Requests that may still wait for members: when each wait begins, and where the log may begin then.
        self._requests: deque[tuple[float, int]] = deque()
        self._overdue_index = 0
        self.is_space_short = False
        """Whether disk space is low.

        If so, the log kept for a member that catches up is limited (LOG_PINNED_FACTOR), and requested
        compactions do not wait `erasure_wait_s` for absent members.
        """

    def request(self, index: int) -> None:
        """Requests deletion of the log up to `index`, once this member has applied a later command entry.

        All members must have that later entry too, or `erasure_wait_s` must have passed. Followers wait as
        well, because they may become the leader. A restart forgets the request.
        """
        self._state.check_running()
        if index <= self._unwanted_index:
            return
        self._unwanted_index, now = index, self._state.clock()
        begins_at = now + self._erasure_wait_s / limits.COMPACTION_REQUESTS_MAX
        if self._requests and now < self._requests[-1][0]:
            begins_at, _ = self._requests.pop()
        self._requests.append((begins_at, index + 1))
        self._state.request_tick()

    def advance(self) -> None:
        """Deletes the oldest log entries in one atomic batch (F6 in docs/internals/consensus.md).

        These are entries that every member has, and entries beyond the retained size (members that lack them
        get a snapshot). Entries that `request` names are deleted too, however few; other small deletions are
        postponed.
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
        elif not self._is_worth_a_tombstone(index):
            return
        # Entries behind the last one applied to the state machine may be needed again after a crash.
        index = min(index, self._machine.applied_index)
        if index > log.first_index:
            log.delete_before(index)

    def _is_worth_a_tombstone(self, index: int) -> bool:
        """Whether the entries before `index` are worth a range tombstone."""
        if index - self._log.first_index >= limits.LOG_COMPACTION_STEP_ENTRIES:
            return True
        step_size_bytes = min(limits.LOG_COMPACTION_STEP_SIZE_BYTES, self._retained_size_bytes)
        return index > self._log.first_index and self._log.sizes.before(index) >= step_size_bytes

    def _outgrown_before(self) -> int:
        """The first log index to keep under the size limit; lower if a member is catching up."""
        sizes, pinned = self._log.sizes, self._state.pinned_index or self._log.last_index
        if self.is_space_short:
            pinned = max(pinned, sizes.first_within(limits.LOG_PINNED_FACTOR * self._retained_size_bytes))
        return min(sizes.first_within(self._retained_size_bytes), pinned)

    def _unwanted_before(self) -> int:
        """The first log index to keep after a requested compaction; 0 if none is pending.

        The request waits up to `erasure_wait_s` for absent members, which afterwards need a snapshot.
        Entries that responsive or catching-up members need are kept beyond that time.
        """
        if self._unwanted_index < self._log.first_index:
            self._requests.clear()
            return 0
        state, overdue = self._state, self._overdue()
        held = min(state.retain_index, state.last_applied)
        if not self._keeps_for_all and overdue > held:
            held = max(held, self._replication.needed_index(min(overdue, state.pinned_index or overdue)))
        return min(held, self._unwanted_index + 1)

    def _overdue(self) -> int:
        """The index up to which compaction requests no longer wait for absent members."""
        since = self._state.clock() - (0.0 if self.is_space_short else self._erasure_wait_s)
        while self._requests and self._requests[0][0] <= since:
            _, self._overdue_index = self._requests.popleft()
        return self._overdue_index
