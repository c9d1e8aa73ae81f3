"""Split JSON input into values: NDJSON, one array, or pretty-printed values.

Each value keeps its own text, because the server judges numbers and repeated members.
"""

from __future__ import annotations

import io
import json
import re
from codecs import BOM_UTF8, getincrementaldecoder
from collections.abc import Iterator
from itertools import chain, repeat

import msgspec

from stele.common.errors import InputError
from stele.common.user_files import FileChanged, FileGrown

VALUE_SIZE_BYTES_MAX = 64 * 1024 * 1024
_PIECE_SIZE_BYTES = 64 * 1024

_space = re.compile(r"[ \t\r\n\ufeff]*")
"""White space between values. Concatenated files can have a byte order mark there."""
_line_ends = re.compile(r"[\r\n][ \t\r\n]*")
_scan = json.JSONDecoder().raw_decode


def json_values(stream: io.BufferedReader, name: str) -> Iterator[tuple[int, bytes]]:
    """The values of a UTF-8 stream, each with its first line, and as text on one line. Raises InputError.

    A line of NDJSON that is not JSON is returned too, for the server to refuse. An empty line yields b"", so
    that later records keep their numbers. A growing file raises FileGrown after its last whole value, or
    FileChanged within an array.
    """
    read: list[bytes] = []
    first = _line(stream, name, read)
    empty = len(read) - 1
    if not first:
        raise InputError(f"{name} is empty: it has no JSON value")
    if first[:1] not in (b"{", b"["):
        raise InputError(
            f"{name}: the first record is {first[:40].decode('utf-8', 'replace')!r}, which is neither a JSON "
            "object nor an array; for a table give --format csv"
        )
    if first[:1] == b"{" and _is_whole(first):
        yield from enumerate(chain(repeat(b"", empty), [first], _lines(stream, name)), start=1)
        return
    second = _line(stream, name, read)
    if first[:1] == b"{" and second[:1] == b"{" and _is_whole(second):  # One line of NDJSON is broken.
        begun = chain(repeat(b"", empty), [first], repeat(b"", len(read) - empty - 2), [second])
        yield from enumerate(chain(begun, _lines(stream, name)), start=1)
        return
    yield from _Layout(b"".join(read).decode(), stream, name).values()


def _is_whole(line: bytes) -> bool:
    try:
        msgspec.json.decode(line, type=msgspec.Raw)
    except msgspec.DecodeError:
        return False
    except RecursionError:
        return True  # Only programs write such values, on one line. The server refuses it.
    return True


def _line(stream: io.BufferedReader, name: str, read: list[bytes]) -> bytes:
    """The next non-empty line, stripped; b"" at the end.

    Appends everything read to `read`.
    """
    for line in _lines(stream, name, read):
        if line:
            return line
    return b""


def _lines(stream: io.BufferedReader, name: str, read: list[bytes] | None = None) -> Iterator[bytes]:
    """All lines, stripped."""
    while line := stream.readline(VALUE_SIZE_BYTES_MAX):
        if len(line) == VALUE_SIZE_BYTES_MAX:
            raise InputError(f"{name} has a line of more than {VALUE_SIZE_BYTES_MAX} bytes")
        if read is not None:
            read.append(line)
        yield line.strip().removeprefix(BOM_UTF8)


class _Layout:
    """Splits text into values regardless of line ends. Buffers only the current value."""

    def __init__(self, start: str, rest: io.BufferedReader, name: str) -> None:
        self._text = start
        self._rest = rest
        self._decode = getincrementaldecoder("utf-8")().decode
        self._name = name
        self._at = 0
        self._line = 1

    def values(self) -> Iterator[tuple[int, bytes]]:
        """All values; an array at the top level yields its elements."""
        while self._next():
            if self._text[self._at] != "[":
                yield self._line, self._value()
                continue
            try:
                yield from self._elements()
            except FileGrown:
                raise FileChanged(self._name) from None

    def _elements(self) -> Iterator[tuple[int, bytes]]:
        """The elements of the array at the current position."""
        self._at += 1
        if self._expect() == "]":
            self._at += 1
            return
        mark = ","
        while mark == ",":
            self._expect()
            yield self._line, self._value()
            mark = self._expect()
            if mark not in ",]":
                raise self._malformed("a comma or the end of the array is missing")
            self._at += 1

    def _value(self) -> bytes:
        """Parse the value at the current position."""
        while True:
            try:
                _, end = _scan(self._text, self._at)
                break
            except RecursionError:
                raise self._malformed("a value is nested too deeply") from None
            except json.JSONDecodeError as error:
                if len(self._text) - self._at > VALUE_SIZE_BYTES_MAX or not self._read_more():
                    self._line += self._text.count("\n", self._at, error.pos)
                    raise self._malformed(error.msg) from None
        text, self._at = self._text[self._at : end], end
        self._line += text.count("\n")
        # Line ends occur only between tokens: within strings they are escaped.
        return _line_ends.sub("", text).encode()

    def _next(self) -> bool:
        """Skip white space; return False at the end."""
        while True:
            space = _space.match(self._text, self._at)
            end = self._at if space is None else space.end()
            self._line += self._text.count("\n", self._at, end)
            self._at = end
            if self._at < len(self._text):
                return True
            if not self._read_more():
                return False

    def _expect(self) -> str:
        if not self._next():
            raise self._malformed("the array does not end")
        return self._text[self._at]

    def _read_more(self) -> bool:
        """Read more text. Doubles the buffer, so that large values are rescanned only a few times."""
        self._text = self._text[self._at :]
        self._at = 0
        more, size_bytes = bytearray(), max(_PIECE_SIZE_BYTES, len(self._text))
        try:
            while len(more) < size_bytes and (piece := self._rest.read1(size_bytes)):
                more += piece
        except FileGrown:
            if not more:  # Otherwise the next call raises it.
                raise
        self._text += self._decode(more)
        return bool(more)

    def _malformed(self, what: str) -> InputError:
        return InputError(f"{self._name}: line {self._line} is not JSON: {what}")
