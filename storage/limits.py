"""Every bound of the storage package, with its unit in its name."""

from stele.format.limits import TRANSACTION_ROWS_ASSURED, TRANSACTION_ROWS_MAX
from stele.rules import index_layout
from stele.rules.changes import RETENTION_DAYS_MAX

PAYLOAD_SIZE_BYTES_MAX = 1 << 20
"""The largest canonical document."""

OPERATIONS_PER_TRANSACTION_MAX = TRANSACTION_ROWS_MAX
CONDITIONS_PER_TRANSACTION_MAX = TRANSACTION_ROWS_MAX
"""The conditions that a client can send with a transaction."""

TRANSACTION_WORK_MAX = 3 * TRANSACTION_ROWS_MAX
"""The rows and index entries that a transaction writes. Applying so many takes about half a second."""

RUN_WORK_MAX = TRANSACTION_WORK_MAX // 2
"""The same for a transaction with steps, which every replica applies twice."""

PROVABLE_INDEX_WORK = 2
"""An entry of a provable index counts as so many, because the next seal hashes it."""

READ_SET_ENTRIES_MAX = TRANSACTION_WORK_MAX + TRANSACTION_ROWS_ASSURED
"""The conditions of an open transaction: one for each key and unique value that it writes, and some more."""

CONDITIONS_PER_ENTRY_MAX = 32_768
"""Conditions of all transactions in one Raft entry. Transactions beyond that must be repeated."""

LEGACY_CONDITIONS_PER_ENTRY_MAX = 4_096
"""The same while `Legacy.has_small_transactions`."""

CONDITION_CHANGES_MAX = 4_096
"""The most blocks and revisions that one Raft entry examines to check key ranges for conflicting writes."""

CONDITION_SCAN_ROWS_MAX = 4_096
"""The most documents that one Raft entry scans to check key ranges for conflicts, when the recent changes
exceed CONDITION_CHANGES_MAX. Beyond this limit, the transaction is refused.
"""

HOLDS_PER_TABLE_MAX = 100
HOLDS_RESERVED = 50
"""Extra slots beyond HOLDS_PER_TABLE_MAX for whole-table holds, so that no account can use up all holds."""
HOLDS_RESERVED_PER_PRINCIPAL_MAX = 5
"""A principal with this many whole-table holds on a table gets no more holds beyond HOLDS_PER_TABLE_MAX."""
HOLD_SIZE_BYTES_MAX = 4_096
"""The largest hold as canonical JSON, so that a table's catalogue entry fits all holds, indexes and rules."""

APPROVAL_REQUESTS_PER_LEDGER_MAX = 100
"""The most pending approval requests in a ledger. Each request can store a whole document."""
APPROVAL_REQUESTS_PER_PRINCIPAL_MAX = 25
"""The most pending approval requests of one principal, so that it cannot use up the ledger's limit."""

SIGNATURES_PER_ENTRY_MAX = 1_024
"""The most signatures of authors and approvers in one Raft entry. Checking so many takes about 0.1 s."""

ERASURE_REVISIONS_MAX = 1_000
"""Revisions that one erasure may take; their rows are written again in one batch."""

ERASURE_WALK_ROWS_MAX = 2_000
"""The most revisions that one Raft entry's erasures read, as they walk back through document histories."""

ERASURE_READ_SIZE_BYTES_MAX = 16 << 20
"""The most bytes that the erasures of one Raft entry read: revisions with their content, and their blocks."""

ERASURE_ROWS_EACH = 20
"""The fixed cost that each erasure charges against ERASURE_WALK_ROWS_MAX, besides the rows that it reads."""

ERASURE_ANSWERS_APART_MAX = 16
"""The most idempotency records that are compacted individually after an erasure. If there are more, the
ledger's whole range of idempotency records is compacted.
"""

ERASURES_APART_MAX = 1_024
"""Pending erasures of a ledger that a node keeps one by one, before it replaces them by a summary."""

ERASED_VALUES_SIZE_BYTES_MAX = 2 << 20
"""Memory limit per ledger for tracking index entries to purge. Beyond it, whole indexes are compacted."""

ERASURE_FILES_TIMEOUT_S = 60.0
"""How long files that RocksDB no longer needs may take to disappear after a compaction."""

REFUSALS_KEPT_PER_LEDGER = 100_000
"""How many refused transactions a ring buffer keeps for status lookups, since refusals leave no block."""

FORGET_BLOCKS_MAX = 256
"""The most blocks that one command searches for expired idempotency keys. That takes a few milliseconds."""

LEDGERS_MAX = 1_000

TABLES_PER_LEDGER_MAX = 10_000
"""The most tables in a ledger. A dropped table counts until its name is reused. Each table takes 1 KiB of
memory on every node, and some queries look at all tables.
"""

