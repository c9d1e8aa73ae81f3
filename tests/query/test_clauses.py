"""Forms of PartiQL's clauses, and clauses that must not be ignored."""

import pytest

from stele.query.errors import QueryError
from stele.query.plan.statement import plan
from stele.query.syntax.schema import Index
from tests.query.indexed import Indexed

TABLES = {
    "E": {"e": {"id": 2}},
    "none": {},
    "t": {
        "a": {"n": 1, "home": {"city": "Bern"}, "xs": [{"p": 1}]},
        "b": {"n": 2, "rare": 7, "xs": [{"p": 2, "q": 3}]},
    },
}


def run(statement, *parameters, context=None):
    """Rows, or those of RETURNING."""
    on = Indexed(TABLES, {"E": [], "none": [], "t": [Index("by_rare", ("rare",))]})
    made = plan(statement, TABLES, indexes=on.indexes)
    if made.changes is None:
        return list(made.rows(on.tables, parameters, context))
    return [
        row
        for each in made.changed(on.tables, parameters, context)
        for row in each.returned or [each.document]
    ]


@pytest.mark.parametrize(
    ("kind", "keeps_left", "keeps_right"),
    [
        ("", False, False),
        ("INNER", False, False),
        ("LEFT", True, False),
        ("LEFT OUTER", True, False),
        ("RIGHT", False, True),
        ("RIGHT OUTER", False, True),
        ("FULL", True, True),
        ("FULL OUTER", True, True),
        ("OUTER", True, True),
    ],
)
@pytest.mark.parametrize("form", ["{} {} CROSS JOIN {}", "{} {} JOIN {} ON TRUE"])
def test_joins_without_a_condition(kind, keeps_left, keeps_right, form):
    def joined(left, right):
        sources = form.format(f"{left} l", kind, f"{right} r")
        return run(f"SELECT VALUE [l.id, r.id] FROM {sources}")  # noqa: S608

    assert joined("E", "E") == [[2, 2]]
    assert joined("E", "none") == [[2, None]] * keeps_left
    assert joined("none", "E") == [[None, 2]] * keeps_right


@pytest.mark.parametrize(
    ("statement", "rows"),
    [
        ("SELECT VALUE @E FROM [1]", [[{"id": 2}]]),
        ("SELECT @e AS x FROM t WHERE n = 1", [{"x": [{"id": 2}]}]),
        ("SELECT VALUE @E[*].id FROM [1]", [[2]]),
        ("SELECT VALUE [k, x.id] FROM @E AS x BY k", [["e", 2]]),
        ("SELECT VALUE @E FROM [1] AS E", [1]),
        ("SELECT VALUE x.n FROM t AS E, @E AS x", [1, 2]),
        ("SELECT VALUE v FROM (VALUES (7), (8, 9)) AS v", [[7], [8, 9]]),
        ("SELECT VALUE v FROM (VALUES ((1, 2)), ([3]), (4) + (1), 6) AS v", [[[1, 2]], [[3]], 5, 6]),
        ("SELECT VALUE n FROM t WHERE n IN (VALUES (2), (3))", [2]),
        ("SELECT VALUE n FROM t WHERE n NOT IN (VALUES (2) UNION VALUES (3))", [1]),
        ("SELECT VALUE n FROM t WHERE (n, 0) IN (VALUES (2, 0))", [2]),
        ("INSERT INTO t SELECT * FROM E RETURNING *", [{"id": 2}]),
        ("INSERT INTO t (n) SELECT id FROM E RETURNING ALL NEW n", [{"n": 2}]),
        ("INSERT INTO t SELECT 5 RETURNING _1", [{"_1": 5}]),
        ("UPDATE E SET id = 3 FROM t RETURNING E.id", [{"id": 3}]),
        ("DELETE FROM E USING t RETURNING *", [{"id": 2}]),
        ("FROM E, E.id REMOVE E.id", [{}]),
        ("SELECT id returning FROM E returning WHERE returning.id = 2", [{"returning": 2}]),
        ("SELECT VALUE n FROM t ORDER BY NULL, n DESC", [2, 1]),
        ("SELECT 'all' AS k, COUNT(*) AS c FROM t GROUP BY 'all'", [{"k": "all", "c": 2}]),
        # The name of an alias is also that of a real field.
        ("SELECT n AS rare FROM t WHERE rare = 7", [{"rare": 2}]),
        ("SELECT n AS rare FROM t WHERE rare = 1", []),
        ("SELECT n AS rare FROM t WHERE n = 1 AND RARE IS MISSING", [{"rare": 1}]),
        ("SELECT n AS id FROM t, E WHERE id = 1", []),
        ("SELECT COALESCE(t.z, 0) AS z FROM t WHERE z = 0", []),
        ("SELECT n AS z FROM t WHERE t.z = 1", []),
        ("SELECT n AS z FROM none WHERE z = 1", []),
        ("SELECT VALUE (SELECT p AS q FROM t.xs WHERE q = 3) FROM t", [None, 2]),
        ("SELECT z AS z FROM t LET n * 2 AS z WHERE z > 2", [{"z": 4}]),
        ("SELECT -n AS z FROM t ORDER BY z", [{"z": -2}, {"z": -1}]),
    ],
)
def test_rows(statement, rows):
    assert run(statement) == rows


