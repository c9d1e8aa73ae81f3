"""Shows how long a statement has run, and how many documents it has read."""

from __future__ import annotations

import os
import stat
import sys
import threading
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from time import monotonic
from typing import Self, TypeVar

T = TypeVar("T")

REDRAW_S = 1.0

_CLEAR_LINE = "\r\x1b[K"


class QueryProgress:
    """Context manager: shows a slow statement's run time and progress on stderr, if that is a terminal."""

    def __init__(self) -> None:
        self._is_shown = sys.stderr.isatty()
        self._done = ""
        self._closing = ExitStack()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._draw, daemon=True)

    def __enter__(self) -> Self:
        if self._is_shown:
            self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        with self._closing:
            self._end()

    @property
    def on_progress(self) -> Callable[[int], None] | None:
        """The callback to pass as a query's `on_progress`; None if no progress is shown."""
        return self._note if self._is_shown else None

    def note_blocks(self, searched: int, total: int) -> None:
        self._done = f", {searched:,} of {total:,} blocks searched"

    def closing(self, parts: Iterator[T]) -> Iterator[T]:
        """Return `parts`, and close it when the context exits, which cancels its query."""
        if isinstance(parts, Generator):
            self._closing.callback(parts.close)
        return parts

    def before(self, parts: Iterator[T]) -> Iterator[T]:
        """Yield the `parts` of a query result, clearing the progress line first unless stdout is a file.

        Leaving this object's `with` block, for example on Ctrl-C, cancels the query.
        """
        is_file = self._is_shown and stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode)
        for part in self.closing(parts):
            if not is_file:
                self._end()
            yield part
        self._end()

    def _note(self, documents_read: int) -> None:
        self._done = f", {documents_read:,} documents read" if documents_read else ""

    def _end(self) -> None:
        self._ended.set()
        if self._is_shown:
            self._thread.join()

    def _draw(self) -> None:
        began_s, is_drawn = monotonic(), False
        while not self._ended.wait(REDRAW_S):
            _write(f"{_CLEAR_LINE}running for {monotonic() - began_s:.0f} s{self._done}")
            is_drawn = True
        if is_drawn:
            _write(_CLEAR_LINE)


def _write(text: str) -> None:
    sys.stderr.write(text)
    sys.stderr.flush()
