"""PostgreSQL's `hashtext`, as on a little-endian machine: a variant of Bob Jenkins's hash lookup3."""

from __future__ import annotations

import struct

_MASK = 0xFFFF_FFFF
_BLOCK = struct.Struct("<3I")


def _rotated(word: int, bits: int) -> int:
    return (word << bits | word >> (32 - bits)) & _MASK


def hashtext(text: str) -> int:
    data = text.encode()
    a = b = c = (0x9E3779B9 + 3923095 + len(data)) & _MASK
    end = len(data) - len(data) % _BLOCK.size
    for x, y, z in _BLOCK.iter_unpack(data[:end]):
        a, b, c = (a + x) & _MASK, (b + y) & _MASK, (c + z) & _MASK
        for bits in (4, 6, 8, 16, 19, 4):
            a, b, c = b, (c + b) & _MASK, ((a - c) & _MASK) ^ _rotated(c, bits)
    x, y, z = _BLOCK.unpack(data[end:].ljust(_BLOCK.size, b"\0"))
    a, b, c = (a + x) & _MASK, (b + y) & _MASK, (c + (z << 8)) & _MASK
    for bits in (14, 11, 25, 16, 4, 14, 24):
        a, b, c = b, ((c ^ b) - _rotated(b, bits)) & _MASK, a
    return int(b - (b >> 31 << 32))
