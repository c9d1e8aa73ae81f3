"""Convert between one-dimensional PostgreSQL array literals, such as `{a,b}`, and lists of strings."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from stele.query.postgres.sqlstates import invalid_text, unsupported_value

_SPACES = " \t\n\r\v\f"
_ELEMENT = re.compile(r'\s*+(?:"([^"\\]*+(?:\\.[^"\\]*+)*)"\s*+|([^"\\{},]++))(,|\Z)', re.ASCII | re.DOTALL)
_ESCAPED = re.compile(r"\\(.)", re.DOTALL)
_needs_quotes = re.compile(r'[\s"\\{},]|\A(?:null)?\Z', re.ASCII | re.IGNORECASE).search
has_dimensions = re.compile(r"\s*+(?:\[|\{\s*+\{)", re.ASCII).match
"""Whether a literal states its bounds or has several dimensions."""


def elements(text: str) -> Iterator[str | None]:
    """Yield each element as it is parsed, so that a caller can stop early. Raises Failed."""
    whole = text.strip(_SPACES)
    if whole[:1] + whole[-1:] != "{}" and whole[:1] != "[":
        raise invalid_text("array", text)
    if has_dimensions(whole):
        raise unsupported_value("an array with bounds or several dimensions")
    inside, at = whole[1:-1].strip(_SPACES), 0
    comma = "," if inside else ""
    while comma:
        if (found := _ELEMENT.match(inside, at)) is None:
            raise invalid_text("array", text)
        escaped, bare, comma = found.groups()
        if bare is None:
            yield _ESCAPED.sub(r"\1", escaped) if "\\" in escaped else escaped
        else:
            bare = bare.rstrip(_SPACES)
            yield None if bare.lower() == "null" else bare
        at = found.end()


def quoted(text: str | None) -> str:
    """An element as it appears in a literal."""
    if text is None:
        return "NULL"
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"' if _needs_quotes(text) else text


def literal(texts: Iterable[str | None]) -> str:
    return "{" + ",".join(map(quoted, texts)) + "}"
