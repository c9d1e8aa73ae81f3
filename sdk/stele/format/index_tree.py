"""The tree of a provable index: an ordered Merkle radix tree with counts and sums.

Its shape depends only on its entries (docs/reference/formats.md). A node is stored under its path: the prefix
of its parent and its own digit, in hex. No key may be a prefix of another one. Writers can choose keys that
make the tree 512 levels deep, so nothing here recurses.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping
from hashlib import sha256
from itertools import islice
from typing import NamedTuple

import msgspec

from stele.format.errors import FormatError
from stele.format.limits import TREE_BUCKET_ENTRIES_MAX

Read = Callable[[str], bytes | None]
"""Returns the row of the node at a path."""
Changes = Mapping[bytes, tuple[int, bytes] | None]
"""By index key: (the value to sum, a hash that ties the entry to its revision), or None to remove it."""

_BUILT_AT_ONCE = 4_096
_DIGITS = "0123456789abcdef"
_PLACES = {digit: place for place, digit in enumerate(_DIGITS)}
_slot = struct.Struct(">BQ32s32s").pack
_totals_in_slot = struct.Struct(">xQ32s").unpack_from


class TreeDamaged(FormatError):
    """A stored node is missing or unreadable. The message omits its path, which reveals indexed values."""


class Summary(NamedTuple):
    """The entry count, sum and hash of a subtree, as stored in its parent node."""

    entries: int
    sum: int
    hash: bytes

    def encode(self) -> bytes:
        return self.entries.to_bytes(8) + self.sum.to_bytes(32, signed=True) + self.hash


class Bucket(msgspec.Struct, array_like=True, tag=0, gc=False):
    """A leaf node of the index tree, with its entries in parallel lists, sorted by key.

    `tags` are hashes that tie entries to revisions. Each of `items` is a 32-byte amount + hash(tag, key).
    """

    keys: list[bytes]
    tags: list[bytes]
    items: list[bytes]

    @property
    def amounts(self) -> list[int]:
        return [int.from_bytes(each[:32], signed=True) for each in self.items]

    @property
    def hashes(self) -> list[bytes]:
        return [each[32:] for each in self.items]

    def digest(self) -> bytes:
        return sha256(b"\x07" + b"".join(self.items)).digest()

    def summary(self) -> Summary:
        return Summary(len(self.keys), sum(self.amounts), self.digest())

    def within(self, low: bytes, high: bytes) -> slice:
        """The places of the entries with low <= key < high; an empty `high` means no bound."""
        return slice(bisect_left(self.keys, low), bisect_left(self.keys, high) if high else len(self.keys))

    def part(self, start: int, end: int) -> Bucket:
        return Bucket(self.keys[start:end], self.tags[start:end], self.items[start:end])

    def change(self, key: bytes, entry: tuple[int, bytes] | None) -> int:
        """Set an entry, or remove it if None. Return the change in the sum of this leaf's values."""
        at, removed = bisect_left(self.keys, key), 0
        if at < len(self.keys) and self.keys[at] == key:
            removed = int.from_bytes(self.items[at][:32], signed=True)
            del self.keys[at], self.tags[at], self.items[at]
        if entry is None:
            return -removed
        amount, tag = entry
        self.keys.insert(at, key)
        self.tags.insert(at, tag)
        self.items.insert(at, amount.to_bytes(32, signed=True) + sha256(b"\x06" + tag + key).digest())
        return amount - removed


class Inner(msgspec.Struct, array_like=True, tag=1, gc=False):
    """A branch for keys under `prefix`. Each of 16 `slots` is empty or a child's digit, count, sum, hash."""

    prefix: str
    slots: list[bytes]

    @property
    def children(self) -> dict[str, Summary]:
        """The count, sum and hash of each child, by the child's hex digit, in order."""
        return {
            _DIGITS[each[0]]: Summary(
                int.from_bytes(each[1:9]), int.from_bytes(each[9:41], signed=True), each[41:]
            )
            for each in self.slots
            if each
        }

    @property
    def paths(self) -> list[str]:
        return [self.prefix + _DIGITS[each[0]] for each in self.slots if each]

    def summary(self) -> Summary:
        entries = total = 0
        for each in filter(None, self.slots):
            entries += int.from_bytes(each[1:9])
            total += int.from_bytes(each[9:41], signed=True)
        return Summary(entries, total, self.digest())

    def digest(self) -> bytes:
        head = b"\x08" + len(self.prefix).to_bytes(2) + self.prefix.encode()
        return sha256(head + b"".join(self.slots)).digest()

    def link(self, path: str, child: Summary) -> None:
        self.set_slot(_PLACES[path[-1]], *child)

    def set_slot(self, digit: int, entries: int, total: int, digest: bytes) -> None:
        self.slots[digit] = _slot(digit, entries, total.to_bytes(32, signed=True), digest) if entries else b""


