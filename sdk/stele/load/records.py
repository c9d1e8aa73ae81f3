"""Convert the records of an input file to the lines of a bulk load."""

from __future__ import annotations

import asyncio
import os
import re
from collections import deque
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from itertools import chain, islice
from typing import Any

import msgspec
from msgspec.structs import replace

from stele.client import BulkLine, BulkReport, Refusal
from stele.client.bulk_lines import Line
from stele.client.limits import BULK_REFUSALS_KEPT_MAX
from stele.errors import UsageError
from stele.format.canonical import parse_object
from stele.format.errors import CanonicalError
from stele.load.columns import INTEGER_MAX, ROWS_AT_ONCE, Column, Doubts, Inferred, documents, infer
from stele.load.csv_file import EMPTY_ROW, Table, read_table
from stele.load.json_values import json_values
from stele.load.options import DEFAULTS, LoadOptions, format_of
from stele.load.sources import Source, opened
from stele.observer import Warn, log_warning

SAMPLE_ROWS_MAX = 10_000
"""Size of the sample that determines column types if the input cannot be read twice."""

KEYS_WATCHED_MAX = 1_000_000
"""Keys remembered to detect records that replace each other."""

ENCODING_CURE = "name the file's encoding with --encoding, such as cp1252 or utf-16"
_placeholders = re.compile(r"\{([^{}]+)\}")


class RecordRefused(ValueError):
    """A record that cannot be sent, with the reason."""


@dataclass(frozen=True, slots=True)
class KeyRule:
    """A template for keys.

    Texts and fields alternate, beginning and ending with a text.
    """

    parts: tuple[str, ...]

    @property
    def fields(self) -> tuple[str, ...]:
        return tuple(name for name in self.parts[1::2] if name != "#")

    def key_of(self, document: Mapping[str, Any], number: int) -> str:
        """Raises RecordRefused."""
        if len(self.parts) == 3 and not self.parts[0] and not self.parts[2]:
            return _key_part(document, self.parts[1], number)
        return "".join(
            [
                _key_part(document, part, number) if place % 2 else part
                for place, part in enumerate(self.parts)
            ]
        )


def key_rule(field_name: str | None, template: str | None) -> KeyRule | None:
    """The rule that makes keys, or None if the lines contain them. Raises UsageError."""
    if field_name is not None and template is not None:
        raise UsageError("--key and --key-template exclude each other")
    if field_name is not None:
        return KeyRule(("", field_name, ""))
    if template is None:
        return None
    parts = tuple(_placeholders.split(template))
    if len(parts) == 1:
        raise UsageError('--key-template needs a field in braces, such as "{carrier}-{flight}" or "{#}"')
    return KeyRule(parts)


def _key_part(document: Mapping[str, Any], name: str, number: int) -> str:
    if name == "#":
        return str(number)
    value = _field(document, name)
    if isinstance(value, str):
        return value
    if isinstance(value, int) and not isinstance(value, bool):
        return str(value)
    if isinstance(value, float) and value.is_integer() and abs(value) <= INTEGER_MAX:
        return str(int(value))  # 7.0 is stored as 7.
    if value is None:
        found = "is not there"
    elif isinstance(value, dict) and value:
        found = f"is an object; name a field in it, such as '{name}.{next(iter(value))}'"
    else:
        found = "is neither text nor a whole number"
    raise RecordRefused(f"the key's field {name!r} {found}")


def _field(document: Mapping[str, Any], name: str) -> Any:
    """The field with this name, or at this path, such as `_id.$oid`."""
    if name in document:
        return document[name]
    first, _, rest = name.partition(".")
    inner = document.get(first)
    return _field(inner, rest) if rest and isinstance(inner, dict) else None


def _fault(text: bytes) -> str:
    """Why a text is no document. The errors of msgspec do not describe a lone surrogate."""
    try:
        parse_object(text)
    except CanonicalError as error:
        return str(error)
    return "it cannot be read"


