"""Describe a plan in the format of SQLite's EXPLAIN QUERY PLAN."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from stele.query.plan.access_path import Access
from stele.query.plan.choices import Choices
from stele.query.syntax.schema import Index, create_index, path_of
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
    choices: Choices = field(default_factory=Choices)
    indexes: Sequence[Index] = ()

    @property
    def others(self) -> tuple[Access, ...]:
        """The reads of other indexes that a run may choose instead of `access`."""
        return tuple([each for each in self.choices.accesses if each.index is not self.access.index])

    @property
    def missing_index(self) -> str | None:
        """The statement that creates the missing index."""
        return create_index(self.table, self.wanted) if self.wanted else None

    @property
    def is_served(self) -> bool:
        """Whether the key or an existing index does the work of the missing index."""
        by_key, in_order, wanted = self.choices.by_key, self.choices.in_order, [*map(path_of, self.wanted)]
        if in_order and (index := in_order.access.index) and wanted[0] == path_of(index.fields[0]):
            return True
        exists = any([*map(path_of, each.fields)][: len(wanted)] == wanted for each in self.indexes)
        return exists or bool(by_key and by_key.key and wanted == [(by_key.key.name,)])

    def lines(self, name: str) -> list[str]:
        """The EXPLAIN lines for this table read, such as `SCAN cars AS c`. `name` is the table's alias."""
        source = self.table if name == self.table else f"{self.table} AS {name}"
        if self.totals is not None:
            step = f"TOTAL {source} USING PROVABLE INDEX {self.totals.name}"
            step += f" ({self.conditions})" if self.conditions else ""
            return [f"{step} GROUP BY {', '.join(self.grouped)}" if self.grouped else step]
        by_key, in_order = self.choices.by_key, self.choices.in_order
        others = [f"  OR {self._way(each)}, IF IT HAS FEWER ENTRIES" for each in self.choices.rivals]
        access = self.access
        if in_order is not None and in_order.competing is not None:
            others.append(f"  OR {self._way(in_order.access)} IN ORDER, IF THE FIRST ROWS COME SOON")
        elif in_order is not None:
            access = in_order.access
        elif by_key is not None:
            access = by_key.described
        way = self._way(access)
        return [f"{'SEARCH' if access.text else 'SCAN'} {source}{way and ' USING '}{way}", *others]

    def _way(self, access: Access) -> str:
        """Name the index or key of an access, with its conditions; empty for a plain scan."""
        by_key = self.choices.by_key
        if access.index is not None:
            name = f"INDEX {access.index.name}"
        elif by_key is not None and by_key.key is not None:
            name = "PRIMARY KEY"
        else:
            name = "DOCUMENT KEY" if by_key is not None or access.text else ""
        return f"{name} ({access.text})" if access.text else name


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
        first, *others = reading.lines(name)
        self.add(first)
        if reading.missing_index is not None and not reading.is_served:
            self._rows[-1]["missing_index"] = reading.missing_index
        for each in others:
            self.add(each)

    def include(self, other: Steps) -> None:
        """Add the steps of an attempt under a budget. It gives no advice, because it makes no long scan."""
        self.readings += [replace(each, wanted=()) for each in other.readings]
        for each in other.rows():
            self.add(each["step"])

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
