"""Compare the answers to generated queries with PostgreSQL's: `python -m tests.query.postgres_judge 1500`."""

import argparse
import asyncio
import json
import math
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time
from decimal import Decimal
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

import asyncpg

from bench.common import postgres
from stele.query.bind.result_columns import result_columns
from stele.query.plan.statement import plan
from stele.query.values.answers import types_of
from stele.query.values.decimals import DeclaredDecimal, digits_of
from stele.query.values.model import MISSING, as_time
from stele.query.values.timestamps import Timestamp
from tests.query.typed_expressions import IN_POSTGRES
from tests.query.typed_queries import statement
from tests.query.typed_tables import FIELDS, PYTHON_TYPES, Database

STATEMENTS_PER_DATABASE = 25
QUOTIENT_TOLERANCE = 1e-14
AMBIGUOUS_ORDER = "in another order than their numbers"
_PLAIN_TYPES = {"STRING": (str,), "INT": (int,), "FLOAT": (int, float), "BOOL": (bool,)}


class Disagreement(NamedTuple):
    seed: int
    statement: str
    problem: str
    details: str

    def __str__(self):
        return f"seed {self.seed}: {self.problem}\n  {self.statement}\n{self.details}"


@dataclass
class Verdict:
    """`left_out` counts the statements on which PostgreSQL failed, or Stele refused to sort numeric texts."""

    left_out: int = 0
    with_rows: int = 0
    disagreements: list = field(default_factory=list)

    def shortest(self, count=10, matching=""):
        found = [each for each in self.disagreements if matching in each.problem]
        found.sort(key=lambda each: len(each.statement))
        return "\n\n".join([*map(str, found[:count]), f"{len(found)} disagreements"])


def database_of(seed):
    return Database(Random(f"tables {seed // STATEMENTS_PER_DATABASE}"))


async def judge(seeds, written=()):
    """Start PostgreSQL, and compare one statement for each seed of a range, or all those `written`."""
    verdict = Verdict()
    with postgres.running("fsync=off", "jit=off", "timezone=UTC") as url:
        connection = await asyncpg.connect(url, statement_cache_size=0)
        try:
            for table, fields in FIELDS.items():
                columns = ", ".join(f"{name} {IN_POSTGRES.get(kind, kind)}" for name, kind in fields.items())
                await connection.execute(f"CREATE TABLE {table} ({columns})")
            for seed in seeds:
                if seed == seeds[0] or seed % STATEMENTS_PER_DATABASE == 0:
                    database = database_of(seed)
                    await _load(connection, database)
                for asked in [await _written(connection, each) for each in written] or [
                    statement(Random(seed))
                ]:
                    await _judge_one(connection, database, seed, asked, verdict)
        finally:
            await connection.close()
    return verdict


async def _load(connection, database):
    for table, documents in database.documents.items():
        await connection.execute(f"DELETE FROM {table}")  # noqa: S608
        await connection.execute(
            f"INSERT INTO {table} SELECT * FROM json_populate_recordset(NULL::{table}, $1)",  # noqa: S608
            json.dumps([*documents.values()]),
        )


async def _written(connection, text):
    columns = [each.name for each in (await connection.prepare(text)).get_attributes()]
    return SimpleNamespace(
        text=text,
        for_postgres=text,
        parameters=[],
        columns=columns,
        is_ordered=False,
        ends_with_quotient=False,
    )


async def _judge_one(connection, database, seed, asked, verdict):
    try:
        expected = [tuple(row) for row in await connection.fetch(asked.for_postgres)]
    except (asyncpg.DataError, asyncpg.CardinalityViolationError):
        verdict.left_out += 1
        return
    except asyncpg.PostgresError as error:
        raise AssertionError(f"seed {seed} gives invalid SQL: {error}\n{asked.for_postgres}") from error
    verdict.with_rows += bool(expected)
    for indexes in ({}, database.indexes):
        try:
            planned = plan(asked.text, FIELDS, indexes=indexes, declarations=database.declarations)
            rows = list(planned.rows(database.tables(indexes), asked.parameters))
            columns = result_columns(asked.text, database.declarations)
        except Exception as error:  # A crash is reported with its statement, too.
            if AMBIGUOUS_ORDER in str(error):
                verdict.left_out += 1
                return
            found, problem = "no answer", f"{type(error).__name__}: {error}"
        else:
            kinds = {name: each.kind for name, each in planned.row_type.fields.items()}
            found = [tuple(_plain(row.get(name), kinds.get(name)) for name in asked.columns) for row in rows]
            problem = _wrong_rows(asked, found, expected) or _wrong_type(asked, rows, columns)
        if problem:
            closed = [table for table, each in database.declarations.items() if each.closed]
            details = (
                f"  parameters: {asked.parameters}; closed: {closed}; indexes: {bool(indexes)}\n"
                f"  Stele:      {_shown(asked, found)}\n  PostgreSQL: {_shown(asked, expected)}"
            )
            verdict.disagreements.append(Disagreement(seed, asked.text, problem, details))
            return


