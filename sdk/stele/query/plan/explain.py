"""Describe a plan in the format of SQLite's EXPLAIN QUERY PLAN."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from stele.query.plan.access_path import Access
from stele.query.plan.key_reading import KeyReading
from stele.query.syntax.schema import Index, create_index, quoted
from stele.query.syntax.tree import Sort, name_of


@dataclass(frozen=True, slots=True)
class Reading:
    """How a plan reads a table.

    `conditions` are those that an index can serve, as in `year>?`. `wanted` are the fields of a missing
    index. `totals` is the provable index whose counts and sums answer the query; for some parameters, a run
    falls back to `access`. `summed` is the field in SUM and AVG. `grouped` are the GROUP BY fields.
    """

    table: str
    access: Access
    conditions: str
    wanted: tuple[str, ...]
    totals: Index | None = None
    summed: str | None = None
    grouped: tuple[str, ...] = ()
    by_key: KeyReading | None = None

    @property
    def missing_index(self) -> str | None:
        """The statement that creates the missing index."""
        return create_index(self.table, self.wanted) if self.wanted else None

    def text(self, name: str) -> str:
        """The EXPLAIN line for this table read, such as `SCAN cars AS c`. `name` is the table's alias."""
        source = self.table if name == self.table else f"{self.table} AS {name}"
        if self.totals is not None:
            step = f"TOTAL {source} USING PROVABLE INDEX {self.totals.name}"
            step += f" ({self.conditions})" if self.conditions else ""
            return f"{step} GROUP BY {', '.join(self.grouped)}" if self.grouped else step
        if self.by_key is not None:
            return f"{'SEARCH' if self.by_key.terms else 'SCAN'} {source} USING {self.by_key.text}"
        index, narrowed = self.access.index, self.access.text
        verb = "SEARCH" if narrowed else "SCAN"
        if index is not None:
            source += f" USING INDEX {index.name}"
        elif narrowed:
            source += " USING DOCUMENT KEY"
        return f"{verb} {source} ({narrowed})" if narrowed else f"{verb} {source}"


@dataclass
class Steps:
    """The steps of a plan, in the order of the statement's text.

    Steps of subqueries are indented.
    """

    readings: list[Reading] = field(default_factory=list)
    _rows: list[dict[str, Any]] = field(default_factory=list)
    _depth: int = 0

    def add(self, text: str) -> None:
        self._rows.append({"step": "  " * self._depth + text})

    def read(self, reading: Reading, name: str) -> None:
        self.readings.append(reading)
        self.add(reading.text(name))
        key = reading.by_key and reading.by_key.key
        if reading.missing_index is not None and not (key and reading.wanted == (quoted(key.name),)):
            self._rows[-1]["missing_index"] = reading.missing_index

    def sort(self, order: Sequence[Sort], *, keeps_all: bool) -> None:
        keys = [(name_of(each.expression) or "…") + (" DESC" if each.descending else "") for each in order]
        self.add(f"{'SORT' if keeps_all else 'TOP-N SORT'} BY {', '.join(keys)}")

    @contextmanager
    def inside(self, text: str) -> Iterator[None]:
        """Indent steps added within the block, under `text`."""
        self.add(text)
        self._depth += 1
        try:
            yield
        finally:
            self._depth -= 1

    @contextmanager
    def left_out(self) -> Iterator[None]:
        """Discard the EXPLAIN lines added inside the `with` block, for work that is already listed."""
        rows, readings = len(self._rows), len(self.readings)
        yield
        del self._rows[rows:], self.readings[readings:]

    def rows(self) -> list[dict[str, Any]]:
        """The rows of EXPLAIN's answer."""
        return [dict(each) for each in self._rows]
