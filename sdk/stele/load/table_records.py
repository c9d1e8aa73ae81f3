"""The documents in the rows of a CSV file, a sheet or a Parquet file."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain, compress, islice
from typing import Any

from stele.client.bulk.target import BulkTarget
from stele.common.amounts import Notation
from stele.common.errors import InputError, UsageError
from stele.common.extras import install_advice
from stele.common.observer import Warn
from stele.load.column_types import Chooser
from stele.load.columns import Column, Refuse, documents
from stele.load.csv_file import read_table
from stele.load.field_names import check_matched, field_names
from stele.load.inference import ROWS_AT_ONCE, Profile, profiles_of
from stele.load.key_hashes import KeyHashes
from stele.load.keys import KeyRule, RecordRefused
from stele.load.options import LoadOptions, dates_of
from stele.load.sources import Source
from stele.load.tables import EMPTY_ROW, Table, listed
from stele.load.titles import expected_names
from stele.load.totals import Totals
from stele.rules.declaration import Declaration
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated
from stele.rules.initial_values import initial_values

Reader = Callable[[Refuse], Table]
"""Reads a table from its beginning."""

Record = dict[str, Any] | str
"""A document, or the reason why its row is refused."""


def _reader_of(source: Source, options: LoadOptions, known: Collection[str], totals: Totals) -> Reader:
    """Choose the reader for the file's format. Raises InputError if its library is missing."""
    try:
        if source.container == "xlsx":
            from stele.load.xlsx_file import Sheet

            return partial(Sheet(source.unpacked, source.name, options, known).table, totals)
        if source.container == "parquet":
            from stele.load.parquet_file import read_parquet

            return lambda refuse: _sifted(read_parquet(source.unpacked, source.name, options), totals, refuse)
    except ImportError as error:
        advice = install_advice(str(source.container))
        raise InputError(f"{source.name} needs a library that is missing ({error}): {advice}") from error
    return partial(read_table, source, options, known, totals.sifted)


def _sifted(table: Table, totals: Totals, refuse: Refuse) -> Table:
    def rows() -> Iterator[list[str]]:
        for number, row in totals.sifted(enumerate(table.rows, start=1), table.names, None):
            if not row:
                refuse(number, EMPTY_ROW)
            yield row or [""] * len(table.names)

    return replace(table, rows=rows())


def violation(error: ConstraintViolated) -> str:
    return f"breaks the rule {error.rule}: {error}"


