"""Split a statement into tokens by PostgreSQL's lexical rules."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import pairwise

from stele.query.postgres.sqlstates import Invalid, Unparsable
from stele.query.syntax.tokens import DEFINING, TEXT_SIZE_MAX, Token, behind_with
from stele.query.values.names import fold, words

RESERVED = words(
    "ALL ANALYSE ANALYZE AND ANY ARRAY AS ASC ASYMMETRIC BOTH CASE CAST CHECK COLLATE COLUMN CONSTRAINT "
    "CREATE CURRENT_CATALOG CURRENT_DATE CURRENT_ROLE CURRENT_TIME CURRENT_TIMESTAMP CURRENT_USER DEFAULT "
    "DEFERRABLE DESC DISTINCT DO ELSE END EXCEPT FALSE FETCH FOR FOREIGN FROM GRANT GROUP HAVING IN "
    "INITIALLY INTERSECT INTO LATERAL LEADING LIMIT LOCALTIME LOCALTIMESTAMP NOT NULL OFFSET ON ONLY OR "
    "ORDER PLACING PRIMARY REFERENCES RETURNING SELECT SESSION_USER SOME SYMMETRIC TABLE THEN TO TRAILING "
    "TRUE UNION UNIQUE USER USING VARIADIC WHEN WHERE WINDOW WITH"
)
"""Words that are names only in quotes, after a dot, or after AS in a select list."""

FUNCTION_WORDS = words(
    "AUTHORIZATION BINARY COLLATION CONCURRENTLY CROSS CURRENT_SCHEMA FREEZE FULL ILIKE INNER IS ISNULL JOIN "
    "LEFT LIKE NATURAL NOTNULL OUTER OVERLAPS RIGHT SIMILAR TABLESAMPLE VERBOSE"
)
"""Reserved words that are still allowed as function names."""

CHANGING_COUNTERS = ("nextval", "setval")
READING_COUNTERS = ("currval", "lastval")

UNREADABLE = "syntax error: this token is invalid or does not end"

_LETTER = r"A-Za-z_\x80-\U0010ffff"
_CONTINUED = r"'[ \t\f]*(?:--[^\n\r]*)?[\n\r](?:[ \t\n\r\f]|--[^\n\r]*[\n\r])*'"
"""Matches the line break between two string literals that SQL joins into one."""

# No group is repeated possessively: early releases of Python 3.11 match those wrongly.
_TOKEN = re.compile(
    rf"""(?P<space>[ \t\n\r\f]+|--[^\n\r]*)
    |(?P<comment>/\*)
    |(?P<number>(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]+)?)
    |[eE]'(?P<escaped>[^'\\]*+(?:(?:\\.|''|{_CONTINUED})[^'\\]*+)*)'
    |(?P<prefixed>[bBxXnN](?=')|[uU]&(?=['"]))
    |(?P<name>(?![eE]')[{_LETTER}][{_LETTER}0-9$]*)
    |'(?P<text>[^']*+(?:(?:''|{_CONTINUED})[^']*+)*)'
    |"(?P<quoted>[^"]*+(?:""[^"]*+)*)"
    |(?P<parameter>\$[0-9]+)
    |(?P<dollar>\$(?:[{_LETTER}][{_LETTER}0-9]*)?\$)
    |(?P<mark>::|[(),.;:\[\]])
    |(?P<operator>(?:(?!--|/\*)[-+*/<>=~!@\#%^&|`?]){{1,63}})""",
    re.VERBOSE | re.DOTALL,
)
_next_mark = re.compile(r"""\$|'|"|;|--|/\*""").search
_until_last_word = re.compile(rf".*[^{_LETTER}0-9]", re.DOTALL).match
_COMMENT_MARK = re.compile(r"/\*|\*/")
_BEGINS_NAME = re.compile(f"[{_LETTER}]").match
_QUOTE = re.compile(f"''|{_CONTINUED}")
_ESCAPE = re.compile(
    rf"''|{_CONTINUED}|\\(?:[0-7]{{1,3}}|x[0-9a-fA-F]{{1,2}}|u[0-9a-fA-F]{{4}}|U[0-9a-fA-F]{{8}}|.)".encode(),
    re.DOTALL,
)
_CONTROLS = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t"}
_CONSTANTS = ("number", "text", "escaped", "dollar")


def spans(text: str, *, only_marks: bool = False) -> Iterator[tuple[str, str, int, int]]:
    """The kind, content, start and end of each token. An unreadable rest has the kind "wrong".

    `only_marks`: skip ahead to semicolons, parameters, and tokens that may enclose them, such as strings.
    This skips most of a long INSERT.
    """
    at = 0
    while at < len(text):
        if only_marks:
            if (mark := _next_mark(text, at)) is None:
                return
            if before := _until_last_word(text, at, mark.start()):  # The word may own the mark: E' or a$.
                at = before.end()
        found = _TOKEN.match(text, at)
        kind = "wrong" if found is None else str(found.lastgroup)
        value, end = ("", -1) if found is None else (found[kind], found.end())
        if kind == "comment":
            kind, end = "space", _end_of_comment(text, at)
        elif kind == "dollar":
            closing = text.find(value, end)
            value, end = text[end:closing], -1 if closing < 0 else closing + len(value)
        elif kind == "operator" and set(value) <= set("+-*/<>="):
            value = value.rstrip("+-") or value[0]  # In `a<-1`, the minus is a sign.
            end = at + len(value)
        if end < 0:
            yield "wrong", "", at, len(text)
            return
        yield kind, value, at, end
        at = end


def _end_of_comment(text: str, at: int) -> int:
    depth = 0
    for each in _COMMENT_MARK.finditer(text, at):
        depth += 1 if each[0] == "/*" else -1
        if not depth:
            return each.end()
    return -1


def tokenize(text: str) -> list[Token]:
    """All tokens, followed by an end marker. Raises QueryInvalid.

    The `value` of an unquoted name is in lower case. A parameter is an operator that begins with `$`.
    """
    if len(text) > TEXT_SIZE_MAX:
        raise Invalid("54000", f"a statement has at most {TEXT_SIZE_MAX} characters")
    return [*scan(text), Token("end", "", len(text))]


def scan(text: str) -> Iterator[Token]:
    """As `tokenize`, one token at a time and without the end marker."""
    for kind, value, at, end in spans(text):
        match kind:
            case "number" | "parameter" if _BEGINS_NAME(text, end):
                raise Unparsable(UNREADABLE, at)
            case "name":
                yield Token("name", fold(value), at, value.upper() if value.isascii() else "")
            case "operator" | "mark" | "parameter":
                yield Token("operator", value, at, "<>" if value == "!=" else value)
            case "number":
                yield Token("number", value, at)
            case "text":
                yield Token("text", unquoted(value), at)
            case "dollar":
                yield Token("text", value, at)
            case "escaped":
                yield Token("text", _unescaped(value, at), at)
            case "quoted" if value:
                yield Token("quoted", value.replace('""', '"'), at)
            case "prefixed" if value in "nN":  # As in PostgreSQL, N'…' is a constant of type character.
                yield Token("name", "bpchar", at, "BPCHAR")
            case "prefixed":
                raise Invalid(
                    "0A000", f"a constant that begins with {text[at : end + 1]} is not supported", at
                )
            case "wrong" | "quoted":
                raise Unparsable(UNREADABLE, at)


def unquoted(value: str) -> str:
    """The string that a span of the kind "text" stands for."""
    return _QUOTE.sub(lambda each: "'" * (each[0] == "''"), value)


def _unescaped(value: str, at: int) -> str:
    """The content of `E'…'`. Octal and hexadecimal escapes are bytes of UTF-8."""

    def replaced(found: re.Match[bytes]) -> bytes:
        if found[0].startswith(b"'"):
            return b"'" * (found[0] == b"''")
        kind, digits = found[0][1:2], found[0][2:]
        if kind in b"01234567":
            return bytes([int(kind + digits, 8) & 0xFF])
        if kind in b"uU":
            return chr(int(digits, 16)).encode(errors="surrogatepass")
        return bytes([int(digits, 16)]) if digits else _CONTROLS.get(kind, kind)

    def wrong() -> Invalid:
        return Invalid("22021", 'invalid escape or byte sequence for encoding "UTF8"', at)

    try:
        halves = _ESCAPE.sub(replaced, value.encode()).decode(errors="surrogatepass")
        found = halves.encode("utf-16", "surrogatepass").decode("utf-16")
    except (ValueError, OverflowError):
        raise wrong() from None
    if "\0" in found:
        raise wrong()
    return found


def may_change(text: str) -> bool:
    """Whether a statement changes rows, tables, indexes, counters, or the checks of its transaction."""
    found = (text[at:end].upper() for kind, _, at, end in spans(text) if kind != "space")
    word = next(found, "")
    if word not in ("", "EXPLAIN", "INSERT", "UPDATE") and calls(text, CHANGING_COUNTERS):
        return True
    if word == "SET":
        return next(found, "") == "CONSTRAINTS"
    return (behind_with(found) if word == "WITH" else word) in (
        *DEFINING,
        "INSERT",
        "UPDATE",
        "DELETE",
        "TRUNCATE",
    )


def calls(text: str, functions: Iterable[str]) -> bool:
    """Whether a statement calls one of the functions, whose names are in lower case."""
    lower = text.lower()
    if not (named := [each for each in functions if each in lower]):
        return False
    tokens = ((kind, value) for kind, value, _, _ in spans(text) if kind != "space")
    return any(
        kind in ("name", "quoted") and after == ("mark", "(") and fold(name) in named
        for (kind, name), after in pairwise(tokens)
    )


def without_literals(text: str) -> str:
    """The statement without comments, and with a question mark for each text and number."""
    kept = [
        " " if kind == "space" else "?" if kind in (*_CONSTANTS, "wrong") else text[at:end]
        for kind, _, at, end in spans(text)
    ]
    return "".join(kept).strip()
