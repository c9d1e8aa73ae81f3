"""Format and parse times for TO_STRING and TO_TIMESTAMP.

Pattern letters are those of Unicode TR 35.
"""

from __future__ import annotations

import re
from itertools import pairwise

from stele.common.sized_cache import compiled, sized_cache
from stele.query.errors import EvaluationFailed
from stele.query.values.timestamps import Precision, Timestamp

_MONTHS = (
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
)
_WORD = re.compile(r"'(?:[^']|'')*'|([A-Za-z])\1*|[^A-Za-z']+", re.DOTALL)
_LETTERS = "yMdaHhmsSnXx"


@sized_cache
def _words(pattern: str) -> tuple[str, ...]:
    """Split a time pattern into tokens such as `yyyy` and `-`. Raises EvaluationFailed."""
    words: list[str] = []
    at = 0
    while at < len(pattern):
        found = _WORD.match(pattern, at)
        if found is None:
            raise EvaluationFailed(f"the time pattern {pattern[:80]!r} has an unclosed quote")
        if found[1] and found[1] not in _LETTERS:
            raise EvaluationFailed(f"a time pattern cannot have {found[0]!r}: it is made of {_LETTERS}")
        words.append(found[0])
        at = found.end()
    return tuple(words)


def _literal(word: str) -> str | None:
    """The text of a literal pattern token, unquoted; None for a field such as `yyyy`."""
    if word[0] == "'":
        return word[1:-1].replace("''", "'") or "'"
    return None if word[0].isalpha() else word


def written(moment: Timestamp, pattern: str) -> str:
    """Format a time. Raises EvaluationFailed for an invalid pattern."""
    return "".join([_literal(word) or _part(moment, word) for word in _words(pattern)])


def _part(moment: Timestamp, word: str) -> str:
    letter, width = word[0], len(word)
    match letter:
        case "y":
            return f"{moment.year % 100:02}" if width == 2 else f"{moment.year:0{width}}"
        case "M" if width > 2:
            name = _MONTHS[moment.month - 1]
            return name[:3] if width == 3 else name if width == 4 else name[0]
        case "a":
            return "AM" if moment.hour < 12 else "PM"
        case "S":
            return f"{moment.nanosecond:09}".ljust(width, "0")[:width]
        case "X" | "x":
            return _offset(moment.offset_min or 0, letter, width)
    number = {
        "M": moment.month,
        "d": moment.day,
        "H": moment.hour,
        "h": moment.hour % 12 or 12,
        "m": moment.minute,
        "s": moment.second,
        "n": moment.nanosecond,
    }[letter]
    return f"{number:0{width}}"


def _offset(minutes: int, letter: str, width: int) -> str:
    if letter == "X" and minutes == 0:
        return "Z"
    sign, minutes = "-" if minutes < 0 else "+", abs(minutes)
    if width == 1 and minutes % 60 == 0:
        return f"{sign}{minutes // 60:02}"
    return f"{sign}{minutes // 60:02}{':' if width in (3, 5) else ''}{minutes % 60:02}"


_READ = {
    "y": r"\d{1,4}",
    "yy": r"\d\d",
    "yyyy": r"\d{4}",
    "MMM": "|".join(each[:3] for each in _MONTHS),
    "MMMM": "|".join(_MONTHS),
    "a": "AM|PM",
    "n": r"\d+",
    "X": r"Z|[+-]\d\d",
    "XX": r"Z|[+-]\d{4}",
    "XXX": r"Z|[+-]\d\d:\d\d",
    "x": r"[+-]\d\d",
    "xx": r"[+-]\d{4}",
    "xxx": r"[+-]\d\d:\d\d",
}
_READ |= dict.fromkeys("MdHhms", r"\d{1,2}") | {letter * 2: r"\d\d" for letter in "MdHhms"}


