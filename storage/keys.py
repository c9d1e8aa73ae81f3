"""Keys of the state machine's rows: a byte for the kind, the ledger's number, the rest.

    M name                                   values of the whole store (applied index, format, …)
    L ledger name                            the ledgers
    J ledger                                 the journal's end: size, head, refusal ring
    B ledger | seq                           blocks
    T ledger | tile level | tile index       full Merkle tiles
    U ledger | table                         the newest block that touched a table
    C ledger | table | key                   the place of the current revision
    D ledger | table | key 00 | ~seq ~leaf   every revision, newest first
    X ledger | transaction id                committed transactions
    I ledger | hash of idempotency key       outcomes of the first requests with their keys
    N ledger | hash of idempotency key | line      committed lines of a bulk stream
    R ledger | number                        ring of transactions without a block
    F ledger | transaction id                transactions without a block: refused, or repeated
    K ledger | size                          signed checkpoints
    Q ledger | size | key id | name          cosignatures of checkpoints
    V ledger | size | key id | name          valid cosignatures over another root than the journal's
    G ledger name                            names of ledgers that were deleted
    E ledger | seq                           erasures, and this node's progress with each
    e ledger | table | level | position      counts of erased contents, by block (journal/erased_counts.py)
    s ledger | node                          the state map's buckets and pages, in their own column family
    S ledger | bucket                        the buckets of format 15, during a conversion (map_conversion.py)
    W ledger | size | level | page           the state map's tree, from a clean stop to the next start
    Z ledger | size                          seals, by the journal's size right after each
    P ledger | table | index | values | key  entries of secondary indexes, as of now (storage/index)
    p ledger | table | index | part          trees of provable indexes (storage/index/provable.py)
    H ledger | table | seq                   recent changes of a table's indexes, by block
    O ledger | table | index                 build progress of indexes, and dropped ones to be cleared
    A ledger | transaction id                requests that wait for approvals
    l ledger                                 this node's results of long scans; optional (storage/learned.py)
    Y ledger                                 deleted ledgers that this node has not cleared from its files

Numbers are big-endian so that byte order is number order, `~` is the complement so that newer comes
first. A document key cannot hold a zero byte, so that `key 00` is prefix-free (stele.format.names).
A table's number is the seq of the block that created it, and so is an index's.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from hashlib import sha256

APPLIED_INDEX = b"Mapplied"
COSIGNER = b"Mcosigner"
MEMBERS_VERSION = b"Mmembers-version"
EXPIRY_CURSORS = b"Mexpiry-cursors"
FORMAT = b"Mformat"
NEXT_LEDGER = b"Mnext-ledger"
PASSED_TIME = b"Mpassed-time"
REQUIRED_VERSION = b"Mrequired-version"
WAS_FORMAT_6 = b"Mwas-format-6"

LEDGERS = b"L"
DROPPED_LEDGERS = b"G"
DELETIONS = b"Y"
INDEX_PROGRESS = b"O"
STATE_NODES = b"s"
OLD_BUCKETS = b"S"
SAVED_TREES = b"W"
LEARNED = b"l"
PER_LEDGER_KINDS = b"JBTUCDXINRFKEQVSWZPHOApesl"
BEHIND_ALL = b"\xff"
EVERYTHING = (b"", BEHIND_ALL)

_U64_MAX = (1 << 64) - 1
_U32_MAX = (1 << 32) - 1

_ledger = struct.Struct(">cI").pack
_ledger_u64 = struct.Struct(">cIQ").pack
_ledger_u64_u64 = struct.Struct(">cIQQ").pack
_tile = struct.Struct(">cIBQ").pack
_erased_counts = struct.Struct(">cIQBQ").pack
_state_page = struct.Struct(">cIQBI")
_revision_place = struct.Struct(">QI")
INDEX_PREFIX_SIZE_BYTES = struct.calcsize(">cIQQ")
"""Size of the key prefix of all index-related rows: kind byte, ledger, table, and index or block number."""
_KEY_ID_SIZE_BYTES = 4
_NODE_KEY_SIZE_BYTES = struct.calcsize(">cIQ")
_LONG_NODES = 1 << 63
"""The ids from here on are of nodes below level 31, and need a longer key."""
_LONG_NODE_SIZE_BYTES = 33
_REQUEST_HASH_SIZE_BYTES = 16
_SIZE_AT = 5
_COSIGNER_AT = _SIZE_AT + 8


def ledger_row(name: str) -> bytes:
    return LEDGERS + name.encode()


def of_ledger(kind: bytes, number: int) -> bytes:
    """The key prefix of one ledger's rows of one kind. For kind J, a single row, it is the whole key."""
    return _ledger(kind, number)


