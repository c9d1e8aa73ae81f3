"""Splits the text or CSV of COPY FROM into rows, as PostgreSQL does."""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterator

from stele.gateway import limits
from stele.gateway.copy.options import Options
from stele.gateway.errors import LIMIT_EXCEEDED, Refusal
from stele.gateway.messages import text_of

BAD_FORMAT = "22P04"


def check_row_size(size_bytes: int) -> None:
    if size_bytes > limits.COPY_ROW_SIZE_BYTES_MAX:
        raise Refusal(LIMIT_EXCEEDED, f"a row of COPY may have {limits.COPY_ROW_SIZE_BYTES_MAX} bytes")


class Lines:
    """Splits chunks of input into rows, and counts the lines.

    `number` is the line being read, or the last line of the row just yielded. As in PostgreSQL, `number`
    skips some line breaks within values. `count` includes all lines of the yielded rows.
    """

    def __init__(self, options: Options) -> None:
        self._is_csv, self._quote = options.format == "csv", options.quote
        quote, escape = re.escape(options.quote), re.escape(options.escape)
        plain = rf"[^\r\n{quote}]*+" if self._is_csv else r"[^\r\n\\]*+(?:\\[^.][^\r\n\\]*+)*"
        inside = f"[^{quote}{escape}]*+"
        self._skip_plain = re.compile(plain).match
        self._skip_quoted = re.compile(
            inside if quote == escape else f"{inside}(?:{escape}.{inside})*", re.DOTALL
        ).match
        self._undecoded, self._unread, self._line_end = b"", "", ""
        self._row, self._breaks = bytearray(), 0
        self._is_quoted = self._has_ended = False
        self.number, self.count = 1, 0

    def feed(self, content: bytes, *, is_last: bool) -> Iterator[str]:
        """Yield the rows that are complete, without their line ends. Raises Refusal."""
        if self._has_ended:
            return
        content = self._undecoded + content
        valid, zero, _ = content.partition(b"\0")
        try:
            text, size_bytes = codecs.utf_8_decode(valid, "strict", is_last or bool(zero))
            is_valid = not zero
        except UnicodeDecodeError as error:
            text, size_bytes, is_valid = valid[: error.start].decode(), error.start, False
        self._undecoded = content[size_bytes:]
        yield from self._rows(self._unread + text, is_last and is_valid)
        if not is_valid and not self._has_ended:
            self.number += self._breaks
            text_of(self._undecoded[:1])  # It raises the error.

    def _rows(self, text: str, is_last: bool) -> Iterator[str]:
        at = 0
        while at < len(text):
            may_be_marker = not self._is_csv or not self._row
            if may_be_marker and text[at] == "\\" and text[at + 1 : at + 2] in (".", ""):
                marker = text[at : at + (4 if self._line_end == "\r\n" else 3)]
                if not is_last and marker in ("\\", "\\.", "\\.\r" if self._line_end == "\r\n" else ""):
                    break
                if self._is_end_marker(marker):
                    self._has_ended = True
                    break
            found = (self._skip_quoted if self._is_quoted else self._skip_plain)(text, at)
            if found and found[0]:
                at += self._add(found[0])
            elif self._is_csv and text[at] == self._quote:
                self._is_quoted = not self._is_quoted
                at += self._add(self._quote)
            elif text[at] != "\n" and at + 1 == len(text) and not is_last:
                break  # The meaning of an escape or a carriage return depends on the next character.
            elif self._is_quoted or text[at] == "\\":
                at += self._add(text[at])
            else:
                at += self._take_line_end(text[at : at + 2])
                yield self._take_row()
                self.number += 1
        self._unread = text[at:]
        if (is_last or self._has_ended) and self._row:
            yield self._take_row()

    def _add(self, text: str) -> int:
        self._row += text.encode()
        check_row_size(len(self._row))
        if self._is_quoted:
            self._breaks += text.count(self._line_end[:1] or "\r")
        return len(text)

    def _take_row(self) -> str:
        row, self.number = self._row.decode(), self.number + self._breaks
        self._row, self._breaks = bytearray(), 0
        self.count += 1 + row.count("\r" if self._line_end == "\r" else "\n")
        return row

    def _take_line_end(self, ahead: str) -> int:
        found = ahead if ahead == "\r\n" and self._line_end != "\r" else ahead[0]
        self._line_end = self._line_end or found
        if found != self._line_end:
            self.number += self._breaks
            what = "newline" if found == "\n" else "carriage return"
            raise Refusal(BAD_FORMAT, f"{'unquoted' if self._is_csv else 'literal'} {what} found in data")
        return len(found)

    def _is_end_marker(self, marker: str) -> bool:
        ends = ("\r\n", "\r\r") if self._line_end == "\r\n" else ("\r", "\n")
        if marker[2:] not in ends and (self._is_csv or marker == "\\"):
            return False
        if marker[2:] not in ends or self._line_end not in ("", marker[2:]):
            raise Refusal(BAD_FORMAT, "end-of-copy marker is corrupt, or does not match the newline style")
        return True
