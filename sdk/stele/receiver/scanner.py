"""Finds where JSON values end, without decoding or checking them.

A parser would refuse a whole batch for one bad record, and allocate for each of millions of tiny values.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from stele.receiver.errors import Malformed

_STRING = rb'"[^"\\]*+(?:\\.[^"\\]*+)*+"'
_space = re.compile(rb"[ \t\r\n]*+")
_scalar = re.compile(_STRING + rb'|[^ \t\r\n"\[\]{},:]++', re.DOTALL)
_up_to_bracket = re.compile(rb'(?:[^"\[\]{}]++|' + _STRING + rb")*+[\[\]{}]", re.DOTALL)


class Scanner:
    """A cursor that steps through JSON text without decoding it. Methods raise Malformed."""

    def __init__(self, text: bytes) -> None:
        self._text, self.position = text, 0

    def peek(self) -> bytes:
        """The next byte after white space. It is empty at the end."""
        self._advance(_space)
        return self._text[self.position : self.position + 1]

    def value(self) -> bytes:
        """Consume the next value, and return its text."""
        is_nested, start = self.peek() in (b"[", b"{"), self.position
        if not is_nested:
            self._advance(_scalar)
        depth = 0
        while is_nested:
            self._advance(_up_to_bracket)
            depth += 1 if self._text[self.position - 1] in b"[{" else -1
            is_nested = depth > 0
        return self._text[start : self.position]

    def elements(self, opening: bytes = b"[", closing: bytes = b"]") -> Iterator[None]:
        """Yield before each element of an array. The caller must consume the element."""
        self._expect(opening)
        if self.peek() != closing:
            yield
            while self.peek() == b",":
                self.position += 1
                yield
        self._expect(closing)

    def members(self) -> Iterator[bytes]:
        """Yield the quoted name of each member of an object. The caller must consume the value."""
        for _ in self.elements(b"{", b"}"):
            name = self.value()
            self._expect(b":")
            yield name

    def finish(self) -> None:
        self._expect(b"")

    def _expect(self, byte: bytes) -> None:
        if self.peek() != byte:
            raise self._malformed()
        self.position += len(byte)

    def _advance(self, pattern: re.Pattern[bytes]) -> None:
        if (match := pattern.match(self._text, self.position)) is None:
            raise self._malformed()
        self.position = match.end()

    def _malformed(self) -> Malformed:
        return Malformed(f"the body is not JSON of the expected form, at byte {self.position}")
