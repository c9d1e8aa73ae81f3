"""Split a stream of bytes into whole Ion values of bounded size."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from stele.qldb.errors import InvalidIon
from stele.qldb.export.limits import BLOCK_SIZE_BYTES_MAX, SYMBOLS_SIZE_BYTES_MAX
from stele.qldb.ion_guard import VERSION_MARKER, check_binary, read_var_uint
from stele.qldb.limits import VAR_UINT_SIZE_BYTES_MAX

PIECE_SIZE_BYTES = 128 << 10
"""Target size of the chunks into which an export file is split. A larger Ion value stays whole."""

_STRUCT, _ANNOTATED = 0xD, 0xE
_LENGTH_FOLLOWS, _TYPED_NULL, _SORTED_STRUCT = 14, 15, 0xD1
_BOOL = 0x1
_SYMBOL_TABLE, _IMPORTS = 3, 6
_APPENDED = b"\x71\x03"
"""The binary value of `imports` that makes a symbol table extend the previous symbol table."""

# Atomic groups where a repeated group has alternatives: its possessive form matches too little before Python
# 3.11.5 (gh-106052).
_TEXT = rb'"[^"\\]*+(?>(?:\\.[^"\\]*+)*)"'
_LONG_TEXT = rb"'''[^'\\]*+(?>(?:(?:\\.|'(?!''))[^'\\]*+)*)'''"
_SYMBOL = rb"'(?!'')[^'\\]*+(?>(?:\\.[^'\\]*+)*)'"
_COMMENT = rb"//[^\n]*+\n|/\*(?>(?:[^*]++|\*(?!/))*)\*/"
_OPERATOR = rb"/(?![/*])"
_LOB = rb"\{\{\s*+(?:[A-Za-z0-9+/=\s]*+|(?>(?:(?:" + _TEXT + rb"|" + _LONG_TEXT + rb")\s*+)+))\}\}"
_next_brace = re.compile(
    rb"(?>(?:[^\"'/{}]++|"
    + b"|".join((_TEXT, _LONG_TEXT, _SYMBOL, _COMMENT, _OPERATOR, _LOB))
    + rb")*)(\{(?=[^{])|\})",
    re.DOTALL,
).match
"""Matches up to the next brace of a struct, skipping strings, comments, blobs and clobs."""

_OPENING = ord("{")
_REVISION_DEPTH = 2
_DATA = b",data:{"

_is_empty = re.compile(rb"(?>(?:\s++|" + _COMMENT + rb"|//[^\n]*+|\$ion_1_0)*)", re.DOTALL).fullmatch


class Piece(NamedTuple):
    """A run of whole Ion values from a file, readable as a separate stream.

    It starts at byte `offset` of the file. For Ion text, `spans` has a list of offsets in `data` for each
    value: the value's start, the start and end of each document in it, and the value's end.
    """

    data: bytes
    offset: int
    spans: list[list[int]]


def cut(stream: Iterable[bytes], piece_size_bytes: int = PIECE_SIZE_BYTES) -> Iterator[Piece]:
    """Split an Ion stream, text or binary, into pieces of bounded size.

    A larger struct is a piece of its own. Raises InvalidIon where a value does not end within
    BLOCK_SIZE_BYTES_MAX, or the stream ends within one.
    """
    source = _Source(stream)
    if source.has(len(VERSION_MARKER)) and source.buffer.startswith(VERSION_MARKER):
        return _cut_binary(source, piece_size_bytes)
    return _cut_text(source, piece_size_bytes)


class _Source:
    """A stream with a buffer of the data still needed, which begins at byte `offset`."""

    def __init__(self, stream: Iterable[bytes]) -> None:
        self._stream = iter(stream)
        self.buffer = b""
        self.offset = 0

    def read(self) -> bool:
        """Read more into the buffer; False at the end of the stream."""
        data = next(self._stream, None)
        if data is None:
            return False
        self.buffer += data
        return True

    def has(self, size_bytes: int) -> bool:
        """Buffer this many bytes; return False if fewer are left."""
        while len(self.buffer) < size_bytes:
            if not self.read():
                return False
        return True

    def drop(self, size_bytes: int) -> None:
        self.buffer = self.buffer[size_bytes:]
        self.offset += size_bytes


def _cut_text(source: _Source, piece_size_bytes: int) -> Iterator[Piece]:
    position = end = depth = 0
    spans: list[list[int]] = []
    span: list[int] = []  # Of the value at the present position. Its length is even within a document.
    while True:
        buffer = source.buffer
        while (found := _next_brace(buffer, position)) is not None:
            position = found.end()
            if buffer[position - 1] == _OPENING:
                if depth == 0:
                    span = [position - 1]
                elif depth == _REVISION_DEPTH and buffer.endswith(_DATA, 0, position):
                    span.append(position - len(_DATA))
                depth += 1
                continue
            depth -= 1
            if depth > 0:
                if depth == _REVISION_DEPTH and len(span) % 2 == 0:
                    span.append(position)
                continue
            if depth < 0:
                if end:
                    yield Piece(buffer[:end], source.offset, spans)
                raise InvalidIon(f"byte {source.offset + position - 1}: an unmatched closing brace")
            span.append(position)
            if end and position > piece_size_bytes:
                yield Piece(buffer[:end], source.offset, spans)
                source.drop(end)
                buffer, position = source.buffer, position - end
                spans, span = [], [each - end for each in span]
            spans.append(span)
            end = position
        if end:
            yield Piece(buffer[:end], source.offset, spans)
            source.drop(end)
            spans, span = [], [each - end for each in span]
            position, end = position - end, 0
        if len(source.buffer) > BLOCK_SIZE_BYTES_MAX:
            raise _too_large(source.offset)
        if not source.read():
            break
    if not _is_empty(source.buffer):
        raise InvalidIon(f"byte {source.offset}: a value that does not end, or is not a struct")


class Outline(NamedTuple):
    """A block's original text with its documents removed, and the number of documents removed."""

    text: str
    documents: int


