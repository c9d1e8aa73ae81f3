"""Keeps the buckets of a recomputed state map in a file, with a table of fixed size in memory."""

import re
from array import array
from collections.abc import Iterable
from typing import IO

from stele.format.state_map import BUCKET_HEAD_SIZE_BYTES
from storage.statemap.buckets import StateBuckets
from storage.statemap.tree import NUMBERS_END, first_of


class FiledBuckets(StateBuckets):
    """State map buckets that fsck keeps in a file. Methods raise OSError.

    Each seal writes its buckets at once, so no bucket is ever dirty.
    """

    def __init__(self, file: IO[bytes]) -> None:
        self.kept = {}
        self._file = file
        self._offsets = array("Q", [0]) * NUMBERS_END
        self._sizes_bytes = array("I", [0]) * NUMBERS_END
        self._has_rows = bytearray(NUMBERS_END)
        self._end = 0

    def numbers(self) -> Iterable[int]:
        """The numbers of the non-empty buckets, ascending."""
        return (found.start() for found in re.finditer(b"\x01", self._has_rows))

    def numbered(self, number: int) -> bytes:
        """Read bucket `number` from the file; empty if the bucket has no rows."""
        if number >= NUMBERS_END or not self._sizes_bytes[number]:
            return b""
        self._file.seek(self._offsets[number])
        return self._file.read(self._sizes_bytes[number])

    def put(self, number: int, bucket: bytes) -> None:
        """Write a bucket to the file. Its slot's size is a power of two, so it seldom moves."""
        size_bytes = len(bucket) if len(bucket) > BUCKET_HEAD_SIZE_BYTES else 0
        if size_bytes.bit_length() > self._sizes_bytes[number].bit_length():
            self._offsets[number] = self._end
            self._end += 1 << size_bytes.bit_length()
        self._sizes_bytes[number] = size_bytes
        self._has_rows[number] = size_bytes > 0
        if size_bytes:
            self._file.seek(self._offsets[number])
            self._file.write(bucket)

    def stored(self, nodes: list[int]) -> list[bytes | None]:
        return [self.numbered(first_of(node)) or None for node in nodes]

    def outdate(self, changed: Iterable[int]) -> None:
        """Do nothing: this class has no dirty buckets to write back."""

    def divided(self, node: int, into: Iterable[int]) -> None:
        """Ignore a bucket's split: the first new bucket reuses the old bucket's number, and overwrites it."""

    def change(self, changed: dict[int, bytes], divided: Iterable[int], size: int, rows: int) -> None:
        """Ignore the state map's changes: fsck first reads the old buckets, and then calls `put` itself."""