@sized_cache
def _reader(pattern: str) -> re.Pattern[str]:
    """Compile a time pattern to a regular expression. Raises EvaluationFailed."""
    parts: list[str] = []
    letters: set[str] = set()
    for word in _words(pattern):
        literal = _literal(word)
        if literal is not None:
            parts.append(re.escape(literal))
            continue
        expression = rf"\d{{{len(word)}}}" if word[0] == "S" else _READ.get(word)
        if expression is None or word[0] in letters:
            raise EvaluationFailed(f"no time can be read by the pattern {pattern[:80]!r}, with {word!r}")
        letters.add(word[0])
        parts.append(f"(?P<{word[0]}>{expression})")
    _check_complete(letters, pattern)
    return compiled("".join(parts), re.IGNORECASE)


def _check_complete(letters: set[str], pattern: str) -> None:
    """Raise EvaluationFailed when a component is used without the next larger one."""
    hours = {"H"} & letters or ({"h", "a"} if {"h", "a"} <= letters else set())
    order = ("y" in letters, "M" in letters, "d" in letters, bool(hours), "m" in letters, "s" in letters)
    has_gap = any(later and not earlier for earlier, later in pairwise(order))
    stray = ({"S", "n"} & letters and "s" not in letters) or ({"h", "a", "X", "x"} & letters and not hours)
    if not order[0] or has_gap or stray:
        raise EvaluationFailed(
            f"the time pattern {pattern[:80]!r} lacks a part: it must begin with a year, and each part "
            "needs all larger units"
        )


def read(text: str, pattern: str) -> Timestamp:
    """Parse a time.

    Raises EvaluationFailed for text that does not match, or is not a time.
    """
    found = _reader(pattern).fullmatch(text)
    if found is None:
        raise EvaluationFailed(f"{text[:80]!r} does not fit the time pattern {pattern[:80]!r}")
    parts = found.groupdict()
    precision: Precision = "year"
    for letters, name in (("M", "month"), ("d", "day"), ("Hh", "minute"), ("s", "second")):
        if any(letter in parts for letter in letters):
            precision = name  # type: ignore[assignment]
    try:
        return Timestamp(
            _year(parts["y"], two_digits="yy" in _words(pattern)),
            _month(parts.get("M", "1")),
            int(parts.get("d", 1)),
            _hour(parts),
            int(parts.get("m", 0)),
            int(parts.get("s", 0)),
            _nanosecond(parts),
            _offset_of(parts.get("X") or parts.get("x")),
            precision,
        )
    except ValueError as error:
        raise EvaluationFailed(f"{text[:80]!r} is not a valid time: {error}") from error


def _year(digits: str, *, two_digits: bool) -> int:
    year = int(digits)
    return year + (1900 if year >= 70 else 2000) if two_digits else year


def _month(word: str) -> int:
    if word.isdigit():
        return int(word)
    return [each[:3].lower() for each in _MONTHS].index(word[:3].lower()) + 1


def _hour(parts: dict[str, str]) -> int:
    if "H" in parts or "h" not in parts:
        return int(parts.get("H", 0))
    hour = int(parts["h"])
    if not 1 <= hour <= 12:
        raise ValueError("hours before AM and PM are 1 to 12")
    return hour % 12 + (12 if parts["a"].upper() == "PM" else 0)


def _nanosecond(parts: dict[str, str]) -> int:
    if "n" in parts:
        nanosecond = int(parts["n"])
        if nanosecond >= 1_000_000_000:
            raise ValueError("a second has 1,000,000,000 nanoseconds")
        return nanosecond
    return int(parts.get("S", "0").ljust(9, "0")[:9])


def _offset_of(text: str | None) -> int | None:
    if text is None:
        return None
    if text.upper() == "Z":
        return 0
    digits = text[1:].replace(":", "").ljust(4, "0")
    minutes = int(digits[:2]) * 60 + int(digits[2:])
    if int(digits[2:]) > 59:
        raise ValueError("no such offset from UTC")
    return -minutes if text[0] == "-" else minutes
