"""Expressions and queries of each kind, with the answers that PartiQL's specification gives them."""

from __future__ import annotations

from typing import Any

import pytest

from stele.query.plan.statement import plan
from stele.query.syntax.parser import parse
from stele.query.values.model import MISSING, Bag, time_in
from stele.query.values.timestamps import Timestamp

TABLES = {
    "t": Bag(
        [
            {"a": 1, "b": "x", "c": [1, 2, 3], "d": {"e": 5}},
            {"a": 2, "b": "y", "c": [], "d": {"e": 6, "f": 7}},
            {"a": None, "b": "z"},
            {"b": "x", "c": "text"},
        ]
    ),
    "u": Bag([{"a": 1, "k": 10}, {"a": 1, "k": 20}, {"a": 3, "k": 30}]),
    "n": Bag(
        [{"g": 1, "v": 10}, {"g": 1, "v": 20}, {"g": 1, "v": 20}, {"g": 2, "v": 5}, {"g": 2, "v": None}]
    ),
    "o": {"p": 1, "q": "two", "r": [{"s": 1}, {"s": 2}]},
}


def answer(statement: str) -> Any:
    return plan(statement, TABLES, permissive=True).run(TABLES)


EXPRESSIONS: dict[str, list[tuple[str, Any]]] = {
    "arithmetic": [
        ("1 + 2 * 3 - 4 / 2", 5),
        ("-7 / 2", -3),
        ("-7 % 3", -1),
        ("7.0 / 2", 3.5),
        ("5 + NULL", None),
        ("NULL + MISSING", MISSING),
        ("'a' + 1", MISSING),
        ("- 'a'", MISSING),
        ("'a' || NULL", None),
    ],
    "logic": [
        ("true AND NULL", None),
        ("false AND MISSING", False),
        ("true OR 5", True),
        ("NOT 5", MISSING),
        ("NOT MISSING", None),
        ("1 = '1'", False),
        ("1 <> '1'", True),
        ("1 < 'a'", MISSING),
        ("NULL = NULL", None),
        ("[1, 2] = <<1, 2>>", False),
        ("<<1, 2>> = <<2, 1>>", True),
        ("{'a': 1, 'b': 2} = {'b': 2, 'a': 1.0}", True),
        ("1 BETWEEN 2 AND NULL", False),
        ("1 BETWEEN NULL AND 2", None),
        ("3 NOT BETWEEN 0 AND 2", True),
    ],
    "decimal digits": [
        ("19.95 / 0.05", 399),
        ("0.3 % 0.1", 0),
        ("MOD(19.95, 0.05)", 0),
        ("ROUND(171.35 / 10, 2)", 17.14),
    ],
    "IN, LIKE, IS": [
        ("NULL IN ()", False),
        ("NULL IN []", False),
        ("1 NOT IN (2, NULL)", None),
        ("(1, 2) IN ((1, 2), (3, 4))", True),
        ("1 IN 1", MISSING),
        ("'a%c' LIKE 'a\\%c' ESCAPE '\\'", True),
        ("'abc' LIKE 'a_c'", True),
        ("1 LIKE 'a'", MISSING),
        ("MISSING IS NULL", True),
        ("NULL IS MISSING", False),
        ("<<1>> IS LIST", False),
        ("'ab' IS VARCHAR(1)", False),
    ],
    "CASE": [
        ("CASE NULL WHEN NULL THEN 'a' ELSE 'b' END", "b"),
        ("CASE 1 WHEN NULL THEN 1 WHEN 1.0 THEN 2 END", 2),
        ("CASE WHEN 5 THEN 1 ELSE 2 END", 2),
        ("COALESCE(NULL, MISSING, 1)", 1),
        ("NULLIF(1, 1.0)", None),
        ("NULLIF(1, MISSING)", 1),
    ],
    "paths": [
        ("o.r[*].s", Bag([1, 2])),
        ("o['p']", 1),
        ('o."P"', MISSING),
        ("o.r[-1]", MISSING),
        ("<<1, 2>>[0]", MISSING),
        ("o.p.q", MISSING),
    ],
    "CAST": [
        ("CAST(1.5 AS INT)", 2),
        ("CAST(2.5 AS INT)", 2),
        ("CAST(-1.9 AS INT)", -2),
        ("CAST('0x1F' AS INT)", 31),
        ("CAST('1.5' AS INT)", MISSING),
        ("CAST(true AS STRING)", "true"),
        ("CAST('TRUE' AS BOOL)", True),
        ("CAST(0 AS BOOL)", False),
        ("CAST(NULL AS INT)", None),
        ("CAST(7 AS DECIMAL) / 2", 3.5),
        ("CAST(7 AS DECIMAL(12, 2)) / 2", 3.5),
        ("7::float / 2", 3.5),
        ("CAST(<<1>> AS LIST)", [1]),
        ("CAST('2020-01-02' AS DATE) = DATE '2020-01-02'", True),
    ],
    "texts": [
        ("SUBSTRING('abcdef' FROM 0 FOR 3)", "ab"),
        ("SUBSTRING('abc', 10)", ""),
        ("TRIM(BOTH 'xy' FROM 'xyaxyb')", "axyb"),
        ("TRIM(TRAILING FROM ' a ')", " a"),
        ("CHAR_LENGTH('\U0001f600')", 1),
        ("POSITION('' IN 'abc')", 1),
        ("OVERLAY('hello' PLACING 'XX' FROM 2 FOR 3)", "hXXo"),
    ],
    "times": [
        ("DATE_DIFF(day, `2010-01-01T23:00Z`, `2010-01-02T01:00Z`)", 0),
        ("DATE_DIFF(month, `0001-01-01T00:00+12:00`, `0001-01-31T12:00Z`)", 1),
        ("DATE_DIFF(year, `0001-01-01T00:00+12:00`, `9999-12-31T23:59:59-12:00`)", 9999),
        ("DATE_ADD(month, 1, `2017-01-31T`)", Timestamp(2017, 2, 28, precision="day")),
        ("EXTRACT(SECOND FROM `2017-01-02T03:04:05.006Z`)", 5.006),
        ("TO_STRING(`1969-07-20T20:18Z`, 'MMMM d, y h:m a')", "July 20, 1969 8:18 PM"),
        ("TIMESTAMP '2026-01-05 10:00'", Timestamp(2026, 1, 5, 10)),
        ("TIMESTAMP '2026-01-05'", Timestamp(2026, 1, 5)),
        ("TO_TIMESTAMP('Feb 2016', 'MMM yyyy')", Timestamp(2016, 2, precision="month")),
    ],
    "Ion": [
        ("`{team: 'a', b: c, \"d\": 'it\\'s'}`", {"team": "a", "b": "c", "d": "it's"}),
        ("`[null.int, true, 1.5e0]`", [None, True, 1.5]),
    ],
}
QUERIES: dict[str, list[tuple[str, Any]]] = {
    "FROM": [
        ("SELECT VALUE [x, i] FROM [4, 5] AS x AT i", Bag([[4, 0], [5, 1]])),
        (
            "SELECT n, v FROM UNPIVOT {'p': 1, 'q': 2} AS v AT n",
            Bag([{"n": "p", "v": 1}, {"n": "q", "v": 2}]),
        ),
        ("SELECT VALUE x FROM t, t.c AS x", Bag([1, 2, 3, MISSING, "text"])),
        (
            "SELECT t.b, x FROM t LEFT JOIN t.c AS x ON x = 2",
            Bag([{"b": "x", "x": 2}, *({"b": b, "x": None} for b in "yzx")]),
        ),
        (
            "SELECT t.a, u.k FROM t RIGHT JOIN u ON t.a = u.a",
            Bag([{"a": 1, "k": 10}, {"a": 1, "k": 20}, {"a": None, "k": 30}]),
        ),
        ("TABLE u", TABLES["u"]),
    ],
    "columns": [
        ("SELECT a + 1, a + 2 AS x, a + 3 FROM u WHERE k = 30", Bag([{"_1": 4, "x": 5, "_2": 6}])),
        ("SELECT (o.r[*].s) AS s FROM << 0 >>", Bag([{"s": Bag([1, 2])}])),
        ("SELECT d.*, 1 AS one FROM t WHERE a = 2", Bag([{"e": 6, "f": 7, "one": 1}])),
        ("PIVOT r.v AT r.n FROM [{'n': 'a', 'v': 1}, {'n': 5, 'v': 2}] AS r", {"a": 1}),
    ],
    "GROUP BY": [
        ("SELECT g * 2 AS h, COUNT(*) AS c FROM n GROUP BY h HAVING h > 2", Bag([{"h": 4, "c": 2}])),
        ("SELECT g, COUNT(*) AS c FROM n GROUP BY g HAVING c > 2", Bag([{"g": 1, "c": 3}])),
        (
            "SELECT b FROM t WHERE a IN (SELECT u.a FROM u GROUP BY a HAVING COUNT(*) > 1)",
            Bag([{"b": "x"}]),
        ),
        # A name that the columns use is a field.
        (
            "SELECT UPPER(b) AS b, COUNT(*) AS c FROM t WHERE a > 0 GROUP BY b",
            Bag([{"b": "X", "c": 1}, {"b": "Y", "c": 1}]),
        ),
        # So is one whose column is grouped or aggregated without it.
        ("SELECT n.g AS v, n.v AS w FROM n WHERE v = 20 GROUP BY g, v", Bag([{"v": 1, "w": 20}])),
        ("SELECT g AS v FROM n GROUP BY g, v", Bag([{"v": v} for v in (1, 1, 2, 2)])),
        ("SELECT COUNT(*) AS g FROM n GROUP BY g", Bag([{"g": 3}, {"g": 2}])),
        ("SELECT 1 AS g FROM n GROUP BY g", Bag([{"g": 1}, {"g": 1}])),
        ("SELECT n.g + 1 AS g FROM n GROUP BY g", Bag([{"g": 2}, {"g": 3}])),
        (
            "SELECT VALUE (SELECT g * 2 AS h, COUNT(*) AS c FROM n GROUP BY h) FROM u WHERE k = 10",
            Bag([Bag([{"h": 2, "c": 3}, {"h": 4, "c": 2}])]),
        ),
        (
            "SELECT (SELECT u.k FROM u WHERE u.k = n.g * 10) AS k, COUNT(*) AS c FROM n GROUP BY k",
            Bag([{"k": 10, "c": 3}, {"k": 20, "c": 2}]),
        ),
        (
            "SELECT a, COUNT(*) AS c FROM t WHERE b = 'z' OR a IS MISSING GROUP BY a",
            Bag([{"a": None, "c": 2}]),
        ),
        (
            "SELECT SUM(v), AVG(v), MIN(v), COUNT(v) FROM n WHERE false",
            Bag([{"_1": None, "_2": None, "_3": None, "_4": 0}]),
        ),
        ("SELECT g, SUM(v) FROM n WHERE false GROUP BY g", Bag()),
        (
            "SELECT VALUE (SELECT VALUE m.n.v FROM grp AS m) FROM n GROUP BY g GROUP AS grp",
            Bag([Bag([10, 20, 20]), Bag([5, None])]),
        ),
    ],
    "ORDER BY": [
        (
            "SELECT VALUE x FROM [1, 'a', true, NULL, [1], {'a': 1}, false] AS x ORDER BY x",
            [False, True, 1, "a", [1], {"a": 1}, None],
        ),
        ("SELECT VALUE a FROM t WHERE a IS NOT MISSING ORDER BY a DESC NULLS LAST", [2, 1, None]),
        ("SELECT VALUE a FROM t WHERE a IS NOT MISSING ORDER BY a DESC", [None, 2, 1]),
    ],
    "subqueries": [
        ("(SELECT a FROM t WHERE a = 1) + 1", 2),
        ("(SELECT a FROM t WHERE a = 9) + 1", None),
        ("(SELECT a FROM t) + 1", MISSING),
        ("SELECT VALUE (SELECT COUNT(*) FROM u WHERE u.a = t.a) FROM t", Bag([2, 0, 0, 0])),
    ],
    "set operators": [
        ("SELECT a FROM u EXCEPT SELECT a FROM t INTERSECT SELECT a FROM u", Bag([{"a": 3}])),
        ("SELECT a FROM t UNION ALL SELECT a FROM u EXCEPT SELECT a FROM t ORDER BY a", [{"a": 3}]),
        ("<<1, 1, 1, 2>> OUTER EXCEPT ALL <<1>>", Bag([1, 1, 2])),
    ],
}


