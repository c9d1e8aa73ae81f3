"""Replication, the follower's side: append rules (thesis section 3.5), snapshots.

An old copy of a volume can lead a term twice, so that two entries have the same index and term. Each `Append`
therefore has the checksum of the newest preceding entry with commands, and a follower stops at the first
message whose checksums differ from its own. If the follower has compacted that entry, a later message or the
seals find the difference.
"""

from __future__ import annotations

import zlib
from typing import NamedTuple

from consensus import membership
from consensus.errors import HistoryDiverged, InvariantBroken, MalformedMessage
from consensus.log import record
from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind, RecordCorrupt
from consensus.membership import MembershipInvalid
from consensus.raft.election import Election
from consensus.raft.messages import Append, AppendResponse, InstallSnapshot, SnapshotResponse
from consensus.raft.snapshot import Snapshot
from consensus.raft.snapshot_intake import SnapshotIntake
from consensus.raft.state import State
from consensus.state_machine import Backlog


class Answer(NamedTuple):
    """Whether a follower's log accepted an Append, and where it matches or conflicts.

    The fields are copied into the AppendResponse.
    """

    accepted: bool
    log_index: int
    conflict_index: int = 0
    conflict_term: int = 0


class Follower:
    def __init__(self, state: State, election: Election, intake: SnapshotIntake) -> None:
        self._state = state
        self._election = election
        self._intake = intake

    def on_append(self, sender_id: str, message: Append, terms: list[int]) -> None:
        """Appends the leader's entries if the logs match, and queues the response.

        The commit index advances only over entries known to match, and never falls (F1). The driver sends the
        answer only after it has synced the log.
        """
        state = self._state
        if message.term < state.term:
            # Omit round and index. The sender may lead this term by now, with another log and, after a
            # restart, other rounds; it would take this for an answer to its new messages.
            state.outbox.put(sender_id, AppendResponse(state.term, False, 0, 0, 0, 0))
            return
        self._hear(sender_id)
        answer = append(state.log, state.commit_index, message, terms)
        state.pinned_index = message.pinned_index
        if answer.accepted:
            state.commit_index = max(state.commit_index, min(message.commit_index, answer.log_index))
            state.retain_index = max(state.retain_index, message.retain_index)
            self._intake.discard()  # The log continues, so no snapshot is needed.
        promise_us = self._election.promise_us
        declines = state.stopping or state.declines or state.is_last_resort or state.backlog >= Backlog.HIGH
        has_backlog = state.backlog > Backlog.NONE
        response = AppendResponse(state.term, *answer, message.round, promise_us, declines, has_backlog)
        state.outbox.put(sender_id, response)

    def on_install_snapshot(self, sender_id: str, message: InstallSnapshot) -> None:
        """Stores a snapshot chunk if the snapshot is needed (F1, F4, F5 in docs/internals/consensus.md).

        The snapshot has no effect until it is complete and the node has restarted with it.
        """
        state, digest = self._state, message.snapshot.digest
        if message.term < state.term:
            state.outbox.put(sender_id, SnapshotResponse(state.term, digest, False, 0))
            return
        self._hear(sender_id)
        held = held_of(state.log, state.commit_index, message.snapshot)
        if held is None:
            kept = self._intake.take(sender_id, message)
            if kept is not None:
                state.outbox.put(sender_id, SnapshotResponse(state.term, digest, *kept))
            return
        state.commit_index = max(state.commit_index, held)
        self._intake.discard()
        state.outbox.put(sender_id, AppendResponse(state.term, True, held, 0, 0, 0))

    def _hear(self, sender_id: str) -> None:
        if self._state.leads:
            raise InvariantBroken(f"{sender_id} and {self._state.node_id} both lead term {self._state.term}")
        self._election.leader_heard(sender_id)

    def answer_chunks(self) -> None:
        """Acknowledges the chunks that the sink has stored since the last call."""
        for sender_id, message, kept in self._intake.advance():
            if message.term == self._state.term:
                response = SnapshotResponse(message.term, message.snapshot.digest, *kept)
                self._state.outbox.put(sender_id, response)


