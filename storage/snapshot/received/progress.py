"""Report progress while a snapshot's installation reads rows, to show that it has not stalled."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from time import monotonic

from storage.check.findings import Progress
from storage.database.engine import Engine

_REPEAT_EVERY_S = 1.0


class RepeatedProgress:
    """A progress callback that can repeat its latest report, to show that work continues."""

    def __init__(self, progress: Progress) -> None:
        self._progress = progress
        self._latest = "rows", 0, 0
        self._due_s = 0.0

    def __call__(self, what: str, done: int, total: int) -> None:
        self._latest = what, done, total
        self._due_s = monotonic() + _REPEAT_EVERY_S
        self._progress(what, done, total)

    def repeat_if_due(self) -> None:
        if monotonic() >= self._due_s:
            self(*self._latest)


class ReportingEngine(Engine):
    """A database whose reads trigger a heartbeat: they periodically resend the latest progress report.

    If the disk hangs, the heartbeats stop.
    """

    def __init__(self, path: Path, progress: RepeatedProgress, *, read_only: bool = False) -> None:
        super().__init__(path, read_only=read_only)
        self._report = progress.repeat_if_due

    def get(self, key: bytes) -> bytes | None:
        self._report()
        return super().get(key)

    def get_many(self, wanted: list[bytes]) -> list[bytes | None]:
        self._report()
        return super().get_many(wanted)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._reported(super().scan(start, end))

    def walk(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._reported(super().walk(start, end))

    def _reported(self, found: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        for row in found:
            self._report()
            yield row