def _plain(value, kind):
    value = as_time(value) if kind in ("DATE", "TIMESTAMP") else value
    if isinstance(value, Timestamp):
        text = value.in_json
        if len(text) == len("2026-01-31"):
            return PYTHON_TYPES["DATE"](text)
        return PYTHON_TYPES["TIMESTAMP"](text if value.offset_min is not None else f"{text}Z")
    return None if value is MISSING else value


def _key(value):
    """Numbers of all types compare by value. So do dates and times; others equal only those of their type."""
    if type(value) is date:
        value = datetime.combine(value, time(), UTC)
    if isinstance(value, int | float | Decimal) and not isinstance(value, bool):
        return "number", digits_of(value)
    return type(value).__name__, repr(value) if isinstance(value, dict | list | None) else value


def _in_order(asked, rows):
    return rows if asked.is_ordered else sorted(rows, key=lambda row: [*map(_key, row)])


def _shown(asked, rows):
    if isinstance(rows, str):
        return rows
    shown = (
        [repr(each) if type(each) is str else str(each) for each in row] for row in _in_order(asked, rows)
    )
    return " ".join(f"({', '.join(row)})" for row in shown) or "no rows"


def _wrong_rows(asked, found, expected):
    def is_same(one, other):
        *ours, (kind, last) = map(_key, one)
        *theirs, (their_kind, their_last) = map(_key, other)
        if asked.ends_with_quotient and kind == their_kind == "number":
            return ours == theirs and math.isclose(last, their_last, rel_tol=QUOTIENT_TOLERANCE)
        return (ours, kind, last) == (theirs, their_kind, their_last)

    if len(found) == len(expected) and all(map(is_same, _in_order(asked, found), _in_order(asked, expected))):
        return None
    return "other rows"


def _wrong_type(asked, rows, columns):
    if [*columns] != asked.columns or not all(row.keys() <= columns.keys() for row in rows):
        return f"other columns: {[*columns]} are inferred, and the first row is {rows[:1]}"
    for name, column in columns.items():
        if column is None:
            return f"no type for {name}"
        is_quotient = asked.ends_with_quotient and name == asked.columns[-1]
        for value in (row.get(name) for row in rows):
            if value is not None and value is not MISSING and not _fits(value, column, is_quotient):
                kind = f"DECIMAL of scale {column.scale}" if column.type == "DECIMAL" else column.type
                return f"wrong type: {name} is {kind}, and has the {type(value).__name__} {value}"
    return None


def _fits(value, column, is_quotient):
    if column.type == "DECIMAL":
        return type(value) is DeclaredDecimal and (is_quotient or -value.as_tuple().exponent <= column.scale)
    if column.type in ("DATE", "TIMESTAMP"):
        return types_of(value) == column.type.lower()
    if type(value) is Timestamp:  # Clients get a time that is not declared as a text.
        return column.type == "STRING" and types_of(value) is None
    return type(value) in _PLAIN_TYPES.get(column.type, ())


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("count", type=int, help="number of statements; with 1, the tables are printed too")
    parser.add_argument("--seed", type=int, default=0, help="seed of the first statement")
    parser.add_argument("--show", type=int, default=10, help="number of disagreements to print")
    parser.add_argument("--matching", default="", help="print only problems with this text: 'other rows'")
    given = parser.parse_args()
    verdict = asyncio.run(judge(range(given.seed, given.seed + given.count)))
    for table, documents in database_of(given.seed).documents.items() if given.count == 1 else ():
        print(table, *documents.values(), sep="\n  ")
    print(verdict.shortest(given.show, given.matching))
    print(f"{given.count} statements: {verdict.with_rows} with rows, {verdict.left_out} left out")
    return bool(verdict.disagreements)


if __name__ == "__main__":
    raise SystemExit(main())