def ledger_of(key: bytes) -> int:
    """Extract the ledger's number from the key of a per-ledger row."""
    return int.from_bytes(key[1:_SIZE_AT], "big")


def end_of(prefix: bytes) -> bytes:
    """The first key after all keys that begin with `prefix` (which must not be all FF)."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1])


def journal_end(number: int) -> bytes:
    return _ledger(b"J", number)


def block(number: int, seq: int) -> bytes:
    return _ledger_u64(b"B", number, seq)


def tile(number: int, level: int, index: int) -> bytes:
    return _tile(b"T", number, level, index)


def table_use(number: int, table: int) -> bytes:
    return _ledger_u64(b"U", number, table)


def current_of_table(number: int, table: int) -> bytes:
    """Key prefix of the rows that point to a table's newest revisions. The document's key follows it."""
    return _ledger_u64(b"C", number, table)


def revisions_of_table(number: int, table: int) -> bytes:
    """Prefix of a table's revisions."""
    return _ledger_u64(b"D", number, table)


def current_of_stem(stem: bytes) -> bytes:
    """Convert the key prefix of a document's revision rows to the key of its newest-revision pointer."""
    return b"C" + stem[1:-1]


def revision_suffix(seq: int, leaf_index: int) -> bytes:
    """The end of a revision's row key. It sorts the newest block first, and in a block the last leaf."""
    return _revision_place.pack(_U64_MAX - seq, _U32_MAX - leaf_index)


REVISION_SUFFIX_SIZE_BYTES = _revision_place.size


def place_of(suffix: bytes) -> tuple[int, int]:
    """(seq, leaf index) of a `revision_suffix`."""
    seq, leaf_index = _revision_place.unpack(suffix)
    return _U64_MAX - seq, _U32_MAX - leaf_index


def table_and_seq_of(key: bytes) -> tuple[int, int]:
    """(table number, block number) in the row key of a revision."""
    return int.from_bytes(key[_SIZE_AT : _SIZE_AT + 8]), place_of(key[-REVISION_SUFFIX_SIZE_BYTES:])[0]


def transaction(number: int, tx: bytes) -> bytes:
    return _ledger(b"X", number) + tx


def request_hash(idempotency_key: str) -> bytes:
    """The first half of an idempotency key's SHA-256, which stands for it in row keys (kinds I and N)."""
    return sha256(idempotency_key.encode()).digest()[:_REQUEST_HASH_SIZE_BYTES]


def idempotency(number: int, key_hash: bytes) -> bytes:
    return _ledger(b"I", number) + key_hash


def line_run(number: int, key_hash: bytes, first_line: int) -> bytes:
    return _ledger(b"N", number) + key_hash + first_line.to_bytes(8, "big")


def first_line_of(key: bytes) -> int:
    """Extract the first line number from a key that records a range of a bulk load's committed lines."""
    return int.from_bytes(key[-8:], "big")


def refusal_ring(number: int, count: int) -> bytes:
    return _ledger_u64(b"R", number, count)


def unwritten(number: int, tx: bytes) -> bytes:
    return _ledger(b"F", number) + tx


def checkpoint(number: int, size: int) -> bytes:
    return _ledger_u64(b"K", number, size)


def size_of(key: bytes) -> int:
    """The journal size in the row key of a checkpoint or cosignature (kinds K, Q and V)."""
    return int.from_bytes(key[_SIZE_AT:_COSIGNER_AT], "big")


def cosignatures_of(number: int, size: int) -> bytes:
    """Prefix of the cosignatures of one checkpoint."""
    return _ledger_u64(b"Q", number, size)


def cosignature(number: int, size: int, key_id: bytes, name: str) -> bytes:
    return cosignatures_of(number, size) + key_id + name.encode()


def contradiction(number: int, size: int, key_id: bytes, name: str) -> bytes:
    return _ledger_u64(b"V", number, size) + key_id + name.encode()


