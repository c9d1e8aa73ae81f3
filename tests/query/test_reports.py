"""WITH RECURSIVE, DATE_TRUNC and STRING_AGG. PostgreSQL judges their results in test_postgres.py."""

import pytest

from stele.query.errors import EvaluationFailed, QueryInvalid
from stele.query.execute import recursion
from stele.query.plan.statement import plan
from stele.query.syntax.schema import Index

LOTS = [{"id": "a"}, {"id": "b", "parent": "a"}, {"id": "c", "parent": "b"}, {"id": "x", "parent": "x"}]
INDEXES = {"lot": [Index("by_id", ("id",)), Index("by_parent", ("parent",))]}
TRACE = "WITH RECURSIVE t (id) AS (SELECT 'a' UNION {}) SELECT VALUE id FROM t"


def answer(text, *parameters, lots=LOTS):
    return [*plan(text, ["lot", "recursive"]).rows({"lot": lots, "recursive": [{"n": 1}]}, parameters)]


@pytest.mark.parametrize(
    "sources",
    [
        "t JOIN lot l ON l.parent = t.id",
        "lot l JOIN t ON l.parent = t.id",
        "lot l, t WHERE t.id = l.parent",
        "lot l JOIN lot p ON p.id = l.parent JOIN t ON p.id = t.id",
        "lot l JOIN t ON l.parent = t.id LEFT JOIN lot p ON p.id = l.parent",
        "lot l LEFT JOIN lot p ON p.id = l.parent JOIN t ON l.parent = t.id",
        "lot l RIGHT JOIN t ON l.parent = t.id WHERE l.id IS NOT NULL",
        "lot l JOIN (SELECT id FROM t) AS s ON l.parent = s.id",
        "lot l, [1] AS one, t WHERE l.parent = t.id",
    ],
)
def test_a_step_uses_indexes_however_its_join_is_written(sources):
    text = TRACE.format(f"SELECT l.id FROM {sources}")  # noqa: S608
    assert answer(text) == ["a", "b", "c"]
    readings = plan(text, ["lot"], indexes=INDEXES).readings
    assert readings
    assert all(each.access.fields for each in readings)


def test_a_join_with_the_result_uses_indexes():
    text = TRACE.format("SELECT l.id FROM t, lot l WHERE l.parent = t.id")
    text = text.removesuffix("id FROM t") + "l.id FROM lot l, t WHERE l.id = t.id"
    assert answer(text) == ["a", "b", "c"]
    assert all(each.access.fields for each in plan(text, ["lot"], indexes=INDEXES).readings)


def test_a_cycle_ends_with_union_or_limit_or_an_error(monkeypatch):
    text = "WITH RECURSIVE t (id) AS (SELECT ? {} SELECT l.id FROM lot l, t WHERE l.parent = t.id) "
    text += "SELECT * FROM t"
    assert answer(text.format("UNION"), "x") == [{"id": "x"}]
    assert answer(text.format("UNION ALL") + " LIMIT 3", "x") == [{"id": "x"}] * 3
    with pytest.raises(EvaluationFailed, match="10000 levels"):
        answer(text.format("UNION ALL"), "x")
    monkeypatch.setattr(recursion, "RECURSION_ROWS_MAX", 100)
    with pytest.raises(EvaluationFailed, match="100 rows"):
        answer(text.format("UNION ALL"), "x", lots=LOTS * 2)


@pytest.mark.parametrize(
    ("step", "reason"),
    [
        ("SELECT MAX(id) FROM t", "aggregate"),
        ("SELECT a.id FROM t a, t b", "only once"),
        ("SELECT l.id FROM lot l LEFT JOIN t ON TRUE", "outer join"),
        ("SELECT l.id FROM t FULL JOIN lot l ON TRUE", "outer join"),
        ("SELECT id FROM lot WHERE parent IN (SELECT id FROM t)", "subquery"),
        ("SELECT id FROM t ORDER BY id", "ORDER BY"),
        ("SELECT id FROM t UNION SELECT 'b'", "last UNION"),
        ("(SELECT 'b' EXCEPT SELECT id FROM t)", "EXCEPT"),
        ("SELECT id, 1 FROM t", "columns"),
    ],
)
def test_forms_that_postgres_refuses_are_refused(step, reason):
    with pytest.raises(QueryInvalid, match=reason):
        answer(TRACE.format(step))


def test_recursive_is_still_a_name():
    assert answer("SELECT n FROM recursive") == [{"n": 1}]
    assert answer("WITH recursive AS (SELECT 2 AS n) SELECT n FROM recursive") == [{"n": 2}]
    assert answer("WITH recursive (n) AS (SELECT 3) SELECT n FROM recursive") == [{"n": 3}]
    assert answer("WITH RECURSIVE recursive (n) AS (VALUES (4)) SELECT n FROM recursive") == [{"n": 4}]


def test_string_agg_does_not_depend_on_the_order_of_reading():
    text = "SELECT STRING_AGG(id, ?) AS plain, STRING_AGG(id, '' ORDER BY id = 'b') AS tied FROM lot"
    for lots in (LOTS, LOTS[::-1]):
        assert answer(text, "-", lots=lots) == [{"plain": "a-b-c-x", "tied": "acxb"}]


def test_date_trunc_takes_undeclared_times_in_utc():
    lots = [{"made": "2026-04-01T00:30:00+02:00"}, {"made": "2026-05-17"}]
    found = answer("SELECT VALUE CAST(DATE_TRUNC(quarter, made) AS STRING) FROM lot", lots=lots)
    assert found == ["2026-01-01T00:00:00Z", "2026-04-01"]


@pytest.mark.parametrize(
    ("column", "error"),
    [
        ("DATE_TRUNC('fortnight', made)", QueryInvalid),
        ("DATE_TRUNC(id, NOW())", EvaluationFailed),
        ("DATE_TRUNC('decade', DATE '0005-01-01')", EvaluationFailed),
        ("STRING_AGG(id)", QueryInvalid),
        ("STRING_AGG(DISTINCT id, ',' ORDER BY parent)", QueryInvalid),
        ("STRING_AGG([id], ',')", EvaluationFailed),
    ],
)
def test_wrong_arguments_are_refused(column, error):
    with pytest.raises(error):
        answer(f"SELECT {column} FROM lot")  # noqa: S608
