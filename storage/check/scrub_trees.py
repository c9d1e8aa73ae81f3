"""Check the stored trees of provable indexes row by row, while the node runs."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from stele.format.index_tree import Bucket, Inner, TreeDamaged, node_of, root_of
from stele.rules.provable import RootDocument
from storage import keys
from storage.check.fsck.trees import root_document
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.index.provable import HEAD, NODES, decode_head, node_key
from storage.ledger_state import LedgerState


def tree_rows(disk: Disk, ledger_number: int) -> Iterator[bytes]:
    """Yield the position of each row of a ledger's index trees, for `check_tree_row_at`.

    The store may change between two rows. Each key range is read only up to the key that was its last when
    the walk entered the range, so the walk ends even if a tree keeps growing.
    """
    trees = start = keys.of_ledger(b"p", ledger_number)
    while (found := disk.cursor(keys.end_of(trees)).seek(start)) is not None:
        end = keys.end_of(found[0][: keys.INDEX_PREFIX_SIZE_BYTES + len(NODES)])
        last, _ = disk.last(found[0], end) or found
        while found is not None and found[0] <= last:
            yield found[0].removeprefix(trees)
            found = disk.cursor(end).seek(found[0] + b"\0")
        start = end


def check_tree_row_at(disk: Disk, state: LedgerState, start: bytes) -> bytes | None:
    """Check the next stored row of a ledger's index Merkle trees, from `start` on. Begin with b"".

    Returns the next `start`; None if no row is left. A full scan verifies every node against the root in the
    journal. Changes not yet merged into a tree are short-lived, and are left to fsck. Raises InvariantBroken
    and StorageFailed.
    """
    trees = keys.of_ledger(b"p", state.number)
    if (found := disk.cursor(keys.end_of(trees)).seek(trees + start)) is None:
        return None
    key, row = found
    prefix, part = key[: keys.INDEX_PREFIX_SIZE_BYTES], key[keys.INDEX_PREFIX_SIZE_BYTES :]
    where = f"the tree of the index of block {keys.index_of(prefix)[2]}"
    try:
        if part == HEAD and not _has_root(disk, state, prefix, row):
            raise InvariantBroken(f"{where} is not the one that was sealed")
        if part.startswith(NODES) and not _is_intact(disk, prefix, row):
            raise InvariantBroken(f"{where} has a node that does not match its hash")
    except (TreeDamaged, msgspec.MsgspecError, ValueError, IndexError, OverflowError) as error:
        raise InvariantBroken(f"{where} has a row that is missing or unreadable") from error
    return key.removeprefix(trees) + b"\0"


def _has_root(disk: Disk, state: LedgerState, prefix: bytes, head_row: bytes) -> bool:
    head, roots = decode_head(head_row), state.roots_table
    if not head.is_published:
        return True
    expected = RootDocument(head.erased, root_of(disk.get(node_key(prefix, ""))).hex())
    return (
        roots is not None
        and root_document(disk, roots, b"%d" % keys.index_of(prefix)[2]) == expected.encode()
    )


def _is_intact(disk: Disk, prefix: bytes, row: bytes) -> bool:
    """Whether a stored tree node equals the node recomputed from its children or, for a leaf, entries."""
    node = node_of(row)
    if isinstance(node, Inner):
        inner = Inner(node.prefix, [b""] * 16)
        for path in node.paths:
            inner.link(path, node_of(disk.get(node_key(prefix, path))).summary())
        return inner == node
    return is_intact_bucket(node)


def is_intact_bucket(node: Bucket) -> bool:
    """Whether a leaf's entries are in order, and have the right hashes. Raises ValueError."""
    bucket = Bucket([], [], [])
    for key, amount, tag in zip(node.keys, node.amounts, node.tags, strict=True):
        bucket.change(key, (amount, tag))
    return bucket == node
