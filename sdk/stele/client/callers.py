"""Attribute warnings to the application's source line that called the client.

Python shows a warning only once per source line. If warnings were attributed to a line in this library, only
the application's first mistake would be shown.
"""

from __future__ import annotations

import sys
import warnings
from contextvars import ContextVar
from typing import Any

Place = tuple[str, int, dict[str, Any]]
"""A file, a line, and the globals of their module."""

BLOCKING_CALLER: ContextVar[Place | None] = ContextVar("blocking_caller", default=None)
"""The caller of the blocking client, which is not on the stack of the event loop's thread."""

_LIBRARIES = ("stele.", "asyncio.", "contextlib", "sqlalchemy.", "pandas.")


def caller() -> Place:
    """The innermost place on this thread's stack outside the client and the libraries that wrap it."""
    frame = sys._getframe(1)
    while frame.f_back is not None and str(frame.f_globals.get("__name__")).startswith(_LIBRARIES):
        frame = frame.f_back
    return frame.f_code.co_filename, frame.f_lineno, frame.f_globals


def warn_caller(text: str, category: type[Warning] = UserWarning) -> None:
    file, line, names = BLOCKING_CALLER.get() or caller()
    registry = names.setdefault("__warningregistry__", {})
    warnings.warn_explicit(text, category, file, line, names.get("__name__") or "<string>", registry)
