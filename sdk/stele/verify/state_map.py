"""Verify proofs of the state map. Implemented independently, with its own hashing.

The map (docs/reference/formats.md) is a quaternary Merkle tree of buckets of rows; its root is in a
seal's header. A proof contains one whole bucket, and thus shows which keys in its range exist and that no
other does.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from hashlib import sha256
from struct import Struct
from typing import Final, NamedTuple, TypeAlias

import msgspec
from msgspec import UnsetType

from stele.verify import shape
from stele.verify.errors import InvalidProof, Malformed, Mismatch
from stele.verify.limits import (
    BUCKET_DEPTH_MAX,
    BUCKET_ROWS_MAX,
    TABLES_CACHED_MAX,
    WAITING_CHANGES_MAX,
    WAITING_CHANGES_MIN,
)
from stele.verify.state_tree import (
    EMPTY,
    HASH_SIZE_BYTES,
    NO_VERSION,
    ROW_SIZE_BYTES,
    Batches,
    ReplayedMap,
    Timeline,
    bucket_hash,
    last_of,
    split_rows,
    step_of,
)
from stele.verify.store import StateDamaged, Store

_HASH_BITS: Final = 256
_LEDGER_ID_SIZE_BYTES: Final = 16
_BUDGET_BYTES_PER_CHANGE: Final = 2_048
"""A descent then takes at most a quarter of a store's budget."""

_pack_version = Struct(">QQ").pack


class StateRow(NamedTuple):
    """A key's newest revision: its version, its block, and the hash of its leaf.

    It may be a delete.
    """

    version: int
    seq: int
    leaf_hash: bytes


def place_of(ledger_id: str, table_id: str, key: str) -> bytes:
    """The hash by which the map sorts a key.

    `ledger_id` is 32 hex digits, `table_id` as in leaves ("name@seq"). Raises Malformed.
    """
    try:
        return sha256(_place_prefix(ledger_id, table_id) + key.encode()).digest()
    except UnicodeEncodeError:
        raise Malformed("table id or key: text with a lone surrogate") from None


@lru_cache(TABLES_CACHED_MAX)
def _place_prefix(ledger_id: str, table_id: str) -> bytes:
    ledger, table = shape.decode_hex(ledger_id, _LEDGER_ID_SIZE_BYTES, "ledger id"), table_id.encode()
    return b"\x04" + ledger + len(table).to_bytes(4, "big") + table


def verify_state(proof: object, place: bytes, state_root: bytes) -> StateRow | None:
    """Verify a Merkle proof of a key's newest revision, and return its row; None if the key never existed.

    `place` is the key's hash, from `place_of`. `proof` is a JSON object: "bucket_depth", "rows" (base64 of
    the bucket's rows), "siblings" (base64 of three hashes per level, from the bucket's depth up, in the order
    of children) and "empty" (marks the siblings without rows, which must be omitted). Raises Malformed, and
    InvalidProof if the proof does not lead to `state_root`.
    """
    if len(place) != HASH_SIZE_BYTES or len(state_root) != HASH_SIZE_BYTES:
        raise Malformed("place and state root: bytes", expected=HASH_SIZE_BYTES)
    parsed = shape.convert(proof, shape.StateProof, "state proof")
    return check_state_proof(parsed, place, state_root)


def check_state_proof(proof: shape.StateProof, place: bytes, state_root: bytes) -> StateRow | None:
    """Verify a decoded state proof, and return the row for the key hash `place`.

    Returns None if the key never existed. Raises Malformed and InvalidProof.
    """
    depth = proof.bucket_depth
    if not 0 <= depth <= BUCKET_DEPTH_MAX or depth % 2:
        expected = f"an even number up to {BUCKET_DEPTH_MAX}"
        raise Malformed("state proof: bucket_depth", expected=expected, found=depth)
    siblings = _siblings(proof, depth)
    if depth and siblings.startswith(EMPTY * 3):
        raise InvalidProof("state proof: the node above the bucket has too few rows to be divided")
    rows = shape.decode_base64(proof.rows, "state proof: rows")
    if len(rows) % ROW_SIZE_BYTES or len(rows) > BUCKET_ROWS_MAX * ROW_SIZE_BYTES:
        expected = f"at most {BUCKET_ROWS_MAX} rows of {ROW_SIZE_BYTES} bytes"
        raise Malformed("state proof: rows", expected=expected, found=f"{len(rows)} bytes")
    path = int.from_bytes(place, "big") >> (_HASH_BITS - depth)
    found = _find(rows, place, path, depth)
    _check_root(bucket_hash(rows, depth), path, siblings, state_root)
    return found