Node = Bucket | Inner

_encode = msgspec.msgpack.Encoder().encode
_decode: Callable[[bytes], Node] = msgspec.msgpack.Decoder(Node).decode


def tag_of(salt: bytes, leaf_hash: bytes, created_seq: int) -> bytes:
    """Hash that ties an index entry to its revision. Salted, so that values cannot be guessed from it."""
    return sha256(b"\x05" + salt + leaf_hash + created_seq.to_bytes(8)).digest()


def node_of(row: bytes | None) -> Node:
    """Decode a node that must exist. Raises TreeDamaged."""
    try:
        return _decode(row or b"")
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise TreeDamaged("a node of a provable index is missing or unreadable") from error


def root_of(top: bytes | None) -> bytes:
    """Compute a tree's root hash from its encoded top node, which is None for an empty tree."""
    return sha256(b"\x09" + (b"" if top is None else node_of(top).summary().encode())).digest()


class _Visit(msgspec.Struct, gc=False):
    """A tree node during an update, with the current count and sum of its entries.

    `linked_entries` and `linked_sum` are the values that its parent still records.
    """

    path: str
    node: Node
    entries: int
    sum: int
    linked_entries: int = 0
    linked_sum: int = 0


class IndexTree:
    """A stored tree, with changes in memory. Methods raise TreeDamaged."""

    def __init__(self, read: Read) -> None:
        self._stored = read
        self._changed: dict[str, bytes | None] = {}

    def read(self, path: str) -> bytes | None:
        return self._changed[path] if path in self._changed else self._stored(path)

    @property
    def root(self) -> bytes:
        return root_of(self.read(""))

    def take_changed(self) -> dict[str, bytes | None]:
        """Return and clear the changed nodes, by path, for the caller to store. None means delete."""
        changed, self._changed = self._changed, {}
        return changed

    def total(self, low: bytes, high: bytes) -> tuple[int, int]:
        """Count and sum of the entries with low <= key < high; an empty `high` means no bound."""
        bounds, entries, total = _Bounds(low.hex(), high.hex()), 0, 0
        for _, node in opened(self.read, low, high):
            if isinstance(node, Bucket):
                amounts = node.amounts[node.within(low, high)]
                entries, total = entries + len(amounts), total + sum(amounts)
                continue
            for digit, child in node.children.items():
                if bounds.enclose(node.prefix + digit):
                    entries, total = entries + child.entries, total + child.sum
        return entries, total

    def update(self, changes: Changes) -> None:
        """Apply `changes`, hashing each affected node once. Counts and sums are updated incrementally."""
        if not changes:
            return
        top = self.read("")
        node = Bucket([], [], []) if top is None else node_of(top)
        visit = _Visit("", node, *node.summary()[:2])
        above: list[tuple[_Visit, Inner]] = []
        for key in sorted(changes):
            digits = key.hex()
            while not digits.startswith(visit.path):
                visit = self._leave(visit, *above.pop())
            while isinstance(node := visit.node, Inner):
                if not digits.startswith(node.prefix):
                    node = self._widen(visit, node.prefix, digits)
                above.append((visit, node))
                visit = self._enter(node, digits[: len(node.prefix) + 1])
            visit.sum += node.change(key, changes[key])
            visit.entries = len(node.keys)
        while above:
            visit = self._leave(visit, *above.pop())
        self._store("", visit.node, visit.entries)

    def _enter(self, parent: Inner, path: str) -> _Visit:
        if not (slot := parent.slots[_PLACES[path[-1]]]):
            return _Visit(path, Bucket([], [], []), 0, 0)
        entries, total = _totals_in_slot(slot)
        total = int.from_bytes(total, signed=True)
        return _Visit(path, node_of(self.read(path)), entries, total, entries, total)

    def _leave(self, visit: _Visit, above: _Visit, parent: Inner) -> _Visit:
        """Store an updated node, and update its parent's slot, count and sum.

        `visit` and `above` hold the traversal state of the node and of `parent`. Returns `above`.
        """
        path, entries = visit.path, visit.entries
        parent.set_slot(_PLACES[path[-1]], entries, visit.sum, self._store(path, visit.node, entries))
        above.entries += entries - visit.linked_entries
        above.sum += visit.sum - visit.linked_sum
        return above

    def _widen(self, visit: _Visit, prefix: str, digits: str) -> Inner:
        """Replace an inner node by a new parent of it, for a key that lacks its prefix."""
        parent = Inner(_common(min(digits, prefix), max(digits, prefix)), [b""] * 16)
        path = prefix[: len(parent.prefix) + 1]
        parent.link(path, Summary(visit.entries, visit.sum, self._store(path, visit.node, visit.entries)))
        visit.node = parent
        return parent

    def _store(self, path: str, node: Node, entries: int) -> bytes:
        """Store a node, and return its hash.

        A bucket with too many entries is split. An inner node with a single child or few entries is replaced
        by its children.
        """
        if isinstance(node, Bucket):
            if entries > TREE_BUCKET_ENTRIES_MAX:
                node = self._split(node)
        elif entries <= TREE_BUCKET_ENTRIES_MAX or node.slots.count(b"") == len(node.slots) - 1:
            children = [node_of(self.read(each)) for each in node.paths]
            self._changed.update(dict.fromkeys(node.paths))
            node = children[0] if len(children) == 1 else _merged(children)
        self._changed[path] = _encode(node) if entries else None
        return node.digest()

    def _split(self, bucket: Bucket) -> Inner:
        """Split an overfull leaf into a subtree. Store all its nodes but the root, and return the root."""
        top = _inner_over(bucket)
        full, below = [(top, bucket)], list[tuple[Inner, str, Node]]()
        while full:
            parent, bucket = full.pop()
            for path, start, end in _branches(parent.prefix, bucket.keys):
                part = bucket.part(start, end)
                if end - start > TREE_BUCKET_ENTRIES_MAX:
                    full.append((inner := _inner_over(part), part))
                    below.append((parent, path, inner))
                else:
                    below.append((parent, path, part))
        for parent, path, node in reversed(below):
            self._changed[path] = _encode(node)
            parent.link(path, node.summary())
        return top


