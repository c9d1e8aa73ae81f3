"""The upper levels of a state map, in memory, as of its newest seal.

A node has a level (half its depth) and a number in that level; its id `4 ** level | number` has both. The
children of node n are 4n to 4n + 3, so one array holds all hashes, and siblings lie side by side. The array
is an anonymous mapping, which takes memory only where it was written. So the tree of a small ledger is small,
and a full tree takes 11 MB, however many keys there are. A *leaf* of this tree is a bucket, or a page.
"""

from __future__ import annotations

import hashlib
import mmap
import struct
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Final

from stele.format.limits import HASH_SIZE_BYTES
from stele.format.state_map import BITS_PER_LEVEL, CHILDREN, EMPTY, INNER_PREFIX
from storage import limits

NODES: Final = [1 << BITS_PER_LEVEL * level for level in range(limits.STATE_TOP_LEVEL + 1)]
"""The id of the first node of each level."""

_ROOT = NODES[0]
_CHILDREN_SIZE_BYTES = CHILDREN * HASH_SIZE_BYTES
_PAGE_GROUPS = 64
"""The number of inner nodes whose children's hashes are stored in one page when the tree is saved."""
_NO_CHILDREN = INNER_PREFIX + EMPTY * CHILDREN

_first_u32 = struct.Struct(">I").unpack_from
_sha256 = hashlib.sha256


def level_of(node: int) -> int:
    return (node.bit_length() - 1) // BITS_PER_LEVEL


