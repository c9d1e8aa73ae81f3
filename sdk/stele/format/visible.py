"""Escapes characters that a screen hides, or that change the order of others.

A reader would otherwise take one text for another: U+202E shows "12000" as "00021".
"""

from __future__ import annotations

import re
from collections.abc import Callable

_DECEPTIVE = (
    "\x00-\x09\x0b-\x1f\x7f-\x9f"  # Controls, except the end of a line.
    "\xad\u034f\u115f\u1160\u17b4\u17b5\u180e\u200b\u2060-\u2065\u2800"  # Invisible.
    "\u3164\ufeff\uffa0\ufff0-\ufffb"
    "\u061c\u200e\u200f\u2028-\u202e\u2066-\u206f"  # Order and ends of lines.
    "\U0001bca0-\U0001bca3\U0001d173-\U0001d17a"  # Formats of shorthand and music.
    "\U000e0000-\U000e001f\U000e0080-\U000e00ff\U000e01f0-\U000e0fff"
)
_JOINERS = (
    "\u180b-\u180d\u180f\u200c\u200d\ufe00-\ufe0f"
    "\U00013430-\U0001343f\U000e0020-\U000e007f\U000e0100-\U000e01ef"
)
"""Characters that join or select glyphs of emoji and some scripts, and do nothing between Latin letters."""
_SPACES = "\xa0\u1680\u2000-\u200a\u202f\u205f\u3000"
_LATIN = "\n\x20-\x7e\xc0-\u024f"

_in_texts = re.compile(f"[{_DECEPTIVE}]|(?<![^{_LATIN}])[{_JOINERS}]+(?![^{_LATIN}])")
_in_signed_texts = re.compile(f"[{_DECEPTIVE}{_JOINERS}{_SPACES}]")


def escape(character: str) -> str:
    r"""The escape of a character in JSON, such as \u202e."""
    units = character.encode("utf-16-be").hex()
    return "".join(f"\\u{units[at : at + 4]}" for at in range(0, len(units), 4))


def make_visible(text: str, show: Callable[[str], str] = escape, *, signed: bool = False) -> str:
    """Replace invisible and reordering characters, except line breaks, by `show(character)`.

    With the default escapes, JSON text still parses to the same value. In a text to be `signed`, also replace
    the joiners that emoji and some scripts need, and all spaces but the ordinary one.
    """
    if text.isascii() and text.isprintable():
        return text
    pattern = _in_signed_texts if signed else _in_texts
    return pattern.sub(lambda found: "".join(map(show, found.group())), text)
