"""Statements as users of other databases write them: they work, or the error has a hint."""

from __future__ import annotations

import re
from typing import Any

import pytest

from stele.query.errors import LiteralInvalid, QueryError, QueryInvalid
from stele.query.plan.statement import plan
from stele.query.syntax.other_databases import instead_of
from stele.query.syntax.parser import parse
from stele.query.syntax.tokens import may_change
from stele.query.values.model import MISSING
from tests.query.indexed import Indexed

TABLES: dict[str, dict[str, Any]] = {
    "cars": {
        "c1": {"id": 1, "make": "Saab", "year": 1998, "day": "2026-01-30", "plate": {"canton": "ZH"}},
        "c2": {"id": 2, "make": "Volvo", "year": 2011, "day": "2999-01-01", "plate": {"canton": "BE"}},
    },
    "stock": {"s1": {"id": 2, "price": 9}, "s2": {"id": 3, "price": 7}},
    "t": {},
}


def run(statement: str) -> Any:
    """Rows, or changed documents by key."""
    on = Indexed(TABLES, {name: [] for name in TABLES})
    made = plan(statement, TABLES, indexes=on.indexes)
    if made.changes is None:
        return list(made.rows(on.tables))
    changed = enumerate(made.changed(on.tables))
    return {each.key or n: None if each.document is MISSING else each.document for n, each in changed}


def field(name: str, found: dict[str, Any]) -> dict[str, Any]:
    return {key: document[name] for key, document in found.items()}


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("SELECT year::text AS y FROM cars LIMIT 1, 5", [{"y": "2011"}]),
        ("SELECT id FROM cars WHERE id IN (SELECT id FROM cars ORDER BY id LIMIT 1, 1)", [{"id": 2}]),
        ("SELECT id FROM cars WHERE id IN ((SELECT id FROM cars ORDER BY id LIMIT 1), 7)", [{"id": 1}]),
        ("SELECT * FROM (SELECT id FROM cars ORDER BY id LIMIT 1, 1) AS q", [{"id": 2}]),
        ("SELECT -'5'::int + 1 AS n, '1.25'::decimal(3, 1) AS d", [{"n": -4, "d": 1.3}]),
        ("SELECT id FROM cars WHERE make ILIKE 'SA%'", [{"id": 1}]),
        ("SELECT id FROM cars WHERE make NOT ILIKE 'sAx%b' ESCAPE 'X'", [{"id": 1}, {"id": 2}]),
        ("SELECT id FROM cars WHERE day > NOW() - INTERVAL '1 week 2 hours'", [{"id": 2}]),
        ("SELECT id FROM cars WHERE day + INTERVAL 1 MONTH > CURRENT_DATE - INTERVAL '1' DAY", [{"id": 2}]),
        (
            "SELECT id FROM cars WHERE DATE_ADD(day, INTERVAL 1 DAY) < DATE_SUB(NOW(), INTERVAL 1 DAY)",
            [{"id": 1}],
        ),
        ("SELECT id FROM cars WHERE DATE_ADD(day, 30, day) < '2026-03-02'", [{"id": 1}]),
        ("SELECT id FROM cars WHERE day > CURRENT_DATE - 30", [{"id": 2}]),
        (
            "SELECT DATE '2026-01-31' + INTERVAL '1 month' - 3 = DATE '2026-02-25' AS a FROM stock LIMIT 1",
            [{"a": True}],
        ),
        ("SELECT 1 + DATE '2026-12-31' - 2 = DATE '2026-12-30' AS same FROM stock LIMIT 1", [{"same": True}]),
        ("SELECT DATE '2026-12-24' - DATE '2026-12-01' AS n FROM stock LIMIT 1", [{"n": 23}]),
        ("SELECT day - DATE '2026-01-01' AS n FROM cars LIMIT 1", [{"n": 29}]),
        (
            "SELECT DATE_DIFF('day', day, '2026-02-01'::date) AS n, EXTRACT(YEAR FROM day) AS y FROM cars",
            [{"n": 2, "y": 2026}, {"n": -355350, "y": 2999}],
        ),
        ("WITH old AS (SELECT id FROM cars WHERE id < year) SELECT id FROM old", [{"id": 1}, {"id": 2}]),
        # What errors say to write in place of TO_CHAR, LEFT, RIGHT, ARRAY_AGG and (a, b) IN.
        ("SELECT TO_STRING(day, 'yyyy-MM') AS m FROM cars LIMIT 1", [{"m": "2026-01"}]),
        (
            "SELECT SUBSTRING(make, 1, 2) AS a, SUBSTRING(make, CHAR_LENGTH(make) - 1) AS b FROM cars",
            [{"a": "Sa", "b": "ab"}, {"a": "Vo", "b": "vo"}],
        ),
        (
            "SELECT (SELECT VALUE o.c.make FROM g AS o) AS names FROM cars AS c GROUP BY id > 0 GROUP AS g",
            [{"names": ["Saab", "Volvo"]}],
        ),
        ("SELECT id FROM cars WHERE (id, 9) IN (SELECT id, price FROM stock)", [{"id": 2}]),
    ],
)
def test_queries(statement: str, expected: list[Any]) -> None:
    assert run(statement) == expected


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("DELETE FROM cars USING stock AS s WHERE s.id = cars.id AND s.price > 8", {"c2": None}),
        ("DELETE FROM cars USING stock AS s WHERE s.id >= cars.id", {"c1": None, "c2": None}),
        ("DELETE FROM cars USING stock AS s WHERE s.id >= cars.id LIMIT 1", {"c1": None}),
        ("DELETE FROM cars ORDER BY year DESC LIMIT 1", {"c2": None}),
        ("DELETE FROM cars WHERE make = 'Saab' ORDER BY year DESC LIMIT 1", {"c1": None}),
        (
            "WITH s AS (SELECT id FROM stock WHERE id < 3) DELETE FROM cars WHERE id IN (SELECT id FROM s)",
            {"c2": None},
        ),
        (
            "WITH s AS (SELECT id FROM stock WHERE id IN (2)) DELETE FROM cars USING s WHERE s.id = cars.id",
            {"c2": None},
        ),
        ("WITH s AS (SELECT id FROM stock) INSERT INTO t SELECT * FROM s", {0: {"id": 2}, 1: {"id": 3}}),
        (
            "INSERT INTO t (a, b) SELECT id, 0 AS n FROM cars UNION ALL SELECT id, price FROM stock",
            {0: {"a": 1, "b": 0}, 1: {"a": 2, "b": 0}, 2: {"a": 2, "b": 9}, 3: {"a": 3, "b": 7}},
        ),
        ("INSERT INTO t (a) (SELECT id FROM cars ORDER BY id DESC LIMIT 1)", {0: {"a": 2}}),
        ("INSERT INTO t (a) WITH s AS (SELECT id FROM stock) SELECT MAX(id) FROM s", {0: {"a": 3}}),
    ],
)
def test_changes(statement: str, expected: dict[Any, Any]) -> None:
    assert run(statement) == expected
    assert may_change(statement)


