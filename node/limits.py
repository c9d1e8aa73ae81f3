"""Every bound of the node package, with its unit in its name.

Beyond a bound there is back-pressure or a typed error, never memory growth.
"""

from __future__ import annotations

# --- one HTTP request -------------------------------------------------------------------------

DOCUMENT_SIZE_BYTES_MAX = 1 << 20
"""The largest canonical document; also the largest single-document request body."""

TRANSACTION_SIZE_BYTES_MAX = 4 << 20
"""The largest body of POST …/transactions, and the largest command."""

SETTINGS_SIZE_BYTES_MAX = 64 << 10
"""The largest body of a request with settings, such as those of a ledger or table."""

IMPORT_SIZE_BYTES_MAX = 16 << 20
"""The largest body of POST …/import. As JSON, the block of a largest transaction takes more bytes than its
request."""

BACKUP_REQUEST_SIZE_BYTES_MAX = 4 << 20
"""The largest list of files in an earlier backup, which a client sends: some 40,000 files."""

REQUEST_LINE_SIZE_BYTES_MAX = 8 << 10
HEADER_SIZE_BYTES_MAX = 16 << 10
HEAD_SIZE_BYTES_MAX = 32 << 10
"""The request line and all headers. A head is refused at the latest 16 KiB beyond this."""
QUERY_PARAMETERS_MAX = 16

CONNECTIONS_MAX = 2_048
"""Open client connections. Beyond this, a new connection replaces an idle or a slow one, or is refused."""

SLOW_CLIENT_S = 1.0
"""A connection is slow if it still waits for its client this long after its request began."""

CONNECTIONS_MIN = 128
OPEN_FILES_WANTED = 65_536
OPEN_FILES_RESERVED = 512
"""File descriptors that client connections cannot use: for the database (storage.limits.OPEN_FILES_MAX), a
snapshot, and connections to peers."""

OPEN_FILES_FREE_MIN = 64
"""With fewer free descriptors, the node raises an alarm and a leader steps down before it fails to open a
file."""

READ_BUFFER_SIZE_BYTES = 64 << 10
"""Bytes that aiohttp buffers of a connection ahead of the handler. It pauses the socket at twice this."""

REQUEST_ID_LENGTH_MAX = 64
IDEMPOTENCY_KEY_LENGTH_MAX = 255

LINGERING_TIMEOUT_S = 3.0
"""How long the rest of a refused body is read and discarded, so that its sender receives the answer."""

BODY_TIMEOUT_S = 30.0
"""The longest pause within a request body. Nothing of an incomplete body is written."""

BODY_DEADLINE_S = 300.0
"""The longest time for a whole request body."""

UNREAD_TIMEOUT_S = 30.0
"""A client that reads nothing of its buffered answers for this long is disconnected."""

BACKUP_UNREAD_TIMEOUT_S = 600.0
"""The same for a backup, whose client also waits for an object store."""

BACKUP_CATCH_UP_TIMEOUT_S = 10.0
"""How long a backup waits until its node has applied what the leader had at the start."""

UNREAD_ANSWERS_BYTES_MAX = 128 << 20
"""Answers buffered for slow clients, over all connections. Beyond this, the connection without progress for
the longest time is reset."""

CONNECTIONS_PER_COLLECTION = 64
"""Connections lost during a request or after much input, after which garbage is collected. Each may have left
a few MiB."""

HELD_ANSWER_SIZE_BYTES_MAX = 16 << 20
"""The largest part of an answer that is held back until the end of its request's body."""

COMMIT_TIMEOUT_S = 10.0
"""A commit that takes longer is answered 503 outcome-unknown. Its fate can be looked up by the transaction
id."""

MIN_SEQ_TIMEOUT_S = 5.0
"""How long a snapshot read waits for the block that `min_seq` asks for."""

SEAL_INTERVAL_S = 1.0
"""The longest time until a block is sealed, while the cluster is healthy."""

SEAL_TIMEOUT_S = 5.0
"""How long a request for a proof waits for a seal that covers what it proves."""

READ_TIMEOUT_S = 5.0
"""How long a strong read waits for the leader to confirm its leadership."""

AS_OF_AHEAD_S_MAX = 1.0
"""How far `as_of` may be ahead of the leader's clock. The request waits until that time."""