class StateTree:
    """The hashes of a state map's Merkle tree, by node. Unset nodes are empty."""

    def __init__(self) -> None:
        self.top = limits.STATE_TOP_LEVEL
        """The level at which this tree ends, and the pages begin."""
        self._level = 0  # The lowest level so far.
        self._inner = bytearray(1)  # By node above that level: whether it is an inner node.
        self._hashes = _array_for(self._level)

    @property
    def root(self) -> bytes:
        return self.hash_of(_ROOT)

    def hash_of(self, node: int) -> bytes:
        start = node * HASH_SIZE_BYTES
        return self._hashes[start : start + HASH_SIZE_BYTES]

    def _set(self, node: int, hashes: bytes) -> None:
        """Sets the hashes of consecutive nodes, from `node` on."""
        start = node * HASH_SIZE_BYTES
        self._hashes[start : start + len(hashes)] = hashes

    def _group(self, node: int) -> bytes:
        start = node * _CHILDREN_SIZE_BYTES
        return INNER_PREFIX + self._hashes[start : start + _CHILDREN_SIZE_BYTES]

    def set_inner(self, node: int) -> None:
        """Makes a bucket with too many rows an inner node. Its parent is one already."""
        if node >= NODES[self.top]:
            raise IndexError(f"nodes of level {self.top} do not split in memory")
        if node >= len(self._inner):
            self._hashes = self._copied_hashes(self._level + 1)
            self._inner += bytes(2 * NODES[self._level] - len(self._inner))
            self._level += 1
        self._inner[node] = 1

    def copy(self) -> StateTree:
        other = StateTree()
        other._level = self._level
        other._inner, other._hashes = self._inner.copy(), self._copied_hashes(self._level)
        return other

    def _copied_hashes(self, level: int) -> mmap.mmap:
        """Copy all node hashes to a new mmap with room down to `level`. Unused parts still take no memory."""
        copied = _array_for(level)
        copied[HASH_SIZE_BYTES : 2 * HASH_SIZE_BYTES] = self.root
        for parents in self._parents_of_pages():
            page = slice(parents.start * _CHILDREN_SIZE_BYTES, parents.stop * _CHILDREN_SIZE_BYTES)
            copied[page] = self._hashes[page]
        return copied

    def _parents_of_pages(self) -> Iterator[range]:
        """Yield aligned ranges of up to `_PAGE_GROUPS` node ids that cover all inner nodes, the root last."""
        end = len(self._inner)
        while (node := self._inner.rfind(1, 0, end)) > 0:
            width = min(_PAGE_GROUPS, NODES[level_of(node)])
            end = node - node % width
            yield range(end, end + width)

    def seal(self, changes: dict[int, bytes]) -> None:
        """Sets the hashes of these leaves, and hashes each node above them once."""
        hashes = self._hashes
        for node, hashed in changes.items():
            start = node * HASH_SIZE_BYTES
            hashes[start : start + HASH_SIZE_BYTES] = hashed
        waiting = sorted(changes)
        parents: set[int] = set()
        for first in NODES[self._level : 0 : -1]:
            start = bisect_left(waiting, first)
            parents = {node >> BITS_PER_LEVEL for node in (*parents, *waiting[start:])}
            del waiting[start:]
            self._hash_inner(parents)

    def _hash_inner(self, nodes: Iterable[int]) -> None:
        # A seal spends most of its time here, so the loop calls neither `_group` nor `_set`.
        hashes = self._hashes
        for node in nodes:
            start, below = node * HASH_SIZE_BYTES, node * _CHILDREN_SIZE_BYTES
            group = INNER_PREFIX + hashes[below : below + _CHILDREN_SIZE_BYTES]
            hashes[start : start + HASH_SIZE_BYTES] = _sha256(group).digest()

    def load(self, leaves: Iterable[tuple[int, bytes]]) -> None:
        """Fill an empty tree with its leaves as (node, hash), in the order of their ids.

        Raises IndexError if an id is invalid, or a leaf lies within another leaf.
        """
        for node, hashed in leaves:
            if not node.bit_length() & 1:
                raise IndexError(f"{node} is not the id of a node")
            self._make_room(node)
            self._set(node, hashed)
        for parents in self._parents_of_pages():
            self._hash_inner([node for node in parents if self._inner[node]])

    def _make_room(self, node: int) -> None:
        """Mark a node's ancestors as inner nodes during `load`. Raises IndexError if one is a leaf."""
        parent = node >> BITS_PER_LEVEL
        if parent and not (parent < len(self._inner) and self._inner[parent]):
            self._make_room(parent)
            if self.hash_of(parent) != EMPTY:
                raise IndexError("a leaf overlaps another")
            self.set_inner(parent)

    def pages(self) -> Iterator[tuple[int, int, bytes]]:
        """Serialize the tree for `restore`: yield (level, page number, hashes), with the top page last."""
        for parents in self._parents_of_pages():
            above = level_of(parents.start)
            page = b"".join(map(self._group, parents)) + _NO_CHILDREN * (_PAGE_GROUPS - len(parents))
            yield above + 1, (parents.start - NODES[above]) // _PAGE_GROUPS, page

    def restore(self, root: bytes, pages: Iterable[tuple[int, int, bytes]]) -> None:
        """Fill an empty tree with the `pages` of another one, those of upper levels first.

        Raises IndexError if there are none, or if a hash does not lead to `root`.
        """
        self._set(_ROOT, root)
        size_bytes = len(_NO_CHILDREN)
        starts = range(0, _PAGE_GROUPS * size_bytes, size_bytes)
        for level, number, page in pages:
            for parent, start in enumerate(starts, NODES[level - 1] + number * _PAGE_GROUPS):
                group = page[start : start + size_bytes]
                if group == _NO_CHILDREN:
                    continue
                if _sha256(group).digest() != self.hash_of(parent):
                    raise IndexError(f"page {number} of level {level} is not one of this tree")
                self.set_inner(parent)
                self._set(parent * CHILDREN, group[len(INNER_PREFIX) :])
        if not self._level:
            raise IndexError("there are no pages")

    def leaves_of(self, key_hashes: Iterable[bytes]) -> list[int]:
        """Find the leaf for each key hash. Also accepts rows that begin with a key hash."""
        inner, lowest, shift = self._inner, NODES[self._level], 32 - BITS_PER_LEVEL * self._level
        found = []
        for (prefix,) in map(_first_u32, key_hashes):
            # Nearly all leaves are at the two lowest levels, so the search goes upwards.
            node = lowest | prefix >> shift
            while not inner[node >> BITS_PER_LEVEL] and node != _ROOT:
                node >>= BITS_PER_LEVEL
            found.append(node)
        return found

    def leaf_of(self, key_hash: bytes) -> int:
        return self.leaves_of([key_hash])[0]

    def siblings(self, node: int) -> list[bytes]:
        """Three hashes a level, from `node` up: the other children of each node above it."""
        found: list[bytes] = []
        while node != _ROOT:
            first = node - node % CHILDREN
            found += [self.hash_of(each) for each in range(first, first + CHILDREN) if each != node]
            node >>= BITS_PER_LEVEL
        return found


def _array_for(level: int) -> mmap.mmap:
    """An array of empty hashes for all nodes down to `level`."""
    return mmap.mmap(-1, 2 * NODES[level] * HASH_SIZE_BYTES, flags=mmap.MAP_PRIVATE)
