"""A model of declarations. It takes their forms from `stele.rules`, and none of its decisions."""

from __future__ import annotations

import json
import operator
from collections.abc import Sequence
from datetime import UTC, datetime
from fractions import Fraction
from functools import lru_cache
from typing import Any

from chaos.simulation.state import Ledger
from stele.rules.declaration import Condition, Declaration, Field
from storage.commands import Operation

_COMPARISONS = {">=": operator.ge, "<": operator.lt}
_TYPES_BY_VALUE = ("DECIMAL", "TIMESTAMP")
_VALUES_CACHED = 4_096


def fits(declaration: Declaration | None, payload: bytes, *, is_new: bool = True) -> bool:
    """Whether a document obeys a declaration. Only a new one needs the stored form."""
    if declaration is None:
        return True
    document, values = json.loads(payload), dict[str, Any]()
    for name in document.keys() - {each.name for each in declaration.fields}:
        if declaration.closed or any(name.lower() == each.name for each in declaration.fields):
            return False
    for field in declaration.fields:
        written = document.get(field.name)
        values[field.name] = value = None if written is None else _value(field, written)
        if value is None and (field.not_null or written is not None):
            return False
        if is_new and value is not None and written != stored(field, value):
            return False
    return all(_evaluated(each.condition, values) is not False for each in declaration.checks)


def declared_refusal(ledger: Ledger, operations: Sequence[Operation]) -> str:
    """Why a declaration or a write-once table forbids the operations; empty if none does."""
    for at, operation in enumerate(operations):
        table = ledger.tables[operation.table]
        is_used = operation.key in table.documents or any(
            (each.table, each.key) == (operation.table, operation.key) for each in operations[:at]
        )
        if table.write_once_seq is not None and (is_used or operation.op == "delete"):
            return "write-once"
        if operation.op == "put" and not fits(table.declaration, operation.payload):
            return "constraint-violation"
    return ""


def stored(field: Field, value: Any) -> Any:
    """The stored form of an integer, a Fraction or a datetime."""
    if field.type == "DECIMAL":
        whole, decimals = divmod(int(abs(value) * 10**field.scale), 10**field.scale)
        return f"{'-' if value < 0 else ''}{whole}.{decimals:0{field.scale}}"
    return f"{value.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}Z" if field.type == "TIMESTAMP" else value


def in_stored_form(declaration: Declaration | None, document: dict[str, Any]) -> dict[str, Any] | None:
    """A document with its declared fields in their stored form; None if one has a wrong type."""
    found = dict(document)
    for field in () if declaration is None else declaration.fields:
        if found.get(field.name) is not None:
            value = _value(field, found[field.name])
            if value is None:
                return None
            found[field.name] = stored(field, value)
    return found


def key_type(declaration: Declaration | None, name: str) -> str:
    """The type by whose values an index orders a field; empty if it takes them as they are written."""
    fields = () if declaration is None else declaration.fields
    return next((each.type for each in fields if each.name == name and each.type in _TYPES_BY_VALUE), "")


def indexed(declaration: Declaration | None, name: str, payload: bytes) -> Any:
    """The value that an index has of a document; None if it is null or missing."""
    return _indexed(key_type(declaration, name), name, payload)


@lru_cache(_VALUES_CACHED)
def _indexed(kind: str, name: str, payload: bytes) -> Any:
    written = {each.lower(): value for each, value in json.loads(payload).items()}.get(name)
    if written is None or not kind:
        return written
    return Fraction(str(written)) if kind == "DECIMAL" else datetime.fromisoformat(written)


def _value(field: Field, written: Any) -> Any:
    """What a JSON value stands for in a field; None if its type has no such value."""
    if field.type == "INT":
        return written if type(written) is int else None
    if field.type not in _TYPES_BY_VALUE:
        raise NotImplementedError(f"the model has no type {field.type}")
    try:
        value = Fraction(str(written)) if field.type == "DECIMAL" else datetime.fromisoformat(str(written))
    except ValueError:
        return None
    if isinstance(value, datetime):
        return value if value.tzinfo else None
    units = value * 10**field.scale
    return value if units.denominator == 1 and abs(units) < 10**field.precision else None


def _evaluated(condition: Condition, values: dict[str, Any]) -> Any:
    """The value of a condition; None if it is unknown."""
    operands = [_evaluated(each, values) for each in condition.operands]
    match condition.op:
        case "field":
            return values[condition.path[0]]
        case "number":
            return Fraction(condition.value)
        case "and":
            return False if False in operands else None if None in operands else True
        case _:
            return None if None in operands else _COMPARISONS[condition.op](*operands)
