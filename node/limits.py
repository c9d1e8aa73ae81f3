"""Bounds that several modules of the node share, with their units in their names.

Beyond a bound there is back-pressure or a typed error, never memory growth.
"""

from __future__ import annotations

# --- one HTTP request -------------------------------------------------------------------------

DOCUMENT_SIZE_BYTES_MAX = 1 << 20
"""The largest canonical document; also the largest single-document request body."""

TRANSACTION_SIZE_BYTES_MAX = 4 << 20
"""The largest body of POST …/transactions, and the most bytes of an open transaction's writes and statements.

node/ledger/transaction_size.py relates it to the other limits of a transaction.
"""

SAVEPOINTS_MAX = 1_000
SAVEPOINTS_SIZE_BYTES_MAX = 2 * TRANSACTION_SIZE_BYTES_MAX
"""The memory for overwritten documents that the savepoints of one open transaction can restore."""

WRITES_SIZE_BYTES_MAX = 1 << 20
"""The largest body of POST …/writes."""

SETTINGS_SIZE_BYTES_MAX = 64 << 10
"""The largest body of a request with settings, such as those of a ledger or table."""

IMPORT_SIZE_BYTES_MAX = 16 << 20
"""The largest body of POST …/import. As JSON, the block of a largest transaction takes more bytes than its
request."""

REQUEST_LINE_SIZE_BYTES_MAX = 8 << 10
HEADER_SIZE_BYTES_MAX = 16 << 10
HEAD_SIZE_BYTES_MAX = 32 << 10
"""The size limit of a request line with all headers. It is enforced at most 16 KiB late."""

IDEMPOTENCY_KEY_LENGTH_MAX = 255

COMMIT_TIMEOUT_S = 10.0
"""A commit that takes longer is answered 503 outcome-unknown. Its fate can be looked up by the transaction
id."""

SEAL_INTERVAL_S = 1.0
"""The longest time until a block is sealed, while the cluster is healthy."""

READ_TIMEOUT_S = 5.0
"""How long a strong read waits for the leader to confirm its leadership."""

REQUESTS_IN_FLIGHT_MAX = 4_096
BODIES_IN_FLIGHT_BYTES_MAX = 128 << 20
"""Request bodies in memory at once, over all connections."""

CANONICAL_AT_ONCE_SIZE_BYTES_MAX = 16 << 10
"""JSON up to this size is canonicalized on the event loop, which takes ten milliseconds at worst."""

# --- group commit -----------------------------------------------------------------------------

ENTRIES_IN_FLIGHT_MAX = 2
"""Raft entries that may be proposed and not applied yet."""

COMMIT_DELAY_S = 0.008
"""After a Raft entry with many commands, the longest wait for more commands to join the next entry."""

PENDING_COMMANDS_MAX = 8_192

COMMAND_SIZE_BYTES_MAX = 7 << 20
"""The largest encoded command, and the largest total size of the commands in one Raft entry."""

READ_SET_SIZE_BYTES_MAX = COMMAND_SIZE_BYTES_MAX - TRANSACTION_SIZE_BYTES_MAX - (3 << 18)
"""The conditions of an open transaction get what its documents and their salts leave of a command."""

# --- reads ------------------------------------------------------------------------------------

PAGE_LIMIT_DEFAULT = 100
PAGE_LIMIT_MAX = 1_000
PAGE_SIZE_BYTES_MAX = 8 << 20
"""A page ends early when its documents reach this size."""

REVISIONS_AT_ONCE_MAX = 2_000
"""A page of blocks ends early at this number of revisions, each of which is a row to look up."""

# --- bulk load --------------------------------------------------------------------------------

COMMIT_SIZE_BYTES_MAX = 2 << 20
"""The largest body of an interactive transaction's commit request, which carries its signatures."""

BULK_CHUNK_SIZE_BYTES_MAX = 512 << 10
BULK_CHUNKS_IN_FLIGHT_MAX = 6
"""The most chunks of one bulk load that may await their commit. At the limit, reading of input pauses."""

