"""The operator `~`, for a subset of PostgreSQL's regular expressions.

A pattern becomes an automaton (Thompson's construction), so no pattern can make the search backtrack.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple

from stele.query.postgres.sqlstates import Failed, unsupported_value
from stele.query.postgres.texts import check_work

_LENGTH_MAX = 200
_STATES_MAX = 2000
_REPEATS_MAX = 255

_ESCAPE = r"\\[dswDSWnrt]|\\[ -/:-@\[-`{-~]"
_ITEM = rf"[A-Za-z0-9]-[A-Za-z0-9]|{_ESCAPE}|[^\[\]\\-]"
_ATOM = re.compile(rf"\[(?:\^|(?!\^))(?:-(?:{_ITEM})*|(?:{_ITEM})+)-?\]|{_ESCAPE}|[^\[\\(){{|*+?^$]")
_REPEAT = re.compile(r"(?:([*+?])|\{([0-9]+)(?:(,)([0-9]*))?\})\??")
_BOUNDS = {"*": (0, None), "+": (1, None), "?": (0, 1)}
_END = 0


class _State(NamedTuple):
    """`test` takes a character; "^" and "$" test the position, and "" nothing."""

    test: Callable[[str], object] | str
    following: list[int]


_Part = Callable[[int], int]
"""Adds the states of a part of the pattern before the given state, and returns the first."""


class _Automaton:
    def __init__(self, pattern: str, is_insensitive: bool) -> None:
        self._pattern, self._at = pattern, 0
        self._flags = re.ASCII | re.DOTALL | (re.IGNORECASE if is_insensitive else 0)
        self.states = [_State("", [])]
        whole = self._alternatives()
        if self._at < len(pattern):
            raise self._refusal()
        self.start = whole(_END)

    def _refusal(self) -> Failed:
        return unsupported_value(f'the regular expression "{self._pattern}", at character {self._at + 1},')

    def _takes(self, text: str) -> bool:
        is_next = self._pattern.startswith(text, self._at)
        self._at += len(text) * is_next
        return is_next

    def _state(self, test: Callable[[str], object] | str, *following: int) -> int:
        if len(self.states) > _STATES_MAX:
            raise unsupported_value("a regular expression with so many repetitions")
        self.states.append(_State(test, [*following]))
        return len(self.states) - 1

    def _alternatives(self) -> _Part:
        branches: list[list[_Part]] = [[]]
        while self._pattern[self._at : self._at + 1] not in ("", ")"):
            if self._takes("|"):
                branches.append([])
            else:
                branches[-1].append(self._piece())

        def sequence(parts: list[_Part], following: int) -> int:
            for part in reversed(parts):
                following = part(following)
            return following

        return lambda following: self._state("", *[sequence(each, following) for each in branches])

    def _piece(self) -> _Part:
        anchor = self._pattern[self._at]
        if self._takes("^") or self._takes("$"):
            return lambda following: self._state(anchor, following)
        atom = self._atom()
        if (found := _REPEAT.match(self._pattern, self._at)) is None:
            return atom
        most: int | None
        if found[1]:
            least, most = _BOUNDS[found[1]]
        else:
            least = int(found[2])
            most = int(found[4]) if found[4] else None if found[3] else least
        if not least <= (least if most is None else most) <= _REPEATS_MAX:
            raise Failed("2201B", "invalid regular expression: invalid repetition count(s)")
        self._at = found.end()

        def repeated(following: int) -> int:
            first = self._state("", following)
            if most is None:
                self.states[first].following.append(atom(first))
            for _ in range(least, most or 0):
                first = self._state("", atom(first), following)
            for _ in range(least):
                first = atom(first)
            return first

        return repeated

    def _atom(self) -> _Part:
        if self._takes("(?:") or self._takes("("):
            inside = self._alternatives()
            if not self._takes(")"):
                raise Failed("2201B", "invalid regular expression: parentheses () not balanced")
            return inside
        found = _ATOM.match(self._pattern, self._at)
        if found is None or any(pair in found[0] for pair in ("--", "&&", "||", "~~")):
            raise self._refusal()
        try:
            test = re.compile(found[0], self._flags).match
        except re.error:
            raise Failed("2201B", "invalid regular expression: invalid character range") from None
        self._at = found.end()
        return lambda following: self._state(test, following)


_compiled = lru_cache(64)(_Automaton)


def matches(is_insensitive: bool, text: str, pattern: str) -> bool:
    if len(pattern) > _LENGTH_MAX:
        raise unsupported_value(f"a regular expression of more than {_LENGTH_MAX} characters")
    automaton = _compiled(pattern, is_insensitive)
    pending: list[int] = []
    steps = 0
    for at in range(len(text) + 1):
        passing = ("", "^" * (at == 0), "$" * (at == len(text)))
        reached, seen, pending = [*pending, automaton.start], set(), []
        for state in reached:
            if state == _END:
                return True
            if state not in seen:
                seen.add(state)
                test, following = automaton.states[state]
                if isinstance(test, str):
                    reached += following if test in passing else ()
                elif test(text[at : at + 1]):
                    pending += following
        check_work(steps := steps + len(reached))
    return False