class Records:
    """The records of a CSV or JSON file, as the lines for `Ledger.bulk`.

    A refused record is replaced by a line that the server refuses, and an empty one by an empty line, so that
    every record keeps its line number when the load is repeated. Reading raises InputError and UsageError.
    """

    def __init__(
        self, path: str | os.PathLike[str], options: LoadOptions = DEFAULTS, *, warn: Warn = log_warning
    ) -> None:
        """`path` may be "-" for standard input. `warn` gets notices of surprising types and repeated keys."""
        self._path, self._options, self._warn = os.fspath(path), options, warn
        self._rule: KeyRule | None = None
        self.reasons: dict[int, str] = {}
        """Why the first records were refused before they were sent, by their numbers from 1."""
        self.inferred: tuple[str, ...] = ()
        """The option `inferred` for a repetition, because a correction may change the types of columns."""
        self._keys: set[int] | None = set()

    def __iter__(self) -> Iterator[Line]:
        with self.open() as source:
            yield from self.lines(source)

    async def __aiter__(self) -> AsyncIterator[Line]:
        """Read in a thread, so that the file does not block the event loop."""
        lines = iter(self)
        while batch := await asyncio.to_thread(lambda: list(islice(lines, ROWS_AT_ONCE))):
            for line in batch:
                yield line

    def open(self) -> AbstractContextManager[Source]:
        """Open the file for `lines`. The source has the size and the position for a progress bar."""
        return opened(self._path, self._options.encoding, cure=ENCODING_CURE)

    def lines(self, source: Source) -> Iterator[Line]:
        """One line for each record of the open file."""
        self._rule = key_rule(self._options.key, self._options.key_template)
        self.reasons, self._keys = {}, set()
        is_csv = format_of(source.name, self._options.format)[0] == "csv"
        return self._csv_lines(source) if is_csv else self._json_lines(source)

    def refusals(self, report: BulkReport) -> list[Refusal]:
        """The refusals of a load, with the reasons for records that were not sent."""
        return [
            replace(
                each, problem=replace(each.problem, detail=self.reasons.get(each.line, each.problem.detail))
            )
            for each in report.refusals
        ]

    def _json_lines(self, source: Source) -> Iterator[Line]:
        """JSON values in any layout: documents with a key rule, otherwise {"key", "data", …}."""
        if source.rewindable:
            # Read all of it once, to detect errors before anything is loaded.
            deque(json_values(source.begin(), source.name), maxlen=0)
        for number, text in enumerate(json_values(source.begin(), source.name), start=1):
            if self._rule is None or not text:
                yield text
                continue
            try:
                # Decoded only for the key: the server gets the original text.
                yield self._line(number, msgspec.json.decode(text, type=dict[str, Any]), msgspec.Raw(text))
            except msgspec.DecodeError:
                yield self._refused(number, f"is no JSON object that can be read: {_fault(text)}")
            except RecursionError:
                yield self._refused(number, "is nested too deeply")

    def _csv_lines(self, source: Source) -> Iterator[Line]:
        """Rows as documents with typed columns. Without a key rule, the server generates keys."""
        options, doubts = self._options, Doubts()
        nulls = frozenset({"", *options.null})
        found: list[Inferred] | None = None
        if source.rewindable:
            # The pass over the file also detects errors before anything is loaded.
            table = read_table(source, options, lambda *_: None)
            found = infer(table.rows, table.names, nulls, doubts)
        skipped: dict[int, str] = {}
        table = read_table(source, options, skipped.setdefault)
        rows = table.rows
        if found is None:
            sample = list(islice(rows, SAMPLE_ROWS_MAX))
            found = infer(sample, table.names, nulls, doubts)
            rows = chain(sample, rows)
        columns = _columns(table, found, doubts, options, self._warn)
        _check_key(self._rule, columns)
        if not options.all_text:
            self.inferred = tuple(f"{column.name}={column.type}" for column in columns if not column.named)
        made = documents(rows, columns, skipped.setdefault, nulls=nulls, empty=options.empty)
        for number, document in enumerate(made, start=1):
            reason = skipped.pop(number, None)
            if reason is None:
                yield self._line(number, document, document)
            else:
                yield b"" if reason == EMPTY_ROW else self._refused(number, reason)

    def _line(self, number: int, document: dict[str, Any], data: dict[str, Any] | msgspec.Raw) -> Line:
        if self._rule is None:
            return BulkLine(data=data)
        try:
            key = self._rule.key_of(document, number)
        except RecordRefused as error:
            return self._refused(number, str(error))
        self._watch(key, number)
        return BulkLine(key=key, data=data)

    def _refused(self, number: int, reason: str) -> bytes:
        if len(self.reasons) < BULK_REFUSALS_KEPT_MAX:
            self.reasons[number] = reason
        return b"null"

    def _watch(self, key: str, number: int) -> None:
        """Report the first key that an earlier record had too, as when --key names the wrong field."""
        if self._keys is None:
            return
        if hash(key) in self._keys:
            self._warn(
                f"record {number} replaces an earlier one, because both have the key {key[:80]!r}; the "
                "history keeps both. For two documents, choose another --key, or --key-template"
            )
            self._keys = None
        elif len(self._keys) < KEYS_WATCHED_MAX:
            self._keys.add(hash(key))


