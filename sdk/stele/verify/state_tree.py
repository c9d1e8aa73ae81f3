"""The Merkle tree of a replayed state map, which takes the changes of many seals in one descent.

A *change* is a key's new row, followed by its *step*, which orders the changes in time. Each node returns a
*timeline*: its hash after each step that changes it. So the root of every seal is computed, and yet each page
is written only once.

Changes that exceed the memory wait in *batches*. A batch has a page for each of the 256 *runs*, by the first
byte of the key hash. The descent then completes one subtree after the other, with its run from all batches.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from hashlib import sha256
from itertools import groupby
from typing import Final, TypeAlias

import msgspec

from stele.verify.limits import BUCKET_ROWS_MAX
from stele.verify.state_rows import EMPTY, HASH_SIZE_BYTES, ROW_SIZE_BYTES, bucket_hash
from stele.verify.store import StateDamaged, Store

NO_VERSION: Final = b"\xff" * 16
"""A change may end with the version and block of the row that it must replace, or with this for a new key."""

_BATCH_NUMBER_SIZE_BYTES: Final = 4
_STEP_END: Final = ROW_SIZE_BYTES + _BATCH_NUMBER_SIZE_BYTES + 2
_VERSION_END: Final = HASH_SIZE_BYTES + len(NO_VERSION)
_RUN_DEPTH: Final = 8

Timeline: TypeAlias = dict[bytes, bytes]
"""A node's hashes by ascending step."""

_Subtree: TypeAlias = bytes | int
"""A tree node: a leaf's sorted rows (bytes), or the number of the `Store` page with an inner node (int)."""
_Node: TypeAlias = tuple[list[bytes], list[_Subtree]]

_encode = msgspec.msgpack.Encoder().encode
_decode_node = msgspec.msgpack.Decoder(_Node).decode
_decode_top = msgspec.msgpack.Decoder(tuple[bytes, _Subtree]).decode
_decode_changes = msgspec.msgpack.Decoder(list[bytes]).decode
_decode_timeline = msgspec.msgpack.Decoder(list[tuple[bytes, bytes]]).decode


def step_of(batch: int, number: int) -> bytes:
    """The step with this `number` in a batch, which has at most 65,536."""
    return batch.to_bytes(_BATCH_NUMBER_SIZE_BYTES) + number.to_bytes(2)


def split_rows(rows: bytes) -> list[bytes]:
    return [rows[start : start + ROW_SIZE_BYTES] for start in range(0, len(rows), ROW_SIZE_BYTES)]


def last_of(timeline: Timeline, before: bytes) -> bytes:
    """A node's hash after a timeline, given its hash `before` it."""
    return next(reversed(timeline.values()), before)


class Batches:
    """Changes that wait in the pages of a store."""

    def __init__(self, store: Store, loaded_max: int) -> None:
        """A descent loads about `loaded_max` changes at a time."""
        self.store, self._loaded_max = store, loaded_max
        self.pages: list[array[int]] = []
        """By batch and run, the page with its changes, and later that with their timeline."""

    def add(self, changes: list[bytes]) -> None:
        runs: list[list[bytes]] = [[] for _ in range(1 << _RUN_DEPTH)]
        for change in changes:
            runs[change[0]].append(change)
        self.pages.append(array("I", map(self.store.add, map(_encode, runs))))

    def changes_of(self, run: int) -> Iterator[list[bytes]]:
        """Yield a run's changes, in parts that consist of whole batches."""
        changes: list[bytes] = []
        for pages in self.pages:
            changes += _decode_changes(self.store.read(pages[run]))
            if len(changes) >= self._loaded_max:
                yield changes
                changes = []
        if changes:
            yield changes

    def replace(self, run: int, timeline: Timeline) -> None:
        """Replace a part of a run with its timeline."""
        for batch, part in groupby(timeline.items(), lambda each: each[0][:_BATCH_NUMBER_SIZE_BYTES]):
            self.pages[int.from_bytes(batch)][run] = self.store.add(_encode([*part]))

    def timelines_of(self, batch: int) -> Iterator[Timeline]:
        return (dict(_decode_timeline(self.store.read(each))) for each in self.pages[batch])


