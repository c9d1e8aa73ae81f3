"""Run a query on the verified data fetched so far, and record its reads to find the missing proofs."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from stele.complete.advice import CANNOT, lacking_index
from stele.complete.parts import Entry, Part
from stele.complete.statement import IndexName, Statement
from stele.format.errors import InvalidName
from stele.format.index_keys import Range
from stele.format.names import check_document_key
from stele.query.errors import QueryError
from stele.query.execute.run import Documents, RunContext, Table
from stele.query.plan.provable_table import IndexRead, ProvableTable
from stele.query.syntax.tree import Name
from stele.query.values.documents import read
from stele.query.values.model import Value
from stele.query.values.timestamps import Timestamp
from stele.verify.limits import RANGES_MAX
from stele.wire.errors import NotProvable

EVERYTHING = Range(b"", b"")


@dataclass
class Proved:
    """The data proved so far: index ranges, and documents by table and key. None is a proved absence."""

    parts: Sequence[Part] = ()
    documents: Mapping[tuple[str, str], bytes | None] = field(default_factory=dict)


class Trial:
    """One run of a query on proved data. A read of unproved data finds nothing, and sets `has_gaps`.

    The run then continues, so that one run finds all the keys that a join needs proofs for. The result is
    valid only if `has_gaps` is false.
    """

    def __init__(
        self,
        statement: Statement,
        parameters: Sequence[Value],
        proved: Proved,
        signed: Collection[str] = (),
        now: Timestamp | None = None,
        *,
        has_subtotals: bool = False,
        for_receipt: bool = False,
    ) -> None:
        """Prepare a run of `statement` on the data in `proved`.

        Counts and sums normally come from an index's stored totals. They are computed from rows for the
        `signed` tables, and for all GROUP BY groups unless `has_subtotals`. With `for_receipt`, or without a
        provable index, the check whether any document has a given field uses only the proved documents: a
        receipt must not disclose a whole table just for that check.
        """
        self.statement = statement
        self.parameters = parameters
        self.context = RunContext(now=now)
        self.has_gaps = False
        self.failure: QueryError | None = None
        self.reads: dict[IndexName, list[IndexRead]] = {}
        self.totals: dict[IndexName, dict[Range, None]] = {}
        self.subtotals: dict[tuple[IndexName, int], dict[Range, None]] = {}
        """The ranges whose group totals the query needs, by index and number of grouped fields."""
        self.keys: dict[tuple[str, str], None] = {}
        self.scanned: set[str] = set()
        self.exhausted: dict[IndexName, int] = {}
        """For each index of which the query needed more entries than were fetched, the number fetched."""
        self.assumed_absent: set[tuple[str, str]] = set()
        """(table, field) for each field that the run assumed absent because no fetched document has it."""
        self.has_inner_field = False
        """Whether a field in a subquery's documents shadows a declared field of an outer query's table."""
        self._for_receipt = for_receipt
        self._proved = proved
        self._signed = signed
        self._has_subtotals = has_subtotals

    def run(self) -> list[Value]:
        """Run the query, and return the rows produced before it first needed data that is not yet proved.

        A QueryError, which missing data may cause, sets `failure` and gives []. Raises NotProvable.
        """
        try:
            return [each for each in self.rows() if not self.has_gaps]
        except QueryError as error:
            self.failure = error
            return []

    def rows(self) -> Iterator[Value]:
        """Evaluate the query lazily. Raises QueryError and NotProvable."""
        tables = {name: self._table(name) for name in self.statement.entries}
        yield from self.statement.plan.rows(tables, self.parameters, self.context)

    @property
    def reads_once(self) -> bool:
        """Whether one pass through an index is all that the query needs."""
        return (
            self.statement.has_one_source
            and sum(map(len, self.reads.values())) == 1
            and not (self.totals or self.subtotals or self.keys or self.statement.in_key_order)
        )

    def _table(self, name: str) -> Table:
        scan, get = partial(self._scan, name), partial(self._get, name)
        if (declaration := self.statement.entries[name].declaration) is None:
            table = Table(scan, get)
        else:
            total, subtotals = partial(self._total, name), partial(self._subtotals, name)
            table = ProvableTable(declaration, partial(self._read, name), total, scan, get, subtotals)
        table.size = sys.maxsize  # A join must not replace its lookups with a scan.
        if self._for_receipt or not self.statement.indexes[name]:
            table.has_field = partial(self._has_field, name)
        return table

    def _has_field(self, table: str, field: Name, is_in: Callable[[Value], bool]) -> bool:
        parts = [each for each in self._proved.parts if each.table == table]
        found = [self._documents(table, each.entries) for each in parts]
        found += [iter(self._get(table, key)) for name, key in self._proved.documents if name == table]
        if any(is_in(document) for each in found for _, document in each):
            self.has_inner_field = True
            return True
        if all(each.within([EVERYTHING], descending=False) is None for each in parts):
            name = '"' + field.text.replace('"', '""') + '"' if field.is_quoted else field.text
            self.assumed_absent.add((table, name))
            self.context.warn(
                f"{name} means a field of the outer query unless a document of table {table!r} has "
                f"it, and the {'receipt' if self._for_receipt else 'proof'} does not show all of them: write "
                "its table before the name"
            )
        return False

    def _parts(self, table: str, index: str) -> list[Part]:
        return [each for each in self._proved.parts if (each.table, each.index) == (table, index)]

    def _total(self, table: str, index: str, ranges: Sequence[Range]) -> tuple[int, int] | None:
        if table in self._signed or not _added(self.totals.setdefault((table, index), {}), ranges):
            return None
        for part in self._parts(table, index):
            if (found := part.total(ranges)) is not None:
                return found
            if part.within(ranges, descending=False) is not None:
                return None
        self.has_gaps = True
        return 0, 0

    def _subtotals(
        self, table: str, index: str, ranges: Sequence[Range], fields: int
    ) -> list[tuple[bytes, int, int]] | None:
        if table in self._signed or not self._has_subtotals:
            return None
        if not _added(self.subtotals.setdefault(((table, index), fields), {}), ranges):
            return None
        for part in self._parts(table, index):
            if (found := part.subtotals(ranges, fields)) is not None:
                return found
            if part.within(ranges, descending=False) is not None:
                return None
        self.has_gaps = True
        return []

    def _read(self, table: str, wanted: IndexRead) -> Documents:
        return self._documents(table, self._entries(table, wanted))

    def _entries(self, table: str, wanted: IndexRead) -> Iterable[Entry]:
        """Add an index read to `self.reads`, and return its proved entries.

        The result is a list if all entries are proved. Otherwise it yields only the leading entries, if any.
        """
        self.reads.setdefault((table, wanted.index), []).append(wanted)
        for part in self._parts(table, wanted.index):
            if (found := part.within(wanted.ranges, descending=wanted.descending)) is not None:
                return found
            if part.begins(wanted.ranges, descending=wanted.descending):
                return self._first(part)
        self.has_gaps = True
        return ()

    def _first(self, part: Part) -> Iterator[Entry]:
        yield from part.entries
        self.has_gaps = True
        self.exhausted[part.table, part.index] = len(part.entries)

    def _scan(self, table: str) -> Iterator[tuple[str, Value]]:
        statement = self.statement
        if not statement.indexes[table]:
            raise lacking_index(statement.entries[table], statement.plan.readings)
        self.scanned.add(table)
        found = self._entries(table, IndexRead(statement.indexes[table][0].name, [EVERYTHING]))
        # Key order is that of a node. Pages keep the order of the index, however much of it is at hand.
        if table in statement.in_key_order or (isinstance(found, list) and not statement.is_page):
            found = sorted(found, key=lambda each: each.key)
        return self._documents(table, found)

    def _get(self, table: str, key: str) -> Documents:
        try:
            check_document_key(key)
        except InvalidName:
            return ()
        self.keys[table, key] = None
        self.has_gaps |= (table, key) not in self._proved.documents
        payload = self._proved.documents.get((table, key))
        return () if payload is None else self._documents(table, [Entry(b"", key, payload)])

    def _documents(self, table: str, entries: Iterable[Entry]) -> Iterator[tuple[str, Value]]:
        declaration = self.statement.entries[table].declaration
        return ((each.key, read(each.payload, declaration)) for each in entries)


def _added(wanted: dict[Range, None], ranges: Sequence[Range]) -> bool:
    """Add `ranges` to `wanted`. Return False, adding none, if the total would exceed RANGES_MAX."""
    if len(wanted) + sum(each not in wanted for each in ranges) > RANGES_MAX:
        return False
    wanted.update(dict.fromkeys(ranges))
    return True


class StreamedTrial(Trial):
    """Reruns a query that needs one pass through an index, on streamed entries that it does not keep."""

    def __init__(self, trial: Trial, entries: Iterator[Entry]) -> None:
        super().__init__(trial.statement, trial.parameters, Proved(), trial._signed, trial.context.now)
        (((table, _), (wanted,)),) = trial.reads.items()
        self._unread: tuple[str, IndexRead] | None = table, wanted
        self._stream = entries

    def rows(self) -> Iterator[Value]:
        for each in super().rows():
            if self.has_gaps:
                break
            yield each
        if self.has_gaps:
            raise NotProvable(f"{CANNOT}: the query reads a long range, and then more", code="too-large")

    def _entries(self, table: str, wanted: IndexRead) -> Iterable[Entry]:
        if self._unread != (table, wanted):
            return super()._entries(table, wanted)
        self._unread = None
        return self._stream
