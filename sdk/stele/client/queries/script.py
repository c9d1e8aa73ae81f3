"""Split a SQL script into steps: statements and commands.

A statement ends with a semicolon. A command begins with a backslash, which help, quit and exit may omit.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from stele.common.errors import InputError, UsageError
from stele.query.postgres import tokens as postgres
from stele.query.syntax.tokens import TEXT_SIZE_MAX, spans

DIALECTS = ("\\dialect partiql", "\\dialect postgres")
"""The commands that choose the dialect of the following statements, for `stele schema apply`."""

_bare_command = re.compile(r"\s*(help|quit|exit)\s*;?\s*", re.IGNORECASE).fullmatch


class Step(NamedTuple):
    """A statement without its semicolon, or a command.

    `line` is the number of its first line.
    """

    text: str
    line: int
    is_postgres: bool = False

    @property
    def is_command(self) -> bool:
        return self.text.startswith("\\")


def steps_of(lines: Iterable[str]) -> Iterator[Step]:
    """Yield each step as soon as it is complete.

    The last semicolon is optional. Raises InputError.
    """
    waiting, first, is_postgres = "", 1, False
    for number, line in enumerate(lines, start=1):
        if not waiting:
            first = number
            if line.lstrip().startswith("\\"):
                if line.strip() in DIALECTS:
                    is_postgres = line.strip() == DIALECTS[1]
                yield Step(line.strip(), number)
                continue
            if bare := _bare_command(line):
                yield Step(f"\\{bare[1].lower()}", number)
                continue
        waiting += line
        if ";" in line:
            while (end := _end_of_statement(waiting, is_postgres)) is not None:
                yield from _statement(waiting[:end], first, is_postgres)
                first += waiting.count("\n", 0, end + 1)
                waiting = waiting[end + 1 :]
        if len(waiting) > TEXT_SIZE_MAX:
            raise InputError(f"the statement in line {first} has more than {TEXT_SIZE_MAX} characters")
        if _begin(waiting, is_postgres) is None:
            waiting = ""
    yield from _statement(waiting, first, is_postgres)


def is_complete(text: str) -> bool:
    """Whether the input is complete and can be run."""
    begin = text.strip()
    if not begin or begin.startswith("\\") or _bare_command(begin):
        return True
    *_, last = ["", *(text[start:end] for kind, start, end in spans(text) if kind != "space")]
    return last in ("", ";")


def check_alone(statement: str, word: str) -> None:
    """Raise UsageError if BEGIN, COMMIT, ROLLBACK or ABORT has options, or lacks its semicolon."""
    _, *rest = [statement[start:end] for kind, start, end in spans(statement) if kind != "space"]
    if rest and rest[0].upper() in ("TRANSACTION", "WORK"):
        rest = rest[1:]
    if rest:
        raise UsageError(
            f"expected a semicolon before {rest[0][:40]}: {word} takes no options. Transactions are "
            "serializable, and have no savepoints"
        )


def _starts(text: str, is_postgres: bool) -> Iterator[int]:
    """Yield the offset in `text` at which each SQL token starts, skipping whitespace."""
    if is_postgres:
        return (start for kind, _, start, _ in postgres.spans(text) if kind != "space")
    return (start for kind, start, _ in spans(text) if kind != "space")


def _end_of_statement(text: str, is_postgres: bool) -> int | None:
    """The position of the statement's semicolon; None if the statement is incomplete."""
    return next((start for start in _starts(text, is_postgres) if text[start] == ";"), None)


def _begin(text: str, is_postgres: bool) -> int | None:
    """The position of the first word, after white space and comments."""
    return next(_starts(text, is_postgres), None)


def _statement(text: str, line: int, is_postgres: bool) -> Iterator[Step]:
    begin = _begin(text, is_postgres)
    if begin is not None:
        yield Step(text[begin:].rstrip(), line + text.count("\n", 0, begin), is_postgres)
