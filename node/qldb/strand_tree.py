"""The Merkle tree behind QLDB's digest, in less than a byte of memory for each block.

A tile is a run of TILE_BLOCKS blocks. The tree keeps the levels above the tiles, and the last block hash of
each tile, from which the next tile's chain continues. The hashes inside a tile are recomputed on demand.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable

from stele.qldb.tree import dot

HASH_SIZE_BYTES = 32
NO_PREVIOUS = bytes(HASH_SIZE_BYTES)

TILE_HEIGHT = 7
TILE_BLOCKS = 1 << TILE_HEIGHT
TILES_CACHED = 256
"""The most complete tiles that one tree caches, at 8 KiB each."""


class _Subtrees:
    """By level, the hashes of all complete subtrees of 1, 2, 4, … leaves."""

    def __init__(self) -> None:
        self._levels: list[bytearray] = []
        self.size = 0

    def append(self, leaf: bytes) -> None:
        found, index = leaf, self.size
        self.size += 1
        for level in range(self.size.bit_length()):
            if level == len(self._levels):
                self._levels.append(bytearray())
            self._levels[level] += found
            if index % 2 == 0:
                return
            found = dot(self.read(level, index - 1), found)
            index //= 2

    def read(self, level: int, index: int) -> bytes:
        return _hash_at(self._levels[level], index)


class StrandTree:
    """A tree over chained block hashes. `recompute(number, previous_hash)` returns a block's hash."""

    def __init__(self, recompute: Callable[[int, bytes], bytes]) -> None:
        self._recompute = recompute
        self._above = _Subtrees()
        self._hashes_before_tiles = bytearray(NO_PREVIOUS)
        self._partial = _Subtrees()
        self._cached: OrderedDict[int, _Subtrees] = OrderedDict()

    @property
    def size(self) -> int:
        return self._above.size * TILE_BLOCKS + self._partial.size

    def append(self, block_hash: bytes) -> None:
        self._partial.append(block_hash)
        if self._partial.size == TILE_BLOCKS:
            self._cache(self._above.size, self._partial)
            self._above.append(self._partial.read(TILE_HEIGHT, 0))
            self._hashes_before_tiles += block_hash
            self._partial = _Subtrees()

    def previous_hash(self, number: int) -> bytes:
        """The hash of the block before block `number`, which may equal `size`."""
        tile_number, place = divmod(number, TILE_BLOCKS)
        return self.read(0, number - 1) if place else _hash_at(self._hashes_before_tiles, tile_number)

    def read(self, level: int, index: int) -> bytes:
        """The hash of a complete subtree (stele.qldb.tree.HashReader)."""
        if level >= TILE_HEIGHT:
            return self._above.read(level - TILE_HEIGHT, index)
        tile_number, place = divmod(index, TILE_BLOCKS >> level)
        return self._tile(tile_number).read(level, place)

    def _tile(self, tile_number: int) -> _Subtrees:
        if tile_number == self._above.size:
            return self._partial
        tile = self._cached.pop(tile_number, None)
        if tile is None:
            tile, first = _Subtrees(), tile_number * TILE_BLOCKS
            block_hash = self.previous_hash(first)
            for number in range(first, first + TILE_BLOCKS):
                block_hash = self._recompute(number, block_hash)
                tile.append(block_hash)
        self._cache(tile_number, tile)
        return tile

    def _cache(self, tile_number: int, tile: _Subtrees) -> None:
        self._cached[tile_number] = tile
        if len(self._cached) > TILES_CACHED:
            self._cached.popitem(last=False)


def _hash_at(hashes: bytearray, index: int) -> bytes:
    place = index * HASH_SIZE_BYTES
    return bytes(hashes[place : place + HASH_SIZE_BYTES])
