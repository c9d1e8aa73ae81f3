"""Leadership transfer (Raft thesis section 3.10)."""

from __future__ import annotations

import math
from dataclasses import dataclass

from consensus.errors import TransferFailed
from consensus.raft.messages import TimeoutNow
from consensus.raft.proposals import Completion, fail, succeed
from consensus.raft.reads import Reads
from consensus.raft.replication import Replication
from consensus.raft.state import State


@dataclass(slots=True)
class Attempt:
    """One transfer. At `deadline`, the leader gives up and accepts proposals again."""

    target_id: str
    completion: Completion
    deadline: float
    asked_at: float = -math.inf


class Transfer:
    """Hands the leadership to another voter, one attempt at a time. Runs on the old leader."""

    def __init__(self, state: State, replication: Replication, reads: Reads) -> None:
        self._state = state
        self._replication = replication
        self._reads = reads
        self.attempt: Attempt | None = None

    def begin(self, target_id: str | None, completion: Completion) -> None:
        """Transfers the leadership to `target_id`, or to the most up-to-date follower.

        Proposals are refused until the transfer is done or, after an election timeout, has failed.
        `completion` gets the id of the new leader, or TransferFailed. Raises NotLeader, TransferFailed.
        """
        state = self._state
        state.check_leads()
        if self.attempt is not None:
            raise TransferFailed(f"the leadership is already being transferred to {self.attempt.target_id}")
        target_id = self._most_complete() if target_id is None else target_id
        if target_id not in state.membership.voter_ids - {state.node_id}:
            raise TransferFailed(f"{target_id!r} is not another voter of this cluster")
        if self._replication.progress[target_id].declines:
            raise TransferFailed(f"{target_id} declines: it is about to stop, or its log says why")
        self._reads.give_up_lease()
        self.attempt = Attempt(target_id, completion, state.clock() + state.timing.election_s_min)
        state.request_tick()

    def _most_complete(self) -> str:
        """The id of the connected voter with the most entries; in a tie, the voter heard from last.

        Raises TransferFailed if no voter has nearly the whole log: writes would stop while it catches up.
        """
        state, progress = self._state, self._replication.progress
        connected = (state.membership.voter_ids - {state.node_id}) & state.connected
        willing = [each for each in sorted(connected) if not progress[each].declines]
        if not willing:
            raise TransferFailed("no other voter is available: they are disconnected, or decline")
        candidates = [each for each in willing if self._replication.caught_up(each)]
        if not candidates:
            raise TransferFailed("no other voter has caught up with the log yet")
        return max(candidates, key=lambda each: (progress[each].match_index, progress[each].silent_since))

    def advance(self) -> None:
        """Tells the target to campaign once it has the whole log; repeats it if needed.

        This leader applies everything first, so that no proposer is left without an answer.
        """
        attempt, state = self.attempt, self._state
        if attempt is None:
            return
        now = state.clock()
        if not state.leads and state.leader_id is not None:
            self.attempt = None
            succeed(attempt.completion, state.leader_id)
        elif now >= attempt.deadline or self._is_leaving(attempt.target_id):
            self.fail(f"{attempt.target_id} did not take over in time, or is gone")
        elif state.leads and now - attempt.asked_at >= state.timing.heartbeat_s:
            match_index = self._replication.progress[attempt.target_id].match_index
            if match_index == state.log.last_index == state.last_applied:
                attempt.asked_at = now
                state.outbox.put(attempt.target_id, TimeoutNow(state.term))

    def _is_leaving(self, target_id: str) -> bool:
        progress = self._replication.progress.get(target_id)
        return target_id not in self._state.connected or (progress is not None and progress.declines)

    def fail(self, reason: str) -> None:
        attempt, self.attempt = self.attempt, None
        if attempt is not None:
            fail(attempt.completion, TransferFailed(reason))
