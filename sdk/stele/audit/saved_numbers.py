"""Save a store's lists of checksums and page numbers in chunks, so that a run loads only those it uses."""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from hashlib import sha256

from stele.audit.state_file import Chunks, StateFile, StoreSummary
from stele.journal.spilled_store import SpilledStore
from stele.verify.store import Extent, Numbers, StateDamaged

_NUMBERS_PER_CHUNK = 1_000
"""A chunk then fits into one page of SQLite."""

_DIGEST_SIZE_BYTES = 8
_CHECKSUMS = "checksums"


class _ChunkedNumbers:
    """A list of numbers in the state file. Implements `Numbers`. Methods raise StateDamaged."""

    def __init__(self, file: StateFile, name: str, saved: Chunks) -> None:
        self._file, self._owner = file, f"numbers/{name}"
        self._count, self._digests = saved.count, bytearray(saved.digests)
        self._loaded: dict[int, array[int]] = {}

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[int]:
        return (self[index] for index in range(self._count))

    def __getitem__(self, index: int) -> int:
        number, at = divmod(index + self._count if index < 0 else index, _NUMBERS_PER_CHUNK)
        return self._chunk(number)[at]

    def __setitem__(self, index: int, value: int) -> None:
        number, at = divmod(index, _NUMBERS_PER_CHUNK)
        self._chunk(number)[at] = value

    def append(self, value: int) -> None:
        number, at = divmod(self._count, _NUMBERS_PER_CHUNK)
        if not at:
            self._loaded[number] = array("I")
        self._chunk(number).append(value)
        self._count += 1

    def saved(self) -> Chunks:
        """Write the changed chunks, and unload all chunks."""
        for number, chunk in sorted(self._loaded.items()):
            row = bytes(chunk)
            if (digest := _digest(row)) != self._digests[_place(number)]:
                self._file.write_rows(self._owner, {str(number): row})
                self._digests[_place(number)] = digest
        self._loaded.clear()
        return Chunks(self._count, bytes(self._digests))

    def _chunk(self, number: int) -> array[int]:
        if number not in self._loaded:
            row = self._file.read_row(self._owner, str(number))
            if _digest(row) != self._digests[_place(number)]:
                raise StateDamaged("a saved list of pages is outdated: check this machine's disk")
            self._loaded[number] = array("I", row)
        return self._loaded[number]

    def fill(self, numbers: Numbers) -> None:
        """Copy `numbers` into this list, which must be empty."""
        whole = array("I", numbers)
        self._count = len(whole)
        for number, start in enumerate(range(0, len(whole), _NUMBERS_PER_CHUNK)):
            self._loaded[number] = whole[start : start + _NUMBERS_PER_CHUNK]


def save_store(store: SpilledStore, file: StateFile) -> StoreSummary:
    """Write a store's changes to `file`, and return what `restore_store` needs."""
    store.flush()
    checksums = _saved(file, _CHECKSUMS, store.checksums)
    return checksums, {name: (_saved(file, name, at.pages), at.count) for name, at in store.extents.items()}


def restore_store(store: SpilledStore, file: StateFile, saved: StoreSummary) -> None:
    checksums, extents = saved
    store.checksums = _restored(file, _CHECKSUMS, checksums)
    for name, (pages, count) in extents.items():
        store.extents[name] = Extent(_restored(file, name, pages), count)


def _saved(file: StateFile, name: str, numbers: Numbers) -> Chunks:
    if isinstance(numbers, _ChunkedNumbers):
        return numbers.saved()
    chunked = _ChunkedNumbers(file, name, Chunks(0, b""))
    chunked.fill(numbers)
    return chunked.saved()


def _restored(file: StateFile, name: str, saved: Chunks | bytes) -> Numbers:
    return array("I", saved) if isinstance(saved, bytes) else _ChunkedNumbers(file, name, saved)


def _digest(row: bytes) -> bytes:
    return sha256(row).digest()[:_DIGEST_SIZE_BYTES]


def _place(number: int) -> slice:
    return slice(number * _DIGEST_SIZE_BYTES, (number + 1) * _DIGEST_SIZE_BYTES)
