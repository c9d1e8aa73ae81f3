"""Bounds and timeouts of the receiver. Names end in their unit."""

from __future__ import annotations

from stele.format.limits import JSON_DEPTH_MAX

CONNECTIONS_MAX_DEFAULT = 128
HANDSHAKE_TIMEOUT_S = 10.0
IDLE_TIMEOUT_S = 120.0
"""The wait for the next request's headers. Longer than the 90 s after which Go's senders disconnect."""
NEW_GRACE_S = 5.0
IDLE_GRACE_S = 1.0
"""How long after a response a connection is safe from being closed to admit another.

NEW_GRACE_S is the same for a newly accepted connection.
"""
BACKLOG_CONNECTIONS = 65_535
BODY_TIMEOUT_S = 30.0
ACCEPT_PAUSE_S = 0.1
SHUTDOWN_TIMEOUT_S = 5.0

BODY_SIZE_BYTES_MAX = 16 << 20
"""The largest body, both before and after decompression."""
READ_SIZE_BYTES = 64 << 10
WAITING_SIZE_BYTES_MAX = 24 << 20
"""The memory limit for the decompressed bodies of all requests together."""
ENVELOPE_FIELDS_MAX = 200_000
"""The base limit on an OTLP request's fields outside its log records. Each record raises the limit."""
REPEATED_SIZE_BYTES_MAX = 64 << 20
"""The base limit on the bytes of shared OTLP metadata (resource, scope) copied into a request's records."""
ENVELOPE_FIELDS_PER_RECORD = 10
REPEATED_PER_RECORD_SIZE_BYTES = 4 << 10
"""The amount by which each log record in an OTLP request raises REPEATED_SIZE_BYTES_MAX.

ENVELOPE_FIELDS_MAX grows likewise, so that neither limit caps the number of records.
"""

WRITING_REQUESTS_MAX = 8
TURN_TIMEOUT_S = 10.0
"""How long a request may wait while WRITING_REQUESTS_MAX other requests are writing."""
RETRY_AFTER_S = 1
CLUSTER_TIMEOUT_S_DEFAULT = 20.0

INLINE_SIZE_BYTES_MAX = 256 << 10
"""The largest body that is split into records on the event loop. A thread splits larger bodies."""
DECODE_SLICE_S = 0.02
"""After decoding for this long, a request lets the others run."""

DECODED_SIZE_BYTES_MAX = 2 << 20
VALUES_MAX = 50_000
"""The most values in a record that is decoded whole.

Like DECODED_SIZE_BYTES_MAX, it bounds memory: a decoded record takes many times its size.
"""
FIELD_SIZE_BYTES_MAX = 64 << 10
READABLE_SIZE_BYTES_MAX = 256 << 10
READABLE_MEMBERS_MAX = 1_000
READABLE_DEPTH_MAX = 3
"""The deepest JSON nesting from which to salvage fields when a log record cannot be decoded whole."""
INDEXED_SIZE_BYTES_MAX = 256
"""The largest field to keep after a node refuses a log record as too large to index.

Larger fields remain only in the record's raw content.
"""
DEPTH_MAX = JSON_DEPTH_MAX - 5
"""The nesting limit of a record. A batch request wraps each document in five more levels."""

CHUNK_RECORDS_MAX = 1_000
CHUNK_FORMER_KEYS_MAX = 1_000
"""Each former key is a condition of the chunk's transaction."""
CHUNK_SIZE_BYTES = 512 << 10
"""The target size of the records in one transaction. The last record may exceed it."""

TOKENS_CACHED_MAX = 1_024
TOKEN_CACHED_S = 5.0
LOOKUPS_MAX = 3
"""Attempts to write a chunk, each after a new search for the ledger and the table."""
WARNING_INTERVAL_S = 10.0
CONTENT_WARNING_INTERVAL_S = 600.0
