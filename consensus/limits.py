"""Every bound of the consensus package, with its unit in its name."""

ENTRY_PAYLOAD_SIZE_BYTES_MAX = 8 << 20
"""The largest proposal. An entry travels whole in one message and delays the heartbeats behind it."""

BATCH_ENTRIES_MAX = 1_024
BATCH_SIZE_BYTES_MAX = 1 << 20
"""The size limit for the entries of one append message. A single larger entry is still sent."""

IN_FLIGHT_BATCHES_MAX = 64
IN_FLIGHT_SIZE_BYTES_MAX = 8 << 20
"""The most bytes of unanswered append messages that the leader sends to one follower."""

COMMIT_NOTICE_INTERVAL_S = 0.01
"""Minimum interval between telling a follower a commit index, and telling it a newer one without entries."""

PROPOSALS_OUTSTANDING_MAX = 8_192
PROPOSALS_OUTSTANDING_SIZE_BYTES_MAX = 64 << 20
"""The most bytes of proposals that a leader holds in memory between appending and applying them."""

READS_WAITING_MAX = 65_536
"""Read barriers waiting for a confirmation round."""

SYNCED_AT_ONCE_SIZE_BYTES_MAX = 128 << 10
SYNCED_AT_ONCE_S_MAX = 0.002
"""The event loop itself syncs a write of up to SYNCED_AT_ONCE_SIZE_BYTES_MAX if the previous sync took at
most this long: using a thread would cost as much. Other writes are synced on a thread.
"""

MESSAGES_WAITING_MAX = 4_096
MESSAGES_WAITING_SIZE_BYTES_MAX = 64 << 20
"""Messages queued during a sync; more are dropped, which Raft tolerates."""

APPLY_ENTRIES_PER_PASS_MAX = 1_024
APPLY_SIZE_BYTES_PER_PASS_MAX = 8 << 20
"""Entries applied in one pass, so that a replay does not stall the node."""

TICK_SIZE_BYTES = 64 << 10
"""Growth of the log that causes an early tick, so that compaction keeps up with a bulk load."""

CLOCK_DRIFT_MAX_PPM = 10_000
"""Default bound on clock drift for leases: 1 %. Healthy clocks drift far less."""

LOG_CACHE_ENTRIES_MAX = 4_096
LOG_CACHE_SIZE_BYTES_MAX = 16 << 20
"""Newest entries, which are cached in memory; older ones are read from disk."""

FINGERPRINT_ENTRIES_MAX = 16
"""The most no-op and membership entries to skip when choosing a log's fingerprint.

The fingerprint is the checksum of a regular entry, which reveals whether two logs have diverged.
"""

LOG_SCAN_ENTRIES_MAX = 4_096
"""Records read from disk in one scan while a follower is far behind."""

LOG_RETAINED_ENTRIES = 4_096
LOG_RETAINED_ENTRIES_SIZE_BYTES_MAX = 4 << 20
"""The most bytes of log entries kept after every member has them, so that a late message still finds its
previous entry. Entries that are deleted before the store flushes them are never written to its table files.
"""

LOG_COMPACTION_STEP_ENTRIES = 4_096
"""Deletions smaller than this are not worth a range tombstone."""

LOG_RETAINED_SIZE_BYTES_MAX = 256 << 20
"""Default size of the log kept for members that lag or are down. Members that need more get a snapshot."""

LOG_PINNED_FACTOR = 8
"""Limits the log kept for a member that catches up, when disk space is short.

The limit is this factor times the log's normal retained size.
"""

ERASURE_WAIT_S = 3_600.0
"""Default time for which a requested compaction waits for an absent member."""

COMPACTION_REQUESTS_MAX = 64
"""Roughly how many compaction requests may wait for an absent member. Requests close in time are merged."""

CATCH_UP_STALLED_S = 600.0
"""The log is kept for a member that catches up until it has made no progress for this long."""

LAST_RESORT_ELECTIONS = 3
"""A member that leads only as a last resort campaigns after this many election timeouts without a leader."""

LOG_COMPACTION_STEP_SIZE_BYTES = 4 << 20
"""Compaction runs once it can delete this many bytes, even in few entries: enough for a range tombstone."""

CATCH_UP_RATE_BYTES_S = 32 << 20
"""Bytes per second that a leader sends to all members that are far behind, together."""

