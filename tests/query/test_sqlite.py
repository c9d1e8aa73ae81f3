"""Queries that SQL has, too: SQLite gives the same answers, from the same rows."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stele.query.errors import QueryError
from stele.query.plan.statement import plan
from stele.query.syntax.schema import Index
from tests.query.indexed import Indexed

pytestmark = pytest.mark.system

COLUMNS = {"a": ("x", "y"), "b": ("x", "z"), "c": ("y", "z")}
VALUES = (None, -1, 0, 1, 2, 3, 4)
FRAMED = ("COUNT", "SUM", "MIN", "AVG", "FIRST_VALUE", "LAST_VALUE")


@settings(max_examples=100, deadline=None)
@given(st.integers(0, 2**32).map(Random))
def test_sqlite_gives_the_same_answers(dice: Random) -> None:
    tables, node = database(dice)
    statement, width = Queries(dice).one()
    assert_same_rows(statement, width, tables, node)


@settings(max_examples=100, deadline=None)
@given(st.integers(0, 2**32).map(Random))
def test_names_without_a_prefix_mean_the_same_or_are_refused(dice: Random) -> None:
    tables, node = database(dice)
    statement, width = Unprefixed(dice).one()
    with suppress(QueryError, sqlite3.OperationalError):  # SQLite refuses what two tables have.
        assert_same_rows(statement, width, tables, node)


@settings(max_examples=200, deadline=None)
@given(st.integers(0, 2**32).map(Random))
def test_delete_finds_the_same_documents_or_is_refused(dice: Random) -> None:
    tables, node = database(dice, is_sparse=True)
    queries = Unprefixed(dice)
    queries.names = ["a"]
    statement = f"DELETE FROM a WHERE {queries.condition(2)}"  # noqa: S608
    try:
        changes = plan(statement, tables, indexes=node.indexes).changed(node.tables)
        deleted = {each.key for each in changes}
    except QueryError:
        return
    expected = sqlite(tables)
    expected.execute(statement)
    kept = [tuple(document.values()) for key, document in tables["a"].items() if key not in deleted]
    assert kept == expected.execute("SELECT * FROM a ORDER BY rowid").fetchall(), statement


@settings(max_examples=100, deadline=None)
@given(st.integers(0, 2**32).map(Random))
def test_update_from_changes_the_same_documents(dice: Random) -> None:
    tables, node = database(dice)
    queries = Queries(dice)
    queries.names = ["a", "b1"]
    statement = f"UPDATE a SET y = 9 FROM b AS b1 WHERE {queries.condition(1)}"  # noqa: S608
    changes = plan(statement, tables, indexes=node.indexes).changed(node.tables)
    changed = {each.key: each.document for each in changes}
    found = [tuple(changed.get(key, document).values()) for key, document in tables["a"].items()]
    expected = sqlite(tables)
    expected.execute(statement)
    assert found == expected.execute("SELECT * FROM a ORDER BY rowid").fetchall(), statement


def database(dice: Random, *, is_sparse: bool = False) -> tuple[dict[str, Any], Indexed]:
    """Rows, and the same as documents. If sparse, these lack some fields that are null."""
    tables = {
        table: {
            f"{table}{n}": {each: dice.choice(VALUES) for each in columns} for n in range(dice.randint(0, 6))
        }
        for table, columns in COLUMNS.items()
    }
    indexes = {
        table: [Index(each, (each,)) for each in columns if dice.randint(0, 1)]
        for table, columns in COLUMNS.items()
    }
    documents = {
        table: {
            key: {
                name: value
                for name, value in row.items()
                if not is_sparse or value is not None or key.endswith("0") or dice.randint(0, 1)
            }
            for key, row in rows.items()
        }
        for table, rows in tables.items()
    }
    node = Indexed(documents, indexes)
    node.sizes = {name: dice.choice((0, 1000)) for name in tables}  # Some joins change their way.
    return tables, node


def assert_same_rows(statement: str, width: int, tables: dict[str, Any], node: Indexed) -> None:
    found = list(plan(statement, tables, indexes=node.indexes).rows(node.tables))
    answers = [tuple(each.get(f"c{n}") for n in range(width)) for each in found]
    expected = sqlite(tables).execute(statement).fetchall()
    if "ORDER BY" not in statement.rpartition(")")[2]:  # OVER (ORDER BY …) does not order the rows.
        answers, expected = (sorted(each, key=repr) for each in (answers, expected))
    assert answers == expected, statement


def sqlite(tables: dict[str, Any]) -> sqlite3.Connection:
    database = sqlite3.connect(":memory:")
    for table, columns in COLUMNS.items():
        database.execute(f"CREATE TABLE {table} ({', '.join(columns)})")
        rows = [tuple(each.values()) for each in tables[table].values()]
        database.executemany(f"INSERT INTO {table} VALUES (?, ?)", rows)  # noqa: S608
    return database


class Queries:
    def __init__(self, dice: Random) -> None:
        self.dice = dice
        self.names: list[str] = []

    def one(self) -> tuple[str, int]:
        """A query whose columns are c0, c1, …, and how many these are."""
        dice = self.dice
        width = dice.randint(1, 2)
        match dice.randint(0, 9):
            case 0:
                operator = dice.choice(("UNION", "UNION ALL", "INTERSECT", "EXCEPT"))
                text = f"{self.simple(width)} {operator} {self.simple(width)}"
                sorts = ", ".join(f"c{n} NULLS FIRST" for n in range(width))
                return text + dice.choice(("", f" ORDER BY {sorts} LIMIT 3")), width
            case 1:
                key, value = (f"c{dice.randrange(width)}" for _ in range(2))
                text = _select(
                    [key, f"COUNT({value})"], f"({self.simple(width)}) AS q", f"{key} < 3 GROUP BY {key}"
                )
                return text, 2
            case 2 | 3:
                return self.grouped(), 3
            case 4:
                return self.simple(width).replace("SELECT", "SELECT DISTINCT", 1), width
            case 5:
                source = self.joined()
                return _select([self.window(), self.window()], source, self.condition(1)), 2
        text = self.simple(width)
        if dice.randint(0, 1):
            order = [self.column(), *(f"c{n}" for n in range(width))]
            columns = [f"{each} {dice.choice(('', 'DESC '))}NULLS FIRST" for each in order]
            text += (
                f" ORDER BY {', '.join(columns)} LIMIT {dice.randint(0, 4)} OFFSET {dice.choice((0, 0, 1))}"
            )
        return text, width

    def simple(self, width: int) -> str:
        source = self.joined()
        where = " AND ".join(self.condition(1) for _ in range(self.dice.randint(1, 2)))
        return _select([self.number() for _ in range(width)], source, where)

    def joined(self) -> str:
        self.names = []
        source = self.source()
        for _ in range(self.dice.choice((0, 1, 1, 2, 2))):
            join = self.dice.choice((",", "JOIN", "LEFT JOIN"))
            source += f" {join} {self.source()}" + (f" ON {self.condition(1)}" if join != "," else "")
        return source

    def grouped(self) -> str:
        source = self.joined()
        where = self.condition(1)
        key, number = self.column(), self.number()
        totals = ["COUNT(*)", f"SUM({number})", f"MIN({number})", f"COUNT(DISTINCT {number})", f"MAX({key})"]
        one, other, last = self.dice.sample(totals, 3)
        return _select([key, one, other], source, f"{where} GROUP BY {key} HAVING {last} > 0")

    def window(self) -> str:
        dice = self.dice
        # Ties would leave the order of rows open.
        whole = [f"{name}.{each}" for name in self.names for each in COLUMNS[name[0]]]
        column, distance = self.column(), dice.randint(0, 2)
        framed = dice.choice((*(f"{each}({column})" for each in FRAMED), f"NTH_VALUE({column}, 2)"))
        function, order, frame = dice.choice(
            (
                ("ROW_NUMBER()", whole, ""),
                (f"NTILE({distance + 1})", whole, ""),
                (f"LAG({column})", whole, ""),
                (f"LEAD({column}, {distance}, 9)", whole, ""),
                (f"{dice.choice(('RANK', 'DENSE_RANK', 'PERCENT_RANK', 'CUME_DIST'))}()", whole[:1], ""),
                (f"{dice.choice(FRAMED[:4])}({column})", whole[: dice.randint(0, 1)], ""),
                (framed, whole, f" ROWS {self.frame()}"),
                # Which of several peers is the first one is open.
                (f"{dice.choice(FRAMED[:4])}({column})", whole[:1], f" GROUPS {self.frame()}"),
                (f"{dice.choice(FRAMED[:4])}({column})", whole[:1], f" RANGE {self.frame()}"),
            )
        )
        partition = f"PARTITION BY {self.column()} " if dice.randint(0, 1) else ""
        sorts = ", ".join(f"{each} {dice.choice(('', 'DESC '))}NULLS FIRST" for each in order)
        return f"{function} OVER ({partition}{'ORDER BY ' if order else ''}{sorts}{frame})"

    def frame(self) -> str:
        shifted = [f"{self.dice.randint(0, 2)} {each}" for each in ("PRECEDING", "FOLLOWING")]
        start = self.dice.choice(("UNBOUNDED PRECEDING", "CURRENT ROW", *shifted))
        end = self.dice.choice(("UNBOUNDED FOLLOWING", "CURRENT ROW", *shifted))
        if "FOLLOWING" in start or "PRECEDING" in end:  # SQLite refuses some frames that are always empty.
            return f"BETWEEN {start} AND UNBOUNDED FOLLOWING"
        return self.dice.choice((f"BETWEEN {start} AND {end}", "2 PRECEDING"))

    def source(self) -> str:
        table = self.dice.choice("abc")
        self.names.append(f"{table}{len(self.names)}")
        return f"{table} AS {self.names[-1]}"

    def column(self, first: int = 0) -> str:
        name = self.dice.choice(self.names[first:])
        return f"{name}.{self.dice.choice(COLUMNS[name[0]])}"

    def number(self) -> str:
        match self.dice.randint(0, 9):
            case 0:
                return str(self.dice.randint(-1, 4))
            case 1 | 2:
                return f"({self.column()} {self.dice.choice('+-*')} {self.column()})"
            case 3:
                return f"COALESCE({self.column()}, {self.column()})"
            case 4:
                return f"CASE WHEN {self.condition(0)} THEN {self.column()} ELSE {self.column()} END"
            case 5:
                return f"NULLIF({self.column()}, {self.column()})"
            case 6:
                return self.subquery(lambda: f"MIN({self.column(-1)})")
        return self.column()

    def condition(self, depth: int) -> str:
        match self.dice.randint(0, 9):
            case 0 if depth:
                return f"({self.condition(0)} OR {self.condition(0)})"
            case 1:
                return f"NOT {self.column()} BETWEEN {self.column()} AND {self.column()}"
            case 2:
                return f"{self.column()} IS NULL"
            case 3 if depth:
                return f"EXISTS {self.subquery(self.column)}"
            case 4 if depth:
                return f"{self.column()} {self.dice.choice(('', 'NOT '))}IN {self.subquery(self.column)}"
            case 5 if depth:
                # An aggregate of outer columns alone would belong to the outer query.
                total = self.subquery(
                    lambda: f"{self.dice.choice(('MAX', 'SUM', 'COUNT'))}({self.column(-1)})"
                )
                return f"{self.column()} <= {total}"
        return f"{self.column()} {self.dice.choice(('=', '=', '=', '<', '>=', '<>'))} {self.column()}"

    def subquery(self, column: Callable[[], str]) -> str:
        around = list(self.names)
        source = self.source()
        query = _select([column()], source, self.condition(0))
        self.names = around
        return f"({query})"


class Unprefixed(Queries):
    """Most names are without the one of their table.

    In a subquery, these are columns of its own table: only SQL also takes them from the outer query.
    """

    depth = 0

    def column(self, first: int = 0) -> str:
        found = super().column(first)
        name = found.partition(".")[2]
        is_own = not self.depth or name in COLUMNS[self.names[-1][0]]
        return name if is_own and self.dice.randint(0, 3) else found

    def subquery(self, column: Callable[[], str]) -> str:
        self.depth += 1
        query = super().subquery(column)
        self.depth -= 1
        return query

    def condition(self, depth: int) -> str:
        return super().condition(depth or self.dice.randint(0, 4) == 0)


def _select(columns: list[str], source: str, where: str) -> str:
    named = ", ".join(f"{each} AS c{n}" for n, each in enumerate(columns))
    return " ".join(("SELECT", named, "FROM", source, "WHERE", where))