QUOTA_MARGIN_SIZE_BYTES_MIN = 64 << 20
"""Changes of tables and DELETE statements may exceed a ledger's quota by the quota, or by this if larger."""

REQUESTS_IN_FLIGHT_MAX = 4_096
BODIES_IN_FLIGHT_BYTES_MAX = 128 << 20
"""Request bodies in memory at once, over all connections."""

BODY_STOPPED_S = 1.0
"""When that memory is full, a body that has paused for this long may be dropped."""

CANONICAL_AT_ONCE_SIZE_BYTES_MAX = 16 << 10
"""JSON up to this size is canonicalized on the event loop, which takes ten milliseconds at worst."""

CANONICAL_MEDIUM_SIZE_BYTES_MAX = 256 << 10
"""Larger JSON is canonicalized by a separate process, so that smaller bodies do not wait for it."""

CANONICAL_TURN_TIMEOUT_S = 10.0
"""How long a large body waits for its turn."""

RETRY_AFTER_S = 1

# --- clocks -----------------------------------------------------------------------------------

CLOCK_OFFSET_S_MAX = 5.0
"""How far the leader's clock may be from the median of the voters' clocks."""

CLOCK_SAMPLES_KEPT = 4
"""Time samples kept for each node. The one with the shortest round trip counts."""

# --- group commit -----------------------------------------------------------------------------

ENTRIES_IN_FLIGHT_MAX = 2
"""Raft entries that may be proposed and not applied yet."""

COMMIT_DELAY_S = 0.008
"""After a large group, the longest wait for further commands to join the next one."""

PENDING_COMMANDS_MAX = 8_192
PENDING_SIZE_BYTES_MAX = 64 << 20

ENTRY_SIZE_BYTES_MAX = 7 << 20
"""The commands of one Raft entry; consensus accepts 8 MiB."""

COMMAND_SIZE_BYTES_MAX = 6 << 20
"""One encoded command: a transaction of the largest size with the salts of its operations."""

# --- reads ------------------------------------------------------------------------------------

PAGE_LIMIT_DEFAULT = 100
PAGE_LIMIT_MAX = 1_000
PAGE_SIZE_BYTES_MAX = 8 << 20
"""A page ends early when its documents reach this size."""

EMPTY_PAGES_MAX = 25
"""Pages without live documents that a listing skips in one request, where many were deleted."""

BLOCKS_LIMIT_MAX = 1_000

REVISIONS_AT_ONCE_MAX = 2_000
"""A page of blocks ends early at this number of revisions, each of which is a row to look up."""

PROVED_LEAVES_AT_ONCE_MAX = 4_096
"""Revisions hashed in one step of the event loop to prove a history: all those of each block it is in."""

# --- interactive transactions -----------------------------------------------------------------

SESSIONS_MAX = 1_000
SESSIONS_PER_PRINCIPAL_MAX = 500
"""Open interactive transactions. Without access control, all clients are one principal."""

SESSIONS_SIZE_BYTES_MAX = 64 << 20
"""The writes and read sets of all open transactions."""

SESSION_IDLE_TIMEOUT_S = 60.0
"""An open transaction expires after this time without a request."""

SESSION_KEPT_S = 5.0
"""When there are too many, a new transaction may replace one that has been idle for this long."""

SESSIONS_EXPIRED_KEPT = 1_000
"""Recently expired sessions that are remembered, so that their clients get 410 session-expired."""

# --- change streams ---------------------------------------------------------------------------

CHANGE_STREAMS_MAX = 256
"""Change streams that a node serves at once."""

STREAM_GATHER_S = 0.1
"""The shortest time between two updates of change streams, which leaves the node time for writes."""

STREAM_HEARTBEAT_S = 5.0
"""Interval of heartbeats in a change stream without changes."""

STREAM_PROGRESS_BLOCKS = 1_000
"""After this many blocks without a change in its tables, a stream sends a position to resume from."""

STREAM_SHARED_BLOCKS = 256
STREAM_SHARED_SIZE_BYTES_MAX = 16 << 20
"""Events of the newest blocks are cached for other streams: this many of each ledger, and this many bytes in
all."""

STREAM_RETRY_MS = 1_000
"""How long a browser waits before it reconnects a change stream (`retry:`)."""

