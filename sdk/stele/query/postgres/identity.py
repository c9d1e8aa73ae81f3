"""Serial and identity columns: their settings, and the numbers of new rows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from stele.query.execute.counter_use import ANY_COUNTER, CounterUse, counter_name
from stele.query.execute.run import RunContext
from stele.query.postgres.sqlstates import INVALID_ARGUMENT, NOT_SUPPORTED, Failed, Invalid
from stele.query.values.model import Value
from stele.rules.declaration import Field
from stele.rules.field_notes import Identity
from stele.rules.sql import Sql

MAXIMA = {"int2": 2**15 - 1, "int4": 2**31 - 1, "int8": 2**63 - 1}

WIDENING = (
    "for more numbers, use ALTER COLUMN with TYPE bigint, and for a serial column also ALTER SEQUENCE with "
    "AS bigint"
)

_DEFAULT = "nextval()"
"""An identity column's stored default. Nodes without identity support fail on it instead of storing null."""

_ROWS_AT_ONCE = 1_000


def with_identity(field: Field, identity: Identity | None) -> Field:
    """A copy of the column whose default is the sequence `identity`. None removes sequence and default."""
    if identity is None:
        return field.with_note("identity").with_default("")
    return field.with_note("identity", identity.note).with_default(_DEFAULT)


def counting_in(identity: Identity, type_name: str, at: int) -> Identity:
    """Give a sequence another integer type. A maximum that was a type's own follows. Raises Invalid."""
    if (limit := MAXIMA.get(type_name)) is None:
        raise Invalid(INVALID_ARGUMENT, "a sequence must have the type smallint, integer or bigint", at)
    most = limit if identity.most in MAXIMA.values() else identity.most
    if not -limit - 1 <= identity.least <= identity.start <= most <= limit:
        raise Invalid(INVALID_ARGUMENT, "the numbers of the sequence do not fit its new type", at)
    return identity._replace(most=most)


def sequence_name(table: str, column: str, sql: Sql | None = None) -> str:
    """The name of a column's sequence, from the table's stored names and properties."""
    return (sql and sql.column(column).sequence) or f"{table}_{column}_seq"


def next_numbers(table: str, column: str, count: int, context: RunContext) -> Sequence[int]:
    """Take numbers from a column's counter. Raises Failed."""
    found = context.numbers(table, column, count)
    if len(found) < count:
        message = f'nextval: reached maximum value of sequence "{sequence_name(table, column)}"'
        raise Failed("2200H", f"{message}; {WIDENING}")
    use = context.counted
    use.last = counter_name(table, column)
    use.current[use.last] = str(found[-1])
    return found


def check_asked_apart(use: CounterUse) -> None:
    """Raise Failed if currval or lastval would depend on the numbers of the statement's own new rows.

    `numbered` fills in those numbers after the other values of many rows are evaluated.
    """
    if use.asked & use.of_defaults:
        raise Failed(
            NOT_SUPPORTED,
            "currval and lastval cannot be used in an INSERT that takes a default from their sequence: use "
            "RETURNING, or currval of another table's sequence, or give the column its value with nextval",
        )


def numbered(
    table: str, columns: Sequence[str], rows: Iterable[Value], context: RunContext
) -> Iterator[Value]:
    """Fill in serial and identity columns of new rows, allocating only the numbers needed. Raises Failed.

    Each input row ends with a string of the column positions that need a number, such as "0 3".
    """
    rest = iter(rows)
    while some := [[*each] for each in islice(rest, _ROWS_AT_ONCE)]:
        lacking: dict[int, list[Value]] = {}
        for row in some:
            for place in row.pop().split():
                lacking.setdefault(int(place), []).append(row)
        for place, those in lacking.items():
            context.counted.of_defaults |= {ANY_COUNTER, counter_name(table, columns[place])}
            check_asked_apart(context.counted)
            numbers = next_numbers(table, columns[place], len(those), context)
            for row, number in zip(those, numbers, strict=True):
                row[place] = number
        yield from some
