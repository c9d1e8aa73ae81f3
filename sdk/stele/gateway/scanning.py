"""Splits a text into statements, and counts their parameters."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from stele.gateway.errors import LIMIT_EXCEEDED, SYNTAX_ERROR, Refusal, WrongSyntax
from stele.gateway.limits import QUERY_LENGTH_MAX, QUERY_STATEMENTS_MAX
from stele.query.postgres.tokens import UNREADABLE, spans

_DIGITS_MAX = 9


def _marks(text: str, sign: str) -> Iterator[tuple[str, int]]:
    """Yield (token, offset) for each SQL token that starts with `sign`, ";" or "$". Raises Refusal."""
    for kind, value, at, _ in spans(text, only_marks=True) if sign in text else ():
        if kind == "wrong":
            raise WrongSyntax(SYNTAX_ERROR, UNREADABLE)
        if kind in ("mark", "parameter") and value[0] == sign:
            yield value, at


def split(text: str) -> list[tuple[int, str]]:
    """The statements that are not empty, each from its first token and with its offset. Raises Refusal."""
    if len(text) > QUERY_LENGTH_MAX:
        raise Refusal(LIMIT_EXCEEDED, f"a query may have {QUERY_LENGTH_MAX} characters")
    ends = [at for _, at in islice(_marks(text, ";"), QUERY_STATEMENTS_MAX + 1)]
    if len(ends) > QUERY_STATEMENTS_MAX:
        raise Refusal(LIMIT_EXCEEDED, f"a query may have {QUERY_STATEMENTS_MAX} statements")
    found, start = [], 0
    for end in [*ends, len(text)]:
        first = next((start + at for kind, _, at, _ in spans(text[start:end]) if kind != "space"), None)
        if first is not None:
            found.append((first, text[first:end]))
        start = end + 1
    return found


def parameter_count(statement: str) -> int:
    """The highest n of $n. Raises Refusal."""
    numbers = [value[1:] for value, _ in _marks(statement, "$")]
    if any(len(each) > _DIGITS_MAX for each in numbers):
        raise Refusal("42P02", f"the number of a parameter may have {_DIGITS_MAX} digits")
    return max(map(int, numbers), default=0)
