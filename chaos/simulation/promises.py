"""Invariants of every history, checked while it runs.

Of Raft (thesis figure 3.2): election safety, log matching, leader completeness, state machine safety. Of
Stele: an acknowledged entry is never lost, every replica writes the same bytes, an outcome is what the model
says and so is every index, an idempotency key makes one revision, a strong read is linearizable.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple, TypeAlias

from chaos.simulation.contents import check_contents
from chaos.simulation.disk import Row, SimulatedDisk
from chaos.simulation.evidence import Evidence
from chaos.simulation.model import Model, Place
from chaos.simulation.state import Answer, Shown
from chaos.simulation.violation import Violation
from consensus import membership
from consensus.log.record import Kind, kind_of, payload_of
from consensus.membership import Membership
from consensus.raft.core import RaftCore
from consensus.raft.snapshot import Snapshot
from consensus.raft.state import State as RaftState
from storage import keys
from storage.apply.machine import LedgerMachine
from storage.commands import CloseTime, DropLedger, Group, Transact, decode_group
from storage.errors import InvariantBroken
from storage.journal.blocks import Journal
from storage.limits import TIME_AHEAD_US
from storage.outcomes import Committed, LedgerChanged, Outcome, Updated

_ENTRIES_OF_A_LEADER_CHECKED_MAX = 256


State: TypeAlias = list[tuple[object, ...]]


class _Applied(NamedTuple):
    payload: bytes
    record: bytes
    outcomes: list[Outcome]
    state: State


class Promises:
    """What one history has shown so far."""

    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
        self.leaders: dict[int, str] = {}
        self.committed: dict[int, bytes] = {}
        self.committed_index = 0
        self.committed_term = 0
        # The term of the first node that was seen to have an index committed.
        self._committed_in: dict[int, int] = {}
        self.applied: dict[int, _Applied] = {}
        self.acknowledged: list[tuple[int, bytes]] = []
        # The newest entry that some client knows of: requests that begin now must come after it.
        self.shown_index = 0
        self.model = Model()
        self._unseen: dict[int, list[Answer]] = {}
        self._entries: dict[bytes, bytes] = {}
        self._terms_before: dict[bytes, int | None] = {}
        self._seen: dict[str, tuple[int, int]] = {}
        self.memberships = 0
        self._memberships: dict[int, Membership] = {}
        self._revisions: dict[tuple[str, str], bytes] = {}
        # The block that was shown as of a time, by ledger id and time.
        self._told: dict[tuple[bytes, int], int | None] = {}

    # Raft.

    def restarted(self, state: RaftState, disk: SimulatedDisk, machine: LedgerMachine) -> None:
        """A restarted node may know less of what is committed, but must know the terms it has entered."""
        _, term = self._seen.get(state.node_id, (0, 0))
        self._seen[state.node_id] = (0, term)
        self._evidence.check_restarted(state)
        self.check_entries(state, list(disk.raft_rows.scan(b"e", b"f")))
        applied = self.applied.get(machine.applied_index)
        if applied is not None and applied.state != _state_of(machine):
            raise Violation(f"{state.node_id} came back with another state at {machine.applied_index}")
        self._learn_unseen(state, machine.applied_index)

    def _learn_unseen(self, state: RaftState, applied_index: int) -> None:
        """Applies entries to the model that no node was seen to apply.

        A write that crashed its node may still be on the disk.
        """
        first = max(self.model.index + 1, state.log.first_index)
        if first <= applied_index:
            records = state.log.records(
                first, last=applied_index, count_max=applied_index, size_bytes_max=sys.maxsize
            )
            for index, each in enumerate(records, first):
                if kind_of(each) is Kind.REGULAR:
                    group = decode_group(payload_of(each))
                    self._unseen[index] = self.model.apply(index, group)

    def lost_disk(self, node_id: str) -> None:
        """Forgets what the node had seen: it returns as another server."""
        self._seen.pop(node_id, None)

    def went_back(self, node_id: str) -> None:
        """Excuses a node whose disk lost synced data. The cluster must still lose nothing."""
        self._seen.pop(node_id, None)
        self._evidence.went_back(node_id)

    def check_installed(self, state: RaftState, snapshot: Snapshot) -> None:
        """A snapshot must not undo commits, nor replace entries that the log holds (F4, F5)."""
        if snapshot.index <= state.commit_index or snapshot.index > self.committed_index:
            raise Violation(
                f"{state.node_id} installs a snapshot of entry {snapshot.index}; it has committed"
                f" {state.commit_index}, the cluster {self.committed_index}"
            )
        if state.log.term_at(snapshot.index) == snapshot.term:
            raise Violation(f"{state.node_id} installs a snapshot of entry {snapshot.index}, which it holds")

    def check(self, core: RaftCore) -> None:
        """After each step of one core."""
        state = core.state
        seen = self._seen.get(state.node_id, (0, 0))
        if seen == (state.commit_index, state.term) and not state.leads:
            return
        commit_index, term = seen
        if state.term < term:
            raise Violation(f"{state.node_id} went back from term {term} to {state.term}")
        if state.commit_index < commit_index:
            raise Violation(f"{state.node_id} uncommitted {commit_index} down to {state.commit_index}")
        if state.leads and state.term not in self.leaders:
            self.leaders[state.term] = state.node_id
            self._evidence.check_elected(state)
            self._check_leader(state)
        elif state.leads and self.leaders[state.term] != state.node_id:
            raise Violation(f"{state.node_id} and {self.leaders[state.term]} both lead term {state.term}")
        if state.leads:
            self._evidence.check_leader(core)
            if state.commit_index > commit_index and state.log.term_at(state.commit_index) != state.term:
                raise Violation(f"{state.node_id} commits entry {state.commit_index} of an older term")
        self._check_committed(state, commit_index + 1)
        self._seen[state.node_id] = (state.commit_index, state.term)

    def check_entries(self, state: RaftState, rows: Sequence[Row]) -> None:
        """Log matching: entries with the same index and term are equal, and so are all before them."""
        if self.committed_index:
            self._evidence.check_safe(self.committed_index, self.committed_term)
        for key, record in rows:
            if not key.startswith(b"e"):
                continue
            index = int.from_bytes(key[1:9], "big")
            if state.leads and kind_of(record) is Kind.MEMBERSHIP:
                self._check_change(state, index)
            if self._entries.setdefault(key, record) != record:
                raise Violation(f"{state.node_id} has another entry {index} of the same term")
            term_before = state.log.term_at(index - 1)
            if term_before is None:
                continue
            if self._terms_before.setdefault(key, term_before) != term_before:
                raise Violation(f"{state.node_id} has another past before entry {index}")

    def _check_change(self, state: RaftState, index: int) -> None:
        """F9: no change until the last one and an entry of the leader's term are committed.

        The first membership entry is exempt, because it changes no vote.
        """
        before = state.log.memberships.at(index - 1)
        if before is None:
            return
        if before.index > state.commit_index or state.log.term_at(state.commit_index) != state.term:
            raise Violation(f"{state.node_id} changes the membership in entry {index} too early")

    def _check_leader(self, state: RaftState) -> None:
        """Leader completeness: a leader has every entry that was committed in an earlier term.

        The last votes of a term may arrive when a later term already has a leader. Entries that this one
        committed may be missing.
        """
        required = self.committed_index
        while required and self._committed_in[required] >= state.term:
            required -= 1
        if state.log.last_index < required:
            raise Violation(
                f"{state.node_id} leads term {state.term} with {state.log.last_index} entries;"
                f" {required} were committed before"
            )
        first = max(state.log.first_index, required - _ENTRIES_OF_A_LEADER_CHECKED_MAX)
        self._check_identity(state, first, required, f"leads term {state.term}, but")

    def _check_committed(self, state: RaftState, first: int) -> None:
        """State machine safety, before apply: a committed index has one record, for ever, everywhere."""
        first = max(first, state.log.first_index)
        if first <= state.commit_index:
            self._check_identity(state, first, state.commit_index, "committed and")
            if state.commit_index > self.committed_index:
                for index in range(self.committed_index + 1, state.commit_index + 1):
                    self._committed_in[index] = state.term
                self.committed_index = state.commit_index
                self.committed_term = state.log.term_at(state.commit_index) or 0
                self._evidence.check_safe(self.committed_index, self.committed_term)

    def _check_identity(self, state: RaftState, first: int, last: int, what: str) -> None:
        if first > last:
            return
        records = state.log.records(first, last=last, count_max=last, size_bytes_max=1 << 30)
        for index, record in enumerate(records, first):
            if index not in self.committed:
                self.committed[index] = record
                if kind_of(record) is Kind.MEMBERSHIP:
                    self._check_membership(index, membership.decode(payload_of(record)))
            elif self.committed[index] != record:
                raise Violation(f"{state.node_id} {what} has another entry {index} than was committed")

    def _check_membership(self, index: int, new: Membership) -> None:
        """Thesis section 4.1: one server at a time; and an id that was removed is never used again.

        Indexes do not come in order: the first node that is seen to have committed an entry may have begun
        behind it, with a snapshot.
        """
        self._memberships[index] = new
        self.memberships += 1
        indexes = sorted(self._memberships)
        place = indexes.index(index)
        for earlier, later in pairwise(indexes[max(place - 1, 0) : place + 2]):
            if all(between in self.committed for between in range(earlier, later)):
                _check_one_change(later, self._memberships[earlier], self._memberships[later])

    def check_applied(
        self,
        node_id: str,
        index: int,
        payload: bytes,
        outcomes: list[Outcome],
        written: bytes,
        machine: LedgerMachine,
    ) -> None:
        """Every replica applies the same entry at an index, answers the same and writes the same bytes."""
        self._evidence.check_applied(node_id, index)
        found = _Applied(payload, written, outcomes, _state_of(machine))
        known = self.applied.get(index)
        if known is None:
            self.applied[index] = found
            group = decode_group(payload)
            self._check_outcomes(index, group, outcomes)
            self._tell_of_past(group, machine)
        elif known != found:
            what = next(name for name in found._fields if getattr(known, name) != getattr(found, name))
            raise Violation(f"{node_id} applied entry {index} with another {what}")

    def _check_outcomes(self, index: int, group: Group, outcomes: Sequence[Outcome]) -> None:
        expected = self._unseen.pop(index, None)
        if expected is None:
            expected = self.model.apply(index, group)
        for command, outcome, wanted in zip(group.commands, outcomes, expected, strict=True):
            if answer_of(outcome) != wanted:
                raise Violation(f"entry {index}: {outcome}, but the model says {wanted}")
            if isinstance(command, DropLedger) and isinstance(outcome, LedgerChanged):
                # A ledger that is created again with this name does not know the former one's keys.
                self._revisions = {key: tx for key, tx in self._revisions.items() if key[0] != command.ledger}
            if isinstance(command, Transact) and command.idempotency_key and isinstance(outcome, Committed):
                key = command.ledger, command.idempotency_key
                if self._revisions.setdefault(key, outcome.tx) != outcome.tx:
                    raise Violation(f"entry {index}: idempotency key {key} made a second revision")

    # Clients.

    def check_acknowledged(self, index: int, payload: bytes, floor: int, outcomes: object) -> None:
        """A proposer must get the outcome of its own entry, which is later than all that it knew of."""
        applied = self.applied.get(index)
        if applied is None or applied.payload != payload:
            raise Violation(f"entry {index} was acknowledged to the proposer of another one")
        if applied.outcomes != outcomes:
            raise Violation(f"the proposer of entry {index} was told {outcomes}")
        if index <= floor:
            raise Violation(f"entry {index} was acknowledged, but begun after entry {floor} was known")
        self.acknowledged.append((index, payload))
        self.shown_index = max(self.shown_index, index)

    def check_read(self, place: Place, index: int, floor: int, shown: Shown | None) -> None:
        """A strong read shows one applied index, at or after all that was known when it began."""
        if index < floor:
            raise Violation(f"a read of {place} shows entry {index}; entry {floor} was known before it began")
        expected = self.model.shown(place, index)
        if shown != expected:
            raise Violation(f"a read of {place} at {index} shows {shown}, but the model says {expected}")
        self.shown_index = max(self.shown_index, index)

    # The end.

    def _tell_of_past(self, group: Group, machine: LedgerMachine) -> None:
        """Record the answer of an `as_of` read, which must never change (node/ledger/past.py)."""
        for command in group.commands:
            state = machine.ledgers.get(command.ledger)
            if isinstance(command, CloseTime) and state is not None:
                journal = Journal(machine.disk, state)
                if journal.is_past(command.at, command.at + TIME_AHEAD_US // 2):
                    self._told[state.row.id, command.at] = journal.seq_at(command.at)

    def _check_past(self, machine: LedgerMachine) -> None:
        """An answer about a past time must never change, not even after later writes and corrections."""
        journals = {state.row.id: Journal(machine.disk, state) for state in machine.ledgers.values()}
        for (ledger_id, at), seq in self._told.items():
            found = journals[ledger_id].seq_at(at) if ledger_id in journals else seq
            if found != seq:
                raise Violation(f"as of {at} block {found} is shown, and before it was block {seq}")

    def check_end(self, members: Sequence[RaftState], disks: Sequence[SimulatedDisk]) -> None:
        """Once all is healed, all disks have the same rows, and everything that was acknowledged."""
        first = _rows_of_a_start(disks[0])
        for state, disk in zip(members, disks, strict=True):
            if _rows_of_a_start(disk) != first:
                raise Violation(f"{state.node_id} ends with other rows than {members[0].node_id}")
            self._check_past(LedgerMachine(disk))
            if state.last_applied < self.shown_index:
                raise Violation(f"{state.node_id} never applied entry {self.shown_index}, which was shown")
        check_contents(self.model, LedgerMachine(disks[0]))
        for index, payload in self.acknowledged:
            if self.applied[index].payload != payload:
                raise Violation(f"entry {index} was acknowledged and is lost")


def _rows_of_a_start(disk: SimulatedDisk) -> dict[bytes, bytes]:
    """All rows, those of the state maps too, after a start."""
    try:
        LedgerMachine(disk)
    except InvariantBroken as error:
        raise Violation(f"a node would not start from what it ends with: {error}") from error
    return dict(disk.scan(*keys.EVERYTHING))


def answer_of(outcome: Outcome) -> Answer:
    """An outcome as the model states it."""
    if isinstance(outcome, Committed):
        documents = outcome.documents if isinstance(outcome, Updated) else ()
        return Answer("committed", outcome.seq, outcome.versions, outcome.repeated, outcome.at, documents)
    if isinstance(outcome, LedgerChanged):
        return Answer("created" if outcome.created else "unchanged")
    return Answer(outcome.reason)


def _state_of(machine: LedgerMachine) -> State:
    """What the state machine keeps in memory: of each ledger the journal's end, tables and requests."""
    found: State = [(machine.required_version,)]
    return found + [
        (
            name,
            state.row,
            state.end_row(),
            state.last_at,
            state.closed_at,
            {
                each.id: (each.active, each.last_seq, each.documents, each.revisions, each.size_bytes)
                for each in state.tables.values()
            },
            {each.id: each.entry for each in state.tables.values()},
            dict(state.approval_requests),
            state.content_size_bytes,
        )
        for name, state in sorted(machine.ledgers.items())
    ]


def _check_one_change(index: int, old: Membership, new: Membership) -> None:
    changed = {each for each in old.members if each not in new.members}
    changed |= {each for each in new.members if each not in old.members}
    if len({each.id for each in changed}) != 1 or len(old.voter_ids ^ new.voter_ids) > 1:
        raise Violation(f"membership entry {index} changes {sorted(each.id for each in changed)} at once")
    if (old.standby_ids & new.ids) - new.standby_ids or new.standby_ids & (old.voter_ids | new.voter_ids):
        raise Violation(f"membership entry {index} lets a standby vote, or forgets that it is one")
    gone = set(old.retired) | (old.ids - new.ids)
    if not gone <= set(new.retired) or new.ids & gone:
        raise Violation(f"membership entry {index} forgets whose id is not to be used again")
