"""Saves a state map's Merkle tree on disk, from a clean stop to the next start.

Rebuilding a full tree takes two seconds. A saved tree belongs to one seal (a block that records the
map's root), and its row keys include the journal's length at that seal. The next start uses the tree only for
that seal, checks every hash up to the root, and then deletes the saved copy, which the next seal outdates.
"""

from __future__ import annotations

import struct

from storage import keys
from storage.database.disk import Disk, Rows
from storage.rows import Sealed
from storage.statemap.tree import StateTree


def save(disk: Disk, number: int, sealed: Sealed, tree: StateTree) -> None:
    """Saves the tree as of the newest seal of ledger `number`."""
    for level, place, page in tree.pages():
        batch = disk.batch()
        batch.put(keys.saved_tree_page(number, sealed.size, level, place), page)
        disk.write(batch)


def read(disk: Rows, number: int, sealed: Sealed) -> StateTree | None:
    """The tree as of this seal; None if it was not saved, not completely, or is damaged."""
    prefix = keys.saved_tree(number, sealed.size)
    tree = StateTree()
    try:
        tree.restore(
            sealed.state_root,
            ((*keys.page_of(key), page) for key, page in disk.scan(prefix, keys.end_of(prefix))),
        )
    except (IndexError, struct.error):
        return None
    return tree


def erase(disk: Disk) -> None:
    """Deletes all state map trees that were saved at shutdown, outdated ones included.

    With a tombstone for each page, every scan that ends before these rows would step over all of them.
    """
    bounds = keys.SAVED_TREES, keys.end_of(keys.SAVED_TREES)
    if disk.last(*bounds) is not None:
        batch = disk.batch()
        batch.delete_range(*bounds)
        disk.write(batch)