def _find(rows: bytes, place: bytes, path: int, depth: int) -> StateRow | None:
    """The row at `place`. Checks that all rows are in the bucket's range and in order."""
    found = None
    before = b""
    shift = _HASH_BITS - depth
    for start in range(0, len(rows), ROW_SIZE_BYTES):
        hashed = rows[start : start + 32]
        if hashed <= before:
            raise Malformed("state proof: rows are not in order, or one is repeated")
        if int.from_bytes(hashed, "big") >> shift != path:
            raise InvalidProof("state proof: a row does not belong to the bucket of the key")
        if hashed == place:
            found = _parsed(rows[start : start + ROW_SIZE_BYTES])
        before = hashed
    return found


def _parsed(row: bytes) -> StateRow:
    return StateRow(int.from_bytes(row[32:40], "big"), int.from_bytes(row[40:48], "big"), row[48:])


def _siblings(proof: shape.StateProof, depth: int) -> bytes:
    """All siblings, concatenated, from the depth of the bucket up, three per level."""
    shown = shape.decode_base64(proof.siblings, "state proof: siblings")
    count = 3 * (depth // 2)
    if isinstance(proof.empty, UnsetType):
        _expect_siblings(shown, count)
        return shown
    bits = shape.decode_base64(proof.empty, "state proof: empty")
    unused = 8 * len(bits) - count
    empty = int.from_bytes(bits, "big")
    if not 0 <= unused < 8 or not empty or empty & ((1 << unused) - 1):
        raise Malformed("state proof: empty", expected=f"{count} bits, not all of them 0", found=proof.empty)
    _expect_siblings(shown, count - empty.bit_count())
    parts: list[bytes] = []
    at = 0
    for shift in range(8 * len(bits) - 3, unused - 1, -3):
        left_out = empty >> shift & 7
        for bit in (4, 2, 1):
            if left_out & bit:
                parts.append(EMPTY)
            else:
                parts.append(shown[at : at + HASH_SIZE_BYTES])
                at += HASH_SIZE_BYTES
    return b"".join(parts)


def _expect_siblings(shown: bytes, count: int) -> None:
    if len(shown) != count * HASH_SIZE_BYTES:
        raise Malformed("state proof: siblings", expected=f"{count} hashes", found=f"{len(shown)} bytes")
    # Omitting them is mandatory, so that a proof has only one form. No real hash is all zeros.
    if EMPTY in shown:
        raise Malformed("state proof: siblings", expected="none that has no rows", found="zeros")


def _check_root(node: bytes, path: int, siblings: bytes, state_root: bytes) -> None:
    """Check that the path from a bucket leads to the root."""
    for start in range(0, len(siblings), 96):
        own = start + ((path & 3) << 5)
        node = sha256(b"\x03" + siblings[start:own] + node + siblings[own : start + 96]).digest()
        path >>= 2
    if node != state_root:
        raise InvalidProof("state proof: root", expected=state_root, found=node)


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

    def put(self, table_id: str, key: str, row: StateRow) -> None:
        """Insert the row of a revision. Raises Malformed, and Mismatch like `root`."""
        place = place_of(self._ledger_id, table_id, key)
        self._changed[place] = place + _pack_version(row.version, row.seq) + row.leaf_hash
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
        return None if found is None else _parsed(found)

    def checked_row(self, table_id: str, key: str) -> StateRow | None:
        """Like `row`, but raises StateDamaged unless the saved nodes above the row lead to the root."""
        found = self._map.row(place_of(self._ledger_id, table_id, key), is_checked=True)
        return None if found is None else _parsed(found)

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
