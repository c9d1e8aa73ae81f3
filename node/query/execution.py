"""Plans and runs one statement, in a worker process or in the node."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache, partial
from itertools import islice
from math import inf
from time import monotonic
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from node import limits
from node.query.canonical_rows import canonical_pieces, check_repeatable
from node.query.changes import LEFT_OUT
from node.query.codec import Codec, CodecName, codec
from node.query.counted_pages import CountedPages, IndexMissing
from node.query.messages import Answer, Lacks, Postgres, Read, Refusal, Rows, StatementRequest, Write
from node.query.missed import MissedFieldCheck
from node.query.pages import CoverageWarnings, LagWarnings, Reader, SkipNumbers, TakeNumbers
from node.query.postgres import PostgresMetadata, check_repeatable_postgres, prepare_postgres, with_sqlstate
from node.query.reading import Tables, entry_of
from stele.format.errors import CanonicalError, InvalidName
from stele.format.limits import DOCUMENT_SIZE_BYTES_MAX, TRANSACTION_ROWS_ASSURED
from stele.format.names import check_document_key
from stele.query.errors import EvaluationFailed, KeyExists, LiteralInvalid, QueryError, QueryInvalid
from stele.query.execute.run import Row, Run, RunContext
from stele.query.missed import Names, named_paths
from stele.query.plan.changes import Change
from stele.query.plan.explain import Reading
from stele.query.plan.observed import Observed
from stele.query.plan.past import History, JournalRange, Moment, Past, Snapshot
from stele.query.plan.statement import Plan, past_sources, plan
from stele.query.postgres.schema_steps import SchemaSteps
from stele.query.syntax.declarations import creation_warnings
from stele.query.syntax.other_databases import instead_of_renaming
from stele.query.syntax.schema import SchemaChange, Table
from stele.query.syntax.templates import TEMPLATE_LITERALS
from stele.query.syntax.tokens import may_read_past, without_literals
from stele.query.values.answers import may_have_long_number, plain_lines, portable, types_of
from stele.query.values.model import MISSING, Value
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Declaration, Field
from stele.rules.differences import comparable
from stele.rules.errors import ConstraintViolated
from stele.rules.table import TableEntry
from stele.rules.value_types import Types
from stele.wire.postgres import PAGE_RULE, LastNumbers, command_tag
from stele.wire.problem_rules import ANSWER_RULE

_LESS = "select less, page it with ORDER BY, LIMIT and OFFSET"

ROWS_ENCODED_AT_ONCE = 32
ROWS_AT_ONCE_SIZE_BYTES = 64 << 10
ROWS_AT_ONCE_S = 0.05
"""How long result rows may wait in a batch. The batch is sent earlier when it reaches
ROWS_AT_ONCE_SIZE_BYTES, or when the query needs more documents.
"""


CONDITIONS_LENGTH_MAX = 200
"""Characters kept of a statement's conditions in the statistics."""

Sources = Mapping[str, Callable[[Row], Past]]
Former = tuple[tuple[str, TableEntry | None], ...]
"""(name in the plan, table's entry) for each AS OF or `history()` source of a statement."""

Send = Callable[[Lacks | Rows | Read], None]

codec_named = lru_cache(codec)


class Prepared(NamedTuple):
    """A planned statement.

    `shown` is its text with literals masked. `postgres` is set only in PostgreSQL's dialect. `paths` are the
    document paths that it names. `lacking` has the CREATE INDEX statement for each table that lacks an index.
    """

    plan: Plan
    shown: str
    postgres: PostgresMetadata | None = None
    paths: frozenset[Names] = frozenset()
    lacking: Mapping[str, str] = {}


REFUSED = (QueryError, ConstraintViolated, IndexMissing, MemoryError, RecursionError)
"""The errors of a statement that `refusal_of` explains."""


def refusal_of(error: Exception, ask: StatementRequest) -> Refusal:
    refusal = _refusal_of(error)
    return refusal if ask.postgres is None else with_sqlstate(refusal, error)


