"""Convert Ion documents to canonical JSON and back, without loss.

A ledger thus stores them like all others: indexes, proofs, erasure and clients without Ion see plain values.
What JSON lacks is in one more member, `$ion`, under the same names:

    {Name: "Raul", Born: 1963-08-19, Debt: 5.00}
    {"Name": "Raul", "Born": "1963-08-19", "Debt": 5, "$ion": {"Born": "timestamp", "Debt": "5.00"}}

For a string, `$ion` has the type that the string represents; for everything else, the value as Ion text. If a
document was changed without Ion, an entry of `$ion` is used only where it still matches the plain value.

Without `$ion`, numbers with a point or an exponent are decimals, as in Ion text.
"""

from __future__ import annotations

import base64
import math
import re
from collections.abc import Callable
from datetime import UTC
from decimal import Decimal
from typing import Any, NamedTuple

import msgspec
from amazon.ion.core import IonType, Timestamp, TimestampPrecision
from amazon.ion.simple_types import IonPyBytes, IonPyDict, IonPyNull
from amazon.ion.symbols import SymbolToken

from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError
from stele.format.limits import INTEGER_MAX, JSON_DEPTH_MAX
from stele.qldb.errors import InvalidIon
from stele.qldb.ion import IonValue, checked_depth, read_text, write_text
from stele.qldb.ion_binary import SYMBOL_TABLE, is_symbol_table, type_of
from stele.qldb.limits import NUMBER_DIGITS_MAX

ION = "$ion"

_DEPTH_MAX = JSON_DEPTH_MAX - 2
"""The deepest nesting converted to JSON containers. The type hints under `$ion` nest one level deeper."""

More = Any
"""The hint that restores an Ion value from JSON: None, a string, or a dict of hints by field or index."""

_TIMESPECS = {0: "seconds", 3: "milliseconds"}
_is_decimal = re.compile(r"-?[0-9]+\.[0-9]*").fullmatch
_is_plain_number = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]*)?").fullmatch
_decode = msgspec.json.Decoder(float_hook=Decimal).decode


class StoredText(NamedTuple):
    """The text that a declared table stores for a value, and the type that it represents."""

    text: str
    type: str


def to_json(document: IonValue) -> bytes:
    """Encode a struct as canonical JSON. Raises InvalidIon."""
    plain, more = split(document)
    if type(plain) is not dict:
        raise InvalidIon("a document is a struct")
    if is_symbol_table(document):
        raise InvalidIon(f"a document cannot have the annotation {SYMBOL_TABLE}")
    if ION in plain:
        del plain[ION]
        more = write_text(document)
    if more is not None:
        plain[ION] = more
    try:
        return canonicalize(plain)
    except CanonicalError as error:
        raise InvalidIon(f"a document that has no JSON form: {error}") from error


def from_json(payload: bytes) -> IonValue:
    """Decode a struct written by `to_json`; its structs are IonPyDicts.

    Raises InvalidIon.
    """
    try:
        plain = _decode(payload)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise InvalidIon(f"a document that is not JSON: {error}") from error
    if type(plain) is not dict:
        raise InvalidIon("a document is a JSON object")
    more = plain.pop(ION, None)
    return join(plain, more)


def split(value: IonValue, depth: int = 1) -> tuple[Any, More]:
    """Return (JSON value, the `$ion` hint that restores the exact Ion value). Raises InvalidIon."""
    kind = type(value)
    if kind is str or kind is bool or value is None:
        return value, None
    if kind is StoredText:
        return value.text, value.type
    if kind is int:
        return (value, None) if -INTEGER_MAX <= value <= INTEGER_MAX else (str(value), "int")
    if depth > _DEPTH_MAX and isinstance(value, list | dict | IonPyDict):
        return None, checked_depth(_whole_text(value), depth - 1)
    if kind is dict or (kind is IonPyDict and not value.ion_annotations):
        return _split_struct(value, depth)
    if kind is list:
        pairs = [split(each, depth + 1) for each in value]
        more = {str(place): each for place, (_, each) in enumerate(pairs) if each is not None}
        return [plain for plain, _ in pairs], more or None
    plain, named = _split_other(value, depth)
    return plain, _whole_text(value) if named is None else named or None


def _whole_text(value: IonValue) -> str:
    """Encode a value as Ion text, wrapped in a list if it would be read as a symbol table."""
    return write_text([value] if is_symbol_table(value) else value)


def _split_struct(value: IonPyDict, depth: int) -> tuple[dict[str, Any], More]:
    plain: dict[str, Any] = {}
    more: dict[str, More] = {}
    for name, member in value.items():
        if name is None or name in plain:
            # Unnamed and repeated fields. The plain form has the last one of each name.
            shown = {
                str(each): split(inner, depth + 1)[0] for each, inner in value.items() if each is not None
            }
            return shown, _whole_text(value)
        if type(member) is str:
            plain[name] = member
            continue
        plain[name], found = split(member, depth + 1)
        if found is not None:
            more[name] = found
    return plain, more or None


