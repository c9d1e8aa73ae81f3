"""Amazon QLDB's hash trees, for a block's hash, a journal's digest, and proofs.

Hashes are 32 bytes. Trees have the shape of RFC 6962's (the largest power of two on the left) but no leaf
prefix, and `dot` is commutative, so a proof is a list of hashes without directions.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Sequence

from stele.qldb.errors import InvalidPosition

HashReader = Callable[[int, int], bytes]
"""Returns for (level, index) the hash of the complete subtree of 2**level leaves that begins at leaf
index * 2**level."""

# Signed bytes in the order of unsigned ones.
_SIGNED = bytes(value ^ 0x80 for value in range(256))


def dot(left: bytes, right: bytes) -> bytes:
    """SHA-256 of both hashes, the smaller first. If one is empty, the other one.

    Hashes are compared as signed bytes, from the last to the first.
    """
    if not left or not right:
        return left or right
    # Fast path: the last bytes usually differ.
    own, other = left[-1] ^ 0x80, right[-1] ^ 0x80
    if own == other:
        is_smaller = left[::-1].translate(_SIGNED) < right[::-1].translate(_SIGNED)
    else:
        is_smaller = own < other
    return hashlib.sha256(left + right if is_smaller else right + left).digest()


def root(hashes: Sequence[bytes]) -> bytes:
    """The root hash over a list of hashes; empty for an empty list."""
    while len(hashes) > 1:
        hashes = _next_level(hashes)
    return hashes[0] if hashes else b""


def path(hashes: Sequence[bytes], index: int) -> list[bytes]:
    """The proof that `hashes[index]` is below `root(hashes)`, bottom up.

    Raises InvalidPosition.
    """
    _check(index, len(hashes))
    siblings = []
    while len(hashes) > 1:
        if index ^ 1 < len(hashes):
            siblings.append(hashes[index ^ 1])
        hashes = _next_level(hashes)
        index >>= 1
    return siblings


def root_of(size: int, read: HashReader) -> bytes:
    """The root hash over the first `size` leaves. `read` supplies hashes of complete subtrees."""
    return _range_root(0, size, read)


def path_of(index: int, size: int, read: HashReader) -> list[bytes]:
    """The inclusion proof of leaf `index` among the first `size` leaves, bottom up.

    `read` supplies hashes of complete subtrees. Raises InvalidPosition.
    """
    _check(index, size)
    siblings = []
    start, end = 0, size
    while end - start > 1:
        middle = start + (1 << (end - start - 1).bit_length() - 1)
        if index < middle:
            siblings.append(_range_root(middle, end, read))
            end = middle
        else:
            siblings.append(_range_root(start, middle, read))
            start = middle
    siblings.reverse()
    return siblings


def follow(leaf: bytes, siblings: Iterable[bytes]) -> bytes:
    """The digest computed from a proof.

    The proof is valid if this equals the trusted digest.
    """
    for each in siblings:
        leaf = dot(leaf, each)
    return leaf


def _next_level(hashes: Sequence[bytes]) -> list[bytes]:
    paired = [dot(hashes[at], hashes[at + 1]) for at in range(0, len(hashes) - 1, 2)]
    if len(hashes) % 2:
        paired.append(hashes[-1])
    return paired


def _range_root(start: int, end: int, read: HashReader) -> bytes:
    """The root hash of leaves [start, end). `start` must be aligned to the largest power of 2 that fits."""
    pieces = []
    while start < end:
        level = (end - start).bit_length() - 1
        pieces.append(read(level, start >> level))
        start += 1 << level
    found = b""
    while pieces:
        found = dot(pieces.pop(), found)
    return found


def _check(index: int, size: int) -> None:
    if not 0 <= index < size:
        raise InvalidPosition(f"no proof exists for hash {index} of {size}")
