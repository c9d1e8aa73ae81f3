"""The rows of information_schema.columns: the declared fields of tables, as the SQL standard shows them."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.json import encode

from node.query.pages import ByKey, Page, Scan
from stele.rules.declaration import Field
from storage.view import TableInfo

_DATA_TYPES = {
    "STRING": "text",
    "INT": "bigint",
    "FLOAT": "double precision",
    "DECIMAL": "numeric",
    "BOOL": "boolean",
    "DATE": "date",
    "TIMESTAMP": "timestamp with time zone",
    "ARRAY": "ARRAY",
    "OBJECT": "jsonb",
}
_NUMERIC = {"INT": (64, 2, 0), "FLOAT": (53, 2, None)}
"""Maps a numeric column type to its (precision, radix of the precision, scale)."""


def columns_page(ledger: str, tables: Iterable[TableInfo], wanted: ByKey | Scan) -> Page:
    """A page of the columns of `tables`, which are sorted by name. Keys sort by table and position."""
    rows: list[tuple[str, bytes]] = []
    for table in tables:
        if len(rows) >= wanted.rows:
            return Page(rows, rows[-1][0])
        if table.state != "active" or table.declaration is None:
            continue
        for position, field in enumerate(table.declaration.fields, 1):
            key = f"{table.name} {position:05}"
            if key > wanted.after and (isinstance(wanted, Scan) or wanted.key == key):
                rows.append((key, encode(_column(ledger, table.name, position, field))))
    return Page(rows, None)


def _column(ledger: str, table: str, position: int, field: Field) -> dict[str, object]:
    of_decimal = field.precision, 10, field.scale
    precision, radix, scale = of_decimal if field.type == "DECIMAL" else _NUMERIC.get(field.type, (None,) * 3)
    return {
        "table_catalog": ledger,
        "table_schema": "public",
        "table_name": table,
        "column_name": field.name,
        "ordinal_position": position,
        "column_default": None,
        "is_nullable": "NO" if field.not_null else "YES",
        "data_type": _DATA_TYPES[field.type],
        "character_maximum_length": None,
        "numeric_precision": precision,
        "numeric_precision_radix": radix,
        "numeric_scale": scale,
        "datetime_precision": {"DATE": 0, "TIMESTAMP": 6}.get(field.type),
    }
