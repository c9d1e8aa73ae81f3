"""Callbacks through which long-running operations report warnings and progress."""

import logging
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple

Warn = Callable[[str], None]
log_warning: Warn = logging.getLogger("stele").warning


class Meter:
    """The progress of one step. This base class ignores it."""

    def update(self, done: int, *, completed: float | None = None) -> None:
        """Set the number of items `done`. `completed` is the progress in the unit of the total, if known."""

    def describe(self, title: str) -> None:
        """Change the step's title."""


class Observer(NamedTuple):
    """The callbacks through which a long-running operation reports to its caller.

    `warn` gets each notice. `progress(title, unit, total=…)` returns a context manager around each step.
    """

    warn: Warn = log_warning
    progress: Callable[..., AbstractContextManager[Meter]] = lambda *_, **__: nullcontext(Meter())

    def __repr__(self) -> str:
        return "Observer(…)"


LOGGING = Observer()
