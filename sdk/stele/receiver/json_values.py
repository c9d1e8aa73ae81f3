"""Decodes the JSON of one record. Numbers that a document cannot hold exactly become text."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from itertools import islice
from typing import Any

from stele.format import canonical
from stele.format.errors import CanonicalError
from stele.format.limits import INTEGER_MAX
from stele.receiver import limits
from stele.receiver.errors import Malformed
from stele.receiver.scanner import Scanner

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
    """Build a dict from an object's members. Raises ValueError for a repeated name."""
    fields = dict(members)
    if len(fields) < len(members):
        raise ValueError("a member is repeated")
    return fields


_decode = json.JSONDecoder(
    object_pairs_hook=object_of, parse_int=integer_of, parse_float=fraction_of, parse_constant=str
).decode
_decode_odd = json.JSONDecoder(
    parse_int=integer_of, parse_float=fraction_of, parse_constant=str, strict=False
).decode
_surrogate = re.compile(r"[\ud800-\udfff]")


def is_small(text: bytes, value_marks: bytes = b",[{") -> bool:
    """Whether decoding takes little memory. Counts `value_marks` bytes to estimate the number of values."""
    if len(text) <= limits.VALUES_MAX:
        return True
    return len(text) <= limits.DECODED_SIZE_BYTES_MAX and (
        sum(map(text.count, value_marks)) <= limits.VALUES_MAX
    )


def without_surrogates(text: bytes) -> bytes:
    """Replace surrogate escapes, so that msgspec can read a record's time or id.

    msgspec refuses lone surrogates even in members that it skips.
    """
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


def readable_fields(text: bytes) -> dict[str, Any]:
    """Salvage the readable fields of a JSON object that cannot be stored whole as a document."""
    if (fields := _repaired(text)) is not None:
        return fields
    return _readable_members(text, 0, limits.READABLE_SIZE_BYTES_MAX)


def _readable_members(text: bytes, depth: int, room_bytes: int) -> dict[str, Any]:
    scanner, fields = Scanner(text), dict[str, Any]()
    with suppress(Malformed):  # The members before the damage are readable.
        for name in islice(scanner.members(), limits.READABLE_MEMBERS_MAX):
            value = scanner.value()
            if scanner.peek() not in (b",", b"}"):
                break  # The value may be truncated.
            # No member takes all the room, so that small members fit after large ones.
            fits = len(name) + len(value) <= room_bytes // 4
            member = _repaired(b"{%b:%b}" % (name, value)) if fits else None
            if member is None and depth < limits.READABLE_DEPTH_MAX and len(name) <= room_bytes // 4:
                inner = _readable_members(value, depth + 1, room_bytes // 4)
                member = _repaired(b"{%b:%b}" % (name, canonical.encode_parsed(inner))) if inner else None
            if member:
                fields |= member
                room_bytes -= len(canonical.encode_parsed(member))
    return fields


def _repaired(text: bytes) -> dict[str, Any] | None:
    """An object with the last value of each repeated name, and U+FFFD in place of invalid text."""
    if len(text) > limits.READABLE_SIZE_BYTES_MAX or b"{" not in text:
        return None
    try:
        unescaped = json.dumps(_decode_odd(text.decode(errors="replace")), ensure_ascii=False)
    except (ValueError, RecursionError):
        return None
    parsed = parse_document(_surrogate.sub("\ufffd", unescaped).encode())
    return None if parsed is None else parsed[0]