class ReplayedMap:
    """A state map in the pages of a store. Methods raise StateDamaged."""

    def __init__(self, store: Store) -> None:
        self._store = store
        pages = store.extents["state"].pages
        self.is_resumed = bool(pages)
        """Whether the tree comes from a saved verification. If so, nodes are checked before each update."""
        if not pages:
            pages.append(store.add(_encode((EMPTY, b""))))
        self._top_page = pages[0]

    @property
    def root(self) -> bytes:
        return self._top()[0]

    @property
    def takes_batches(self) -> bool:
        """Whether each run has a subtree of its own, which needs some thousand keys."""
        return self._is_divided(self._top()[1], 0)

    def row(self, place: bytes, *, is_checked: bool) -> bytes | None:
        """The row with this key hash. `is_checked` demands that the nodes above it lead to the root."""
        (hashed, tree), depth = self._top(), 0
        while isinstance(tree, int):
            hashes, children = self._node(hashed, tree, is_checked)
            at = place[depth >> 3] >> (6 - depth % 8) & 3
            hashed, tree, depth = hashes[at], children[at], depth + 2
        return _bucket(hashed, tree, depth, is_checked).get(place)

    def parts(self, depth_max: int) -> Iterator[tuple[int, bytes]]:
        """Yield (path, sorted rows) of each subtree at `depth_max` and each bucket above, unless it is empty.

        A path is a 1, followed by the bits that lead to the node.
        """
        return self._parts(self._top()[1], 1, depth_max)

    def insert(self, changes: list[bytes]) -> Timeline:
        """Insert changes that are in the order of their steps. Returns the timeline of the root."""
        if not changes:
            return {}
        hashed, tree = self._top()
        timeline, tree = self._insert(hashed, tree, changes, 0)
        self._store.write(self._top_page, _encode((last_of(timeline, hashed), tree)))
        return timeline

    def insert_batches(self, batches: Batches) -> Iterator[Timeline]:
        """Insert all batches, if the tree `takes_batches`. Yields the timeline of the root for each."""
        hashed, tree = self._top()
        self._insert_runs(hashed, tree, batches, 0, 0)
        for batch in range(len(batches.pages)):
            timeline = self._hash_above_runs(tree, batches.timelines_of(batch), 0)
            hashed = last_of(timeline, hashed)
            self._store.write(self._top_page, _encode((hashed, tree)))
            yield timeline

    def _top(self) -> tuple[bytes, _Subtree]:
        return _decode_top(self._store.read(self._top_page))

    def _node(self, hashed: bytes, page: int, is_checked: bool) -> _Node:
        hashes, children = _decode_node(self._store.read(page))
        if is_checked and sha256(b"\x03" + b"".join(hashes)).digest() != hashed:
            raise StateDamaged("a saved node contradicts the state root")
        return hashes, children

    def _children(self, page: int) -> list[_Subtree]:
        node: _Node = _decode_node(self._store.read(page))
        return node[1]

    def _is_divided(self, tree: _Subtree, depth: int) -> bool:
        if depth == _RUN_DEPTH:
            return True
        return isinstance(tree, int) and all(self._is_divided(at, depth + 2) for at in self._children(tree))

    def _parts(self, tree: _Subtree, path: int, depth_left: int) -> Iterator[tuple[int, bytes]]:
        if isinstance(tree, int) and depth_left:
            for at, child in enumerate(self._children(tree)):
                yield from self._parts(child, path << 2 | at, depth_left - 2)
        elif rows := self._rows(tree):
            yield path, rows

    def _rows(self, tree: _Subtree) -> bytes:
        return b"".join(map(self._rows, self._children(tree))) if isinstance(tree, int) else tree

    def _insert(
        self, hashed: bytes, tree: _Subtree, changes: list[bytes], depth: int
    ) -> tuple[Timeline, _Subtree]:
        timeline: Timeline = {}
        if isinstance(tree, int):
            hashes, children = self._node(hashed, tree, self.is_resumed)
        else:
            bucket = _bucket(hashed, tree, depth, self.is_resumed)
            changes = _fill(bucket, changes, depth, timeline)
            if not changes:
                return timeline, b"".join(sorted(bucket.values()))
            tree, hashes, children = self._store.add(b""), [EMPTY] * 4, [b"", b"", b"", b""]
        quarters: list[list[bytes]] = [[], [], [], []]
        byte, shift = depth >> 3, 6 - depth % 8
        for change in changes:
            quarters[change[byte] >> shift & 3].append(change)
        below: list[Timeline] = [{}, {}, {}, {}]
        for at, quarter in enumerate(quarters):
            if quarter:
                below[at], children[at] = self._insert(hashes[at], children[at], quarter, depth + 2)
        self._store.write(tree, _encode((_combine(hashes, below, timeline), children)))
        return timeline, tree

    def _insert_runs(self, hashed: bytes, tree: _Subtree, batches: Batches, run: int, depth: int) -> _Subtree:
        """Update the subtrees of the runs. The nodes above them keep their old hashes."""
        if depth < _RUN_DEPTH and isinstance(tree, int):
            hashes, children = self._node(hashed, tree, self.is_resumed)
            for at, child in enumerate(children):
                children[at] = self._insert_runs(hashes[at], child, batches, run << 2 | at, depth + 2)
            self._store.write(tree, _encode((hashes, children)))
            return tree
        for changes in batches.changes_of(run):
            timeline, tree = self._insert(hashed, tree, changes, depth)
            hashed = last_of(timeline, hashed)
            batches.replace(run, timeline)
        return tree

    def _hash_above_runs(self, tree: _Subtree, of_runs: Iterator[Timeline], depth: int) -> Timeline:
        if depth == _RUN_DEPTH or not isinstance(tree, int):
            return next(of_runs)
        hashes, children = _decode_node(self._store.read(tree))
        below = [self._hash_above_runs(child, of_runs, depth + 2) for child in children]
        timeline: Timeline = {}
        self._store.write(tree, _encode((_combine(hashes, below, timeline), children)))
        return timeline


