"""Canonical JSON: RFC 8785 (JCS), with limits.

There are two implementations with the same output. The reference path parses with the standard library,
checks every value with its path, and writes with the `rfc8785` package; it produces all errors. The fast path
reads and writes with msgspec, in C, and falls back (returns None) on any input for which the same output
is not proven:

- keys past U+D7FF: msgspec sorts by code point, RFC 8785 section 3.2.3 by UTF-16 code unit, and the
  orders differ only where surrogate pairs meet U+E000 to U+FFFF;
- a number with a fraction or an exponent that does not survive conversion to a double and back;
- a repeated member, of which msgspec silently keeps the last one. It is detected by counting colons: in text
  without \\u escapes, each colon belongs to a member or to a string, and encoding escapes none. So the text
  and its canonical form have the same number of colons exactly when no member was dropped.

msgspec writes numbers as ECMA-262 does, except fractions from 1e-6 to 1e-5 and integers from 1e21 on. The
fast path writes these itself (`SpelledFloat`).

A number whose canonical form would be an integer beyond 2^53 - 1 is refused in any notation (1e20 too),
because canonical bytes must be valid input under the same rules.

Numbers are 64-bit floats. A number that would be rounded, such as 99999999999999.99 or 1e-400, is refused:
the shortest text of its nearest double has another value.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterable, Sequence
from decimal import Decimal
from typing import Annotated, NoReturn

import msgspec
import rfc8785

from stele.format.errors import CanonicalError
from stele.format.limits import DOCUMENT_SIZE_BYTES_MAX, INTEGER_MAX, JSON_DEPTH_MAX

# Values that both paths write alike if the member names are ASCII: no fraction, no integer out of range, and
# no deeper nesting than in most documents.
_Scalar = str | bool | None | Annotated[int, msgspec.Meta(ge=-INTEGER_MAX, le=INTEGER_MAX)]
_Plain4 = dict[str, _Scalar] | list[_Scalar] | _Scalar
_Plain3 = dict[str, _Plain4] | list[_Plain4] | _Scalar
_Plain2 = dict[str, _Plain3] | list[_Plain3] | _Scalar
_Plain1 = dict[str, _Plain2] | list[_Plain2] | _Scalar
_Plain0 = dict[str, _Plain1] | list[_Plain1] | _Scalar

PlainObject = dict[str, _Plain3]
"""The msgspec type of a shallow JSON object without floats or oversized integers.

