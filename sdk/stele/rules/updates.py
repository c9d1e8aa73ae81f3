"""Evaluate an update of one document: add to fields, set them, and remove them.

Every replica evaluates it, so the result must be the same in every release. Nothing is rounded.
"""

from __future__ import annotations

import re
from collections.abc import Sequence, Set
from decimal import MAX_EMAX, MIN_EMIN, Context, Decimal, Inexact, InvalidOperation
from operator import itemgetter
from typing import Any

import msgspec

from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError
from stele.format.limits import DOCUMENT_SIZE_BYTES_MAX, INTEGER_MAX
from stele.rules.declaration import ION, PRECISION_MAX, Declaration, Field, quoted
from stele.rules.documents import Document, rules_of
from stele.rules.errors import ConstraintViolated
from stele.rules.initial_values import STORE_INITIAL, initial_values
from stele.rules.sql import Sql
from stele.rules.values import kind_of, number_in

Path = tuple[str, ...]
"""The path to a nested field as case-sensitive field names, such as `("address", "city")`."""

FIELDS_MAX = 100
"""The most fields that one update may name."""

_EXACT = Context(prec=400, Emin=MIN_EMIN, Emax=MAX_EMAX, capitals=1, traps=[Inexact, InvalidOperation])
_is_ion_decimal = re.compile(r"-?[0-9]{1,200}\.[0-9]{0,200}").fullmatch
_path_of = itemgetter(0)
_decode = msgspec.json.Decoder(Document).decode


