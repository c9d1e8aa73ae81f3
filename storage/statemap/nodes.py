"""How the nodes of a state map are stored as rows, and the cache of those rows.

Each bucket with rows is one row, in the form that is hashed. Each inner node at the lowest level of
`StateTree`, and at every second level below, is one row too, a *page*. A page has five groups: the hashed
form of its node, and that of each child, or zeros if the child is a bucket. If all four children are buckets,
the page ends after its first group. The inner nodes above the pages are not stored.

The rows thus depend only on the set of documents, and all replicas have the same bytes.

The rows have the column family `map`. `Engine` chooses the family by the kind of a key, so the other code
sees one ordered space of keys. The family uses the shared write-ahead log, because the sync mark compares
sequence numbers, and because a seal must be atomic. Each flush includes the family, since its unflushed rows
would keep a log with erased bytes.
"""

from __future__ import annotations

from collections.abc import Iterable, MutableMapping, Sequence
from hashlib import sha256
from itertools import islice
from typing import Final

from stele.format.limits import HASH_SIZE_BYTES
from stele.format.state_map import (
    BITS_PER_LEVEL,
    BUCKET_PREFIX,
    CHILDREN,
    EMPTY,
    INNER_PREFIX,
    KEY_HASH_BITS,
    bucket_head,
    is_bucket,
    split,
)
from storage.errors import InvariantBroken
from storage.statemap.tree import level_of

BUCKET: Final = BUCKET_PREFIX[0]
INNER: Final = INNER_PREFIX[0]
LEVEL_MAX: Final = KEY_HASH_BITS // BITS_PER_LEVEL
HEADS: Final = [bucket_head(BITS_PER_LEVEL * level) for level in range(LEVEL_MAX + 1)]
"""By level, the start of a bucket's row."""

GROUP_SIZE_BYTES: Final = len(INNER_PREFIX) + CHILDREN * HASH_SIZE_BYTES
PAGE_SIZE_BYTES: Final = (1 + CHILDREN) * GROUP_SIZE_BYTES
HASH_AT: Final = list(range(len(INNER_PREFIX), GROUP_SIZE_BYTES, HASH_SIZE_BYTES))
"""By child, the offset of its hash in a group."""
GROUP_AT: Final = list(range(GROUP_SIZE_BYTES, PAGE_SIZE_BYTES, GROUP_SIZE_BYTES))
"""By child, the offset of its group in a page."""
GRANDCHILD_AT: Final = [group + hashed for group in GROUP_AT for hashed in HASH_AT]

_OVERHEAD_SIZE_BYTES = 190
"""What Python adds to a cached row."""
_EVICTED_TOGETHER = 1_024


def lay_out(node: int, rows: bytes, top: int, stored: MutableMapping[int, bytes | bytearray]) -> bytes:
    """Put the buckets and pages of the subtree with these sorted rows into `stored`, by node.

    `top` is the level of the highest pages. Returns the hashed form of `node`, or b"" without rows. Raises
    IndexError if rows repeat a key.
    """
    level = level_of(node)
    if is_bucket(rows):
        if not rows:
            return b""
        stored[node] = bucket = HEADS[level] + rows
        return bucket
    parts = enumerate(split(rows, BITS_PER_LEVEL * level), CHILDREN * node)
    children = [lay_out(child, own, top, stored) for child, own in parts]
    group = INNER_PREFIX + b"".join(map(hash_of, children))
    if level >= top and (level - top) % 2 == 0:
        groups = [each if each.startswith(INNER_PREFIX) else bytes(GROUP_SIZE_BYTES) for each in children]
        stored[node] = group + b"".join(groups) if any(each[0] for each in groups) else group
    return group


def hash_of(form: bytes) -> bytes:
    """The hash of a node, given its hashed form."""
    return sha256(form).digest() if form else EMPTY


def is_page(row: bytes, hashed: bytes) -> bool:
    """Whether all hashes of a page lead to `hashed`. A lost group makes the read of that child fail."""
    if sha256(row[:GROUP_SIZE_BYTES]).digest() != hashed or row[0] != INNER:
        return False
    if len(row) != PAGE_SIZE_BYTES:
        return len(row) == GROUP_SIZE_BYTES
    for start, at in zip(GROUP_AT, HASH_AT, strict=True):
        if row[start] and not row.startswith(sha256(row[start : start + GROUP_SIZE_BYTES]).digest(), at):
            return False
    return True


def name_of(node: int) -> str:
    """A node's name in messages: its level, and its number in that level."""
    level = level_of(node)
    return f"state map node {level}/{node ^ 1 << BITS_PER_LEVEL * level}"


def damaged(number: int, node: int) -> InvariantBroken:
    return InvariantBroken(f"ledger {number}: {name_of(node)} is not the one that the newest seal commits to")


class NodeCache:
    """The most recently written rows of all state maps of a store, by their keys.

    A seal's rows are here before its batch is written, so that a second seal in that batch finds them.
    """

    def __init__(self, size_bytes_max: int) -> None:
        self.rows: dict[bytes, bytes] = {}
        self.size_bytes = 0
        self._size_bytes_max = size_bytes_max

    def update(self, keys: Sequence[bytes], rows: Sequence[bytes]) -> None:
        self.drop(keys)
        self.rows.update(zip(keys, rows, strict=True))
        self.size_bytes += _size_bytes(rows)

    def drop(self, keys: Iterable[bytes]) -> None:
        cached = self.rows
        self.size_bytes -= _size_bytes([cached.pop(key) for key in keys if key in cached])

    def evict(self) -> None:
        """Evict the oldest rows beyond the bound. Call only when the batches of all seals are written."""
        while self.size_bytes > self._size_bytes_max:
            self.drop(list(islice(self.rows, _EVICTED_TOGETHER)))


def _size_bytes(rows: Sequence[bytes]) -> int:
    return sum(map(len, rows)) + len(rows) * _OVERHEAD_SIZE_BYTES
