"""Refuses the iterator of a failed bulk write, because a repeat with it would skip the consumed items."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Any
from weakref import WeakValueDictionary

from stele.client.errors import Invalid

_CONSUMED = (
    "a failed call may have consumed items of this iterator, and of any file behind it, without writing "
    "them: repeat the call with a new one that begins with the first item, and keep the idempotency keys"
)
_HELD_ITERATORS_MAX = 16

_consumed: WeakValueDictionary[int, Any] = WeakValueDictionary()
"""The input iterators of failed bulk writes, by `id()`."""
_held: deque[object] = deque(maxlen=_HELD_ITERATORS_MAX)
"""The latest of those that have no weak references, such as the results of `iter` and `map`."""


@contextmanager
def noting_consumption(items: object) -> Iterator[None]:
    """Context manager: remember the iterator `items` if the body raises, and add a note to the exception.

    Raises Invalid for a remembered iterator.
    """
    if id(items) in _consumed or id(items) in map(id, [*_held]):
        raise Invalid(_CONSUMED)
    try:
        yield
    except BaseException as error:
        if isinstance(items, Iterator | AsyncIterator):
            error.add_note(_CONSUMED)
            try:
                _consumed[id(items)] = items
            except TypeError:
                _held.append(items)
        raise