def is_same(left: Any, right: Any) -> bool:
    """Bags are equal in any order. Python does not tell 1 from True."""
    if type(left) is not type(right) and not {type(left), type(right)} <= {int, float}:
        return False
    if isinstance(left, Bag):
        return sorted(map(repr, left)) == sorted(map(repr, right))
    return bool(left == right)


@pytest.mark.parametrize("kind", [*EXPRESSIONS, *QUERIES])
def test_answers_are_those_of_the_specification(kind: str) -> None:
    wrong = []
    for statement, expected in (EXPRESSIONS | QUERIES)[kind]:
        found = answer(statement)
        if not is_same(found, expected):
            wrong.append((statement, found, expected))
    assert not wrong


@pytest.mark.parametrize(
    "value", ["1", "'a'", "NULL", "MISSING", "[]", "[1, NULL]", "<<2>>", "{}", "{'a': 1}"]
)
def test_wildcards_are_what_from_finds(value: str) -> None:
    """As the specification defines them."""
    for wildcard, source in (("[*]", value), (".*", f"UNPIVOT {value}")):
        assert answer(f"({value}){wildcard}") == answer(f"SELECT VALUE x FROM {source} AS x")  # noqa: S608


@pytest.mark.parametrize("end", ["", " ORDER BY k"])
def test_a_limit_may_be_any_number(end: str) -> None:
    """MySQL's way to leave out the first rows."""
    assert answer(f"SELECT VALUE k FROM u{end} LIMIT {2**64 - 1} OFFSET 1") == [20, 30]  # noqa: S608
    assert answer(f"SELECT VALUE k FROM u{end} LIMIT 1 OFFSET {2**64}") == []  # noqa: S608