def terms_of(message: Append) -> list[int]:
    """Validates a message and returns its entries' terms. Raises MalformedMessage.

    Every record must have a correct checksum (F12), follow the previous one, and be of a term that the sender
    can have. The commit index must not exceed the entries that the message covers (F1).
    """
    if message.commit_index > message.prev_index + len(message.entries):
        raise MalformedMessage("the commit index is beyond the entries that the message shows")
    terms: list[int] = []
    term = message.prev_term
    for index, each in enumerate(message.entries, message.prev_index + 1):
        try:
            header = record.check(each)
            if header.kind is Kind.MEMBERSHIP:
                membership.decode(record.payload_of(each))
        except (RecordCorrupt, MembershipInvalid) as error:
            raise MalformedMessage(str(error)) from error
        if header.entry_index != index or not term <= header.entry_term <= message.term:
            raise MalformedMessage(f"a wrong entry in the place of {index}: {header}")
        term = header.entry_term
        terms.append(term)
    if not terms and term > message.term:
        raise MalformedMessage("the previous entry's term is above the message's")
    return terms


def append(log: DurableLog, commit_index: int, message: Append, terms: list[int]) -> Answer:
    """Appends the leader's entries and removes conflicting ones. Changes are only staged."""
    conflict = _conflict(log, commit_index, message)
    if conflict is not None:
        return conflict
    for offset, term in enumerate(terms):
        index = message.prev_index + 1 + offset
        if index < log.first_index:
            continue  # Compacted here, so it was committed and is the same entry.
        if index <= log.last_index:
            if log.term_at(index) == term:
                _check_same(log, index, record.checksum_of(message.entries[offset]))
                continue
            # F2. Truncate only on a conflict: entries with the same index and term are equal, and so are all
            # before them (Log Matching, section 3.5). A duplicate or late message must not delete entries.
            if index <= commit_index:
                raise HistoryDiverged(f"the leader contradicts entry {index}; {commit_index} is committed")
            log.truncate_from(index)
        log.append(index, term, message.entries[offset])
    return Answer(True, message.prev_index + len(terms))


def _conflict(log: DurableLog, commit_index: int, message: Append) -> Answer | None:
    """The consistency check of section 3.5: None if the log has the previous entry.

    A refusal names the conflicting term and its first index, so that the leader skips a whole term (F10).
    """
    prev_index = message.prev_index
    if prev_index < log.first_index and prev_index <= commit_index:
        return None  # Deleted after it was committed; a leader has every committed entry (section 3.6.3).
    if prev_index > log.last_index:
        return Answer(False, prev_index, log.last_index + 1, 0)
    term = log.term_at(prev_index)
    if term == message.prev_term:
        if message.fingerprint is not None and log.first_index <= message.fingerprint[0] <= prev_index:
            _check_same(log, *message.fingerprint)
        return None
    if term is None or prev_index <= commit_index:
        raise HistoryDiverged(f"the leader contradicts entry {prev_index}; {commit_index} is committed")
    return Answer(False, prev_index, log.first_index_of_term_at(prev_index), term)


def _check_same(log: DurableLog, index: int, checksum: int) -> None:
    """Raises HistoryDiverged if the leader's entry has the same index and term, but another checksum.

    A member whose disk was rolled back to an older state can lead a term twice. Either entry may have been
    acknowledged to a client, even if this member has not learned of its commit.
    """
    if log.checksum_at(index) != checksum:
        raise HistoryDiverged(f"the leader contradicts entry {index}: a term was used twice")


def check_chunk(message: InstallSnapshot) -> None:
    """Validates a chunk. Raises MalformedMessage."""
    snapshot = message.snapshot
    if message.offset + len(message.data) > snapshot.size_bytes or snapshot.index == 0:
        raise MalformedMessage("a chunk beyond the end of its snapshot, or an empty snapshot")
    if snapshot.term > message.term:
        raise MalformedMessage("the term of the snapshot is above the message's")
    if zlib.crc32(message.data) != message.checksum:
        raise MalformedMessage(f"the checksum of the chunk at {message.offset} is wrong")


def held_of(log: DurableLog, commit_index: int, snapshot: Snapshot) -> int | None:
    """The index up to which `log` is known to match the leader's log; None if it needs `snapshot`.

    A snapshot older than the commit index would undo committed entries. A log with the snapshot's last entry
    has all earlier entries (Log Matching, thesis section 3.5). Later entries may have been acknowledged, so
    they are kept. See F5 and F4 in docs/internals/consensus.md.
    """
    if snapshot.index <= commit_index:
        return commit_index
    return snapshot.index if log.term_at(snapshot.index) == snapshot.term else None
