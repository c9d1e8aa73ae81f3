"""Reminds of an unfinished import, whose tables, blocks and past can already be read.

Such a read is a correct call, so the warning goes to a log, and is not a Python warning.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from stele.common.observer import Warn, log_warning

_WARNED_MAX = 1_024


class CopyWarnings:
    """Warns once per ledger that it is still being imported."""

    def __init__(self, warn: Warn = log_warning) -> None:
        self._warn = warn
        self._warned: set[str] = set()

    def note(self, ledger: str, state: str | None) -> None:
        """Warn if `state`, the Stele-Copy header, says that the ledger is being imported."""
        current = _redirected.get() or self
        if state == "importing" and ledger not in current._warned:
            if len(current._warned) >= _WARNED_MAX:
                current._warned.clear()
            current._warned.add(ledger)
            current._warn(
                f"the import of ledger {ledger!r} is unfinished, so this copy may lack blocks, no retention, "
                "hold or approval rule prevents its deletion, and erasure and expiry wait: repeat the import "
                "or move to finish it"
            )


_redirected: ContextVar[CopyWarnings | None] = ContextVar("copy_warnings", default=None)


@contextmanager
def warning_of_copies(warn: Warn | None) -> Iterator[None]:
    """Send warnings about unfinished imports to `warn`. None drops them, as for an importer."""
    token = _redirected.set(CopyWarnings(warn or (lambda text: None)))
    try:
        yield
    finally:
        _redirected.reset(token)
