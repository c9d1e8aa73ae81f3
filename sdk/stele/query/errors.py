"""Errors of queries."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from difflib import get_close_matches


class QueryError(Exception):
    """The query cannot be answered. The message says what to change."""

    def __init__(self, message: str, text: str | None = None, at: int = 0) -> None:
        """The message begins with the line and column of the character `at` in the statement's `text`."""
        self.is_placed = text is not None
        self.at = at
        self.without_position = message
        if text is not None:
            line = text.count("\n", 0, at) + 1
            column = at - (text.rfind("\n", 0, at) + 1) + 1
            message = f"line {line}, column {column}: {message}"
        super().__init__(message)


class QueryInvalid(QueryError):
    """The statement is wrong regardless of the data, in its syntax or meaning."""


class LiteralInvalid(QueryInvalid):
    """A literal is not a value of its type, such as the date 2026-02-30."""


class EvaluationFailed(QueryError):
    """The statement does not fit the data.

    For example a division by zero, or a wrong type.
    """


class KeyExists(EvaluationFailed):
    """An INSERT uses a key that another document already has."""


def moved(message: str, pieces: Sequence[str], others: Sequence[str]) -> str:
    """Move a message's position from the text in `pieces` to the text with the corresponding `others`."""
    if (found := re.fullmatch(r"line (\d+), column (\d+): (.*)", message, re.DOTALL)) is None:
        return message
    lines = "".join(pieces).split("\n")[: int(found[1]) - 1]
    rest, at = sum(map(len, lines)) + len(lines) + int(found[2]) - 1, 0
    for piece, other in zip(pieces, others, strict=True):
        if rest < len(piece):
            at += rest if piece == other else 0
            break
        rest, at = rest - len(piece), at + len(other)
    return str(QueryError(found[3], "".join(others), at))


def suggestion(name: str, known: Iterable[str]) -> str:
    """A "; did you mean …?" suffix for an error; empty if no known name is similar."""
    return "".join(f"; did you mean {each}?" for each in get_close_matches(name, [*known], 1))
