"""LIKE: `%` matches any characters, `_` one.

Takes at most time proportional to text times pattern.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from stele.common.sized_cache import compiled, sized_cache
from stele.query.errors import EvaluationFailed


@sized_cache
def matcher(pattern: str, escape: str | None = None) -> Callable[[str], bool]:
    """Compile a pattern to a predicate. Raises EvaluationFailed."""
    parts = _parts(pattern, escape)
    first, *rest = [compiled(part, re.DOTALL) for part in parts]
    if not rest:
        return lambda text: first.fullmatch(text) is not None
    if len(parts) == 3 and not parts[0] and not parts[2]:
        search = rest[0].search
        return lambda text: search(text) is not None
    *between, last = rest
    last_length = _length(parts[-1])

    def matches(text: str) -> bool:
        found = first.match(text)
        if found is None:
            return False
        at = found.end()
        # Greedy: the earliest match of each part leaves the most text for the next ones.
        for part in between:
            found = part.search(text, at)
            if found is None:
                return False
            at = found.end()
        return len(text) - last_length >= at and last.fullmatch(text, len(text) - last_length) is not None

    return matches


def prefix(pattern: str, escape: str | None = None) -> tuple[str, bool]:
    """The literal prefix of a pattern, and whether it is the whole pattern.

    Raises EvaluationFailed.
    """
    found = ""
    for character, is_literal in _characters(pattern, escape):
        if not is_literal:
            return found, False
        found += character
    return found, True


def _parts(pattern: str, escape: str | None) -> list[str]:
    """Regular expressions for the parts between the `%`."""
    parts = [""]
    for character, is_literal in _characters(pattern, escape):
        if is_literal:
            parts[-1] += re.escape(character)
        elif character == "%":
            parts.append("")
        else:
            parts[-1] += "."
    return parts


def _characters(pattern: str, escape: str | None) -> Iterator[tuple[str, bool]]:
    """The characters of a pattern, and whether they are literal."""
    if escape is not None and len(escape) != 1:
        raise EvaluationFailed("ESCAPE takes one character")
    characters = iter(pattern)
    for character in characters:
        if character == escape:
            following = next(characters, "")
            if following not in ("%", "_", character):
                raise EvaluationFailed("the ESCAPE character must come before %, _ or itself")
            yield following, True
        else:
            yield character, character not in ("%", "_")


def _length(part: str) -> int:
    """The number of characters matched by `part`, the regex for a piece of a LIKE pattern without `%`."""
    return len(re.sub(r"\\(.)", r"\1", part, flags=re.DOTALL))
