"""Serial and identity columns: their settings, and the numbers of new rows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Literal, NamedTuple, cast

from stele.query.execute.run import RunContext
from stele.query.postgres.sqlstates import Failed
from stele.query.values.model import Value
from stele.rules.declaration import Declaration, Field

Kind = Literal["serial", "always", "default"]

MAXIMA = {"int2": 2**15 - 1, "int4": 2**31 - 1, "int8": 2**63 - 1}

_DEFAULT = "nextval()"
"""Nodes that do not know the note fail at this default, instead of storing null."""

_ROWS_AT_ONCE = 1_000


class Identity(NamedTuple):
    """How a column gets its numbers. It is a note of the field."""

    kind: Kind
    start: int
    step: int
    least: int
    most: int


def identity_of(field: Field) -> Identity | None:
    if not (note := field.note("identity")):
        return None
    kind, *numbers = note.split()
    return Identity(cast("Kind", kind), *map(int, numbers))


def with_identity(field: Field, identity: Identity | None) -> Field:
    """The column with these settings in place of its default."""
    if identity is None:
        return field.with_note("identity").with_default("")
    return field.with_note("identity", " ".join(map(str, identity))).with_default(_DEFAULT)


def has_identity(declaration: Declaration | None) -> bool:
    return declaration is not None and any(map(identity_of, declaration.fields))


def sequence_name(table: str, column: str) -> str:
    return f"{table}_{column}_seq"


def next_numbers(table: str, column: str, count: int, context: RunContext) -> Sequence[int]:
    """Take numbers from a column's counter. Raises Failed."""
    found = context.numbers(table, column, count)
    if len(found) < count:
        raise Failed("2200H", f'nextval: reached maximum value of sequence "{sequence_name(table, column)}"')
    return found


def numbered(
    table: str, columns: Sequence[str], rows: Iterable[Value], context: RunContext
) -> Iterator[Value]:
    """Fill in the numbers of new rows, and take no more than they need. Raises Failed.

    After its values, each row has a text with the places of the columns that need a number.
    """
    rest = iter(rows)
    while some := [[*each] for each in islice(rest, _ROWS_AT_ONCE)]:
        lacking: dict[int, list[Value]] = {}
        for row in some:
            for place in row.pop().split():
                lacking.setdefault(int(place), []).append(row)
        for place, those in lacking.items():
            numbers = next_numbers(table, columns[place], len(those), context)
            for row, number in zip(those, numbers, strict=True):
                row[place] = number
        yield from some
