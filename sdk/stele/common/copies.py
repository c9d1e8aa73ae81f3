"""Warns of answers from a ledger that has moved away, or whose import is unfinished.

Such a read is a correct call, so the warning goes to a log, and is not a Python warning.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from stele.common.observer import Warn, log_warning

_WARNED_MAX = 1_024
_TEXTS = {
    "moved": (
        "ledger {!r} has moved to another cluster, so this copy lacks later writes and erasures: use the "
        "cluster that `stele ledger show` names"
    ),
    "importing": (
        "the import of ledger {!r} is unfinished, so this copy may lack blocks, no retention, hold or "
        "approval rule prevents its deletion, and erasure and expiry wait: repeat the import or move to "
        "finish it"
    ),
}


class CopyWarnings:
    """Warns that a ledger has moved away or is still being imported, once per ledger and condition."""

    def __init__(self, warn: Warn = log_warning) -> None:
        self._warn = warn
        self._warned: set[tuple[str, str]] = set()

    def note(self, ledger: str, state: str | None) -> None:
        """Warn if `state`, the Stele-Copy header, says that the ledger has moved or is being imported."""
        current = _redirected.get() or self
        if state is not None and state in _TEXTS and (ledger, state) not in current._warned:
            if len(current._warned) >= _WARNED_MAX:
                current._warned.clear()
            current._warned.add((ledger, state))
            current._warn(_TEXTS[state].format(ledger))


_redirected: ContextVar[CopyWarnings | None] = ContextVar("copy_warnings", default=None)


@contextmanager
def warning_of_copies(warn: Warn | None) -> Iterator[None]:
    """Send warnings about moved or half-imported ledgers to `warn`. None drops them, as for an importer."""
    token = _redirected.set(CopyWarnings(warn or (lambda text: None)))
    try:
        yield
    finally:
        _redirected.reset(token)
