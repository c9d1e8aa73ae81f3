"""Every bound of the storage package, with its unit in its name."""

from stele.rules import index_layout
from stele.rules.changes import RETENTION_DAYS_MAX

PAYLOAD_SIZE_BYTES_MAX = 1 << 20
"""The largest canonical document."""

OPERATIONS_PER_TRANSACTION_MAX = 1_000
CONDITIONS_PER_TRANSACTION_MAX = 1_000

CONDITIONS_PER_ENTRY_MAX = 4_096
"""Conditions of all transactions in one Raft entry. Transactions beyond that must be repeated."""

CONDITION_CHANGES_MAX = 4_096
"""Blocks and revisions that the range conditions of one Raft entry examine, all together."""

CONDITION_SCAN_ROWS_MAX = 4_096
"""If more has changed since a transaction's reads, its range conditions read documents instead: this many for
all of one Raft entry. Beyond that, the transaction is refused."""

HOLDS_PER_TABLE_MAX = 100
HOLDS_RESERVED = 50
"""Further holds of a table that cover all of it, so that no single account can use up all holds."""
HOLDS_RESERVED_PER_PRINCIPAL_MAX = 5
"""A principal with so many holds on whole tables gets no reserved one."""
HOLD_SIZE_BYTES_MAX = 4_096
"""A hold as canonical JSON. So a table's document has room for all holds, indexes and approval rules."""

APPROVAL_REQUESTS_PER_LEDGER_MAX = 100
"""Pending requests, each with a document."""
APPROVAL_REQUESTS_PER_PRINCIPAL_MAX = 25
"""Pending requests of one principal in a ledger, so that it cannot keep others from theirs."""

SIGNATURES_PER_ENTRY_MAX = 1_024
"""Signatures of authors and approvers that one Raft entry checks: about 0.1 s."""

ERASURE_REVISIONS_MAX = 1_000
"""Revisions that one erasure may take; their rows are written again in one batch."""

ERASURE_WALK_ROWS_MAX = 2_000
"""Revisions that the erasures of one Raft entry read, each from its newest to its oldest one."""

ERASURE_READ_SIZE_BYTES_MAX = 16 << 20
"""What the erasures of one Raft entry read: revisions with their content, and their blocks."""

ERASURE_ROWS_EACH = 20
"""Rows that every erasure counts as, besides those that it reads."""

ERASURE_ANSWERS_APART_MAX = 16
"""Rows of idempotency keys that are rewritten one by one after an erasure; if there are more, all of the
ledger's are rewritten at once."""

ERASURES_APART_MAX = 1_024
"""Pending erasures of a ledger that a node keeps one by one, before it replaces them by a summary."""

ERASED_VALUES_SIZE_BYTES_MAX = 2 << 20
"""Memory for the places of a ledger's pending erasures in indexes. Beyond it, whole indexes are cleared."""

ERASURE_FILES_TIMEOUT_S = 60.0
"""How long files that RocksDB no longer needs may take to disappear after a compaction."""

REFUSALS_KEPT_PER_LEDGER = 100_000
"""Refused transactions leave no block; the newest of them stay answerable in a ring of this length."""

FORGET_BLOCKS_MAX = 256
"""Blocks whose idempotency keys one command looks at: a few milliseconds."""

LEDGERS_MAX = 1_000

TABLES_PER_LEDGER_MAX = 10_000
"""Tables of a ledger, dropped ones included, unless another one has their name. Each takes 1 KiB of memory on
every node, and some queries look at all."""

TIME_AHEAD_US = 60_000_000
"""A ledger whose time is further ahead of the leader's clock than this was written with a wrong clock, and
can be corrected. A smaller difference passes by waiting."""

TIME_CORRECTIONS_MAX = 32
"""How often a ledger's time can be set back after a wrong clock had put it ahead.

Every seal block lists these corrections, and its header must fit in 4 KiB.
"""

IMPORTED_TIME_US_MAX = 220_000_000_000_000_000
"""The latest time of an imported block, in the year 8941. Later times, up to the end of the longest
retention, must still be before the year 10,000, which headers cannot represent."""

KEPT_UNTIL_US_MAX = IMPORTED_TIME_US_MAX + RETENTION_DAYS_MAX * 86_400_000_000
"""The latest end of a retention, in the year 9041."""

SCAN_LIMIT_MAX = 1_000
"""Revisions or tables that one call of a view may return."""

SCAN_ROWS_MAX = 2_000
"""Rows that one call of a view reads, including deleted documents and those newer than the view."""

EXPIRY_ROWS_MAX = 500
"""Rows that one search for expired contents reads: about 5 ms if all documents are deleted."""

SCAN_SIZE_BYTES_MAX = 8 << 20
"""Content that one call of a view may return, if it is of more than one revision."""

INDEXES_PER_TABLE_MAX = 16
INDEX_FIELDS_MAX = 8
INDEX_FIELD_LENGTH_MAX = index_layout.INDEX_FIELD_LENGTH_MAX
"""Characters of the path to a field."""

INDEX_VALUES_SIZE_BYTES_MAX = 1_024
"""Size of a document's values in one index, as a key: a text of about as many letters."""

INDEX_BUILD_DOCUMENTS = 256
INDEX_BUILD_SIZE_BYTES = 1 << 20
"""Documents, or their content, that one command adds to an index that is being built: a few milliseconds."""

INDEXES_CACHED = index_layout.INDEXES_CACHED
"""Definitions of indexes whose parsed fields are cached."""

INDEX_STAGED_CHANGES_MAX = 32_768
"""Changes of a provable index since the newest seal, beyond which apply makes a seal itself."""

