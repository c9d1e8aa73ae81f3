"""Progress on standard error, if that is a terminal."""

from __future__ import annotations

import sys
from contextlib import AbstractContextManager, nullcontext

from stele.cli.process.exits import complain
from stele.common.observer import Meter, Observer


def progress_bar(title: str, unit: str, *, total: float | None = None) -> AbstractContextManager[Meter]:
    """Show a bar while the block runs, if standard error is a terminal."""
    if not sys.stderr.isatty():
        return nullcontext(Meter())
    # Importing rich takes time, and scripts do not need it.
    from stele.cli.terminal.progress_bars import drawn_bar

    return drawn_bar(title, unit, total)


TERMINAL = Observer(complain, progress_bar)
