"""The case of letters as in the locale C.UTF-8, which maps each character to one character.

Indexes store these results, so every version of Python must give those of Unicode 14, which Python 3.11 has.
Unicode never changes a pair of letters, but adds pairs with new characters. Those are left unchanged here.
"""

from __future__ import annotations

import re
from functools import lru_cache

CHARACTERS_CACHED = 4_096

_is_known = re.compile(
    "[A-\u0377\u037b-\u037f\u0386-\u038a\u038c\u038e-\u03a1\u03a3-\u052f\u0531-\u0556\u0561-\u0586"
    "\u10a0-\u10c5\u10c7\u10cd\u10d0-\u10ff\u13a0-\u13f5\u13f8-\u13fd\u1c80-\u1c88\u1c90-\u1cba\u1cbd-\u1cbf"
    "\u1d79-\u1f15\u1f18-\u1f1d\u1f20-\u1f45\u1f48-\u1f4d\u1f51-\u1f57\u1f59\u1f5b\u1f5d\u1f5f-\u1f7d"
    "\u1f80-\u1fb3\u1fb8-\u1fc3\u1fc8-\u1fd1\u1fd8-\u1fdb\u1fe0-\u1fec\u1ff3\u1ff8-\u1ffc\u2126-\u2184"
    "\u24b6-\u24e9\u2c00-\u2cf3\u2d00-\u2d25\u2d27\u2d2d\ua640-\ua69b\ua722-\ua7ca\ua7d0\ua7d1\ua7d6-\ua7d9"
    "\ua7f5\ua7f6\uab53\uab70-\uabbf\uff21-\uff5a\U00010400-\U0001044f\U000104b0-\U000104d3"
    "\U000104d8-\U000104fb\U00010570-\U0001057a\U0001057c-\U0001058a\U0001058c-\U00010592\U00010594\U00010595"
    "\U00010597-\U000105a1\U000105a3-\U000105b1\U000105b3-\U000105b9\U000105bb\U000105bc\U00010c80-\U00010cb2"
    "\U00010cc0-\U00010cf2\U000118a0-\U000118df\U00016e40-\U00016e7f\U0001e900-\U0001e943]"
).fullmatch
"""Matches each letter that has another case in Unicode 14, and no character that was added later."""


def lower(text: str) -> str:
    return text.lower() if text.isascii() else "".join(map(_lower, text))


def upper(text: str) -> str:
    return text.upper() if text.isascii() else "".join(map(_upper, text))


@lru_cache(CHARACTERS_CACHED)
def _lower(character: str) -> str:
    return _first_known(character, character.lower()[0])  # Python gives İ a second character, its dot.


@lru_cache(CHARACTERS_CACHED)
def _upper(character: str) -> str:
    return _first_known(character, character.upper(), character.title())


def _first_known(character: str, *forms: str) -> str:
    return next(filter(_is_known, forms), character) if _is_known(character) else character
