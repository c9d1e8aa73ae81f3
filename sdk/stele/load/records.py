"""Convert the records of an input file to the lines of a bulk load."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import islice
from typing import Any, ClassVar

import msgspec
from msgspec.structs import replace

from stele.client import BulkLine, BulkReport, Refusal
from stele.client.bulk.lines import Line
from stele.client.bulk.target import BulkTarget
from stele.client.limits import BULK_REFUSALS_KEPT_MAX
from stele.common.errors import InputError, UsageError
from stele.common.observer import Warn, log_warning
from stele.common.user_files import FileGrown, check_unchanged, status_of
from stele.format.canonical import parse_object
from stele.format.errors import CanonicalError
from stele.format.wording import plural
from stele.load.cells import exact_json
from stele.load.column_types import held_types
from stele.load.columns import stored_document
from stele.load.field_names import warn_of_unmatched
from stele.load.inference import ROWS_AT_ONCE
from stele.load.json_values import json_values
from stele.load.keys import KeyRule, RecordRefused, key_rule
from stele.load.options import DEFAULTS, LoadOptions, format_of
from stele.load.proposal import Proposal
from stele.load.replacing import without_replacements
from stele.load.sources import STANDARD_INPUT, Source, opened, seekable
from stele.load.table_records import TableRecords, violation
from stele.load.tables import EMPTY_ROW, listed
from stele.rules.declaration import FIELDS_MAX, Declaration, folded
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated, DeclarationInvalid

KEYS_WATCHED_MAX = 1_000_000
"""Keys remembered to detect records that replace each other."""

ENCODING_CURE = "name the file's encoding with --encoding, such as cp1252 or utf-16"
_NO_TARGET = BulkTarget("")
_TYPED_RECORDS = 200
"""How many JSON records have their types compared with the types in the table."""


class LastRecordCut(InputError):
    """A CSV file has grown after its unfinished last line was taken as a record."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{name} has grown after its last line was read without a line end, so that record may be "
            "incomplete. Correct its document, and load the header and the later lines as a file of their "
            "own. For a file whose rows are written in pieces, always give --skip-last-lines 1"
        )


def _fault(text: bytes) -> str:
    """Why a text is not a document. The errors of msgspec do not describe a lone surrogate."""
    try:
        parse_object(text)
    except CanonicalError as error:
        return str(error)
    return "it cannot be read"


def _whole_values(source: Source) -> Iterator[tuple[int, bytes]]:
    """The JSON values of a file with their lines. In a growing file, those that were whole at its opening."""
    value = None
    try:
        for value in json_values(source.begin(), source.name):
            yield value
    except FileGrown as grown:
        if not source.may_grow or (value is None and not grown.was_empty):
            raise


