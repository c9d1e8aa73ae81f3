"""Check a running node's store row by row, to find damage before a reader meets it.

`fsck` recomputes everything, but needs a stopped node. Each function raises StorageFailed, and
InvariantBroken, which names the difference.
"""

from __future__ import annotations

import base64
import binascii
import hashlib

from stele.format.block import parse_header
from stele.format.errors import FormatError
from stele.format.merkle import leaf_hash, root_of_leaves
from stele.format.names import table_number
from stele.format.tiles import TILE_HEIGHT, TILE_WIDTH
from storage import keys, rows
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.journal.blocks import Journal, Leaf, decode_leaf
from storage.journal.tree import TILE_SIZE_BYTES, Tile, split_tile
from storage.ledger_state import LedgerState


def check_block(disk: Disk, state: LedgerState, seq: int) -> int:
    """Recomputes block `seq` and the rows that belong to it; returns how many revisions it has.

    Compares the header with the Merkle tree, metadata and leaves with the header, each unerased payload with
    its commitment, current rows with the newest revision, and the tree tiles that the block filled with their
    parent hashes. Raises InvariantBroken for damage, and BlockUnknown if there is no such block.
    """
    journal = Journal(disk, state)
    block = journal.block(seq)
    if leaf_hash(block.header) != journal.leaf_hash(seq):
        raise InvariantBroken(f"block {seq}: it is not the one in the tree")
    try:
        header = parse_header(block.header)
    except FormatError as error:
        raise InvariantBroken(f"block {seq}: {error}") from error
    if hashlib.sha256(block.information).hexdigest() != header.info:
        raise InvariantBroken(f"block {seq}: its information is not what the header commits to")
    if root_of_leaves([leaf_hash(leaf) for leaf in block.leaves]).hex() != header.revision_root:
        raise InvariantBroken(f"block {seq}: its revisions are not what the header commits to")
    for index, (encoded, row) in enumerate(journal.revisions(block)):
        leaf = decode_leaf(encoded)
        expected = leaf.version, index, rows.OP_NUMBERS[leaf.op], header.at_us, leaf.prev_seq, header.tx
        if (*row[:5], row.tx.hex()) != expected:
            raise InvariantBroken(
                f"block {seq}: the row of version {leaf.version} of document {leaf.key!r} in "
                f"{leaf.table!r} is not what its leaf says"
            )
        found = hashlib.sha256(row.salt + row.payload).hexdigest()
        if row.erased_by is None and found != leaf.commitment:
            raise InvariantBroken(
                f"block {seq}: the content of version {row.version} of document {leaf.key!r} in "
                f"{leaf.table!r} is not what its leaf commits to"
            )
        own = rows.Current(leaf.version, seq, index, row.current_op)
        _check_current(disk, state, leaf, own)
    _check_tiles(disk, state, seq + 1)
    return len(block.leaves)


def _check_current(disk: Disk, state: LedgerState, leaf: Leaf, own: rows.Current) -> None:
    """Checks that a document's newest-revision pointer names the revision `own` or a later one."""
    seq = own.seq
    stored = disk.get(keys.current_of_table(state.number, table_number(leaf.table)) + leaf.key.encode())
    encoded = rows.encode_current(*own)
    if stored == encoded:
        return
    if stored is not None and len(stored) == len(encoded):
        current = rows.decode_current(stored)
        later = (seq, own.leaf_index) < (current.seq, current.leaf_index) and current.seq < state.size
        if later and current.version > own.version:
            return
    raise InvariantBroken(
        f"block {seq}: the current row of document {leaf.key!r} in {leaf.table!r} does not follow version "
        f"{leaf.version}"
    )


def _check_tiles(disk: Disk, state: LedgerState, size: int) -> None:
    """Checks the Merkle tiles that became full at `size` blocks against their parent hashes."""
    level = 0
    while size % TILE_WIDTH == 0:
        size //= TILE_WIDTH
        where = f"tile {size - 1} of level {level}"
        stored = disk.get(keys.tile(state.number, level, size - 1))
        if stored is None or len(stored) != TILE_SIZE_BYTES:
            raise InvariantBroken(f"{where} is missing or short")
        if Tile(split_tile(stored)).root != state.tree.node(TILE_HEIGHT * (level + 1), size - 1):
            raise InvariantBroken(f"{where} is not the one that the tree above it was made of")
        level += 1


def check_checkpoint(state: LedgerState, size: int, note: str) -> None:
    """Checks that a stored checkpoint has the right size, and the journal's root at that size."""
    lines = note.split("\n")
    try:
        right = 0 < size <= state.size and lines[1] == str(size)
        right = right and base64.b64decode(lines[2], validate=True) == state.tree.root(size)
    except (IndexError, binascii.Error):
        right = False
    if not right:
        raise InvariantBroken(f"the checkpoint kept for {size} blocks is not one of this journal")