BILLS = {
    "bills": Bag([{"id": 1, "issued": "2026-01-10", "due": "2026-02-10"}, {"id": 2, "issued": "2026-03-10"}])
}


@pytest.mark.parametrize(
    ("condition", "ids"),
    [
        ("issued = DATE '2026-01-10'", [1]),
        ("DATE '2026-01-10' <> issued", [2]),
        ("issued IN (DATE '2026-01-10', '2026-03-10')", [1, 2]),
        ("issued IS NOT DISTINCT FROM DATE '2026-01-10'", [1]),
        ("CASE issued WHEN DATE '2026-01-10' THEN true ELSE false END", [1]),
        ("issued = (SELECT DATE_ADD(month, -1, b.due) FROM bills AS b WHERE b.id = 1)", [1]),
        ("issued IN (SELECT DATE_ADD(month, -1, b.due) FROM bills AS b)", [1]),
        ("GREATEST(issued, DATE '2026-02-01') = DATE '2026-02-01'", [1]),
        ("DATE_ADD(day, 30, COALESCE(due, issued)) < DATE '2026-04-01'", [1]),
        ("EXTRACT(MONTH FROM CASE WHEN due IS NULL THEN issued ELSE due END) = 3", [2]),
        ("TO_STRING(issued, 'yyyy-MM') = '2026-03'", [2]),
        ("(SELECT MIN(COALESCE(b.due, DATE '2030-01-01')) FROM bills AS b) = due", [1]),
        ("COALESCE(due, CURRENT_DATE) > DATE '2026-02-10'", [2]),
        ("CASE WHEN due IS NULL THEN CURRENT_DATE ELSE 'open' END = 'open'", [1]),
        ("due - issued = 31", [1]),
        ("due = issued + 31", [1]),
        ("issued + 31 IN ('2026-02-10')", [1]),
        ("issued IN (SELECT d FROM (SELECT DATE '2026-01-10' AS d) AS days)", [1]),
        (
            "'2026-03-11' = (SELECT MAX(d) FROM (SELECT due AS d FROM bills UNION SELECT DATE '2026-03-11'))",
            [1, 2],
        ),
        ("(issued, id) = (DATE '2026-01-10', 1)", [1]),
        ("(issued, id) <> ('2026-01-10', 1)", [2]),
        ("(issued, id) IN ((DATE '2026-01-10', 1))", [1]),
        ("(due, id) NOT IN (('2026-01-01', 1), ('2026-01-01', 2))", [1]),
        ("(due, id) = (due, id)", [1]),
        ("(id, issued) BETWEEN (1, '2026-01-10') AND (2, '2026-01-01')", [1]),
        ("issued + NULL IS NULL AND due - NULL IS NULL", [1, 2]),
        ("'Bill ' || id = 'Bill 2'", [2]),
        ("(NULL || id) IS NULL AND id || id IS MISSING", [1, 2]),
        ("issued = DATE '2026-01-09' + id", [1]),
        ("ROUND(id * 150.1) / 100 = 1.5", [1]),
        ("COALESCE(FLOOR(150.9), 0) / 100 = 1.5 AND id = 1", [1]),
        ("id / 2 = 0.5", [1]),
        ("id * 19.99 * 100 = 1999 AND 0.1 + 0.2 * id = 0.3", [1]),
        ("FLOOR(id * 307.15 * 100) = 30715", [1]),
        ("id LIKE '1%' AND SUBSTRING(id, 1, 1) = '1'", [1]),
        ("(SELECT SUM(ROUND(b.id * 150.1)) FROM bills AS b) / 100 = 4.5", [1, 2]),
        ("SUBSTRING(issued, ROUND(6.1), 2) = '03'", [2]),
        ("'Bill ' || CAST(id AS DECIMAL) = 'Bill 2'", [2]),
        ("SUBSTRING(COALESCE(due, CURRENT_DATE), 1, 7) = '2026-02'", [1]),
        ("COALESCE(due, CURRENT_DATE) LIKE '2026-02%'", [1]),
        ("issued < CAST('2026-02-01 00:00:00+00' AS TIMESTAMP)", [1]),
        ("issued + 30 = DATE '2026-02-09'", [1]),
        ("CURRENT_DATE - issued > CURRENT_DATE - DATE '2026-02-01'", [1]),
        ("(issued, id) > ('2026-01-10', 1)", [2]),
        ("(issued, id) <= (DATE '2026-01-10', 1)", [1]),
        ("(issued, id) < ('2026-03-10', 2)", [1]),
    ],
)
def test_texts_are_compared_with_times_as_times(condition: str, ids: list[int]) -> None:
    rows = plan(f"SELECT VALUE id FROM bills WHERE {condition}", BILLS, permissive=True).run(BILLS)  # noqa: S608
    assert sorted(rows) == ids


