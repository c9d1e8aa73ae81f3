"""The documents in the rows of a CSV file, a sheet or a Parquet file."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain, islice
from typing import Any

from stele.client.bulk_target import BulkTarget
from stele.errors import InputError, UsageError
from stele.load.cells import EMPTY_TEXT
from stele.load.column_types import Chooser
from stele.load.columns import Column, Refuse, documents
from stele.load.csv_file import read_table
from stele.load.inference import Profile, profiles_of
from stele.load.keys import KeyRule, RecordRefused
from stele.load.options import LoadOptions
from stele.load.sources import Source
from stele.load.tables import EMPTY_ROW, Table, listed
from stele.load.totals import LastRow, has_sum
from stele.observer import Warn
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated

SAMPLE_ROWS_MAX = 10_000
"""Size of the sample that determines column types if the input cannot be read twice."""

Reader = Callable[[Refuse], Table]
"""Reads a table from its beginning."""

Record = dict[str, Any] | str
"""A document, or the reason why its row is refused."""


def reader_of(source: Source, options: LoadOptions) -> Reader:
    """Raises InputError if the library for the file's format is missing."""
    try:
        if source.container == "xlsx":
            from stele.load.xlsx_file import Sheet

            return Sheet(source.unpacked, source.name, options).table
        if source.container == "parquet":
            from stele.load.parquet_file import read_parquet

            return lambda _: read_parquet(source.unpacked, source.name, options)
    except ImportError as error:
        raise InputError(
            f"{source.name} needs a library that is missing ({error}): install it with "
            f"pip install 'stele-ledger[{source.container}]'"
        ) from error
    return partial(read_table, source, options)


def violation(error: ConstraintViolated) -> str:
    return f"breaks the rule {error.rule}: {error}"


class TableRecords:
    """Chooses the types of a table's columns, and converts its rows. Raises InputError and UsageError."""

    def __init__(
        self,
        read: Reader,
        options: LoadOptions,
        target: BulkTarget,
        rule: KeyRule | None,
        warn: Warn,
        *,
        rewindable: bool,
        is_exact: bool = False,
    ) -> None:
        self._read, self._options, self._rule, self._warn = read, options, rule, warn
        self._rules = None if target.declaration is None else rules_of(target.declaration)
        self._rewindable = rewindable
        self._nulls = frozenset({"", *options.null, *([EMPTY_TEXT] if "" in options.null else [])})
        self._count: int | None = None
        self._skipped: dict[int, str] = {}
        self._sample: list[list[str]] = []
        if rewindable:
            self.table, profiles = self._survey()
        else:
            self.table = read(self._skipped.setdefault)
            self._sample = list(islice(self.table.rows, SAMPLE_ROWS_MAX))
            profiles = profiles_of(self._sample, self.table.names, self._nulls)
        for notice in self.table.notices:
            warn(notice)
        keys = () if rule is None else rule.fields
        self.columns = Chooser(self.table, options, target, keys, is_exact).columns(profiles, warn)
        self._check_key(keys)
        self._must_check = self._rules is not None or any(map(_may_not_fit, self.columns, profiles))

    def check(self) -> None:
        """Raises InputError if a row does not fit the table. Of a pipe, it sees only the sample."""
        if not self._must_check:
            return
        skipped = dict(self._skipped)
        table = self._read(skipped.setdefault) if self._rewindable else self.table
        rows = islice(table.rows, self._count) if self._rewindable else iter(self._sample)

        def fail(number: int, reason: str) -> None:
            raise InputError(f"{table.name}: {table.place(number)}: {reason}")

        def refuse(number: int, reason: str, column: Column) -> None:
            if column.origin in ("file", "held"):
                fail(number, reason)
            skipped.setdefault(number, reason)

        records = self._records(rows, skipped, refuse)
        for number, record in enumerate(records, start=1):
            if self._rules is None or record == EMPTY_ROW:
                continue
            if isinstance(record, str):
                fail(number, f"the record {record}")
            elif self._rule is not None:
                try:
                    self._rule.key_of(record, number)
                except RecordRefused as error:
                    fail(number, str(error))

    def __iter__(self) -> Iterator[Record]:
        skipped = self._skipped
        if self._rewindable:
            rows: Iterator[list[str]] = islice(self._read(skipped.setdefault).rows, self._count)
        else:
            rows = self._watched(chain(self._sample, self.table.rows))
        return self._records(rows, skipped, lambda number, reason, _: skipped.setdefault(number, reason))

    def _records(
        self, rows: Iterator[list[str]], skipped: dict[int, str], refuse: Callable[[int, str, Column], object]
    ) -> Iterator[Record]:
        made = documents(rows, self.columns, refuse, nulls=self._nulls, empty=self._options.empty)
        for number, document in enumerate(made, start=1):
            reason = skipped.pop(number, None)
            if reason is None and self._rules is not None:
                try:
                    self._rules.check(document)
                except ConstraintViolated as error:
                    reason = violation(error)
            yield document if reason is None else reason

    def _survey(self) -> tuple[Table, list[Profile]]:
        """Read the whole file, which also detects errors before anything is loaded. Leaves out a total."""
        table = self._read(_ignore)
        last = LastRow(table.rows)
        profiles = profiles_of(last, table.names, self._nulls)
        if self._options.keep_total:
            return table, profiles
        mark = self._options.decimal or ("," if table.delimiter == ";" else ".")
        is_sum = last.may_be_total and has_sum(
            last.cells, islice(self._read(_ignore).rows, last.count - 1), mark
        )
        if is_sum and last.is_named_total:
            self._count = last.count - 1
            self._warn(
                f"{table.name}: the last row, {last.label!r}, is the total of the others and is left out; "
                "--keep-total loads it"
            )
            profiles = profiles_of(islice(self._read(_ignore).rows, self._count), table.names, self._nulls)
        elif is_sum or last.label is not None:
            self._warn_of_total(table)
        return table, profiles

    def _watched(self, rows: Iterator[list[str]]) -> Iterator[list[str]]:
        last = LastRow(rows)
        yield from last
        if last.label is not None and not self._options.keep_total:
            self._warn_of_total(self.table)

    def _warn_of_total(self, table: Table) -> None:
        self._warn(
            f"{table.name}: the last row looks like a total, and is loaded as a record; see --keep-total"
        )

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
    """Whether only a conversion shows if a column has the type of the file or the table."""
    if column.origin not in ("file", "held") or column.is_text:
        return False
    if column.type not in ("integer", "number"):
        return True
    return not (profile.verdict == "integer" or (profile.verdict == "number" and column.decimal_mark is None))