BULK_LINE_SIZE_BYTES_MAX = DOCUMENT_SIZE_BYTES_MAX + (4 << 10)
"""The longest line of a bulk load: a document with its table and key."""

BULK_IDLE_TIMEOUT_S = 300.0

# --- erasure ----------------------------------------------------------------------------------

ERASURE_VERSIONS_MAX = 1_000
"""The most versions that one erasure request may list. For "all", the storage layer's limit applies."""

FILES_PER_DOCUMENT_MAX = 1_000
"""Files and unfinished uploads of one document, unless they are erased."""

UPLOAD_LIFE_S = 24 * 3_600
"""How long after its start an uncommitted upload is erased."""

UPLOAD_RESUMED_S_MAX = UPLOAD_LIFE_S - 3_600
"""The age up to which an upload can be resumed. An older upload might expire before it completes."""

ERASURE_REASON_LENGTH_MAX = 1_000

UPKEEP_INTERVAL_S = 0.25
UPKEEP_IDLE_S = 5.0
"""How often background tasks look for work on an idle node; UPKEEP_INTERVAL_S while entries are applied."""

INDEX_RETRY_S = 0.25
"""The pause after a refused step of an index build."""

# --- scrub ------------------------------------------------------------------------------------

TIME_TRUSTED_AHEAD_S = 60.0
"""A replica stops if an erasure is allowed only by a timestamp more than this far ahead of its own clock."""

TIMESTAMP_INTERVAL_S = 3600.0
TIMESTAMP_RETRY_S = 30.0
"""The pause before timestamping is tried again, after a failure or on a node that does not lead."""

WITNESS_INTERVAL_S = 60.0
WITNESS_PAUSE_S = 0.02
"""The shortest pause between two rounds of requests to a witness, even if clients are waiting."""

# --- forwarding -------------------------------------------------------------------------------

FORWARD_ANSWER_TIMEOUT_S = COMMIT_TIMEOUT_S + 5.0
LEADER_WAIT_S = 0.5
"""How long a request waits for a leader: longer than a transfer of the leadership takes."""

LEADER_POLL_S = 0.02
"""How often a waiting request checks for a leader."""

# --- process ----------------------------------------------------------------------------------

LAST_HANDSHAKES_TIMEOUT_S = 1.0
SHUTDOWN_REQUESTS_TIMEOUT_S = 5.0
SHUTDOWN_COMMITS_TIMEOUT_S = 3.0
SHUTDOWN_TIMEOUT_S = 25.0
"""After SIGTERM, the process exits within this time. Must be below TimeoutStopSec of the systemd unit."""

STDERR_DRAIN_TIMEOUT_S = 2
"""How long an exiting process waits for the reader of stderr."""

KEEPALIVE_TIMEOUT_S = 75.0

VOTERS_MAX = 9
"""More voters slow down commits without a practical gain in safety."""

DISK_EXIT_CODE = 74
"""EX_IOERR of sysexits.h: the disk is full or fails. A restart helps once the disk works."""

DISK_RESERVE_MIB = 512
DISK_RESERVE_MIB_MIN = 64
"""Free disk space that clients' writes do not use. Memtables and compactions of new files need some hundred
MiB. With less than twice the reserve, there is an alarm."""

# --- certificates -----------------------------------------------------------------------------

CERTIFICATE_VALID_DAYS = 365

# --- demo cluster -----------------------------------------------------------------------------

DEMO_NODES_MAX = VOTERS_MAX
DEMO_CERTIFICATE_RENEWAL_DAYS = 90
"""On start, a demo renews certificates that expire within this time."""

DEMO_READY_TIMEOUT_S = 60.0

# --- checkpoints and cosignatures -------------------------------------------------------------

ASK_AGAIN_S_MIN = 0.3
ASK_AGAIN_S_MAX = 10.0
ASK_AGAIN_TIMES_MAX = 6
"""How often a node requests the missing cosignatures of an older checkpoint.

For the newest checkpoint, there is no limit.
"""