INDEX_TREES_CACHED_MAX = 32
"""The most provable indexes whose tree nodes are cached, over all ledgers of a node."""

INDEX_TOTAL_CHANGES_MAX = 4_096
"""The most changes to undo when computing an index's count and sum as of an earlier block.

Beyond that, queries read the documents.
"""

INDEX_CHANGES_KEPT = 32_768
"""Changes of documents, at least, for which a table's indexes can show the past. At most twice as many are
kept. The first read of an old view examines them all, which takes 0.2 s."""

INDEX_CONDITION_CHANGES_MAX = 16_384
"""Changes of documents that the index conditions of one Raft entry examine, all together: 50 ms."""

BLOCK_SIZE_BYTES = 8 << 10
"""RocksDB reads and decompresses a whole block for one row (docs/internals/storage.md)."""
READ_TOGETHER_ROWS_MAX = 512
"""Rows in one multi-get, which keeps a block of each in memory."""
WRITE_BUFFER_SIZE_BYTES = 32 << 20
WRITE_BUFFERS_MAX = 3
WRITE_BUFFER_FILTER_SHARE = 0.02
"""The size of a memtable's Bloom filter, as a share of the memtable."""
ZSTD_LEVEL = 1
"""Most rows are short texts beside hashes. The default level 3 takes longer, and saves no space."""
LEVEL_ZERO_FILES = 12
"""Level-0 files at which RocksDB compacts them into the next level. With its default of four, at 16 MiB each,
some hundred MB were rewritten for every 64 MiB of new data. Each waiting file costs a lookup about 0.2 us."""
LEVEL_ZERO_FILES_SLOW = 40
LEVEL_ZERO_FILES_MAX = 48
"""Level-0 files at which RocksDB sleeps in writes, and blocks them. A node stops writing earlier
(node/ledger/pacing.py)."""
RAFT_LEVEL_ZERO_FILES_MAX = 4_096
"""Level-0 files of the Raft log at which RocksDB slows down and blocks writes.

The log must take entries while nothing is applied. It is read in order, so many files cost little.
"""
BASE_LEVEL_SIZE_BYTES = 96 << 20
"""The level below level 0. Each erasure rewrites it whole, because a flushed file spans all kinds of rows.
A smaller one makes loads write more."""
FILE_SIZE_BYTES = 4 << 20
"""Files below level 0. An erasure rewrites whole files."""
FILES_WANTED_MAX = 2_048
"""A database that would need more files than this gets larger ones from its next start on."""
COMPACTION_FILES_MAX = 4
"""Input of one compaction below level 0, in files of full size. RocksDB cuts a file short if it would overlap
more of the next level, so this bounds what one erased row costs in each level."""
RANGES_AT_ONCE_MAX = 8
"""Ranges whose compaction an erasure requests together. RocksDB's own compactions may wait behind them."""
RAFT_WRITE_BUFFER_SIZE_BYTES = 16 << 20
WAL_SIZE_BYTES_MAX = 256 << 20
OPEN_FILES_MIN = 256
OPEN_FILES_SHARE = 1 / 16
"""A database keeps this share of the process's limit of files open, and at least OPEN_FILES_MIN."""
OPEN_FILES_MAX = 4_096

WRITERS_CACHED = 256
"""Writers whose encoded transaction information is cached."""

SNAPSHOT_TABLE_SIZE_BYTES_MAX = 4 << 20
"""The table of a snapshot's files: enough for about 150,000 of them."""

SNAPSHOT_READ_SIZE_BYTES = 1 << 20
SNAPSHOT_READ_AHEAD_SIZE_BYTES = 4 << 20

SNAPSHOT_DISK_FREE_SIZE_BYTES_MIN = 256 << 20
"""A snapshot is neither made nor kept when less would stay free for the node's own writes."""

START_DISK_FREE_SIZE_BYTES_MIN = 32 << 20
"""With less free space, a node does not start: it would flush its memtables, join, and then fail."""

SEAL_KEYS = 4_096
"""Revised keys at which the leader proposes a seal, whatever its interval."""

SEAL_SLICE_KEYS = 96
"""Once this many keys have changed, their state map update is prepared ahead of the next seal.

The number is below the smaller chunks of a bulk load, so that this work does not pile up.
"""

SEAL_STAGED_ROWS_MAX = 4 * SEAL_KEYS
"""Staged rows beyond which nothing more is staged, because no seal seems to come."""

STATE_REDO_MAX = 131_072
"""Rows and blocks that a start may have to redo for buckets that were not written back: a few seconds."""

STATE_WRITE_BACK_MIN = 64
STATE_WRITE_BACK_SHARE = 8
"""With each entry, STATE_WRITE_BACK_MIN buckets are written back, and one in STATE_WRITE_BACK_SHARE of those
that are too many or too old."""

STATE_WRITE_BACK_BATCH = 1_024
"""Buckets in one batch when all are written back."""

ENTRY_ROWS_KEPT_MAX = 32_768
"""Stored rows that one Raft entry keeps after reading them: about 200 bytes each."""

UNSEALED_KEYS_KEPT_MAX = 65_536
"""Unsealed keys kept in memory. Beyond that, the next seal reads revisions from the journal again. It is
never reached while seals are made."""

UPDATED_SIZE_BYTES_MAX = 4 << 20
"""Total size of the documents that one transaction updates, before the update."""

UPDATED_PER_ENTRY_SIZE_BYTES_MAX = 2 * UPDATED_SIZE_BYTES_MAX
"""Total size of the documents that one Raft entry updates.

An entry of a few bytes could otherwise make every replica write gigabytes.
"""
