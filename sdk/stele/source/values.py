"""PostgreSQL's types as declared fields, and its texts as stored values. Journals depend on these forms."""

from __future__ import annotations

import codecs
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from psycopg2.extensions import connection as Connection
from psycopg2.extensions import encodings

from stele.format.limits import INTEGER_MAX
from stele.rules.declaration import PRECISION_MAX, Field
from stele.rules.values import Unfit
from stele.source.pgoutput import Texts

SETTINGS = {
    "DateStyle": "ISO, YMD",
    "IntervalStyle": "iso_8601",
    "TimeZone": "UTC",
    "bytea_output": "hex",
    "extra_float_digits": "3",
    "lc_monetary": "C",
    "quote_all_identifiers": "off",
    "search_path": "pg_catalog",
    # A policy must fail a copy, not hide rows from it.
    "row_security": "off",
    "statement_timeout": "0",
    "transaction_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "idle_session_timeout": "0",
}
ARRAY_ELEMENTS_MAX = 300_000
"""No document can have more, so a longer array is not parsed to its end."""

_NUMERIC = 1700
_EXPONENT_FROM = 1e21
_COPY_ESCAPES = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "\\": "\\"}
_copy_escape = re.compile(r"\\([bfnrtv\\])")
_array_element = re.compile(r'"((?:[^"\\]++|\\.)*+)"|([^,]+)', re.DOTALL)
_array_escape = re.compile(r"\\(.)", re.DOTALL)

# psycopg2 takes SQL_ASCII for ASCII, and would fail on the UTF-8 names that such databases usually have.
encodings.update(SQL_ASCII="utf_8", SQLASCII="utf_8")


def configure(connection: Connection) -> str:
    """Fix the output styles of a new connection, also one for replication. Returns the codec of its texts.

    The server does not convert texts, because one character without a conversion would stop the stream.
    """
    own = connection.get_parameter_status("server_encoding") or ""
    encoding = "UTF8"
    with suppress(LookupError):  # Python lacks a few codecs.
        codecs.lookup(encodings[own])
        encoding = own
    connection.set_client_encoding(encoding)
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT pg_catalog.set_config(name, value, false) FROM unnest(%s, %s) wanted (name, value) "
            "WHERE pg_catalog.current_setting(name, true) IS NOT NULL",
            (list(SETTINGS), list(SETTINGS.values())),
        )
    connection.commit()
    return codec_of(connection)


def codec_of(connection: Connection) -> str:
    """The Python codec for the texts of a configured connection."""
    return codecs.lookup(encodings[connection.encoding]).name


def copied_texts(line: bytes, encoding: str = "utf-8") -> Texts:
    """The values in one line of COPY's text format, with its line feed."""
    text = line[:-1].decode(encoding, "surrogateescape")
    if "\\" not in text:
        return text.split("\t")
    return [
        each if "\\" not in each else None if each == "\\N" else _copy_escape.sub(_unescaped, each)
        for each in text.split("\t")
    ]


def _unescaped(match: re.Match[str]) -> str:
    return _COPY_ESCAPES[match[1]]


class Derived(NamedTuple):
    """A domain over the type `oid`, or an array of it."""

    oid: int
    modifier: int
    is_array: bool


class ValueType(NamedTuple):
    """A field without a name, and the conversion to its stored form, which raises Unfit.

    `convert` is None if the text is that form.
    """

    field: Field
    convert: Callable[[str], Any] | None = None


def value_type(oid: int, modifier: int, derived: Mapping[int, Derived]) -> ValueType:
    """How values of a type are stored. An unknown type keeps its text."""
    if (base := derived.get(oid)) is not None:
        inner = value_type(base.oid, modifier if base.is_array else base.modifier, derived)
        if not base.is_array:
            return inner
        if inner.field.type == "ARRAY":
            return _TEXT
        return ValueType(Field("ARRAY", items=inner.field), lambda text: _array(text, inner.convert or str))
    if oid == _NUMERIC and modifier >= 4:
        # The scale has 11 bits and a sign. It may exceed the precision.
        digits, scale = (modifier - 4) >> 16, ((modifier - 4) & 0x7FF ^ 0x400) - 0x400
        if (precision := max(digits, scale, digits - scale)) <= PRECISION_MAX:
            return ValueType(Field("DECIMAL", precision=precision, scale=max(scale, 0)), _decimal)
    return _BUILT_IN.get(oid, _TEXT)


def _decimal(text: str) -> str:
    if text == "NaN":
        raise Unfit("is not finite")
    return text


def _money(text: str) -> str:
    return text.replace("$", "").replace(",", "")


def _float(text: str) -> float | int:
    number = float(text)
    if number.is_integer() and abs(number) < _EXPONENT_FROM:
        if abs(number) > INTEGER_MAX or text == "-0":
            raise Unfit("has no canonical form")
        return int(number)
    if not text[-1].isdigit():
        raise Unfit("is not finite")
    return number


def _date(text: str) -> str:
    if len(text) != len("2026-03-29"):
        raise Unfit("is not in the years 1 to 9999")
    return text


def _timestamp(text: str) -> str:
    if text[4] != "-" or text[-1] == "C":
        raise Unfit("is not in the years 1 to 9999")
    return f"{text[:10]}T{text[11:19]}.{text[20:].removesuffix('+00') if text[19:20] == '.' else '':0<6}Z"


def _array(text: str, convert: Callable[[str], Any]) -> list[Any]:
    if text[0] != "{" or text[1] == "{":
        raise Unfit("has several dimensions, or does not begin at 1")
    elements = []
    for match in _array_element.finditer(text, 1, len(text) - 1):
        quoted, plain = match.groups()
        elements.append(None if plain == "NULL" else convert(plain or _array_escape.sub(r"\1", quoted)))
        if len(elements) > ARRAY_ELEMENTS_MAX:
            raise Unfit("has too many elements")
    return elements


_TEXT = ValueType(Field("STRING"))
_BUILT_IN = {
    16: ValueType(Field("BOOL"), "t".__eq__),
    20: ValueType(Field("DECIMAL", precision=19)),  # bigint
    **dict.fromkeys((21, 23, 26), ValueType(Field("INT"), int)),  # smallint, integer, oid
    **dict.fromkeys((700, 701), ValueType(Field("FLOAT"), _float)),
    790: ValueType(Field("DECIMAL", precision=19, scale=2), _money),
    1082: ValueType(Field("DATE"), _date),
    **dict.fromkeys((1114, 1184), ValueType(Field("TIMESTAMP"), _timestamp)),
}
