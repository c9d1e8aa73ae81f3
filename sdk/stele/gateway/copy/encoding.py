"""Encodes the rows of COPY TO."""

from __future__ import annotations

import re
from collections.abc import Callable

from stele.gateway import binary
from stele.gateway.copy.options import BINARY_SIGNATURE, Options
from stele.gateway.prepared import Columns, Row

_ESCAPES = {"\b": "\\b", "\f": "\\f", "\n": "\\n", "\r": "\\r", "\t": "\\t", "\v": "\\v", "\\": "\\\\"}


def copy_data(content: bytes) -> bytes:
    return b"d" + (len(content) + 4).to_bytes(4) + content


def copy_response(kind: bytes, options: Options, width: int) -> bytes:
    """CopyInResponse or CopyOutResponse."""
    code = int(options.format == "binary")
    return kind + (7 + 2 * width).to_bytes(4) + code.to_bytes() + width.to_bytes(2) + code.to_bytes(2) * width


class Encoder:
    """Makes the messages of COPY TO. Clients rely on one message per row. Methods raise Refusal."""

    def __init__(self, options: Options, columns: Columns) -> None:
        self._options, self._names = options, [each.name for each in columns]
        self._head = self._tail = b""
        if options.format == "binary":
            self._head, self._tail = BINARY_SIGNATURE + bytes(8), b"\xff\xff"
            self._encode = _binary(columns)
        else:
            self._encode = self._lines(options.places("force_quote", self._names))

    def begin(self) -> bytes:
        response = copy_response(b"H", self._options, len(self._names))
        return response + (copy_data(self._lines([])(self._names)) if self._options.header == "on" else b"")

    def row(self, row: Row) -> bytes:
        head, self._head = self._head, b""
        return copy_data(head + self._encode(row))

    def end(self) -> bytes:
        return (copy_data(self._head + self._tail) if self._tail else b"") + b"c\0\0\0\4"

    def _lines(self, forced: list[int]) -> Callable[[Row], bytes]:
        options, width = self._options, len(self._names)
        return _csv(options, width, forced) if options.format == "csv" else _text(options)


def _binary(columns: Columns) -> Callable[[Row], bytes]:
    encoders, width = [binary.encoder(each.type) for each in columns], len(columns).to_bytes(2)

    def encoded(row: Row) -> bytes:
        pairs = zip(encoders, row, strict=True)
        return width + binary.with_sizes([None if text is None else encode(text) for encode, text in pairs])

    return encoded


def _text(options: Options) -> Callable[[Row], bytes]:
    delimiter, null = options.delimiter, options.null
    escapes = {delimiter: "\\" + delimiter} | _ESCAPES
    is_special, table = re.compile(f"[{re.escape(''.join(escapes))}]").search, str.maketrans(escapes)

    def encoded(row: Row) -> bytes:
        texts = [
            null if each is None else each.translate(table) if is_special(each) else each for each in row
        ]
        return (delimiter.join(texts) + "\n").encode()

    return encoded


def _csv(options: Options, width: int, forced: list[int]) -> Callable[[Row], bytes]:
    delimiter, null, quote, escape = options.delimiter, options.null, options.quote, options.escape
    is_special = re.compile(f"[\r\n{re.escape(delimiter + quote)}]").search
    table = str.maketrans({quote: escape + quote, escape: escape + escape})
    reserved = (null, "\\.") if width == 1 else (null,)
    are_forced = [place in forced for place in range(width)]

    def field(text: str | None, is_forced: bool) -> str:
        if text is None:
            return null
        return (
            quote + text.translate(table) + quote
            if is_forced or text in reserved or is_special(text)
            else text
        )

    return lambda row: (delimiter.join(map(field, row, are_forced)) + "\n").encode()
