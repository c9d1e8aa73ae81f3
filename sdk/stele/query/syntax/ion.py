"""Parse numbers, and Ion values in backticks.

QLDB's users write times like this: `2026-12-22T18:00:00Z`. Supports only JSON's types, times, and
symbols, which become texts.
"""

from __future__ import annotations

import math
import re
from decimal import Decimal
from typing import Any

from stele.query.values.decimals import DIGITS_MAX, decimal_in, float_of
from stele.query.values.timestamps import Timestamp

_TOKEN = re.compile(
    r"""\s*(?:(?P<time>\d{4}(?:T|-\d{2}(?:T|-\d{2}(?:T(?:\d{2}:\d{2}(?::\d{2}(?:\.\d+)?)?(?:Z|[+-]\d{2}:\d{2}))?)?)))
    |(?P<number>-?(?:0[xX][\da-fA-F_]+|0[bB][01_]+|\d[\d_]*(?:\.[\d_]*)?(?:[eEdD][+-]?\d+)?))
    |(?P<word>null(?:\.\w+)?|true|false)\b
    |"(?P<text>(?:[^"\\]|\\.)*)"
    |(?P<symbol>[A-Za-z_$][\w$]*|'(?:[^'\\]|\\.)*')
    |(?P<mark>[\[\]{},:]))""",
    re.VERBOSE,
)
_ESCAPE = re.compile(
    r"""\\(?:x(?P<x>[0-9a-fA-F]{2})|u(?P<u>[0-9a-fA-F]{4})|U(?P<U>[0-9a-fA-F]{8})|(?P<line>\r?\n)|(?P<one>.))""",
    re.DOTALL,
)
_ESCAPED = dict(zip("0abtnfrv\"'?\\/", "\0\a\b\t\n\f\r\v\"'?\\/", strict=True))
_NESTING_MAX = 50
_SHOWN_LENGTH_MAX = 40


def read(text: str) -> Any:
    """Parse one Ion value. Raises ValueError."""
    value, at = _value(text, 0, 0)
    if text[at:].strip():
        raise ValueError(f"nothing can follow {text[:at].strip()!r}")
    return value


def read_fraction(text: str) -> float | Decimal:
    """Parse a number with a point or an exponent, as a float if that loses no digit. Raises ValueError."""
    if math.isinf(float(text)):
        raise ValueError(f"{_shown(text)} is too large")
    exact = decimal_in(text.replace("_", ""))
    if exact is None:
        raise ValueError(f"{_shown(text)} has more than {DIGITS_MAX} digits")
    found = float_of(exact)
    return exact if found is None else found


def _shown(text: str) -> str:
    return text if len(text) <= _SHOWN_LENGTH_MAX else f"{text[:_SHOWN_LENGTH_MAX]}…"


def _unescaped(text: str) -> str:
    """Decode the backslash escapes of an Ion string. Raises ValueError."""
    if "\\" not in text:
        return text
    # An escaped character beyond U+FFFF may be written as two surrogates.
    return _ESCAPE.sub(_character, text).encode("utf-16", "surrogatepass").decode("utf-16")


def _character(escape: re.Match[str]) -> str:
    if escape["line"]:
        return ""
    if escape["one"] is None:
        return chr(int(escape[escape.lastgroup or 0], 16))
    found = _ESCAPED.get(escape["one"])
    if found is None:
        raise ValueError(f"{escape[0]} is not a valid Ion escape")
    return found


def _next(text: str, at: int) -> re.Match[str]:
    found = _TOKEN.match(text, at)
    if found is None:
        raise ValueError(f"{text[at : at + 20].strip()!r} cannot be stored in a document")
    return found


def _value(text: str, at: int, depth: int) -> tuple[Any, int]:
    if depth > _NESTING_MAX:
        raise ValueError("it is nested too deeply")
    found = _next(text, at)
    value = found[found.lastgroup or 0]
    match found.lastgroup:
        case "time":
            return Timestamp.parse(value), found.end()
        case "number":
            is_fraction = re.fullmatch(r"-?[\d_]+[.eEdD].*", value)
            return read_fraction(re.sub("[dD]", "e", value)) if is_fraction else int(value, 0), found.end()
        case "word":
            return {"true": True, "false": False}.get(value), found.end()
        case "text":
            return _unescaped(value), found.end()
        case "symbol" if value != "nan":
            # JSON has no symbols. QLDB's documents show texts in single quotes.
            return _unescaped(value.strip("'")), found.end()
        case "mark" if value == "[":
            return _items(text, found.end(), depth)
        case "mark" if value == "{":
            return _fields(text, found.end(), depth)
    raise ValueError(f"{value!r} cannot be stored in a document")


def _items(text: str, at: int, depth: int) -> tuple[list[Any], int]:
    items: list[Any] = []
    while True:
        found = _next(text, at)
        if found["mark"] == "]":
            return items, found.end()
        if items:
            if found["mark"] != ",":
                raise ValueError("a comma is missing in a list")
            at = found.end()
        item, at = _value(text, at, depth + 1)
        items.append(item)


def _fields(text: str, at: int, depth: int) -> tuple[dict[str, Any], int]:
    fields: dict[str, Any] = {}
    while True:
        found = _next(text, at)
        if found["mark"] == "}":
            return fields, found.end()
        if fields:
            if found["mark"] != ",":
                raise ValueError("a comma is missing in an object")
            found = _next(text, found.end())
        symbol = found["symbol"] or found["word"]
        name = _unescaped(found["text"]) if found["text"] is not None else symbol and symbol.strip("'")
        colon = _next(text, found.end())
        if name is None or colon["mark"] != ":":
            raise ValueError("a field of an object needs a name followed by a colon")
        if name in fields:
            raise ValueError(f"the field {name!r} is repeated")
        fields[name], at = _value(text, colon.end(), depth + 1)