def _split_other(value: IonValue, depth: int) -> tuple[Any, str | None]:
    """Return (JSON value, type hint) for an Ion value that is not a basic Python value.

    The hint is "" if the JSON loses nothing, and None if the value's full Ion text must be stored.
    """
    if isinstance(value, IonPyNull):
        return None, None
    ion_type = type_of(value)
    annotated = bool(getattr(value, "ion_annotations", ()))
    match ion_type:
        case IonType.BOOL:
            return bool(value), None
        case IonType.INT | IonType.STRING:
            return split(int(value) if ion_type is IonType.INT else str(value))[0], None
        case IonType.FLOAT | IonType.DECIMAL:
            return _split_number(value, ion_type, annotated=annotated)
        case IonType.LIST | IonType.SEXP:
            return [split(each, depth + 1)[0] for each in value], None
        case IonType.STRUCT:
            return _split_struct(value, depth)[0], None
        case IonType.SYMBOL:
            text = value.text
            return text, None if annotated or text is None else "symbol"
        case IonType.BLOB | IonType.CLOB:
            return base64.b64encode(value).decode(), None if annotated else ion_type.name.lower()
    if annotated:
        value = value.__copy__()
        value.ion_annotations = ()
    return _timestamp_text(value), None if annotated else "timestamp"


def _timestamp_text(value: Timestamp) -> str:
    """Format a timestamp as Ion text.

    Ten times as fast as `write_text` for timestamps in UTC, to the second or millisecond.
    """
    ion: Any = value  # The declared type lacks what Ion adds to a datetime.
    timespec = _TIMESPECS.get(ion.fractional_precision)
    if timespec is None or ion.precision != TimestampPrecision.SECOND or value.tzinfo is not UTC:
        return write_text(value)
    return str(value.isoformat(timespec=timespec)).replace("+00:00", "Z")


def _split_number(value: float | Decimal, ion_type: IonType, *, annotated: bool) -> tuple[Any, str | None]:
    number = float(value)
    if not math.isfinite(number) or abs(number) > INTEGER_MAX or (number == 0) != (value == 0):
        text = write_text(Decimal(value) if ion_type is IonType.DECIMAL else number)
        return text, None if annotated else ion_type.name.lower()
    if ion_type is IonType.DECIMAL and Decimal(repr(number)) != value:
        return write_text(Decimal(value)), None if annotated else "decimal"
    if number.is_integer():
        return int(number), None  # JSON writes it without a point.
    is_alike = ion_type is IonType.DECIMAL and Decimal(repr(number)).as_tuple() == Decimal(value).as_tuple()
    return number, "" if is_alike and not annotated else None


def join(plain: Any, more: More, depth: int = 1) -> IonValue:
    """Rebuild an Ion value from its plain JSON and `more`, its type information in `$ion`.

    Ignores entries of `$ion` that no longer match because `plain` was changed after `split`.
    """
    kind = type(plain)
    if type(more) is str:
        if kind is str and more in _FROM_TEXT:
            try:
                return _FROM_TEXT[more](plain)
            except (InvalidIon, ValueError):
                return plain
        # Fast path for decimals, because amounts of money are frequent.
        whole = Decimal(more) if len(more) <= NUMBER_DIGITS_MAX and _is_decimal(more) else _whole(more)
        if kind is dict and depth > 1 and type(whole) is list and len(whole) == 1:
            (whole,) = whole
        if whole is not None and _is_form_of(plain, whole, depth):
            return whole
    if kind is not dict and kind is not list:
        return plain
    inner = more if type(more) is dict else {}
    if kind is list:
        return [join(each, inner.get(str(place)), depth + 1) for place, each in enumerate(plain)]
    found = IonPyDict()
    for name, member in plain.items():
        found[name] = join(member, inner.get(name), depth + 1)
    return found


def _whole(text: str) -> IonValue:
    try:
        return read_text(text)
    except InvalidIon:
        return None


def _is_form_of(plain: Any, whole: IonValue, depth: int) -> bool:
    """Whether the Ion value `whole` converts to the JSON value `plain`.

    `whole` comes from a document's `$ion` member, which any writer can fill with an invalid value.
    """
    try:
        return _equals_shown(plain, split(whole, depth)[0], depth)
    except InvalidIon:
        return False


def _equals_shown(plain: Any, shown: Any, depth: int) -> bool:
    """Whether the stored JSON value `plain` equals `shown`, the JSON form of an Ion value."""
    if type(plain) is Decimal:
        return bool(float(plain) == shown)
    if type(plain) is dict and type(shown) is dict:
        if depth == 1:
            shown.pop(ION, None)
        return plain.keys() == shown.keys() and all(
            _equals_shown(each, shown[name], depth + 1) for name, each in plain.items()
        )
    if type(plain) is list and type(shown) is list:
        return len(plain) == len(shown) and all(
            _equals_shown(*each, depth + 1) for each in zip(plain, shown, strict=True)
        )
    return type(plain) is type(shown) and bool(plain == shown)


def _of_type(kind: type) -> Callable[[str], IonValue]:
    def read(text: str) -> IonValue:
        value = read_text(text)
        if type(value) is not kind:
            raise ValueError(text)
        return value

    return read


def _read_decimal(text: str) -> IonValue:
    """Parse an Ion decimal. Also accepts "5", which is how a DECIMAL field of scale 0 is stored."""
    if len(text) <= NUMBER_DIGITS_MAX and _is_plain_number(text):
        return Decimal(text)
    return _of_type(Decimal)(text)


_FROM_TEXT: dict[str, Callable[[str], IonValue]] = {
    "int": _of_type(int),
    "float": _of_type(float),
    "decimal": _read_decimal,
    "timestamp": _of_type(Timestamp),
    "symbol": lambda text: SymbolToken(text, None),
    "blob": lambda text: base64.b64decode(text, validate=True),
    "clob": lambda text: IonPyBytes.from_value(IonType.CLOB, base64.b64decode(text, validate=True)),
}
"""Parsers for strings, by the type that `$ion` names."""
