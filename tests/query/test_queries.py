"""What a query gives: against plain Python on random data, and whatever its text."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stele.query.errors import QueryError
from stele.query.execute.run import Table
from stele.query.plan.statement import plan
from stele.query.syntax.tokens import without_literals
from stele.query.values.model import MISSING
from stele.query.values.names import fold, in_other_case
from stele.query.values.order import order_key

VALUES = st.sampled_from([0, 1, 2, "a", "b", None, True])
TABLE = st.lists(st.dictionaries(st.sampled_from("xyz"), VALUES), max_size=8)


def rows(statement: str, tables: dict[str, Any], *parameters: Any) -> list[Any]:
    return list(plan(statement, tables, permissive=True).rows(tables, parameters))


def alike(found: list[Any], expected: list[Any]) -> bool:
    return sorted(map(order_key, found)) == sorted(map(order_key, expected))


def same(left: Any, right: Any) -> bool:
    return left is not None and type(left) is type(right) and left == right


@pytest.mark.system
@given(TABLE, TABLE)
def test_joins_are_what_nested_loops_find(a: list[dict[str, Any]], b: list[dict[str, Any]]) -> None:
    tables = {"a": a, "b": b}
    pairs = [(left, right) for left in a for right in b if same(left.get("x"), right.get("y"))]
    inner = [{"l": left, "r": right} for left, right in pairs]
    for statement in (
        "SELECT l, r FROM a AS l JOIN b AS r ON l.x = r.y",
        "SELECT l, r FROM a AS l, b AS r WHERE r.y = l.x",
        "SELECT l, r FROM a AS l, b AS r WHERE r.y || '' = l.x || '' OR (l.x = r.y AND NOT r.y IS STRING)",
    ):
        assert alike(rows(statement, tables), inner), statement
    lonely_left = [{"l": left, "r": None} for left in a if not any(left is each for each, _ in pairs)]
    lonely_right = [{"l": None, "r": right} for right in b if not any(right is each for _, each in pairs)]
    for kind, expected in (
        ("LEFT", inner + lonely_left),
        ("RIGHT", inner + lonely_right),
        ("FULL", inner + lonely_left + lonely_right),
    ):
        statement = "SELECT l, r FROM a AS l JOIN b AS r ON l.x = r.y".replace("JOIN", f"{kind} JOIN")
        assert alike(rows(statement, tables), expected), kind


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_a_comment_ends_with_its_line(line_end: str) -> None:
    statement = "SELECT VALUE x FROM a -- all of them", "WHERE x = 2"
    assert rows(line_end.join(statement), {"a": [{"x": 1}, {"x": 2}]}) == [2]


def test_joined_sources_are_found_for_each_row_before_them() -> None:
    tables = {"a": [{"x": 1}, {"x": 2}], "b": [{"y": 1}], "c": [{"z": 3}]}
    statement = "SELECT VALUE a.x FROM a, b JOIN c ON b.y < c.z WHERE c.z = a.x + b.y"
    assert rows(statement, tables) == [2]


def test_a_query_behind_in_stands_for_the_values_of_its_column() -> None:
    tables = {"a": [{"x": 1}, {"x": 2}], "b": [{"y": 2}]}
    assert rows("SELECT VALUE x FROM a WHERE x IN (SELECT y FROM b)", tables) == [2]
    assert rows("SELECT VALUE x FROM a WHERE x NOT IN (SELECT y FROM b)", tables) == [1]
    assert rows("SELECT VALUE x FROM a WHERE x IN (SELECT y FROM b UNION SELECT y + 2 FROM b)", tables) == [2]
    with pytest.raises(QueryError, match="a query after IN must have one column, and this one has 2"):
        rows("SELECT VALUE x FROM a WHERE x NOT IN (SELECT y, 1 AS z FROM b)", tables)


def test_in_with_parentheses_compares_with_the_value_itself() -> None:
    tables = {"a": [{"x": 1, "y": 1, "z": [1]}]}
    assert rows("SELECT VALUE [x IN (a.y), x IN (a.z), x IN a.z] FROM a", tables) == [[True, False, True]]


def test_a_set_operation_is_ordered_by_its_columns_before_variables_around_it() -> None:
    tables = {"t": [{"n": 1}, {"n": 2}]}
    query = "SELECT o.n FROM t AS o UNION SELECT o.n + 5 AS n FROM t AS o ORDER BY n DESC LIMIT 1"
    assert rows(f"SELECT VALUE ({query}) FROM t AS n", tables) == [7, 7]  # noqa: S608


@pytest.mark.extended
def test_a_value_is_looked_up_among_many_and_not_compared_with_each() -> None:
    """It would take minutes."""
    tables = {"t": [{"x": n} for n in range(20_000)]}
    odd = list(range(1, 40_000, 2))
    for condition, *parameters in (
        ("x IN ?", odd),
        (f"x IN ({','.join('?' * len(odd))})", *odd),
        ("x NOT IN (SELECT o.x FROM t AS o WHERE o.x % 2 = 0)",),
    ):
        assert rows(f"SELECT COUNT(*) AS n FROM t WHERE {condition}", tables, *parameters) == [{"n": 10_000}]  # noqa: S608


@given(TABLE)
def test_groups_are_what_sets_find(a: list[dict[str, Any]]) -> None:
    found = rows("SELECT x, COUNT(*) AS n, SUM(CAST(y AS INT)) AS s FROM a GROUP BY x", {"a": a})
    groups: dict[Any, list[dict[str, Any]]] = {}
    for each in a:
        groups.setdefault(order_key(each.get("x")), []).append(each)
    assert [each["n"] for each in found] == [len(each) for each in groups.values()]
    for each, members in zip(found, groups.values(), strict=True):
        numbers = [int(other["y"]) for other in members if type(other.get("y")) in (int, bool)]
        assert each["s"] == (sum(numbers) if numbers else None)


PARTS = {
    "t": [
        {"n": 1, "b": {"c": 1, "d": [1, {"x": 1, "y": 2}]}},
        {"n": 2, "b": 3, "C": 4},
    ]
}


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("SELECT * EXCLUDE t.b FROM t", [{"n": 1}, {"n": 2, "C": 4}]),
        ("SELECT t.* EXCLUDE t.b.c, t['n'], t.c FROM t", [{"b": {"d": [1, {"x": 1, "y": 2}]}}, {"b": 3}]),
        ("SELECT VALUE t.b EXCLUDE t.b.d[*].x, t.b.d[0] FROM t", [{"c": 1, "d": [{"y": 2}]}, 3]),
        ("SELECT VALUE n EXCLUDE t.n FROM t WHERE n > 1 ORDER BY n", [MISSING]),
        ("SELECT n, m FROM t LET n + 1 AS m, m * 2 AS k WHERE k > 4 ORDER BY k", [{"n": 2, "m": 3}]),
        # The names of LET hide fields, in conditions that an index could serve, too.
        ("SELECT VALUE t.n FROM t LET 5 AS n WHERE n = 5 ORDER BY n", [1, 2]),
        ("SELECT * FROM t LET 1 AS m WHERE n = 2", [{"n": 2, "b": 3, "C": 4}]),
        ("SELECT m, COUNT(*) AS k FROM t LET n > 0 AS m GROUP BY m", [{"m": True, "k": 2}]),
        ("SELECT VALUE COLL_COUNT(g) FROM t WHERE n > 5 GROUP ALL AS g", [0]),
        # A table has no fields, so the second `t` is the document.
        ("SELECT VALUE d FROM t, t.b.d AS d", [1, {"x": 1, "y": 2}, MISSING]),
        ("SELECT VALUE n FROM t WHERE EXISTS(SELECT * FROM t.b.d AS d WHERE d = 1)", [1]),
        ("SELECT VALUE t['n'] + t[?] FROM t", [2, 4]),
        ("SELECT VALUE t[CAST('n' || '' AS STRING)] FROM t", [1, 2]),
        ("SELECT VALUE t['n' || ''] FROM t", [MISSING, MISSING]),
    ],
)
def test_parts_are_hidden_and_values_named(statement: str, expected: list[Any]) -> None:
    assert rows(statement, PARTS, *["n"] * statement.count("?")) == expected


@given(st.lists(st.text("aAzäÄσΣςİıK", max_size=3)), st.text("aAzäÄσΣςİıK", max_size=3))
def test_a_name_is_found_in_another_case(names: list[str], wanted: str) -> None:
    folded = fold(wanted)
    same = next((each for each in names if fold(each) == folded), None)
    assert in_other_case({each: each for each in names}, folded, None) == same


def test_a_counted_table_is_not_read_for_its_number_of_documents() -> None:
    def read() -> Iterator[tuple[str, Any]]:
        raise AssertionError("the documents are read")

    tables = {"t": Table(read, lambda key: [], size=7, is_counted=True), "one": [1]}
    assert rows("SELECT COUNT(*) AS n, COUNT(*) * 2 AS m FROM t HAVING COUNT(*) > 6", tables) == [
        {"n": 7, "m": 14}
    ]
    assert rows("SELECT VALUE (SELECT COUNT(*) FROM t) + x FROM one AS x", tables) == [8]
    for other in ("COUNT(x) FROM t", "COUNT(*) FROM t WHERE x = 1", "COUNT(*) FROM t, one"):
        with pytest.raises(AssertionError):
            rows(f"SELECT {other}", tables)


def test_strict_mode_unpivots_objects_only() -> None:
    assert rows("SELECT VALUE n FROM UNPIVOT 1 AS v AT n", {}) == ["_1"]
    with pytest.raises(QueryError, match="UNPIVOT needs an object"):
        plan("SELECT VALUE n FROM UNPIVOT 1 AS v AT n", {}, strict=True).run({})


def test_only_letters_from_a_to_z_have_two_cases() -> None:
    """As in indexes."""
    tables = {"t": [{"ä": 1, "Ä": 2, "B": 1}, {"ä": 1, "Ä": 3, "b": 1}]}
    assert rows("SELECT ä, b, COUNT(*) AS n FROM t GROUP BY ä, b", tables) == [{"ä": 1, "b": 1, "n": 2}]
    assert len(rows("SELECT ä, Ä FROM t GROUP BY ä, Ä", tables)) == 2


@given(TABLE, st.integers(0, 4), st.integers(0, 4))
def test_an_order_is_total_and_pages_lose_nothing(a: list[dict[str, Any]], limit: int, offset: int) -> None:
    whole = rows("SELECT VALUE t FROM a AS t ORDER BY t.x DESC, t.y, t.z", {"a": a})
    keys = [(order_key(each.get("y")), order_key(each.get("z"))) for each in whole if each.get("x") == 2]
    assert keys == sorted(keys)
    page = rows(
        "SELECT VALUE t FROM a AS t ORDER BY t.x DESC, t.y, t.z LIMIT ? OFFSET ?", {"a": a}, limit, offset
    )
    assert page == whole[offset : offset + limit]


def test_a_key_is_looked_up_where_its_name_belongs() -> None:
    def table(*keys: str) -> Table:
        documents = {key: {"in": key} for key in keys}
        return Table(
            lambda: iter(documents.items()), lambda key: [(key, documents[key])] if key in documents else []
        )

    tables = {"a": table("k", "l"), "b": table("l", "m")}
    assert rows("SELECT VALUE a FROM a BY id WHERE id = 'l'", tables) == [{"in": "l"}]
    with pytest.raises(QueryError, match="'id' is the name of two variables"):
        rows("SELECT a, b FROM a BY id, b BY id WHERE id = 'l'", tables)


@pytest.mark.system
@pytest.mark.parametrize(
    ("operator", "count"), [("OR", 1), pytest.param("AND", 0, marks=pytest.mark.extended)]
)
def test_chains_of_conditions_may_be_long(operator: str, count: int) -> None:
    statement = f" {operator} ".join(["SELECT VALUE x FROM t WHERE x = 0", *["x = 1999"] * 2_000])
    assert len(rows(statement, {"t": [{"x": 1999}, {"x": "a"}]})) == count


def test_joins_within_queries_within_joins_are_planned_in_no_time() -> None:
    """Each level once: with five times for each, this would take hours."""
    statement = "SELECT VALUE x FROM t"
    for _ in range(9):
        statement = " ".join(
            ["SELECT VALUE a.x FROM t AS a, t AS b WHERE a.x = b.x AND a.x IN (", statement, ")"]
        )
    assert rows(statement, {"t": [{"x": 1}]}) == [1]


WORDS = """
SELECT VALUE FROM WHERE GROUP BY ORDER LIMIT AS AT UNPIVOT PIVOT JOIN LEFT ON AND OR NOT IN LIKE
BETWEEN IS NULL MISSING CASE WHEN THEN END COUNT SUM ( ) [ ] { } << >> , . * + - / = < || ? @ : 1
2.5 'a' t x y t.x UNION OUTER EXCEPT HAVING DISTINCT CAST INT SUBSTRING DATE_ADD YEAR SET REMOVE INSERT INTO
"""


def test_the_current_time_is_no_field() -> None:
    documents = [{"due": "2001-01-01"}, {"due": "9998-01-01", "current_date": 1}]
    for time in ("CURRENT_DATE", "current_timestamp", "CURRENT_TIMESTAMP()", "UTCNOW()"):
        overdue = f"SELECT VALUE due FROM t WHERE due < {time}"  # noqa: S608
        assert rows(overdue, {"t": documents}) == ["2001-01-01"]
    names = 'SELECT VALUE [t.current_date, "current_date"] FROM t WHERE due > CURRENT_DATE'
    assert rows(names, {"t": documents}) == [[1, 1]]


def test_a_statement_has_one_time() -> None:
    (found,) = rows("SELECT VALUE [COUNT(DISTINCT UTCNOW()), COUNT(DISTINCT NOW())] FROM t", {"t": [1] * 999})
    assert found == [1, 1]
    assert rows("SELECT VALUE UNIX_TIMESTAMP() = UNIX_TIMESTAMP(UTCNOW()) FROM t", {"t": [1]}) == [True]


def test_texts_of_documents_are_compared_with_times() -> None:
    tables = {"t": [{"due": "2026-12-22T10:00:00Z"}, {"due": "2027-01-01"}, {"due": "soon"}, {"due": 5}, {}]}
    first = [tables["t"][0]]
    assert rows("SELECT * FROM t WHERE due < `2026-12-22T10:00:01Z`", tables) == first
    assert rows("SELECT * FROM t WHERE `2026T` < due AND due <= `2026-12-31`", tables) == first
    assert rows("SELECT * FROM t WHERE due BETWEEN `2026-12T` AND `2026-12-31`", tables) == first


BEGINNINGS = (
    "",
    "SELECT ",
    "SELECT ",
    "INSERT INTO t ",
    "UPDATE t SET ",
    "FROM t WHERE x = 1 ",
    "DELETE FROM t ",
)


def test_literals_and_comments_can_be_left_out() -> None:
    for statement, shown in (
        (
            "INSERT INTO t VALUE {'name' : 'Ada', 'n': [1.5, -2]} AT 'x''y' -- Ada",
            "INSERT INTO t VALUE {? : ?, ?: [?, ?]} AT ?",
        ),
        (
            "UPDATE t SET ill = true, a = -250, b = b - 1, c = NULL WHERE t.true IS NOT NULL AND d IS FALSE",
            "UPDATE t SET ill = ?, a = ?, b = b - ?, c = ? WHERE t.true IS NOT NULL AND d IS ?",
        ),
        (
            "SELECT \"a b\" /* Ada */ FROM t WHERE d > DATE '2020-01-01' AND i = `2020T`",
            'SELECT "a b" FROM t WHERE d > DATE ? AND i = ?',
        ),
    ):
        found = without_literals(statement)
        assert found == shown
        assert without_literals(found) == found


@pytest.mark.system
def test_no_text_does_worse_than_an_error() -> None:
    dice = random.Random(7)
    tables = {"t": [{"x": 1, "y": "a"}, {"x": None}, {}], "x": 3}
    answered = 0
    for _ in range(20_000):
        text = dice.choice(BEGINNINGS) + " ".join(dice.choices(WORDS.split(), k=dice.randint(1, 12)))
        try:
            made = plan(text, tables)
            list((made.rows if made.changes is None else made.changed)(tables, [1] * made.parameters))
            answered += 1
        except QueryError:
            pass
    assert answered > 100


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("SELEC x FROM t", "did you mean SELECT"),
        ("SELECT x FORM t", "did you mean FROM"),
        ("SELECT * FROM tt", "did you mean t"),
        ("SELECT order FROM t", "found 'order'; a field or table of this name is \"order\", in quotes"),
        ("SELECT UPER(x) FROM t", "did you mean UPPER"),
        ("SELECT x, COUNT(*) FROM t", "neither grouped nor within an aggregate"),
        ("SELECT x FROM t WHERE x = $1", "column 27: a parameter is a question mark"),
        ("SELECT x FROM t WHERE x = :id", "column 27: a parameter is a question mark"),
        ("SELECT x FROM t WHERE x = %s", "column 27: a parameter is a question mark"),
        ("SELECT x FROM t WHERE x = %(id)s", "column 27: a parameter is a question mark"),
        ("SELECT x::words FROM t", "expected a type such as INT or STRING"),
        ("SELECT x FROM t WHERE x = ANY(ARRAY[1, 2])", "column 27: ANY takes no array here: write x IN"),
        ("SELECT x FROM t WHERE x <> ALL($1)", "column 28: ALL takes no array here: write x IN"),
        ("SELECT x, y AS x FROM t", "two columns are named 'x'"),
        ("SELECT * FROM t AS a, t AS b", "two columns of \\* are named 'x'"),
        ("SELECT x FROM t WHERE COUNT(x) > 1", "COLL_COUNT"),
        ("SELECT x / 0 FROM t", "division by zero"),
        ("SELECT -1e400", "column 9: 1e400 is too large"),
        ("9" * 5000, "column 1: a number is too large"),
        ("SELECT CAST('1e400' AS FLOAT)", "a number is too large"),
        ("SELECT CAST(x * 999.996 AS DECIMAL(5, 2)) FROM t", "999.996 is beyond DECIMAL\\(5, 2\\)"),
        ("SELECT `1e400`", "1e400 is too large"),
        ("(" * 1000, "nested more than"),
        ("SELECT COALESCE(SUM(x), 0) FROM << {'x': '12.50'} >> AS t", "'12.50' is a text: convert"),
        ("SELECT COALESCE(SUM(t.x * 2), 0) FROM << {'x': '12.50'} >> AS t", "'12.50' is a text: convert"),
        ("SELECT ROUND(-t.x) FROM << {'x': '12.50'} >> AS t", "'12.50' is a text: convert"),
        ("SELECT * FROM t WHERE (x, n) IN (SELECT * FROM t)", "name 2 columns"),
        ("SELECT * FROM t WHERE (x, n) IN ([[1, 2, 3]])", "IN needs rows of 2 values"),
        ("SELECT 'Invoice ' || 7", "takes texts: write the whole in quotes"),
        ("SELECT x FROM t LIMIT 'all'", "LIMIT takes a whole number"),
        ("SELECT x FROM t OFFSET -5", "OFFSET takes a whole number"),
        ("'a", "a text begins here and does not end"),
        ("SELECT 1 /* a", "column 10: a comment begins here and does not end"),
    ],
)
def test_errors_say_what_to_change(statement: str, message: str) -> None:
    with pytest.raises(QueryError, match=message):
        rows(statement, {"t": [{"x": 1, "y": 2}]})


@pytest.mark.parametrize(
    "condition",
    [
        "id = 1002",
        "1002 = id",
        "id IN ('a', 1002)",
        "id BETWEEN 'a' AND 1002",
        "k = 1 OR @id < 1002",
        "id = true",
        "id LIKE 5",
        "CASE id WHEN 5 THEN true END",
        "id = ?",
        "id LIKE ?",
        "id IN ?",
        "id IN (?)",
    ],
)
@pytest.mark.parametrize("value", [1002, True, ["a"]])
def test_a_key_is_compared_with_text(condition: str, value: Any) -> None:
    given = [["a", value]] if condition in ("id IN ?", "id IN (?)") else [value] * condition.count("?")
    with pytest.raises(QueryError, match="keys are text"):
        rows(f"SELECT * FROM t BY id WHERE {condition}", {"t": []}, *given)  # noqa: S608
    for statement in ("UPDATE t BY id SET k = 2", "DELETE FROM t BY id"):
        with pytest.raises(QueryError, match="keys are text"):
            plan(f"{statement} WHERE {condition}", ["t"]).changed({"t": []}, given)


def test_a_document_may_contain_its_key() -> None:
    tables = {"t": Table(lambda: iter([("7", {"id": 7}), ("a", {"id": "a"}), ("b", {})]), lambda _: [])}
    keys = [{"id": "7"}, {"id": "a"}, {"id": "b"}]
    assert rows("SELECT * FROM t BY id", tables) == keys
    assert rows("SELECT t.*, id FROM t BY id", tables) == keys
    assert rows("SELECT id, t.* FROM t BY id", tables) == keys
    tables = {"t": Table(lambda: iter([("a", {"id": "b"})]), lambda _: [])}
    with pytest.raises(QueryError, match="BY key, or leave it out with SELECT t"):
        rows("SELECT * FROM t BY id", tables)
    assert rows("SELECT t.* FROM t BY id", tables) == [{"id": "b"}]
    assert rows("SELECT * FROM t BY key", tables) == [{"id": "b", "key": "a"}]


def test_other_values_are_compared_with_numbers() -> None:
    tables = {"t": [{"id": 1}, {"id": "1"}]}
    assert rows("SELECT VALUE id FROM t BY key WHERE id = ? AND key IS MISSING", tables, 1) == [1]
    assert rows("SELECT VALUE id FROM t BY key WHERE ? = 1 OR key = ?", tables, 1, "a") == [1, "1"]


def test_literals_and_casts_keep_their_digits() -> None:
    for written in ("99999999999999.99", "1e-400", "0.1000000000000000055", "`1.5e-324`"):
        assert rows(f"SELECT VALUE {written} FROM [1] AS t", {}) == [Decimal(written.strip("`"))]  # noqa: S608
    cast = "SELECT VALUE CAST(? AS DECIMAL(16, 2)) FROM [1] AS t"
    assert rows(cast, {}, "99999999999999.99") == [Decimal("99999999999999.99")]
    rounded = "SELECT VALUE [CAST(x AS DECIMAL(2, 1)), CAST(x AS DECIMAL(2))] FROM [2.5, 0.25, 3] AS x"
    assert rows(rounded, {}) == [[2.5, 3.0], [0.3, 0.0], [3, 3]]
    kept = "SELECT VALUE [1e5, .5, 5., 0.10, 0e-400, `1.5d0`] FROM [1] AS t"
    assert rows(kept, {}) == [[1e5, 0.5, 5.0, 0.1, 0.0, 1.5]]


def test_ion_texts_keep_their_characters() -> None:
    written = r"""`{"é\n": "é\t\"\u00e9\x41\?\uD83D\uDE00\U0001F600"}`"""
    assert rows(f'SELECT VALUE {written}."é\n" FROM [1] AS t', {}) == ['é\t"éA?😀😀']  # noqa: S608


def test_window_functions_rank_groups_and_refuse_what_they_do_not_support() -> None:
    tables = {"t": [{"x": 1, "y": 5}, {"x": 1, "y": 6}, {"x": 2, "y": 7}]}
    grouped = "SELECT x, RANK() OVER (ORDER BY COUNT(*) DESC) AS n FROM t GROUP BY x ORDER BY n"
    assert rows(grouped, tables) == [{"x": 1, "n": 1}, {"x": 2, "n": 2}]
    for expression, message in (
        ("RANK()", "expected OVER (ORDER BY …) after RANK"),
        ("UPPER(x) OVER ()", "OVER follows CUME_DIST, DENSE_RANK"),
        ("COUNT(DISTINCT x) OVER ()", "an aggregate without DISTINCT"),
        ("SUM(x) OVER (RANGE 2 PRECEDING)", "needs ORDER BY with one number"),
        ("LAG() OVER (ORDER BY x)", "LAG takes 1 to 3 arguments, and got 0"),
        ("LAG(x, -1) OVER (ORDER BY x)", "LAG takes a distance from 0 on, and got -1"),
    ):
        with pytest.raises(QueryError, match=re.escape(message)):
            rows(f"SELECT {expression} AS n FROM t", tables)  # noqa: S608
    with pytest.raises(QueryError, match="filter it in an outer query"):
        rows("SELECT x FROM t WHERE RANK() OVER (ORDER BY x) = 1", tables)


def test_a_subquery_sees_what_its_outer_query_has_grouped() -> None:
    tables = {"t": [{"x": 1, "y": 1}, {"x": 1, "y": 2}], "u": [{"z": 1}]}
    counted = "SELECT t.x, (SELECT COUNT(*) AS n FROM u WHERE u.z = t.x) AS n FROM t GROUP BY x"
    assert rows(counted, tables) == [{"x": 1, "n": 1}]
    assert rows("SELECT t.x IS NULL AS n, COUNT(*) AS c FROM t GROUP BY x IS NULL", tables) == [
        {"n": False, "c": 2}
    ]
    # A table of this name must not take the place of the variable.
    for statement in (
        "SELECT t.y, COUNT(*) AS n FROM t",
        "SELECT x FROM t GROUP BY x HAVING EXISTS(SELECT * FROM u WHERE u.z = t.y)",
    ):
        with pytest.raises(QueryError, match="'t' is neither grouped nor within an aggregate"):
            rows(statement, tables)
