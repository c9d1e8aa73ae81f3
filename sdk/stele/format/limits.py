"""Bounds of the formats. Names end in their unit."""

from __future__ import annotations

from typing import Final

DOCUMENT_SIZE_BYTES_MAX: Final = 1 << 20
"""The maximum size of a document, both as sent and as canonical JSON."""

JSON_DEPTH_MAX: Final = 64
"""Levels of nested objects and arrays, including the outermost."""

INTEGER_MAX: Final = 2**53 - 1
"""Largest integer magnitude that every JSON reader preserves (RFC 8785 appendix D, RFC 7493)."""

HEADER_SIZE_BYTES_MAX: Final = 4095
"""A block header stays under 4 KiB."""

NAME_LENGTH_MAX: Final = 128
"""Characters in the name of a ledger, table or index."""

DOCUMENT_KEY_SIZE_BYTES_MAX: Final = 512
"""Bytes of a document key in UTF-8."""

HASH_SIZE_BYTES: Final = 32
SALT_SIZE_BYTES: Final = 32
LEDGER_ID_SIZE_BYTES: Final = 16

TREE_SIZE_MAX: Final = 2**53 - 1
"""Blocks of a journal: `seq` must stay an exact JSON integer."""

SIGNATURES_PER_WRITE_MAX: Final = 16
"""The most signatures on a write, counting authors and approvers. Also the most approvers in a rule."""

VERIFIER_KEY_LENGTH_MAX: Final = 512
"""Characters in the verifier key of an author or approver."""

PASSKEY_DATA_SIZE_BYTES_MAX: Final = 2_048
"""Maximum length, in base64, of each piece of data that a passkey signs. Browsers send about 400 bytes."""

SIGNER_KEYS_CACHED: Final = 1_024
"""Size of the cache of parsed verifier keys."""

TIMESTAMP_MAX_S: Final = 2**63 - 1
"""The largest timestamp of a cosignature, in POSIX seconds (C2SP tlog-cosignature)."""

TRANSACTION_ROWS_MAX: Final = 10_000
"""The most writes of a transaction, and the most conditions that a client can send with it.

Every replica applies a transaction without a pause, which must stay well below the election timeout.
"""

TRANSACTION_ROWS_ASSURED: Final = 1_000
"""A transaction can have this many writes, regardless of its tables' indexes."""

BATCH_TRANSACTIONS_MAX = 1_000
"""Independent transactions in one request."""

CONTEXT_SIZE_BYTES_MAX: Final = 2_048
"""The maximum size of a transaction's context as canonical JSON. Escaping it for HTTP can triple that."""

TREE_KEY_SIZE_BYTES_MAX = 256
"""The largest key in a provable index: the encoded values, the document's key, and a zero byte."""

TREE_BUCKET_ENTRIES_MAX = 32
