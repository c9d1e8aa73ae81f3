"""Keep the digits of numbers that are too long for canonical JSON, if their field is a declared DECIMAL."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from stele.format.canonical import canonicalize, read_digits
from stele.rules.conversion import with_long_numbers
from stele.rules.declaration import Declaration


class Declared(msgspec.Struct, frozen=True):
    """The declarations for the documents in a body.

    A body is a document of `table`, or else it has operations, or is one. These have `data`, and may name
    another table.
    """

    declarations: Mapping[str, Declaration]
    table: str
    is_document: bool


class _Operation(msgspec.Struct):
    table: str = ""


class _Body(_Operation):
    operations: list[_Operation] = []
    wanted: _Operation | None = None


def tables_named(body: bytes, table: str) -> set[str]:
    """The tables of a transaction, a line of a bulk load or a request for approvals; none if it is malformed.

    `table` is that of operations which name none.
    """
    try:
        found = msgspec.json.decode(body, type=_Body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return set()
    return {each.table or table for each in (found, found.wanted, *found.operations) if each is not None}


def converted_body(body: bytes, declared: Declared) -> bytes:
    """A body that has passed `tables_named`, with documents in their stored form. Raises CanonicalError."""
    value: Any = read_digits(body)
    if declared.is_document:
        return canonicalize(with_long_numbers(declared.declarations[declared.table], value))
    for each in (value, value.get("wanted"), *value.get("operations", ())) if isinstance(value, dict) else ():
        if isinstance(each, dict) and "data" in each and "signed" not in each:
            declaration = declared.declarations.get(each.get("table", declared.table))
            if declaration is not None:
                each["data"] = with_long_numbers(declaration, each["data"])
    return canonicalize(value)
