"""Draws progress bars with rich."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic

from rich.console import Console
from rich.progress import (
    BarColumn,
    Progress,
    ProgressColumn,
    SpinnerColumn,
    Task,
    TaskID,
    TaskProgressColumn,
    TextColumn,
    TimeElapsedColumn,
    TimeRemainingColumn,
)
from rich.text import Text

from stele.common.observer import Meter

UPDATE_S = 0.1


class _Rate(ProgressColumn):
    def render(self, task: Task) -> Text:
        done: float = task.fields["done"]
        elapsed_s = task.elapsed or 0.0
        rate = f" {done / elapsed_s:,.0f}/s" if elapsed_s > 0.5 else ""
        return Text(f"{done:,.0f} {task.fields['unit']}{rate}")


class Bar(Meter):
    """A running bar: counts items of a unit.

    Its length may be in another unit, such as bytes.
    """

    def __init__(self, progress: Progress, task: TaskID) -> None:
        self._progress = progress
        self._task = task
        self._again_s = 0.0

    def update(self, done: int, *, completed: float | None = None) -> None:
        """Set the number of items done, and the bar's position, if known. Cheap to call."""
        now_s = monotonic()
        if now_s >= self._again_s:
            self._again_s = now_s + UPDATE_S
            self._progress.update(self._task, done=done, completed=completed)

    def describe(self, title: str) -> None:
        self._progress.update(self._task, description=title)


@contextmanager
def drawn_bar(title: str, unit: str, total: float | None) -> Iterator[Bar]:
    """Show a bar on standard error while the block runs."""
    length = (BarColumn(), TaskProgressColumn(), TimeRemainingColumn()) if total is not None else ()
    progress = Progress(
        SpinnerColumn(),
        TextColumn("{task.description}", markup=False),
        *length,
        _Rate(),
        TimeElapsedColumn(),
        console=Console(stderr=True, highlight=False),
        transient=True,
    )
    with progress:
        yield Bar(progress, progress.add_task(title, total=total, done=0, unit=unit))
