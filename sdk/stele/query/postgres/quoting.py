"""Quote names and values as PostgreSQL does, and its function `format`."""

from __future__ import annotations

import re
from collections.abc import Sequence

from stele.query.postgres.sqlstates import INVALID_ARGUMENT, Failed, unsupported_value
from stele.query.postgres.texts import bounded, check_length
from stele.query.postgres.tokens import FUNCTION_WORDS, RESERVED
from stele.query.values.names import words

_COLUMN_WORDS = words(
    "BETWEEN BIGINT BIT BOOLEAN CHAR CHARACTER COALESCE DEC DECIMAL EXISTS EXTRACT FLOAT GREATEST GROUPING "
    "INOUT INT INTEGER INTERVAL LEAST NATIONAL NCHAR NONE NORMALIZE NULLIF NUMERIC OUT OVERLAY POSITION "
    "PRECISION REAL ROW SETOF SMALLINT SUBSTRING TIME TIMESTAMP TREAT TRIM VALUES VARCHAR XMLATTRIBUTES "
    "XMLCONCAT XMLELEMENT XMLEXISTS XMLFOREST XMLNAMESPACES XMLPARSE XMLPI XMLROOT XMLSERIALIZE XMLTABLE"
)
_KEYWORDS = {"R": RESERVED, "T": FUNCTION_WORDS, "C": _COLUMN_WORDS}
KEYWORDS = {word.lower(): category for category, listed in _KEYWORDS.items() for word in sorted(listed)}
"""The words that need quotes, with their category in pg_get_keywords()."""
PLAIN = "[a-z_][a-z0-9_]*"
PLACE = re.compile(r"%(?:%|([1-9][0-9]{0,2}\$)?([sIL]))?")


def quote_ident(name: str) -> str:
    is_plain = re.fullmatch(PLAIN, name) and name not in KEYWORDS
    return name if is_plain else '"' + name.replace('"', '""') + '"'


def _literal(text: str) -> str:
    return "E" * ("\\" in text) + "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def formatted(pattern: str, values: Sequence[str | None]) -> str:
    number = length = 0

    def filled(place: re.Match[str]) -> str:
        nonlocal number, length
        if place[0] == "%%":
            return "%"
        if place[2] is None:
            raise unsupported_value("a specifier of format() other than %s, %I and %L, or with a width,")
        number = int(place[1][:-1]) if place[1] else number + 1
        if number > len(values):
            raise Failed(INVALID_ARGUMENT, "too few arguments for format()")
        if (text := values[number - 1]) is None:
            if place[2] == "I":
                raise Failed("22004", "null values cannot be formatted as an SQL identifier")
            return "NULL" if place[2] == "L" else ""
        check_length(length := length + len(text))
        return text if place[2] == "s" else quote_ident(text) if place[2] == "I" else _literal(text)

    return bounded(PLACE.sub(filled, pattern))