If it was decoded from ASCII text without ".", `plain_values` can encode it canonically.
"""

NUMBER_ERRORS = ("number-rounded", "number-out-of-range")
"""The codes of errors after which `read_digits` can parse the text."""


class SpelledFloat(float):
    """A float that msgspec writes in another form than ECMA-262."""

    __slots__ = ()


def _spell(number: object) -> msgspec.Raw:
    if not isinstance(number, SpelledFloat):
        raise TypeError(f"{type(number).__name__} has no JSON form")
    text = repr(number)  # such as 1.5e-06 and 1e+21, of which the latter is ECMA-262's form too
    if abs(number) < 1:
        digits = text.removesuffix("e-06").replace(".", "")
        text = f"-0.00000{digits[1:]}" if number < 0 else f"0.00000{digits}"
    return msgspec.Raw(text.encode())


_plain_decode = msgspec.json.Decoder(dict[str, _Plain0] | list[_Plain0]).decode
_decode_raw = msgspec.json.Decoder(msgspec.Raw).decode
_fast_encoder = msgspec.json.Encoder(order="sorted", enc_hook=_spell)
_fast_encode = _fast_encoder.encode
_fast_encode_lines = _fast_encoder.encode_lines
_surrogate = re.compile("[\ud800-\udfff]").search

# As integers: bytes.count is several times faster with them.
_BACKSLASH, _POINT, _COLON, _QUOTE = b'\\.:"'

# In this range msgspec writes an exponent and ECMA-262 (7.1.12.1) does not.
_SPELLED_FRACTION_MIN = 1e-6
_SPELLED_FRACTION_END = 1e-5
# Between these, one comparison decides about most fractions.
_PLAIN_FLOAT_MIN = 1e-4
_PLAIN_FLOAT_MAX = 1e15
# ECMA-262 prints numbers below this without an exponent, so that an integral one reads as an integer.
_EXPONENT_FROM = 1e21
# A double of this range represents every decimal of 15 digits exactly. The 16th character is a point or an e.
_EXACT_TEXT_LENGTH_MAX = 16
_EXACT_MIN = 2.3e-308  # Below, doubles have fewer digits.
_SHOWN_TEXT_LENGTH_MAX = 64
_INTEGER_TEXT_LENGTH_MAX = len(str(-INTEGER_MAX))
_LAST_BEFORE_SURROGATES = "\ud7ff"


def parse(data: bytes, *, size_bytes_max: int = DOCUMENT_SIZE_BYTES_MAX) -> tuple[object, bytes]:
    """Parse JSON text and return (value, canonical bytes).

    Integral floats are returned as int. The limit applies to the text and to its canonical form.
    Raises CanonicalError.
    """
    if len(data) > size_bytes_max:
        raise _too_large(len(data), size_bytes_max)
    parsed = _parse_fast(data)
    if parsed is None:
        value = _read(data)
        parsed = value, _write(value)
    if len(parsed[1]) > size_bytes_max:
        raise _too_large(len(parsed[1]), size_bytes_max)
    return parsed


def parse_object(
    data: bytes, size_bytes_max: int = DOCUMENT_SIZE_BYTES_MAX
) -> tuple[dict[str, object], bytes]:
    """Parse a JSON object and return (value, canonical bytes). Raises CanonicalError."""
    value, canonical = parse(data, size_bytes_max=size_bytes_max)
    if not isinstance(value, dict):
        raise CanonicalError("", "not-an-object", f"must be a JSON object, not {_kind(value)}")
    return value, canonical


def is_json_object(data: bytes) -> bool:
    """Whether the text is one JSON object, so that it can be embedded in another.

    Unlike `parse`, this is quick for all input, and checks neither limits nor the canonical form.
    """
    try:
        _decode_raw(data)
    except (msgspec.DecodeError, RecursionError):
        return False
    return data[:1] == b"{"


def canonicalize(value: object) -> bytes:
    """Encode a Python value as canonical JSON.

    It may contain dict, list, tuple, str, int, float, bool and None. Raises CanonicalError.
    """
    if (type(value) is dict or type(value) is list) and _is_plain(value, 1):
        try:
            return _fast_encode(value)
        except UnicodeEncodeError:  # A lone surrogate. The reference path reports where.
            pass
    return _write(_checked(value, "", 1))


def encode_parsed(value: object) -> bytes:
    """JSON of a value from `parse`, without checking it again. It need not be canonical."""
    return _fast_encode(value)


def plain_values(text: bytes, values: Sequence[object], colons: int) -> list[bytes] | None:
    """Encode many decoded values as canonical JSON in one call of msgspec.

    msgspec decoded `values` from `text`. `colons` counts the colons of `text` that belong to no value. Each
    value must pass `may_write`, or have been decoded as a `PlainObject` from text that passes `may_be_plain`.
    Returns None if the result might differ from that of `parse`, for example because of duplicate keys.
    """
    if _BACKSLASH in text and b"\\u" in text:
        return None
    canonical = _fast_encode_lines(values)
    # A canonical form never has more colons than its text, so equal sums mean that all are equal.
    if canonical.count(_COLON) + colons != text.count(_COLON):
        return None
    found = canonical.split(b"\n")
    found.pop()
    return found


def may_be_plain(text: bytes) -> bool:
    """Whether JSON text is ASCII and contains no ".". Only such text may be decoded as `PlainObject`."""
    # A point may belong to a fraction, which the decoder would refuse; failing costs more than it saves.
    return _POINT not in text and text.isascii()


def _is_plain(value: dict[object, object] | Sequence[object], depth: int) -> bool:
    """Whether msgspec is known to encode the value exactly as RFC 8785 requires."""
    if depth > JSON_DEPTH_MAX:
        return False
    items: Iterable[object] = value
    if type(value) is dict:
        items = value.values()
        for name in value:
            if type(name) is not str or not (name.isascii() or max(name) <= _LAST_BEFORE_SURROGATES):
                return False
    for item in items:
        if type(item) is str:
            continue
        if type(item) is int:
            is_plain = -INTEGER_MAX <= item <= INTEGER_MAX
        elif type(item) is dict or type(item) is list or type(item) is tuple:
            is_plain = _is_plain(item, depth + 1)
        elif type(item) is float:
            is_plain = _settled_float(item) is item and _is_written_alike(item)
        else:
            is_plain = item is None or type(item) is bool
        if not is_plain:
            return False
    return True


def _parse_fast(data: bytes) -> tuple[object, bytes] | None:
    if _BACKSLASH in data and b"\\u" in data:
        return None
    value = _read_plain(data)
    if value is None:
        value = _read_settled(data)
        if value is None:
            return None
    canonical = _fast_encode(value)
    if canonical != data and canonical.count(_COLON) != data.count(_COLON):
        return None
    return value, canonical


def _read_plain(data: bytes) -> object:
    """Decode shallow ASCII JSON without floats or oversized integers; else return None."""
    if not data.isascii():
        return None
    # A fraction makes the decoder fail, which costs more than it saves. A point after an odd number of quotes
    # is most likely in a string.
    if (point := data.find(_POINT)) >= 0 and not data.count(_QUOTE, 0, point) % 2:
        return None
    try:
        return _plain_decode(data)
    except msgspec.DecodeError:
        return None


def read_fraction(text: str) -> float | int:
    """Parse a JSON number with a point or an exponent, as msgspec's `float_hook`.

    Raises ValueError if the number must be left to the slower, pure Python canonicalizer.
    """
    number = float(text)
    if (
        _PLAIN_FLOAT_MIN <= number < _PLAIN_FLOAT_MAX or -_PLAIN_FLOAT_MAX < number <= -_PLAIN_FLOAT_MIN
    ) and (
        len(text) <= _EXACT_TEXT_LENGTH_MAX
        or len(text.lstrip("-0")) <= _EXACT_TEXT_LENGTH_MAX
        or repr(number) == text
    ):
        return int(number) if number.is_integer() else number
    settled = _settled_float(number)
    if settled is None or not gives_back(number, text):
        raise ValueError("needs the reference path")
    return settled if settled is not number or _is_written_alike(number) else SpelledFloat(number)


_fast_decode = msgspec.json.Decoder(float_hook=read_fraction).decode


def _read_settled(data: bytes) -> object:
    """Decode JSON with msgspec, turning integral floats into integers.

    Returns None if the text needs the slower reference parser.
    """
    try:
        value = _fast_decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None  # The reference path repeats the error, with its position.
    # A lone number or string is rare, so it takes the reference path.
    if type(value) is dict:
        return value if may_write(value, 1, data.isascii()) else None
    return value if type(value) is list and _may_write_each(value, 1, data.isascii()) else None


def may_write(members: dict[str, object], depth: int, is_ascii: bool) -> bool:
    """Whether msgspec would encode this decoded object as canonical JSON.

    Its floats must come from `read_fraction`. `depth` is its nesting, from 1. `is_ascii`: its text is ASCII.
    """
    if not is_ascii:
        names = "".join(members)
        if not names.isascii() and max(names) > _LAST_BEFORE_SURROGATES:
            return False
    return _may_write_each(members.values(), depth, is_ascii)


def _may_write_each(values: Iterable[object], depth: int, is_ascii: bool) -> bool:
    """Whether msgspec can encode all values of an object or array canonically.

    The object's own member names are not checked.
    """
    for value in values:
        kind = type(value)
        if kind is str or kind is float:
            continue
        if kind is int:
            if not -INTEGER_MAX <= value <= INTEGER_MAX:  # type: ignore[operator]
                return False
        elif kind is list or kind is dict:
            inside = may_write if kind is dict else _may_write_each
            if depth == JSON_DEPTH_MAX or not inside(value, depth + 1, is_ascii):  # type: ignore[arg-type]
                return False
    return True


def _settled_float(number: float) -> float | int | None:
    """The number, or an integer if its canonical form is one. None if it has no canonical form."""
    if number.is_integer() and abs(number) < _EXPONENT_FROM:
        return int(number) if -INTEGER_MAX <= number <= INTEGER_MAX else None
    return number if math.isfinite(number) else None


def _is_written_alike(number: float) -> bool:
    """Whether msgspec formats a float from `_settled_float` as ECMA-262 does."""
    size = abs(number)
    return size < _SPELLED_FRACTION_MIN or _SPELLED_FRACTION_END <= size < _EXPONENT_FROM


class _Members(tuple[tuple[str, object], ...]):
    """An object as parsed, including repeated members."""

    __slots__ = ()


class LongNumber(str):
    """The digits of a number that has no canonical form."""

    __slots__ = ()


class _LongInteger(LongNumber):
    """Digits of an integer too long to be worth converting."""

    __slots__ = ()


def _read_integer(text: str) -> int | _LongInteger:
    # int() takes quadratic time for many digits and refuses more than 4300; such integers are out of range.
    return int(text) if len(text) <= _INTEGER_TEXT_LENGTH_MAX else _LongInteger(text)


class _RoundedNumber(LongNumber):
    """A number that conversion to a double would change."""

    __slots__ = ()


def _read_fraction_carefully(text: str) -> float | _RoundedNumber:
    number = float(text)
    # Such a double is an integer, which is refused as out of range.
    is_out_of_range = INTEGER_MAX < abs(number) < _EXPONENT_FROM or math.isinf(number)
    return number if is_out_of_range or gives_back(number, text) else _RoundedNumber(text)


def gives_back(number: float, text: str) -> bool:
    """Whether the shortest text of a finite double has the same value as `text`."""
    if number == 0:
        return not text.lower().partition("e")[0].strip("-0.")
    if len(text) <= _EXACT_TEXT_LENGTH_MAX and abs(number) >= _EXACT_MIN:
        return True
    shortest = repr(number)
    return shortest == text or Decimal(shortest) == Decimal(text)


def _refuse_constant(text: str) -> NoReturn:
    raise CanonicalError("", "not-finite", f"{text} is not JSON")


_careful_decode = json.JSONDecoder(
    object_pairs_hook=_Members,
    parse_int=_read_integer,
    parse_float=_read_fraction_carefully,
    parse_constant=_refuse_constant,
).decode


def _read_all_digits(text: str) -> float | _RoundedNumber:
    number = float(text)
    return number if _settled_float(number) is not None and gives_back(number, text) else _RoundedNumber(text)


def _read_object(members: list[tuple[str, object]]) -> dict[str, object] | _Members:
    found = dict(members)
    return found if len(found) == len(members) else _Members(members)


_digits_decode = json.JSONDecoder(
    object_pairs_hook=_read_object,
    parse_int=_read_integer,
    parse_float=_read_all_digits,
    parse_constant=_refuse_constant,
).decode


def read_digits(data: bytes) -> object:
    """Parse JSON, keeping each number that has no canonical form as a LongNumber (its digits as text).

    Only for text that `parse` refused with one of NUMBER_ERRORS. `canonicalize` rejects a LongNumber.
    """
    return _digits_decode(data.decode())


def _read(data: bytes) -> object:
    try:
        text = data.decode()
    except UnicodeDecodeError as error:
        raise CanonicalError("", "invalid-utf8", f"byte {error.start} is not UTF-8: {error.reason}") from None
    try:
        return _checked(_careful_decode(text), "", 1)
    except json.JSONDecodeError as error:
        marked = "it begins with a byte order mark; send it without one" if text[:1] == "\ufeff" else error
        raise CanonicalError("", "json-syntax", f"not JSON: {marked}") from None
    except RecursionError:
        raise _too_deep("") from None


def _write(value: object) -> bytes:
    return rfc8785.dumps(value)  # type: ignore[arg-type]


def _checked(value: object, path: str, depth: int) -> object:
    """Validate a value for canonical JSON, and copy it with integral floats as integers."""
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, _LongInteger):
        raise _out_of_range(path, f"an integer of {len(value)} characters")
    if isinstance(value, _RoundedNumber):
        raise _rounded(path, value)
    if isinstance(value, str):
        return _checked_text(value, path)
    if isinstance(value, int):
        if not -INTEGER_MAX <= value <= INTEGER_MAX:
            raise _out_of_range(path, str(value) if abs(value) < _EXPONENT_FROM else "an integer")
        return value
    if isinstance(value, float):
        return _checked_float(value, path)
    if depth > JSON_DEPTH_MAX:
        raise _too_deep(path)
    if isinstance(value, _Members):
        return _checked_object(value, path, depth)
    if isinstance(value, dict):
        return _checked_object(tuple(value.items()), path, depth)
    if isinstance(value, list | tuple):
        return [_checked(item, f"{path}/{index}", depth + 1) for index, item in enumerate(value)]
    raise CanonicalError(path, "unsupported-type", f"{type(value).__name__} has no JSON form")


def _checked_object(members: tuple[tuple[object, object], ...], path: str, depth: int) -> dict[str, object]:
    checked: dict[str, object] = {}
    for name, value in members:
        if not isinstance(name, str):
            raise CanonicalError(path, "unsupported-type", f"member name {name!r:.64} is not text")
        # JSON Pointer escapes, RFC 6901 section 3. A lone surrogate is shown, not encoded.
        shown = name[:64].encode("utf-8", "backslashreplace").decode()
        member_path = path + "/" + shown.replace("~", "~0").replace("/", "~1")
        if name in checked:
            raise CanonicalError(member_path, "duplicate-member", "the member is repeated")
        checked[_checked_text(name, member_path)] = _checked(value, member_path, depth + 1)
    return checked


def _checked_text(text: str, path: str) -> str:
    found = _surrogate(text)
    if found is not None:
        raise CanonicalError(
            path, "lone-surrogate", f"U+{ord(found.group()):04X} at character {found.start()} stands alone"
        )
    return text


def _checked_float(number: float, path: str) -> float | int:
    if math.isnan(number):
        raise CanonicalError(path, "not-finite", "NaN is not JSON")
    if math.isinf(number):
        raise _out_of_range(path, "a number past the largest double")
    if not number.is_integer() or abs(number) >= _EXPONENT_FROM:
        return number
    if abs(number) > INTEGER_MAX:
        raise _out_of_range(path, repr(int(number)))
    return int(number)


def _too_large(size_bytes: int, size_bytes_max: int) -> CanonicalError:
    return CanonicalError("", "too-large", f"{size_bytes} bytes of JSON, where {size_bytes_max} is the limit")


def _out_of_range(path: str, what: str) -> CanonicalError:
    return CanonicalError(
        path,
        "number-out-of-range",
        f"{what} has no exact form within \u00b1{INTEGER_MAX}; send it as text to keep every digit",
    )


def _rounded(path: str, text: str) -> CanonicalError:
    shown = text if len(text) <= _SHOWN_TEXT_LENGTH_MAX else f"{text[:_SHOWN_TEXT_LENGTH_MAX]}\u2026"
    if math.isinf(float(text)):
        return _out_of_range(path, shown)
    kept = rfc8785.dumps(float(text)).decode()
    return CanonicalError(
        path,
        "number-rounded",
        f"{shown} would be stored as {kept}, the nearest 64-bit float; send it as text to keep every digit",
    )


def _too_deep(path: str) -> CanonicalError:
    return CanonicalError(path, "too-deep", f"nested deeper than {JSON_DEPTH_MAX} levels")


def _kind(value: object) -> str:
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "a boolean"
    if isinstance(value, int | float):
        return "a number"
    return "a string" if isinstance(value, str) else "an array"