def test_an_update_takes_values_from_other_tables() -> None:
    statement = "UPDATE cars SET price = cars.year + s.price, make = 'x' FROM stock AS s WHERE s.id = cars.id"
    assert field("price", run(statement)) == {"c2": 2020}
    assert field("year", run("UPDATE cars SET year = 0 WHERE id > 0 ORDER BY year LIMIT 1")) == {"c1": 0}
    with pytest.raises(QueryError, match=r"year can mean cars\.year or s\.year"):
        run("UPDATE cars SET price = year FROM stock AS s WHERE s.id = cars.id")
    statement = "UPDATE cars SET {} FROM stock AS s WHERE s.id >= cars.id"
    assert field("seen", run(statement.format("seen = TRUE"))) == {"c1": True, "c2": True}
    assert list(run(statement.format("seen = TRUE") + " LIMIT 1")) == ["c1"]
    with pytest.raises(QueryError, match="document 'c1' has several matches, with different values"):
        run(statement.format("price = s.price"))
    with pytest.raises(QueryError, match="'s' is not the table that the statement changes"):
        run(statement.format("s.price = 1"))
    with pytest.raises(QueryError, match="ORDER BY takes no other tables"):
        run("DELETE FROM cars USING stock AS s WHERE s.id = cars.id ORDER BY cars.id LIMIT 1")


def test_a_query_before_a_query_changes_nothing() -> None:
    assert not may_change("WITH delete AS (SELECT 1) SELECT * FROM delete")


