"""Options for reading an input file. Error messages call them by their flags in `stele bulk`."""

# Annotations are not postponed, because `stele bulk` evaluates them for a subclass in another module.

import sys
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, tzinfo
from pathlib import PurePath
from typing import Literal, get_args, get_origin, get_type_hints
from zoneinfo import ZoneInfo

from stele.client.encoding import texts_of
from stele.common.errors import UsageError
from stele.load.columns import ColumnType, Empty
from stele.load.dates import DateFormat

BulkFormat = Literal["ndjson", "csv"]


@dataclass(frozen=True, kw_only=True)
class LoadOptions:
    """How to convert the input to documents and keys."""

    format: BulkFormat | None = None
    """ndjson or csv; by default from the file's name, otherwise ndjson, which accepts JSON in any layout: one
    value per line, one array, or consecutive values. With --key or --key-template each value is a document;
    without, it is {"key": …, "data": {…}}. xlsx and Parquet are recognised by their content."""

    encoding: str | None = None
    """Encoding of a file without a byte order mark, such as cp1252; by default UTF-8."""

    refuse_growth: bool = True
    """Fail if the file grows during the load, as an unfinished copy does. Turn it off to load a live log up
    to the size that it had at first."""

    key: str | None = None
    """Field of the document that is its key; within an object its path, such as '_id.$oid'."""

    key_template: str | None = None
    """Key from several fields, such as "{carrier}-{flight}"; {#} is the number of the record from 1."""

    replace: bool = False
    """Let a later record replace an earlier one with the same key, and let keys with the record number, {#},
    replace another file's documents."""

    delimiter: str | None = None
    """Delimiter of CSV cells: a character, or tab. By default detected in the file."""

    quotes: Literal["double", "none"] | None = None
    """none: a quote in a CSV file is an ordinary character. double: it encloses a cell, even if the cell's
    lines look like rows."""

    sheet: str | None = None
    """Sheet of a workbook that has several."""

    merged: Literal["first", "all"] | None = None
    """Which rows of a sheet get the value of a cell that is merged over several rows."""

    skip_lines: int | None = None
    """Number of lines of a CSV file, or rows of a sheet, above the header. By default detected."""

    skip_last_lines: int = 0
    """Number of lines of a CSV file, or rows of a sheet, to leave out at the end. Empty lines after them do
    not count."""

    columns: str | None = None
    """Names of all columns, separated by commas, replacing those in the header line."""

    no_header: bool = False
    """The first row is a record. Name the columns with --columns."""

    header: bool = False
    """The first row is the header, even if it looks like a record."""

    keep_total: bool = False
    """Load all rows as records, also totals and closing remarks."""

    drop_total: bool = False
    """Also leave out the rows that only may be totals or balances, instead of refusing the file."""

    absent: tuple[str, ...] = ()
    """Declared field that the records do not have under any name. May be repeated."""

    timezone: str | None = None
    """Zone of times that have none, such as UTC or Europe/Berlin: in fields declared as TIMESTAMP, and in the
    time columns of xlsx and Parquet."""

    date_format: str | None = None
    """Form of the dates or times in a CSV file or sheet, such as %d.%m.%Y or "%m/%d/%Y %H:%M". They are
    loaded as 2026-03-29 or 2026-03-29T09:00:00, in the columns in which all cells fit."""

    text: tuple[str, ...] = ()
    """Column to load as text even if it looks like numbers. May be repeated, like the next three."""

    integer: tuple[str, ...] = ()
    """Column to load as integers, in any notation: 007 is 7."""

    number: tuple[str, ...] = ()
    """Column to load as numbers, in any notation: 3.10 is 3.1."""

    decimal: Literal[".", ","] | None = None
    """Decimal mark of the file's numbers: a comma for 1.234,5, or a point for 1,234.5."""

    boolean: tuple[str, ...] = ()
    """Column to load as true and false."""

    inferred: tuple[str, ...] = ()
    """Column and the type that an earlier run has inferred for it, such as price=number. A load prints
    these flags, so that its repetition converts all cells in the same way."""

    all_text: bool = False
    """Load all columns as text."""

    null: tuple[str, ...] = ()
    """Cell that counts as empty, such as NA, with any white space. May be repeated."""

    empty: Empty = "absent"
    """How to load an empty cell: absent leaves the member out, null writes null."""

    def __post_init__(self) -> None:
        """Validate the options. Raises UsageError."""
        for name, kind in get_type_hints(LoadOptions).items():
            value, first = getattr(self, name), next(iter(get_args(kind)), None)
            if get_origin(kind) is tuple:
                object.__setattr__(self, name, texts_of(value))
            elif Literal in (get_origin(kind), get_origin(first)) and value is not None:
                choices = get_args(first) or get_args(kind)
                if value not in choices:
                    raise UsageError(f"{name} must be {' or '.join(choices)}, not {value!r}")
        if self.header and self.no_header:
            raise UsageError("--header and --no-header cannot be combined")
        if self.keep_total and self.drop_total:
            raise UsageError("--keep-total and --drop-total cannot be combined")
        for flag, count in (("--skip-lines", self.skip_lines), ("--skip-last-lines", self.skip_last_lines)):
            if count is not None and not 0 <= count <= sys.maxsize:
                raise UsageError(f"{flag} takes a number of lines, not {count}")
        dates_of(self)

    def zone(self) -> tzinfo | None:
        """The zone of --timezone. Raises UsageError."""
        if self.timezone is None or self.timezone == "UTC":
            return None if self.timezone is None else UTC
        try:
            return ZoneInfo(self.timezone)
        except (KeyError, ValueError, OSError):
            raise UsageError(
                f"--timezone takes UTC or a name like Europe/Berlin, not {self.timezone!r}"
            ) from None

    def inferred_types(self) -> dict[str, ColumnType]:
        """Parse the options `--inferred COLUMN=TYPE` into a map from column to type. Raises UsageError."""
        types: dict[str, ColumnType] = {}
        for each in self.inferred:
            name, _, kind = each.rpartition("=")
            if kind not in _INFERRED:
                raise UsageError(
                    f"--inferred takes a column and text, integer or number, as in price=number, not {each!r}"
                )
            types[name] = _INFERRED[kind]
        return types

    def column_types(self) -> dict[str, ColumnType]:
        """Map columns to the types set by --text, --inferred and the like. Raises UsageError on conflict."""
        types = self.inferred_types()
        given: tuple[tuple[ColumnType, tuple[str, ...]], ...] = (
            ("text", self.text),
            ("integer", self.integer),
            ("number", self.number),
            ("boolean", self.boolean),
        )
        for kind, names in given:
            for name in names:
                if types.setdefault(name, kind) != kind:
                    raise UsageError(f"column {name!r} is given as {types[name]} and as {kind}")
        return types


_INFERRED: Mapping[str, ColumnType] = {"text": "text", "integer": "integer", "number": "number"}


def dates_of(options: LoadOptions) -> DateFormat | None:
    """The format of --date-format. Raises UsageError, also for --timezone."""
    zone = options.zone()
    return None if options.date_format is None else DateFormat(options.date_format, zone)


DEFAULTS = LoadOptions()


def format_of(file: str, given: BulkFormat | None) -> tuple[BulkFormat, str]:
    """Return (format, default delimiter) for the file's extension. `given` overrides the format."""
    suffix = PurePath(file.lower().removesuffix(".gz")).suffix
    delimiter = "\t" if suffix in {".tsv", ".tab"} else ","
    return given or ("csv" if suffix in {".csv", ".tsv", ".tab"} else "ndjson"), delimiter
