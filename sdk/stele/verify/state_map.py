"""Verify proofs of the state map. Implemented independently, with its own hashing.

The map (docs/reference/formats.md) is a quaternary Merkle tree of buckets of rows; its root is in a
seal's header. A proof contains one whole bucket, and thus shows which keys in its range exist and that no
other does.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from hashlib import sha256
from typing import Final, NamedTuple

import msgspec
from msgspec import UnsetType

from stele.verify import shape
from stele.verify.errors import InvalidProof, Malformed
from stele.verify.limits import BUCKET_DEPTH_MAX, BUCKET_ROWS_MAX, TABLES_CACHED_MAX
from stele.verify.store import StateDamaged, Store

_ROW_SIZE_BYTES: Final = 80
_HASH_SIZE_BYTES: Final = 32
_HASH_BITS: Final = 256
_LEDGER_ID_SIZE_BYTES: Final = 16
_EMPTY: Final = bytes(_HASH_SIZE_BYTES)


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
    if len(place) != _HASH_SIZE_BYTES or len(state_root) != _HASH_SIZE_BYTES:
        raise Malformed("place and state root: bytes", expected=_HASH_SIZE_BYTES)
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
    if depth and siblings.startswith(_EMPTY * 3):
        raise InvalidProof("state proof: the node above the bucket has too few rows to be divided")
    rows = shape.decode_base64(proof.rows, "state proof: rows")
    if len(rows) % _ROW_SIZE_BYTES or len(rows) > BUCKET_ROWS_MAX * _ROW_SIZE_BYTES:
        expected = f"at most {BUCKET_ROWS_MAX} rows of {_ROW_SIZE_BYTES} bytes"
        raise Malformed("state proof: rows", expected=expected, found=f"{len(rows)} bytes")
    path = int.from_bytes(place, "big") >> (_HASH_BITS - depth)
    found = _find(rows, place, path, depth)
    _check_root(_bucket(rows, depth), path, siblings, state_root)
    return found


def _find(rows: bytes, place: bytes, path: int, depth: int) -> StateRow | None:
    """The row at `place`. Checks that all rows are in the bucket's range and in order."""
    found = None
    before = b""
    shift = _HASH_BITS - depth
    for start in range(0, len(rows), _ROW_SIZE_BYTES):
        hashed = rows[start : start + 32]
        if hashed <= before:
            raise Malformed("state proof: rows are not in order, or one is repeated")
        if int.from_bytes(hashed, "big") >> shift != path:
            raise InvalidProof("state proof: a row does not belong to the bucket of the key")
        if hashed == place:
            found = _parsed(rows[start : start + _ROW_SIZE_BYTES])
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
                parts.append(_EMPTY)
            else:
                parts.append(shown[at : at + _HASH_SIZE_BYTES])
                at += _HASH_SIZE_BYTES
    return b"".join(parts)


def _expect_siblings(shown: bytes, count: int) -> None:
    if len(shown) != count * _HASH_SIZE_BYTES:
        raise Malformed("state proof: siblings", expected=f"{count} hashes", found=f"{len(shown)} bytes")
    # Omitting them is mandatory, so that a proof has only one form. No real hash is all zeros.
    if _EMPTY in shown:
        raise Malformed("state proof: siblings", expected="none that has no rows", found="zeros")