def outlines(piece: Piece) -> list[Outline]:
    """The blocks of a piece of Ion text, without the `data` fields of their revisions.

    Recognizes only QLDB's own formatting, without white space.
    """
    return [
        Outline(
            b"".join(
                [piece.data[start:end] for start, end in zip(span[::2], span[1::2], strict=True)]
            ).decode(errors="replace"),
            len(span) // 2 - 1,
        )
        for span in piece.spans
    ]


def _cut_binary(source: _Source, piece_size_bytes: int) -> Iterator[Piece]:
    symbols = context = VERSION_MARKER  # At the present position, and at the start of the piece.
    end = 0
    while source.has(end + 1):
        try:
            value = _value_at(source, end)
            following = _symbols_after(symbols, value)
        except InvalidIon:
            if end:
                yield Piece(context + source.buffer[:end], source.offset, [])
            raise
        if end and end + len(value) > piece_size_bytes:
            yield Piece(context + source.buffer[:end], source.offset, [])
            source.drop(end)
            context, end = symbols, 0
        symbols = following
        end += len(value)
    if end:
        yield Piece(context + source.buffer[:end], source.offset, [])


def _value_at(source: _Source, position: int) -> bytes:
    """The whole value at `position`. Raises InvalidIon for one larger than a block may be."""
    offset = source.offset + position
    descriptor = source.buffer[position]
    kind, length = descriptor >> 4, descriptor & 15
    after = position + 1
    if descriptor == VERSION_MARKER[0]:
        length = len(VERSION_MARKER) - 1
    elif length == _TYPED_NULL or kind == _BOOL:
        length = 0
    elif length == _LENGTH_FOLLOWS or descriptor == _SORTED_STRUCT:
        source.has(after + VAR_UINT_SIZE_BYTES_MAX)
        length, after = read_var_uint(source.buffer, after, len(source.buffer))
    if length > BLOCK_SIZE_BYTES_MAX:
        raise _too_large(offset)
    if not source.has(after + length):
        raise InvalidIon(f"byte {offset}: the file ends within a value")
    return source.buffer[position : after + length]


def _symbols_after(symbols: bytes, value: bytes) -> bytes:
    """The version marker and symbol tables that values after `value` need. Raises InvalidIon."""
    if value[0] >> 4 != _ANNOTATED:
        return symbols
    if value == VERSION_MARKER:
        return VERSION_MARKER
    appends = _symbol_table(value)
    if appends is None:
        return symbols
    symbols = (symbols if appends else VERSION_MARKER) + value
    if len(symbols) > SYMBOLS_SIZE_BYTES_MAX:
        raise InvalidIon(f"symbol tables of more than {SYMBOLS_SIZE_BYTES_MAX} bytes")
    return symbols


def _symbol_table(value: bytes) -> bool | None:
    """Whether a symbol table extends the previous one; None for other values. Raises InvalidIon."""
    check_binary(VERSION_MARKER + value)
    position, end = _content(value, 0)
    _, position = read_var_uint(value, position, end)  # The length of the annotations.
    annotation, position = read_var_uint(value, position, end)
    if annotation != _SYMBOL_TABLE or position >= end or value[position] >> 4 != _STRUCT:
        return None
    position, end = _content(value, position)
    while position < end:
        name, position = read_var_uint(value, position, end)
        if name == _IMPORTS:
            return value.startswith(_APPENDED, position)
        if position < end:
            position = _content(value, position)[1]
    return False


def _content(data: bytes, position: int) -> tuple[int, int]:
    """Start and end of the content of the value at `position`."""
    descriptor = data[position]
    length = descriptor & 15
    position += 1
    if length == _TYPED_NULL or descriptor >> 4 == _BOOL:
        return position, position
    if length == _LENGTH_FOLLOWS or descriptor == _SORTED_STRUCT:
        length, position = read_var_uint(data, position, len(data))
    return position, position + length


def _too_large(offset: int) -> InvalidIon:
    return InvalidIon(f"byte {offset}: a value of more than {BLOCK_SIZE_BYTES_MAX} bytes")
