"""Replication, the leader's side: messages to followers, their answers, commit.

Thesis sections 3.5, 3.6.2 and 6.2; progress.py has the state of one follower.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Sequence

from consensus import limits
from consensus.config import SnapshotProgress
from consensus.errors import InvariantBroken
from consensus.raft.budget import Budget
from consensus.raft.messages import Append, AppendResponse, Installing, SnapshotResponse
from consensus.raft.progress import Progress
from consensus.raft.snapshot_streams import SnapshotStreams
from consensus.raft.state import State
from consensus.state_machine import StateMachine

logger = logging.getLogger(__name__)


class Replication:
    """Replicates the log to the followers in `progress`, which is empty unless this node leads.

    If `streams` is None, no snapshots are sent. A follower counts towards a read lease only if it promises
    not to vote for at least `promise_us` (reads.py). `retained_size_bytes` of log are kept for any follower.
    """

    def __init__(
        self,
        state: State,
        machine: StateMachine,
        budget: Budget,
        streams: SnapshotStreams | None,
        *,
        promise_us: int,
        retained_size_bytes: int,
    ) -> None:
        self._state = state
        self._log = state.log
        self._clock = state.clock
        self._machine = machine
        self._budget = budget
        self._streams = streams
        self._promise_us = promise_us
        self._retained_size_bytes = retained_size_bytes
        if self._log.sizes.total > retained_size_bytes:
            state.pinned_index = self._log.first_index  # It may have been pinned before the restart.
        self._heartbeat_at = -math.inf
        self.progress: dict[str, Progress] = {}
        self._lagging: set[str] = set()
        """The followers whose stores have a backlog."""
        self.urgent: set[str] = set()
        """The followers that a recovered cluster needs as voters. No rate limit applies to them."""
        self._archived_index: int | None = None
        self._archived_at = -math.inf

    # Followers.

    def reset(self) -> None:
        """Forgets all followers and releases the snapshot, at the end of a leadership."""
        self.progress.clear()
        self._lagging.clear()
        self.urgent.clear()
        if self._streams is not None:
            self._streams.release()

    def add(self, peer_id: str) -> None:
        """Starts to probe a follower at the end of the log (thesis section 3.5)."""
        former, now = self.progress.get(peer_id), self._clock()
        silent_since = now if former is None else former.silent_since
        self.progress[peer_id] = Progress(self._log.last_index + 1, added_at=now, silent_since=silent_since)
        self._lagging.discard(peer_id)

    def follow_membership(self) -> None:
        """Replicates to the latest membership, and to removed members until that is committed.

        Thesis section 4.2.2.
        """
        state = self._state
        ids = state.membership.ids | state.committed_membership.ids
        for peer_id in sorted(ids - {state.node_id}):
            if peer_id not in self.progress:
                self.add(peer_id)
        for peer_id in [each for each in self.progress if each not in ids]:
            self._send_to(peer_id, self._clock(), heartbeat=True)  # Tells it that its removal is committed.
            del self.progress[peer_id]
            self._lagging.discard(peer_id)

    def archived(self, index: int | None) -> None:
        """Keeps the entries after `index` for an archiver, as for a follower. None: there is no archiver."""
        self._archived_index, self._archived_at = index, self._clock()

    # Commit.

    def advance_commit(self) -> None:
        """Commits entries of this term that a majority has on disk (thesis section 3.6.2).

        All entries before them are committed with them. Terms never fall along a log: if the last entry that
        a majority has is of an older term, all of them are, and nothing is committed.

        The voters are those of the latest membership, committed or not (section 4.1); a leader that is not
        one of them counts the others only (section 4.2.2).
        """
        state = self._state
        if state.commit_index == self._log.last_index:
            return
        index = self._quorum_index()
        if index <= state.commit_index or self._log.term_at(index) != state.term:
            return
        was_committed = state.membership_committed
        state.commit_index = index
        if state.membership_committed and not was_committed:
            self.follow_membership()

    def _quorum_index(self) -> int:
        """The last entry that a majority of the voters holds on disk."""
        own_id, synced_index, progress = self._state.node_id, self._log.synced_index, self.progress
        return self._state.membership.reached_by_quorum(
            lambda voter_id: synced_index if voter_id == own_id else progress[voter_id].match_index
        )

    def has_quorum(self) -> bool:
        """Whether a majority answered lately; a leader without one steps down (section 6.2)."""
        silent_since = self._clock() - self._state.timing.leader_fallback_s
        heard = {peer_id for peer_id, each in self.progress.items() if each.silent_since > silent_since}
        return self._state.membership.has_quorum(heard | {self._state.node_id})

    def has_backlog(self) -> bool:
        """Whether every majority includes a follower whose store has a backlog."""
        if not self._lagging:
            return False
        replicating = {peer_id for peer_id, each in self.progress.items() if not each.probing}
        free = (replicating & self._state.connected) - self._lagging
        return not self._state.membership.has_quorum(free | {self._state.node_id})

    def excuse_silence(self, seconds: float) -> None:
        """Gives each follower at least `seconds` more to answer before the quorum is lost."""
        silent_since = self._clock() - self._state.timing.leader_fallback_s + seconds
        for each in self.progress.values():
            each.silent_since = max(each.silent_since, silent_since)

    def caught_up(self, peer_id: str) -> bool:
        """Whether this follower could vote without delaying commits (thesis section 4.2.1)."""
        progress = self.progress[peer_id]
        lag = self._log.last_index - progress.match_index
        return not progress.probing and not progress.forgotten and lag <= limits.CAUGHT_UP_LAG_ENTRIES_MAX

    # Sending.

    def heartbeat(self) -> None:
        self._heartbeat_at = -math.inf
        self.send()

    def send(self) -> None:
        """Sends new entries at once, and heartbeats when due (thesis sections 3.5, 10.2).

        The window of each follower bounds what is in flight.
        """
        state, now = self._state, self._clock()
        heartbeat = now >= self._heartbeat_at
        if heartbeat:
            self._heartbeat_at = now + state.timing.heartbeat_s
            self._advance_snapshots()
            self._pin()
        held_by_all = self._log.synced_index
        if self._archived_index is not None:
            held_by_all = min(held_by_all, self._archived_index)
        for each in self.progress.values():
            held_by_all = min(held_by_all, each.match_index)
        state.retain_index = max(state.retain_index, held_by_all)
        for peer_id in tuple(self.progress):
            if peer_id in state.connected:
                self._send_to(peer_id, now, heartbeat=heartbeat)

    def idle_until(self) -> float:
        """Until when a leader needs no tick: its next heartbeat, if the followers lack nothing."""
        state, last_index = self._state, self._log.last_index
        heard_since = self._clock() - 2 * state.timing.heartbeat_s
        answering = {state.node_id}
        for peer_id, each in self.progress.items():
            if peer_id in state.connected and min(each.match_index, each.commit_sent) < last_index:
                return -math.inf
            if each.heard_at > heard_since:
                answering.add(peer_id)
        return self._heartbeat_at if state.membership.has_quorum(answering) else -math.inf

    def _is_paced(self, progress: Progress) -> bool:
        return progress.behind or progress.next_index < self._log.cached_from

    def _send_to(self, peer_id: str, now: float, *, heartbeat: bool) -> None:
        """Queues the messages that a follower is due; with `heartbeat`, at least one.

        A new commit index travels with the next entries. It gets a message of its own only if none followed
        lately: under load, such messages and their answers were two fifths of all traffic.
        """
        progress = self.progress[peer_id]
        if self._streams is not None:
            if progress.stream is None and progress.next_index <= self._log.first_index:
                progress.begin_snapshot(self._clock())
            if progress.stream is not None:
                self._send_snapshot(peer_id, progress, self._streams, heartbeat=heartbeat)
                return
        # Evaluated again after each batch: the window closes, the budget is spent, or the log ends.
        spent = False
        while progress.may_send_entries(self._log.last_index):
            paced = peer_id not in self.urgent and self._is_paced(progress)
            if paced and not self._budget.open():
                break  # Catch-up traffic must not delay commits.
            records = self._log.records(
                progress.next_index,
                count_max=limits.BATCH_ENTRIES_MAX,
                size_bytes_max=limits.BATCH_SIZE_BYTES_MAX,
            )
            self._append(peer_id, records)
            if paced:
                self._budget.spend(sum(map(len, records)))
                spent = True
            heartbeat = False
        if spent:
            self._serve_last(peer_id)
        if heartbeat or progress.may_send_commit(self._state.commit_index, now):
            self._append(peer_id, [])

    def _append(self, peer_id: str, records: Sequence[bytes]) -> None:
        state, progress = self._state, self.progress[peer_id]
        prev_index = progress.next_index - 1
        prev_term = self._log.term_at(prev_index)
        if prev_term is None:
            raise InvariantBroken(f"the entry before {progress.next_index}, for {peer_id}, is deleted")
        last_index = prev_index + len(records)
        message = Append(
            term=state.term,
            prev_index=prev_index,
            prev_term=prev_term,
            entries=tuple(records),
            commit_index=min(state.commit_index, last_index),
            round=state.read_round,
            retain_index=state.retain_index,
            fingerprint=self._log.fingerprint(prev_index),
            pinned_index=state.pinned_index,
        )
        state.outbox.put(peer_id, message)
        progress.sent_round = state.read_round
        progress.sent(last_index, sum(map(len, records)), message.commit_index, self._clock())

    def _serve_last(self, peer_id: str) -> None:
        """Moves a follower to the end of the sending order, after it has used the shared rate limit.

        Otherwise a follower that never catches up (its disk is full or broken) would starve the others.
        """
        self.progress[peer_id] = self.progress.pop(peer_id)

    # Answers.

    def on_append_response(self, sender_id: str, message: AppendResponse) -> None:
        """Updates a follower's progress from its response to an append.

        A response from another term is ignored (thesis section 3.6.2; F3 in docs/internals/consensus.md).
        """
        progress = self.progress.get(sender_id)
        if progress is None or message.term != self._state.term or not message.log_index:
            return
        progress.heard_at = progress.silent_since = self._clock()
        progress.declines = message.declines
        if message.has_backlog:
            self._lagging.add(sender_id)
        else:
            self._lagging.discard(sender_id)
        # Any answer of this term, even a refusal, proves that this node still led when the message was read.
        progress.confirmed_round = max(progress.confirmed_round, message.round)
        if message.promise_us >= self._promise_us:
            progress.promised_round = max(progress.promised_round, message.round)
        if message.accepted:
            self._accepted(progress, message.log_index)
            return
        self._state.request_tick()
        if _denies(progress, message):
            known = progress.forgotten
            progress.denies(message.round)
            if progress.forgotten and not known:
                logger.error("%s lacks entries that it acknowledged: is its disk an old copy?", sender_id)
        if progress.stream is None:
            self._refused(progress, message)

    def _accepted(self, progress: Progress, index: int) -> None:
        if progress.stream is not None:
            if index < self._log.first_index:
                return  # A late answer: the log no longer has the entries that follow.
            progress.stream = None
        if progress.installing is None or index >= progress.installing.index:
            progress.installing, progress.failed_installations = None, 0
        probed = progress.probing
        progress.accepted(index)
        if probed or progress.behind:
            lag_size_bytes = self._log.sizes.after(progress.match_index)
            progress.behind = lag_size_bytes > (
                limits.CATCH_UP_LAG_SIZE_BYTES_MAX if probed else limits.CATCH_UP_LAG_SIZE_BYTES_MIN
            )
        if probed or progress.recovering:
            self._state.request_tick()
            # Half of the size leaves the follower time to reach the end before compaction reaches it.
            if progress.match_index < self._log.sizes.first_within(self._retained_size_bytes // 2):
                progress.recovers(self._log.sizes.after(progress.match_index), self._clock())
            else:
                progress.recovering = False
            self._pin()

    def _refused(self, progress: Progress, message: AppendResponse) -> None:
        first_index = self._log.first_index
        if progress.refused(message.log_index, self._candidate(message), first_index + 1):
            return
        if message.log_index <= first_index and self._streams is not None:
            progress.begin_snapshot(self._clock())

    def _candidate(self, message: AppendResponse) -> int:
        """Where to probe next, skipping one term at a time (F10, thesis section 3.5).

        That is after this log's last entry of the conflicting term or, without such an entry, where the
        follower's entries of that term begin.
        """
        if message.conflict_term:
            last_index = self._log.last_index_of_term(message.conflict_term)
            if last_index is not None:
                return last_index + 1
        return message.conflict_index

    def any_in_doubt(self) -> bool:
        """Whether a follower may have lost acknowledged entries, so that a heartbeat round must check."""
        for each in self.progress.values():  # noqa: SIM110 (a generator is slower, and every pass asks)
            if each.denied and each.in_doubt(self._state.read_round):
                return True
        return False

    # Snapshots (thesis chapter 5).

    def _advance_snapshots(self) -> None:
        """Takes a snapshot while a live follower needs one, and releases it afterwards."""
        if self._streams is None:
            return
        waiting = [each for each in self.progress.values() if each.stream is not None and self._answers(each)]
        if not waiting:
            self._streams.release()
            return
        if self._streams.snapshot is None:
            for each in waiting:
                each.advanced_at = self._clock()  # The wait for the leader does not count.
        self._streams.advance(self._machine.applied_index)

    def _answers(self, progress: Progress) -> bool:
        return self._clock() - progress.heard_at < limits.SNAPSHOT_ABANDONED_S

    def _send_snapshot(
        self, peer_id: str, progress: Progress, streams: SnapshotStreams, *, heartbeat: bool
    ) -> None:
        """Sends snapshot chunks to a follower, and with `heartbeat` also an empty append.

        The append follows the snapshot's last entry, so the follower accepts it once it has the snapshot.
        """
        if heartbeat:
            snapshot = streams.snapshot
            usable = snapshot is not None and self._log.term_at(snapshot.index) is not None
            progress.next_index = 1 + (
                snapshot.index if snapshot is not None and usable else self._log.first_index
            )
            self._append(peer_id, [])
        if progress.stream is None:
            return
        progress.stream.is_paced = peer_id not in self.urgent
        if streams.send(peer_id, progress.stream, heartbeat=heartbeat):
            self._serve_last(peer_id)

    def on_snapshot_response(self, sender_id: str, message: SnapshotResponse) -> None:
        """Handles a follower's response to a snapshot chunk. The response acknowledges no log entries."""
        progress = self.progress.get(sender_id)
        if progress is None or message.term != self._state.term:
            return
        progress.heard_at = progress.silent_since = self._clock()
        if progress.installing is not None:
            progress.installation_failed()
        if progress.stream is not None and progress.stream.digest == message.digest:
            if message.offset > progress.stream.furthest:
                progress.advanced_at = progress.heard_at
            progress.stream.answered(message)

    def on_installing(self, sender_id: str, message: Installing) -> None:
        """Keeps the log entries that a follower will need after installing its snapshot.

        A former leader may have sent the snapshot. The follower cannot vote or acknowledge meanwhile, so it
        does not count towards the quorum.
        """
        progress = self.progress.get(sender_id)
        if progress is None or progress.match_index >= message.index or progress.installing == message:
            return
        progress.installs(message, self._clock())
        self._pin()

    def snapshot_progress(self, peer_id: str) -> SnapshotProgress | None:
        """How far a follower is with a snapshot; None if it needs none."""
        progress = self.progress[peer_id]
        if (installing := progress.installing) is not None:
            return SnapshotProgress(installing.step, installing.done, installing.total)
        if progress.stream is None or self._streams is None:
            return None
        snapshot = self._streams.snapshot
        if snapshot is None or snapshot.digest != progress.stream.digest:
            return SnapshotProgress(0, 0, 0)
        return SnapshotProgress(0, progress.stream.acknowledged, snapshot.size_bytes)

    def snapshot_size(self, digest: bytes) -> int:
        """Size of the snapshot `digest` in bytes; 2^63 if it is not the current one."""
        snapshot = None if self._streams is None else self._streams.snapshot
        return snapshot.size_bytes if snapshot is not None and snapshot.digest == digest else 1 << 63

    # Entries that followers still need (compaction.py).

    def _pin(self) -> None:
        """Sets the lowest index from which followers that catch up need the log."""
        places = filter(None, map(self._place_of, self.progress.values()))
        self._state.pinned_index = min([each for each in places if each >= self._log.first_index], default=0)

    def _place_of(self, progress: Progress) -> int | None:
        """The entry from which a follower will continue, while it catches up and makes progress."""
        now = self._clock()
        if not progress.match_index and progress.stream is None and progress.installing is None:
            # The place is not known yet. The former leader may have kept the log for this follower.
            return self._state.pinned_index if now - progress.added_at < limits.SNAPSHOT_ABANDONED_S else None
        stalled_s, stream = limits.CATCH_UP_STALLED_S, progress.stream
        if (
            stream
            and progress.installing is None
            and stream.acknowledged == self.snapshot_size(stream.digest)
        ):
            stalled_s += stream.acknowledged / limits.SNAPSHOT_CHECKED_BYTES_S_MIN
        if now - progress.advanced_at >= stalled_s:
            return None
        if progress.installing is not None:
            return progress.installing.index  # It is silent while it opens the new store.
        if progress.stream is not None and self._streams is not None:
            return self._streams.pinned_index
        return progress.match_index if progress.recovering and self._answers(progress) else None

    def needed_index(self, last: int) -> int:
        """The lowest log index that a recently active follower or archiver needs, capped at `last`."""
        since = self._clock() - limits.SNAPSHOT_ABANDONED_S
        awaited = [
            each.match_index
            for each in self.progress.values()
            if each.stream is None and max(each.heard_at, each.added_at) > since
        ]
        if self._archived_index is not None and self._archived_at > since and self._state.leads:
            awaited.append(self._archived_index)
        return min([*awaited, last])


def _denies(progress: Progress, refusal: AppendResponse) -> bool:
    """Whether a refusal shows that the follower lacks entries that it acknowledged.

    The follower either has a different entry at an acknowledged index, or its log ends before that index.
    """
    log_ends_before = not refusal.conflict_term and refusal.conflict_index <= progress.match_index
    return refusal.log_index <= progress.match_index or log_ends_before
