"""The upper nodes of a state map, depths 0 to 20, in memory, as of its newest seal.

A node has a level (half its depth) and a number in that level; `NODES[level] | number` has both in one
integer, and names buckets. The hashes of four siblings lie side by side after an 03, as their parent hashes
them, so that a node costs one slice and one hash. 64 such groups make a page, which is allocated when one of
its nodes is set. So the tree of a small ledger is small; with rows under all 2^20 nodes at depth 20 it takes
45 MB, however many keys there are.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from typing import Final

from stele.format.limits import HASH_SIZE_BYTES
from stele.format.state_map import BITS_PER_LEVEL, CHILDREN, EMPTY, INNER_PREFIX

LEVEL_MAX: Final = 10

NUMBERS_END: Final = 1 << BITS_PER_LEVEL * LEVEL_MAX
"""The number of node positions at depth 20, the tree's bottom level in memory: 2^20.

A key's position, its "number of depth 20", is the first 20 bits of its hash.
"""

SHIFTS: Final = [BITS_PER_LEVEL * (LEVEL_MAX - level) for level in range(LEVEL_MAX + 1)]
"""`number >> SHIFTS[level]` is the ancestor at `level` of a node at depth 20."""

NODES: Final = [1 << BITS_PER_LEVEL * level for level in range(LEVEL_MAX + 1)]
"""A marker bit for each level: `NODES[level] | number` is a node's unique id.