def _refusal_of(error: Exception) -> Refusal:
    match error:
        case IndexMissing():
            return Refusal("query-too-large", str(error))
        case ConstraintViolated():
            return Refusal("constraint-violation", str(error), error.field, error.rule)
        case MemoryError():
            return Refusal("query-too-large", "the query exceeds its memory limit")
        case RecursionError():
            return Refusal("query-too-large", "the query or a document is nested too deeply")
        case KeyExists():
            return Refusal("query-invalid", str(error), rule="key")
        case EvaluationFailed() | LiteralInvalid():
            return Refusal("query-invalid", str(error), rule="value")
    return Refusal("query-invalid", str(error))


def schemas_of(tables: Iterable[Table]) -> tuple[Table, ...]:
    """The tables without document counts and index statistics, for use as a plan cache key."""
    return tuple(
        [
            replace(
                each,
                indexes=tuple([replace(index, contents=None) for index in each.indexes]),
                documents=0,
                is_counted=False,
            )
            for each in tables
        ]
    )


def former_declarations(ask: StatementRequest, sources: Sources, reader: Reader) -> Former:
    """Fetch the declaration for each AS OF or history source of a statement. Raises REFUSED."""
    parameters = codec_named(ask.codec).parameters(deepcopy(ask.parameters), ask.types)
    row = (Run({}, parameters, context_of(ask)),)
    found = []
    for name, source in sources.items():
        # EXPLAIN needs no parameters, and the run reports a wrong number of them.
        with suppress(IndexError):
            found.append((name, entry_of(source(row), reader, by_label=ask.postgres is not None)))
    return tuple(found)


def sources_of(
    statement: str, tables: Sequence[Table], codec_name: CodecName, postgres: Postgres | None = None
) -> Sources:
    """Find where a statement reads historical data, as with AS OF or `history()`. Raises REFUSED."""
    if postgres is not None:
        from stele.query.postgres.statement import past_sources as postgres_sources

        return postgres_sources(
            statement, tables, parameter_types=postgres.parameter_types, time_zone=postgres.time_zone
        )
    names = [each.name for each in tables if each.may_read and not each.is_dropped]
    dropped = [each.name for each in tables if each.may_read and each.is_dropped]
    return past_sources(statement, names, codec_named(codec_name).literals, dropped=dropped)


def context_of(ask: StatementRequest) -> RunContext:
    context = RunContext(
        ask.transaction, None if ask.now is None else Timestamp.at(ask.now), ask.user, ask.ledger
    )
    context.statement_us = ask.statement_us
    return context


def prepare(
    statement: str,
    tables: Sequence[Table],
    codec_name: CodecName,
    strict: bool,
    postgres: Postgres | None = None,
    former: Former = (),
    is_template: bool = False,
) -> Prepared:
    """Plan a statement, or a template (node.query.reuse). Raises REFUSED."""
    if postgres is not None:
        found = Prepared(*prepare_postgres(statement, tables, postgres, dict(former), is_template))
        return found._replace(lacking=_lacking(found.plan.readings))
    try:
        planned = plan(
            statement,
            [each.name for each in tables if each.may_read and not each.is_dropped],
            [each.name for each in tables if each.may_write and not each.is_dropped],
            {each.name: each.indexes_of_stored for each in tables},
            TEMPLATE_LITERALS if is_template else codec_named(codec_name).literals,
            dropped=[each.name for each in tables if each.may_read and each.is_dropped],
            strict=strict,
            declarations={each.name: each.typed_declaration for each in tables}
            | {name: each.declaration if each else None for name, each in former},
        )
    except QueryInvalid as error:
        raise instead_of_renaming(statement, tables) or error from None
    paths = named_paths(planned.tree if planned.readings and codec_name != "ion" else None)
    lacking = _lacking(each for each in planned.readings if not _wants_initials(each, tables))
    return Prepared(planned, without_literals(statement), paths=paths, lacking=lacking)


def _lacking(readings: Iterable[Reading]) -> dict[str, str]:
    return {each.table: each.missing_index for each in readings if each.missing_index}