# --- bulk load --------------------------------------------------------------------------------

BULK_LOADS_MAX = 128
"""Bulk loads at once. Each keeps up to 4 MiB: the start of a line, and two chunks that are not submitted."""

COMMIT_SIZE_BYTES_MAX = 2 << 20
"""The signatures with which an interactive transaction is committed."""

BULK_CHUNK_LINES_MAX = 500
BULK_CHUNK_SIGNATURES_MAX = 100
"""Maximum signed lines of a chunk. All chunks in flight may be in one Raft entry, which has at most
SIGNATURES_PER_ENTRY_MAX (storage.limits)."""
BULK_CHUNK_SIZE_BYTES_MAX = 512 << 10
BULK_CHUNKS_IN_FLIGHT_MAX = 6
"""Chunks of one stream that wait for their commit. Further lines are not read until then."""

BULK_TOGETHER_SIZE_BYTES_MAX = 192 << 10
"""Received lines are parsed in one step up to this size: the buffer of a connection, and the start of a line.
Beyond it there are large documents, which another process canonicalizes one by one."""

BULK_LINE_SIZE_BYTES_MAX = DOCUMENT_SIZE_BYTES_MAX + (4 << 10)
"""One line: a document, and its table and key."""

BULK_IDLE_TIMEOUT_S = 300.0

# --- erasure ----------------------------------------------------------------------------------

ERASURE_VERSIONS_MAX = 1_000
"""Versions that one request may name; "all" erases as many as storage takes at once."""

APPROVAL_EXPIRES_IN_S = 7 * 86_400
APPROVAL_EXPIRES_IN_S_MAX = 90 * 86_400
"""How long a request waits for approvals, by default and at most."""

ERASURE_REASON_LENGTH_MAX = 1_000

ERASURE_POLL_S = 0.25
"""How often a node checks for erased data to clear from its log and files."""

INDEX_POLL_S = 0.25
"""How often a leader checks for indexes to build."""

REQUEST_EXPIRY_POLL_S = 1.0
"""How often the leader looks for expired requests for approvals."""

# --- scrub ------------------------------------------------------------------------------------

EXPIRY_INTERVAL_S = 600.0
"""How often the leader looks for contents whose retention has ended."""
REQUESTS_KEPT_DAYS = 32
"""Age of blocks whose idempotency keys are forgotten if they have expired. Those of the SDK last 30 days."""
FORGET_INTERVAL_S = 600.0
"""How often the leader looks for requests to forget."""
FORGET_PAUSE_S = 0.05
"""The pause between two commands that forget requests, so that they take a tenth of a node's time at most."""
BACKDATED_S_MAX = 7 * 86_400
"""How much older than an earlier entry a block may be. Beyond it, a replica whose clock disagrees stops."""
PASSED_TIME_STEP_S = 3_600
"""A replica stores the time of its latest entry whenever that has advanced by this much."""
TIME_TRUSTED_AHEAD_S = 60.0
"""How far the time that an erasure relies on may be ahead of a replica's clock. Beyond it, the replica
stops."""

TIMESTAMP_INTERVAL_S = 3600.0
TIMESTAMP_RETRY_S = 30.0
"""The pause after a failed round, and on nodes that do not lead."""
TIMESTAMP_TIMEOUT_S = 20.0
TIMESTAMP_OFFSET_S_MAX = 600.0
"""How far the time of a new timestamp, with its accuracy, may be from the leader's clock."""
TIMESTAMPED_PER_PAGE_MAX = 100
"""Checkpoints in a page of timestamps. A token with its note takes tens of kilobytes."""

WITNESS_INTERVAL_S = 60.0
WITNESS_PAUSE_S = 0.02
"""The shortest pause between two rounds, even if clients wait for cosignatures."""

WITNESS_AHEAD_PAUSE_S = 1.0
"""The pause before asking a witness again that has a newer checkpoint from another node. Nodes have the same
checkpoints within about this time."""

SCRUB_ROWS_PER_S = 80
"""The default rate, which takes less than 1% of a processor."""

SCRUB_ROUND_PAUSE_S = 60.0
"""The pause between two rounds of the scrub."""

# --- access -----------------------------------------------------------------------------------