WRITE_PROOFS_MAX = 100
WRITE_PROOFS_SIZE_BYTES_MAX = 4 << 20
WRITE_PROOFS_TIMEOUT_S = 2.0
"""The response to a write has no proofs if they would be more, be larger, or take longer."""

COSIGNATURES_TIMEOUT_S = 5.0
"""How long a request for a checkpoint waits for the requested cosignatures."""

CHECKPOINTS_LIMIT_MAX = 200
"""Checkpoints in a page."""

QUERIES_MAX = 2
"""The number of queries that run at the same time, each in its own process."""

QUERY_SLOT_TIMEOUT_S = 5.0
"""How long a query waits to start while QUERIES_MAX other queries run."""

QUERY_TIMEOUT_S = 30.0
"""The default timeout of a statement."""

QUERY_TIMEOUT_MAX_S = 3_600.0
"""The longest timeout that a query outside a transaction may request, by default."""

QUERY_MEMORY_SIZE_BYTES_MAX = 1 << 30
QUERY_ROWS_MAX = 10_000
QUERY_READS_MAX = 1_000
"""The most documents that a query may read when the client asks for a list of them, to verify each."""

COSIGNED_ROWS_MAX = 500_000
COSIGNED_SIZE_BYTES_MAX = 180 << 20
"""The largest cosigned answer for a request with `large`. Verifiers accept receipts up to 200 MiB."""

COSIGNED_HELD_SIZE_BYTES_MAX = 2 * COSIGNED_SIZE_BYTES_MAX
"""The total size of the large cosigned answers that a node keeps in memory."""

COSIGNED_SEND_TIMEOUT_S = 600.0
"""How long a client may take to read a large cosigned answer."""

QUERY_SIZE_BYTES_MAX = 1 << 20
"""The maximum size of a statement's text. Its response is bounded separately, by the page size limit."""

STATEMENT_RUNS_MAX = 8
"""The most runs of a writing statement whose reads conflict with concurrent writes."""

STATEMENT_RERUNS_TIMEOUT_S = 10.0
"""The time limit for rerunning a writing statement after conflicts with concurrent writes."""

TABLE_LOCK_S_MAX = 2.0
"""The longest time that a statement locks its tables."""

QUERY_PAGE_ROWS = 250
QUERY_PAGE_SIZE_BYTES = 512 << 10
"""Bytes read for a query in one step, of at most QUERY_PAGE_ROWS rows: about 1 ms of the event loop."""

# --- web console ------------------------------------------------------------------------------

CONSOLE_FORM_SIZE_BYTES_MAX = 4 << 10
CONSOLE_FIELDS_MAX = 8
CONSOLE_PAGE_ROWS = 50
CONSOLE_PAGE_REVISIONS = 20
CONSOLE_PAGE_BLOCKS = 50
CONSOLE_PREVIEW_CHARACTERS = 160
"""Characters shown of each document in a list."""

# --- clients of Amazon QLDB -------------------------------------------------------------------

QLDB_CONVERTED_AT_ONCE_SIZE_BYTES_MAX = 4 << 10
"""Blocks and parameters up to this size are converted to or from QLDB's Ion format on the event loop.
That takes milliseconds, whereas each further megabyte takes seconds.
"""

QLDB_LEDGER_EXPORTS_MAX = 2
QLDB_LEDGER_STREAMS_MAX = 5
QLDB_JOBS_RUNNING_MAX = 32
"""The most exports and streams that run at a time in the cluster. Amazon QLDB's limits apply per ledger."""

QLDB_JOBS_KEPT_MAX = 500
QLDB_EXPORT_RETRY_S_MAX = 3_600.0
"""An export ends if S3 fails for this long, because clients cannot cancel it."""

QLDB_STATEMENT_LENGTH_MAX = 100_000
QLDB_PAGE_ROWS = 200
QLDB_PAGE_SIZE_BYTES = 1 << 20
"""A page ends with the row that reaches this size."""

QLDB_UNREAD_SIZE_BYTES_MAX = 32 << 20
"""The most bytes of result rows that a QLDB transaction may leave unfetched, or one statement may return."""
