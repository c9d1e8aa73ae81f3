"""A cache with a limit in bytes, for values whose size a client decides."""

from __future__ import annotations

import gc
import re
from collections.abc import Callable, Hashable
from functools import wraps
from sys import getsizeof
from threading import Lock
from types import FunctionType, ModuleType
from typing import Any, Generic, TypeVar, cast

_Key = TypeVar("_Key", bound=Hashable)
_Value = TypeVar("_Value")
_Function = TypeVar("_Function", bound=Callable[..., Any])

ENTRY_SIZE_BYTES = 200
SMALL_CACHE_SIZE_BYTES = 4 << 20
PATTERN_LENGTH_MAX = 1_024


class SizedCache(Generic[_Key, _Value]):
    """Evicts the oldest entries beyond `size_bytes_max`. An oversized newest entry stays.

    A hit does not renew an entry, so that it costs one look-up and needs no lock.
    """

    def __init__(self, size_bytes_max: int) -> None:
        self.size_bytes = 0
        self._size_bytes_max = size_bytes_max
        self._values: dict[_Key, _Value] = {}
        self._sizes_bytes: dict[_Key, int] = {}
        self._changing = Lock()
        self.get = self._values.get

    def put(self, key: _Key, value: _Value, size_bytes: int | None = None) -> None:
        """Add or replace an entry. Its size defaults to that of the key and the value."""
        size_bytes = ENTRY_SIZE_BYTES + (size_of(key, value) if size_bytes is None else size_bytes)
        with self._changing:
            self._remove(key)
            while self._values and self.size_bytes + size_bytes > self._size_bytes_max:
                self._remove(next(iter(self._values)))
            self._values[key], self._sizes_bytes[key] = value, size_bytes
            self.size_bytes += size_bytes

    def discard(self, key: _Key) -> None:
        with self._changing:
            self._remove(key)

    def _remove(self, key: _Key) -> None:
        self._values.pop(key, None)
        self.size_bytes -= self._sizes_bytes.pop(key, 0)


def sized_cache(function: _Function) -> _Function:
    """Cache a function's results by its positional arguments, in SMALL_CACHE_SIZE_BYTES."""
    cache: SizedCache[Hashable, Any] = SizedCache(SMALL_CACHE_SIZE_BYTES)

    @wraps(function)
    def cached(*arguments: Hashable) -> Any:
        if (found := cache.get(arguments, cache)) is cache:
            cache.put(arguments, found := function(*arguments))
        return found

    return cast(_Function, cached)


def compiled(pattern: str, flags: int) -> re.Pattern[str]:
    """As `re.compile`, but a long pattern leaves the cache of `re`, which has no limit in bytes."""
    found = re.compile(pattern, flags)
    if len(pattern) > PATTERN_LENGTH_MAX:
        re.purge()
    return found


def size_of(*roots: object) -> int:
    """The bytes of objects and all that they refer to, except classes, modules, code and global variables."""
    seen: set[int] = set()
    rest, size_bytes = [*roots], 0
    while rest:
        each = rest.pop()
        if id(each) not in seen and not isinstance(each, (type, ModuleType)):
            seen.add(id(each))
            size_bytes += getsizeof(each)
            rest += (each.__closure__ or ()) if isinstance(each, FunctionType) else gc.get_referents(each)
            rest += each if isinstance(each, dict) else ()  # The collector skips keys that are strings.
    return size_bytes
