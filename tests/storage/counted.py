"""Counts what is read from a store, so that tests can bound work instead of time."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from storage.database.disk import Cursor
from storage.database.engine import Engine


class CountedReads:
    """Rows and bytes that an engine has handed out since `reset`."""

    def __init__(self, engine: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
        self.rows = self.size_bytes = 0
        self._engine_cursor = engine.cursor
        self._engine_get = engine.get
        self._engine_last = engine.last
        for name in ("get", "cursor", "scan", "last"):
            monkeypatch.setattr(engine, name, getattr(self, f"_{name}"))
        monkeypatch.setattr(engine, "walk", self._scan)

    def reset(self) -> None:
        self.rows = self.size_bytes = 0

    def count(self, row: tuple[bytes, bytes] | None) -> tuple[bytes, bytes] | None:
        self.rows += 1
        self.size_bytes += 0 if row is None else len(row[1])
        return row

    def _get(self, key: bytes) -> bytes | None:
        row = self._engine_get(key)
        self.count(None if row is None else (key, row))
        return row

    def _last(self, start: bytes, end: bytes) -> tuple[bytes, bytes] | None:
        return self.count(self._engine_last(start, end))

    def _cursor(self, end: bytes) -> Cursor:
        return _CountedCursor(self, self._engine_cursor(end))

    def _scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        cursor = self._cursor(end)
        row = cursor.seek(start)
        while row is not None:
            yield row
            row = cursor.next()


class _CountedCursor:
    def __init__(self, counted: CountedReads, cursor: Cursor) -> None:
        self._counted = counted
        self._cursor = cursor

    def seek(self, key: bytes) -> tuple[bytes, bytes] | None:
        return self._counted.count(self._cursor.seek(key))

    def next(self) -> tuple[bytes, bytes] | None:
        return self._counted.count(self._cursor.next())
