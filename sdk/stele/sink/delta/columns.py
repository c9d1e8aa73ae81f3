"""The columns of a copied table: the sink's own, and one for each declared field."""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator
from itertools import accumulate, chain
from typing import Any

import msgspec
import pyarrow as pa
from msgspec.structs import replace

from stele.client.results.arrow_types import arrow_type
from stele.rules.declaration import Field
from stele.rules.values import Unfit, is_stored, stored_value

CURRENT = pa.schema(
    {
        "_key": pa.string(),
        "_seq": pa.int64(),
        "_tx": pa.string(),
        "_version": pa.int64(),
        "_at": pa.timestamp("us", tz="UTC"),
        "_principal": pa.string(),
        "_data": pa.string(),
    }
)
REVISIONS = pa.schema(
    [
        *CURRENT,
        ("_op", pa.string()),
        ("_erased", pa.int64()),
        ("_context", pa.string()),
        ("_context_erased", pa.int64()),
    ]
)
PARTS = {"revisions": REVISIONS, "current": CURRENT}
"""The two Delta tables for each table of a ledger."""

INDEXED = ("_key", "_seq", "_tx")
"""The leading columns, for which the Delta log keeps minimum and maximum values.

Other columns have no statistics, because an erasure cannot remove values from the log.
"""

_FIELDS_KEY = b"stele.fields"
_DECODED_SIZE_BYTES = 512 << 10
"""How many bytes of JSON to decode at a time. Decoded objects take far more memory than their text."""

_ROWS_MAX = 4_096
_FORBIDDEN = re.compile(r"[\x00-\x20,;{}()=]")


class Column(Field, frozen=True, omit_defaults=True):
    """A declared top-level field, with the JSON of its initial value if it has one."""

    initial: str = ""


def schema_of(own: pa.Schema, fields: tuple[Column, ...]) -> pa.Schema:
    """A Delta table's schema: the sink's `own` columns, and a typed column for each declared field.

    Its metadata records `fields`, from which the typed columns can be computed again.
    """
    key, *others = own
    typed = [(each.name, arrow_type(each)) for each in _renamed(fields, REVISIONS.names)]
    return pa.schema(
        [key.with_metadata({_FIELDS_KEY: b64encode(msgspec.json.encode(fields))}), *others, *typed]
    )


def fields_of(schema: pa.Schema) -> tuple[Column, ...]:
    """Read the ledger table's declared fields from the metadata of an Arrow schema; () if absent."""
    recorded = (schema.field(0).metadata or {}).get(_FIELDS_KEY)
    return msgspec.json.decode(b64decode(recorded), type=tuple[Column, ...]) if recorded else ()


def _renamed(fields: tuple[Field, ...], reserved: Iterable[str] = ()) -> Iterator[Field]:
    """Give fields names that Delta Lake allows, and that differ in more than case."""
    taken, declared = set(reserved), {each.name.casefold() for each in fields}
    for field in fields:
        name = _FORBIDDEN.sub("_", field.name)
        while name.casefold() in taken or (name != field.name and name.casefold() in declared):
            name += "_"
        taken.add(name.casefold())
        items = None if field.items is None else next(_renamed((field.items,)))
        yield replace(field, name=name, fields=tuple(_renamed(field.fields)), items=items)


def with_typed_columns(rows: pa.Table, schema: pa.Schema) -> Iterator[pa.Table]:
    """Yield `rows` in batches, adding a column per declared field from the JSON in the `_data` column.

    A missing value becomes the column's initial value, if any. A value of another type becomes null.
    """
    fields = fields_of(schema)
    own_count = len(schema) - len(fields)
    initials = {each.name: msgspec.json.decode(each.initial) for each in fields if each.initial}
    for piece in pieces_of(rows.select(schema.names[:own_count])):
        texts = piece["_data"].to_pylist() if fields else []
        documents = [initials | msgspec.json.decode(each) if each else {} for each in texts]
        typed = _members(fields, schema.types[own_count:], documents)
        yield pa.table([*piece.columns, *typed], schema=schema)


def pieces_of(rows: pa.Table) -> Iterator[pa.Table]:
    """Split rows into pieces that are small enough to decode."""
    if len(rows) > _ROWS_MAX or (len(rows) > 1 and rows["_data"].nbytes > _DECODED_SIZE_BYTES):
        yield from pieces_of(rows[: len(rows) // 2])
        yield from pieces_of(rows[len(rows) // 2 :])
    elif len(rows):
        yield rows


def _members(fields: tuple[Field, ...], kinds: list[pa.DataType], objects: list[Any]) -> list[pa.Array]:
    return [
        _column(field, kind, [each.get(field.name) if type(each) is dict else None for each in objects])
        for field, kind in zip(fields, kinds, strict=True)
    ]


def _column(field: Field, kind: pa.DataType, values: list[Any]) -> pa.Array:
    if field.fields:
        members = _members(field.fields, [each.type for each in kind], values)
        return pa.StructArray.from_arrays(members, fields=list(kind), mask=_is_not(dict, values))
    if field.items is not None:
        lists = [each if type(each) is list else [] for each in values]
        items = _column(field.items, kind.value_type, list(chain.from_iterable(lists)))
        offsets = list(accumulate(map(len, lists), initial=0))
        return pa.ListArray.from_arrays(offsets, items, kind, mask=_is_not(list, values))
    if field.type in ("OBJECT", "ARRAY"):
        return pa.array([None if each is None else msgspec.json.encode(each) for each in values], kind)
    fits = is_stored(field)
    stored = [each if each is None or fits(each) else _converted(field, each) for each in values]
    if field.type in ("DECIMAL", "DATE", "TIMESTAMP"):
        return pa.array(stored, pa.string()).cast(kind)
    if field.type == "FLOAT":
        stored = [None if each is None else float(each) for each in stored]
    return pa.array(stored, kind)


def _is_not(kind: type, values: list[Any]) -> pa.Array:
    return pa.array([type(each) is not kind for each in values], pa.bool_())


def _converted(field: Field, value: Any) -> Any:
    """Convert a value that was written before its field was declared; None if it does not fit."""
    try:
        return stored_value(field, value)
    except Unfit:
        return None
