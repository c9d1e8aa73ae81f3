"""Restore the types of members in blocks that were exported as JSON.

QLDB wrote hashes as base64 and times as strings. With the types restored, all hashes can be verified except
those of documents: whether a string in a document was a timestamp or a symbol is lost. This module guesses
the most frequent types, and accepts a guess if it reproduces the document's hash.
"""

from __future__ import annotations

import binascii
import json
import re
from collections.abc import Callable
from decimal import Decimal, InvalidOperation
from itertools import product
from typing import Any, NamedTuple

from stele.qldb.errors import InvalidIon
from stele.qldb.ion import IonValue, read_plain_stream, read_text
from stele.qldb.ion_binary import check_decimal
from stele.qldb.limits import EXPONENT_MAX
from stele.verify.errors import Malformed

_HASHES = frozenset(
    (
        "blockHash",
        "entriesHash",
        "previousBlockHash",
        "entriesHashList",
        "statementDigest",
        "hash",
        "dataHash",
    )
)
_TIMES = frozenset(("blockTimestamp", "startTime", "txTime"))
_STRUCTS = frozenset(("transactionInfo", "statements", "revisions", "metadata"))

_is_time = re.compile(
    r"[0-9]{4}(?:T|-[0-9]{2}(?:T|-[0-9]{2}(?:T[0-9:.]*(?:Z|[+-][0-9]{2}:[0-9]{2})?)?))"
).fullmatch


_FLOAT_FORMS: tuple[Callable[[str], bool], ...] = (
    lambda text: False,
    lambda text: "e" in text and "." in text,
    lambda text: "e" in text,
    lambda text: True,
)
"""Alternative tests for whether a JSON number was an Ion float rather than a decimal.

Writers differ: the float 2.5 is 2.5e0, but the decimal is 25e-1 from Amazon's ion-java and 2.5 in Ion text.
"""


class _Number(NamedTuple):
    """A decimal or a float, as it is written, in lowercase."""

    text: str


def is_json(value: IonValue) -> bool:
    """Whether a block was exported as JSON."""
    return type(value) is dict and type(value.get("blockHash")) is str


def with_types(text: bytes) -> dict[str, Any]:
    """Decode a block exported as JSON, and restore its metadata's Ion types.

    Pass its documents through `with_lost_types` before using them. Raises InvalidIon, Malformed.
    """
    try:
        exact = json.loads(text, parse_float=lambda number: _Number(number.lower()))
    except (ValueError, RecursionError) as error:
        raise Malformed(f"blockHash is a string, but the block is not JSON: {error}") from error
    # The reader of Ion rounds each number with an exponent to a float, so documents are taken from `exact`.
    block = _with_types(read_plain_stream(text)[0])
    if type(block.get("revisions")) is list:
        for revision, written in zip(block["revisions"], exact["revisions"], strict=True):
            if type(revision) is dict and "data" in revision:
                revision["data"] = written["data"]
    return block


def _with_types(value: dict[str, Any]) -> dict[str, Any]:
    return {name: _typed(name, member) for name, member in value.items()}


def _typed(name: str, value: Any) -> IonValue:
    if name in _STRUCTS:
        if type(value) is list:
            return [_with_types(each) if type(each) is dict else each for each in value]
        return _with_types(value) if type(value) is dict else value
    try:
        if name in _HASHES:
            if type(value) is list:
                return [binascii.a2b_base64(each, strict_mode=True) for each in value]
            return binascii.a2b_base64(value, strict_mode=True)
        return read_text(value) if name in _TIMES and type(value) is str else value
    except (TypeError, ValueError) as error:
        raise Malformed(f"{name} is not a hash in base64") from error


def with_lost_types(document: Any, is_right: Callable[[IonValue], bool]) -> IonValue:
    """Guess which values of a document exported as JSON were Ion timestamps and floats.

    `document` comes from `with_types`. Returns the first guess that `is_right` accepts. If there is none,
    strings stay strings and fractions become decimals, which lose no digit. Raises InvalidIon.
    """
    for is_float, times in product(_FLOAT_FORMS, (False, True)):
        found = _guess(document, times, is_float)
        if is_right(found):
            return found
    return _guess(document, False, _FLOAT_FORMS[0])


def _guess(value: Any, times: bool, is_float: Callable[[str], bool]) -> IonValue:
    if type(value) is dict:
        return {name: _guess(member, times, is_float) for name, member in value.items()}
    if type(value) is list:
        return [_guess(each, times, is_float) for each in value]
    if type(value) is _Number:
        return float(value.text) if is_float(value.text) else _decimal(value.text)
    if times and type(value) is str and _is_time(value):
        try:
            return read_text(value)
        except InvalidIon:  # No such day.
            return value
    return value


def _decimal(text: str) -> Decimal:
    try:
        value = Decimal(text)
    except InvalidOperation:
        raise InvalidIon(f"{text[-40:]}: a decimal's exponent can be up to {EXPONENT_MAX}") from None
    check_decimal(value)
    return value
