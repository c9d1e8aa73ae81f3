"""Splits a text into statements, and a statement into the tokens that the gateway itself must read."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from stele.gateway.errors import LIMIT_EXCEEDED, SYNTAX_ERROR, Refusal
from stele.gateway.limits import QUERY_LENGTH_MAX, QUERY_STATEMENTS_MAX

# No group is repeated possessively: early releases of Python 3.11 match those wrongly.
_QUOTED = r"""
    (?P<space>--[^\n\r]*+) | (?P<comment>/\*) | (?P<text>'[^']*+(?:''[^']*+)*')
    | (?P<name>"[^"]*+(?:""[^"]*+)*") | (?P<open>['"].*+)"""
_DOLLAR = r"(?P<dollar>\$(?:[^\W\d]\w*+)?\$) | (?P<parameter>\$[0-9]{1,9}+)"
_ESCAPED = r"'[^'\\]*+(?:(?:\\.|'')[^'\\]*+)*'?"
_next_token = re.compile(
    rf"""\s*+ (?: (?P<escaped>[eE]{_ESCAPED}) | {_QUOTED} | {_DOLLAR}
    | (?P<word>[^\W\d][\w$]*+) | (?P<number>[0-9][0-9.]*+) | (?P<sign>::|.) )""",
    re.X | re.S,
).match
_next_mark = re.compile(
    rf"""[^-/$'";]*+ (?: (?<=[eE])(?<![\w$][eE])(?P<escaped>{_ESCAPED}) | {_QUOTED} | (?<![\w$])(?:{_DOLLAR})
    | (?P<sign>;) | (?P<stray>.) )""",
    re.X | re.S,
).match
"""Skips words and numbers, of which a long INSERT has many."""
_comment_mark = re.compile(r"/\*|\*/").search


class Token(NamedTuple):
    """`text` is without quotes, and that of a word is in lower case."""

    kind: str
    text: str
    at: int = 0


def tokens(text: str, *, only_marks: bool = False) -> Iterator[Token]:
    """`only_marks`: omit words, numbers and all signs but semicolons. Raises Refusal."""
    match, at = _next_mark if only_marks else _next_token, 0
    while found := match(text, at):
        name = kind = found.lastgroup or ""
        content, at = found[name], found.end()
        if kind == "comment":
            at = _comment_end(text, at)
            continue
        if kind == "dollar":
            if (end := text.find(content, at)) < 0:
                raise Refusal(SYNTAX_ERROR, "unterminated dollar-quoted string")
            kind, content, at = "text", text[at:end], end + len(content)
        elif kind in ("text", "name"):
            content = content[1:-1].replace(content[0] * 2, content[0])
        elif kind == "escaped" and "\\" not in content and content[2:].endswith("'"):
            kind, content = "text", content[2:-1].replace("''", "'")
        elif kind == "word":
            content = content.lower()
        if kind not in ("space", "stray"):
            yield Token(kind, content, found.start(name))


def _comment_end(text: str, at: int) -> int:
    depth = 1
    while depth:
        if (mark := _comment_mark(text, at)) is None:
            raise Refusal(SYNTAX_ERROR, "unterminated /* comment")
        at, depth = mark.end(), depth + (1 if mark[0] == "/*" else -1)
    return at


def split(text: str) -> list[tuple[int, str]]:
    """The statements that are not empty, each from its first token and with its offset. Raises Refusal."""
    if len(text) > QUERY_LENGTH_MAX:
        raise Refusal(LIMIT_EXCEEDED, f"a query may have {QUERY_LENGTH_MAX} characters")
    marks = tokens(text, only_marks=True) if ";" in text else ()
    ends = [*islice((each.at for each in marks if each.kind == "sign"), QUERY_STATEMENTS_MAX + 1)]
    if len(ends) > QUERY_STATEMENTS_MAX:
        raise Refusal(LIMIT_EXCEEDED, f"a query may have {QUERY_STATEMENTS_MAX} statements")
    found, start = [], 0
    for end in [*ends, len(text)]:
        if (first := next(tokens(text[start:end]), None)) is not None:
            found.append((start + first.at, text[start + first.at : end]))
        start = end + 1
    return found


def parameter_count(statement: str) -> int:
    """The highest n of $n."""
    marks = tokens(statement, only_marks=True) if "$" in statement else ()
    return max([int(each.text[1:]) for each in marks if each.kind == "parameter"], default=0)