@pytest.mark.parametrize(
    ("comparison", "ids"),
    [
        ("u = '2026-01-10T00:00:00Z'", [1]),
        ("u <> issued", []),
        ("u IS DISTINCT FROM issued", []),
        ("u < '2026-02'", []),
    ],
)
def test_a_time_with_a_name_is_compared_as_a_time(comparison: str, ids: list[int]) -> None:
    statement = f"SELECT VALUE id FROM bills LET CAST(issued AS TIMESTAMP) AS u WHERE {comparison}"  # noqa: S608
    assert plan(statement, BILLS, permissive=True).run(BILLS) == ids


SEEN = {
    "t": Bag(
        [
            {"id": 1, "seen": "2026-01-10T23:00:00-05:00"},
            {"id": 2, "seen": "2026-01-11T01:00:00Z"},
            {"id": 3, "seen": "2026-01-11T04:00:00Z"},
            {"id": 4, "seen": "n/a"},
        ]
    ),
    "u": Bag([{"no": 1, "noted": "2026-01-11T04:00:00+00:00"}, {"no": 2, "noted": "2026-01-12"}]),
}


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("SELECT VALUE [a.id, b.id] FROM k AS a, k AS b WHERE a.s < b.s", [[2, 1], [2, 3]]),
        ("SELECT VALUE [a.id, b.id] FROM k AS a, k AS b WHERE a.s = b.s AND a.id < b.id", [[1, 3]]),
        ("SELECT VALUE [k.id, u.no] FROM k JOIN u ON k.s = u.noted", [[1, 1], [3, 1]]),
        ("SELECT VALUE [k.id, u.no] FROM u JOIN k ON k.s = u.noted", [[1, 1], [3, 1]]),
        ("SELECT VALUE id FROM k ORDER BY s, id", [2, 1, 3, 4]),
        ("SELECT VALUE COUNT(DISTINCT s) FROM k", [2]),
        ("SELECT VALUE id FROM k WHERE s IN ('2026-01-11T04:00Z')", [1, 3]),
        ("SELECT VALUE id FROM k WHERE s NOT IN (SELECT noted FROM u)", [2]),
        ("SELECT VALUE id FROM k WHERE CASE s WHEN '2026-01-11T04:00Z' THEN true ELSE false END", [1, 3]),
        ("SELECT VALUE id FROM k WHERE NULLIF(s, '2026-01-11T04:00Z') IS NOT NULL", [2]),
        ("SELECT VALUE id FROM t WHERE seen IN (SELECT s FROM k WHERE k.id = 1)", [1, 3]),
        ("SELECT VALUE id FROM t WHERE seen = (SELECT MAX(s) FROM k)", [1, 3]),
        # A text that is no time differs from all times, as values of different types do.
        ("SELECT VALUE id FROM t WHERE seen <> TIMESTAMP '2026-01-11 04:00'", [2, 4]),
        ("SELECT VALUE id FROM t WHERE NOT seen = TIMESTAMP '2026-01-11 04:00'", [2, 4]),
        ("SELECT VALUE id FROM t WHERE seen < (SELECT MAX(s) FROM k)", [2]),
        ("SELECT VALUE COUNT(*) FROM (SELECT s FROM k UNION SELECT noted FROM u)", [4]),
        ("SELECT VALUE COUNT(*) FROM (SELECT s FROM k INTERSECT SELECT noted FROM u)", [1]),
        ("SELECT VALUE CAST(s AS STRING) FROM k WHERE id = 1", ["2026-01-10T23:00:00-05:00"]),
        ("PIVOT k.id AT k.s FROM k WHERE k.id = 2", {"2026-01-11T01:00:00Z": 2}),
    ],
)
def test_times_computed_in_a_subquery_are_times_outside(query: str, expected: Any) -> None:
    statement = f"WITH k AS (SELECT id, CAST(seen AS TIMESTAMP) AS s FROM t) {query}"  # noqa: S608
    assert plan(statement, SEEN, permissive=True).run(SEEN) == expected


