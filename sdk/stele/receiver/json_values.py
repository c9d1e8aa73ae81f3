"""Decodes the JSON of one record. Numbers that a document cannot hold exactly become text."""

from __future__ import annotations

import json
import re
from typing import Any

from stele.format import canonical
from stele.format.errors import CanonicalError
from stele.format.limits import INTEGER_MAX
from stele.receiver import limits

_INTEGER_LENGTH_MAX = len(str(-INTEGER_MAX))
_negative_zero = re.compile(rb"-0[.0]*+[eE,\]}\s]").search
_long_integer = re.compile(rb": ?[0-9]{16}").search


def integer_of(text: str) -> int | str:
    is_exact = len(text) <= _INTEGER_LENGTH_MAX and abs(int(text)) <= INTEGER_MAX and text != "-0"
    return int(text) if is_exact else text


def fraction_of(text: str) -> float | str:
    try:
        number = canonical.read_fraction(text)
    except (ValueError, ArithmeticError):
        return text
    return text if number == 0 and text.startswith("-") else number


def object_of(members: list[tuple[str, Any]]) -> dict[str, Any]:
    """Raises ValueError for a repeated name, of whose values a dict would keep only the last."""
    fields = dict(members)
    if len(fields) < len(members):
        raise ValueError("a member is repeated")
    return fields


_decode = json.JSONDecoder(
    object_pairs_hook=object_of, parse_int=integer_of, parse_float=fraction_of, parse_constant=str
).decode


def is_small(text: bytes, value_marks: bytes = b",[{") -> bool:
    """Whether decoding takes little memory. Each value needs one of the bytes in `value_marks`."""
    if len(text) <= limits.VALUES_MAX:
        return True
    return len(text) <= limits.DECODED_SIZE_BYTES_MAX and (
        sum(map(text.count, value_marks)) <= limits.VALUES_MAX
    )


def without_surrogates(text: bytes) -> bytes:
    """A text in which msgspec can find a time or an id. It refuses lone surrogates even where it skips."""
    return text.replace(b"\\ud", b"\\u0").replace(b"\\uD", b"\\u0")


def parse_document(text: bytes) -> tuple[dict[str, object], bytes] | None:
    """The fields and the JSON of a document, or None if the text cannot be one."""
    if not is_small(text):
        return None
    # The canonical parser is the fastest for usual records, but slow for escapes and before an error.
    is_usual = not (b"\\u" in text or _negative_zero(text) or _long_integer(text))
    parsed = (_parse_strictly(text) if is_usual else None) or _parse_leniently(text)
    return None if parsed is None or is_too_deep(*parsed) else parsed


def is_too_deep(fields: dict[str, object], text: bytes) -> bool:
    if text.count(b"{") + text.count(b"[") <= limits.DEPTH_MAX:
        return False
    level: list[Any] = [fields]
    for _ in range(limits.DEPTH_MAX):
        values = (value for outer in level for value in (outer.values() if type(outer) is dict else outer))
        level = [value for value in values if isinstance(value, dict | list)]
    return bool(level)


def _parse_strictly(text: bytes) -> tuple[dict[str, object], bytes] | None:
    try:
        return canonical.parse_object(text)
    except (CanonicalError, ArithmeticError):
        return None


def _parse_leniently(text: bytes) -> tuple[dict[str, object], bytes] | None:
    try:
        fields = _decode(text.decode())
        return (fields, canonical.encode_parsed(fields)) if isinstance(fields, dict) else None
    except (ValueError, RecursionError):
        return None
