"""Bounds on untrusted input of the verifier. Names end in their unit."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

NOTE_SIZE_BYTES_MAX: Final = 1_000_000
NOTE_SIGNATURES_MAX: Final = 100
"""The most signatures on a signed note. C2SP demands support for at least 16.

This limit and NOTE_SIZE_BYTES_MAX equal those of golang.org/x/mod/sumdb/note.
"""

CHECKPOINT_SIZE_MAX: Final = 2**63 - 1
TIMESTAMP_MAX_S: Final = 2**63 - 1
"""POSIX seconds in a cosignature (C2SP tlog-cosignature)."""

PATH_LENGTH_MAX: Final = 64
"""Hashes in a proof, enough for a tree of 2**63 leaves."""

PATH_TEXT_LENGTH_MAX: Final = 2_732
"""The length of PATH_LENGTH_MAX 32-byte hashes in base64."""

SEQ_MAX: Final = 2**53 - 1
"""The largest block number or count accepted. Larger JSON integers are not exact (RFC 7493)."""

HISTORY_REVISIONS_MAX: Final = 10_000
"""Revisions in the proof of a complete history."""

RECEIPT_SIZE_BYTES_MAX: Final = 64 << 20
ANSWER_RECEIPT_SIZE_BYTES_MAX: Final = 200 << 20
"""The size limit of a cosigned query receipt. Without rows and row types, it must fit the normal limit."""

CHECKPOINTS_CACHED_MAX: Final = 16
"""Cache of checkpoints whose signatures were verified."""

TABLES_CACHED_MAX: Final = 64
"""The maximum number of verified table definitions that are cached per checkpoint."""

POLICY_SIZE_BYTES_MAX: Final = 1 << 18
POLICY_ENTRIES_MAX: Final = 256
"""The limit on logs, witnesses and groups in a policy. C2SP tlog-policy needs at least 32 of each."""

EXPORT_START_SIZE_BYTES_MAX: Final = 2 << 20
"""The first line of an export. Its checkpoint takes the largest part."""

EXPORT_LINE_SIZE_BYTES_MAX: Final = 64 << 20
"""The maximum size of an export's line (one block). With the key history, it bounds verifier memory."""

PROGRESS_EVERY_BLOCKS: Final = 1000

SAVED_ROWS_PER_FRAME_MAX: Final = 16_384
"""The maximum number of keys or buckets in one chunk of a verification's saved state."""

WAITING_CHANGES_MIN: Final = 1_000
WAITING_CHANGES_MAX: Final = 25_000
"""The rows and seals of a replayed state map that wait in memory. The budget decides between both bounds."""

BUCKET_DEPTH_MAX: Final = 256
BUCKET_ROWS_MAX: Final = 12
"""The most rows in a bucket of the state map.

BUCKET_DEPTH_MAX is the most bits of a key hash that lead to a bucket.
"""

STATE_SIBLINGS_MAX: Final = 3 * BUCKET_DEPTH_MAX // 2
STATE_SIBLINGS_TEXT_LENGTH_MAX: Final = 16_384
STATE_EMPTY_TEXT_LENGTH_MAX: Final = 64
"""The base64 length of a state proof's bitmap of empty siblings: STATE_SIBLINGS_MAX bits.

STATE_SIBLINGS_TEXT_LENGTH_MAX is the base64 length of as many 32-byte hashes.
"""

STATE_ROWS_TEXT_LENGTH_MAX: Final = 1_280
"""A full bucket, 12 rows of 80 bytes, in base64."""

ADD_CHECKPOINT_SIZE_BYTES_MAX: Final = 128 << 10
WITNESS_PATH_LENGTH_MAX: Final = 63
"""Proof lines of a request to a witness (C2SP tlog-witness)."""

KEY_BLOCKS_MAX: Final = 1 << 16
"""The most blocks of `$system` that are replayed to update a policy. A key change takes two or three."""

WITNESSED_LOGS_MAX: Final = 10_000
"""Logs that a witness cosigns. Bounded because a cluster's key can sign for any number of ledgers."""

CLOCKS_DIFFER_MAX: Final = timedelta(minutes=1)
"""How far the cluster's clocks may be ahead of an auditor's or an authority's without a warning."""

INDEX_KEY_SIZE_BYTES_MAX: Final = 256
INDEX_BUCKET_ENTRIES_MAX: Final = 32
"""The most entries in a leaf of a provable index's tree.

Each level takes a hex digit of the key, so INDEX_KEY_SIZE_BYTES_MAX limits the depth to 512.
"""

RANGES_MAX: Final = 1_000
"""Ranges in one proof."""
