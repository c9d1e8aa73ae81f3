"""What the verifying commands show and save of a query's receipt."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from typing import Any

from msgspec import Raw, to_builtins

from stele.cli.process.exits import complain
from stele.cli.terminal.output import escaped
from stele.common.cells import cell_text, csv_line
from stele.common.errors import InputError
from stele.format.wording import plural
from stele.rules.value_types import with_types
from stele.verify.answer import OpenedAnswer, TableRead, open_answer
from stele.verify.former_keys import former_keys_item
from stele.verify.policy import TrustPolicy

ROWS_SHOWN_MAX = 20
ROWS_SHOWN_LENGTH_MAX = 4_000
ROWS_IN_JSON_MAX = 10_000
"""JSON output lists all rows up to this count. Query receipts from older releases never have more rows."""

_VALUE_COLUMN = "_1"
"""The column name for result rows that are bare values instead of objects, as in `stele query`."""


@dataclass(frozen=True)
class _Rows:
    """Iterates over a query receipt's verified rows, with unrounded numbers and fields in column order."""

    answer: OpenedAnswer

    def __len__(self) -> int:
        return len(self.answer.text)

    def __iter__(self) -> Iterator[Any]:
        text, columns = self.answer.text, self.answer.head.receipt.columns
        places = {name: place for place, name in enumerate(columns)}
        for place, stored in enumerate(text.rows()):
            row = with_types(stored, text.types_at(place), _with_digits)
            if type(row) is dict:
                row = {name: row[name] for name in sorted(row, key=lambda name: places.get(name, 0))}
            yield row


def _with_digits(kind: str, value: Any) -> Any:
    return Raw(value.encode()) if kind == "number" and type(value) is str else value


def cosigned_item(text: bytes, policy: TrustPolicy) -> dict[str, Any]:
    """Verify a cosigned answer, and return what it proves, for `finish_rows`. Raises VerificationError."""
    answer = open_answer(text, policy)
    head, receipt = answer.head, answer.head.receipt
    for warning in receipt.warnings:
        complain(f"warning: {escaped(warning)}")
    if head.caveat and not head.tables:
        complain(f"warning: {head.caveat}")
    is_later = receipt.as_of is not None and receipt.as_of > receipt.sealed_at
    optional: dict[str, object] = {"types": receipt.types, "strict": receipt.strict, "as_of": receipt.as_of}
    optional |= {"proved_until": is_later and receipt.sealed_at, "parameter_types": receipt.parameter_types}
    optional |= {"time_zone": receipt.time_zone, "interval_style": receipt.interval_style}
    optional |= {"columns": receipt.column_types and receipt.columns}  # Such rows are arrays.
    return {
        "result": "verified",
        "kind": receipt.kind,
        "proof": f"cosigned by {len(head.signers)} of {plural(head.replicas, 'replica')}",
        "ledger": receipt.ledger,
        "ledger_id": receipt.ledger_id,
        "dialect": receipt.dialect,
        "statement": receipt.statement,
        "parameters": receipt.parameters,
        **{name: value for name, value in optional.items() if value},
        "tables": head.tables,
        **({"caveat": head.caveat} if head.caveat else {}),
        "rows": _Rows(answer),
        **({"warnings": [*receipt.warnings]} if receipt.warnings else {}),
        "erased": receipt.erased,
        "seq": receipt.read_seq,
        "at": receipt.at,
        "sealed_at": receipt.sealed_at,
        "checkpoint_size": head.checkpoint.size,
        "signed_by": ", ".join(head.signers),
        **former_keys_item(head.keys_replaced_at),
    }


def finish_rows(item: dict[str, Any], csv_path: str | None, *, is_json: bool) -> dict[str, Any]:
    """Prepare a verified receipt's fields for printing; save its rows to `csv_path`, if given.

    A long result is shortened to `first_rows`. Raises InputError.
    """
    if "rows" not in item:
        if csv_path is not None:
            raise InputError(f"--csv is for the receipt of a query, and this one is of kind {item['kind']}")
        return item
    rows = item["rows"]
    shown: dict[str, Any] = {}
    for name, value in item.items():
        if name == "rows":
            shown |= {"row_count": len(rows), **_shown_rows(rows, is_json=is_json)}
        elif name == "tables":
            shown[name] = to_builtins(value) if is_json else _tables_text(value)
        else:
            shown[name] = value
    if csv_path is not None:
        _save_csv(csv_path, rows)
        return shown | {"csv": csv_path}
    return shown if "rows" in shown else shown | {"csv": "not saved: --csv FILE saves all rows"}


def _tables_text(tables: Sequence[TableRead] | None) -> str:
    if tables is None:
        return "the receipt does not record its tables"
    return "; ".join(map(str, tables)) or "none"


def _shown_rows(rows: _Rows | list[Any], *, is_json: bool) -> dict[str, list[Any]]:
    if is_json and (isinstance(rows, list) or len(rows) <= ROWS_IN_JSON_MAX):
        return {"rows": [*rows]}
    first, length = [], 0
    for row in islice(rows, ROWS_SHOWN_MAX):
        length += len(cell_text(row))
        if length > ROWS_SHOWN_LENGTH_MAX:
            break
        first.append(row)
    return {"rows" if len(first) == len(rows) else "first_rows": first}


def _save_csv(path: str, rows: _Rows | list[Any]) -> None:
    from stele.common.outputs import output_file  # It loads the encryption, which verifying does not need.

    if path == "-":
        raise InputError("--csv needs a file, because standard output has the verdict")
    with output_file(path, "other") as out:
        for cells in _cells(rows):
            out.write(csv_line(cells).encode())


def _cells(rows: _Rows | list[Any]) -> Iterator[Sequence[Any]]:
    """Yield the column names, and then the values of each row."""
    items = (row if isinstance(row, dict) else {_VALUE_COLUMN: row} for row in rows)
    if isinstance(rows, list):
        names = [name for row in rows for name in (row if isinstance(row, dict) else [_VALUE_COLUMN])]
    else:
        names = rows.answer.head.receipt.columns
        if rows.answer.head.receipt.dialect == "postgres":
            return chain([names], rows)
        names = names if rows.answer.text.has_only_objects else [*names, _VALUE_COLUMN]
    columns = [*dict.fromkeys(names)]
    return chain([columns], ([item.get(name) for name in columns] for item in items))
