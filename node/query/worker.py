"""The worker process that runs queries, one after another, and its protocol.

A query may take any time and memory. In a separate process it can be killed, has a memory limit, and does not
block the node. Rows are sent as they are found. If the node does not read them, the pipe fills up and the
query waits.
"""

from __future__ import annotations

import resource
import signal
import struct
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from math import inf
from os import nice
from pathlib import Path
from time import monotonic
from typing import Any, BinaryIO, Literal

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from node import limits
from node.query.codec import Codec, CodecName, codec
from node.query.reading import IndexMissing, Page, ReadPages, Tables, Wanted
from stele.format.errors import CanonicalError, InvalidName
from stele.format.limits import DOCUMENT_SIZE_BYTES_MAX
from stele.format.names import check_document_key
from stele.query.errors import EvaluationFailed, QueryError
from stele.query.execute.run import RunContext
from stele.query.plan.advice import Observed
from stele.query.plan.changes import Change
from stele.query.plan.explain import Reading
from stele.query.plan.statement import Plan, plan
from stele.query.syntax.schema import SchemaChange, Table
from stele.query.syntax.tokens import without_literals
from stele.query.values.answers import types_of
from stele.query.values.model import MISSING, Value
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Declaration
from stele.rules.errors import ConstraintViolated
from stele.rules.value_types import Types

HEAD = struct.Struct(">Q")
"""The header of each message: its size."""

_LESS = "select less, page it with ORDER BY, LIMIT and OFFSET, or have it streamed"

NICENESS = 5
"""Priority below the node's own, so that writes come first."""

ROWS_AT_ONCE_SIZE_BYTES = 64 << 10
ROWS_AT_ONCE_S = 0.05
"""Rows are sent in batches of up to this size, after this time at most, or when the query needs more
documents."""


CONDITIONS_LENGTH_MAX = 200
"""Characters kept of a statement's conditions in the statistics."""

STATEMENTS_KEPT = 512
STATEMENT_KEPT_LENGTH_MAX = 4_096
"""Cached plans, and the longest statement whose plan is cached."""


class Ask(msgspec.Struct, frozen=True, tag=True):
    """Node to worker: run a statement on these tables.

    `rows_max` and `size_bytes_max` limit the answer; None is no limit. `writes_max` and
    `writes_size_bytes_max` limit its changes.
    """

    statement: str
    parameters: list[Any]
    tables: list[Table]
    rows_max: int | None = None
    size_bytes_max: int | None = None
    writes_max: int = 0
    writes_size_bytes_max: int = 0
    codec: CodecName = "json"
    scanned_max: int | None = None
    """Documents that it may scan in a table that lacks an index."""

    ledger_id: bytes = b""
    """For the statistics; empty to omit them."""

    transaction: str | None = None
    """The transaction's id, for TXID()."""

    strict: bool = False
    """Whether a wrong type or a missing field is an error."""

    now: int | None = None
    """The statement's time, in microseconds since the epoch; None for the present."""

    new_keys: tuple[str, ...] = ()
    """Keys for documents that are inserted without one, in the order of their canonical JSON."""

    types: dict[str, Any] | None = None
    """The types of the parameters (stele.rules.value_types)."""

    conversion: bytes = b""
    """An encoded conversion (qldb_blocks.py) to execute in place of a statement. Its result takes the place
    of rows."""


class Wants(msgspec.Struct, frozen=True, tag=True):
    """Worker to node: a request for documents."""

    pages: list[Wanted]


class Given(msgspec.Struct, frozen=True, tag=True):
    """Node to worker: the first requested pages, at least one."""

    pages: list[Page]


class Rows(msgspec.Struct, frozen=True, tag=True):
    """Worker to node: rows, a line of JSON each.

    If a row's types differ from those of the row before, they follow it after a tab. More rows, an answer or
    a refusal follow.
    """

    lines: bytes


class Read(msgspec.Struct, frozen=True, tag=True):
    """Worker to node: how the statement has read tables.

    An answer or a refusal follows.
    """

    observed: list[Observed]


class Lacks(msgspec.Struct, frozen=True, tag=True):
    """Worker to node: statements that create the indexes which the query lacks, before it begins."""

    indexes: list[str]


class Write(msgspec.Struct, frozen=True):
    """A change of a document.

    `document` is canonical JSON, or None to delete it. `hash` comes from the codec.
    """

    table: str
    key: str
    document: bytes | None
    hash: bytes = b""


class Answer(msgspec.Struct, frozen=True, tag=True):
    """Worker to node: the last rows, a line of JSON each, and the changes to commit.

    Rows of a statement that writes are `{"documentId": key}`, unless it has RETURNING. A schema change has no
    rows.
    """

    lines: bytes
    writes: list[Write] = []
    schema_change: SchemaChange | None = None
    documents_read: int = 0
    """Only counted for the codec "ion"."""

    statement: str = ""
    """The statement for the journal, with its literals masked."""

    warnings: tuple[str, ...] = ()


class Refusal(msgspec.Struct, frozen=True, tag=True):
    kind: Literal["query-invalid", "query-too-large", "constraint-violation", "internal-error"]
    message: str
    field: str | UnsetType = UNSET
    rule: str | UnsetType = UNSET