def _bucket(rows: bytes, depth: int) -> bytes:
    """The hash of a bucket at this depth; a node without rows is all zeros."""
    return sha256(bytes([2, depth // 2]) + rows).digest() if rows else _EMPTY


def _check_root(node: bytes, path: int, siblings: bytes, state_root: bytes) -> None:
    """Check that the path from a bucket leads to the root."""
    for start in range(0, len(siblings), 96):
        own = start + ((path & 3) << 5)
        node = sha256(b"\x03" + siblings[start:own] + node + siblings[own : start + 96]).digest()
        path >>= 2
    if node != state_root:
        raise InvalidProof("state proof: root", expected=state_root, found=node)


_Subtree = bytes | int
"""A tree node: a leaf's sorted rows (bytes), or the number of the `Store` page with an inner node (int)."""

_encode = msgspec.msgpack.Encoder().encode
_decode_node = msgspec.msgpack.Decoder(tuple[list[bytes], list[_Subtree]]).decode
_decode_top = msgspec.msgpack.Decoder(tuple[bytes, _Subtree]).decode


def _split(rows: bytes) -> list[bytes]:
    return [rows[start : start + _ROW_SIZE_BYTES] for start in range(0, len(rows), _ROW_SIZE_BYTES)]


def _merged(bucket: bytes, rows: list[bytes]) -> bytes:
    """Merge sorted `rows` into a bucket's packed rows, replacing old rows that have the same key hash."""
    if not bucket:
        return b"".join(rows)
    parts, start, at, end = [], 0, 0, len(bucket)
    for row in rows:
        place = row[:_HASH_SIZE_BYTES]
        while at < end and bucket[at : at + _HASH_SIZE_BYTES] < place:
            at += _ROW_SIZE_BYTES
        parts += [bucket[start:at], row]
        if bucket.startswith(place, at):
            at += _ROW_SIZE_BYTES
        start = at
    return b"".join(parts) + bucket[start:]


def _quarters(rows: list[bytes], depth: int) -> dict[int, list[bytes]]:
    """Group rows by child node (0 to 3), given by the two bits of their key hash at bit `depth`."""
    quarters: dict[int, list[bytes]] = {}
    byte, shift = depth >> 3, 6 - depth % 8
    for row in rows:
        quarters.setdefault(row[byte] >> shift & 3, []).append(row)
    return quarters


class StateReplay:
    """The whole map, rebuilt from a journal to recompute the root of every seal.

    Call `root` before reading rows: until then, the newest ones may be missing.
    """

    def __init__(self, ledger_id: str, store: Store | None = None) -> None:
        self._ledger_id = ledger_id
        self._store = store or Store()
        pages = self._store.extents["state"].pages
        self.is_resumed = bool(pages)
        """Whether the tree comes from a saved verification. If so, nodes are checked before each update."""
        self._expected: dict[bytes, tuple[int, int] | None] = {}
        if not pages:
            pages.append(self._store.add(_encode((_EMPTY, b""))))
        self._top_page = pages[0]
        self._changed: dict[bytes, bytes] = {}
        self._changed_max = self._store.budget_bytes // 4096  # They take a tenth of the budget.

    def expect(self, leaf: shape.Leaf) -> None:
        """Note that the state map must hold the previous version of `leaf`'s key. Call it before `put`.

        `root` later raises StateDamaged if the map does not.
        """
        before = None if leaf.prev_seq is None else (leaf.version - 1, leaf.prev_seq)
        self._expected.setdefault(place_of(self._ledger_id, leaf.table, leaf.key), before)

    def put(self, table_id: str, key: str, row: StateRow) -> None:
        """Insert the row of a revision. Raises Malformed."""
        packed = row.version.to_bytes(8, "big") + row.seq.to_bytes(8, "big") + row.leaf_hash
        self._changed[place_of(self._ledger_id, table_id, key)] = packed
        if len(self._changed) > self._changed_max:
            self.root()

    def row(self, table_id: str, key: str) -> StateRow | None:
        """The row of a key as of the last `root`. Raises Malformed."""
        place = place_of(self._ledger_id, table_id, key)
        (_, tree), depth = self._top(), 0
        while isinstance(tree, int):
            _, children = _decode_node(self._store.read(tree))
            tree = children[place[depth >> 3] >> (6 - depth % 8) & 3]
            depth += 2
        return next((_parsed(row) for row in _split(tree) if row.startswith(place)), None)

    def checked_row(self, table_id: str, key: str) -> StateRow | None:
        """Like `row`, but raises StateDamaged unless the saved nodes above the row lead to the root."""
        self._check(*self._top(), [place_of(self._ledger_id, table_id, key)], 0)
        return self.row(table_id, key)

    def buckets(self) -> Iterator[bytes]:
        """The rows of every non-empty bucket, in order, as of the last `root`."""
        return self._buckets(self._top()[1])

    @property
    def rows(self) -> int:
        """The number of keys in the state map, as of the last call of `root()`."""
        return sum(map(len, self.buckets())) // _ROW_SIZE_BYTES

    def restore(self, rows: bytes) -> None:
        """Load packed state map rows that an earlier run has saved. Raises Malformed."""
        if len(rows) % _ROW_SIZE_BYTES:
            raise Malformed("rows of a replayed state map", found=f"{len(rows)} bytes")
        self._changed.update((row[:_HASH_SIZE_BYTES], row[_HASH_SIZE_BYTES:]) for row in _split(rows))
        self.root()

    def root(self) -> bytes:
        """The state root over all rows inserted so far."""
        hashed, tree = self._top()
        if self._changed:
            rows = sorted(place + row for place, row in self._changed.items())
            self._changed = {}
            if self.is_resumed:
                self._check(hashed, tree, rows, 0)
            hashed, tree = self._insert(tree, rows, 0)
            self._store.write(self._top_page, _encode((hashed, tree)))
        return hashed

    def _top(self) -> tuple[bytes, _Subtree]:
        return _decode_top(self._store.read(self._top_page))

    def _check(self, hashed: bytes, tree: _Subtree, rows: list[bytes], depth: int) -> None:
        """Raise StateDamaged if the saved nodes that `rows` will change are corrupt.

        The subtree must have the hash `hashed`, and its buckets the versions that `expect` recorded.
        """
        if isinstance(tree, int):
            hashes, children = _decode_node(self._store.read(tree))
            if sha256(b"\x03" + b"".join(hashes)).digest() != hashed:
                raise StateDamaged("a saved node contradicts the state root")
            for at, quarter in _quarters(rows, depth).items():
                self._check(hashes[at], children[at], quarter, depth + 2)
            return
        if _bucket(tree, depth) != hashed:
            raise StateDamaged("a saved bucket contradicts the state root")
        saved = {row[:_HASH_SIZE_BYTES]: row for row in _split(tree)}
        for place in (row[:_HASH_SIZE_BYTES] for row in rows):
            found = _parsed(saved[place])[:2] if place in saved else None
            if self._expected.pop(place, found) != found:
                raise StateDamaged("a key's saved version contradicts the state root")

    def _insert(self, tree: _Subtree, rows: list[bytes], depth: int) -> tuple[bytes, _Subtree]:
        """Insert sorted rows. Returns the new hash and subtree."""
        if isinstance(tree, int):
            hashes, children = _decode_node(self._store.read(tree))
        else:
            bucket = _merged(tree, rows)
            if len(bucket) <= BUCKET_ROWS_MAX * _ROW_SIZE_BYTES:
                return _bucket(bucket, depth), bucket
            rows = _split(bucket)
            tree, hashes, children = self._store.add(b""), [_EMPTY] * 4, [b"", b"", b"", b""]
        for at, quarter in _quarters(rows, depth).items():
            hashes[at], children[at] = self._insert(children[at], quarter, depth + 2)
        self._store.write(tree, _encode((hashes, children)))
        return sha256(b"\x03" + b"".join(hashes)).digest(), tree

    def _buckets(self, tree: _Subtree) -> Iterator[bytes]:
        if isinstance(tree, int):
            for child in _decode_node(self._store.read(tree))[1]:
                yield from self._buckets(child)
        elif tree:
            yield tree
