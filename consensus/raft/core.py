"""One member of a Raft group: dispatches messages and ticks to elections, replication and reads."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from typing import assert_never

from consensus import limits, membership
from consensus.config import CatchUp, MemberStatus, ReadLease, ReplicaStatus, Timing
from consensus.errors import (
    EntryNotApplied,
    InvariantBroken,
    MalformedMessage,
    NotLeader,
    ProposalTooLarge,
)
from consensus.log import record
from consensus.log.durable_log import DurableLog
from consensus.log.record import Kind
from consensus.membership import Location, Member, Membership
from consensus.raft import follower
from consensus.raft.budget import Budget
from consensus.raft.compaction import Compaction
from consensus.raft.election import Election
from consensus.raft.follower import Follower
from consensus.raft.membership_changes import MembershipChanges
from consensus.raft.messages import (
    Answer,
    Append,
    AppendResponse,
    Contacts,
    Installing,
    InstallSnapshot,
    Message,
    Outgoing,
    PreVote,
    PreVoteResponse,
    RequestVote,
    SnapshotResponse,
    TimeoutNow,
    VoteResponse,
)
from consensus.raft.proposals import Completion, Proposals
from consensus.raft.reads import Reads
from consensus.raft.replication import Replication
from consensus.raft.roles import Roles
from consensus.raft.snapshot import Snapshot, SnapshotSink, SnapshotSource
from consensus.raft.snapshot_intake import SnapshotIntake
from consensus.raft.snapshot_streams import SnapshotStreams
from consensus.raft.state import State
from consensus.raft.transfer import Transfer
from consensus.state_machine import Backlog, StateMachine


class RaftCore:
    """One member of a Raft group. The package's docstring shows how to drive it.

    `state` is for reading only. `bootstrap` is the membership of an empty log. `clock` gives monotonic
    seconds. Raises LogCorrupt when log and state machine do not belong together. Any exception of `ready` or
    `receive`, except MalformedMessage, is final: the core then refuses everything with ReplicaStopped.
    """

    def __init__(
        self,
        node_id: str,
        bootstrap: Membership,
        *,
        log: DurableLog,
        state_machine: StateMachine,
        timing: Timing,
        clock: Callable[[], float],
        rng: random.Random,
        catch_up: CatchUp | None = None,
        read_lease: ReadLease | None = None,
        snapshot_source: SnapshotSource | None = None,
        snapshot_sink: SnapshotSink | None = None,
        backlog: Callable[[], Backlog] = lambda: Backlog.NONE,
        must_rejoin: bool = False,
        joiners: Callable[[], Sequence[Member]] = tuple,
    ) -> None:
        if log.last_index == 0:
            log.append_new(0, Kind.NO_OP, b"")
        log.identity.draw(rng.randbytes)
        self.state = state = State(
            node_id, bootstrap, log=log, timing=timing, clock=clock, must_rejoin=must_rejoin
        )
        self._log = log
        self._machine = state_machine
        self._backlog = backlog
        self._roles = Roles(state)
        self._election = Election(state, self._roles, rng, leases=read_lease is not None)
        log.sync()  # Incarnation and promise must be on disk before any message depends on them.
        self.wake_at = clock() + timing.tick_s
        """When the driver must run the next pass, by `clock`, even if nothing arrives."""
        self._tick_size_bytes = 0
        # Campaign soon after a start: pre-vote makes that harmless while there is a leader.
        self._election.hasten()
        catch_up = catch_up or CatchUp()
        self._budget = budget = Budget(catch_up.rate_bytes_s, clock)
        streams = None if snapshot_source is None else SnapshotStreams(state, snapshot_source, budget)
        self.replication = Replication(
            state,
            state_machine,
            budget,
            streams,
            promise_us=self._election.promise_us,
            retained_size_bytes=catch_up.log_retained_size_bytes,
        )
        self._intake = SnapshotIntake(snapshot_sink)
        self._follower = Follower(state, self._election, self._intake)
        self.compaction = Compaction(
            state, state_machine, self.replication, catch_up, keeps_for_all=streams is None
        )
        self._proposals = Proposals()
        self.reads = Reads(state, self.replication, read_lease)
        self.transfer = Transfer(state, self.replication, self.reads)
        self.changes = MembershipChanges(
            state, self.replication, self._proposals, self.reads, self.transfer, joiners
        )
        self._resume()

    def _resume(self) -> None:
        """Restores the applied index and the commit index at a start.

        Applied entries were committed, and are never applied again (thesis section 3.8). The membership of a
        disaster recovery was committed as soon as its only voter had it on disk, so the former members are
        not contacted.

        The state machine records only regular entries, so the log must tell which later membership is
        committed. Otherwise a voter whose removal was interrupted might not know that it may campaign.
        """
        applied_index = max(1, self._machine.applied_index)
        self._log.check_applied(applied_index)
        self.state.last_applied = applied_index
        self.state.commit_index = max(
            applied_index, self.state.membership.recovered_at, self._log.memberships.committed_index
        )

    # Input.

    def propose(self, payload: bytes, completion: Completion) -> int:
        """Appends an entry and returns its index.

        `completion` gets the result of applying it, or OutcomeUnknown. Raises NotLeader, ProposalTooLarge,
        TooManyProposals. Proposals are not forwarded to the leader (F11).
        """
        state = self.state
        state.check_leads()
        if self.transfer.attempt is not None:
            raise NotLeader(self.transfer.attempt.target_id)
        if state.node_id not in state.membership.ids:
            raise NotLeader(None)
        if len(payload) > limits.ENTRY_PAYLOAD_SIZE_BYTES_MAX:
            raise ProposalTooLarge(len(payload), limits.ENTRY_PAYLOAD_SIZE_BYTES_MAX)
        self._proposals.check_room(len(payload))
        index = self._log.append_new(state.term, Kind.REGULAR, payload)
        self._proposals.add(index, state.term, len(payload), completion)
        return index

    def peer_identified(self, peer_id: str, incarnation: bytes) -> None:
        """`peer_id` has connected, with this incarnation of its disk (membership.py)."""
        self.state.incarnations[peer_id] = incarnation
        self._election.start_wait.arrived(peer_id)
        self.state.request_tick()

    def located(self, member_id: str, location: Location | None) -> None:
        """Records the advertised address at which a member, possibly this one, was reached.

        None means that the member was not reached at its advertised address.
        """
        if location is None:
            self.state.locations.pop(member_id, None)
        else:
            self.state.locations[member_id] = location
        self.state.request_tick()

    def peer_connected(self, peer_id: str) -> None:
        """Messages to `peer_id` can be sent again; what was sent before may be lost."""
        self.state.connected.add(peer_id)
        self.state.request_tick()
        self._send_contacts(peer_id)
        if not self.state.leads:
            self._election.ask_again()
        elif peer_id in self.replication.progress:
            self.replication.progress[peer_id].restart()

    def membership_changed(self) -> None:
        """Sends the newest committed membership to connected peers, after a change or commit.

        Followers send it too: a member with an outdated address of the leader depends on them for the update.
        """
        for peer_id in sorted(self.state.connected):
            self._send_contacts(peer_id)

    def _send_contacts(self, peer_id: str) -> None:
        if self.state.contacts.index:
            self.state.outbox.put(peer_id, self.state.contacts)

    def peer_disconnected(self, peer_id: str) -> None:
        self.state.connected.discard(peer_id)
        self.state.locations.pop(peer_id, None)

    def peer_lost(self, peer_id: str) -> None:
        """The inbound connection from `peer_id` closed: its process has probably ended.

        If it was the leader, this member campaigns soon instead of waiting for an election timeout. If the
        leader is alive, members that still hear it grant nothing, and its next message ends the campaign.
        """
        if self.state.leader_id == peer_id:
            self._election.leader_lost()

    def receive(self, sender_id: str, message: Message) -> None:
        """Handles one message. Raises MalformedMessage, and then changes nothing.

        Requests are accepted from servers that are not in this member's membership, because theirs may be
        newer (thesis section 4.1). Answers are counted, so they are accepted from members only.
        """
        state = self.state
        state.check_running()
        if not isinstance(message, (Append, AppendResponse)):
            state.request_tick()
            if isinstance(message, Contacts):
                state.learn_contacts(message)
                return
            if isinstance(message, Installing):
                self.replication.on_installing(sender_id, message)
                return
            if isinstance(message, RequestVote) and self._election.disregards(message):
                return
        if isinstance(message, Answer) and not state.counts(sender_id):
            return
        terms = self._check(message)
        try:
            if not isinstance(message, PreVote):  # Its term is hypothetical.
                self._observe_term(message.term)
            match message:
                case Append():
                    self._follower.on_append(sender_id, message, terms)
                case AppendResponse():
                    self.replication.on_append_response(sender_id, message)
                case InstallSnapshot():
                    self._follower.on_install_snapshot(sender_id, message)
                case SnapshotResponse():
                    self.replication.on_snapshot_response(sender_id, message)
                case PreVote():
                    self._election.on_pre_vote(sender_id, message)
                case PreVoteResponse():
                    self._election.on_pre_vote_response(sender_id, message)
                case RequestVote():
                    self._election.on_request_vote(sender_id, message)
                case VoteResponse():
                    if self._election.on_vote_response(sender_id, message):
                        self._begin_leadership()
                case TimeoutNow():
                    self._election.on_timeout_now(sender_id, message)
                case _:
                    assert_never(message)
        except BaseException:
            self.stop()
            raise

    def _check(self, message: Message) -> list[int]:
        """Validates a message before it changes anything; returns its entries' terms.

        Raises MalformedMessage.
        """
        match message:
            case Append():
                return follower.terms_of(message)
            case InstallSnapshot():
                follower.check_chunk(message)
            case AppendResponse() if self.state.leads and message.term == self.state.term:
                if message.log_index > self._log.last_index:
                    raise MalformedMessage(f"an answer for entry {message.log_index}, which was never sent")
            case SnapshotResponse() if self.state.leads and message.term == self.state.term:
                if message.offset > self.replication.snapshot_size(message.digest):
                    raise MalformedMessage(f"it keeps {message.offset} bytes, more than the snapshot has")
            case _:
                pass
        return []

    # Output.

    def ready(self) -> Iterator[Outgoing]:
        """Persists new state, then commits, applies and replicates; yields the messages to send.

        It yields two or three lists of messages. The caller must send each list before taking the next, and
        must exhaust the iterator.
        """
        state, log = self.state, self._log
        state.check_running()
        try:
            has_written = log.staged
            if has_written:
                ahead: Outgoing = []
                if state.leads and log.entries_staged and not log.hard_state_staged:
                    self.replication.send()
                    ahead = state.outbox.take()
                log.write()
                yield ahead
                log.sync_written()
                if state.stopped:
                    return
            if self._intake.is_busy:
                self._follower.answer_chunks()
            yield state.outbox.take()
            if state.clock() >= state.tick_at or log.sizes.end >= self._tick_size_bytes:
                self._tick()
            else:
                self._advance()
                if has_written:
                    self.wake_at = state.tick_at
            yield state.outbox.take()
        except BaseException:
            self.stop()
            raise

    @property
    def written_size_bytes(self) -> int:
        """Size of the log write that the driver must sync after the first step of `ready`."""
        return self._log.written_size_bytes

    def synced(self) -> None:
        """Marks the last log write as durable. The driver calls this after syncing, in step 1 of `ready`."""
        self._log.synced()

    @property
    def has_ready(self) -> bool:
        """Whether `ready` has work now: log changes to write, or committed entries to apply."""
        state = self.state
        may_apply = state.last_applied < state.commit_index and state.backlog is not Backlog.STALLING
        return may_apply or self._log.staged

    def _excuse_stall(self, now: float) -> None:
        """Extends timeouts after this node did not run (a slow sync, a stopped process).

        Its peers were not silent: their messages wait to be read. The node gets one heartbeat interval to
        read them before it campaigns, or steps down as leader. Timeouts serve progress, never safety (thesis
        section 3.9).
        """
        timing = self.state.timing
        if now - self.wake_at > timing.heartbeat_s - timing.tick_s:
            self._election.postpone(timing.heartbeat_s)
            self.replication.excuse_silence(timing.heartbeat_s)

    def _advance(self) -> None:
        """Commits, applies, replicates and confirms reads, without queuing any write to the log."""
        leads = self.state.leads
        if leads:
            self.replication.advance_commit()
        self._apply_committed()
        if leads:
            self.replication.send()
            self.reads.advance()

    def _tick(self) -> None:
        """Does the periodic work: checks timeouts, compaction and membership, and also commits and applies.

        Raft's safety never depends on a tick.
        """
        state, log = self.state, self._log
        now, term = state.clock(), state.term
        self._excuse_stall(now)
        won = self._election.tick()
        if state.term != term:
            state.retain_index = 0
        if won:
            self._begin_leadership()
        if state.leads and not self.replication.has_quorum():
            self._step_down()
        # Also on followers, so that a new leader knows how fast the missed entries were written.
        self._budget.pace(log.sizes.end, log.sizes.after(state.retain_index))
        self._advance()
        self.compaction.advance()
        self._election.ask()
        if state.leads:
            self.changes.advance()
        self.transfer.advance()
        if self.changes.departs():
            self._step_down()
        # A leader's entries that were proposed in step 1 wait for the next pass.
        if log.hard_state_staged or not log.entries_staged:
            log.sync()
        self._plan_tick(now)

    def _plan_tick(self, now: float) -> None:
        """Plans the next tick: in the next pass, after `tick_s`, or, while idle, with the next heartbeat."""
        state = self.state
        self.wake_at = state.tick_at = now + state.timing.tick_s
        self._tick_size_bytes = self._log.sizes.end + limits.TICK_SIZE_BYTES
        if not self._is_settled():
            state.request_tick()
        elif state.last_applied == self._log.last_index and not state.backlog and not self._intake.is_busy:
            if state.leads:
                # Counted from the start of this tick, so that a long apply is seen as a stall.
                idle_until = min(self.replication.idle_until(), now + state.timing.heartbeat_s)
            else:
                idle_until = self._election.idle_until()
            self.wake_at = max(self.wake_at, idle_until)

    def _is_settled(self) -> bool:
        """Whether no change of the leader or of the membership is in progress."""
        state = self.state
        has_leader = state.leader_id in state.membership.ids and state.committed_in_term
        return has_leader and state.membership_committed and self.transfer.attempt is None

    # Terms and leadership.

    def _observe_term(self, term: int) -> None:
        """Adopts a higher term; a leader then steps down (thesis section 3.3)."""
        if term <= self.state.term:
            return
        led = self.state.leads
        self._roles.adopt(term)
        self.state.retain_index = 0
        if led:
            self._end_leadership()
        self._election.term_rose()

    def _begin_leadership(self) -> None:
        """Appends a no-op, so that earlier entries can commit (thesis sections 3.4, 6.4).

        The cluster's first leader also appends the first membership entry, before any entry of a client. That
        entry records the members' disk ids and keeps the same voters, so it need not wait for the no-op to
        commit (F9 in docs/internals/consensus.md). The log is synced immediately: in a cluster of one, the
        commit rule runs in this tick and counts this node.
        """
        state, log = self.state, self._log
        self._intake.discard()  # A crash may have left a part of a snapshot, which would block erasures.
        self.reads.begin_leadership()
        self.replication.follow_membership()
        log.append_new(state.term, Kind.NO_OP, b"")
        if log.memberships.latest is None:
            known = state.incarnations | {state.node_id: state.incarnation}
            first = state.bootstrap.with_incarnations(known)
            log.append_new(state.term, Kind.MEMBERSHIP, membership.encode(first))
        log.sync()
        self.replication.heartbeat()

    def _step_down(self) -> None:
        self._roles.follow(None)
        self._end_leadership()

    def _end_leadership(self) -> None:
        """Fails pending proposals and reads at once (thesis section 6.2)."""
        self._election.reset_timer()
        self._proposals.fail("this node lost the leadership")
        self.reads.fail("this node lost the leadership")
        self.replication.reset()
        self.state.retain_index = 0

    def stop(self) -> None:
        """Stops this core and fails everything that is pending."""
        self.state.stopped = True
        self._proposals.fail("the node stopped")
        self.reads.fail("the node stopped")
        self.transfer.fail("the node stopped")

    # Apply.

    def _apply_committed(self) -> None:
        """Applies committed entries in order, once each (thesis section 3.5).

        An exception stops the node.
        """
        state, log = self.state, self._log
        if state.commit_index > log.synced_index:
            raise InvariantBroken(f"entry {state.commit_index} is committed but not on this node's disk")
        first = state.last_applied + 1
        if state.backlog:
            state.backlog = self._backlog()
        if first > state.commit_index or state.backlog is Backlog.STALLING:
            return
        records = log.records(
            first,
            last=state.commit_index,
            count_max=limits.APPLY_ENTRIES_PER_PASS_MAX,
            size_bytes_max=limits.APPLY_SIZE_BYTES_PER_PASS_MAX,
        )
        for index, each in enumerate(records, first):
            state.backlog = self._backlog()
            if state.backlog is Backlog.STALLING:
                break
            self._apply(index, each)

    def _apply(self, index: int, record_bytes: bytes) -> None:
        result: object = None
        if record.kind_of(record_bytes) is Kind.REGULAR:
            try:
                result = self._machine.apply(index, record.payload_of(record_bytes))
            except Exception as error:
                raise EntryNotApplied(f"entry {index} could not be applied: {error}") from error
        self.state.last_applied = index
        self._proposals.applied(index, self._log.term_at(index), result)

    # Queries.

    def needs(self, snapshot: Snapshot) -> bool:
        """Whether a received snapshot must still be installed (F4, F5)."""
        return follower.held_of(self._log, self.state.commit_index, snapshot) is None

    def status(self) -> ReplicaStatus:
        state = self.state
        return ReplicaStatus(
            node_id=state.node_id,
            role=state.role,
            term=state.term,
            leader_id=state.leader_id,
            commit_index=state.commit_index,
            applied_index=state.last_applied,
            first_index=self._log.first_index,
            last_index=self._log.last_index,
            members=tuple(map(self._member_status, state.membership.members)),
            membership_index=state.membership_index,
            change_pending=not state.membership_committed,
        )

    def _member_status(self, member: Member) -> MemberStatus:
        state, progress = self.state, self.replication.progress.get(member.id)
        own = member.id == state.node_id
        match_index = last_heard_s = None
        if own and state.leads:
            match_index, last_heard_s = self._log.synced_index, 0.0
        elif progress is not None:
            match_index, last_heard_s = progress.match_index, state.clock() - progress.silent_since
        snapshot_progress = None if progress is None else self.replication.snapshot_progress(member.id)
        return MemberStatus(
            id=member.id,
            zone=member.zone,
            match_index=match_index,
            connected=own or member.id in state.connected,
            voter=member.voter,
            caught_up=state.leads and (own or self.replication.caught_up(member.id)),
            last_heard_s=last_heard_s,
            snapshotting=snapshot_progress is not None,
            snapshot_progress=snapshot_progress,
            standby=member.standby,
            forgotten=progress is not None and progress.forgotten,
            failed_installations=0 if progress is None else progress.failed_installations,
        )
