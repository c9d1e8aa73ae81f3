"""Letters and spaces as in the locale C.UTF-8."""

from __future__ import annotations

import unicodedata
from functools import lru_cache
from itertools import groupby

from stele.query.postgres.sqlstates import unsupported_value
from stele.rules.letter_case import CHARACTERS_CACHED, lower, upper

__all__ = ["initcap", "is_alphanumeric", "is_space", "lower", "only_ascii", "upper"]

_LETTER_MARKS = ("VOWEL", "LETTER", "CHARACTER", "BINDU", "ANUSVARA", "VISARGA", "YPOGEGRAMMENI")
"""Words in the names of the marks that count as letters. Python lacks Unicode's property Alphabetic."""


def initcap(text: str) -> str:
    runs = ("".join(run) for _, run in groupby(text, is_alphanumeric))
    return "".join(upper(each[0]) + lower(each[1:]) for each in runs)


@lru_cache(CHARACTERS_CACHED)
def is_alphanumeric(character: str) -> bool:
    category = unicodedata.category(character)
    if category[0] == "M":
        return any(each in unicodedata.name(character, "") for each in _LETTER_MARKS)
    return category[0] == "L" or category in ("Nd", "Nl") or character.isupper() or character.islower()


def is_space(character: str) -> bool:
    return character.isspace() and character not in "\x1c\x1d\x1e\x1f\x85\xa0\u2007\u202f"


def only_ascii(text: str) -> str:
    """Check a text whose letters would have to follow the collation C. Raises Failed."""
    if not text.isascii():
        raise unsupported_value('COLLATE "C" on a text beyond ASCII, where the case of letters matters,')
    return text