DENIALS_WAITING_MAX = 64
"""Requests with credentials unknown to this node that may wait for the leader's check at the same time."""

# --- forwarding -------------------------------------------------------------------------------

FORWARD_ANSWER_TIMEOUT_S = COMMIT_TIMEOUT_S + 5.0
LEADER_WAIT_S = 0.5
LEADER_POLL_S = 0.02
"""How long a request waits for a leader: longer than a transfer of the leadership takes."""

FORWARD_LEADER_POLL_S = 0.5
"""How often a forwarded request checks whether its leader still leads."""
OWN_NODE_TIMEOUT_S = 30.0
OWN_NODE_POLL_S = 0.1
"""How long commands such as `steled keys` wait for a leader or for recorded keys, and how often they look."""

FORWARDED_IDS_MAX = 65_536
"""Transaction ids chosen by other nodes that a leader remembers: more than can wait for a commit."""

# --- replication ------------------------------------------------------------------------------

CATCH_UP_RATE_MIB_S = 32
"""The rate at which a leader sends old entries and snapshots to nodes that are far behind. It must exceed the
rate of writes, or they never catch up."""

LOG_RETAINED_MIB = 256

CLOCK_DRIFT_MAX_PPM = 10_000
"""The largest clock drift that read leases allow for."""

# --- process ----------------------------------------------------------------------------------

DRAIN_TIMEOUT_S = 5.0
"""How long a stopping node accepts connections while requests still arrive, so that load balancers notice."""

DRAIN_QUIET_S = 1.0
"""A stopping node closes its listener after this time without a request, and a connection likewise."""

LAST_CONNECTIONS_S = 0.1
LAST_CONNECTIONS_ROUNDS_MAX = 10
"""A stopping node accepts the connections that clients have begun for so many intervals at most."""

LAST_HANDSHAKES_TIMEOUT_S = 1.0
SHUTDOWN_REQUESTS_TIMEOUT_S = 5.0
SHUTDOWN_COMMITS_TIMEOUT_S = 3.0
SHUTDOWN_TIMEOUT_S = 25.0
"""After SIGTERM, the process exits within this time. Must be below TimeoutStopSec of the systemd unit."""

LAST_SPANS_TIMEOUT_S = 2.0
"""How long a stopping node waits for the collector of traces."""

STDERR_QUEUE_SIZE_BYTES_MAX = 1 << 20
"""Log lines that wait for the reader of stderr. Beyond this, the oldest are dropped."""
STDERR_DRAIN_TIMEOUT_S = 2
"""How long an exiting process waits for the reader of stderr."""

KEEPALIVE_TIMEOUT_S = 75.0
LISTEN_BACKLOG = 1_024

HANDSHAKES_MAX = 256
"""TLS handshakes of clients in progress. Beyond this, the oldest is cancelled."""

HANDSHAKE_TIMEOUT_S = 60.0
"""As in nginx and asyncio. Handshakes that never end are bounded by HANDSHAKES_MAX."""

VOTERS_MAX = 9
"""More voters slow down commits without a practical gain in safety."""

MEMBER_SILENCE_S_MAX = 3.0
"""A member that the leader has not heard from for this long is unhealthy. Heartbeats are sent ten times a
second."""

DELETION_CONFIRM_TIMEOUT_S = 3.0
DELETION_POLL_S = 0.05
"""How long a deletion waits for members to apply the end of its ledger's rules, and how often it asks."""

MEMBERSHIP_SETTLE_TIMEOUT_S = 3.0
"""How long a membership change waits for the previous one."""

RETRY_EXIT_CODE = 1
"""The node cannot run now; a later restart may help."""

FATAL_EXIT_CODE = 70
"""EX_SOFTWARE of sysexits.h: an invariant is broken or data is damaged. A restart does not help."""

DISK_EXIT_CODE = 74
"""EX_IOERR of sysexits.h: the disk is full or fails. A restart helps once the disk works."""

DISK_RESERVE_MIB = 512
DISK_RESERVE_MIB_MIN = 64
"""Free disk space that clients' writes do not use. Memtables and compactions of new files need some hundred
MiB. With less than twice the reserve, there is an alarm."""

# --- certificates -----------------------------------------------------------------------------

