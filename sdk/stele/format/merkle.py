"""RFC 6962 trees, as pure functions over a hash reader.

Modelled on golang.org/x/mod/sumdb/tlog. A `HashReader` returns for `(level, index)` the hash of the complete
subtree of 2**level leaves that begins at leaf `index * 2**level`. It may read from any storage.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence

from stele.format.errors import InvalidProofRequest

HashReader = Callable[[int, int], bytes]

_sha256 = hashlib.sha256

EMPTY_ROOT = _sha256(b"").digest()


def leaf_hash(data: bytes) -> bytes:
    """H(00 || data), RFC 6962 section 2.1."""
    return _sha256(b"\x00" + data).digest()


def node_hash(left: bytes, right: bytes) -> bytes:
    """H(01 || left || right), RFC 6962 section 2.1."""
    return _sha256(b"\x01" + left + right).digest()


def root_of_leaves(hashes: Sequence[bytes]) -> bytes:
    """The root of a tree, given all its leaf hashes; EMPTY_ROOT without leaves."""
    if not hashes:
        return EMPTY_ROOT
    while len(hashes) > 1:
        hashes = _next_level(hashes)
    return hashes[0]


def paths_in_leaves(hashes: Sequence[bytes], indexes: Sequence[int]) -> list[list[bytes]]:
    """Inclusion paths, bottom up, of the leaves at `indexes`.

    `hashes` are all leaf hashes of the tree. For the leaves of one block. Raises InvalidProofRequest for an
    index out of range.
    """
    for index in indexes:
        _check(0 <= index < len(hashes), f"leaf {index} of {len(hashes)}")
    paths: list[list[bytes]] = [[] for _ in indexes]
    level = 0
    while len(hashes) > 1:
        for path, index in zip(paths, indexes, strict=True):
            sibling = (index >> level) ^ 1
            if sibling < len(hashes):
                path.append(hashes[sibling])
        hashes = _next_level(hashes)
        level += 1
    return paths


def tree_root(size: int, read: HashReader) -> bytes:
    """Root of the first `size` leaves; EMPTY_ROOT for size 0."""
    _check(size >= 0, f"size {size}")
    return _range_root(0, size, read) if size else EMPTY_ROOT


def inclusion_proof(index: int, size: int, read: HashReader) -> list[bytes]:
    """PATH(index, D[size]) of RFC 6962 section 2.1.1, bottom up.

    Raises InvalidProofRequest unless 0 <= index < size.
    """
    _check(0 <= index < size, f"leaf {index} of {size}")
    path = []
    start, end = 0, size
    while end - start > 1:
        middle = start + _split(end - start)
        if index < middle:
            path.append(_range_root(middle, end, read))
            end = middle
        else:
            path.append(_range_root(start, middle, read))
            start = middle
    path.reverse()
    return path


def consistency_proof(old_size: int, new_size: int, read: HashReader) -> list[bytes]:
    """PROOF(old_size, D[new_size]) of RFC 6962 section 2.1.2. Empty for equal sizes.

    Raises InvalidProofRequest unless 0 < old_size <= new_size (nothing is proved about an empty tree).
    """
    _check(0 < old_size <= new_size, f"from size {old_size} to size {new_size}")
    path = []
    start, end = 0, new_size
    # `complete` is RFC 6962's b: true while the old tree is a complete left subtree of the rest. The verifier
    # then knows its root already, so the root is not sent.
    complete = True
    while old_size != end:
        middle = start + _split(end - start)
        if old_size <= middle:
            path.append(_range_root(middle, end, read))
            end = middle
        else:
            path.append(_range_root(start, middle, read))
            start = middle
            complete = False
    if not complete:
        path.append(_range_root(start, end, read))
    path.reverse()
    return path


def _next_level(hashes: Sequence[bytes]) -> list[bytes]:
    paired = [_sha256(b"\x01" + hashes[i] + hashes[i + 1]).digest() for i in range(0, len(hashes) - 1, 2)]
    if len(hashes) % 2:
        paired.append(hashes[-1])  # An odd last hash moves up unchanged, which equals RFC 6962's split.
    return paired


def _range_root(start: int, end: int, read: HashReader) -> bytes:
    """Hash of leaves [start, end). `start` must be a multiple of the largest power of 2 <= end - start."""
    pieces = []
    while start < end:
        level = (end - start).bit_length() - 1
        pieces.append(read(level, start >> level))
        start += 1 << level
    root = pieces.pop()
    while pieces:
        root = node_hash(pieces.pop(), root)
    return root


def _split(size: int) -> int:
    """Largest power of two smaller than `size` (size > 1)."""
    return 1 << ((size - 1).bit_length() - 1)


def _check(allowed: bool, what: str) -> None:
    if not allowed:
        raise InvalidProofRequest(f"no proof exists for {what}")
