"""Ids of Amazon QLDB: 16 bytes, written as 22 letters and digits.

Each half is a 64-bit number in base 62, with 11 digits. This matches all ids published by the service.
"""

from __future__ import annotations

import re
from hashlib import sha256

from stele.qldb.errors import InvalidId

ID_SIZE_BYTES = 16
ID_LENGTH = 22

_DIGITS = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
_VALUES = {digit: value for value, digit in enumerate(_DIGITS)}
_matches = re.compile(rf"[0-9A-Za-z]{{{ID_LENGTH}}}").fullmatch
_HALF_LENGTH = ID_LENGTH // 2
_HALF_SIZE_BYTES = ID_SIZE_BYTES // 2

STEP_SIZE_BYTES = 6
"""The ids of the blocks of one transaction differ in their last bytes."""


def id_text(data: bytes) -> str:
    """The text of an id of 16 bytes."""
    return _text(data[:_HALF_SIZE_BYTES]) + _text(data[_HALF_SIZE_BYTES:])


def id_bytes(text: str) -> bytes:
    """The 16 bytes of an id. Raises InvalidId."""
    if len(text) != ID_LENGTH:
        raise InvalidId(f"{text[:ID_LENGTH]!r} is not an id: it has {len(text)} characters, not {ID_LENGTH}")
    try:
        return _number(text[:_HALF_LENGTH]) + _number(text[_HALF_LENGTH:])
    except (KeyError, OverflowError):
        raise InvalidId(f"{text!r} is not an id of 16 bytes in base 62") from None


def step_id(tx: bytes, seq: int) -> bytes:
    """The id of a block that is not the last of its transaction. In QLDB, no two blocks have one id."""
    return tx[:-STEP_SIZE_BYTES] + seq.to_bytes(STEP_SIZE_BYTES)


def following_id(taken: bytes) -> bytes:
    """Derive a new table id for an import in which an earlier table has the id `taken`.

    QLDB can restore a dropped table after its name was reused. Stele needs a new table for that.
    """
    return sha256(taken).digest()[:ID_SIZE_BYTES]


def is_id(text: object) -> bool:
    """Whether this is the text of an id."""
    # The digits are in the order of their characters, so numbers of equal length compare like strings.
    return (
        type(text) is str
        and _matches(text) is not None
        and text[:_HALF_LENGTH] <= _HALF_MAX
        and text[_HALF_LENGTH:] <= _HALF_MAX
    )


def _text(half: bytes) -> str:
    number = int.from_bytes(half, "big")
    digits = []
    for _ in range(_HALF_LENGTH):
        number, digit = divmod(number, len(_DIGITS))
        digits.append(_DIGITS[digit])
    return "".join(reversed(digits))


def _number(half: str) -> bytes:
    number = 0
    for digit in half:
        number = number * len(_DIGITS) + _VALUES[digit]
    return number.to_bytes(_HALF_SIZE_BYTES, "big")


_HALF_MAX = _text(b"\xff" * _HALF_SIZE_BYTES)