def _columns(
    table: Table, found: list[Inferred], doubts: Doubts, options: LoadOptions, warn: Warn
) -> list[Column]:
    types, inferred = options.column_types(), options.inferred_types()
    unknown = sorted(set(types) - set(table.names))
    if unknown:
        raise UsageError(f"there is no column {unknown[0]!r}; there are {_listed(table.names)}")
    mark = options.decimal or ("unknown" if table.delimiter == ";" else None)
    columns: list[Column] = []
    decimals: list[str] = []
    grouped: list[str] = []
    for name, kind in zip(table.names, found, strict=True):
        if name in types:
            columns.append(Column(name, types[name], name not in inferred, mark))
        elif options.all_text or kind == "text":
            columns.append(Column(name, "text"))
        elif (mark == "," and kind != "integer") or (mark == "unknown" and name in doubts.grouped):
            grouped.append(name)
            columns.append(Column(name, "text"))
        elif kind == "decimal":
            decimals.append(name)
            columns.append(Column(name, "text"))
        else:
            columns.append(Column(name, kind))
    if decimals:
        warn(
            f"loaded as text, because numbers lose zeros at their end (3.10): {_listed(decimals)}; "
            f"for numbers give --number {decimals[0]}"
        )
    if grouped:
        warn(
            f"loaded as text, because a point in numbers may separate thousands: {_listed(grouped)}; for "
            f"numbers give --number {grouped[0]} and --decimal"
        )
    mixed = [name for name in doubts.mixed if name not in types and not options.all_text]
    if mixed:
        warn(
            f"loaded as text, although most cells are numbers: {_listed(mixed)}; one cell is "
            f"{doubts.mixed[mixed[0]][:80]!r}. See --number, --decimal and --null"
        )
    if table.unnamed:
        warn(f"without a name in the header: {_listed(sorted(table.unnamed))}; --columns names all columns")
    return columns


def _check_key(rule: KeyRule | None, columns: list[Column]) -> None:
    """Raises UsageError if no record can have a valid key."""
    types = {column.name: column.type for column in columns}
    for name in () if rule is None else rule.fields:
        if name not in types:
            raise UsageError(f"there is no column {name!r} for the key; there are {_listed(list(types))}")
        if types[name] in ("number", "boolean"):
            raise UsageError(f"the key's column {name!r} has type {types[name]}; load it with --text {name}")


def _listed(names: list[str]) -> str:
    shown = ", ".join(repr(name[:80]) for name in names[:20])
    return shown if len(names) <= 20 else f"{shown} and {len(names) - 20} more"
