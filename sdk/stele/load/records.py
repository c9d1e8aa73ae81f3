"""Convert the records of an input file to the lines of a bulk load."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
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
from stele.common.user_files import FileGrown, check_unchanged
from stele.format.canonical import parse_object
from stele.format.errors import CanonicalError
from stele.format.wording import plural
from stele.load.cells import exact_json
from stele.load.columns import stored_document
from stele.load.dates import DateFormat
from stele.load.field_names import check_matched
from stele.load.inference import ROWS_AT_ONCE
from stele.load.json_dates import date_forms, with_iso_dates
from stele.load.json_keys import keys_in
from stele.load.json_values import json_values
from stele.load.key_hashes import KeyHashes
from stele.load.keys import KeyRule, RecordRefused, key_rule
from stele.load.options import DEFAULTS, LoadOptions, dates_of, format_of
from stele.load.proposal import Proposal
from stele.load.replacing import check_replacements
from stele.load.sources import STANDARD_INPUT, Source, opened, seekable
from stele.load.table_records import TableRecords, violation
from stele.load.tables import EMPTY_ROW
from stele.rules.declaration import FIELDS_MAX, Declaration
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated, DeclarationInvalid
from stele.rules.keys import document_key

ENCODING_CURE = "name the file's encoding with --encoding, such as cp1252 or utf-16"
_NO_TARGET = BulkTarget("")


class LastRecordCut(InputError):
    """A CSV file has grown after its unfinished last line was taken as a record."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{name} has grown after its last line was read without a line end, so that record may be "
            "incomplete. Correct its document, and load the header and the later lines as a file of their "
            "own. Load a file only when it is complete"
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
    A file that does not fit the table, or has two readings, is refused before its first line. Therefore a
    pipe is first copied to a temporary file.
    """

    _used_stdin: ClassVar[object] = None

    def __init__(
        self, path: str | os.PathLike[str], options: LoadOptions = DEFAULTS, *, warn: Warn = log_warning
    ) -> None:
        """`path` may be "-" for standard input. `warn` is told of titles and totals that are left out."""
        self._path, self._options, self._warn = os.fspath(path), options, warn
        self._rule: KeyRule | None = None
        self._target, self._zone = _NO_TARGET, options.zone()
        self._date_forms: dict[str, DateFormat] = {}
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

    def __iter__(self) -> Iterator[Line]:
        if self._path == STANDARD_INPUT:
            if Records._used_stdin is sys.stdin:
                raise InputError(
                    "standard input was read before: to finish a failed load, run the program again with "
                    "the whole input and the same idempotency key"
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
            is_ready = source.rewindable and source.container is None
            yield source if is_ready else stack.enter_context(seekable(source))
            self._check_ending(source)

    def lines(self, source: Source) -> Iterator[Line]:
        """Convert each record of the open file to one line of a bulk load request."""
        self._rule = key_rule(self._options.key, self._options.key_template, self._target.declaration)
        if self._options.key is None and not self._is_table(source) and self._has_envelopes(source):
            self._rule = key_rule(None, self._options.key_template)
        if self._is_table(source):
            records = TableRecords(source, self._options, self._target, self._rule, self._warn)
            self._rule, hashes, lines = records.rule, records.check(), partial(self._table_lines, records)
        else:
            hashes, lines = self._check_json(source), partial(self._json_lines, source)
        self._check_last_line(source)
        if not self._options.replace:
            is_numbered = self._rule is not None and self._rule.is_numbered
            check_replacements(source.name, lines(), hashes, self._target, is_numbered=is_numbered)
        self.reasons = {}
        yield from lines()

    def propose(self) -> Declaration:
        """A declaration for a new table, into which the file loads with the same options.

        Reads the whole file. Raises InputError and UsageError.
        """
        with self.open() as source:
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

    def _check_last_line(self, source: Source) -> None:
        """Raise InputError if a live log in CSV ends with what may be half a row."""
        if source.may_grow and source.ending.lacks_line_end and not self._options.skip_last_lines:
            raise InputError(
                f"the last line of {source.name} has no line end, and may be half a record; give "
                "--skip-last-lines 1 while a program writes to the file, and omit --no-refuse-growth "
                "afterwards"
            )

    def _check_ending(self, source: Source) -> None:
        """Report permitted growth. Raises InputError for other changes, or if a record may be cut."""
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

    def _is_table(self, source: Source) -> bool:
        return source.container is not None or format_of(source.name, self._options.format)[0] == "csv"

    def _proposed(self, source: Source) -> Declaration:
        options, proposal = self._options, Proposal(self._zone)
        self._rule = key_rule(options.key, options.key_template)
        if not self._is_table(source):
            return proposal.declaration(self._json_documents(source), (), {}, self._warn)
        records = TableRecords(source, options, _NO_TARGET, self._rule, self._warn, is_exact=True)
        records.check()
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
        if self._rule is None or self._rule.declaration is None:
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
        if self._date_forms:
            document = with_iso_dates(document, self._date_forms)
        try:
            # Lines with "data" are sent unchanged, and the server refuses a text for a number.
            stored: dict[str, Any] = stored_document(
                declaration, document, self._zone, reads_texts=self._rule is not None
            )
            rules_of(declaration).check(stored)
        except ConstraintViolated as error:
            raise ValueError(violation(error)) from None
        return stored

    def _check_json(self, source: Source) -> KeyHashes:
        """Read all of a file once, to detect errors before anything is loaded. Returns its keys' hashes."""
        hashes, declaration = KeyHashes(), self._target.declaration
        if declaration is None:
            hashes.add(keys_in(_whole_values(source), self._rule))
            return hashes
        self._date_forms = {}
        try:
            hashes.add(self._declared_keys(source, declaration))
        except InputError:
            # Only a file that does not fit pays for a survey. Lines with "data" are sent unchanged.
            if self._rule is not None:
                documents, given = self._json_documents(source), dates_of(self._options)
                self._date_forms = date_forms(source.name, documents, declaration, given)
            if not self._date_forms:
                raise
            hashes = KeyHashes()
            hashes.add(self._declared_keys(source, declaration))
        return hashes

    def _declared_keys(self, source: Source, declaration: Declaration) -> Iterator[str]:
        """Yield the keys of a JSON file. Raises InputError unless the file fits the declaration."""
        names: dict[str, Any] = {}
        for number, (line, text) in enumerate(_whole_values(source), start=1):
            try:
                stored = self._stored(text, declaration)
                if len(names) < FIELDS_MAX:
                    names |= stored or {}
                if stored is not None and self._rule is not None:
                    yield self._rule.key_of(stored, number)
                elif stored is not None and (key := document_key(declaration, stored)) is not None:
                    yield key
                else:
                    yield from keys_in([(line, text)], None)
            except ValueError as error:
                subject = "" if isinstance(error, RecordRefused) else "the record "
                raise InputError(f"{source.name}: line {line}: {subject}{error}") from None
        check_matched(source.name, names, names, declaration, self._options.absent)

    def _json_lines(self, source: Source) -> Iterator[Line]:
        """Convert the values of a JSON file, in any layout, to bulk load lines.

        If a rule derives the keys, each value is a document. Otherwise it is {"key": …, "data": …, …}.
        """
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

    def _table_lines(self, records: TableRecords) -> Iterator[Line]:
        """Yield a bulk load line for each row. If no rule derives the keys, the server generates them."""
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
        return BulkLine(key=key, data=data)

    def _refused(self, number: int, reason: str) -> bytes:
        if len(self.reasons) < BULK_REFUSALS_KEPT_MAX:
            self.reasons[number] = reason
        return b"null"
