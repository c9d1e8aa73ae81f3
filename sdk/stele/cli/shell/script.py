"""Split lines into steps.

Statements end with a semicolon, commands begin with a backslash. Three commands also work without one.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from stele.cli.exits import InputError
from stele.query.syntax.tokens import TEXT_SIZE_MAX, spans

_bare_command = re.compile(r"\s*(help|quit|exit)\s*;?\s*", re.IGNORECASE).fullmatch


class Step(NamedTuple):
    """A statement without its semicolon, or a command.

    `line` is the number of its first line.
    """

    text: str
    line: int

    @property
    def is_command(self) -> bool:
        return self.text.startswith("\\")


def steps_of(lines: Iterable[str]) -> Iterator[Step]:
    """Yield each step as soon as it is complete.

    The last semicolon is optional. Raises InputError.
    """
    waiting, first = "", 1
    for number, line in enumerate(lines, start=1):
        if not waiting:
            first = number
            if line.lstrip().startswith("\\"):
                yield Step(line.strip(), number)
                continue
            if bare := _bare_command(line):
                yield Step(f"\\{bare[1].lower()}", number)
                continue
        waiting += line
        if ";" in line:
            while (end := _end_of_statement(waiting)) is not None:
                yield from _statement(waiting[:end], first)
                first += waiting.count("\n", 0, end + 1)
                waiting = waiting[end + 1 :]
        if len(waiting) > TEXT_SIZE_MAX:
            raise InputError(f"the statement in line {first} has more than {TEXT_SIZE_MAX} characters")
        if _begin(waiting) is None:
            waiting = ""
    yield from _statement(waiting, first)


def is_complete(text: str) -> bool:
    """Whether the input is complete and can be run."""
    begin = text.strip()
    if not begin or begin.startswith("\\") or _bare_command(begin):
        return True
    *_, last = ["", *(text[start:end] for kind, start, end in spans(text) if kind != "space")]
    return last in ("", ";")


def _end_of_statement(text: str) -> int | None:
    """The position of the statement's semicolon; None if the statement is incomplete."""
    return next((start for kind, start, _ in spans(text) if kind == "operator" and text[start] == ";"), None)


def _begin(text: str) -> int | None:
    """The position of the first word, after white space and comments."""
    return next((start for kind, start, _ in spans(text) if kind != "space"), None)


def _statement(text: str, line: int) -> Iterator[Step]:
    begin = _begin(text)
    if begin is not None:
        yield Step(text[begin:].rstrip(), line + text.count("\n", 0, begin))
