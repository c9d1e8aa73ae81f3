"""Frees the data that a handled error keeps alive."""

from __future__ import annotations


def drop_tracebacks(error: BaseException | None) -> None:
    """Drop the tracebacks of a handled error and of its causes.

    A traceback references the variables of its frames, such as bodies and rows. If one of them references the
    error, only the garbage collector frees them, and it runs by the number of objects, not by their size.
    """
    waiting, seen = [error], set[int]()
    while waiting:
        each = waiting.pop()
        if each is None or id(each) in seen:
            continue
        seen.add(id(each))
        each.__traceback__ = None
        waiting += (each.__cause__, each.__context__)
        if isinstance(each, BaseExceptionGroup):
            waiting += each.exceptions
