"""The IntervalStyle of the statement that is being planned."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from stele.query.postgres import intervals

WRITERS = {"postgres": intervals.write, "iso_8601": intervals.write_iso}
_SESSION: ContextVar[str] = ContextVar("interval_style", default="postgres")


def writer() -> Callable[[intervals.Interval], str]:
    """The formatter of the session's style. A plan must capture it, because it runs later."""
    return WRITERS[_SESSION.get()]


@contextmanager
def planning_in(style: str) -> Iterator[None]:
    """Set the session's style, which is a key of WRITERS."""
    token = _SESSION.set(style)
    try:
        yield
    finally:
        _SESSION.reset(token)
