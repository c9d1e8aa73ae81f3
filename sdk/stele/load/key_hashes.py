"""Tell in bounded memory whether any key of a file occurs twice."""

from __future__ import annotations

import heapq
import tempfile
import weakref
from array import array
from collections.abc import Iterable, Iterator
from functools import cached_property
from itertools import chain, islice, pairwise, starmap
from operator import eq
from os.path import commonprefix
from typing import IO

HASHES_HELD_MAX = 500_000
"""The hashes in memory. Earlier ones are in a temporary file, in sorted runs of this length."""

_KEYS_AT_ONCE = 2_000
_HASH_SIZE_BYTES = 8


class KeyHashes:
    """The hashes of a file's keys. Far cheaper than a comparison of records, which few files need."""

    def __init__(self) -> None:
        self._held: list[int] = []
        self._runs = 0
        self.prefix: str | None = None
        """The text with which all keys begin; None if there are no keys."""

    def add(self, keys: Iterable[str]) -> None:
        rest = iter(keys)
        while portion := list(islice(rest, min(_KEYS_AT_ONCE, HASHES_HELD_MAX - len(self._held)))):
            if self.prefix != "":
                self.prefix = commonprefix([self.prefix or portion[0], min(portion), max(portion)])  # noqa: RUF071
            self._held += map(hash, portion)
            if len(self._held) == HASHES_HELD_MAX:
                self._file.write(array("q", sorted(self._held)))
                self._held, self._runs = [], self._runs + 1

    def may_repeat(self) -> bool:
        """Whether two keys have the same hash. Call it after the last `add`."""
        if not self._runs:
            return len(set(self._held)) < len(self._held)
        runs = [chain.from_iterable(self._pieces(run)) for run in range(self._runs)]
        return any(starmap(eq, pairwise(heapq.merge(sorted(self._held), *runs))))

    @cached_property
    def _file(self) -> IO[bytes]:
        file = tempfile.TemporaryFile()  # noqa: SIM115
        weakref.finalize(self, file.close)
        return file

    def _pieces(self, run: int) -> Iterator[array[int]]:
        """A run of the file, in pieces so small that one of each run fits in memory."""
        count, end = max(1, HASHES_HELD_MAX // self._runs), (run + 1) * HASHES_HELD_MAX
        for start in range(run * HASHES_HELD_MAX, end, count):
            self._file.seek(start * _HASH_SIZE_BYTES)
            yield array("q", self._file.read(min(count, end - start) * _HASH_SIZE_BYTES))