So nodes of all levels fit in one dictionary. A node's first position at depth 20 would be a poor key:
multiples of 4, 16 or 64 collide in the hash table.
"""

_PAGE_GROUPS = 64
_PAGE_NODES = CHILDREN * _PAGE_GROUPS
_GROUP_SIZE_BYTES = len(INNER_PREFIX) + CHILDREN * HASH_SIZE_BYTES
_NO_CHILDREN = INNER_PREFIX + EMPTY * CHILDREN
_UNTOUCHED = _NO_CHILDREN * _PAGE_GROUPS


def _node(place: int) -> slice:
    group, child = divmod(place, CHILDREN)
    start = group * _GROUP_SIZE_BYTES + len(INNER_PREFIX) + child * HASH_SIZE_BYTES
    return slice(start, start + HASH_SIZE_BYTES)


# Computed once: making a slice costs as much as a third of a hash.
_GROUPS = [slice(n * _GROUP_SIZE_BYTES, (n + 1) * _GROUP_SIZE_BYTES) for n in range(_PAGE_GROUPS)]
_NODES = [_node(n) for n in range(_PAGE_NODES)]

_NONE_INNER = bytes(1 << BITS_PER_LEVEL * LEVEL_MAX)
_sha256 = hashlib.sha256

Changes = list[dict[int, bytes]]
"""By level: the number of a node that changed, and its hash."""


def no_changes() -> Changes:
    return [{} for _ in range(LEVEL_MAX + 1)]


def level_of(node: int) -> int:
    return (node.bit_length() - 1) // BITS_PER_LEVEL


def first_of(node: int) -> int:
    """The first 20-bit prefix of the key hashes under a node."""
    return node << SHIFTS[level_of(node)] ^ NUMBERS_END


def end_of(node: int) -> int:
    """The exclusive end of the 20-bit prefixes of the key hashes under a node."""
    return first_of(node) + (1 << SHIFTS[level_of(node)])


class StateTree:
    """The hashes of a state map's Merkle tree, by level and number. Unset nodes are empty.

    `inner[level][number]` is true of an inner node. The last level in `inner` has no inner nodes yet.
    """

    def __init__(self) -> None:
        self.root = EMPTY
        self.inner: list[bytearray | bytes] = [bytearray(1)]
        self.buckets = 1
        """How many nodes are buckets, empty ones too."""
        self._pages: list[dict[int, bytearray]] = [{} for _ in range(LEVEL_MAX + 1)]

    def set_inner(self, level: int, number: int) -> None:
        """Makes a bucket with too many rows an inner node. Its parent is one already."""
        if level + 1 == len(self.inner):
            size = 1 << BITS_PER_LEVEL * (level + 1)
            self.inner.append(_NONE_INNER if level + 1 == LEVEL_MAX else bytearray(size))
        flags = self.inner[level]
        if not isinstance(flags, bytearray):
            raise IndexError(f"nodes of level {level} do not split in memory")
        flags[number] = 1
        self.buckets += CHILDREN - 1

    def seal(self, changes: Changes) -> None:
        """Set these nodes, and hash each node above them once."""
        sha256 = _sha256
        for level in range(LEVEL_MAX, 0, -1):
            pages, above = self._pages[level], changes[level - 1]
            parents: dict[int, bytearray] = {}
            for number, hashed in changes[level].items():
                page = pages.get(number >> 8)
                if page is None:
                    page = pages[number >> 8] = bytearray(_UNTOUCHED)
                page[_NODES[number & 255]] = hashed
                parents[number >> 2] = page
            for number, page in parents.items():
                above[number] = sha256(page[_GROUPS[number & 63]]).digest()
        self.root = changes[0].get(0, self.root)

    def load(self, buckets: Iterable[tuple[int, int, bytes]]) -> None:
        """Fill an empty tree with its buckets, in order, as (level, number, hash).

        Raises IndexError for a bucket that no tree can have, or that lies in another one.
        """
        for level, number, hashed in buckets:
            self._make_room(level, number)
            self._set(level, number, hashed)
        for level in range(len(self.inner) - 2, -1, -1):
            flags = self.inner[level]
            number = flags.find(1)
            while number >= 0:
                page = self._pages[level + 1][number // _PAGE_GROUPS]
                self._set(level, number, _sha256(page[_GROUPS[number % _PAGE_GROUPS]]).digest())
                number = flags.find(1, number + 1)

    def pages(self) -> Iterator[tuple[int, int, bytes]]:
        """All pages for `restore`, as (level, number, hashes); that of the root's children comes last."""
        for level in range(LEVEL_MAX, 0, -1):
            for number, page in self._pages[level].items():
                yield level, number, bytes(page)

    def restore(self, root: bytes, pages: Iterable[tuple[int, int, bytes]]) -> None:
        """Fill an empty tree with the `pages` of another one, those of upper levels first.

        Raises IndexError if there are none, or if a hash does not lead to `root`.
        """
        self.root = root
        for level, number, page in pages:
            self._pages[level][number] = bytearray(page)
            for parent, group in enumerate(_GROUPS, number * _PAGE_GROUPS):
                children = page[group]
                if children == _NO_CHILDREN:
                    continue
                if _sha256(children).digest() != self.node(level - 1, parent):
                    raise IndexError(f"page {number} of level {level} is not one of this tree")
                self.set_inner(level - 1, parent)
        if self.buckets == 1:
            raise IndexError("there are no pages")

    def _make_room(self, level: int, number: int) -> None:
        """Make the nodes above this one inner nodes. So far, only buckets have hashes."""
        if level and not (level < len(self.inner) and self.inner[level - 1][number >> BITS_PER_LEVEL]):
            level, number = level - 1, number >> BITS_PER_LEVEL
            self._make_room(level, number)
            if self.node(level, number) != EMPTY:
                raise IndexError("a bucket overlaps another")
            self.set_inner(level, number)

    def _set(self, level: int, number: int, hashed: bytes) -> None:
        if level == 0:
            self.root = hashed
            return
        page = self._pages[level].get(number >> 8)
        if page is None:
            page = self._pages[level][number >> 8] = bytearray(_UNTOUCHED)
        page[_NODES[number & 255]] = hashed

    def node(self, level: int, number: int) -> bytes:
        """The hash of a node."""
        if level == 0:
            return self.root
        page = self._pages[level].get(number // _PAGE_NODES)
        return EMPTY if page is None else bytes(page[_NODES[number % _PAGE_NODES]])

    def hash_of(self, node: int) -> bytes:
        """The hash of a node, given its id `NODES[level] | number`."""
        level = level_of(node)
        return self.node(level, node ^ NODES[level])

    def bucket_over(self, number: int) -> int:
        """The node id of the bucket for key hashes whose first 20 bits are `number`."""
        inner, level = self.inner, 0
        while inner[level][number >> SHIFTS[level]]:
            level += 1
        return NODES[level] | number >> SHIFTS[level]

    def bucket_of(self, key_hash: bytes) -> int:
        """The node that is the bucket of a key."""
        return self.bucket_over(int.from_bytes(key_hash[:4], "big") >> 32 - BITS_PER_LEVEL * LEVEL_MAX)

    def siblings(self, level: int, number: int) -> list[bytes]:
        """Three hashes a level, from `level` up: the other children of each node above this one."""
        found: list[bytes] = []
        for each in range(level, 0, -1):
            page: bytes | bytearray = self._pages[each].get(number // _PAGE_NODES) or _UNTOUCHED
            place = number % _PAGE_NODES
            first = place - place % CHILDREN
            found += [bytes(page[_NODES[n]]) for n in range(first, first + CHILDREN) if n != place]
            number //= CHILDREN
        return found
