"""The growing state of a replay, in pages of which only a budget stays in memory.

This package does no I/O, so the caller supplies the file: see `stele.journal.spilled_store`.
"""

from __future__ import annotations

import sys
from array import array
from collections import OrderedDict, defaultdict
from collections.abc import Iterator, MutableMapping
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2s
from struct import Struct
from typing import Any, Protocol, TypeVar
from zlib import crc32

import msgspec

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")

_OVERHEAD_BYTES = 200
"""What Python needs to keep one more page or entry."""

_PAGE_SIZE_BYTES = 1024
_PAIR = Struct(">qq")
_encode = msgspec.json.Encoder().encode


class StateDamaged(OSError):
    """A verifier's own file does not have what was written. This says nothing about the journal."""


class PageFile(Protocol):
    """Keeps the pages that exceed the budget. Its methods raise OSError."""

    def read(self, number: int, /) -> bytes | None: ...

    def write(self, pages: list[tuple[int, bytes]], /) -> None: ...


@dataclass(slots=True)
class Extent:
    """The pages of one structure, and the number and size of its entries."""

    pages: array[int] = field(default_factory=partial(array, "I"))
    count: int = 0
    size_bytes: int = 0


SavedStore = tuple[bytes, dict[str, tuple[bytes, int, int]]]


class Store:
    """Numbered pages for one replay. Without a file, all of them stay in memory.

    The checksums are kept apart from the pages, so that a missing or outdated page is noticed too.
    """

    def __init__(
        self, file: PageFile | None = None, budget_bytes: int = sys.maxsize, scratch: Store | None = None
    ) -> None:
        self._file, self._scratch = file, scratch
        self.budget_bytes = budget_bytes
        self.unpaged_bytes = budget_bytes // 8
        """What is left for maps that are still dicts."""
        self._free_bytes = budget_bytes - self.unpaged_bytes
        self._cached: OrderedDict[int, bytes] = OrderedDict()
        self._dirty: set[int] = set()
        self._checksums = array("I")
        self.extents: defaultdict[str, Extent] = defaultdict(Extent)

    @property
    def scratch(self) -> Store:
        """The store for structures that are never saved."""
        return self._scratch or Store()

    def add(self, page: bytes) -> int:
        """Add a page, and return its number."""
        number = len(self._checksums)
        self._checksums.append(0)
        self.write(number, page)
        return number

    def read(self, number: int) -> bytes:
        page = self._cached.get(number)
        if page is None:
            page = None if self._file is None else self._file.read(number)
            if page is None or crc32(page) != self._checksums[number]:
                raise StateDamaged("the verifier's working file is damaged: check this machine's disk")
            self._cache(number, page)
        return page

    def write(self, number: int, page: bytes) -> None:
        if (before := self._cached.pop(number, None)) is not None:
            self._free_bytes += len(before) + _OVERHEAD_BYTES
        self._dirty.add(number)
        self._cache(number, page)

    def names(self, prefix: str) -> list[str]:
        """The rest of each structure's name that begins with `prefix`."""
        return [name.removeprefix(prefix) for name in self.extents if name.startswith(prefix)]

    def saved(self) -> SavedStore:
        """Write all pages, and return what `restore` needs. `unpaged_bytes` must have been 0 throughout."""
        self._flush([(number, self._cached[number]) for number in self._dirty])
        extents = {name: (bytes(at.pages), at.count, at.size_bytes) for name, at in self.extents.items()}
        return bytes(self._checksums), extents

    def restore(self, saved: SavedStore) -> None:
        checksums, extents = saved
        self._checksums = array("I", checksums)
        for name, (pages, count, size_bytes) in extents.items():
            self.extents[name] = Extent(array("I", pages), count, size_bytes)

    def _cache(self, number: int, page: bytes) -> None:
        self._cached[number] = page
        self._free_bytes -= len(page) + _OVERHEAD_BYTES
        if self._free_bytes >= 0 or self._file is None:
            return
        evicted = []
        while self._cached and self._free_bytes < self.budget_bytes // 16:
            evicted.append(self._cached.popitem(last=False))
            self._free_bytes += len(evicted[-1][1]) + _OVERHEAD_BYTES
        self._flush([each for each in evicted if each[0] in self._dirty])

    def _flush(self, pages: list[tuple[int, bytes]]) -> None:
        for number, page in pages:
            self._checksums[number] = crc32(page)
            self._dirty.remove(number)
        if self._file is not None:
            self._file.write(sorted(pages))


