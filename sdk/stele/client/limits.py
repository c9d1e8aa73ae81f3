"""Bounds and timeouts of the client. Names end in their unit."""

from __future__ import annotations

BULK_LINE_SIZE_BYTES_MAX = (1 << 20) + (4 << 10)
"""The largest line of a signed bulk load: room for a document and its key."""
SIGNED_CHUNKS_WAITING_MAX = 4
"""Chunks of a signed bulk load that wait to be signed."""
SIGNATURE_VALID_S = 24 * 60 * 60
"""How long a write's signature is valid. The write is sent at once; the margin allows for clock skew."""
SIGNED_LOOKUPS_MAX = 64
"""Maximum number of concurrent lookups of document versions for a signed load or transaction."""

TIMEOUT_S_DEFAULT = 45.0
"""Deadline of a call, including retries. Longer than QUERY_TIMEOUT_S, to learn why a long query failed."""

ATTEMPT_TIMEOUT_S = 12.0
"""Timeout of one attempt of an ordinary request.

Exceeds the 10 s after which a node sends outcome-unknown.
"""

QUERY_TIMEOUT_S = 40.0
"""Timeout for a query's response or next rows. Exceeds the 35 s after which a node aborts the query."""

PROOFS_AT_ONCE = 16
"""Concurrent requests for proofs while verifying the answer to a query."""

VERIFIED_DOCUMENTS_MAX = 1_000
"""The most documents in a verified write. Beyond a hundred, each one's proof takes a request."""

VERIFY_GRACE_S = 2.0
"""How long the check of a committed write may outlast the call's deadline. Less than BRIDGE_GRACE_S."""

IDEMPOTENCY_KEY_DAYS = 30
"""How long a write can be repeated with the key that the client has chosen for it."""

INDEX_POLL_S = 0.05
INDEX_STALL_S_MAX = 3600.0
"""How long `create_index` waits for a build that makes no progress."""

STATUS_TIMEOUT_S = 3.0
"""Timeout of a request for the cluster's status. Nodes answer from memory, so a slower node has hung."""

SILENCE_S = 1.0
"""Probe an endpoint when a request to it has been unanswered for this long."""

PROBE_TIMEOUT_S = 1.0
"""An endpoint that does not answer a probe within this time, while another one does, counts as hung."""

CONNECT_TIMEOUT_S = 2.0
"""Timeout for opening a TCP connection. It can be short, because the host's kernel answers."""

HANDSHAKE_TIMEOUT_S = 10.0
"""Timeout for the TCP connection plus the TLS handshake, which takes seconds on a slow or busy machine."""

STALL_TIMEOUT_S = 30.0
"""Treat a stream as broken when it has been silent for this long although an answer is due."""

RETRY_WAIT_INITIAL_S = 0.05
RETRY_WAIT_MAX_S = 2.0
RETRY_WAIT_JITTER_S = 0.1
RERUN_WAIT_INITIAL_S = 0.01
RERUN_WAIT_MAX_S = 1.0
"""The longest random backoff before a conflicting transaction runs again."""

ABORT_TIMEOUT_S = 1.0
"""Timeout for aborting a failed transaction. Without the abort, it expires on the node."""

RETRY_AFTER_S_MAX = 10.0
"""Upper bound for a server's Retry-After."""

ENDPOINT_DOWN_S = 3.0
"""An endpoint that refused a connection is tried last for this long."""

CLUSTER_REFRESH_S_MIN = 1.0
"""Shortest interval between requests for the list of nodes."""

ENDPOINTS_MAX = 32
CONNECTIONS_MAX = 256

WINDOW_REQUESTS_MAX = 224
"""The most concurrent requests of a client. The remaining connections are for streams and probes."""

TRANSACTIONS_OPEN_MAX = 200
"""Calls of `transact` that run at once. A node lets a principal open 500."""

WINDOW_REQUESTS_MIN = 32
"""The lower bound of a client's adaptive limit on concurrent requests.

A node allows each principal this many connections, even with the lowest limit on open files.
"""