def _bucket(hashed: bytes, rows: bytes, depth: int, is_checked: bool) -> dict[bytes, bytes]:
    """A bucket's rows by key hash."""
    if is_checked and bucket_hash(rows, depth) != hashed:
        raise StateDamaged("a saved bucket contradicts the state root")
    return {row[:HASH_SIZE_BYTES]: row for row in split_rows(rows)}


def _fill(bucket: dict[bytes, bytes], changes: list[bytes], depth: int, timeline: Timeline) -> list[bytes]:
    """Apply changes to a bucket, and add its hashes to `timeline`.

    If the bucket overflows, returns the changes for its children: its rows, and then the remaining changes.
    """
    step = changes[0][ROW_SIZE_BYTES:_STEP_END]
    for done, change in enumerate(changes, 1):
        if not change.startswith(step, ROW_SIZE_BYTES):
            timeline[step] = bucket_hash(b"".join(sorted(bucket.values())), depth)
            step = change[ROW_SIZE_BYTES:_STEP_END]
        place = change[:HASH_SIZE_BYTES]
        if len(change) > _STEP_END:
            version = bucket[place][HASH_SIZE_BYTES:_VERSION_END] if place in bucket else NO_VERSION
            if version != change[_STEP_END:]:
                raise StateDamaged("a key's saved version contradicts the state root")
        bucket[place] = change[:ROW_SIZE_BYTES]
        if len(bucket) > BUCKET_ROWS_MAX:
            return [row + step for row in bucket.values()] + changes[done:]
    timeline[step] = bucket_hash(b"".join(sorted(bucket.values())), depth)
    return []


def _combine(hashes: list[bytes], below: list[Timeline], timeline: Timeline) -> list[bytes]:
    """Add an inner node's hashes to `timeline`, given those of its children. Returns the children's last."""
    (a, b, c, d), (of_a, of_b, of_c, of_d) = hashes, below
    for step in sorted([*of_a, *of_b, *of_c, *of_d]):
        if step not in timeline:
            a, b, c, d = of_a.get(step, a), of_b.get(step, b), of_c.get(step, c), of_d.get(step, d)
            timeline[step] = sha256(b"\x03%b%b%b%b" % (a, b, c, d)).digest()
    return [a, b, c, d]