DAYS = {
    "t": Bag(
        [
            {"id": 1, "d": "2026-01-05", "n": 1},
            {"id": 2, "d": "2026-01-06", "n": 2},
            {"id": 4, "d": "2026-01-08"},
        ]
    ),
    "free": Bag([{"day": "2026-01-05", "n": 1}, {"day": "2026-01-08", "n": 1}]),
}


@pytest.mark.parametrize(
    ("condition", "parameters", "ids"),
    [
        ("(t.d, t.n) NOT IN (SELECT VALUE [free.day, free.n] FROM free)", [], [2]),
        ("(CAST(t.d AS DATE), t.n) IN (SELECT VALUE [free.day, free.n] FROM free)", [], [1]),
        ("CAST(t.d AS DATE) NOT IN (SELECT free.day FROM free)", [], [2]),
        ("(t.d, t.n) NOT IN (SELECT free.day, free.n FROM free)", [], [2]),
        ("(t.d, t.n) = (SELECT free.day, free.n FROM free LIMIT 1)", [], [1]),
        ("(id, n) NOT IN (?)", [[[1, 1], [2, 2]]], [4]),
        ("(d, n) <> ?", [["2026-01-08", 1]], [1, 2]),
        ("(d, n) NOT IN ?", [[["2026-01-08", 1]]], [1, 2]),
        ("(id, n) > ?", [[1, 1]], [2, 4]),
        ("(id, n) IN (?, ?)", [[1, 1], [2, 2]], [1, 2]),
        ("(id, n) IN ((?, ?))", [1, 1], [1]),
        ("(id, d) IN ((1, '2026-01-05T00:00Z'))", [], []),
        ("(t.id, t.n) IN (SELECT 1, 1 UNION SELECT free.n, 2 FROM free)", [], [1]),
        ("(id, n) IS NOT NULL", [], [1, 2]),
        ("(d, n) IS DISTINCT FROM (DATE '2026-01-05', 1)", [], [2, 4]),
    ],
)
def test_rows_are_compared_as_in_sql(condition: str, parameters: list[Any], ids: list[int]) -> None:
    rows = plan(f"SELECT VALUE id FROM t WHERE {condition}", DAYS).run(DAYS, parameters)  # noqa: S608
    assert sorted(rows) == ids


def test_no_long_text_is_kept_as_a_time() -> None:
    """The memory of times that were parsed is bounded."""
    text = "2026-12-24T18:00:00." + "0" * 100
    assert time_in(text) is text


def test_literals_of_equal_value_keep_their_own_aggregates() -> None:
    statement = (
        "SELECT MAX(1) AS a, MAX(TRUE) AS b, STRING_AGG(DISTINCT CAST(n + 1 AS STRING), ',' "
        "ORDER BY CAST(n + 1.0 AS STRING)) AS c FROM [2, 1] AS n"
    )
    (row,) = plan(statement, []).rows({})
    assert (type(row["a"]), row["b"], row["c"]) == (int, True, "2,3")
    assert parse("1").tree != parse("TRUE").tree
