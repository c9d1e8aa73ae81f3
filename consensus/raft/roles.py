"""Tracks one member's role, term and vote, using the state machine of the library PySyncObj.

PySyncObj 0.3.17 makes every transition of thesis figure 3.3: from follower to candidate to leader and back.
It is given one placeholder peer for the rest of the cluster: election.py counts the real votes and reports a
majority. PySyncObj's log, snapshots, links and commit rule lose writes (docs/internals/consensus.md), so
they are not used.

Only this file imports PySyncObj and knows its private names; a test compares them with its source.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.node import Node

from consensus.config import Role
from consensus.raft.state import State

if TYPE_CHECKING:

    class Transport:
        """The stock transport: it is ready, and keeps the callbacks it is given."""

        def __init__(self, sync_obj: None, self_node: None, other_nodes: tuple[()]) -> None: ...

else:
    from pysyncobj.transport import Transport

STOCK_VERSION = "0.3.17"

_ROLES = tuple(Role)
_OTHERS = Node("the others")


class _NoTransport(Transport):
    """Sends nothing: election.py decides when to ask for votes."""

    def __init__(self) -> None:
        super().__init__(None, None, ())

    def send(self, node: object, message: object) -> bool:
        return False


class Roles:
    """The only writer of `term`, `voted_for`, `role`, `leads` and `leader_id` in `state`.

    Term and vote are staged in the log with each transition; the core syncs them before it sends anything.
    """

    def __init__(self, state: State) -> None:
        self._state = state
        conf = SyncObjConf(autoTick=False, logCompactionMinTime=math.inf)
        self._engine: Any = SyncObj(Node(state.node_id), [_OTHERS], conf=conf, transport=_NoTransport())
        self._engine._SyncObj__onNodeConnected(_OTHERS)
        self._engine._SyncObj__setCurrentTerm(state.log.current_term, state.log.voted_for)
        self._show()

    def adopt(self, term: int) -> None:
        """Enters a later term, as a follower that has not voted in it (thesis section 3.3)."""
        self._engine._SyncObj__setCurrentTerm(term, None)
        self.follow(None)

    def follow(self, leader_id: str | None) -> None:
        """Follows the leader of this term; None while it is not known."""
        self._engine._SyncObj__raftLeader = None if leader_id is None else Node(leader_id)
        self._engine._SyncObj__setState(Role.FOLLOWER)
        self._show()

    def campaign(self) -> None:
        """Becomes a candidate of the next term and votes for itself, as after a timeout."""
        self._engine._SyncObj__raftElectionDeadline = -math.inf
        self._engine.doTick()
        self._show()

    def win(self) -> None:
        """Becomes the leader: a majority has voted for this candidate."""
        self._receive(_OTHERS, type="response_vote", term=self._state.term)
        # PySyncObj appends an entry to its own log, which is not used: delete all but that one.
        self._engine._SyncObj__deleteEntriesTo(self._engine._SyncObj__getCurrentLogIndex())

    def vote(self, candidate_id: str) -> bool:
        """Votes for the first candidate that asks in a term; whether that is `candidate_id`.

        Thesis section 3.4. PySyncObj does not answer again once it has voted, so a candidate whose answer was
        lost would never get the vote. Repeating a vote for the same candidate is safe.
        """
        if self._state.voted_for is None:
            newest = {"last_log_term": math.inf, "last_log_index": math.inf}
            self._receive(Node(candidate_id), type="request_vote", term=self._state.term, **newest)
        return self._state.voted_for == candidate_id

    def _receive(self, node: Any, **message: object) -> None:
        self._engine._SyncObj__onMessageReceived(node, message)
        self._show()

    def _show(self) -> None:
        engine, state = self._engine, self._state
        state.term = engine._SyncObj__raftCurrentTerm
        state.voted_for = engine._SyncObj__votedForNodeId
        state.role = _ROLES[engine._SyncObj__raftState]
        state.leads = state.role is Role.LEADER
        state.leader_id = None if engine._SyncObj__raftLeader is None else engine._SyncObj__raftLeader.id
        state.log.set_hard_state(state.term, state.voted_for)
        state.request_tick()