class TableRecords:
    """Chooses the types of a table's columns, and converts its rows. Raises InputError and UsageError.

    The source must be rewindable. The constructor reads all of it, and refuses it if anything is in doubt.
    """

    def __init__(
        self,
        source: Source,
        options: LoadOptions,
        target: BulkTarget,
        rule: KeyRule | None,
        warn: Warn,
        *,
        is_exact: bool = False,
    ) -> None:
        declaration = target.declaration
        self._initials = initial_values(target.sql)
        keys = () if rule is None else rule.fields
        known = expected_names(options, declaration, keys)
        self.totals = Totals(options, keys, may_leave_out=source.container != "parquet")
        self._read, self._options = _reader_of(source, options, known, self.totals), options
        self._rules = None if declaration is None else rules_of(declaration)
        self.table = self._read(_ignore)
        self._fields = fields = field_names(source.name, self.table.names, declaration)
        self.rule = rule and rule.renamed(fields)
        keys = () if self.rule is None else self.rule.fields
        self._cell_keys = KeyHashes()
        profiles = self._survey(declaration)
        filled = [fields[each.name] for each in profiles if each.has_values]
        check_matched(source.name, fields.values(), filled, declaration, options.absent)
        chooser = Chooser(self.table, fields, options, target, keys, is_exact)
        self.columns = chooser.columns(profiles)
        self._check_key(keys)
        # A proposal stores nothing, and shows the chosen type for review.
        if chooser.doubts and not is_exact:
            raise InputError(f"{source.name}: {'. Also, '.join(chooser.doubts)}")
        for notice in (*self.table.notices, *self.totals.notices(source.name)):
            warn(notice)
        for doubt in chooser.doubts:
            warn(f"proposed as STRING: {doubt}")
        pairs = list(zip(self.columns, profiles, strict=True))
        self._checked = {column.name for column, each in pairs if _may_not_fit(column, each)}
        self._are_cells_keys = {column.name for column, each in pairs if _is_verbatim(column, each)} >= {
            *keys
        }

    def check(self) -> KeyHashes:
        """Raise InputError if a row does not fit the table. Returns the hashes of the records' keys."""
        if self._rules is None and not self._checked and self._are_cells_keys:
            return self._cell_keys
        skipped: dict[int, str] = {}
        table, hashes = self._read(skipped.setdefault), KeyHashes()

        def fail(number: int, reason: str) -> None:
            raise InputError(f"{table.name}: {table.place(number)}: {reason}")

        def refuse(number: int, reason: str, column: Column) -> None:
            if column.origin in ("file", "held") or column.name in self._checked:
                fail(number, reason)
            skipped.setdefault(number, reason)

        def keys() -> Iterator[str]:
            for number, record in enumerate(self._records(table.rows, skipped, refuse), start=1):
                if isinstance(record, str):
                    if self._rules is not None and record != EMPTY_ROW:
                        fail(number, f"the record {record}")
                elif self.rule is not None:
                    try:
                        yield self.rule.key_of(record, number)
                    except RecordRefused as error:
                        if self._rules is not None:
                            fail(number, str(error))

        hashes.add(keys())
        self._rules = None  # All rows obey them.
        return hashes

    def __iter__(self) -> Iterator[Record]:
        skipped: dict[int, str] = {}
        rows = self._read(skipped.setdefault).rows
        return self._records(rows, skipped, lambda number, reason, _: skipped.setdefault(number, reason))

    def _records(
        self, rows: Iterator[list[str]], skipped: dict[int, str], refuse: Callable[[int, str, Column], object]
    ) -> Iterator[Record]:
        nulls, empty = self._options.null, self._options.empty
        made = documents(rows, self.columns, refuse, nulls=nulls, empty=empty, explicit=self._initials)
        for number, document in enumerate(made, start=1):
            reason = skipped.pop(number, None)
            if reason is None and self._rules is not None:
                try:
                    self._rules.check(document)
                except ConstraintViolated as error:
                    reason = violation(error)
            yield document if reason is None else reason

    def _survey(self, declaration: Declaration | None) -> list[Profile]:
        """Profile each column over the whole file, finding errors and total rows before the load starts."""
        rows, names, options = self.table.rows, self.table.names, self._options
        by_name = {each.name: each for each in declaration.fields} if declaration else {}
        declared = {name: by_name[field] for name, field in self._fields.items() if field in by_name}
        if declaration is None and self.rule is not None and {*self.rule.fields} <= {*names}:
            rows = chain.from_iterable(self._noting_keys(rows, self.rule))
        profiles = profiles_of(rows, names, options.null, dates_of(options), declared)
        self.totals.check(self.table.name)
        self.table = self._read(_ignore)  # Totals do not count for the types of a sheet.
        return profiles

    def _noting_keys(self, rows: Iterator[list[str]], rule: KeyRule) -> Iterator[list[list[str]]]:
        """Yield the rows in portions, and hash their keys. This saves most files a trial conversion."""
        places, first = {name: self.table.names.index(name) for name in rule.fields}, 1
        while portion := list(islice(rows, ROWS_AT_ONCE)):
            columns = {name: [row[place] for row in portion] for name, place in places.items()}
            self._cell_keys.add(compress(rule.keys_of(columns, first), map(any, portion)))
            first += len(portion)
            yield portion

    def _check_key(self, keys: Sequence[str]) -> None:
        """Raises UsageError if no record can have a valid key."""
        columns = {column.name: column for column in self.columns}
        for name in keys:
            column = columns.get(name) or columns.get(name.partition(".")[0])
            if column is None or (column.name != name and column.type != "json" and column.field is None):
                raise UsageError(
                    f"there is no column {name!r} for the key; there are {listed(list(columns))}"
                )
            if column.type == "boolean" or (column.type == "number" and column.origin == "inferred"):
                raise UsageError(
                    f"the key's column {name!r} has type {column.type}; load it with --text {name}"
                )


def _ignore(number: int, reason: str) -> None:
    pass


def _is_verbatim(column: Column, profile: Profile) -> bool:
    """Whether a column's cells are the keys that their values give."""
    return column.date_format is None and (column.is_text or profile.verdict == "integer")


def _may_not_fit(column: Column, profile: Profile) -> bool:
    """Whether a column needs a trial conversion to show that its cells fit its type or notation."""
    if column.is_text:
        return False
    if column.origin == "named" or (column.origin == "inferred" and column.type == "integer"):
        return column.notation != Notation() or column.decimal_mark == "unknown"
    if column.type not in ("integer", "number"):
        return True
    has_point = column.decimal_mark in (None, ".")
    return not (profile.verdict == "integer" or (profile.verdict == "number" and has_point))