def execute(
    ask: StatementRequest,
    prepared: Prepared,
    tables: Sequence[Table],
    values: Codec,
    reader: Reader,
    send: Send,
) -> Answer | Refusal:
    """Run a planned statement. `tables` must include the request's tables that the statement names.

    Raises REFUSED, and what `values`, `reader` and `send` raise.
    """
    planned, shown, postgres, paths, lacking = prepared
    if postgres is not None and ask.describes:
        return Answer(msgspec.json.encode(postgres.description))
    found = _RowBatcher(ask, values, send, b"" if postgres is None else postgres.columns_line)
    context = context_of(ask)
    warns_by_pages = any("." in ".".join(each) for each in paths)
    # Replicas of 0.8.0 must sign the same warnings.
    may_miss = paths and (warns_by_pages or planned.past_tables) and not ask.is_cosigned
    missed = MissedFieldCheck(paths, context.warn) if may_miss else None

    def tag(rows: int) -> str:
        return "" if postgres is None else command_tag(postgres.description.command, rows)

    if ask.is_cosigned:
        check_repeatable(ask.statement, planned) if postgres is None else check_repeatable_postgres(planned)
    planned.check_parameters(len(ask.parameters))
    parameters = values.parameters(ask.parameters, ask.types)
    if isinstance(planned.schema_change, SchemaChange | SchemaSteps):
        change = planned.schema_change
        if ask.postgres is not None and isinstance(change, SchemaSteps):
            from stele.query.postgres.default_rows import with_initial_values

            change = with_initial_values(change, context, ask.postgres.time_zone)
        return Answer(found.take(), schema_change=change, tag=tag(0))
    if ask.scans:
        lacking = {}
    if lacking:
        send(Lacks([*lacking.values()]))
    if postgres is not None and not ask.is_cosigned:  # Replicas of 0.8.0 must sign the same warnings.
        for warning in postgres.warnings:
            context.warn(warning)
    if planned.ignored is not None:
        existing = next(each for each in tables if each.name == planned.ignored.table)
        write_once = existing.entry.write_once_seq is not None
        for warning in creation_warnings(planned.ignored, comparable(existing), write_once):
            context.warn(warning)
    is_limited = ask.refuses_scans or planned.changes is not None or ask.codec == "ion"
    prefers_speed = ask.prefers_speed and not ask.strict  # A join that scans can meet documents that fail.
    warn = None if is_limited else context.warn
    pages = CountedPages(reader, found.send, missed, lacking, ask.scanned_max, warn)
    readable = Tables(
        tables,
        pages,
        values,
        prefers_speed=prefers_speed,
        is_cosigned=ask.is_cosigned,
        warns_by_pages=warns_by_pages,
        warn_of_erasure=context.warn,
        fills=postgres is not None,
    )
    if planned.past_tables or ask.as_of_us is not None:
        for warning in _lag_warnings(ask, planned.sources(parameters, context), reader):
            context.warn(warning)
    if ask.rows_max is None:  # The client may end a stream early, and with it a worker.
        used = [each for each in _observed(planned.readings, pages) if each.index is not None]
        send(Read([replace(each, statements=0) for each in used]))
    context.numbers, context.skip_numbers = partial(_numbers, reader), partial(_skip_numbers, reader)
    if ask.numbers is not None:
        context.counted.earlier, context.counted.last = ask.numbers.current, ask.numbers.last
    try:
        if planned.changes is not None:
            context.as_stored = partial(_as_stored, tables, values)
            context.defaults = partial(_defaults, context, values)
            # In PostgreSQL's dialect, other statements delete only to give a row another key.
            lists_deletes = postgres is None or postgres.description.command == "DELETE"
            changed = _changed(planned.changed(readable, parameters, context), ask, values, lists_deletes)
            if isinstance(changed, Refusal):
                return changed
            if postgres is not None:
                returned = changed.lines if postgres.description.columns else b""
                rows_changed = changed.lines.count(b"\n")
                changed = replace(
                    changed, lines=found.take() + returned, tag=tag(rows_changed), numbers=_taken(context)
                )
                changed = replace(changed, sources=planned.sources(parameters, context) or None)
            return replace(
                changed,
                documents_read=context.rows,
                statement=shown,
                warnings=tuple(context.warnings),
                locks=context.locks,
            )
        rows = planned.rows(readable, parameters, context)
        if ask.is_cosigned:
            names = None if postgres is None else [each.name for each in postgres.description.columns]
            for piece in canonical_pieces(planned, found.counted(rows), names):
                send(Rows(found.take() + piece))
            lines = b""
        else:
            found.add_all(rows)
            lines = found.take()
        warnings, sources = tuple(context.warnings), planned.sources(parameters, context)
        if planned.past_tables and not ask.is_cosigned:  # Replicas of 0.8.0 must sign the same warnings.
            warnings = _with_coverage(warnings, sources, reader)
        return Answer(
            lines,
            documents_read=context.rows,
            statement=shown,
            warnings=warnings,
            sources=sources,
            tag=tag(found.rows),
            locks=context.locks,
            numbers=_taken(context),
        )
    except _PageFull as error:
        may_stream = postgres is not None and not ask.is_cosigned
        return Refusal("query-too-large", str(error), rule=PAGE_RULE if may_stream else ANSWER_RULE)
    except _TooLarge as error:
        return Refusal("query-too-large", str(error))
    finally:
        readable.clear()  # They refer to `readable`, and the cycle would keep the request until a collection.
        send(Read(_observed(planned.readings, pages)))