@pytest.mark.parametrize(
    ("statement", "instead", "expected"),
    [
        ("TRUNCATE TABLE cars;", "DELETE FROM cars LIMIT 1000", {"c1": None, "c2": None}),
        (
            "DELETE c FROM cars c JOIN stock s ON s.id = c.id",
            "DELETE FROM cars c USING stock s WHERE s.id = c.id",
            {"c2": None},
        ),
        (
            "DELETE s FROM cars c JOIN stock AS s ON s.id = c.id OR s.id = 9 WHERE c.year > 0",
            "DELETE FROM stock AS s USING cars c WHERE (s.id = c.id OR s.id = 9) AND (c.year > 0)",
            {"s1": None},
        ),
        (
            "UPDATE cars c JOIN stock s ON s.id = c.id SET s.price = 0",
            "UPDATE stock s SET s.price = 0 FROM cars c WHERE s.id = c.id",
            {"s1": {"id": 2, "price": 0}},
        ),
        (
            "ALTER TABLE cars ADD COLUMN owner TEXT DEFAULT 'Ada'",
            "UPDATE cars SET owner = 'Ada' WHERE owner IS MISSING LIMIT 1000",
            None,
        ),
        (
            "ALTER TABLE cars RENAME year TO built",
            "UPDATE cars SET built = year REMOVE year WHERE year IS NOT MISSING LIMIT 1000",
            None,
        ),
        (
            "UPDATE cars c JOIN stock s ON s.id = c.id SET year = s.price WHERE s.price = 9 OR s.id = 8",
            "UPDATE cars c SET year = s.price FROM stock s WHERE (s.id = c.id) AND (s.price = 9 OR s.id = 8)",
            None,
        ),
        (
            "UPDATE cars, stock SET cars.year = stock.price WHERE stock.id = cars.id",
            "UPDATE cars SET cars.year = stock.price FROM stock WHERE stock.id = cars.id",
            None,
        ),
        (
            "REPLACE INTO t (id, a) VALUES (7, 'b')",
            "INSERT INTO t VALUE {'id': 7, 'a': 'b'} AT '7' ON CONFLICT DO REPLACE EXCLUDED",
            {"7": {"id": 7, "a": "b"}},
        ),
        (
            "INSERT INTO cars (year, id) VALUES (0, 'c1') ON CONFLICT (id) DO UPDATE SET year = 0",
            "INSERT INTO cars VALUE {'year': 0, 'id': 'c1'} AT 'c1' ON CONFLICT DO UPDATE EXCLUDED",
            None,
        ),
        (
            "INSERT INTO cars (id, a) VALUES ('c1', 2) ON DUPLICATE KEY UPDATE a = 2",
            "INSERT INTO cars VALUE {'id': 'c1', 'a': 2} AT 'c1' ON CONFLICT DO UPDATE EXCLUDED",
            None,
        ),
        (
            "INSERT IGNORE INTO cars (id) VALUES ('c1')",
            "INSERT INTO cars VALUE {'id': 'c1'} AT 'c1' ON CONFLICT DO NOTHING",
            {},
        ),
        (
            "INSERT INTO cars (id, n, make) VALUES (-1, 2, 'x') "
            "ON CONFLICT (id) DO UPDATE SET make = excluded.make, n = EXCLUDED.n",
            "INSERT INTO cars VALUE {'id': -1, 'n': 2, 'make': 'x'} AT '-1' ON CONFLICT DO UPDATE EXCLUDED",
            None,
        ),
        (
            "SELECT plate->>'canton' AS c FROM cars",
            "SELECT plate.canton AS c FROM cars",
            [{"c": "ZH"}, {"c": "BE"}],
        ),
        ("SELECT id FROM cars OFFSET 1 LIMIT 5", "SELECT id FROM cars LIMIT 5 OFFSET 1", [{"id": 2}]),
        ("SELECT TOP 1 id FROM cars", "SELECT id FROM cars LIMIT 1", [{"id": 1}]),
        ("SELECT id FROM cars FETCH FIRST 1 ROWS ONLY", "SELECT id FROM cars LIMIT 1", [{"id": 1}]),
        (
            "SELECT * FROM cars JOIN stock USING (id) WHERE year > 0",
            "SELECT * EXCLUDE stock.id FROM cars JOIN stock ON cars.id = stock.id WHERE year > 0",
            None,
        ),
        ("SELECT id FROM cars FOR UPDATE", "SELECT id FROM cars", [{"id": 1}, {"id": 2}]),
        ("DESCRIBE t", "SELECT * FROM t LIMIT 10", []),
        ("EXPLAIN ANALYZE SELECT id FROM cars", "EXPLAIN SELECT id FROM cars", None),
        (
            'db.cars.find({make: "Saab", year: 1998})',
            "SELECT * FROM cars WHERE make = 'Saab' AND year = 1998",
            None,
        ),
        ("db.cars.deleteMany({id: 1})", "DELETE FROM cars WHERE id = 1", {"c1": None}),
        ('db.t.insertOne({a: "b"})', "INSERT INTO t {a: 'b'}", {0: {"a": "b"}}),
    ],
)
def test_a_statement_is_refused_with_a_hint_that_works(statement: str, instead: str, expected: Any) -> None:
    """`instead` follows the hint."""
    with pytest.raises(QueryInvalid) as caught:
        run(statement)
    assert str(caught.value) == str(instead_of(statement))
    assert instead_of(instead) is None
    result = run(instead)
    assert result if expected is None else result == expected


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("BEGIN", "type BEGIN and COMMIT in `stele shell`"),
        ("BEGIN; UPDATE cars SET a = 1; COMMIT", "each statement is a transaction"),
        ("commit;", "each statement is a transaction"),
        (
            'SELECT * FROM cars WHERE make = "Saab"',
            "write 'Saab' for the text, or cars.Saab for the field",
        ),
        ('DELETE FROM cars WHERE make NOT IN ("Saab", "Volvo")', "write 'Saab' for the text"),
        ('UPDATE cars SET make = "It\'s"', "write 'It''s' for the text"),
        ("ALTER TABLE cars ADD UNIQUE (id)", "write CREATE UNIQUE INDEX ON t"),
        ("UPDATE cars SET a = 1 RETURNING old.a", "write RETURNING OLD and names without it"),
        (
            "INSERT INTO cars (id, n) VALUES ('c1', 1) ON CONFLICT (id) DO UPDATE SET n = cars.n + 1",
            "write UPDATE t SET …, and INSERT if its answer is empty",
        ),
        (
            "INSERT INTO cars (id, n, made) VALUES ('c1', 1, 2) ON DUPLICATE KEY UPDATE n = VALUES(n)",
            "write UPDATE t SET …, and INSERT if its answer is empty",
        ),
        ("REPLACE INTO cars (id) VALUES (1), (2)", "DO NOTHING, REPLACE EXCLUDED or UPDATE EXCLUDED"),
        # Some databases would delete one document, others all.
        ("WITH cars AS (SELECT * FROM cars WHERE id = 1) DELETE FROM cars", "cars is a query of WITH here"),
        ("SELECT NOW() - INTERVAL '1 day' * 2", "write DATE_ADD(day"),
        ("SELECT NOW() - INTERVAL '1 fortnight'", "write an interval as in '1 day'"),
        (f"SELECT NOW() - INTERVAL '{'1' * 20_000} days'", "write an interval as in '1 day'"),
        ("SELECT LEFT(make, 2) FROM cars", "write SUBSTRING(name, 1, 2)"),
        ("SELECT id FROM cars WHERE YEAR(day) = 2026", "write EXTRACT(YEAR FROM day)"),
        ("SELECT IF(year > 2000, 'new', 'old') FROM cars", "write CASE WHEN year > 2000"),
        (
            "UPDATE cars JOIN stock ON stock.id = cars.id AND price = ? SET year = ?",
            "a statement changes one table",
        ),
        (
            "INSERT INTO cars (id, n) VALUES (?, ?) ON DUPLICATE KEY UPDATE n = ?",
            "write UPDATE t SET …, and INSERT if its answer is empty",
        ),
        ("SELECT ARRAY_AGG(make) FROM cars", "GROUP BY city GROUP AS g"),
        (
            "UPDATE cars SET status = CASE WHEN year > 2000 THEN 'new' ELSE status END",
            "document 'c1', field status: the value to set is missing",
        ),
        ("SELECT NOW() - 30", "write - INTERVAL '30 days'"),
        ("SELECT NOW() - day FROM cars", "DATE_DIFF(day, start, due) for the days"),
        ("SELECT `id` FROM `cars`", "backticks contain Ion values"),
        ("SELECT a FROM t WHERE `a` = = 1", "backticks contain Ion values"),
    ],
)
def test_an_error_says_what_to_do(statement: str, message: str) -> None:
    with pytest.raises(QueryError, match=re.escape(message)):
        run(statement)


@pytest.mark.parametrize("text", ["UPDATE" + " " * 900 + "x", "DELETE a FROM " + "JOIN ON WHERE INNER " * 45])
def test_hints_are_found_in_linear_time(text: str) -> None:
    """With backtracking, each would take hours."""
    with pytest.raises(QueryError):
        parse(text + "(")


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE t SET a = 1, b = )",
        "SELECT 'a JOIN b USING (c)' )",
        "DELETE FROM t WHERE )",
        "USE a )",
        "INSERT INTO t VALUE {'id': 1,, 'a': 2} ON CONFLICT (id) DO NOTHING",
    ],
)
def test_other_mistakes_keep_their_position(statement: str) -> None:
    with pytest.raises(QueryInvalid) as caught:
        parse(statement)
    assert caught.value.at > 0


def test_a_hint_does_not_hide_an_invalid_literal() -> None:
    with pytest.raises(LiteralInvalid):
        parse("SELECT DATE '2026-02-30' FOR UPDATE")


def test_long_statements_get_no_hint() -> None:
    assert instead_of("TRUNCATE  /* all */ t") is not None
    assert instead_of("TRUNCATE " + "t" * 2000) is None