def cosigner_of(key: bytes) -> tuple[bytes, str]:
    """The cosigner's (key id, name) in the row key of a cosignature (kinds Q and V)."""
    key_id_and_name = key[_COSIGNER_AT:]
    return key_id_and_name[:_KEY_ID_SIZE_BYTES], key_id_and_name[_KEY_ID_SIZE_BYTES:].decode()


def dropped_ledger(name: str) -> bytes:
    return DROPPED_LEDGERS + name.encode()


def deletion(number: int) -> bytes:
    return _ledger(DELETIONS, number)


def learned(number: int) -> bytes:
    return _ledger(LEARNED, number)


def erasure(number: int, seq: int) -> bytes:
    return _ledger_u64(b"E", number, seq)


def erased_counts(number: int, table: int, level: int, position: int) -> bytes:
    return _erased_counts(b"e", number, table, level, position)


def approval_request(number: int, tx: bytes) -> bytes:
    return _ledger(b"A", number) + tx


def state_node(number: int, node: int) -> bytes:
    """The key of a bucket or page of the state map. Keys sort by node id, and so by level."""
    if node < _LONG_NODES:
        return _ledger_u64(STATE_NODES, number, node)
    return _ledger(STATE_NODES, number) + b"\xff" + node.to_bytes(_LONG_NODE_SIZE_BYTES)


def state_nodes(number: int, nodes: Sequence[int]) -> list[bytes]:
    """The keys of these nodes, which must be in ascending order."""
    if nodes and nodes[-1] >= _LONG_NODES:
        return [state_node(number, node) for node in nodes]
    return [_ledger_u64(STATE_NODES, number, node) for node in nodes]


def node_of(key: bytes) -> int:
    """The node id in the key of a row of the state map."""
    return int.from_bytes(key[5:] if len(key) <= _NODE_KEY_SIZE_BYTES else key[6:])


def saved_tree(number: int, size: int) -> bytes:
    """Key prefix of the state map's Merkle tree, as saved for a journal length of `size` blocks."""
    return _ledger_u64(SAVED_TREES, number, size)


def saved_tree_page(number: int, size: int, level: int, page: int) -> bytes:
    return _state_page.pack(SAVED_TREES, number, size, level, page)


def page_of(key: bytes) -> tuple[int, int]:
    """Extract (tree level, page number) from the row key of a page of the saved state map tree."""
    return _state_page.unpack(key)[3:]


def seal(number: int, size: int) -> bytes:
    return _ledger_u64(b"Z", number, size)


def index_entries(number: int, table: int, index: int) -> bytes:
    """Prefix of an index's entries."""
    return _ledger_u64_u64(b"P", number, table, index)


def index_entries_of_table(number: int, table: int) -> bytes:
    """Prefix of the entries of all indexes that a table has or had."""
    return _ledger_u64(b"P", number, table)


def index_tree(number: int, table: int, index: int) -> bytes:
    """Prefix of the tree of a provable index."""
    return _ledger_u64_u64(b"p", number, table, index)


def index_trees_of_table(number: int, table: int) -> bytes:
    return _ledger_u64(b"p", number, table)


def index_changes_of_table(number: int, table: int) -> bytes:
    """Prefix of the recent changes of a table's indexes."""
    return _ledger_u64(b"H", number, table)


def index_changes(number: int, table: int, seq: int) -> bytes:
    return _ledger_u64_u64(b"H", number, table, seq)


def index_progress_of_table(number: int, table: int) -> bytes:
    """Key prefix of the rows that record the build progress of a table's indexes."""
    return _ledger_u64(b"O", number, table)


def index_progress(number: int, table: int, index: int) -> bytes:
    return _ledger_u64_u64(b"O", number, table, index)


def index_of(key: bytes) -> tuple[int, int, int]:
    """The (ledger, table, index) numbers in an index's progress key or entry prefix.

    For a key of the index change log, the last number is a block.
    """
    _, ledger, table, index = struct.unpack(">cIQQ", key)
    return ledger, table, index


def shown(key: bytes) -> str:
    """Format a row key in hex for messages. Omits indexed values, which could not be erased from logs."""
    return (key[:INDEX_PREFIX_SIZE_BYTES] if key.startswith((b"P", b"p")) else key).hex()