encode = msgspec.msgpack.encode
FromProcess = Wants | Lacks | Rows | Read | Answer | Refusal
decode_answer: Callable[[bytes], FromProcess] = msgspec.msgpack.Decoder(FromProcess).decode
_decode_request = msgspec.msgpack.Decoder(Ask | Given).decode
_codec = lru_cache(codec)


_Send = Callable[[msgspec.Struct], None]


def framed(message: msgspec.Struct) -> bytes:
    text = encode(message)
    return HEAD.pack(len(text)) + text


def _read(source: BinaryIO) -> Any:
    """Read a message. Raises EOFError when the pipe is closed."""
    head = source.read(HEAD.size)
    if len(head) < HEAD.size:
        raise EOFError
    return _decode_request(source.read(HEAD.unpack(head)[0]))


def serve(requests: BinaryIO, answers: BinaryIO) -> None:
    """Answer requests until the pipe is closed."""

    def send(message: msgspec.Struct) -> None:
        answers.write(framed(message))
        answers.flush()

    def read_pages(wanted: Sequence[Wanted]) -> Sequence[Page]:
        send(Wants([*wanted]))
        given = _read(requests)
        if not isinstance(given, Given):
            raise EOFError
        return given.pages

    while True:
        try:
            send(_answered(_read(requests), read_pages, send))
        except (EOFError, BrokenPipeError):
            return


def _converted(conversion: bytes) -> Answer | Refusal:
    # Imported on demand, like the codec for Ion.
    from node.query.qldb_blocks import decode_conversion
    from stele.qldb.errors import InvalidIon

    try:
        return Answer(decode_conversion(conversion).execute())
    except InvalidIon as error:
        return Refusal("query-invalid", str(error))
    except MemoryError:
        return Refusal("query-too-large", "the conversion exceeds its memory limit")


def _answered(ask: Ask, read_pages: ReadPages, send: _Send) -> Answer | Refusal:
    try:
        return _converted(ask.conversion) if ask.conversion else _run(ask, read_pages, send)
    except (EOFError, BrokenPipeError):
        raise
    except Exception:
        # Only this query fails. Other clients would wait for a new process.
        traceback.print_exc()
        return Refusal("internal-error", "the query failed unexpectedly: the node's log has the cause")


def _run(ask: Ask, read_pages: ReadPages, send: _Send) -> Answer | Refusal:
    values = _codec(ask.codec)
    found = _Found(ask, values, send)

    def read_on(wanted: Sequence[Wanted]) -> Sequence[Page]:
        found.send()
        return read_pages(wanted)

    try:
        tables = tuple([msgspec.structs.replace(each, documents=0, is_counted=False) for each in ask.tables])
        planned = _planned if len(ask.statement) <= STATEMENT_KEPT_LENGTH_MAX else _planned.__wrapped__
        prepared = planned(ask.statement, tables, ask.codec, ask.strict)
        prepared.check_parameters(len(ask.parameters))
        parameters = values.parameters(ask.parameters, ask.types)
        if prepared.schema_change is not None:
            return Answer(b"", schema_change=prepared.schema_change)
        lacking = {each.table: each.missing_index for each in prepared.readings if each.missing_index}
        if lacking:
            send(Lacks([*lacking.values()]))
        readers = Tables(ask.tables, read_on, values, lacking, ask.scanned_max)
        context = RunContext(ask.transaction, None if ask.now is None else Timestamp.at(ask.now))
        shown = without_literals(ask.statement)
        if ask.rows_max is None:  # The client may end a stream early, and with it this process.
            used = [each for each in _observed(prepared.readings, readers) if each.index is not None]
            send(Read([replace(each, statements=0) for each in used]))
        try:
            if prepared.changes is not None:
                context.as_stored = partial(_as_stored, ask.tables, values)
                changed = _changed(prepared.changed(readers, parameters, context), ask, values)
                if isinstance(changed, Refusal):
                    return changed
                return replace(changed, documents_read=context.rows, statement=shown)
            for value in prepared.rows(readers, parameters, context):
                found.add(value)
            warnings = tuple(context.warnings)
            return Answer(found.take(), documents_read=context.rows, statement=shown, warnings=warnings)
        finally:
            send(Read(_observed(prepared.readings, readers)))
    except (_TooLarge, IndexMissing) as error:
        return Refusal("query-too-large", str(error))
    except ConstraintViolated as error:
        return Refusal("constraint-violation", str(error), error.field, error.rule)
    except QueryError as error:
        return Refusal("query-invalid", str(error))
    except MemoryError:
        return Refusal("query-too-large", "the query exceeds its memory limit")
    except RecursionError:
        return Refusal("query-too-large", "the query or a document is nested too deeply")


def _observed(readings: Sequence[Reading], readers: Tables) -> list[Observed]:
    found = []
    for each in readings:
        index = None if each.access.index is None else each.access.index.name
        documents = readers.documents_read[each.table, index]
        found.append(
            Observed(each.table, each.conditions[:CONDITIONS_LENGTH_MAX], index, each.wanted, 1, documents)
        )
    return found


