"""A second implementation of the rules for names, numbers and JSON texts (docs/concepts/data-model.md)."""

from __future__ import annotations

import json
import math
import re
from datetime import datetime
from decimal import Decimal
from typing import Any

INTEGER_MAX = 2**53 - 1
DOCUMENT_BYTES_MAX = 1 << 20
DEPTH_MAX = 64

_name = re.compile("[A-Za-z0-9_][A-Za-z0-9_-]{0,127}")
_not_in_keys = re.compile("[\x00-\x1f/\x7f-\x9f\ud800-\udfff]")
_time = re.compile(r"\d{4}-\d\d-\d\d[Tt ]\d\d:\d\d:\d\d(\.\d{1,32})?([Zz]|[+-]\d\d:\d\d)")


class Bad(ValueError):
    """An invalid text; the arguments are its problems, any of which the response may name."""


def is_name(text: str) -> bool:
    """Whether this is a valid name of a ledger or table."""
    return _name.fullmatch(text) is not None


def is_key(text: str) -> bool:
    """Whether this is a valid key of a document."""
    return not (
        text in ("", ".", "..")
        or _not_in_keys.search(text)
        or len(text.encode("utf-8", "surrogatepass")) > 512
    )


def read_time(text: str) -> datetime:
    """Parses a time. Raises Bad."""
    if not _time.fullmatch(text):
        raise Bad("invalid-parameter")
    try:
        return datetime.fromisoformat(text.upper().replace(" ", "T"))
    except ValueError as error:
        raise Bad("invalid-parameter") from error


def number(text: str) -> int | float:
    """Parses a number. Raises Bad if a double cannot represent it exactly, so that no digit is lost."""
    double = float(text)
    if not math.isfinite(double) or Decimal(repr(double)) != Decimal(text):
        raise Bad("invalid-number")
    if not double.is_integer() or abs(double) >= 1e21:
        return double
    if abs(double) > INTEGER_MAX:
        raise Bad("invalid-number")
    return int(double)


def read_json(text: bytes) -> Any:
    """Parses a JSON value. Raises Bad with all its problems."""
    wrong: list[str] = []

    def members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        if len(dict(pairs)) != len(pairs):
            wrong.append("duplicate-member")
        return dict(pairs)

    def figure(text: str) -> int | float:
        try:
            return number(text)
        except Bad:
            wrong.append("invalid-number")
            return 0

    value = None
    try:
        value = json.loads(
            text.decode(),
            object_pairs_hook=members,
            parse_int=figure,
            parse_float=figure,
            parse_constant=figure,
        )
        # An escape can encode a lone surrogate, which is not valid text.
        json.dumps(value, ensure_ascii=False).encode()
    except UnicodeError:
        wrong.append("invalid-utf8")
    except ValueError:
        wrong.append("invalid-json")
    except RecursionError:
        wrong.append("nesting-too-deep")
    if _depth(value) > DEPTH_MAX:
        wrong.append("nesting-too-deep")
    if wrong:
        raise Bad(*wrong)
    return value


def read_object(text: bytes, size_bytes_max: int = DOCUMENT_BYTES_MAX) -> dict[str, Any]:
    """Parses a JSON object, such as a document. Raises Bad."""
    if len(text) > size_bytes_max:
        raise Bad("body-too-large")
    value = read_json(text)
    if not isinstance(value, dict):
        raise Bad("not-an-object")
    return value


def is_too_large(document: Any) -> bool:
    """Whether a document inside a larger text exceeds the size limit."""
    return len(json.dumps(document, ensure_ascii=False, separators=(",", ":")).encode()) > DOCUMENT_BYTES_MAX


def _depth(value: Any) -> int:
    deepest, level = 0, [value]
    while level := [each for each in level if isinstance(each, dict | list)]:
        deepest += 1
        level = [item for each in level for item in (each.values() if isinstance(each, dict) else each)]
    return deepest
