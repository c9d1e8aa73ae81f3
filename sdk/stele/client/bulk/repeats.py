"""Warn when a failed bulk write is retried with the same iterator, which would skip the consumed items."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Any
from weakref import WeakValueDictionary

from stele.common.observer import log_warning

_CONSUMED = (
    "a failed call may have consumed items of this iterator, and of any file behind it, without writing "
    "them: repeat the call with a new one that begins with the first item, and keep the idempotency keys"
)

_consumed: WeakValueDictionary[int, Any] = WeakValueDictionary()
"""The input iterators of failed bulk writes, by `id()`, so that reusing one can log a warning."""


@contextmanager
def noting_consumption(items: object) -> Iterator[None]:
    """Context manager: guard against retrying a failed write with a partly consumed iterator.

    If the body raises, add a note to the exception. If the same iterator is passed again, log a warning.
    """
    if id(items) in _consumed:
        log_warning(_CONSUMED)
    try:
        yield
    except BaseException as error:
        if isinstance(items, Iterator | AsyncIterator):
            error.add_note(_CONSUMED)
            try:
                _consumed[id(items)] = items
            except TypeError:  # It has no weak references, so its reuse cannot be noticed.
                log_warning(_CONSUMED)
        raise
