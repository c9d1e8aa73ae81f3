"""Bounds and timeouts of the receiver. Names end in their unit."""

from __future__ import annotations

from stele.format.limits import JSON_DEPTH_MAX

CONNECTIONS_MAX_DEFAULT = 128
HANDSHAKE_TIMEOUT_S = 10.0
IDLE_TIMEOUT_S = 120.0
"""The wait for the next request's headers. Longer than the 90 s after which Go's senders disconnect."""
NEW_GRACE_S = 5.0
IDLE_GRACE_S = 1.0
"""A connection is not replaced for this long after it was accepted, or after a response."""
BACKLOG_CONNECTIONS = 65_535
BODY_TIMEOUT_S = 30.0
ACCEPT_PAUSE_S = 0.1
SHUTDOWN_TIMEOUT_S = 5.0

BODY_SIZE_BYTES_MAX = 16 << 20
"""The largest body, both before and after decompression."""
READ_SIZE_BYTES = 64 << 10
WAITING_SIZE_BYTES_MAX = 24 << 20
"""The decompressed bodies of all requests."""
RECORDS_MAX = 20_000
"""The most records that a receiver of version 0.4.0 accepts in a request."""
ENVELOPE_FIELDS_MAX = 200_000
"""The fields of an OTLP request outside its records."""
REPEATED_SIZE_BYTES_MAX = 64 << 20
"""The resources and scopes of an OTLP request, counted once for each of their records."""
ENVELOPE_FIELDS_PER_RECORD = 10
REPEATED_PER_RECORD_SIZE_BYTES = 4 << 10
"""Each record raises ENVELOPE_FIELDS_MAX and REPEATED_SIZE_BYTES_MAX, so neither caps the record count."""

WRITING_REQUESTS_MAX = 8
TURN_TIMEOUT_S = 10.0
"""A request waits this long to become one of the writing requests."""
RETRY_AFTER_S = 1
CLUSTER_TIMEOUT_S_DEFAULT = 20.0

INLINE_SIZE_BYTES_MAX = 256 << 10
"""A thread splits larger bodies into records."""
DECODE_SLICE_S = 0.02
"""After decoding for this long, a request lets the others run."""

DECODED_SIZE_BYTES_MAX = 2 << 20
VALUES_MAX = 50_000
"""A record with more bytes or values is not decoded, because it would take many times its size."""
FIELD_SIZE_BYTES_MAX = 64 << 10
READABLE_SIZE_BYTES_MAX = 256 << 10
READABLE_MEMBERS_MAX = 1_000
READABLE_DEPTH_MAX = 3
"""A record that cannot be decoded whole is read member by member, within the READABLE_* limits."""
INDEXED_SIZE_BYTES_MAX = 256
"""A record that is too large for an index keeps the fields of up to this size."""
DEPTH_MAX = JSON_DEPTH_MAX - 5
"""A batch of transactions puts five levels around a document."""

CHUNK_RECORDS_MAX = 1_000
CHUNK_SIZE_BYTES = 512 << 10
"""A transaction ends with the record that reaches this size."""

TOKENS_CACHED_MAX = 1_024
TOKEN_CACHED_S = 5.0
LOOKUPS_MAX = 3
"""Attempts to write a chunk, each after a new search for the ledger and the table."""
WARNING_INTERVAL_S = 10.0
CONTENT_WARNING_INTERVAL_S = 600.0