class Change(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """What an update does. An amount to add is a number, or the text of one."""

    add: tuple[tuple[Path, Any], ...] = ()
    set: tuple[tuple[Path, Any], ...] = ()
    remove: tuple[Path, ...] = ()


decode_change = msgspec.json.Decoder(Change).decode


def fault_of(change: Change) -> str | None:
    """The reason why a change is invalid for every document, or None."""
    paths = [*map(_path_of, change.add + change.set), *change.remove]
    if not 0 < len(paths) <= FIELDS_MAX:
        return f"an update names 1 to {FIELDS_MAX} fields"
    paths.sort()
    previous: Path = ()
    for path in paths:
        if not path or path[0] == ION:
            return f"an update cannot change the whole document, or its member {ION}"
        if previous and path[: len(previous)] == previous:
            return f"field {_shown(previous)} is named twice, also by its parts"
        previous = path
    for path, amount in change.add:
        if number_in(amount) is None:
            return f"the amount for field {_shown(path)} is neither a number nor the text of one"
    return None


def updated(declaration: Declaration | None, payload: bytes, change: Change, sql: Sql | None = None) -> bytes:
    """Apply remove, set and add operations to a JSON document, and return the JSON to store.

    The caller must validate `change` first (`fault_of`), and check the result against the declaration.
    Raises ConstraintViolated.
    """
    document = _decode(payload)
    if sql is not None:
        _check_stored(initial_values(sql).keys() - document.keys(), change)
    for path in change.remove:
        if (holder := _holder(document, path, "remove")) is not None:
            _ion_entries(document, path, "remove").pop(path[-1], None)
            holder.pop(path[-1], None)
    for path, value in change.set:
        if (holder := _holder(document, path, "set")) is not None:
            _ion_entries(document, path, "set").pop(path[-1], None)
            holder[path[-1]] = value
    rules = None if declaration is None else rules_of(declaration)
    for path, amount in change.add:
        field = None if rules is None else rules.fields_by_path.get(path)
        _add(document, path, number_in(amount) or Decimal(0), field)
    if rules is not None:
        document = rules.stored(document)
    try:
        found = canonicalize(document)
    except CanonicalError as error:  # Its message may quote a value.
        raise ConstraintViolated("", "set", f"the result cannot be stored ({error.code})") from None
    if len(found) > DOCUMENT_SIZE_BYTES_MAX:
        raise ConstraintViolated("", "set", f"the result has more than {DOCUMENT_SIZE_BYTES_MAX} bytes")
    return found


def _check_stored(unstored: Set[str], change: Change) -> None:
    """Refuse to add to an initial value, or to change a part of it, because the document lacks it."""
    used = [(path, "add") for path, _ in change.add]
    used += [(path, "set") for path, _ in change.set if path[1:]]
    used += [(path, "remove") for path in change.remove if path[1:]]
    for path, rule in used:
        if path[0] in unstored:
            raise _violation(path[:1], rule, f"has only its initial value: {STORE_INITIAL}")


def _holder(document: Document, path: Path, rule: str) -> Document | None:
    """The object that contains the last field of `path`, or None. Only "set" creates missing objects."""
    holder = document
    for depth, name in enumerate(path[:-1], start=1):
        if holder.get(name) is None:
            if rule != "set":
                return None
            holder[name] = {}
        if type(holder[name]) is not dict:
            raise _violation(path[:depth], rule, f"is {kind_of(holder[name])}, and has no fields")
        holder = holder[name]
    return holder


def _ion_entries(document: Document, path: Path, rule: str) -> Document:
    """The Ion type annotations (in `$ion`) of the object that contains `path`; a new empty dict if none."""
    entries = document.get(ION)
    for name in path[:-1]:
        entries = entries.get(name) if type(entries) is dict else entries
    if type(entries) is str:
        raise _violation(path, rule, "is in an Ion value that changes only as a whole: use a statement")
    return entries if type(entries) is dict else {}


def _add(document: Document, path: Path, amount: Decimal, field: Field | None) -> None:
    holder, name = document if len(path) == 1 else _holder(document, path, "add") or {}, path[-1]
    value = holder.get(name)
    if value is None:
        raise _violation(path, "add", "is missing or null: set it first")
    entry = _ion_entries(document, path, "add").get(name) if ION in document else None
    is_decimal = field is not None and field.type == "DECIMAL"
    before = number_in(value)
    if field is None and ION in document and before is not None:
        before, is_decimal = _ion_number(before, value, entry, path)
    if before is None or (type(value) is str and not is_decimal):
        advice = "" if before is None else ": declare it as DECIMAL"
        raise _violation(path, "add", f"is {kind_of(value)}{advice}")
    try:
        total = _EXACT.add(before, amount)
    except ArithmeticError:
        raise _violation(path, "add", f"would have more than {_EXACT.prec} digits") from None
    if field is not None:
        # The plain digits of a sum are mostly its stored form, and then need no conversion.
        text = _EXACT.to_sci_string(total)
        holder[name] = text if is_decimal and len(text) <= PRECISION_MAX and "E" not in text else total
    elif is_decimal:
        _store_ion_number(document, holder, path, total, is_whole=entry == "int")
    elif (number := _json_number(total)) is not None:
        holder[name] = number
    else:
        raise _violation(path, "add", "would have more digits than a float: declare it as DECIMAL")


def _ion_number(number: Decimal, value: Any, entry: Any, path: Path) -> tuple[Decimal, bool]:
    """Apply the Ion type annotation `entry`, which a QLDB driver may have stored, to a number.

    Returns the number with its original decimal places, and whether a sum must be stored as an Ion number.
    """
    if entry is None:
        return number, type(value) is float
    if entry in ("decimal", "int"):
        return number, type(value) is str
    if type(entry) is not str or not _is_ion_decimal(entry):
        raise _violation(path, "add", "is neither an integer nor a plain decimal in Ion: use a statement")
    is_current = Decimal(entry) == number  # An entry counts only while it matches the value.
    return (Decimal(entry), True) if is_current else (number, type(value) is float)


def _store_ion_number(
    document: Document, holder: Document, path: Path, total: Decimal, *, is_whole: bool
) -> None:
    if not -_EXACT.prec < total.adjusted() < _EXACT.prec:
        raise _violation(path, "add", f"would have more than {_EXACT.prec} digits")
    entries = document
    for name in (ION, *path[:-1]):
        if type(entries.get(name)) is not dict:
            entries[name] = {}
        entries = entries[name]
    text, number = f"{total:f}", _json_number(total)
    kind = "int" if is_whole and "." not in text else "decimal"
    text = text if "." in text or kind == "int" else f"{text}."
    holder[path[-1]], entries[path[-1]] = (text, kind) if number is None else (number, text)


def _json_number(number: Decimal) -> int | float | None:
    if number.copy_abs() > INTEGER_MAX:
        return None
    if number == int(number):
        return int(number)
    return float(number) if Decimal(repr(float(number))) == number else None


def _shown(path: Sequence[str]) -> str:
    return ".".join(map(quoted, path))


def _violation(path: Path, rule: str, fact: str) -> ConstraintViolated:
    return ConstraintViolated(_shown(path), rule, f"field {_shown(path)} {fact}")
