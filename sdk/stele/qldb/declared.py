"""Ion documents of a declared table: read them with their types, and encode their stored form."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any

from amazon.ion.core import IonType, Timestamp
from amazon.ion.simple_types import IonPyDict, IonPyNull

from stele.qldb.document import StoredText, join, to_json
from stele.qldb.ion import IonValue
from stele.qldb.ion_binary import type_of
from stele.rules.declaration import ION, Declaration, Field, quoted, type_text
from stele.rules.errors import ConstraintViolated
from stele.rules.values import Unfit, stored_value

_Convert = Callable[[Field, IonValue], IonValue]

_NAMES = {"DECIMAL": "decimal", "DATE": "timestamp", "TIMESTAMP": "timestamp"}
"""Maps each declared type that is stored as a JSON string to the name of its Ion type."""

_AS_THEY_ARE = {
    "STRING": (IonType.STRING, IonType.SYMBOL),
    "BOOL": (IonType.BOOL,),
    "INT": (IonType.INT,),
    "FLOAT": (IonType.FLOAT,),
}
_CONTAINERS = {"OBJECT": (IonType.STRUCT,), "ARRAY": (IonType.LIST, IonType.SEXP)}


def typed(document: IonValue, declaration: Declaration | None) -> IonValue:
    """Convert a document's declared fields to their Ion types. Values that do not convert are kept."""
    return document if declaration is None else _struct(declaration.fields, document, _read, "")


def stored(document: IonValue, declaration: Declaration | None) -> bytes:
    """Encode an Ion document as canonical JSON, with declared fields normalized as the ledger stores them.

    The JSON member `$ion` records the fields' Ion types, so that the document's hash can be computed without
    the declaration. Raises InvalidIon and ConstraintViolated.
    """
    if declaration is None:
        return to_json(document)
    return to_json(_struct(declaration.fields, document, _write, ""))


def _read(field: Field, value: IonValue) -> IonValue:
    try:
        found = _write(field, value)
    except Unfit:
        return value
    return join(*found) if type(found) is StoredText else found


def _write(field: Field, value: IonValue) -> IonValue:
    """Convert an Ion scalar to the stored form of its declared field. Raises Unfit."""
    if type_of(value) in _AS_THEY_ARE.get(field.type, ()):
        stored_value(field, _python(field, value))
        return value
    if getattr(value, "ion_annotations", ()):
        raise Unfit("has an annotation")
    found = stored_value(field, _python(field, value))
    if field.type in _NAMES:
        return StoredText(found, _NAMES[field.type])
    return float(found) if field.type == "FLOAT" else found


def _python(field: Field, value: IonValue) -> Any:
    """Convert an Ion scalar to a Python value for `stored_value`. Raises Unfit."""
    kind = type_of(value)
    if kind is IonType.TIMESTAMP:
        return _moment(field, value)
    if kind is IonType.SYMBOL:
        return value.text
    if kind is IonType.BOOL:
        return bool(value)
    if kind in (IonType.STRING, IonType.INT, IonType.FLOAT, IonType.DECIMAL):
        return value
    raise Unfit(f"has the Ion type {kind.name.lower()}")


def _moment(field: Field, value: Timestamp) -> date:
    """Convert an Ion timestamp to a datetime, or midnight to a date for a DATE field.

    As in Ion, a time without an offset is in UTC. Raises Unfit.
    """
    fraction = getattr(value, "fractional_seconds", None)
    if fraction is not None and fraction != Decimal(value.microsecond).scaleb(-6):
        raise Unfit("is finer than a microsecond: round it first")
    found = datetime.combine(value.date(), value.time(), value.tzinfo or UTC)
    return found.date() if field.type == "DATE" and found.time() == time() else found


def _value(field: Field, value: IonValue, convert: _Convert, path: str) -> IonValue:
    if value is None or isinstance(value, IonPyNull):
        return value
    if type_of(value) in _CONTAINERS.get(field.type, ()):
        if field.type == "OBJECT":
            return _struct(field.fields, value, convert, path)
        if field.items is None:
            return value
        found = [_value(field.items, each, convert, f"{path}[{place}]") for place, each in enumerate(value)]
        if all(new is old for new, old in zip(found, value, strict=True)):
            return value
        is_plain = type_of(value) is IonType.LIST and not getattr(value, "ion_annotations", ())
        return found if is_plain else _irregular(value, convert, path)
    if field.type in _CONTAINERS:
        return value  # The table's check names it.
    try:
        return convert(field, value)
    except Unfit as error:
        fact = f"field {path} is declared {type_text(field)}, and its value {error}"
        raise ConstraintViolated(path, "type", fact) from None


def _struct(fields: Sequence[Field], value: IonValue, convert: _Convert, path: str) -> IonValue:
    changed = {}
    for field in fields:
        old = value.get(field.name)
        new = _value(field, old, convert, f"{path}.{quoted(field.name)}" if path else quoted(field.name))
        if new is not old:
            changed[field.name] = new
    if not changed:
        return value
    members = dict(value.items())
    is_plain = len(members) == len(value) and None not in members and (path or ION not in members)
    annotations = getattr(value, "ion_annotations", ())
    if annotations or not is_plain:
        return _irregular(value, convert, path)
    found = IonPyDict()
    for name, member in (members | changed).items():
        found[name] = member
    return found


def _irregular(value: IonValue, convert: _Convert, path: str) -> IonValue:
    """Handle a container that is not a plain struct or list: read it unchanged, or refuse the write.

    Such a container is kept as one Ion text in the `$ion` field, so its values cannot be converted singly.
    """
    if convert is _read:
        return value
    what = f"field {path}" if path else "the document"
    fact = (
        f"{what} has declared values that need converting, so it must be a plain struct or list: without "
        f"annotations, repeated names and a field {ION}"
    )
    raise ConstraintViolated(path, "type", fact)
