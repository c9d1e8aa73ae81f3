"""The documents in the rows of a CSV file, a sheet or a Parquet file."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain, islice
from typing import Any

from stele.client.bulk.target import BulkTarget
from stele.common.errors import InputError, UsageError
from stele.common.extras import install_advice
from stele.common.observer import Warn
from stele.load.amounts import Notation
from stele.load.column_types import Chooser
from stele.load.columns import Column, Refuse, documents
from stele.load.csv_file import read_table
from stele.load.field_names import field_names, warn_of_unmatched
from stele.load.inference import Profile, profiles_of
from stele.load.keys import KeyRule, RecordRefused
from stele.load.options import LoadOptions, dates_of
from stele.load.sources import Source
from stele.load.tables import EMPTY_ROW, Table, listed
from stele.load.titles import expected_names
from stele.load.totals import Totals
from stele.rules.declaration import folded
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated

SAMPLE_ROWS_MAX = 10_000
"""Size of the sample that determines column types if the input cannot be read twice."""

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

            return lambda _: _watched(read_parquet(source.unpacked, source.name, options), totals)
    except ImportError as error:
        advice = install_advice(str(source.container))
        raise InputError(f"{source.name} needs a library that is missing ({error}): {advice}") from error
    return partial(read_table, source, options, known, totals.sifted)


def _watched(table: Table, totals: Totals) -> Table:
    rows = totals.sifted(enumerate(table.rows, start=1), table.names, None)
    return replace(table, rows=(row for _, row in rows))


def violation(error: ConstraintViolated) -> str:
    return f"breaks the rule {error.rule}: {error}"


class TableRecords:
    """Chooses the types of a table's columns, and converts its rows. Raises InputError and UsageError."""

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
        keys = () if rule is None else rule.fields
        known = expected_names(options, declaration, keys)
        self.totals = Totals(options, keys, may_leave_out=source.container != "parquet")
        self._read, self._options, self._warn = (
            _reader_of(source, options, known, self.totals),
            options,
            warn,
        )
        self._declared = {folded(each.name) for each in declaration.fields} if declaration else set()
        self._rules = None if declaration is None else rules_of(declaration)
        self._skipped: dict[int, str] = {}
        self._sample: list[list[str]] | None = None
        """The first rows of a pipe that is longer than the sample; otherwise None."""
        self.table = self._read(_ignore if source.rewindable else self._skipped.setdefault)
        for notice in self.table.notices:
            warn(notice)
        profiles = self._survey() if source.rewindable else self._survey_pipe()
        fields = field_names(source.name, self.table.names, declaration, warn)
        warn_of_unmatched(source.name, list(fields.values()), declaration, warn)
        self.rule = rule and rule.renamed(fields)
        keys = () if self.rule is None else self.rule.fields
        self.columns = Chooser(self.table, fields, options, target, keys, is_exact).columns(profiles, warn)
        self._check_key(keys)
        self._checked = {
            column.name
            for column, each in zip(self.columns, profiles, strict=True)
            if _may_not_fit(column, each)
        }

    def check(self) -> None:
        """Raise InputError if a row does not fit the table. For a pipe, only the sample is checked."""
        if self._rules is None and not self._checked:
            return
        skipped = dict(self._skipped)
        table = self._read(skipped.setdefault) if self._sample is None else self.table
        rows = table.rows if self._sample is None else iter(self._sample)

        def fail(number: int, reason: str) -> None:
            raise InputError(f"{table.name}: {table.place(number)}: {reason}")

        def refuse(number: int, reason: str, column: Column) -> None:
            if column.origin in ("file", "held") or column.name in self._checked:
                fail(number, reason)
            skipped.setdefault(number, reason)

        records = self._records(rows, skipped, refuse)
        for number, record in enumerate(records, start=1):
            if self._rules is None or record == EMPTY_ROW:
                continue
            if isinstance(record, str):
                fail(number, f"the record {record}")
            elif self.rule is not None:
                try:
                    self.rule.key_of(record, number)
                except RecordRefused as error:
                    fail(number, str(error))
        if self._sample is None:
            self._rules = None  # All rows obey them.

    def __iter__(self) -> Iterator[Record]:
        skipped = self._skipped
        if self._sample is None:
            rows = self._read(skipped.setdefault).rows
        else:
            rows = self._rest_of_pipe(self._sample)
        return self._records(rows, skipped, lambda number, reason, _: skipped.setdefault(number, reason))

    def _records(
        self, rows: Iterator[list[str]], skipped: dict[int, str], refuse: Callable[[int, str, Column], object]
    ) -> Iterator[Record]:
        made = documents(rows, self.columns, refuse, nulls=self._options.null, empty=self._options.empty)
        for number, document in enumerate(made, start=1):
            reason = skipped.pop(number, None)
            if reason is None and self._rules is not None:
                try:
                    self._rules.check(document)
                except ConstraintViolated as error:
                    reason = violation(error)
            yield document if reason is None else reason

    def _profiles(self, rows: Iterator[list[str]]) -> list[Profile]:
        names, options = self.table.names, self._options
        marks = {name: options.decimal for name in names if folded(name) not in self._declared}
        return profiles_of(rows, names, options.null, dates_of(options), marks)

    def _survey_pipe(self) -> list[Profile]:
        """Profile the columns from a pipe's first rows. If that is all the input, check it like a file."""
        table, sample = self.table, list(islice(self.table.rows, SAMPLE_ROWS_MAX))
        if len(sample) == SAMPLE_ROWS_MAX:
            self._sample = sample
            return self._profiles(iter(sample))
        self._read = lambda _: replace(table, rows=iter(sample))
        self.table = self._read(_ignore)
        return self._survey()

    def _survey(self) -> list[Profile]:
        """Profile each column over the whole file, finding errors and total rows before the load starts."""
        profiles = self._profiles(self.table.rows)
        self._warn_of_totals()
        self.table = self._read(_ignore)  # Totals do not count for the types of a sheet.
        return profiles

    def _rest_of_pipe(self, sample: list[list[str]]) -> Iterator[list[str]]:
        yield from chain(sample, self.table.rows)
        self._warn_of_totals()

    def _warn_of_totals(self) -> None:
        for notice in self.totals.notices(self.table.name):
            self._warn(notice)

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


def _may_not_fit(column: Column, profile: Profile) -> bool:
    """Whether a column needs a trial conversion to show that its cells fit its type or notation."""
    if column.is_text:
        return False
    if column.origin not in ("file", "held"):
        return column.notation != Notation()
    if column.type not in ("integer", "number"):
        return True
    return not (profile.verdict == "integer" or (profile.verdict == "number" and column.decimal_mark is None))