def test_a_parameter_names_the_sort_key_in_brackets():
    assert run("SELECT VALUE n FROM t ORDER BY t[?] DESC", "n") == [2, 1]


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT * FROM t ORDER BY ?",
        "SELECT * FROM t ORDER BY n, 'n' DESC",
        "SELECT * FROM t ORDER BY LOWER(?)",
        "SELECT * FROM t ORDER BY 1 + 1",
        "SELECT n FROM t UNION SELECT id FROM E ORDER BY ?",
        "SELECT RANK() OVER (ORDER BY ?) FROM t",
        "SELECT COUNT(*) OVER (PARTITION BY ?) FROM t",
        "SELECT COUNT(*) FROM t GROUP BY ?",
        "SELECT n, RANK() OVER (ORDER BY 1) FROM t",
    ],
)
def test_a_constant_key_is_refused(statement):
    with pytest.raises(QueryError, match="BY takes a field"):
        run(statement, *["n"] * statement.count("?"))


@pytest.mark.parametrize(
    "statement", ["DELETE FROM t ORDER BY ? LIMIT 1", "UPDATE t SET n = 0 ORDER BY 'n' LIMIT 1"]
)
def test_a_constant_key_chooses_no_documents_to_change(statement):
    with pytest.raises(QueryError, match="BY takes a field"):
        plan(statement, TABLES)


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT n * 2 AS z FROM t WHERE z > 2",
        "SELECT n * 2 AS z FROM t WHERE Z IS NULL LIMIT 1",
        "SELECT home.city AS city FROM t WHERE city = 'Bern'",
        "SELECT home AS h FROM t WHERE h.city = 'Bern'",
        "SELECT n, COUNT(*) AS c FROM t WHERE c > 0 GROUP BY n",
        "SELECT n AS z FROM t JOIN E ON z = E.id",
        "SELECT x.p AS z FROM t, t.xs AS x WHERE z = 1",
        "SELECT n AS z FROM (SELECT n FROM t) AS q WHERE z = 1",
        "SELECT VALUE (SELECT p AS z FROM t.xs WHERE z = 1) FROM t",
        "SELECT n AS z FROM t ORDER BY -z",
        "SELECT n AS z, RANK() OVER (ORDER BY z) AS r FROM t",
        "SELECT RANK() OVER (ORDER BY n) AS r FROM t WHERE r = 1",
        "INSERT INTO E SELECT n AS z FROM t WHERE z = 1",
    ],
)
def test_an_alias_in_the_place_of_a_field_is_refused(statement):
    with pytest.raises(QueryError, match="alias of a column"):
        run(statement)


def test_an_alias_does_not_change_what_a_condition_counts():
    assert run("SELECT COUNT(*) AS cancelled FROM t WHERE t.cancelled = TRUE") == [{"cancelled": 0}]


@pytest.mark.parametrize("statement", ["SELECT * FROM t WHERE n = @e", "INSERT INTO t (n) VALUES (@e)"])
def test_a_named_parameter_is_no_table(statement):
    with pytest.raises(QueryError, match="question mark"):
        run(statement)


@pytest.mark.parametrize("indexes", [[], [Index("by_v", ("v",))]])
@pytest.mark.parametrize(
    "statement",
    [
        "DELETE FROM t ORDER BY v LIMIT 1",
        "UPDATE t SET n = 1 ORDER BY v DESC LIMIT 1",
        "DELETE FROM t BY k WHERE @k IN (SELECT VALUE @id FROM t AS u BY id ORDER BY u.v LIMIT 1)",
        "INSERT INTO t SELECT MAX(v) AS v FROM t",
    ],
)
def test_a_write_refuses_to_order_numbers_as_texts_also_by_an_index(statement, indexes):
    def changes(*values):
        on = Indexed({"t": {each: {"v": each} for each in values}}, {"t": indexes})
        return list(plan(statement, ["t"], indexes=on.indexes).changed(on.tables))

    assert len(changes("1.00", "2.00", "9.00")) == 1
    with pytest.raises(QueryError, match="another order than their numbers"):
        changes("1.00", "100.00", "9.00")