AUTHORITY_VALID_DAYS = 3_650
CERTIFICATE_VALID_DAYS = 365
CERTIFICATE_VALID_DAYS_MAX = 3_650

CERTIFICATE_EXPIRES_SOON_S = 14 * 86_400
"""A node raises an alarm when its certificate expires within this time."""

# --- demo cluster -----------------------------------------------------------------------------

DEMO_NODES_MAX = VOTERS_MAX
DEMO_CERTIFICATE_RENEWAL_DAYS = 90
"""On start, a demo renews certificates that expire within this time."""
DEMO_RESTART_DELAY_S = 0.2
DEMO_RESTART_DELAY_S_MAX = 30.0
"""A node that exits because of its disk is restarted without end, after pauses that double up to this."""

DEMO_HOLD_POLL_S = 0.5
DEMO_QUICK_DEATH_S = 5.0
DEMO_QUICK_DEATHS_MAX = 5
DEMO_READY_TIMEOUT_S = 60.0
DEMO_STOP_TIMEOUT_S = 20.0

DRILL_NODES_MIN = 3
DRILL_SCRUB_ROWS_PER_S = 2_000
"""The scrub rate of an altered node in the tamper drill, so that the damage is found in seconds, not
hours."""
DRILL_LINE_SIZE_BYTES = 64 << 10
DRILL_LOG_SIZE_BYTES = 1 << 20

# --- checkpoints and cosignatures -------------------------------------------------------------

COSIGNING_PAUSE_S = 0.02
"""The shortest pause between two rounds of cosigning, each of which syncs the disk at most a few times."""

COSIGNING_IDLE_S = 0.25
"""The longest pause between two rounds of cosigning."""

NOTICES_WAITING_MAX = 256
"""Notices of one peer that wait for a round. Beyond this, the oldest is dropped."""

ASK_AGAIN_S_MIN = 0.3
ASK_AGAIN_S_MAX = 10.0
ASK_AGAIN_TIMES_MAX = 6
"""Requests for cosignatures of a checkpoint that is not the newest. For the newest, they are repeated without
end."""

COSIGNATURES_PER_ANSWER_MAX = 64

DISPUTE_TIMEOUT_S = 10.0
"""A node whose journal differs from the leader's stops if no majority has confirmed either within this
time."""

COSIGNATURES_TIMEOUT_S = 5.0
"""How long a request for a checkpoint waits for the requested cosignatures."""

CHECKPOINTS_LIMIT_MAX = 200
"""Checkpoints in a page."""

COSIGNERS_LENGTH_MAX = 4096
"""Characters of the parameter `cosigners`: the 256 keys that a policy may have, with their groups."""

KEY_STATEMENT_SIZE_BYTES_MAX = 16 << 10
KEY_FILE_SIZE_BYTES_MAX = 64 << 10

QUERIES_MAX = 2
QUERY_TURN_TIMEOUT_S = 5.0
"""Queries that run at the same time, each in its own process, and how long another one waits for its turn."""

QUERIES_LONG_MAX = 2
QUERY_LONG_S = 2.0
"""After QUERY_LONG_S, a query gives its turn to a waiting one and continues in addition, up to this
number."""

QUERY_READER_WAIT_S = 1.0
"""How long a query may wait for its client to read rows, in total. Beyond that, it is ended if others
wait."""

QUERY_TIMEOUT_S = 30.0
QUERY_MEMORY_SIZE_BYTES_MAX = 1 << 30
QUERY_ROWS_MAX = 10_000
QUERY_READS_MAX = 1_000
"""Documents that a query may read if its client wants a list of them, to prove each one."""

QUERY_SIZE_BYTES_MAX = 1 << 20
"""The largest statement. An answer has at most the size of a page."""

QUERY_SCANNED_MAX = 100_000
"""Documents that a statement may scan where an index could find them: about a second."""

QUERY_WAY_SIZE_BYTES_MAX = 512
"""Longer conditions are not kept in the statistics: names in statements can have any length."""

QUERY_WAYS_KEPT = 1_000
"""Access patterns that a node remembers for advice on indexes."""

STATEMENT_RUNS_MAX = 8
STATEMENT_RERUNS_TIMEOUT_S = 10.0
"""Maximum runs, and time for reruns, of a writing statement whose reads conflict with concurrent writes."""

