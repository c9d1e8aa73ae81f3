"""One execution of a plan, with its tables and parameters."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from copy import copy
from itertools import chain, tee
from math import inf
from time import time_ns
from typing import Any, Final

from stele.format import index_keys
from stele.query.execute.counter_use import CounterUse
from stele.query.syntax.tree import Name
from stele.query.values.model import Bag, Value
from stele.query.values.projection import Projection
from stele.query.values.ranges import Range
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Field

Row = tuple[Any, ...]
Evaluate = Callable[[Row], Value]
Holds = Callable[[Row], bool]
Rows = Callable[[Row], Iterable[Row]]
Values = Callable[[Row], Iterable[Value]]
Step = Callable[[Value, Row], Value]
"""A step of a path, from a value to a part of it."""

Documents = Iterable[tuple[str, Value]]
"""(key, document) pairs."""

Find = Callable[[str | None, Sequence[Range], bool], Documents]
"""Reads documents within ranges of an index (None: the table's keys), in ascending or descending order."""

Total = Callable[[str, Sequence[index_keys.Range]], tuple[int, int] | None]
"""Returns the count and scaled-integer sum of disjoint provable index ranges; None if unavailable."""

Subtotals = Callable[[str, Sequence[index_keys.Range], int], Iterable[tuple[bytes, int, int]] | None]
"""A function (index name, ranges, n) that counts and sums index entries, grouped by their first n fields.

Yields (encoded field values, count, sum); a group may repeat. Returns None if totals are unavailable.
"""


WARNINGS_MAX = 10

LOOKUP_DOCUMENTS = 16
"""A lookup by key or index costs about as much as scanning this many documents."""

_LARGE_READS_UNKEPT = 3


class Unbound(Exception):
    """An expression needs a variable that is not bound yet."""


UNBOUND: Final = object()
"""The placeholder in the slot of a variable that is not bound yet."""


class Table:
    """The documents of a table, cached if a query needs them more than once."""

    def __init__(
        self,
        read: Callable[[], Iterator[tuple[str, Value]]],
        get: Callable[[str], Documents],
        find: Find | None = None,
        size: int = 0,
        *,
        is_counted: bool = False,
        total: Total = lambda index, ranges: None,
        subtotals: Subtotals = lambda index, ranges, fields: None,
    ) -> None:
        """`read` returns all documents in key order, `get` the one with a key, if it exists.

        Without `find`, ranges of keys need a full scan. `size` is the approximate number of documents,
        or the exact one if `is_counted`.
        """
        self._read = read
        self._get = get
        self._find = find
        self.size = size
        self.is_counted = is_counted
        self.total = total
        self.subtotals = subtotals
        self.has_key: Callable[[str], bool] = lambda key: any(get(key))
        """Whether a foreign key may refer to a key. In a node, keys of erased documents count too."""
        self.taken_keys: Container[str] = ()
        """The keys looked up so far that belong to erased documents and cannot be reused."""
        self.has_field: Callable[[Name, Callable[[Value], bool]], bool] = self._has_field
        """Tells whether any document has a field. Takes the name and a predicate that checks one document."""
        self.projected: Callable[[Projection], Table] | None = None
        """Returns a view of the table whose documents may lack the fields outside a projection."""
        self.lookups_max: float = inf
        """A join switches to a scan after this many lookups, however large the table is."""
        self.is_large = False
        self._reads = 0
        self._kept: list[tuple[str, Value]] | None = None
        self._shared: Iterator[tuple[str, Value]] | None = None

    def document(self, key: Value) -> Documents:
        return self._get(key) if type(key) is str else ()

    def _has_field(self, name: Name, is_in: Callable[[Value], bool]) -> bool:
        return any(is_in(document) for _, document in self.documents(keep=False))

    def within(self, index: str | None, ranges: Sequence[Range], *, descending: bool) -> Documents:
        """Read the documents in disjoint `ranges` of `index`, or of document keys if `index` is None.

        Documents outside the ranges may be returned too, so the caller must filter.
        """
        if self._find is not None:
            return self._find(index, ranges[::-1] if descending else ranges, descending)
        if index is None and all(each.equal for each in ranges):
            return chain.from_iterable(self.document(each.equal[0]) for each in ranges)
        return self.documents(keep=False)

    def is_worth_looking_up(self, lookups: int) -> bool:
        """Whether this number of lookups costs no more than a scan."""
        return lookups * LOOKUP_DOCUMENTS <= self.size and lookups <= self.lookups_max

    def is_worth_keeping(self) -> bool:
        """Count a scan, and say whether to cache it. A large table is cached only after a few scans."""
        self._reads += 1
        return not self.is_large or self._reads > _LARGE_READS_UNKEPT

    def documents(self, *, keep: bool) -> Documents:
        if self._kept is not None:
            return self._kept
        if not keep:
            return self._read()
        self._kept = list(self._read())
        return self._kept

    def shared_documents(self) -> Documents:
        """As `documents` with `keep`, but the table is read only as far as some caller has come."""
        if self._kept is not None:
            return self._kept
        if self._shared is None:
            (self._shared,) = tee(self._read(), 1)
        return copy(self._shared)


class RunContext:
    """The transaction, time, warnings and row count of one run.

    `rows` counts rows read, including intermediate rows of joins. `now` defaults to the start of the run.
    `user` is the principal whom the node has authenticated.
    """

    __slots__ = (
        "_began_ns",
        "_now",
        "as_stored",
        "counted",
        "defaults",
        "ledger",
        "locks",
        "numbers",
        "rows",
        "skip_numbers",
        "statement_us",
        "transaction",
        "user",
        "warnings",
        "whole_tables",
    )

    def __init__(
        self, transaction: str | None = None, now: Timestamp | None = None, user: str = "", ledger: str = ""
    ) -> None:
        self.transaction, self.user, self.ledger = transaction, user, ledger
        self._now, self._began_ns = now, time_ns()
        self.statement_us: int | None = None
        """The start of the statement, if `now` is the start of its transaction."""
        self.rows = 0
        self.warnings: list[str] = []
        self.locks: list[tuple[str, str, bool, bool]] = []
        """The rows of FOR UPDATE or FOR SHARE, as (table, key, whether it is shared, whether to wait)."""
        self.whole_tables: set[str] = set()
        """The tables that expressions have used as values."""
        self.as_stored: Callable[[str, str | None, Value], Value] = lambda table, key, document: document
        """Converts a new document to the form that later reads return, for RETURNING."""
        self.defaults: Callable[[tuple[Field, ...]], dict[str, Value]] | None = None
        """Evaluates the defaults of declared fields. None where a second run must give the same document."""
        self.numbers: Callable[[str, str, int], Sequence[int]] = lambda table, column, count: ()
        """Allocates `count` numbers from a column's counter; fewer if the counter is exhausted."""
        self.skip_numbers: Callable[[str, str, int], object] = lambda table, column, number: None
        """Moves a column's counter forward, so that it gives out no number below `number`."""
        self.counted = CounterUse()

    @property
    def now(self) -> Timestamp:
        if self._now is None:
            self._now = Timestamp.at(self._began_ns // 1_000)
        return self._now

    @property
    def statement_time(self) -> Timestamp:
        return self.now if self.statement_us is None else Timestamp.at(self.statement_us)

    def warn(self, message: str) -> None:
        """Add a warning for the sender of the statement, once."""
        if message not in self.warnings and len(self.warnings) < WARNINGS_MAX:
            self.warnings.append(message)


class Run:
    """The state of one execution of a plan. It is the first slot of every row.

    `tables` are values of any type by name: a database's tables, or values given by a test.
    """

    def __init__(
        self, tables: Mapping[str, Value], parameters: Sequence[Value], context: RunContext | None = None
    ) -> None:
        self.tables = tables
        self.context = context or RunContext()
        self.parameters = parameters
        self.built: dict[object, Any] = {}
        """Cache of what is computed once per run, such as the hash table of a join."""

        self.doubts_order = False
        """Whether an index has provided an order in which later rows may have wrong types."""

    def table(self, name: str) -> Value:
        """The value of a table used in an expression."""
        found = self.tables[name]
        if isinstance(found, Table):
            self.context.whole_tables.add(name)
            return Bag(document for _, document in found.documents(keep=True))
        return found


def once_a_run(evaluate: Evaluate, width: int) -> Evaluate:
    """Cache an expression's value for the run, unless it turns out to read the outer row.

    `width` is the number of slots in the outer row.
    """

    def compute(row: Row) -> Value:
        run: Run = row[0]
        found = run.built.get(compute)
        if found is None:
            try:
                found = evaluate((run, *[UNBOUND] * (width - 1)))
            except Unbound:
                found = UNBOUND
            run.built[compute] = found = (found,)
        return evaluate(row) if found[0] is UNBOUND else found[0]

    return compute
