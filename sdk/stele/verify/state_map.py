"""Verify proofs of the state map. Implemented independently, with its own hashing.

The map (docs/reference/formats.md) is a quaternary Merkle tree of buckets of rows; its root is in a
seal's header. A proof contains one whole bucket, and thus shows which keys in its range exist and that no
other does.
"""

from __future__ import annotations

from hashlib import sha256
from importlib import import_module
from typing import Any, Final

from msgspec import UnsetType

from stele.verify import shape
from stele.verify.errors import InvalidProof, Malformed
from stele.verify.limits import BUCKET_DEPTH_MAX, BUCKET_ROWS_MAX
from stele.verify.state_rows import EMPTY, HASH_SIZE_BYTES, ROW_SIZE_BYTES, bucket_hash, parse_row
from stele.verify.state_rows import StateRow as StateRow
from stele.verify.state_rows import place_of as place_of

_HASH_BITS: Final = 256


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
            found = parse_row(rows[start : start + ROW_SIZE_BYTES])
        before = hashed
    return found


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


def __getattr__(name: str) -> Any:
    """Import `StateReplay` on first use, because the check of a receipt does not need it."""
    if name != "StateReplay":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return import_module("stele.verify.state_replay").StateReplay