def _wants_initials(reading: Reading, tables: Iterable[Table]) -> bool:
    """Whether a reading's missing index would have initial values, so that PartiQL could not use it."""
    return any(each.name == reading.table and each.has_initials_in(reading.wanted) for each in tables)


def _with_coverage(warnings: Iterable[str], sources: Iterable[Past], reader: Reader) -> tuple[str, ...]:
    """Add warnings about rows that `changes()` omitted.

    The general warning LEFT_OUT is dropped if another warning gives the number of omitted changes.
    """
    found = [*warnings]
    for past in sources:
        if isinstance(past, JournalRange):
            found += reader.read(CoverageWarnings(past.table, past)).warnings
    is_counted = any(each.startswith(f"{LEFT_OUT}:") for each in found)
    return tuple(each for each in dict.fromkeys(found) if each != LEFT_OUT or not is_counted)


def _lag_warnings(ask: StatementRequest, sources: Iterable[Past], reader: Reader) -> list[str]:
    """Return warnings if tables mirrored from PostgreSQL may lack commits as of the queried times."""
    is_mirrored = any(each.is_beside_source for each in ask.tables)
    found: set[str] = set()
    for source in sources:
        is_dated = isinstance(source, Snapshot) and source.moment is None and ask.as_of_us is not None
        past = Snapshot(source.table, Moment(time_us=ask.as_of_us)) if is_dated else source
        moment = past.moment if isinstance(past, Snapshot) else past.end or past.start
        if moment is None or moment.seq is not None or isinstance(past, History):
            continue
        # Replicas of 0.8.0 must sign the same warnings for AS OF TIME.
        is_asked = is_mirrored and (isinstance(past, JournalRange) or not ask.is_cosigned)
        if is_asked or moment.source_time_us is not None:
            wanted = LagWarnings(past.table, past, is_cosigned=ask.is_cosigned)
            found.update(reader.read(wanted).warnings)
    return sorted(found)


def _observed(readings: Sequence[Reading], pages: CountedPages) -> list[Observed]:
    found = []
    for each in readings:
        used = each.totals or each.access.index
        index = None if used is None else used.name
        found.append(observed(each, index, pages.documents_read[each.table, index]))
        for name in {other.index.name for other in each.others if other.index}:  # These are not unused.
            found.append(replace(observed(each, name, pages.documents_read[each.table, name]), missing=()))
    return found


def observed(reading: Reading, index: str | None, documents: int) -> Observed:
    conditions = reading.conditions[:CONDITIONS_LENGTH_MAX]
    return Observed(reading.table, conditions, index, reading.wanted, 1, documents)


class _TooLarge(Exception):
    """The answer has too many rows or bytes."""


class _PageFull(_TooLarge):
    """The answer is too large only because it is not streamed."""