BATCH_HOLD_S_MIN = 0.01
BATCH_HOLD_S_MAX = 0.05
"""Bounds on how long writes wait to be batched. The wait is twice the duration of the last request."""

BATCHED_WRITE_SIZE_BYTES_MAX = 16 * 1024
BATCHED_PATH_LENGTH_MAX = 4 * 1024
"""A write with a longer URL path, or a body above BATCHED_WRITE_SIZE_BYTES_MAX, is not batched."""

BATCH_SIZE_BYTES_MAX = 256 * 1024
"""A batch ends with the write that reaches this size. Nodes, and nginx by default, take 1 MiB."""

BATCHES_PAUSE_S = 60.0
"""How long batching stays off after a batch was refused, for example by a proxy."""

ANSWER_SIZE_BYTES_MAX = 64 * 1024 * 1024
"""The largest response body accepted, except for streams. Pages of documents are the largest responses."""

LINE_SIZE_BYTES_MAX = 64 * 1024 * 1024
"""The longest line (one block) accepted in an export. The server's limit for a transaction is much lower."""

DOCUMENT_DEPTH_MAX = 80
"""How many levels of nesting the fast type check in encoding.py inspects; nodes accept only 64."""

PAGE_SIZE_DEFAULT = 500
PAGE_SIZE_MAX = 1000

BULK_CHUNK_LINES_MAX = 512
BULK_CHUNK_SIZE_BYTES_MAX = 256 * 1024
BULK_WINDOW_LINES_MAX = 32_768
BULK_WINDOW_SIZE_BYTES_MAX = 32 * 1024 * 1024
"""Limit on the unacknowledged lines that a bulk load keeps for resending. At the limit, input pauses."""

EXPORT_FAILURES_MAX = 6
"""Consecutive disconnects without a block in between before an export fails."""

BULK_FLUSH_S = 0.05
"""Longest time that lines from a slow source wait in a partly filled chunk."""

BULK_HELD_BACK_S = 1.0
"""End the request when sent lines stay unacknowledged for this long and there is no more to send."""

BULK_REFUSALS_KEPT_MAX = 1000
"""The most refused lines that a bulk load's report lists. Further refused lines are only counted."""

BULK_NO_PROGRESS_S_MAX = 60.0
"""A load fails after this long without an acknowledgement, reconnections included."""

CHANGES_SILENCE_S = 15.0
"""Treat a silent change stream as broken after this long. Nodes send a keep-alive every 5 s."""

BRIDGE_GRACE_S = 5.0
"""Extra time that a blocked thread waits for the event loop to report a timeout."""

LIVENESS_INTERVAL_S = 1.0
"""Interval at which a blocked thread checks that the event loop still runs."""

CLOSE_TIMEOUT_S = 3.0
"""Closing a client waits this long for its connections, then drops them."""

BRIDGE_BATCH_ITEMS_MAX = 512
BRIDGE_BATCH_S_MAX = 0.005
"""Limits on the items and the time of one batch that a blocking iterator fetches from the event loop."""

MEMORY_SIZE_BYTES_MAX = 16 * 1024 * 1024
MEMORY_ENTRIES_MAX = 10_000

MEMORY_LOCK_TIMEOUT_S = 10.0
MEMORY_LOCK_POLL_S = 0.005
"""Polling interval for the lock on a shared checkpoint file. A writer holds the lock for one fsync."""

WITNESS_ATTEMPTS_MAX = 3
"""The most attempts to get a witness's cosignature.

A witness reports the size that it last cosigned, but another client may advance it before the retry.
"""

WITNESS_ANSWER_SIZE_BYTES_MAX = 64 * 1024

KEY_CHECKPOINTS_MAX = 20_000
"""The most checkpoints of the ledger of keys that are read to update a trust policy. The result is cached."""

FOLLOW_KEYS_TIMEOUT_S = 10.0
"""Timeout for reading a cluster's key history, so that a server cannot stall a verification error."""
FOLLOW_KEYS_PAUSE_S = 1.0
"""Pause between reads of a cluster's key history: about the time to seal and cosign a key change."""