@lru_cache(STATEMENTS_KEPT)
def _planned(statement: str, tables: Sequence[Table], codec_name: CodecName, strict: bool) -> Plan:
    return plan(
        statement,
        [each.name for each in tables if each.may_read and not each.is_dropped],
        [each.name for each in tables if each.may_write and not each.is_dropped],
        {each.name: each.indexes for each in tables},
        _codec(codec_name).literals,
        dropped=[each.name for each in tables if each.may_read and each.is_dropped],
        strict=strict,
        declarations={each.name: each.declaration for each in tables},
    )


class _TooLarge(Exception):
    """The answer has too many rows or bytes."""


class _Lines:
    """Encodes the rows of one answer as in `Rows`, without their line feeds."""

    def __init__(self, ask: Ask, values: Codec) -> None:
        self._values = values
        self._types: Types = None
        # Only declarations give types, and looking for them takes time.
        is_typed = ask.codec == "json" and any(each.declaration is not None for each in ask.tables)
        self.of: Callable[[Value], bytes] = self._with_types if is_typed else values.row

    def _with_types(self, value: Value) -> bytes:
        before, self._types = self._types, types_of(value)
        row = self._values.row(value)
        return row if self._types == before else row + b"\t" + msgspec.json.encode(self._types)


class _Found:
    """Batches rows for the node."""

    def __init__(self, ask: Ask, values: Codec, send: _Send) -> None:
        self._rows_max = inf if ask.rows_max is None else ask.rows_max
        self._size_bytes_max = inf if ask.size_bytes_max is None else ask.size_bytes_max
        self._line_of = _Lines(ask, values).of
        self._send = send
        self._waiting: list[bytes] = []
        self._waiting_size_bytes = 0
        self._waiting_since_s = 0.0
        self._rows = self._size_bytes = 0

    def add(self, value: Value) -> None:
        """Add a row. Raises _TooLarge."""
        row = self._line_of(value)
        if len(row) > limits.PAGE_SIZE_BYTES_MAX:
            raise _TooLarge(f"a row has more than {limits.PAGE_SIZE_BYTES_MAX} bytes: select less")
        self._rows += 1
        self._size_bytes += len(row) + 1
        if self._rows > self._rows_max:
            raise _TooLarge(f"the answer has more than {self._rows_max} rows: {_LESS}")
        if self._size_bytes > self._size_bytes_max:
            raise _TooLarge(f"the answer has more than {self._size_bytes_max} bytes: {_LESS}")
        if not self._waiting:
            self._waiting_since_s = monotonic()
        self._waiting.append(row)
        self._waiting_size_bytes += len(row)
        waited_s = monotonic() - self._waiting_since_s
        if self._waiting_size_bytes > ROWS_AT_ONCE_SIZE_BYTES or waited_s > ROWS_AT_ONCE_S:
            self.send()

    def send(self) -> None:
        if self._waiting:
            self._send(Rows(self.take()))

    def take(self) -> bytes:
        """Remove and return the waiting rows, a line each."""
        lines = b"".join([row + b"\n" for row in self._waiting])
        self._waiting, self._waiting_size_bytes = [], 0
        return lines


def _changed(changes: Iterator[Change], ask: Ask, values: Codec) -> Answer | Refusal:
    writes: list[Write] = []
    lines: list[bytes] = []
    unnamed: list[int] = []
    size_bytes = 0
    line_of = _Lines(ask, values).of
    declarations = {each.name: each.declaration for each in ask.tables}
    for table, given_key, value, returned in changes:
        if len(writes) == ask.writes_max:
            return Refusal(
                "query-too-large",
                f"the statement changes more than {ask.writes_max} documents: send it in parts, an UPDATE or "
                f"DELETE with LIMIT {ask.writes_max} and a WHERE that excludes documents already done",
            )
        if given_key is None and ask.new_keys:
            unnamed.append(len(writes))
        key = values.new_key() if given_key is None else given_key
        declaration = declarations.get(table)
        document = None if value is MISSING else _canonical(value, table, given_key, values, declaration)
        hashed = b"" if document is None else values.hash(value, None if declaration is None else document)
        writes.append(Write(table, key, document, hashed))
        lines.append(line_of(returned[0] if returned else {"documentId": key}) + b"\n")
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


if __name__ == "__main__":
    # Ignore signals to the process group: the node ends this process by closing the pipe.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    nice(NICENESS)
    with suppress(OSError):  # Only Linux has this file.
        # When memory runs out, the kernel ends this process, and not the node.
        Path("/proc/self/oom_score_adj").write_text("1000")
    memory_size_bytes_max = int(sys.argv[1])
    resource.setrlimit(resource.RLIMIT_AS, (memory_size_bytes_max, memory_size_bytes_max))
    try:
        serve(sys.stdin.buffer, sys.stdout.buffer)
    finally:
        # Printing a traceback blocks if the stderr pipe is full, and the node waits for this process.
        signal.alarm(limits.STDERR_DRAIN_TIMEOUT_S)