class _RowEncoder:
    """Encodes result rows in the line format of `messages.Rows`, without the line feeds."""

    def __init__(self, ask: StatementRequest, values: Codec) -> None:
        self._values, self._is_json = values, ask.codec == "json"
        self._types: Types = None
        # Only declarations give types, and looking for them takes time. The past may have had declarations.
        is_declared = any(each.declaration is not None for each in ask.tables)
        self._is_typed = is_declared or may_read_past(ask.statement)
        self._is_exact = ask.reads_all_digits
        self._has_types = self._is_json and ask.postgres is None and (self._is_typed or not self._is_exact)

    def of_plain(self, rows: list[Value]) -> bytes | None:
        """Encode rows in one call, with line feeds; None if they need `of`."""
        lines = plain_lines(rows) if self._is_json and self._types is None else None
        return None if lines is None or (not self._is_exact and may_have_long_number(lines)) else lines

    def of(self, value: Value) -> bytes:
        before, row = self._types, self._values.row(value)
        if not self._has_types:
            return row
        if not self._is_exact and may_have_long_number(row):
            row, self._types = self._values.row(value := portable(value)), types_of(value)
        else:
            self._types = types_of(value) if self._is_typed else None
        return row if self._types == before else row + b"\t" + msgspec.json.encode(self._types)


class _RowBatcher:
    """Buffers result rows, enforces the result's limits, and sends the rows to the node in batches."""

    def __init__(self, ask: StatementRequest, values: Codec, send: Send, head: bytes) -> None:
        """Start batching result rows for `send`. `head` is a header to send before the first row."""
        self._head = head
        self._rows_max = inf if ask.rows_max is None else ask.rows_max
        self._size_bytes_max = inf if ask.size_bytes_max is None else ask.size_bytes_max
        self._encoder = _RowEncoder(ask, values)
        self._line_of = values.row if ask.is_cosigned else self._encoder.of
        self._less = _LESS if ask.is_cosigned else f"{_LESS}, or have it streamed"
        self._send = send
        self._waiting: list[bytes] = []
        self._waiting_size_bytes = 0
        self._waiting_since_s = 0.0
        self.rows = self._size_bytes = 0

    def counted(self, values: Iterable[Value]) -> Iterator[Value]:
        """Yield each row, counting it against the result limits. Sends nothing. Raises _TooLarge."""
        for value in values:
            self._line(value)
            yield value

    def _line(self, value: Value) -> bytes:
        row = self._line_of(value)
        if len(row) > limits.PAGE_SIZE_BYTES_MAX:
            raise _TooLarge(f"a row has more than {limits.PAGE_SIZE_BYTES_MAX} bytes: select less")
        self.rows += 1
        self._size_bytes += len(row) + 1
        if self.rows > self._rows_max:
            raise _PageFull(f"the answer has more than {self._rows_max} rows: {self._less}")
        if self._size_bytes > self._size_bytes_max:
            raise _PageFull(f"the answer has more than {self._size_bytes_max} bytes: {self._less}")
        return row

    def add_all(self, values: Iterable[Value]) -> None:
        """Add rows, several at a time unless they are streamed. Raises _TooLarge."""
        rest, rows = iter(values), list[Value]()
        if self._rows_max == inf:
            return self._add_each(rest)
        while True:
            try:
                rows.extend(islice(rest, ROWS_ENCODED_AT_ONCE))
            finally:  # An answer that is too large fails before the error of a later row.
                self._add_together(rows)
            if len(rows) < ROWS_ENCODED_AT_ONCE:
                return None
            rows.clear()

    def _add_together(self, rows: list[Value]) -> None:
        lines = self._encoder.of_plain(rows)
        room_bytes = min(ROWS_AT_ONCE_SIZE_BYTES, self._size_bytes_max - self._size_bytes)
        if lines is None or len(lines) > room_bytes or self.rows + len(rows) > self._rows_max:
            self._add_each(rows)
        else:
            self.rows, self._size_bytes = self.rows + len(rows), self._size_bytes + len(lines)
            self._buffer(lines[:-1])

    def _add_each(self, values: Iterable[Value]) -> None:
        for value in values:
            self._buffer(self._line(value))

    def _buffer(self, lines: bytes) -> None:
        if not self._waiting:
            self._waiting_since_s = monotonic()
        self._waiting.append(lines)
        self._waiting_size_bytes += len(lines)
        waited_s = monotonic() - self._waiting_since_s
        if self._waiting_size_bytes > ROWS_AT_ONCE_SIZE_BYTES or waited_s > ROWS_AT_ONCE_S:
            self.send()

    def send(self) -> None:
        if self._waiting:
            self._send(Rows(self.take()))

    def take(self) -> bytes:
        """Remove and return the waiting rows, a line each."""
        lines = self._head + b"".join([row + b"\n" for row in self._waiting])
        self._head, self._waiting, self._waiting_size_bytes = b"", [], 0
        return lines