class Records:
    """The records of a CSV, JSON, xlsx or Parquet file, as the lines for `Ledger.bulk`.

    A refused record is replaced by a line that the server refuses, and an empty one by an empty line, so that
    every record keeps its line number when the load is repeated. Reading raises InputError and UsageError.
    A file that does not fit the table is refused before its first line. A growing text file is read up to the
    size that it had when it was opened, unless the options have `refuse_growth`.
    """

    _used_stdin: ClassVar[object] = None

    def __init__(
        self, path: str | os.PathLike[str], options: LoadOptions = DEFAULTS, *, warn: Warn = log_warning
    ) -> None:
        """`path` may be "-" for standard input. `warn` gets notices of surprising types and repeated keys."""
        self._path, self._options, self._warn = os.fspath(path), options, warn
        self._rule: KeyRule | None = None
        self._target, self._zone = _NO_TARGET, options.zone()
        self.reasons: dict[int, str] = {}
        """Maps record numbers (from 1) to why the client rejected them. Only the earliest are kept."""
        self.inferred: tuple[str, ...] = ()
        """The inferred column types, such as "price=number", to pass as `inferred` when repeating the load.

        Otherwise a correction to the file could change the types.
        """
        self.left_out = 0
        """How many rows the last complete reading left out as totals or closing remarks."""
        self.added_bytes = 0
        """How many bytes the file gained during the last complete reading, which has left them out."""
        self._keys: set[int] | None = set()

    def __iter__(self) -> Iterator[Line]:
        if self._path == STANDARD_INPUT:
            if Records._used_stdin is sys.stdin:
                self._warn(
                    "standard input was read before, so this load gets only the rest: to finish a failed "
                    "load, run the program again with the whole input and the same idempotency key"
                )
            Records._used_stdin = sys.stdin
        with self.open() as source:
            yield from self.lines(source)

    async def __aiter__(self) -> AsyncIterator[Line]:
        """Read in a thread, so that the file does not block the event loop."""
        lines = iter(self)
        while batch := await asyncio.to_thread(lambda: list(islice(lines, ROWS_AT_ONCE))):
            for line in batch:
                yield line

    def follow(self, target: BulkTarget) -> None:
        """Convert records to the types of a table. `Ledger.bulk` calls it."""
        self._target = target

    @contextmanager
    def open(self) -> Iterator[Source]:
        """Open the input file and yield a Source to pass to `lines()`. It also reports reading progress."""
        with ExitStack() as stack:
            encoding, refuse_growth = self._options.encoding, self._options.refuse_growth
            source = stack.enter_context(
                opened(self._path, encoding, cure=ENCODING_CURE, refuse_growth=refuse_growth)
            )
            if self._options.sheet is not None and source.container != "xlsx":
                raise UsageError(f"--sheet is for workbooks, and {source.name} is not one")
            if self._options.skip_last_lines and (
                source.container == "parquet" or not self._is_table(source)
            ):
                raise UsageError(
                    f"--skip-last-lines is for CSV files and workbooks, and {source.name} is neither"
                )
            yield source if source.container is None else stack.enter_context(seekable(source))
            self._check_ending(source)

    def lines(self, source: Source) -> Iterator[Line]:
        """Convert each record of the open file to one line of a bulk load request."""
        self._rule = key_rule(self._options.key, self._options.key_template, self._target.declaration)
        if self._options.key is None and not self._is_table(source) and self._has_envelopes(source):
            self._rule = key_rule(None, self._options.key_template)
        self.reasons, self._keys = {}, set()
        lines = self._table_lines(source) if self._is_table(source) else self._json_lines(source)
        if (
            self._rule is not None
            and self._rule.is_numbered
            and self._target.keys
            and not self._options.replace
        ):
            return without_replacements(lines, self._target, source.name)
        return lines

    def propose(self) -> Declaration:
        """A declaration for a new table, into which the file loads with the same options.

        Reads the whole file. Raises InputError and UsageError.
        """
        with self.open() as first, ExitStack() as stack:
            source = first if first.rewindable else stack.enter_context(seekable(first))
            declaration = self._proposed(source)
            if not declaration.fields:
                raise InputError(f"{source.name} has no field that can be declared")
            try:
                rules_of(declaration)
            except DeclarationInvalid as error:
                raise InputError(f"{source.name}: {error}") from error
            trial = Records(self._path, self._options, warn=lambda _: None)
            trial.follow(BulkTarget("", declaration))
            next(trial.lines(source), None)
        return declaration

    def refusals(self, report: BulkReport) -> list[Refusal]:
        """Return the report's rejected records, with the client's own reason where it rejected them."""
        return [
            replace(
                each, problem=replace(each.problem, detail=self.reasons.get(each.line, each.problem.detail))
            )
            for each in report.refusals
        ]

    def _check_ending(self, source: Source) -> None:
        """Warn of a file that has grown. Raises InputError for other changes, or if a record may be cut."""
        may_be_cut = source.ending.lacks_line_end and not self._options.skip_last_lines
        self.added_bytes = 0
        try:
            check_unchanged(source.raw)
        except FileGrown as grown:
            if may_be_cut:
                raise LastRecordCut(source.name) from None
            if not source.may_grow:
                raise
            self.added_bytes = grown.added_bytes
            self._warn(
                f"{source.name} has grown by {plural(grown.added_bytes, 'byte')} while it was read: these "
                "are left out, and so is a record that ends in them"
            )
        if may_be_cut and status_of(source.raw) is not None:
            log_warning(
                f"the last line of {source.name} has no line end, and counts as a whole record. If a program "
                "still writes to the file, check that record"
            )

    def _is_table(self, source: Source) -> bool:
        return source.container is not None or format_of(source.name, self._options.format)[0] == "csv"

    def _proposed(self, source: Source) -> Declaration:
        options, proposal = self._options, Proposal(self._zone)
        self._rule = key_rule(options.key, options.key_template)
        if not self._is_table(source):
            return proposal.declaration(self._json_documents(source), (), {}, self._warn)
        records = TableRecords(source, options, _NO_TARGET, self._rule, self._warn, is_exact=True)
        by_file = {column.name for column in records.columns if column.origin == "file"}
        given = {name: field for name, field in records.table.fields.items() if name in by_file}
        documents = (each for each in records if isinstance(each, dict))
        return proposal.declaration(documents, records.table.names, given, self._warn)

    def _json_documents(self, source: Source) -> Iterator[dict[str, Any]]:
        for line, text in _whole_values(source):
            try:
                document = self._document_in(text, _NO_TARGET)
            except ValueError as error:
                raise InputError(f"{source.name}: line {line}: the record {error}") from None
            if document is not None:
                yield document

    def _has_envelopes(self, source: Source) -> bool:
        """Whether a JSON file for a table with a primary key begins with {"key", "data", …}."""
        if self._rule is None or self._rule.declaration is None or not source.rewindable:
            return False
        text = next((text for _, text in _whole_values(source) if text), b"")
        with suppress(ValueError):  # The load reports it.
            first = exact_json(text.decode())
            return isinstance(first, dict) and "data" in first and not first.keys() >= {*self._rule.fields}
        return False

    def _document_in(self, text: bytes, target: BulkTarget) -> dict[str, Any] | None:
        """Parse the document in a JSON record, without rounding numbers. Raises ValueError.

        Returns None for an empty record, a deletion, or a write to another table.
        """
        if not text:
            return None
        value = exact_json(text.decode())
        if self._rule is None and isinstance(value, dict):
            if value.get("op") == "delete" or value.get("table", target.table) != target.table:
                return None
            if "data" not in value:
                raise ValueError('has no "data"; if it is the document, name its key with --key')
            value = value["data"]
        if not isinstance(value, dict):
            raise ValueError("is not a JSON object")
        return value

    def _stored(self, text: bytes, declaration: Declaration) -> dict[str, Any] | None:
        """Parse a JSON record, convert its fields to the declared types, and check the table's constraints.

        Returns None for an empty record, a deletion, or a write to another table. Raises ValueError.
        """
        document = self._document_in(text, self._target)
        if document is None:
            return None
        try:
            stored: dict[str, Any] = stored_document(declaration, document, self._zone)
            rules_of(declaration).check(stored)
        except ConstraintViolated as error:
            raise ValueError(violation(error)) from None
        return stored

    def _check_json(self, source: Source) -> None:
        """Read all of a file once, to detect errors before anything is loaded."""
        declaration, first = self._target.declaration, []
        names: dict[str, Any] = {}
        for number, (line, text) in enumerate(_whole_values(source), start=1):
            if number <= _TYPED_RECORDS and self._target.documents:
                first.append(text)
            try:
                stored = None if declaration is None else self._stored(text, declaration)
                if len(names) < FIELDS_MAX:
                    names |= stored or {}
                if stored is not None and self._rule is not None:
                    self._rule.key_of(stored, number)
            except ValueError as error:
                subject = "" if isinstance(error, RecordRefused) else "the record "
                raise InputError(f"{source.name}: line {line}: {subject}{error}") from None
        warn_of_unmatched(source.name, names, declaration, self._warn)
        self._compare_types(first)

    def _compare_types(self, texts: list[bytes]) -> None:
        """Warn if the records' JSON types differ from the types in the table. Nothing is converted."""
        documents = []
        for text in texts:
            with suppress(ValueError):  # The load reports it.
                documents.append(self._document_in(text, self._target) or {})
        held = held_types(self._target.documents or ())
        for field in self._target.declaration.fields if self._target.declaration else ():
            held.pop(folded(field.name), None)
        if other := [name for name, kinds in held_types(documents).items() if kinds - held.get(name, kinds)]:
            self._warn(
                f"the table holds other types than this file in {listed(other)}, and comparisons find only "
                "one type; a declared table converts or refuses such values"
            )

    def _json_lines(self, source: Source) -> Iterator[Line]:
        """Convert the values of a JSON file, in any layout, to bulk load lines.

        If a rule derives the keys, each value is a document. Otherwise it is {"key": …, "data": …, …}.
        """
        if source.rewindable:
            self._check_json(source)
        declaration = self._target.declaration
        for number, (_, text) in enumerate(_whole_values(source), start=1):
            if self._rule is None or not text:
                yield text
            elif declaration is None:
                yield self._undeclared_line(number, text)
            else:
                try:
                    stored = self._stored(text, declaration) or {}
                except ValueError as error:
                    yield self._refused(number, str(error))
                else:
                    yield self._line(number, stored, stored)

    def _undeclared_line(self, number: int, text: bytes) -> Line:
        try:
            # Decoded only for the key: the server gets the original text.
            return self._line(number, msgspec.json.decode(text, type=dict[str, Any]), msgspec.Raw(text))
        except msgspec.DecodeError:
            return self._refused(number, f"is not a valid JSON object: {_fault(text)}")
        except RecursionError:
            return self._refused(number, "is nested too deeply")

    def _table_lines(self, source: Source) -> Iterator[Line]:
        """Yield a bulk load line for each row. If no rule derives the keys, the server generates them."""
        records = TableRecords(source, self._options, self._target, self._rule, self._warn)
        self._rule = records.rule
        records.check()
        self.inferred = tuple(
            f"{each.name}={each.type}" for each in records.columns if each.origin == "inferred"
        )
        for number, record in enumerate(records, start=1):
            if isinstance(record, dict):
                yield self._line(number, record, record)
            else:
                yield b"" if record == EMPTY_ROW else self._refused(number, record)
        self.left_out = records.totals.count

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
                "history keeps both, and a write-once table only the first. For two documents, choose "
                "another --key, or --key-template"
            )
            self._keys = None
        elif len(self._keys) < KEYS_WATCHED_MAX:
            self._keys.add(hash(key))