class Pairs:
    """A list of pairs of integers in a store."""

    def __init__(self, store: Store, name: str) -> None:
        self._store, self._pages = store, store.extents[name].pages

    def add(self, first: int, second: int, /) -> None:
        pair = _PAIR.pack(first, second)
        if self._pages and len(page := self._store.read(self._pages[-1])) < _PAGE_SIZE_BYTES:
            self._store.write(self._pages[-1], page + pair)
        else:
            self._pages.append(self._store.add(pair))

    def __iter__(self) -> Iterator[tuple[int, int]]:
        for number in self._pages:
            yield from _PAIR.iter_unpack(self._store.read(number))


class Map(MutableMapping[_Key, _Value]):
    """An unordered map in a store: a dict while there is room, and then a table with linear hashing.

    An entry of a page is a newline, the key, a tab and the value. Both are JSON, which has neither character.
    A value is never None, and must be assigned again after a change.
    """

    def __init__(self, store: Store, name: str | None, key: type[_Key], value: type[_Value]) -> None:
        self._store = store
        self._extent = Extent() if name is None else store.extents[name]
        self._pages = self._extent.pages
        self._unpaged: dict[_Key, _Value] = {}
        self._decode_key = msgspec.json.Decoder(key).decode
        self._decode_value = msgspec.json.Decoder(value).decode

    def __len__(self) -> int:
        return len(self._unpaged) + self._extent.count

    def __iter__(self) -> Iterator[_Key]:
        yield from self._unpaged
        for number in self._pages:
            for entry in self._store.read(number).split(b"\n")[1:-1]:
                yield self._decode_key(entry.partition(b"\t")[0])

    def __contains__(self, key: Any) -> bool:
        return self.find(key) is not None

    def __getitem__(self, key: _Key) -> _Value:
        if (value := self.find(key)) is None:
            raise KeyError(key)
        return value

    def __setitem__(self, key: _Key, value: _Value) -> None:
        self.swap(key, value)

    def __delitem__(self, key: _Key) -> None:
        if self.swap(key, None) is None:
            raise KeyError(key)

    def find(self, key: _Key) -> _Value | None:
        if not self._extent.count:
            return self._unpaged.get(key)
        text = _encode(key)
        _, found, rest = self._store.read(self._page_of(text)).partition(b"\n%b\t" % text)
        return self._decode_value(rest[: rest.index(b"\n")]) if found else None

    def swap(self, key: _Key, value: _Value | None) -> _Value | None:
        """Set a key's value, or delete it with None. Returns the former value."""
        if not self._pages:
            return self._swap_unpaged(key, value)
        text, extent, before = _encode(key), self._extent, None
        number, start = self._page_of(text), b"\n%b\t" % text
        page = self._store.read(number)
        changed, found, rest = page.partition(start)
        if found:
            end = rest.index(b"\n")
            before = self._decode_value(rest[:end])
            changed += rest[end:]
            extent.count -= 1
        if value is not None:
            changed = start + _encode(value) + changed
            extent.count += 1
        self._store.write(number, changed)
        extent.size_bytes += len(changed) - len(page)
        if extent.size_bytes > len(self._pages) * _PAGE_SIZE_BYTES:
            self._split()
        return before

    def _swap_unpaged(self, key: _Key, value: _Value | None) -> _Value | None:
        if value is None:
            return self._unpaged.pop(key, None)
        before = self._unpaged.get(key)
        self._unpaged[key] = value
        if before is None:
            self._store.unpaged_bytes -= _OVERHEAD_BYTES // 2 + len(_encode((key, value)))
            if self._store.unpaged_bytes < 0:
                self._pages.append(self._store.add(b"\n"))
                entries, self._unpaged = self._unpaged, {}
                self.update(entries)
        return before

    def _page_of(self, text: bytes) -> int:
        count = len(self._pages)
        mask = (1 << count.bit_length()) - 1
        slot = int.from_bytes(blake2s(text).digest()[:4]) & mask
        return self._pages[slot if slot < count else slot & mask >> 1]

    def _split(self) -> None:
        count = len(self._pages)
        old, new = self._pages[count - (1 << count.bit_length() - 1)], self._store.add(b"")
        self._pages.append(new)
        halves = {old: [b""], new: [b""]}
        for entry in self._store.read(old).split(b"\n")[1:-1]:
            halves[self._page_of(entry.partition(b"\t")[0])].append(entry)
        for number, entries in halves.items():
            self._store.write(number, b"\n".join(entries) + b"\n")
