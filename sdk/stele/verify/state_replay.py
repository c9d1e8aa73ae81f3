"""Rebuild the state map from a journal, and check the roots of all its seals."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from struct import Struct
from typing import Final, TypeAlias

import msgspec

from stele.verify import shape
from stele.verify.errors import Malformed, Mismatch
from stele.verify.limits import (
    BUCKET_DEPTH_MAX,
    WAITING_CHANGES_MAX,
    WAITING_CHANGES_MIN,
)
from stele.verify.state_rows import HASH_SIZE_BYTES, ROW_SIZE_BYTES, StateRow, parse_row, place_of
from stele.verify.state_tree import (
    NO_VERSION,
    Batches,
    ReplayedMap,
    Timeline,
    last_of,
    split_rows,
    step_of,
)
from stele.verify.store import StateDamaged, Store

_BUDGET_BYTES_PER_CHANGE: Final = 2_048
"""A descent then takes at most a quarter of a store's budget."""

_pack_version = Struct(">QQ").pack

OnWrongSeal: TypeAlias = Callable[[int, bytes, bytes], None]
"""Called with a seal's block number, the recomputed state root, and the root that the seal claims."""

_Seal: TypeAlias = tuple[int, bytes]
_decode_seals = msgspec.msgpack.Decoder(list[_Seal]).decode


class StateReplay:
    """The whole map, rebuilt from a journal to recompute the root of every seal.

    Rows and seals only wait until `root` is called, which checks all those seals in one descent of the tree.
    Call it before reading rows, too. Methods raise StateDamaged.
    """

    def __init__(
        self, ledger_id: str, store: Store | None = None, on_wrong_seal: OnWrongSeal | None = None
    ) -> None:
        """Without `on_wrong_seal`, the first wrong seal raises Mismatch, and so does each later `root`."""
        self._ledger_id = ledger_id
        self._store = store or Store()
        self._map = ReplayedMap(self._store)
        self.is_resumed = self._map.is_resumed
        """Whether the tree comes from a saved verification. If so, nodes are checked before each update."""
        self._on_wrong_seal = on_wrong_seal or self._refuse
        self._failure: Exception | None = None
        affordable = self._store.budget_bytes // _BUDGET_BYTES_PER_CHANGE
        self._waiting_max = min(WAITING_CHANGES_MAX, max(WAITING_CHANGES_MIN, affordable))
        self._changed: dict[bytes, bytes] = {}
        """The rows of the present step, by key hash."""
        self._expected: dict[bytes, bytes] = {}
        self._changes: list[bytes] = []
        self._seals: list[_Seal] = []
        """The seals of the present batch. Each ends the step that has its number."""
        self._batches: Batches | None = None
        self._seal_pages: list[int] = []

    def expect(self, leaf: shape.Leaf) -> None:
        """Note that the state map must hold the previous version of `leaf`'s key. Call it before `put`.

        `root` later raises StateDamaged if the map does not.
        """
        before = NO_VERSION if leaf.prev_seq is None else _pack_version(leaf.version - 1, leaf.prev_seq)
        self._expected.setdefault(place_of(self._ledger_id, leaf.table, leaf.key), before)

    def put(self, table_id: str, key: str, row: tuple[int, int, bytes]) -> None:
        """Insert a revision's `StateRow`, or a tuple like it. Raises Malformed, and Mismatch like `root`."""
        place, (version, seq, hashed) = place_of(self._ledger_id, table_id, key), row
        self._changed[place] = place + _pack_version(version, seq) + hashed
        self._bound()

    def put_packed(self, rows: Iterable[bytes]) -> None:
        """Insert rows in the form that buckets have. Raises Mismatch like `root`."""
        for row in rows:
            self._changed[row[:HASH_SIZE_BYTES]] = row
            self._bound()

    def seal(self, seq: int, claimed: bytes) -> None:
        """Note that block `seq` claims this root for the rows so far. Raises Mismatch like `root`."""
        self._end_step()
        self._seals.append((seq, claimed))
        self._bound()

    def row(self, table_id: str, key: str) -> StateRow | None:
        """The row of a key as of the last `root`. Raises Malformed."""
        found = self._map.row(place_of(self._ledger_id, table_id, key), is_checked=False)
        return None if found is None else parse_row(found)

    def checked_row(self, table_id: str, key: str) -> StateRow | None:
        """Like `row`, but raises StateDamaged unless the saved nodes above the row lead to the root."""
        found = self._map.row(place_of(self._ledger_id, table_id, key), is_checked=True)
        return None if found is None else parse_row(found)

    def buckets(self) -> Iterator[bytes]:
        """The rows of every non-empty bucket, in order, as of the last `root`."""
        return (rows for _, rows in self._map.parts(BUCKET_DEPTH_MAX))

    def parts(self, depth_max: int) -> Iterator[tuple[int, bytes]]:
        """As `ReplayedMap.parts`, as of the last `root`."""
        return self._map.parts(depth_max)

    @property
    def rows(self) -> int:
        """The number of keys in the state map, as of the last call of `root()`."""
        return sum(map(len, self.buckets())) // ROW_SIZE_BYTES

    def restore(self, rows: bytes) -> None:
        """Load packed state map rows that an earlier run has saved. Raises Malformed."""
        if len(rows) % ROW_SIZE_BYTES:
            raise Malformed("rows of a replayed state map", found=f"{len(rows)} bytes")
        self.put_packed(split_rows(rows))
        self.root()

    def root(self) -> bytes:
        """The state root over all rows inserted so far. Raises Mismatch for the first wrong seal."""
        if self._failure is not None:
            raise self._failure
        # An interrupted descent has lost seals, so no later one may succeed.
        self._failure = StateDamaged("an update of the replayed state map was interrupted")
        root = self._map.root
        for batch, (timeline, seals) in enumerate(self._descend()):
            for number, (seq, claimed) in enumerate(seals):
                if (root := timeline.get(step_of(batch, number), root)) != claimed:
                    self._on_wrong_seal(seq, root, claimed)
            root = last_of(timeline, root)
        self._failure = None
        return root

    def _refuse(self, seq: int, computed: bytes, claimed: bytes) -> None:
        self._failure = Mismatch(f"block {seq}: state root", expected=computed.hex(), found=claimed.hex())
        raise self._failure

    def _end_step(self) -> None:
        step, expected = step_of(len(self._seal_pages), len(self._seals)), self._expected.pop
        self._changes += [row + step + expected(place, b"") for place, row in self._changed.items()]
        self._changed = {}

    def _bound(self) -> None:
        if len(self._changed) + len(self._changes) + len(self._seals) < self._waiting_max:
            return
        if self._batches is None and self._map.takes_batches:
            self._batches = Batches(self._store.scratch, self._waiting_max)
        if self._batches is None:
            self.root()
        else:
            self._end_batch(self._batches)

    def _end_batch(self, batches: Batches) -> None:
        self._end_step()
        seals = batches.store.add(msgspec.msgpack.encode(self._seals))
        batches.add(self._changes)
        self._seal_pages.append(seals)
        self._changes, self._seals = [], []

    def _descend(self) -> Iterator[tuple[Timeline, list[_Seal]]]:
        """Insert all that waits. Yields the timeline of the root and the seals, for each batch."""
        if (batches := self._batches) is None:
            self._end_step()
            yield self._map.insert(self._changes), self._seals
        else:
            self._end_batch(batches)
            seals = map(_decode_seals, map(batches.store.read, self._seal_pages))
            yield from zip(self._map.insert_batches(batches), seals, strict=True)
        self._changes, self._seals, self._batches, self._seal_pages = [], [], None, []