CATCH_UP_PACED_RATE_BYTES_S_MIN = 2 << 20
CATCH_UP_PACE_FACTOR = 3
"""Limits the catch-up rate of lagging members while clients write.

The limit is CATCH_UP_PACE_FACTOR times the peak rate of writes since the members fell behind, but at least
CATCH_UP_PACED_RATE_BYTES_S_MIN: applying 1 MiB of small documents takes a follower about 70 ms of processor
time. Under steady writes, catching up takes at most half as long as the absence.
"""

CATCH_UP_WRITTEN_BYTES_S_MIN = 16 << 10
"""Clients must write this many bytes per second before the leader throttles a lagging member's catch-up."""

SNAPSHOT_PACE_FACTOR = 8
"""Snapshots are sent this many times as fast as entries, because they take less processor time."""

CATCH_UP_LAG_SIZE_BYTES_MAX = 4 << 20
CATCH_UP_LAG_SIZE_BYTES_MIN = 1 << 20
"""The lag at which the leader stops rate-limiting a follower that catches up.

Rate limiting begins when a probe finds a lag above CATCH_UP_LAG_SIZE_BYTES_MAX.
"""

SNAPSHOT_CHUNK_SIZE_BYTES = 256 << 10
SNAPSHOT_CHUNKS_IN_FLIGHT_MAX = 16
"""Chunks sent to one follower and not yet answered."""

SNAPSHOT_URGENT_WINDOWS = 4
"""A recovery's joiner gets this many times as much, so it syncs less often. The leader pauses for longer."""

SNAPSHOT_CHECKED_BYTES_S_MIN = 16 << 20
"""A follower reports no progress while it hashes a received snapshot, so it gets the time for this rate."""

SNAPSHOT_RETRY_S = 10.0
"""Delay before a leader tries again to make a snapshot."""

SNAPSHOT_ABANDONED_S = 60.0
"""How long a leader keeps a snapshot for a follower that sends no message."""

MEMBERSHIP_SIZE_BYTES_MAX = 64 << 10

NODE_ID_LENGTH_MAX = 63
MEMBERS_MAX = 31

CAUGHT_UP_LAG_ENTRIES_MAX = 256
"""A learner that lacks at most this many entries may be promoted."""

RETIRED_IDS_MAX = 1_024
"""Ids of removed members that a cluster remembers; they are part of every membership entry."""

ADDRESS_LENGTH_MAX = 255
"""Characters of a host (RFC 1035, section 2.3.4), of an HTTP address, and of a zone."""

FRAME_SIZE_BYTES_MAX = ENTRY_PAYLOAD_SIZE_BYTES_MAX + BATCH_SIZE_BYTES_MAX
"""The largest frame taken from a peer; larger than the largest message that can be built."""

CLUSTER_ID_LENGTH_MAX = 64

RECOVERY_PROOF_SIZE_BYTES_MAX = 64

HANDSHAKE_SIZE_BYTES_MAX = 1 << 10
"""The largest frame of a handshake."""

SEND_BUFFER_SIZE_BYTES_MAX = 32 << 20
"""Bytes waiting for one peer's socket; beyond it messages are dropped, which Raft tolerates.

Above FRAME_SIZE_BYTES_MAX, so that any one message fits an empty buffer."""

NOTICE_SIZE_BYTES_MAX = 4 << 10
NOTICE_SEND_BUFFER_SIZE_BYTES_MAX = 256 << 10
"""A notice is dropped when more than this waits for its peer's socket: Raft has priority."""

HANDSHAKES_MAX = 64
"""Concurrent handshakes. Another one replaces the oldest, so that a flood keeps no member out."""

HANDSHAKE_TIMEOUT_S = 5.0
"""For the TLS handshake, and as long again for the peer's Hello."""

ACCEPT_PAUSE_S = 0.1
"""Pause after a connection could not be accepted, for want of file descriptors."""

REFUSALS_REPORTED_MAX = 256
"""Distinct pairs of peer and reason that are logged as warnings; later ones are logged at level DEBUG."""

START_WAIT_S = 5.0
"""How long an election waits for all voters after a start (raft/start_wait.py)."""

CONNECT_TIMEOUT_S = 2.0
RECONNECT_DELAY_S_MIN = 0.05
RECONNECT_DELAY_S_MAX = 1.0

OTHER_CLUSTER_REPORTED_S = 30.0
"""How long a refused server of another cluster is reported. A running server dials far more often."""

LINK_SILENCE_MS_MAX = 3_000
"""A link whose bytes stay unacknowledged for this long is closed and dialled again."""