def _changed(
    changes: Iterator[Change], ask: StatementRequest, values: Codec, lists_deletes: bool
) -> Answer | Refusal:
    writes: list[Write] = []
    lines: list[bytes] = []
    unnamed: list[int] = []
    size_bytes = 0
    line_of = _RowEncoder(ask, values).of
    declarations = {each.name: each.declaration for each in ask.tables}
    for table, given_key, value, returned, dropped in changes:
        if len(writes) == ask.writes_max:
            limit = f"LIMIT {TRANSACTION_ROWS_ASSURED}"
            how = (
                f"an UPDATE or DELETE with {limit} and a WHERE that excludes documents already done"
                if ask.postgres is None
                else f"each for a range of keys, or with WHERE id IN (SELECT id FROM … WHERE … {limit})"  # noqa: S608
            )
            detail = f"the statement changes more than {ask.writes_max} documents: send it in parts, {how}"
            return Refusal("query-too-large", detail)
        if given_key is None and ask.new_keys:
            unnamed.append(len(writes))
        key = values.new_key() if given_key is None else given_key
        declaration = declarations.get(table)
        document = None if value is MISSING else _canonical(value, table, given_key, values, declaration)
        hashed = b"" if document is None else values.hash(value, None if declaration is None else document)
        writes.append(Write(table, key, document, hashed, dropped))
        is_listed = lists_deletes or document is not None
        lines.append(line_of(returned[0] if returned else {"documentId": key}) + b"\n" if is_listed else b"")
        size_bytes += len(key) + len(document or b"") + (len(lines[-1]) if returned else 0)
        if size_bytes > ask.writes_size_bytes_max:
            return Refusal(
                "query-too-large",
                f"the statement writes or returns more than {ask.writes_size_bytes_max} bytes: send it in "
                "parts",
            )
    unnamed.sort(key=lambda place: writes[place].document or b"")
    for place, key in zip(unnamed, ask.new_keys, strict=False):
        lines[place] = lines[place].replace(writes[place].key.encode(), key.encode())
        writes[place] = replace(writes[place], key=key)
    return Answer(b"".join(lines), writes)


def _numbers(reader: Reader, table: str, column: str, count: int) -> Sequence[int]:
    return reader.read(TakeNumbers(table, column, count)).numbers


def _skip_numbers(reader: Reader, table: str, column: str, number: int) -> None:
    reader.read(SkipNumbers(table, column, str(number)))


def _taken(context: RunContext) -> LastNumbers | None:
    use = context.counted
    return LastNumbers(use.current, use.last) if use.current else None


def _defaults(context: RunContext, values: Codec, fields: tuple[Field, ...]) -> dict[str, Value]:
    # Imported on demand: not all nodes need it, and it loads slowly.
    from stele.query.postgres.default_rows import default_document

    return {**values.document(default_document(fields, context), Declaration(fields))}


def _as_stored(tables: Sequence[Table], values: Codec, table: str, key: str | None, value: Value) -> Value:
    declaration = next((each.declaration for each in tables if each.name == table), None)
    if declaration is None:
        return value
    return values.document(_canonical(value, table, key, values, declaration), declaration)


def _canonical(
    value: Value, table: str, key: str | None, values: Codec, declaration: Declaration | None
) -> bytes:
    """Encode a new document. Raises EvaluationFailed if it cannot be stored, and ConstraintViolated."""
    what = f"the new document of {table!r}" if key is None else f"document {key!r} of {table!r}"
    try:
        if key is not None:
            check_document_key(key)
        text = values.stored(value, declaration)
    except ConstraintViolated as error:
        raise error.within(table, key) from error
    except (CanonicalError, InvalidName) as error:
        raise EvaluationFailed(f"{what} cannot be stored: {error}") from error
    if len(text) > DOCUMENT_SIZE_BYTES_MAX:
        raise EvaluationFailed(
            f"{what} would have {len(text)} bytes, and {DOCUMENT_SIZE_BYTES_MAX} is the limit"
        )
    return text
