"""Check promises against the disks, as a power cut would leave them.

Invariants of Raft's proof (thesis section 3.6.3 and appendix B) that break long before their consequences
show: a message promises only what is on its sender's disk, a server votes once a term, a leader has the votes
of a majority, a leader's view of a follower's log is correct, and a committed entry is on enough disks that
no server without it can be elected. A server that lost its disk has a new incarnation, and counts as another.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple, Protocol

from chaos.simulation.disk import OrderedRows, SimulatedDisk
from chaos.simulation.violation import Violation
from consensus import membership_history
from consensus.log.record import Kind, kind_of, payload_of
from consensus.log.rows import entry_key
from consensus.membership import Membership, decode
from consensus.raft.core import RaftCore
from consensus.raft.messages import (
    AppendResponse,
    Contacts,
    Installing,
    Message,
    PreVote,
    PreVoteResponse,
    RequestVote,
    VoteResponse,
)
from consensus.raft.state import State

# The rows of consensus/log/rows.py, parsed here independently.
_BOUNDS = struct.Struct(">IBQQQ")
_TERM = struct.Struct(">IQ")
_CHECKSUM_SIZE_BYTES = 4
_ROWS_PARSED_MAX = 256

_PROMISE_NOTHING = (PreVote, PreVoteResponse, Contacts, Installing)


class Server(Protocol):
    """The parts of a node that are inspected."""

    id: str
    disk: SimulatedDisk
    core: RaftCore | None
    bootstrap: Membership

    @property
    def incarnation(self) -> bytes: ...


class _LogEnd(NamedTuple):
    """Compared as votes compare logs (thesis section 3.6.1)."""

    last_term: int
    last_index: int


class Evidence:
    """Checks the disks and messages of one history."""

    def __init__(self, servers: Mapping[str, Server]) -> None:
        self._servers = servers
        self._votes: dict[tuple[str, bytes, int], str] = {}
        self._matched: dict[tuple[str, int, str], int] = {}
        self._gone_back: set[tuple[str, bytes]] = set()

    def went_back(self, node_id: str) -> None:
        """Forgets the votes of a server that lost synced data, and leaves it out of `check_safe`.

        Its disk alone would now allow a wrong election. Promises checks that none happens.
        """
        self._gone_back.add((node_id, self._servers[node_id].incarnation))
        self._votes = {key: vote for key, vote in self._votes.items() if key[0] != node_id}

    def _rows(self, node_id: str) -> OrderedRows:
        return self._servers[node_id].disk.durable_raft_rows

    # Messages and votes.

    def check_message(self, source: str, target: str, message: Message) -> None:
        """Raises Violation when a message promises what is not on its sender's disk.

        That is its term, vote or entries. A second vote in one term is a violation, too, and so is any part
        of a standby in an election.
        """
        if isinstance(message, PreVote | RequestVote) or (
            isinstance(message, PreVoteResponse | VoteResponse) and message.granted
        ):
            core = self._servers[source].core
            if core is not None and source in core.state.committed_membership.standby_ids:
                raise Violation(f"{source} is a standby, and sends {message}")
        if isinstance(message, _PROMISE_NOTHING):
            return
        rows = self._rows(source)
        term, voted_for = _hard_state(rows)
        if message.term > term:
            raise Violation(f"{source} speaks of term {message.term}; its disk of term {term}")
        if isinstance(message, RequestVote):
            self._check_vote(source, message.term, source, term, voted_for)
        elif isinstance(message, VoteResponse) and message.granted:
            self._check_vote(source, message.term, target, term, voted_for)
        elif isinstance(message, AppendResponse) and message.accepted and message.term == term:
            last_index = _log_end(rows).last_index
            if message.log_index > last_index:
                raise Violation(f"{source} acknowledges {message.log_index}; its disk ends at {last_index}")

    def _check_vote(self, voter: str, term: int, candidate: str, disk_term: int, disk_vote: str) -> None:
        known = self._votes.setdefault((voter, self._servers[voter].incarnation, term), candidate)
        if known != candidate:
            raise Violation(f"{voter} votes for {known} and for {candidate} in term {term}")
        if term == disk_term and disk_vote != candidate:
            raise Violation(f"{voter} votes for {candidate}; its disk says {disk_vote or 'nobody'}")

    def check_elected(self, state: State) -> None:
        """Raises Violation when a new leader lacks the votes of a majority (thesis section 3.4).

        Each vote must come from the incarnation that the membership names. Without a membership in the log,
        the leader needs all votes.
        """
        membership = state.membership
        if state.node_id in membership.standby_ids:
            raise Violation(f"{state.node_id} is a standby, and leads term {state.term}")
        voters = {
            each.id
            for each in membership.voters
            for incarnation in (each.incarnation or self._servers[each.id].incarnation,)
            if self._votes.get((each.id, incarnation, state.term)) == state.node_id
        }
        # Then the first membership is the leader's own entry, right behind its no-op.
        alone = membership.voter_ids == {state.node_id}
        first = state.log.term_at(state.membership_index) == state.term
        if alone or (membership.voter_ids <= voters if first else membership.has_quorum(voters)):
            return
        raise Violation(
            f"{state.node_id} leads term {state.term} with the votes of {', '.join(sorted(voters))}"
        )

    def check_restarted(self, state: State) -> None:
        """Raises Violation when a node that starts does not know whom it voted for (thesis section 3.8)."""
        vote = self._votes.get((state.node_id, state.incarnation, state.term))
        if vote is not None and state.log.voted_for != vote:
            raise Violation(f"{state.node_id} has forgotten that it voted for {vote} in term {state.term}")

    def contested_terms(self) -> int:
        """The number of terms in which two members got a vote."""
        candidates: dict[int, set[str]] = {}
        for (_, _, term), candidate in self._votes.items():
            candidates.setdefault(term, set()).add(candidate)
        return sum(len(each) > 1 for each in candidates.values())

    # Entries.

    def check_leader(self, core: RaftCore) -> None:
        """Raises Violation when a leader wrongly believes that a member holds an entry.

        Thesis section 3.5. It is no violation if a later leader has removed the entry, or the disk is lost.
        """
        state = core.state
        for member in state.membership.members:
            if member.id == state.node_id:
                continue
            match_index = core.replication.progress[member.id].match_index
            place = state.node_id, state.term, member.id
            if match_index <= self._matched.get(place, 1):
                continue
            self._matched[place] = match_index
            rows, term = self._rows(member.id), state.log.term_at(match_index)
            if member.incarnation not in (b"", self._servers[member.id].incarnation) or term is None:
                continue
            if _hard_state(rows)[0] <= state.term and not _holds(rows, match_index, term):
                raise Violation(
                    f"{state.node_id} believes that {member.id} holds entry {match_index} of term {term}"
                )

    def check_applied(self, node_id: str, index: int) -> None:
        """Raises Violation when a node applies an entry that is not on its own disk.

        After a restart, its state machine would be ahead of its log.
        """
        last_index = _log_end(self._rows(node_id)).last_index
        if index > last_index:
            raise Violation(f"{node_id} applies entry {index}; its disk ends at {last_index}")

    def check_safe(self, index: int, term: int) -> None:
        """Raises Violation when a server that lacks a committed entry could be elected.

        The voters are those that its own log names. By Log Matching, a log with the entry (index, term) has
        all before it. This finds the case of figure 3.7 of the thesis as soon as it is possible. Term 0 is
        the entry that every log begins with.
        """
        if term == 0:
            return
        rows = {node_id: self._rows(node_id) for node_id in self._servers}
        ends: dict[str, _LogEnd] = {}
        lacking = [node_id for node_id in rows if not _holds(rows[node_id], index, term)]
        if lacking:
            ends = {node_id: _log_end(each) for node_id, each in rows.items()}
        for node_id in lacking:
            voters = self._would_elect(node_id, ends)
            if voters:
                raise Violation(
                    f"entry {index} of term {term} is committed, but {node_id}, which lacks it, could be"
                    f" elected by {', '.join(sorted(voters))}"
                )

    def _would_elect(self, node_id: str, ends: Mapping[str, _LogEnd]) -> set[str]:
        """The voters whose logs let them vote for a node, if they are enough to elect it."""
        membership, named = self._membership(self._servers[node_id])
        voters = {
            each.id
            for each in membership.voters
            if ends[node_id] >= ends[each.id]
            and each.incarnation in (b"", self._servers[each.id].incarnation)
            and (each.id, each.incarnation) not in self._gone_back
        }
        enough = membership.has_quorum(voters) if named else membership.voter_ids <= voters
        return voters if enough else set()

    def _membership(self, server: Server) -> tuple[Membership, bool]:
        """A server's latest membership, and whether it is in its log."""
        if server.core is not None:
            return server.core.state.membership, server.core.state.log.memberships.latest is not None
        rows = server.disk.durable_raft_rows
        for _, record in reversed(rows.between(b"e", b"f")):
            if kind_of(record) is Kind.MEMBERSHIP:
                return decode(payload_of(record)), True
        base = rows.get(b"m")
        if base is not None:
            return membership_history.decode(base[_CHECKSUM_SIZE_BYTES:]).membership, True
        return server.bootstrap, False


def _hard_state(rows: OrderedRows) -> tuple[int, str]:
    """Term and vote on a disk; an empty vote is nobody."""
    row = rows.get(b"h")
    return (0, "") if row is None else _parse_hard_state(row)


@lru_cache(_ROWS_PARSED_MAX)
def _parse_hard_state(row: bytes) -> tuple[int, str]:
    _, term = _TERM.unpack_from(row)
    return term, row[_TERM.size :].decode()


def _log_end(rows: OrderedRows) -> _LogEnd:
    row = rows.get(b"b")
    return _LogEnd(0, 0) if row is None else _parse_bounds(row)[1]


@lru_cache(_ROWS_PARSED_MAX)
def _parse_bounds(row: bytes) -> tuple[int, _LogEnd]:
    """The first index of a log, and its end."""
    _, _, first_index, last_index, last_term = _BOUNDS.unpack(row)
    return first_index, _LogEnd(last_term, last_index)


def _holds(rows: OrderedRows, index: int, term: int) -> bool:
    """Whether a log holds an entry, or has deleted it, which it does only with committed ones."""
    row = rows.get(b"b")
    if row is None:
        return False
    return index < _parse_bounds(row)[0] or rows.get(entry_key(index, term)) is not None