TIME_AHEAD_US = 60_000_000
"""How far a ledger's time must be ahead of the leader's clock to count as wrong, so that it can be set back.
With a smaller difference, the clock is left to catch up.
"""

TIME_CORRECTIONS_MAX = 32
"""How often a ledger's time can be set back after a wrong clock had put it ahead.

Every seal block lists these corrections, and its header must fit in 4 KiB.
"""

IMPORTED_TIME_US_MAX = 220_000_000_000_000_000
"""The latest time allowed for an imported block, in the year 8941.

This leaves room for the longest retention period before the year 10,000, which headers cannot represent.
"""

KEPT_UNTIL_US_MAX = IMPORTED_TIME_US_MAX + RETENTION_DAYS_MAX * 86_400_000_000
"""The latest end of a retention, in the year 9041."""

SCAN_LIMIT_MAX = 1_000
"""Revisions or tables that one call of a view may return."""

SCAN_ROWS_MAX = 2_000
"""The most rows read for one page of a scan, including skipped rows that are deleted or too new."""

EXPIRY_ROWS_MAX = 500
"""The most rows that one expiry search step reads. Takes about 5 ms in a table of deleted documents."""

SCAN_SIZE_BYTES_MAX = 8 << 20
"""The most content that one read call may return. A single revision may exceed this limit."""

INDEXES_PER_TABLE_MAX = 64
LEGACY_INDEXES_PER_TABLE_MAX = 16
"""The same before command version 15."""
INDEXES_SIZE_BYTES_MAX = 128 << 10
"""The definitions of more indexes than that, as canonical JSON, so that the table's entry fits all holds."""

INDEX_FIELDS_MAX = 8
INDEX_FIELD_LENGTH_MAX = index_layout.INDEX_FIELD_LENGTH_MAX
"""Characters of the path to a field."""

INDEX_VALUES_SIZE_BYTES_MAX = 1_024
"""The largest encoded size of a document's values in one index: roughly this many ASCII characters."""

INDEX_BUILD_DOCUMENTS = 256
INDEX_BUILD_SIZE_BYTES = 1 << 20
"""The limit on the total size of the documents in one index build step, so that it takes milliseconds."""

STEPS_MAX = 1_500
"""The most steps of a transaction. Every replica applies them twice without a pause, in up to a second."""

RUN_SIZE_BYTES_MAX = 8 << 20
"""The most bytes that the steps of a transaction store. A short step can store a table's large entry."""

RUN_BUILD_DOCUMENTS = 8 * INDEX_BUILD_DOCUMENTS
"""About how many documents the steps of one transaction add to new indexes at once."""

INDEXES_CACHED = index_layout.INDEXES_CACHED
"""The maximum number of index definitions whose parsed fields are cached."""

INDEX_STAGED_CHANGES_MAX = 32_768
"""The most changes buffered for an index's Merkle tree.

Beyond this, the state machine updates the tree and appends a seal block without waiting for a `Seal` command.
"""

INDEX_TREES_CACHED_MAX = 32
"""The most provable indexes whose tree nodes are cached, over all ledgers of a node."""

INDEX_TOTAL_CHANGES_MAX = 4_096
"""The most changes to undo when computing an index's count and sum as of an earlier block.

Beyond that, queries read the documents.
"""

INDEX_CHANGES_KEPT = 32_768
"""How many recent document changes a table's index change log keeps at least, for reads of past states.
It keeps at most twice as many. The first read of an old view examines them all, which takes 0.2 s.
"""

INDEX_CONDITION_CHANGES_MAX = 16_384
"""The most document changes that one Raft entry examines to check index ranges for conflicts. Takes 50 ms."""

