"""Keep the digits of numbers that are too long for canonical JSON, if their field is a declared DECIMAL."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from stele.format.canonical import LongNumber, canonicalize, read_digits
from stele.rules.conversion import with_long_numbers
from stele.rules.declaration import Declaration


class Declared(msgspec.Struct, frozen=True):
    """The declarations of the tables that a request body writes to, by table name.

    With `is_document`, the body is one document of `table`. Otherwise it holds one or more write operations,
    whose documents are in `data` and whose default table is `table`.
    """

    declarations: Mapping[str, Declaration]
    table: str
    is_document: bool


class _Operation(msgspec.Struct):
    table: str = ""


class _Transaction(_Operation):
    operations: list[_Operation] = []


class _Body(_Transaction):
    transactions: list[_Transaction] = []
    wanted: _Operation | None = None


def tables_named(body: bytes, table: str) -> set[str]:
    """The names of the tables that a request body writes to; empty if it is malformed.

    The body is a transaction, a line of a bulk load or a request for approvals. `table` is the default table.
    """
    try:
        found = msgspec.json.decode(body, type=_Body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return set()
    operations = [each for part in (found, *found.transactions) for each in part.operations]
    return {each.table or table for each in (found, found.wanted, *operations) if each is not None}


def operations_in(body: dict[str, Any]) -> list[dict[str, Any]]:
    """The operations of a transaction or a batch, as far as they are objects."""
    found = _objects(body.get("operations"))
    for part in _objects(body.get("transactions")):
        found += _objects(part.get("operations"))
    return found


def _objects(listed: object) -> list[dict[str, Any]]:
    return [each for each in listed if isinstance(each, dict)] if isinstance(listed, list) else []


def converted_body(body: bytes, declared: Declared) -> bytes:
    """Canonicalize a body, keeping all digits of numbers in declared DECIMAL fields.

    The body must have passed `tables_named`. Raises CanonicalError.
    """
    value: Any = read_digits(body)
    if declared.is_document:
        return canonicalize(with_long_numbers(declared.declarations[declared.table], value))
    for each in (value, value.get("wanted"), *operations_in(value)) if isinstance(value, dict) else ():
        if not isinstance(each, dict) or "signed" in each:
            continue
        declaration = declared.declarations.get(each.get("table", declared.table))
        if declaration is None:
            continue
        for member in each.keys() & {"data", "set"}:
            each[member] = with_long_numbers(declaration, each[member])
        if isinstance(amounts := each.get("add"), dict):
            each["add"] = {name: _as_text(amount) for name, amount in amounts.items()}
    return canonicalize(value)


def _as_text(amount: object) -> object:
    return str(amount) if isinstance(amount, LongNumber) or type(amount) is int else amount
