"""PostgreSQL's functions of texts."""

from __future__ import annotations

from stele.query.postgres.letters import lower
from stele.query.postgres.sqlstates import (
    INVALID_ARGUMENT,
    LIMIT_EXCEEDED,
    Failed,
    unsupported_value,
)
from stele.query.values.like import matcher
from stele.query.values.operators import TEXT_SIZE_MAX

STEPS_MAX = 20_000_000
"""The work limit for one call of a function whose cost is the product of two sizes, such as LIKE."""

_COMPARISONS_PER_STEP = 100


def check_length(length: int) -> None:
    if length > TEXT_SIZE_MAX:
        raise Failed(LIMIT_EXCEEDED, f"a text would have more than {TEXT_SIZE_MAX} characters")


def check_work(steps: int) -> None:
    if steps > STEPS_MAX:
        raise Failed(LIMIT_EXCEEDED, "the values are too large to be matched: use a shorter pattern or value")


def bounded(text: str) -> str:
    check_length(len(text))
    return text


def joined(separator: str, parts: list[str]) -> str:
    check_length(sum(map(len, parts)) + len(separator) * (len(parts) - 1))
    return separator.join(parts)


def substring(text: str, start: int, length: int | None = None) -> str:
    if length is not None and length < 0:
        raise Failed("22011", "negative substring length not allowed")
    return text[max(start, 1) - 1 : None if length is None else max(start + length, 1) - 1]


def last(text: str, count: int) -> str:
    """SQL's `right`: the last `count` characters, or all but the first `-count` if negative."""
    if count == -(1 << 31):
        raise unsupported_value("this count, which overflows in PostgreSQL,")
    return text[-count:] if count else ""


def overlay(text: str, other: str, start: int, length: int | None = None) -> str:
    end = start + (len(other) if length is None else length)
    if start > 0 and end >= 1 << 31:
        raise Failed("22003", "integer out of range")
    return bounded(substring(text, 1, start - 1) + other + substring(text, end))


def trimmed(side: str, text: str, characters: str = " ") -> str:
    check_work(len(text) * len(characters) // _COMPARISONS_PER_STEP)
    return {"l": text.lstrip, "r": text.rstrip, "b": text.strip}[side](characters)


def padded(side: str, text: str, length: int, fill: str = " ") -> str:
    check_length(length)
    missing = length - len(text)
    if missing <= 0 or not fill:
        return text[: max(length, 0)]
    padding = (fill * (missing // len(fill) + 1))[:missing]
    return padding + text if side == "l" else text + padding


def repeated(text: str, count: int) -> str:
    check_length(len(text) * count)
    return text * count


def replaced(text: str, part: str, other: str) -> str:
    return joined(other, text.split(part)) if part else text


def translated(text: str, old: str, new: str) -> str:
    pairs = [(ord(each), new[place : place + 1]) for place, each in enumerate(old)]
    return text.translate(dict(reversed(pairs)))


def split_part(text: str, separator: str, place: int) -> str:
    if not place:
        raise Failed(INVALID_ARGUMENT, "field position must not be zero")
    parts = text.split(separator) if separator else [text]
    return parts[place - (place > 0)] if abs(place) <= len(parts) else ""


def split(text: str | None, separator: str | None) -> list[str] | None:
    if not text:
        return None if text is None else []
    return [*text] if separator is None else text.split(separator) if separator else [text]


def character(code: int) -> str:
    if not 0 < code <= 0x10FFFF or 0xD800 <= code <= 0xDFFF:
        raise Failed(INVALID_ARGUMENT if code < 0 else LIMIT_EXCEEDED, f"{code} is not a valid character")
    return chr(code)


def like_pattern(pattern: str, escape: str = "\\") -> str:
    """Rewrite a LIKE pattern so that backslash is its escape, used only before `%`, `_` and backslash."""
    if len(escape) > 1:
        raise Failed("22025", "invalid escape string: it must be empty or one character")
    parts, characters = [], iter(pattern)
    for each in characters:
        literal = next(characters, None) if each == escape else each
        if literal is None:
            raise Failed("22025", "LIKE pattern must not end with escape character")
        parts.append("\\" + literal if literal == "\\" or (each == escape and literal in "%_") else literal)
    return "".join(parts)


def is_like(is_insensitive: bool, text: str, pattern: str, escape: str = "\\") -> bool:
    check_work(max(len(text), _COMPARISONS_PER_STEP**2) * len(pattern) // _COMPARISONS_PER_STEP)
    pattern = like_pattern(pattern, escape)
    return matcher(lower(pattern), "\\")(lower(text)) if is_insensitive else matcher(pattern, "\\")(text)