STATEMENT_RUNS_UNLOCKED = 2
"""Conflicting runs of a writing statement, after which it locks its tables."""

TABLE_LOCK_S_MAX = 2.0
"""The longest time that a statement locks its tables."""

QUERY_FIRST_PAGE_ROWS = 16
"""Rows of the first page that a query reads; often enough for a LIMIT. Each further page is larger."""

QUERY_PAGES_AT_ONCE = 64
"""First pages that a query requests together, for the values of `x IN (…)`."""

QUERY_PAGE_ROWS = 250
QUERY_PAGE_SIZE_BYTES = 512 << 10
"""Rows and bytes read for a query in one step: about a millisecond of the event loop."""

# --- web console ------------------------------------------------------------------------------

CONSOLE_CONNECTIONS_SHARE = 8
"""Bounds the console's pending requests to the API: the limit of connections, divided by this."""

CONSOLE_PAGES_PER_PRINCIPAL_MAX = 12
"""Pages of ledgers that one principal loads at once. Each may hold several answers of the API in memory."""

CONSOLE_ANSWER_TIMEOUT_S = 60.0
"""How long a page waits for this node's API; a query takes half of it at most."""

CONSOLE_MEMBER_TIMEOUT_S = 2.0
"""How long a page waits for the status of another member."""

CONSOLE_FORM_SIZE_BYTES_MAX = 4 << 10
CONSOLE_FIELDS_MAX = 8
CONSOLE_PAGE_ROWS = 50
CONSOLE_PAGE_REVISIONS = 20
CONSOLE_PAGE_BLOCKS = 50
CONSOLE_PREVIEW_CHARACTERS = 160
"""Characters shown of each document in a list."""

CONSOLE_SHOWN_SIZE_BYTES_MAX = 64 << 10
"""The largest content that a page shows. Formatting more would block the event loop."""

CONSOLE_CHANGES_MAX = 100
"""Differences between two revisions that a page lists."""

CONSOLE_HISTORY_CHARACTERS_MAX = 4 << 10
"""Characters of the differences that a history lists for each revision."""

CONSOLE_PAGE_CHARACTERS_MAX = 4 << 20
"""Characters of a page, with the markup of those that it shows as codes."""

CONSOLE_QUERY_ROWS_MAX = 200
CONSOLE_QUERY_COLUMNS_MAX = 30
"""Rows and columns of a query's answer that a page shows."""

# --- clients of Amazon QLDB -------------------------------------------------------------------

QLDB_SESSIONS_MAX = 3_000
"""Sessions of a ledger. Drivers keep a pool of them, mostly without a transaction."""

QLDB_SESSION_LIFETIME_S = 900.0
QLDB_TRANSACTION_LIFETIME_S = 30.0
"""As in QLDB. Drivers then open another session, and report that a transaction took too long."""

QLDB_REQUEST_SIZE_BYTES_MAX = 8 << 20
"""The largest request body. Parameters are documents in base64."""

QLDB_CONVERTED_AT_ONCE_SIZE_BYTES_MAX = 4 << 10
"""Blocks and parameters up to this size are converted on the event loop, which takes milliseconds. Each
further megabyte takes seconds."""

QLDB_REVISIONS_AT_ONCE_MAX = 16
"""Revisions that a query reads in one step, with the information of their blocks, which may have some
megabytes each."""

QLDB_STATEMENT_LENGTH_MAX = 100_000
QLDB_PAGE_ROWS = 200
QLDB_PAGE_SIZE_BYTES = 1 << 20
"""A page ends with the row that reaches this size."""

QLDB_UNREAD_SIZE_BYTES_MAX = 32 << 20
"""Unfetched rows of one transaction; also the largest answer of a statement."""

QLDB_UNREAD_TOTAL_BYTES_MAX = 256 << 20
"""Unfetched rows of all transactions."""

QLDB_LEADER_WAIT_S = 20.0
"""How long a new session waits for a leader. Drivers retry within milliseconds, and then give up."""

QLDB_COMMIT_WAIT_S = 50.0
"""How long a commit waits for its outcome. Amazon's SDKs time out after a minute."""

QLDB_STRANDS_KEPT = 64
"""Ledgers whose QLDB journal tree is cached."""
