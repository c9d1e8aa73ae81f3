"""Decodes the rows of COPY FROM to the texts of their values. The input may be split anywhere."""

from __future__ import annotations

import re
from collections.abc import Generator, Iterator, Sequence

from stele.gateway import binary
from stele.gateway.copy.lines import BAD_FORMAT, Lines, check_row_size
from stele.gateway.copy.options import BINARY_SIGNATURE, Options
from stele.gateway.errors import Refusal
from stele.gateway.messages import text_of

Values = list[str | None]

_ESCAPE = re.compile(rb"\\(?:([0-7]{1,3})|x([0-9a-fA-F]{1,2})|(.?))", re.DOTALL)
_CONTROLS = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"v": b"\v"}


class TextDecoder:
    """Decodes COPY's text and CSV formats. After a Refusal, `values` has the bad row's values so far."""

    column = ""

    def __init__(self, options: Options, names: Sequence[str]) -> None:
        self._options, self._names, self._lines = options, names, Lines(options)
        self._never_null = options.places("force_not_null", names)
        self._also_null = options.places("force_null", names)
        self._split = self._split_csv if options.format == "csv" else self._split_text
        quote, escape = re.escape(options.quote), re.escape(options.escape)
        self._next_outside = re.compile(rf"[{re.escape(options.delimiter)}{quote}]|\Z").search
        self._next_inside = re.compile(f"{escape}([{escape}{quote}])|{quote}").search
        self._awaits_header = options.header != "off"
        self.values: Values = []

    @property
    def line(self) -> int:
        return self._lines.number

    @property
    def lines_read(self) -> int:
        return self._lines.count

    def feed(self, content: bytes, *, is_last: bool = False) -> Iterator[Values]:
        """Yield the rows that are complete. Raises Refusal."""
        for text in self._lines.feed(content, is_last=is_last):
            if self._awaits_header:
                self._take_header(text)
            else:
                yield self._row(text)
        if is_last and self._awaits_header:
            self._take_header("")

    def _take_header(self, text: str) -> None:
        self._awaits_header = False
        if self._options.header == "match" and self._split(text) != [*self._names]:
            raise Refusal(BAD_FORMAT, f"the header line must have the columns {', '.join(self._names)}")

    def _row(self, text: str) -> Values:
        values, null, count = self._split(text), self._options.null, len(self._names)
        if len(values) > count:
            raise Refusal(BAD_FORMAT, "extra data after last expected column")
        if self._never_null or self._also_null:
            for place, value in enumerate(values):
                if value is None and place in self._never_null:
                    values[place] = null
                elif value == null and place in self._also_null:
                    values[place] = None
        if len(values) < count:
            self.values = values
            raise Refusal(BAD_FORMAT, f'missing data for column "{self._names[len(values)]}"')
        return values

    def _split_text(self, text: str) -> Values:
        delimiter, null = self._options.delimiter, self._options.null
        if "\\" not in text:
            return [None if each == null else each for each in text.split(delimiter)]
        values: Values = []
        pieces = []
        for piece in text.removesuffix("\\" * _ends_in_escape(text)).split(delimiter):
            pieces.append(piece)
            if not _ends_in_escape(piece):
                raw, pieces = delimiter.join(pieces), []
                values.append(None if raw == null else text_of(_ESCAPE.sub(_unescaped, raw.encode())))
        return values

    def _split_csv(self, text: str) -> Values:
        null, quote = self._options.null, self._options.quote
        if quote not in text:
            return [None if each == null else each for each in text.split(self._options.delimiter)]
        values: Values = []
        pieces, at = [], 0
        while at <= len(text) and (found := self._next_outside(text, at)):
            pieces.append(text[at : found.start()])
            at = found.start() + 1
            if found[0] != quote:
                values.append(None if pieces == [null] else "".join(pieces))
                pieces = []
                continue
            while (found := self._next_inside(text, at)) and found[1]:
                pieces.append(text[at : found.start()] + found[1])
                at = found.end()
            if found is None:
                raise Refusal(BAD_FORMAT, "unterminated CSV quoted field")
            pieces.append(text[at : found.start()])
            at = found.end()
        return values


def _ends_in_escape(text: str) -> bool:
    return (len(text) - len(text.rstrip("\\"))) % 2 == 1


def _unescaped(found: re.Match[bytes]) -> bytes:
    octal, hexadecimal, other = found.groups()
    if other is not None:
        return _CONTROLS.get(other, other)
    return bytes([int(octal, 8) & 0xFF if octal else int(hexadecimal, 16)])


class BinaryDecoder:
    """Decodes COPY's binary format, with the interface of TextDecoder.

    `line` is the row's number, or 0 in the header. `column` names the column being read.
    """

    def __init__(self, names: Sequence[str], types: Sequence[str]) -> None:
        self._columns = [*zip(names, types, strict=True)]
        self._input, self._is_last = bytearray(), False
        self._rows = self._read()
        self.line, self.column = 0, ""
        self.values: Values = []

    def feed(self, content: bytes, *, is_last: bool = False) -> Iterator[Values]:
        self._input += content
        self._is_last = is_last
        while (row := next(self._rows, None)) is not None:
            yield row

    def _take(self, size_bytes: int, *, may_end: bool = False) -> Generator[None, None, bytes]:
        """Consume and return `size_bytes` of input. Yields None while it waits for more."""
        while len(self._input) < size_bytes:
            if self._is_last and may_end:
                return b""
            if self._is_last:
                raise Refusal(BAD_FORMAT, "unexpected EOF in COPY data")
            yield None
        found = bytes(self._input[:size_bytes])
        del self._input[:size_bytes]
        return found

    def _read(self) -> Iterator[Values | None]:
        header = yield from self._take(len(BINARY_SIGNATURE) + 8)
        extension_bytes = int.from_bytes(header[-4:], signed=True)
        if not header.startswith(BINARY_SIGNATURE + b"\0\0") or extension_bytes < 0:
            raise Refusal(BAD_FORMAT, "COPY file signature or flags not recognized")
        check_row_size(extension_bytes)
        yield from self._take(extension_bytes)
        self.line = 1
        while (count := (yield from self._take(2, may_end=True))) not in (b"", b"\xff\xff"):
            if (width := int.from_bytes(count, signed=True)) != len(self._columns):
                raise Refusal(BAD_FORMAT, f"row field count is {width}, expected {len(self._columns)}")
            yield from self._read_values()
            row, self.values, self.column = self.values, [], ""
            yield row
            self.line += 1
        if count and (yield from self._take(1, may_end=True)):
            raise Refusal(BAD_FORMAT, "received copy data after EOF marker")

    def _read_values(self) -> Iterator[None]:
        length = 0
        for name, type_name in self._columns:
            self.column = name
            size_bytes = int.from_bytes((yield from self._take(4)), signed=True)
            if size_bytes < -1:
                raise Refusal(BAD_FORMAT, "invalid field size")
            check_row_size(length + size_bytes)
            text = None if size_bytes == -1 else binary.decode(type_name, (yield from self._take(size_bytes)))
            length += len(text or "")
            check_row_size(length)
            self.values.append(text)