BLOCK_SIZE_BYTES = 8 << 10
"""RocksDB's data block size. Reading one row decompresses a whole block (docs/internals/storage.md)."""
READ_TOGETHER_ROWS_MAX = 512
"""Rows in one multi-get, which keeps a block of each in memory."""
WRITE_BUFFER_SIZE_BYTES = 32 << 20
WRITE_BUFFERS_MAX = 3
WRITE_BUFFER_FILTER_SHARE = 0.02
"""The size of a memtable's Bloom filter, as a share of the memtable."""
ZSTD_LEVEL = 1
"""The zstd compression level. On short texts and hashes, the default of 3 is slower and saves no space."""
LEVEL_ZERO_FILES = 12
"""Level-0 files at which RocksDB compacts them into the next level. With its default of four, at 16 MiB each,
some hundred MB were rewritten for every 64 MiB of new data. Each waiting file costs a lookup about 0.2 us."""
LEVEL_ZERO_FILES_SLOW = 40
LEVEL_ZERO_FILES_MAX = 48
"""The numbers of level-0 files at which RocksDB slows down writes (_SLOW) and stops writes (_MAX). A node
stops writing earlier (node/ledger/pacing.py).
"""
RAFT_LEVEL_ZERO_FILES_MAX = 4_096
"""Level-0 files of the Raft log at which RocksDB slows down and blocks writes.

The log must take entries while nothing is applied. It is read in order, so many files cost little.
"""
BASE_LEVEL_SIZE_BYTES = 96 << 20
"""The target size of RocksDB's first level below level 0. Each erasure rewrites that whole level, because a
flushed file spans all kinds of rows. A smaller size raises the write amplification of bulk loads.
"""
FILE_SIZE_BYTES = 4 << 20
"""The target size of SST files below level 0. It is small because an erasure rewrites whole files."""
FILES_WANTED_MAX = 2_048
"""A database that would need more files than this gets larger ones from its next start on."""
COMPACTION_FILES_MAX = 4
"""The largest input of a compaction below level 0, in full-size files. RocksDB ends a file early if it would
overlap more of the next level, so this limits the data rewritten in each level to purge one erased row.
"""
RANGES_AT_ONCE_MAX = 8
"""Ranges whose compaction an erasure requests together. RocksDB's own compactions may wait behind them."""
MAP_BLOCK_SIZE_BYTES = 4 << 10
MAP_FILE_SIZE_BYTES = 32 << 20
MAP_BASE_LEVEL_SIZE_BYTES = 512 << 20
MAP_LEVEL_ZERO_FILES = 8
"""The state map's column family is read and written at random, and erasures do not rewrite it. So it has
smaller blocks, larger files and a larger base level than the other rows.
"""
RAFT_WRITE_BUFFER_SIZE_BYTES = 16 << 20
WAL_SIZE_BYTES_MAX = 256 << 20
MAP_WORK_SIZE_BYTES_MAX = (
    MAP_BASE_LEVEL_SIZE_BYTES + MAP_LEVEL_ZERO_FILES * WRITE_BUFFER_SIZE_BYTES + WAL_SIZE_BYTES_MAX
)
"""The free space that writes to large state maps need. A compaction of level 0 rewrites the whole base level,
and keeps its input files until it ends.
"""
OPEN_FILES_MIN = 256
OPEN_FILES_SHARE = 1 / 16
"""The fraction of the process's open-file limit that a database may use. It gets at least OPEN_FILES_MIN."""
OPEN_FILES_MAX = 4_096

WRITERS_CACHED = 256
"""The number of principals for which the encoded transaction metadata, which names the writer, is cached."""

SNAPSHOT_TABLE_SIZE_BYTES_MAX = 4 << 20
"""The table of a snapshot's files: enough for about 150,000 of them."""

SNAPSHOT_READ_SIZE_BYTES = 1 << 20
SNAPSHOT_READ_AHEAD_SIZE_BYTES = 4 << 20

SNAPSHOT_DISK_FREE_SIZE_BYTES_MIN = 256 << 20
"""A snapshot is neither made nor kept when less would stay free for the node's own writes."""

START_DISK_FREE_SIZE_BYTES_MIN = 32 << 20
"""With less free space, a node does not start: it would flush its memtables, join, and then fail."""

SEAL_KEYS = 4_096
"""The number of changed keys at which the leader proposes a seal block without waiting for the interval."""

SEAL_SLICE_KEYS = 96
"""Once this many keys have changed, they are hashed into the state map ahead of its next root computation.

The number is less than the size of two small bulk load chunks, so that this work does not pile up.
"""

SEAL_STAGED_ROWS_MAX = 4 * SEAL_KEYS
"""The most state map updates to prepare for the next seal block. More suggest that sealing has stalled."""

STATE_TOP_LEVEL = 9
"""The lowest level of a state map that is in memory, and the highest with pages. It is part of the store's
format. Tests lower it, to reach pages with few documents.
"""

ENTRY_ROWS_KEPT_MAX = 32_768
"""The most rows kept in the read cache while one Raft entry is applied. Each takes about 200 bytes."""

UNSEALED_KEYS_KEPT_MAX = 65_536
"""The most changed keys that wait in memory for the next state map update (a seal). Beyond that, the seal
rereads the revisions from the journal. The limit is reached only if sealing has stalled.
"""

UPDATED_SIZE_BYTES_MAX = 4 << 20
"""Total size of the documents that one transaction updates, before the update."""

UPDATED_PER_ENTRY_SIZE_BYTES_MAX = 2 * UPDATED_SIZE_BYTES_MAX
"""Total size of the documents that one Raft entry updates.

An entry of a few bytes could otherwise make every replica write gigabytes.
"""

RECENT_BLOCKS = 64
RECENT_BLOCK_SIZE_BYTES_MAX = 1_024
"""How many of a ledger's newest blocks stay in memory for proofs, and up to which size."""
