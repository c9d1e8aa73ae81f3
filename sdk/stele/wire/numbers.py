"""Decode JSON without rounding its numbers."""

from __future__ import annotations

from decimal import Decimal
from typing import TypeVar

import msgspec

from stele.format.canonical import gives_back
from stele.wire.errors import ServerFailed

T = TypeVar("T")

_SHAPES = bytes.maketrans(b"123456789.+", b"0000000000-")


def may_have_long_numbers(text: bytes) -> bool:
    """Whether JSON has 16 digits in a row or a large exponent. Far quicker than a look at each number."""
    shapes = text.translate(_SHAPES)
    return b"0" * 16 in shapes or b"0E-000" in shapes


def exact_number(text: str) -> float | Decimal:
    """msgspec's `float_hook`: a Decimal where a float would lose digits."""
    number = float(text)
    return number if abs(number) != float("inf") and gives_back(number, text) else Decimal(text)


def decode_exactly(text: bytes, kind: type[T]) -> T:
    """Decode JSON without rounding a number. Raises ServerFailed."""
    try:
        if may_have_long_numbers(text):
            return msgspec.json.Decoder(kind, float_hook=exact_number).decode(text)
        return msgspec.json.decode(text, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, ArithmeticError) as error:
        raise ServerFailed(f"the answer is not what this client expects: {error}") from error