def _common(first: str, last: str) -> str:
    """The longest common prefix of two strings. Requires `first <= last`."""
    return next((first[:at] for at, digit in enumerate(first) if digit != last[at]), first)


def _branches(prefix: str, keys: list[bytes]) -> Iterator[tuple[str, int, int]]:
    """Group sorted keys by the hex digit after `prefix`. Yield (prefix + digit, start index, end index)."""
    start = 0
    while start < len(keys):
        path = keys[start].hex()[: len(prefix) + 1]
        end = bisect_left(keys, path + "g", start + 1, key=bytes.hex)
        yield path, start, end
        start = end


def _inner_over(bucket: Bucket) -> Inner:
    """An inner node for the entries of a bucket, yet without children."""
    return Inner(_common(bucket.keys[0].hex(), bucket.keys[-1].hex()), [b""] * 16)


def _merged(children: list[Node]) -> Bucket:
    merged = Bucket([], [], [])
    for each in children:
        if not isinstance(each, Bucket):
            raise TreeDamaged("an inner node of a provable index has too few entries")
        merged.keys += each.keys
        merged.tags += each.tags
        merged.items += each.items
    return merged


def cuts(bound: str, path: str) -> bool:
    """Whether keys with the hex prefix `path` can lie on both sides of `bound`, a range's end in hex."""
    return len(bound) > len(path) and bound.startswith(path)


class _Bounds(NamedTuple):
    low: str
    high: str

    def cut(self, path: str) -> bool:
        return cuts(self.low, path) or cuts(self.high, path)

    def enclose(self, path: str) -> bool:
        return self.low <= path and (not self.high or path < self.high) and not self.cut(path)


def opened(
    read: Read, low: bytes, high: bytes, *, rows: bool = False, descending: bool = False
) -> Iterator[tuple[str, Node]]:
    """Yield (path, node) for the nodes that prove a range, in pre-order. Raises TreeDamaged.

    These are the nodes whose key span straddles `low` or `high` and, with `rows`, all nodes in between.
    """
    bounds = _Bounds(low.hex(), high.hex())
    paths = [] if read("") is None else [""]
    while paths:
        node = node_of(read(path := paths.pop()))
        yield path, node
        if isinstance(node, Inner):
            below = [each for each in node.paths if bounds.cut(each) or (rows and bounds.enclose(each))]
            paths += below if descending else reversed(below)


def built(entries: Iterable[tuple[bytes, int, bytes]]) -> Iterator[tuple[str, bytes]]:
    """Build a tree from sorted (key, value to sum, `tag_of` hash). Yield (path, encoded node), root last.

    Only the nodes above the greatest key so far can still change, so only they stay in memory.
    """
    edge: dict[str, bytes | None] = {}
    tree, left = IndexTree(edge.get), iter(entries)
    while some := list(islice(left, _BUILT_AT_ONCE)):
        tree.update({key: (amount, tag) for key, amount, tag in some})
        edge.update(tree.take_changed())
        greatest = some[-1][0].hex()
        for path in [each for each in edge if not greatest.startswith(each)]:
            if row := edge.pop(path):
                yield path, row
    yield from [(path, row) for path, row in sorted(edge.items(), reverse=True) if row]
