"""A leader's view of one follower, like Progress in etcd-io/raft (tracker/progress.go).

Probing: it is not known where the logs agree. One message is in flight, repeated with each heartbeat.
Replicating: `next_index` advances as entries are sent, so many batches are in flight, within bounds.
Snapshot: the follower needs entries that the log no longer has, and gets none. Heartbeats probe at the
snapshot's end; the first accepted one ends this state.

There is no timer for lost messages. A heartbeat asks for the entry before `next_index`: if a batch was lost,
it is refused; if only the answer was lost, it acknowledges everything at once.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass, field

from consensus import limits
from consensus.raft.messages import Installing
from consensus.raft.snapshot_streams import SnapshotStream


@dataclass(slots=True)
class Progress:
    """The leader's replication state for one follower.

    0 <= match_index < next_index. Entries between the two are in flight.
    """

    next_index: int
    match_index: int = 0
    probing: bool = True
    probe_out: bool = False
    commit_sent: int = 0
    commit_sent_at: float = -math.inf
    confirmed_round: int = 0
    promised_round: int = 0
    # The round of the last message to this follower, now and when `match_index` last rose.
    sent_round: int = 0
    matched_round: int = 0
    # The follower refused an entry that it had acknowledged. The refusal may only have arrived late.
    denied: bool = False
    # Such a refusal was certainly not late: the follower has lost entries, and the leader takes its vote.
    forgotten: bool = False
    in_flight: deque[tuple[int, int]] = field(default_factory=deque)
    in_flight_size_bytes: int = 0
    stream: SnapshotStream | None = None
    installing: Installing | None = None
    # The furthest (snapshot index, step, items) of any installation, and whether this one is behind it.
    furthest_installed: tuple[int, int, int] = (0, 0, 0)
    repeats_installation: bool = False
    failed_installations: int = 0
    # The follower catches up from entries that compaction could delete, and its smallest lag meanwhile.
    recovering: bool = False
    lag_size_bytes_min: int = 0
    # When it last made progress with a snapshot or with such entries.
    advanced_at: float = -math.inf
    # The follower lags by so many bytes that its entries are sent at the catch-up rate (budget.py).
    behind: bool = False
    declines: bool = False
    # When it was added, when it last answered, and since when its silence counts against the leader.
    added_at: float = -math.inf
    heard_at: float = -math.inf
    silent_since: float = -math.inf

    def may_send_entries(self, last_index: int) -> bool:
        """Whether there are entries to send and the window has room for them."""
        if self.next_index > last_index or self.stream is not None:
            return False
        if self.probing:
            return not self.probe_out
        return (
            len(self.in_flight) < limits.IN_FLIGHT_BATCHES_MAX
            and self.in_flight_size_bytes < limits.IN_FLIGHT_SIZE_BYTES_MAX
        )

    def may_send_commit(self, commit_index: int, now: float) -> bool:
        """Whether to send a new commit index in a message without entries.

        Only if entries have not carried one lately, and none are in flight.
        """
        return (
            not self.probing
            and not self.in_flight
            and self.commit_sent < min(commit_index, self.match_index)
            and now >= self.commit_sent_at + limits.COMMIT_NOTICE_INTERVAL_S
        )

    def sent(self, last_index: int, size_bytes: int, commit_index: int, now: float) -> None:
        """Records a sent message: its last index, and `size_bytes` of entries."""
        if commit_index > self.commit_sent:
            self.commit_sent, self.commit_sent_at = commit_index, now
        if self.probing:
            self.probe_out = True
        elif last_index >= self.next_index:
            self.next_index = last_index + 1
            self.in_flight.append((last_index, size_bytes))
            self.in_flight_size_bytes += size_bytes

    def accepted(self, index: int) -> None:
        """The follower holds everything up to `index`."""
        if index > self.match_index:
            self.match_index, self.matched_round = index, self.sent_round
        self.denied = False
        while self.in_flight and self.in_flight[0][0] <= index:
            self.in_flight_size_bytes -= self.in_flight.popleft()[1]
        if self.probing:
            self.probing = self.probe_out = False
            self.next_index = self.match_index + 1
        else:
            self.next_index = max(self.next_index, self.match_index + 1)

    def denies(self, read_round: int) -> None:
        """Records a rejection which suggests that the follower has lost entries that it acknowledged.

        `read_round` is the heartbeat round of the rejected message. If that round began after the
        acknowledgement, the loss is certain. Otherwise the rejection may only have arrived out of order.
        """
        self.denied = True
        self.forgotten = self.forgotten or read_round > self.matched_round

    def in_doubt(self, read_round: int) -> bool:
        """Whether it is still unclear if the follower has lost entries that it acknowledged.

        It rejected an append, but that reply may be stale. A heartbeat round after `read_round` will decide.
        """
        return self.denied and read_round <= self.matched_round

    def begin_snapshot(self, now: float) -> None:
        """Starts a snapshot: the log no longer has the entry that this follower needs next."""
        self.restart()
        self.stream, self.recovering, self.advanced_at = SnapshotStream(), False, now

    def installs(self, report: Installing, now: float) -> None:
        """Records a new report of an installation. Work that a failed attempt has done is no progress."""
        self.installing, self.heard_at = report, now
        reached = report.index, report.step, report.done
        if reached > self.furthest_installed:
            self.furthest_installed, self.repeats_installation = reached, False
        if not self.repeats_installation:
            self.advanced_at = now

    def installation_failed(self) -> None:
        """Records that the follower receives a snapshot again after it has begun to install one."""
        self.installing, self.repeats_installation = None, True
        self.failed_installations += 1

    def recovers(self, lag_size_bytes: int, now: float) -> None:
        """Marks the follower as far behind. Repeated calls update `advanced_at` only at a new lowest lag."""
        if not self.recovering or lag_size_bytes < self.lag_size_bytes_min:
            self.recovering, self.lag_size_bytes_min, self.advanced_at = True, lag_size_bytes, now

    def refused(self, prev_index: int, candidate: int, floor: int) -> bool:
        """The follower does not have `prev_index`; try `candidate` next, but nothing below `floor`.

        False when there is nothing lower left to try: the next heartbeat will ask again.
        """
        if self.probing and prev_index != self.next_index - 1:
            return True  # A late answer to an earlier probe.
        if not self.probing and prev_index <= self.match_index:
            return True  # A late answer; the follower has acknowledged that index since.
        was_probing, asked = self.probing, self.next_index
        self.restart()
        self.next_index = max(self.match_index + 1, floor, min(prev_index, candidate))
        self.probe_out = was_probing and self.next_index >= asked
        return not self.probe_out

    def restart(self) -> None:
        """Returns to probing; messages in flight may be lost."""
        self.probe_out = False
        if self.stream is not None:
            self.stream.restart()
        if self.probing:
            return
        self.probing = True
        self.commit_sent = min(self.commit_sent, self.match_index)
        self.next_index = self.match_index + 1
        self.in_flight.clear()
        self.in_flight_size_bytes = 0
