"""Find the first rows of a query by reading its table in their order, under a budget.

The plan keeps its access path, its filter and its sort, and a run only gives them fewer documents. So a run
can always fall back to the access path: if the wanted rows are far apart, or if too many of them tie.

The order comes from the primary key (key_reading.py) or from an index (rewrites/incremental_sort.py). If
another index serves a condition, a run first reads one page of the access path, which is all for a rare
value. Otherwise the counted entries of that index limit the budget.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain, islice
from typing import NamedTuple

from stele.query.errors import EvaluationFailed
from stele.query.execute.run import Documents, Evaluate, Row, Rows, Table
from stele.query.plan.access_path import Access
from stele.query.plan.index_reading import IndexedTable, instead_of
from stele.query.plan.rewrites.counted_choice import UNCOUNTED_DOCUMENTS, CountedChoice
from stele.query.syntax.tree import Sort

ORDERED_KEYS_MIN = 256
ORDERED_KEY_DOCUMENTS = 32
"""A read in order may skip ORDERED_KEYS_MIN keys, plus one for this many documents of the table.

A key costs about five documents of a scan, so giving up adds a sixth to the scan.
"""

WANTED_ROW_DOCUMENTS = 12
"""A large LIMIT or OFFSET is read in order if the table has this many documents for each of its rows."""

WANTED_ROW_KEYS = 3
"""The keys that a row may take in the order of a primary key. Longer integers lie between the rows."""

ORDERED_KEY_ENTRIES = 4
"""A read in order may examine one key for this many entries of the index that it competes with."""

COUNTED_AHEAD = 8
"""Each count covers this many times the keys examined so far, so that few counts are needed."""

READS_MAX = 4
"""A subquery that runs more often in one statement scans the table, whose documents can be cached."""

Spend = Callable[[int], None]
"""Takes a number of examined keys from the budget. Raises GiveUp."""

Path = Callable[[IndexedTable, Row, Spend], Iterable[Documents]]
"""Reads groups of documents in one order. The documents of a group tie. Raises GiveUp."""


class GiveUp(Exception):
    """An attempt to read fewer documents cannot succeed at a low cost, so the access path goes on."""


class Ends(NamedTuple):
    """A query needs only the first rows in each order of `sorts`, which have the same expression.

    `computed` has the expressions that would be evaluated for the other rows, too. `may_skip`: neither they
    nor the query's conditions can fail. `has_let`: LET is evaluated for each document that is read.
    """

    sorts: tuple[Sort, ...] = ()
    computed: object = ()
    may_skip: bool = False
    has_let: bool = False


@dataclass
class _Run:
    """The state of an OrderedReading in one run. `path` is set while the first rows are read in order."""

    reads: int = 0
    path: Path | None = None
    wanted_rows: int = 0
    found_rows: int = 0
    begun: Documents | None = None
    """The documents of the access path, if their first page has been read."""


@dataclass(frozen=True, eq=False)
class OrderedReading:
    """Reads the `paths`, one for each order of `Ends`. `access` describes their index and conditions.

    `competing` is set if an index serves a condition that the paths do not.
    """

    paths: tuple[Path, ...]
    access: Access
    competing: CountedChoice | None

    def first_rows(
        self, rows: Rows, limit: Callable[[Row], int | None], identity: Evaluate | None = None
    ) -> Rows:
        """Reduce the filtered `rows` to the first `limit` in each order and their ties, if that is cheap.

        For DISTINCT, rows with the same `identity` count as one.
        """

        def first(row: Row) -> Iterator[Row]:
            run: _Run = row[0].built.setdefault(self, _Run())
            run.reads, run.wanted_rows = run.reads + 1, limit(row) or 0
            found, distinct = list[Row](), set[object]()
            try:
                for path in self.paths:
                    run.path, run.found_rows = path, 0
                    for each in rows(row):
                        found.append(each)
                        if identity is not None:
                            distinct.add(identity(each))
                        run.found_rows = len(distinct) or run.found_rows + 1
            except (GiveUp, EvaluationFailed):  # The access path may meet another error first.
                found, run.path = [], None
                yield from rows(row)
            run.path = run.begun = None
            yield from found

        return first

    def documents(self, table: Table, row: Row, planned: Callable[[], Documents]) -> Documents:
        """The documents for `first_rows`. `planned` reads those of the access path."""
        run: _Run = row[0].built.setdefault(self, _Run())
        if run.path is None:
            begun, run.begun = run.begun, None
            return planned() if begun is None else begun
        if not isinstance(table, IndexedTable) or run.reads * len(self.paths) > READS_MAX:
            raise GiveUp
        if self.competing is not None and run.begun is None:
            rest = iter(planned())
            page = [*islice(rest, UNCOUNTED_DOCUMENTS)]
            run.begun = chain(page, rest)
            if len(page) < UNCOUNTED_DOCUMENTS:
                raise GiveUp
        spend = self._budget(table, row, run.wanted_rows)
        table = instead_of(table, self.competing.planned, row) if self.competing else table
        if table.expect is not None:  # An index needs one more document to rule out a tie.
            table.expect(run.wanted_rows * (2 if self.competing else 1) + (self.access.index is not None))
        return _until_enough(run.path(table, row, spend), run)

    def _budget(self, table: IndexedTable, row: Row, wanted_rows: int) -> Spend:
        """Start a budget. Raises GiveUp if it is unlikely to suffice."""
        spare_keys = ORDERED_KEYS_MIN + table.size // ORDERED_KEY_DOCUMENTS
        if not 0 < wanted_rows <= max(spare_keys, table.size // WANTED_ROW_DOCUMENTS):
            raise GiveUp
        keys_max = spare_keys + wanted_rows * (1 if self.access.index else WANTED_ROW_KEYS)
        spent_keys = entries = 0

        def require(keys: int) -> None:
            nonlocal entries
            needed = keys * ORDERED_KEY_ENTRIES
            if self.competing is None or needed <= entries:
                return
            most = max(needed, UNCOUNTED_DOCUMENTS) * COUNTED_AHEAD
            entries = self.competing.fewest_entries(table, row, most)
            # If the entries are spread evenly, each wanted row takes `table.size / entries` keys.
            is_rare = not self.access.text and wanted_rows * table.size * ORDERED_KEY_ENTRIES > entries**2
            if entries < needed or (entries < most and is_rare):
                raise GiveUp

        def spend(keys: int) -> None:
            nonlocal spent_keys
            spent_keys += keys
            if spent_keys > keys_max:
                raise GiveUp
            require(spent_keys)

        require(wanted_rows)
        return spend


def _until_enough(groups: Iterable[Documents], run: _Run) -> Documents:
    for group in groups:
        yield from group
        if run.found_rows >= run.wanted_rows:
            return
