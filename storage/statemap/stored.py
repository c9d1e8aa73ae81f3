"""Read a stored state map as a whole: its tree at a start, and its checked parts for a scrub.

A start hashes the rows down to level 9, at most 262,144, and compares the root with the newest seal. A clean
stop saves those levels instead, because a store may have many large ledgers.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import sha256
from typing import Final

from stele.format.state_map import BITS_PER_LEVEL, BUCKET_HEAD_SIZE_BYTES, BUCKET_PREFIX, CHILDREN, EMPTY
from storage import keys
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.rows import Sealed
from storage.statemap import saved_tree
from storage.statemap.nodes import BUCKET, GROUP_SIZE_BYTES, LEVEL_MAX, damaged, hash_of, lay_out
from storage.statemap.tree import StateTree, level_of

POSITION_BITS: Final = 20
"""A position in a map is a prefix of key hashes with this many bits."""
POSITIONS_END: Final = 1 << POSITION_BITS


def load_tree(disk: Disk, name: str, number: int, sealed: Sealed | None) -> StateTree:
    """The tree of a ledger's map at its newest seal. Raises InvariantBroken.

    Unless a clean stop has saved the tree, this hashes the rows of its levels, at most 262,144.
    """
    tree = None if sealed is None else saved_tree.read(disk, number, sealed)
    if tree is not None:
        return tree
    tree = StateTree()
    try:
        tree.load(_upper_hashes(disk, number, tree.top))
    except IndexError as error:
        raise InvariantBroken(
            f"ledger {name!r}: a row of the state map is damaged; steled fsck names it"
        ) from error
    check_root(name, tree.root, sealed)
    return tree


def check_root(name: str, root: bytes, sealed: Sealed | None) -> None:
    """Raise InvariantBroken unless `root` is that of the ledger's newest seal."""
    if root != (EMPTY if sealed is None else sealed.state_root):
        by = (
            "nothing is sealed"
            if sealed is None
            else f"seal {sealed.seal_seq} says {sealed.state_root.hex()}"
        )
        raise InvariantBroken(
            f"ledger {name!r}: the state map's root is {root.hex()}, but {by}; steled fsck names the row"
        )


def _upper_hashes(disk: Disk, number: int, top: int) -> Iterator[tuple[int, bytes]]:
    """Yield (node, hash) for each row down to level `top`. Raises IndexError for a misplaced page."""
    first_page = 1 << BITS_PER_LEVEL * top
    for key, row in disk.walk(keys.state_node(number, 1), keys.state_node(number, 2 * first_page)):
        node = keys.node_of(key)
        if row[0] != BUCKET and node < first_page:
            raise IndexError("a page is above its level")
        yield node, sha256(row if row[0] == BUCKET else row[:GROUP_SIZE_BYTES]).digest()


def checked_part(disk: Disk, number: int, tree: StateTree, position: int) -> tuple[list[bytes], int]:
    """Read the subtree at a position from the disk, and check all its rows. Raises InvariantBroken.

    The subtree is that of the tree's leaf. Returns the buckets in the order of their keys, and the position
    after them.
    """
    node = tree.leaf_of((position << 32 - POSITION_BITS).to_bytes(4))
    stored = dict(_rows_under(disk, number, node))
    buckets = sorted((row for row in stored.values() if row.startswith(BUCKET_PREFIX)), key=rows_of)
    expected: dict[int, bytes | bytearray] = {}
    try:
        form = lay_out(node, b"".join(map(rows_of, buckets)), tree.top, expected)
    except IndexError:
        raise damaged(number, node) from None
    if hash_of(form) != tree.hash_of(node) or stored != expected:
        raise damaged(number, node)
    # The inner nodes above a subtree have no rows. Each is checked with its first subtree.
    above = node
    while above % CHILDREN == 0:
        above //= CHILDREN
        if disk.get(keys.state_node(number, above)) is not None:
            raise damaged(number, above)
    return buckets, (node + 1 << POSITION_BITS - BITS_PER_LEVEL * level_of(node)) - POSITIONS_END


def rows_of(bucket: bytes) -> bytes:
    return bucket[BUCKET_HEAD_SIZE_BYTES:]


def _rows_under(disk: Disk, number: int, node: int) -> Iterator[tuple[int, bytes]]:
    """Yield the rows of a node and of all nodes below it, by node."""
    prefix = keys.of_ledger(keys.STATE_NODES, number)
    last = disk.last(prefix, keys.end_of(prefix))
    levels = 0 if last is None else min(level_of(keys.node_of(last[0])), LEVEL_MAX) - level_of(node)
    for shift in range(0, BITS_PER_LEVEL * levels + 1, BITS_PER_LEVEL):
        for key, row in disk.scan(*keys.state_nodes(number, (node << shift, node + 1 << shift))):
            yield keys.node_of(key), row
