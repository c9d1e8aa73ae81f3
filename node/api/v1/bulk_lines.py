"""Parses lines of a bulk load, and encodes their acknowledgements.

Lines that all put plain documents under given keys, as in most loads, are parsed together by C code, in half
the time. If that fails, each line is parsed by itself, which also finds what is wrong with it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, repeat, starmap
from operator import attrgetter
from typing import Literal, NamedTuple

import msgspec
from msgspec import UNSET, UnsetType

from node import limits
from node.api.edge.bodies import document_too_large
from node.api.v1.schemas import SignedWriteBody
from node.problems import Problem
from node.service.writer import refusal
from stele.format.canonical import (
    PlainObject,
    may_be_plain,
    may_write,
    plain_values,
    read_fraction,
)
from stele.format.errors import InvalidName
from stele.format.names import check_document_key, check_document_keys
from storage.commands import Operation, SignedOperation
from storage.outcomes import Committed, Refused

BULK_CHUNK_LINES_MAX = 500
BULK_CHUNK_SIGNATURES_MAX = 100
"""Maximum signed lines of a chunk. All chunks in flight may be in one Raft entry, which has at most
SIGNATURES_PER_ENTRY_MAX (storage.limits)."""

_MEMBERS = frozenset(("op", "table", "key", "data", "signed"))
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_string = msgspec.json.Decoder(str).decode
_decode_signed = msgspec.json.Decoder(SignedWriteBody).decode


class SignedLine(NamedTuple):
    """The operation of a signed line, and its signatures."""

    operation: Operation
    signed: SignedOperation


class TooLong:
    """A line over the size limit, whose bytes were dropped."""


class LineCutter:
    """Splits a stream into blocks of complete lines."""

    def __init__(self) -> None:
        self._rest = b""
        self._skipping = False

    def cut(self, piece: bytes) -> Iterator[bytes | TooLong]:
        """Return the lines that this piece completes, separated by line feeds.

        Empty lines are included.
        """
        end = piece.rfind(b"\n")
        if end < 0:
            if len(self._rest) + len(piece) > limits.BULK_LINE_SIZE_BYTES_MAX:
                self._skipping = True
            self._rest = b"" if self._skipping else self._rest + piece
            return
        start = 0
        if self._skipping:
            yield TooLong()
            self._skipping = False
            start = piece.find(b"\n") + 1
        if start <= end:
            yield b"".join((self._rest, memoryview(piece)[start:end]))
        self._rest = piece[end + 1 :]

    def end(self) -> Iterator[bytes | TooLong]:
        """The last line, if it has no line feed."""
        if self._skipping:
            yield TooLong()
        elif self._rest:
            yield self._rest


class _PlainPut(msgspec.Struct, forbid_unknown_fields=True):
    data: PlainObject
    key: str
    table: str | UnsetType = UNSET


class _Put(msgspec.Struct, forbid_unknown_fields=True):
    data: dict[str, object]
    key: str
    table: str | UnsetType = UNSET


_decode_plain_puts = msgspec.json.Decoder(_PlainPut).decode_lines
_decode_puts = msgspec.json.Decoder(_Put, float_hook=read_fraction).decode_lines


@dataclass(eq=False, repr=False)
class LineReader:
    """Parses the lines of one stream.

    `check_table(name)` raises Problem for a table that cannot be written; `new_key(table, data)` makes a key
    for a line without one; `new_salts(count)` returns `count` salts of 32 random bytes.
    """

    _default_table: str
    _check_table: Callable[[str], None]
    _new_key: Callable[[str, bytes], str]
    _new_salts: Callable[[int], list[bytes]]

    def read(self, canonical: bytes) -> Operation | SignedLine:
        """Parse one line from its canonical form. Raises Problem."""
        members = _decode_members(canonical)
        if not members.keys() <= _MEMBERS:
            name = min(members.keys() - _MEMBERS)
            detail = f"a line has no member {name!r}: put the document into `data`, as BulkLine does"
            raise Problem("invalid-field", detail, field=name)
        op = _op(members)
        table = self._default_table if "table" not in members else _string(members, "table")
        self._check_table(table)
        key = self._key(members, op, table)
        payload = b"" if op == "delete" else bytes(members["data"])
        if len(payload) > limits.DOCUMENT_SIZE_BYTES_MAX:
            raise document_too_large("data")
        if "signed" not in members:
            return Operation(op, table, key, payload, *self._new_salts(1))
        signed = _signed(members)
        operation = Operation(op, table, key, payload, bytes.fromhex(signed.salt))
        return SignedLine(operation, SignedOperation(signed.version, signed.signed()))

    def read_together(self, text: bytes) -> list[Operation] | None:
        """Parse several lines at once, separated by line feeds.

        Returns None when they must be parsed one by one with `read`.
        """
        read = _puts(text)
        if read is None:
            return None
        puts, payloads = read
        keys = [put.key for put in puts]
        tables = [self._default_table if put.table is UNSET else put.table for put in puts]
        try:
            check_document_keys(keys)
            for table in dict.fromkeys(tables):
                self._check_table(table)
        except (Problem, InvalidName):
            return None
        return [*map(partial(Operation, "put"), tables, keys, payloads, self._new_salts(len(puts)))]

    def _key(self, members: dict[str, msgspec.Raw], op: str, table: str) -> str:
        if "key" not in members:
            if op == "delete":
                raise Problem("invalid-field", "a delete needs a key", field="key")
            if "signed" in members:
                raise Problem("invalid-field", "a signed line needs a key", field="key")
            return self._new_key(table, bytes(members["data"]))
        try:
            return check_document_key(_string(members, "key"))
        except InvalidName as error:
            raise Problem("invalid-name", str(error), field="key") from error


def _puts(text: bytes) -> tuple[Sequence[_PlainPut | _Put], list[bytes]] | None:
    """Parse NDJSON on a fast path; return (the decoded lines, each line's `data` as canonical JSON).

    Returns None unless every line is a simple put, with only `key`, `data` and an optional `table`.
    """
    # msgspec accepts any or no space between two values. Each line here begins and ends with a brace. No
    # value can span two lines, because within a value a closing brace is never followed by an opening one. So
    # each line has at least one value, and exactly one if there are as many values as lines.
    if text[:1] != b"{" or text[-1:] != b"}" or len(text) > limits.BULK_LINE_SIZE_BYTES_MAX:
        return None
    ends = text.count(b"\n")
    if text.count(b"}\n{") != ends:
        return None
    puts = _decoded(text)
    if puts is None or len(puts) != ends + 1:
        return None
    # Colons follow member names, but may also occur in strings.
    strings = [put.key for put in puts] + [put.table for put in puts if put.table is not UNSET]
    colons = len(puts) + len(strings) + "".join(strings).count(":")
    payloads = plain_values(text, [put.data for put in puts], colons)
    if payloads is None or max(map(len, payloads)) > limits.DOCUMENT_SIZE_BYTES_MAX:
        return None
    return puts, payloads


def _decoded(text: bytes) -> Sequence[_PlainPut | _Put] | None:
    try:
        if may_be_plain(text):
            return _decode_plain_puts(text)
        puts = _decode_puts(text)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None
    is_ascii = text.isascii()
    return puts if all(may_write(put.data, 2, is_ascii) for put in puts) else None


def _string(members: dict[str, msgspec.Raw], name: str) -> str:
    try:
        return _decode_string(members[name])
    except msgspec.ValidationError:
        raise Problem("invalid-field", f"{name} must be a string", field=name) from None


def _signed(members: dict[str, msgspec.Raw]) -> SignedWriteBody:
    try:
        return _decode_signed(members["signed"])
    except msgspec.ValidationError as error:
        raise Problem("invalid-field", f"signed: {error}", field="signed") from None


def _op(members: dict[str, msgspec.Raw]) -> Literal["put", "delete"]:
    op = bytes(members.get("op", b'"put"'))
    if op == b'"put"':
        if not bytes(members.get("data", b"")).startswith(b"{"):
            raise Problem("invalid-field", "data must be a JSON object", field="data")
        return "put"
    if op == b'"delete"':
        if "data" in members:
            raise Problem("invalid-field", "a delete has no data", field="data")
        return "delete"
    raise Problem("invalid-field", "op must be put or delete", field="op")


class _Accepted(msgspec.Struct):
    line: int
    table: str
    key: str
    version: int
    seq: int


class _Duplicate(msgspec.Struct):
    line: int
    duplicate: bool = True


class _Refused(msgspec.Struct):
    line: int
    error: msgspec.Raw


_Answer = _Accepted | _Duplicate | _Refused
_encode_answers = msgspec.json.Encoder().encode_lines


_key_of, _payload_of, _table_of = attrgetter("key"), attrgetter("payload"), attrgetter("table")
_line_of = attrgetter("line")


class Chunk:
    """Consecutive input lines of a bulk load. The valid lines commit as one transaction.

    Refused lines are tracked too, so that all lines are acknowledged in order.
    """

    def __init__(self, portion: Callable[[int], int] = lambda full: full) -> None:
        """Create an empty chunk. `portion` scales down each size limit (node/ledger/pacing.py)."""
        self._lines_max = portion(BULK_CHUNK_LINES_MAX)
        self._size_bytes_max = portion(limits.BULK_CHUNK_SIZE_BYTES_MAX)
        self._signatures_max = portion(BULK_CHUNK_SIGNATURES_MAX)
        self.operations: list[Operation] = []
        self.signed: list[SignedOperation] = []
        """The signatures of each operation; empty if unsigned. A chunk never mixes both kinds."""
        self.full = False
        """Whether the chunk has reached its size."""
        self._size_bytes = 0
        self._documents: set[tuple[str, str]] = set()
        self._signatures = 0
        self._lines: list[int] = []
        self._refused: list[tuple[int, Problem]] = []
        self._tables: list[str] = []
        self._keys: list[str] = []

    def submitted(self) -> None:
        """Free the submitted documents; keep only their tables and keys, for the acknowledgements."""
        self._tables = [*map(_table_of, self.operations)]
        self._keys = [*map(_key_of, self.operations)]
        self.operations = []

    @property
    def lines(self) -> int:
        return len(self._lines) + len(self._refused)

    @property
    def first_line(self) -> int:
        """The line number of the first operation. There must be one."""
        return self._lines[0]

    @property
    def last_line(self) -> int:
        """The line number of the last operation. There must be one."""
        return self._lines[-1]

    def take(self, line: int, operations: Sequence[Operation]) -> int:
        """Add operations of consecutive lines until the chunk is full.

        `line` is the number of the first one. Returns how many were added: at least one, unless the chunk was
        full.
        """
        room = self._lines_max - self.lines
        taken = operations[:room]
        self.full = len(taken) == room
        size_bytes = self._size_bytes + sum(map(len, chain(map(_payload_of, taken), map(_key_of, taken))))
        if size_bytes >= self._size_bytes_max:
            taken = self._until_full(taken)
            self.full = True
        self._size_bytes = size_bytes
        self.operations += taken
        self._lines += range(line, line + len(taken))
        return len(taken)

    def takes(self, line: Operation | SignedLine) -> bool:
        """Whether this line may be added to the chunk.

        A chunk never mixes signed and unsigned lines, and has at most one signed line per document.
        """
        if not self.operations or not isinstance(line, SignedLine):
            return not self.signed
        wanted = line.operation.table, line.operation.key
        return bool(self.signed) and wanted not in self._documents

    def take_signed(self, number: int, line: SignedLine) -> None:
        """Add a signed input line to the chunk. The caller must first check `takes(line)`."""
        self._documents.add((line.operation.table, line.operation.key))
        self.take(number, [line.operation])
        self.signed.append(line.signed)
        self._signatures += len(line.signed.signed.signatures)
        self.full = self.full or self._signatures >= self._signatures_max

    def _until_full(self, operations: Sequence[Operation]) -> Sequence[Operation]:
        """The operations up to the one that fills the chunk."""
        size_bytes = self._size_bytes
        for count, operation in enumerate(operations, 1):
            size_bytes += len(operation.payload) + len(operation.key)
            if size_bytes >= self._size_bytes_max:
                return operations[:count]
        return operations

    def refuse(self, line: int, problem: Problem) -> None:
        self._refused.append((line, problem))
        self.full = self.full or self.lines >= self._lines_max

    def acknowledge(self, outcome: Committed) -> tuple[bytes, int, int]:
        """Acknowledge a committed chunk: (NDJSON, lines accepted, lines refused)."""
        lines, tables, keys = self._lines, self._tables, self._keys
        answers: list[_Answer] = []
        missing = {each.index: each for each in outcome.missing}
        forbidden = dict(outcome.forbidden)
        left_out = frozenset((*outcome.duplicates, *outcome.overtaken, *missing, *forbidden))
        if left_out:
            answers += [_Duplicate(lines[index]) for index in outcome.duplicates]
            answers += [_refused(lines[index], _superseded(keys[index])) for index in outcome.overtaken]
            answers += [
                _refused(lines[at], refusal(each.refused(tables[at], keys[at])))
                for at, each in missing.items()
            ]
            answers += [_refused(lines[at], _forbidden(each)) for at, each in forbidden.items()]
            written = [index for index in range(len(lines)) if index not in left_out]
            lines = [lines[index] for index in written]
            tables, keys = [tables[index] for index in written], [keys[index] for index in written]
        answers += [
            _Accepted(line, table, key, version, outcome.seq)
            for line, table, key, version in zip(lines, tables, keys, outcome.versions, strict=True)
        ]
        if self._refused or left_out:
            answers += starmap(_refused, self._refused)
            answers.sort(key=_line_of)
        refused = len(self._refused) + len(outcome.overtaken) + len(missing) + len(forbidden)
        return _encode_answers(answers), self.lines - refused, refused

    def refuse_all(self, problem: Problem | None) -> tuple[bytes, int, int]:
        """Refuse all lines of an uncommitted chunk. Return (NDJSON response, 0 accepted, number refused).

        `problem` is the error for the lines that were not refused already; None if there are no such lines.
        """
        answers = [*starmap(_refused, self._refused)]
        if problem is not None:
            answers += map(_refused, self._lines, repeat(problem))
            answers.sort(key=_line_of)
        return _encode_answers(answers), 0, len(answers)


def _forbidden(refused: Refused) -> Problem:
    """The problem for a refused line.

    A version mismatch becomes condition-failed: 412 is for conditions in headers, not for signed versions.
    """
    if refused.reason == "version-mismatch":
        refused = msgspec.structs.replace(refused, reason="condition-failed")
    return refusal(refused)


def _superseded(key: str) -> Problem:
    return Problem(
        "condition-failed",
        f"a later line of this load has written document {key!r}, and this line would replace it",
        field="key",
    )


def _refused(line: int, problem: Problem) -> _Refused:
    return _Refused(line, msgspec.Raw(problem.encoded()))
