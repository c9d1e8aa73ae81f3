"""A subset of PostgreSQL's regular expressions.

A pattern becomes an automaton (Thompson's construction), so no pattern can make the search backtrack.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from itertools import islice
from typing import NamedTuple

from stele.common.sized_cache import sized_cache
from stele.query.postgres import letters
from stele.query.postgres.sqlstates import Failed, unsupported_value
from stele.query.postgres.texts import check_work, joined

_LENGTH_MAX = 200
_STATES_MAX = 2000
_REPEATS_MAX = 255
_STATE_STEPS = 4

_ESCAPE = r"\\[dswDSWnrt]|\\[ -/:-@\[-`{-~]"
_ITEM = rf"[A-Za-z0-9]-[A-Za-z0-9]|{_ESCAPE}|[^\[\]\\-]"
_ATOM = re.compile(rf"\[(?:\^|(?!\^))(?:-(?:{_ITEM})*|(?:{_ITEM})+)-?\]|{_ESCAPE}|[^\[\\(){{|*+?^$]")
_REPEAT = re.compile(r"(?:([*+?])|\{([0-9]+)(?:(,)([0-9]*))?\})\??")
_BOUNDS = {"*": (0, None), "+": (1, None), "?": (0, 1)}
_END = 0
_CLASSES: dict[str, Callable[[str], bool]] = {
    **dict.fromkeys("dD", lambda _: False),
    **dict.fromkeys("sS", letters.is_space),
    **dict.fromkeys("wW", letters.is_alphanumeric),
}
"""Whether a character beyond ASCII is in the class of an escape. A capital letter negates the class."""


class _State(NamedTuple):
    """A state of the automaton. `test` is a character predicate, "^", "$", or "" for no condition."""

    test: Callable[[str], object] | str
    following: list[int]


_Part = Callable[[int], int]
"""Builds a subpattern's NFA states: takes the state to go to after a match, and returns the start state."""


class _Automaton:
    def __init__(self, pattern: str, is_insensitive: bool) -> None:
        self._pattern, self._at = pattern, 0
        self._flags = re.ASCII | re.DOTALL | (re.IGNORECASE if is_insensitive else 0)
        self.has_groups = self.prefers_short = False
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
        self.prefers_short |= found[0][1:].endswith("?")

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
        is_plain = self._takes("(?:")
        if is_plain or self._takes("("):
            self.has_groups |= not is_plain
            inside = self._alternatives()
            if not self._takes(")"):
                raise Failed("2201B", "invalid regular expression: parentheses () not balanced")
            return inside
        found = _ATOM.match(self._pattern, self._at)
        if found is None or any(pair in found[0] for pair in ("--", "&&", "||", "~~")):
            raise self._refusal()
        try:
            test = _character_test(found[0], self._flags)
        except re.error:
            raise Failed("2201B", "invalid regular expression: invalid character range") from None
        self._at = found.end()
        return lambda following: self._state(test, following)


def _character_test(atom: str, flags: re.RegexFlag) -> Callable[[str], object]:
    """The test for one character. Python judges ASCII, and `letters` the rest. Raises re.error."""
    match = re.compile(atom, flags).match
    if atom == ".":
        return match
    literals = {each for each in atom if not each.isascii()}
    if flags & re.IGNORECASE:
        literals = {case(each) for each in literals for case in (letters.lower, letters.upper)}
    is_wanted, classes = not atom.startswith("[^"), {*re.findall(r"\\(.)", atom)}.intersection(_CLASSES)

    def test(character: str) -> object:
        if character in literals:
            return is_wanted
        if character.isascii():
            return match(character)
        return any(_CLASSES[each](character) == each.islower() for each in classes) == is_wanted

    return test


@sized_cache
def _compiled(pattern: str, is_insensitive: bool) -> _Automaton:
    if len(pattern) > _LENGTH_MAX:
        raise unsupported_value(f"a regular expression of more than {_LENGTH_MAX} characters")
    return _Automaton(pattern, is_insensitive)


def _spans(automaton: _Automaton, text: str) -> Iterator[tuple[int, int]]:
    """The matches from left to right, each as early and then as long as possible."""
    at = steps = 0
    best: tuple[int, int] | None = None
    pending: list[tuple[int, int]] = []  # The states after a character, by where their match begins.
    while at <= len(text):
        passing = ("", "^" * (at == 0), "$" * (at == len(text)))
        rest = [*([] if best else [(at, automaton.start)]), *reversed(pending)]
        seen, pending = set(), []
        while rest:
            begin, state = rest.pop()
            steps += _STATE_STEPS
            if state in seen or (best and begin > best[0]):
                continue
            seen.add(state)
            test, following = automaton.states[state]
            if state == _END:
                best = begin, at
            elif isinstance(test, str):
                rest += [(begin, each) for each in following if test in passing]
            elif test(text[at : at + 1]):
                pending.append((begin, following[0]))
        check_work(steps)
        at += 1
        if best and not pending:
            yield best
            at, best = best[1] + (best[0] == best[1]), None


def matches(is_insensitive: bool, text: str, pattern: str) -> bool:
    return any(_spans(_compiled(pattern, is_insensitive), text))


def substring(text: str, pattern: str) -> str | None:
    automaton = _compiled(pattern, False)
    if automaton.has_groups or automaton.prefers_short:
        raise unsupported_value("a capturing group or a non-greedy quantifier in substring")
    return next((text[begin:end] for begin, end in _spans(automaton, text)), None)


def replaced(text: str, pattern: str, other: str, flags: str = "") -> str:
    automaton = _compiled(pattern, "i" in flags)
    if automaton.prefers_short or "\\" in other or flags.strip("gi"):
        raise unsupported_value("a non-greedy quantifier, a backslash to insert, or a flag besides g and i")
    parts, done = [], 0
    for begin, end in islice(_spans(automaton, text), None if "g" in flags else 1):
        parts.append(text[done:begin])
        done = end
    return joined(other, [*parts, text[done:]])
