"""Paged maps and lists for the data that accumulates while a journal is verified.

This package does no I/O, so the store that spills to a file is in `stele.journal.spilled_store`.
"""

from __future__ import annotations

import sys
from array import array
from collections import defaultdict
from collections.abc import Iterable, Iterator, MutableMapping
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2s
from itertools import islice
from struct import Struct
from typing import Any, Protocol, TypeVar

import msgspec

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")

_OVERHEAD_BYTES = 100
"""Python's memory overhead for each entry."""

_PAGE_SIZE_BYTES = 1024
_DIRECTORY_ROWS_PER_PAGE = 128
_DIRECTORY_ROW = Struct(">II")
_PAIR = Struct(">qq")
_encode = msgspec.json.Encoder().encode


class StateDamaged(OSError):
    """A verifier's own file does not have what was written. This says nothing about the journal."""


class Numbers(Protocol):
    """A list of 32-bit numbers, such as an array."""

    def __len__(self) -> int: ...

    def __iter__(self) -> Iterator[int]: ...

    def __getitem__(self, index: int, /) -> int: ...

    def __setitem__(self, index: int, value: int, /) -> None: ...

    def append(self, value: int, /) -> None: ...


@dataclass(slots=True)
class Extent:
    """The page numbers and the entry count of one map or list in a store."""

    pages: Numbers = field(default_factory=partial(array, "I"))
    count: int = 0


class Store:
    """In-memory storage for a journal's verification: byte strings (pages), addressed by number."""

    def __init__(self, budget_bytes: int = sys.maxsize, scratch: Store | None = None) -> None:
        self.budget_bytes, self._scratch = budget_bytes, scratch
        self.unpaged_bytes = budget_bytes // 8
        """The memory budget left for keeping maps as plain dicts. Beyond it, maps move to paged storage."""
        self.extents: defaultdict[str, Extent] = defaultdict(Extent)
        self._pages: list[bytes] = []

    @property
    def scratch(self) -> Store:
        """The store for structures that are never saved."""
        return self._scratch or Store()

    def add(self, page: bytes) -> int:
        """Add a page, and return its number."""
        self._pages.append(page)
        return len(self._pages) - 1

    def read(self, number: int) -> bytes:
        return self._pages[number]

    def write(self, number: int, page: bytes) -> None:
        self._pages[number] = page

    def drop_map(self, name: str) -> None:
        """Forget a map. Its pages are not used again."""
        self.extents.pop(name, None)
        self.extents.pop(f"directory/{name}", None)

    def names(self, prefix: str) -> list[str]:
        """The names of the stored maps and lists that begin with `prefix`, without the prefix."""
        return [name.removeprefix(prefix) for name in self.extents if name.startswith(prefix)]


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


class _Directory:
    """Finds a key's page by four bytes of its hash, with linear hashing.

    A row is the hash and the page's number. Rows are so small that adding a key rarely needs disk I/O.
    """

    def __init__(self, store: Store, extent: Extent) -> None:
        self._store, self._extent, self._pages = store, extent, extent.pages

    def _page_of(self, hashed: bytes) -> int:
        """The page for the rows with this hash."""
        if not self._pages:
            self._pages.append(self._store.add(b""))
        count = len(self._pages)
        mask = (1 << count.bit_length()) - 1
        slot = int.from_bytes(hashed) & mask
        return self._pages[slot if slot < count else slot & mask >> 1]

    def find(self, hashed: bytes, default: int | None = None) -> int | None:
        """Look up the page number for a key hash. If the hash is new, store and return `default`, if any."""
        number = self._page_of(hashed)
        rows = self._store.read(number)
        at = rows.find(hashed)
        while at > 0 and at % _DIRECTORY_ROW.size:
            at = rows.find(hashed, at + 1)
        if at >= 0:
            return int.from_bytes(rows[at + 4 : at + 8])
        if default is not None:
            self._store.write(number, rows + (hashed + default.to_bytes(4)))
            self._extent.count += 1
            if self._extent.count > len(self._pages) * _DIRECTORY_ROWS_PER_PAGE:
                self._split()
        return default

    def _split(self) -> None:
        bit = 1 << len(self._pages).bit_length() - 1
        old = self._pages[len(self._pages) - bit]
        kept, moved = bytearray(), bytearray()
        for row in _DIRECTORY_ROW.iter_unpack(self._store.read(old)):
            (moved if row[0] & bit else kept).extend(_DIRECTORY_ROW.pack(*row))
        self._store.write(old, bytes(kept))
        self._pages.append(self._store.add(bytes(moved)))


def _hashed(text: bytes) -> bytes:
    return blake2s(text).digest()[:4]


class Map(MutableMapping[_Key, _Value]):
    """An unordered map that is a dict until its memory budget is used, and then spills to `Store` pages.

    An entry of a page is a newline, the key, a tab and the value. Both are JSON, which has neither character.
    A value is never None, and must be assigned again after a change.
    """

    def __init__(self, store: Store, name: str | None, key: type[_Key], value: type[_Value]) -> None:
        self._store = store
        self._extent = Extent() if name is None else store.extents[name]
        self._pages = self._extent.pages
        self._directory = _Directory(store, Extent() if name is None else store.extents[f"directory/{name}"])
        self._unpaged: dict[_Key, _Value] = {}
        self._decode_key = msgspec.json.Decoder(key).decode
        self._decode_value = msgspec.json.Decoder(value).decode

    def __len__(self) -> int:
        return len(self._unpaged) + self._extent.count

    def __iter__(self) -> Iterator[_Key]:
        return self._keys(self._pages)

    def newest_keys(self) -> Iterator[_Key]:
        """All keys, from the newest page on. Cheaper than iteration if the older keys were deleted."""
        pages = (self._pages[at] for at in reversed(range(len(self._pages))))
        return islice(self._keys(pages), len(self))

    def _keys(self, pages: Iterable[int]) -> Iterator[_Key]:
        yield from self._unpaged
        for number in pages:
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
        if (number := self._directory.find(_hashed(text))) is None:
            return None
        _, found, rest = self._store.read(number).partition(b"\n%b\t" % text)
        return self._decode_value(rest[: rest.index(b"\n")]) if found else None

    def swap(self, key: _Key, value: _Value | None) -> _Value | None:
        """Set a key's value, or delete it with None. Returns the former value."""
        if not self._pages:
            return self._swap_unpaged(key, value)
        text, extent, before = _encode(key), self._extent, None
        number = self._directory.find(_hashed(text), None if value is None else self._pages[-1])
        if number is None:
            return None
        start = b"\n%b\t" % text
        changed, found, rest = self._store.read(number).partition(start)
        if found:
            end = rest.index(b"\n")
            before = self._decode_value(rest[:end])
            changed += rest[end:]
            extent.count -= 1
        if value is not None:
            changed = start + _encode(value) + changed
            extent.count += 1
        self._store.write(number, changed)
        if len(changed) > _PAGE_SIZE_BYTES and number == self._pages[-1]:
            self._pages.append(self._store.add(b"\n"))
        return before

    def _swap_unpaged(self, key: _Key, value: _Value | None) -> _Value | None:
        if value is None:
            return self._unpaged.pop(key, None)
        before = self._unpaged.get(key)
        self._unpaged[key] = value
        if before is None:
            self._store.unpaged_bytes -= _OVERHEAD_BYTES + len(_encode((key, value)))
            if self._store.unpaged_bytes < 0:
                self._pages.append(self._store.add(b"\n"))
                entries, self._unpaged = self._unpaged, {}
                self.update(entries)
        return before
