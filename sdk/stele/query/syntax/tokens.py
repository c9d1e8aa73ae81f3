"""Split a statement into tokens.

`stele shell` also uses them for colours and completion.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple

from stele.query.errors import QueryInvalid
from stele.query.values.names import words

TEXT_SIZE_MAX = 1 << 20
"""Maximum characters of a statement."""

Kind = Literal["name", "quoted", "text", "number", "operator", "ion", "end"]


class Token(NamedTuple):
    """A token.

    `word` is an unquoted name in capitals, an operator unchanged, and empty for all other tokens.
    """

    kind: Kind
    value: str
    at: int
    word: str = ""


_TOKEN = re.compile(
    r"""(?P<space>(?:\s+|--[^\r\n]*|/\*.*?\*/)+)
    |(?P<number>(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?)
    |(?P<name>[^\W\d][\w$]*|\$[\w$]+)
    |'(?P<text>(?:[^']|'')*)'
    |"(?P<quoted>(?:[^"]|"")*)"
    |`(?P<ion>[^`]*)`
    |(?!/\*)(?P<operator><<|>>|<>|!=|<=|>=|\|\||[-+*/%=<>(){}\[\].,:;?@])""",
    re.VERBOSE | re.DOTALL,
)
PERMISSIVE = "/*+ permissive */"
_begins_with_hint = re.compile(r"\s*(?:[a-z]+\s*)?/\*\+\s*permissive\s*\*/", re.IGNORECASE).match
_UNCLOSED = {"'": "a text", '"': "a quoted name", "`": "an Ion value", "/": "a comment"}


def tokenize(text: str) -> list[Token]:
    """All tokens, followed by an end marker. Raises QueryInvalid."""
    tokens: list[Token] = []
    at, end = 0, len(text)
    match = _TOKEN.match
    while at < end:
        found = match(text, at)
        if found is None:
            unclosed = _UNCLOSED.get(text[at])
            raise QueryInvalid(
                f"{unclosed} begins here and does not end" if unclosed else f"unexpected {text[at]!r}",
                text,
                at,
            )
        kind = found.lastgroup
        value = found[kind]  # type: ignore[index]
        if kind == "name":
            tokens.append(Token("name", value, at, value.upper()))
        elif kind == "operator":
            tokens.append(Token("operator", value, at, value))
        elif kind == "text":
            tokens.append(Token("text", value.replace("''", "'"), at))
        elif kind == "quoted":
            tokens.append(Token("quoted", value.replace('""', '"'), at))
        elif kind != "space":
            tokens.append(Token(kind, value, at))  # type: ignore[arg-type]
        at = found.end()
    tokens.append(Token("end", "the end of the statement", end))
    return tokens


def first_word(text: str) -> str:
    """The first word in capitals. Ignores the rest, even if it is invalid."""
    space = _TOKEN.match(text)
    found = _TOKEN.match(text, space.end()) if space is not None and space["space"] else space
    return "" if found is None else found[0].upper()


def spans(text: str) -> Iterator[tuple[str, int, int]]:
    """The parts of an unfinished statement, as kind, start and end.

    Kinds are those of tokens, "space" (including comments), "open" for an unclosed token, and "wrong" for an
    invalid character.
    """
    at = 0
    while at < len(text):
        found = _TOKEN.match(text, at)
        if found is None and text[at] in _UNCLOSED:
            yield "open", at, len(text)
            return
        end = at + 1 if found is None else found.end()
        yield "wrong" if found is None else str(found.lastgroup), at, end
        at = end


def is_permissive(statement: str) -> bool:
    """Whether a statement has the hint PERMISSIVE, before or behind its first word.

    As part of the text, the hint reaches every interface, and is among what replicas sign.
    """
    return _begins_with_hint(statement) is not None


def may_read_past(text: str) -> bool:
    """Quickly test for AS OF, history() or changes(). It also matches inside strings."""
    upper = text.upper()
    if "CHANGES" in upper and re.search(r"\bCHANGES\s*[(/-]", upper):  # A comment may follow the name.
        return True
    return "HISTORY" in upper or ("OF" in upper and re.search(r"\bOF\b", upper) is not None)


def behind_with(words: Iterable[str]) -> str:
    """The first word after a statement's WITH clause, in capitals."""
    depth, before = 0, ""
    for word in words:
        depth += (word == "(") - (word == ")")
        if depth == 0 and before == ")" and word.upper() not in (")", ",", "AS"):
            return word.upper()
        before = word
    return ""


def without_literals(text: str) -> str:
    """The statement without comments, and with a question mark for each literal.

    That includes names of fields in single quotes, as in `{'name': 1}`, which can be personal data, and
    the signs of numbers. `IS NULL` and `IS MISSING` stay, as operators.
    """
    kept: list[str] = []
    before: list[tuple[str, int]] = [("", 0)] * 2
    """The tokens so far, in capitals, each with its position in `kept`."""
    for kind, begin, end in spans(text):
        part = " " if kind == "space" else text[begin:end]
        if kind != "space":
            (second_last, _), (last, place) = before[-2:]
            is_tested = "IS" in (last, second_last if last == "NOT" else "")
            constants = ("TRUE", "FALSE") if is_tested else ("TRUE", "FALSE", "NULL", "MISSING")
            if kind in ("number", "ion", "text") or (part.upper() in constants and last != "."):
                part = "?"
                if last in ("+", "-") and _begins_operand(second_last):
                    del kept[place:], before[-1]
            before.append((part.upper(), len(kept)))
        kept.append(part)
    return "".join(kept).strip()


def _begins_operand(last: str) -> bool:
    """Whether an operand follows this token, so that a minus is a sign."""
    is_operator = not (last[-1:].isalnum() or last.endswith(("?", ")", "]", "}", '"', "_", "$", ">>")))
    return is_operator or (last in RESERVED - {"END", "NULL", "MISSING"}) or last in ("VALUE", "RETURNING")


RESERVED = words(
    "ALL AND AS ASC AT BETWEEN BY CASE CAST CROSS DESC DISTINCT ELSE END ESCAPE EXCEPT FALSE FROM FULL "
    "GROUP HAVING IN INNER INTERSECT IS JOIN LEFT LIKE LIMIT MISSING NOT NULL NULLS OFFSET ON OR ORDER "
    "OUTER PIVOT RIGHT SELECT THEN TRUE UNION UNPIVOT VALUES WHEN WHERE"
)
"""Reserved words, which are names only in quotes. After a dot, they are field names even without quotes."""

KEYWORDS = RESERVED | words(
    "ADD ALTER BEGIN CHECK COMMIT CONSTRAINT CREATE DELETE DROP EXCLUDE EXPLAIN INDEX INSERT INTO LET OVER "
    "PARTITION REMOVE ROLLBACK RETURNING SET TABLE UNDROP UNIQUE UPDATE VALUE"
)
"""All keywords. Those that are not RESERVED can also be used as names."""

DEFINING = words("CREATE ALTER DROP UNDROP COMMENT DO")
"""First words of statements that change tables and indexes."""

_CHANGING = DEFINING | words("INSERT UPDATE FROM DELETE")


def may_change(text: str) -> bool:
    """Whether a statement changes documents, tables or indexes."""
    word = first_word(text)
    if word == "WITH":
        word = behind_with(text[begin:end] for kind, begin, end in spans(text) if kind != "space")
    return word in _CHANGING
