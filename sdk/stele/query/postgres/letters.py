"""Letters and their cases as in the locale C.UTF-8, which maps each character to one character."""

from __future__ import annotations

import unicodedata
from functools import lru_cache
from itertools import groupby

from stele.query.postgres.sqlstates import unsupported_value

_CHARACTERS_CACHED = 4_096
_LETTER_MARKS = ("VOWEL", "LETTER", "CHARACTER", "BINDU", "ANUSVARA", "VISARGA", "YPOGEGRAMMENI")
"""Words in the names of the marks that count as letters. Python lacks Unicode's property Alphabetic."""


def upper(text: str) -> str:
    return text.upper() if text.isascii() else "".join(map(_upper, text))


@lru_cache(_CHARACTERS_CACHED)
def _upper(character: str) -> str:
    return next(each for each in (character.upper(), character.title(), character) if len(each) == 1)


def lower(text: str) -> str:
    # Python gives the first letter two characters, and the second a final form.
    return text.replace("İ", "i").replace("Σ", "σ").lower()


def initcap(text: str) -> str:
    runs = ("".join(run) for _, run in groupby(text, is_alphanumeric))
    return "".join(upper(each[0]) + lower(each[1:]) for each in runs)


@lru_cache(_CHARACTERS_CACHED)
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
