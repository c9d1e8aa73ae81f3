"""Names and types come from the declarations, and so do the warnings of likely mistakes."""

import json

import pytest

from stele.query.bind.result_columns import result_columns
from stele.query.errors import EvaluationFailed, QueryError, QueryInvalid
from stele.query.execute.run import RunContext
from stele.query.plan.statement import plan
from stele.query.syntax.declarations import parse_declaration
from stele.query.syntax.schema import Index
from stele.query.syntax.tokens import PERMISSIVE
from stele.query.values.answers import json_of
from stele.query.values.static_types import as_field
from stele.rules.declaration import type_text
from tests.query.indexed import Indexed

DEFINITIONS = {
    "a": ["no INT", "cap DECIMAL(9,2)", "label STRING"],
    "p": [
        *("acct INT", "amt DECIMAL(9,2)", "day DATE", "seen TIMESTAMP", "ref STRING", "tags ARRAY<STRING>"),
        *("o OBJECT<amount INT>", "lines ARRAY<OBJECT<amount INT>>"),
    ],
}
FIRST = {"acct": 1, "amt": "10.00", "day": "2026-01-31", "seen": "2026-01-31T10:00:00.000000Z", "ref": "9"}
DOCUMENTS = {
    "a": {"k": {"no": 1, "cap": "5.00"}},
    "p": {
        "1": FIRST | {"tags": ["x"], "o": {"amount": 1}, "lines": [{"amount": 2}]},
        "2": {"acct": 1, "amt": "7.00", "day": None, "ref": "10"},
    },
}
INDEXES = {"a": [Index("no", ("no",))], "p": [Index(each, (each,)) for each in ("acct", "amt", "day", "ref")]}


def declarations(closed=False):
    return {name: parse_declaration(each, closed=closed) for name, each in DEFINITIONS.items()}


def answer(text, *parameters, closed=False, strict=False, documents=DOCUMENTS):
    """The rows as JSON has them, and the warnings. Indexes must change neither."""
    declared, found = declarations(closed), []
    for indexes in ({}, INDEXES):
        tables = {
            name: Indexed({name: each}, indexes, declaration=declared[name]).tables[name]
            for name, each in documents.items()
        }
        made, context = (
            plan(text, tables, indexes=indexes, strict=strict, declarations=declared),
            RunContext(),
        )
        if made.changes is None:
            rows = made.rows(tables, parameters, context)
        else:
            rows = [
                each.returned[0] if each.returned else each.key
                for each in made.changed(tables, parameters, context)
            ]
        found.append((sorted(map(json_of, rows)), context.warnings))
    assert found[0] == found[1]
    return [*map(json.loads, found[0][0])], found[0][1]


@pytest.mark.parametrize("closed", [False, True])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("SELECT VALUE SUM(amt) FROM p GROUP BY COALESCE(day, '2026-01-31')", ["17.00"]),
        ("SELECT VALUE COUNT(DISTINCT CASE WHEN day IS NULL THEN '2026-01-31' ELSE day END) FROM p", [1]),
        ("SELECT VALUE COUNT(DISTINCT COALESCE(seen, '2026-01-31T12:00:00+02:00')) FROM p", [1]),
        ("SELECT VALUE MAX(COALESCE(NULLIF(amt, 7), '0.00')) FROM p", ["10.00"]),
        ("SELECT VALUE CASE WHEN amt > 7 THEN 0 ELSE amt END FROM p", ["0", "7.00"]),
        ("SELECT VALUE COALESCE(day, 'none') FROM p", ["2026-01-31", "none"]),
        ("SELECT VALUE no FROM a WHERE EXISTS (SELECT 1 FROM p WHERE p.acct = a.no AND cap > 1)", [1]),
        ("SELECT VALUE (SELECT SUM(amt - COALESCE(cap, 0)) FROM p WHERE acct = no) FROM a", ["7.00"]),
        ("SELECT VALUE (SELECT MAX(amt + cap) FROM p AS t WHERE acct = no) FROM a AS t", ["15.00"]),
        ("SELECT VALUE (SELECT COUNT(*) FROM p WHERE acct = no) FROM a GROUP BY no", [2]),
        ("SELECT VALUE n FROM a, LATERAL (SELECT COUNT(*) AS n FROM p WHERE acct = no) AS x", [2]),
        ("SELECT VALUE o.amount FROM p WHERE amt = 10 GROUP BY o", [1]),
        ("SELECT VALUE o.amount FROM p WHERE amt = 10 GROUP BY o AS x", [1]),
        ("SELECT acct AS g FROM p GROUP BY g", [{"g": 1}]),
        ("SELECT ACCT FROM a, p GROUP BY acct AS x", [{"ACCT": 1}]),
        ("SELECT VALUE b FROM (SELECT no, cap FROM a ORDER BY no) AS x (b)", [1]),
        ("WITH w (b) AS (SELECT no FROM a) SELECT VALUE b + c FROM w, (VALUES (1), (2)) AS v (c)", [2, 3]),
        (
            "SELECT VALUE COUNT(*) FROM (SELECT DISTINCT acct, NULLIF(seen, seen), label FROM p, a) AS x",
            [1],
        ),
        ("SELECT VALUE COUNT(*) FROM (SELECT label FROM a UNION SELECT NULL) AS x", [1]),
        ("SELECT VALUE COUNT(*) FROM (SELECT label FROM a EXCEPT SELECT NULL) AS x", [0]),
        ("SELECT VALUE MIN(ref) FROM p WHERE ref > '10' OR ref < '2'", ["10"]),
        ("DELETE FROM p WHERE COALESCE(NULLIF(amt, 7), 0) = '0.00'", ["2"]),
        ("UPDATE p SET amt = 1 WHERE ref > '10'", ["1"]),
        ("UPDATE p SET amt = cap FROM a WHERE acct = no RETURNING VALUE amt", ["5.00", "5.00"]),
        ("SELECT VALUE no FROM a WHERE " + "(no = 1 OR no = 2 AND " * 40 + "TRUE" + ")" * 40, [1]),
    ],
)
def test_valid_sql_has_its_answer_and_no_warning(text, expected, closed):
    assert answer(text, closed=closed) == (expected, [])


def test_a_parameter_takes_the_type_beside_it():
    text = "SELECT VALUE COUNT(DISTINCT COALESCE(day, ?)) FROM p"
    assert answer(text, "2026-01-31") == ([1], [])


@pytest.mark.parametrize("closed", [False, True])
def test_a_join_without_prefixes_uses_the_index(closed):
    text = "EXPLAIN SELECT * FROM p, a WHERE (acct = no AND amt > 1 OR acct = no AND cap > 1) AND label = 'x'"
    steps = plan(text, DOCUMENTS, indexes={"p": INDEXES["p"][:1]}, declarations=declarations(closed)).run({})
    assert [each.get("missing_index") for each in steps] == ["CREATE INDEX ON a (label)", None]
    assert "USING INDEX acct" in steps[1]["step"]


def test_a_join_makes_no_cross_product_where_an_equality_avoids_it():
    text = "EXPLAIN SELECT * FROM a, p AS far, p AS near WHERE no = near.acct AND near.ref = far.ref"
    steps = [each["step"] for each in plan(text, DOCUMENTS, declarations=declarations()).run({})]
    assert sum("HASH TABLE" in each for each in steps) == 2


def test_an_undeclared_field_comes_before_that_of_an_outer_query():
    def count(condition, *own):
        documents = DOCUMENTS | {"p": {str(key): {"acct": 1} | each for key, each in enumerate(own)}}
        text = f"SELECT VALUE (SELECT COUNT(*) FROM p WHERE {condition}) FROM a"  # noqa: S608
        rows, warnings = answer(text, documents=documents)
        return rows[0], len(warnings)

    assert count("no = 2", {"no": 2}, {"no": 3}) == (1, 0)
    assert count("no = a.no", {"no": 1}, {}) == (1, 0)
    assert count("no = 1", {"no": 2}, {}) == (0, 0)


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("SELECT COUNT(*) FROM p WHERE acount = 1", "acct"),
        ("SELECT SUM(p.amnt) FROM p WHERE acct = 1", "amt"),
        ("SELECT SUM(o.amont) FROM p", "amount"),
        ("SELECT SUM(l.amont) FROM p, p.lines AS l", "amount"),
        ("SELECT lines[0].amont FROM p", "amount"),
        ("DELETE FROM p WHERE dya IS NULL", "day"),
        ("INSERT INTO p VALUE {'acct': 2} RETURNING acount", "acct"),
    ],
)
def test_a_misspelt_field_is_refused_if_the_table_is_closed_and_otherwise_gets_a_warning(text, meant):
    with pytest.raises(QueryInvalid, match=f"did you mean {meant}"):
        answer(text, closed=True)
    (warning,) = answer(text)[1]
    assert f"did you mean {meant}" in warning


@pytest.mark.parametrize(
    "text",
    [
        "SELECT amt2 FROM p",
        "SELECT COUNT(*) FROM p WHERE amt2 = 1 AND acct = 1",
        "SELECT comment FROM p",
        'SELECT "acount" FROM p',
        "UPDATE p SET amt2 = amt2 + 1 WHERE amt2 = 1",
        "INSERT INTO p VALUE {'amt': 1, 'amt2': 2} RETURNING amt2",
    ],
)
def test_other_undeclared_fields_get_no_warning(text):
    documents = {"a": {}, "p": {"1": {"acct": 1}, "2": {"acct": 1, "amt2": 1}}}
    assert answer(text, documents=documents)[1] == []


@pytest.mark.parametrize(
    ("text", "parameters"),
    [
        ("SELECT * FROM p WHERE tags = 'x'", ()),
        ("SELECT * FROM p WHERE tags = ?", ("x",)),
        ("SELECT * FROM p WHERE tags LIKE 'x%'", ()),
        ("SELECT * FROM p WHERE 1 IN tags", ()),
        ("SELECT SUM(lines.amount) FROM p", ()),
        ("SELECT SUM(lines) FROM p", ()),
        ("SELECT * FROM p WHERE acct", ()),
        ("SELECT * FROM p WHERE acct = '1'", ()),
        ("SELECT * FROM p WHERE ref = 9", ()),
        ("SELECT * FROM p WHERE ref IN ?", ([9, 10],)),
        ("SELECT * FROM p WHERE acct = 2 AND amt > '1,50'", ()),
        ("SELECT * FROM p WHERE day BETWEEN ? AND '2026-12-31'", ("yesterday",)),
        ("SELECT no FROM a JOIN p ON ref = no", ()),
    ],
)
def test_a_wrong_type_fails_unless_the_rules_are_permissive(text, parameters):
    with pytest.raises(EvaluationFailed):
        answer(text, *parameters)
    assert answer(PERMISSIVE + text, *parameters)[1] == []


@pytest.mark.parametrize("closed", [False, True])
def test_an_outer_field_as_the_column_of_a_subquery_gets_a_warning_and_deletes_nothing(closed):
    rows, warnings = answer("SELECT VALUE no FROM a WHERE no IN (SELECT no FROM p)", closed=closed)
    assert (rows, len(warnings)) == ([1], 1)
    with pytest.raises(QueryError):
        answer("DELETE FROM a WHERE no IN (SELECT no FROM p)", closed=closed)


def test_a_scalar_subquery_with_several_rows_fails():
    text = "SELECT VALUE COALESCE((SELECT amt FROM p WHERE acct = no), 0) FROM a"
    with pytest.raises(EvaluationFailed, match="one value is needed"):
        answer(text)
    assert answer(PERMISSIVE + text) == (["0"], [])


@pytest.mark.parametrize(
    "text",
    [
        "SELECT COUNT(*) FROM p WHERE day <= ?",
        "SELECT COUNT(*) FROM p WHERE acct = 2 AND day <= ?",
        "SELECT COUNT(*) FROM p WHERE seen BETWEEN '2026-01-01' AND ?",
        "SELECT COUNT(*) FROM p WHERE day < CAST(? AS DATE)",
        "DELETE FROM p WHERE acct = 2 AND day > ?",
    ],
)
@pytest.mark.parametrize("date", ["2026-09-31", "2026-02-29", "2026-13-01"])
def test_an_impossible_date_as_a_bound_is_an_error(text, date):
    assert not answer(text, "2026-09-30")[1]
    for statement in ((text, date), (text.replace("?", f"'{date}'"),)):
        with pytest.raises(QueryError, match=date):
            answer(*statement)


@pytest.mark.parametrize(
    ("text", "parameters", "value"),
    [
        ("SELECT COUNT(*) FROM p WHERE day IN ('2026-01-31', '2026-13-01')", (), "2026-13-01"),
        ("SELECT COUNT(*) FROM p WHERE day IN ?", (["2026-01-31", "2026-13-01"],), "2026-13-01"),
        ("SELECT day - '2026-04-31' FROM p", (), "2026-04-31"),
    ],
)
def test_an_impossible_date_elsewhere_is_named_in_the_error(text, parameters, value):
    with pytest.raises(EvaluationFailed, match=value):
        answer(text, *parameters)


@pytest.mark.parametrize(
    ("condition", "count"),
    [
        ("day <> ?", 1),
        ("day = ?", 0),
        ("day NOT IN (?, '2026-01-01')", 1),
        ("NULLIF(day, ?) > '2026-01-01'", 1),
    ],
)
def test_an_impossible_date_can_stand_for_no_date_under_permissive_rules(condition, count):
    text = f"{PERMISSIVE} SELECT VALUE COUNT(*) FROM p WHERE {condition}"  # noqa: S608
    for statement in ((text, "0000-00-00"), (text.replace("?", "'0000-00-00'"),)):
        rows, warnings = answer(*statement)
        assert (rows, len(warnings)) == ([count], 0)


def test_an_impossible_time_as_a_bound_is_an_error():
    text = "SELECT VALUE ref FROM p WHERE seen BETWEEN '2026-01-01' AND '2026-01-31T{}:00:00Z'"
    assert len(answer(text.format(23))[0]) == 1
    with pytest.raises(QueryError, match="2026-01-31T25"):
        answer(text.format(25))


@pytest.mark.parametrize(
    ("text", "is_misspelt"),
    [
        ("UPDATE p SET amnt = 1", True),
        ("UPDATE p SET p.o.amont = 1", True),
        ("INSERT INTO p (acctt, amt) VALUES (1, 2), (3, 4)", True),
        ("INSERT INTO p VALUE {'acctt': 1}", True),
        ("INSERT INTO p VALUE {'acct': 1, 'acct2': 2, 'date': 3}", False),
        ("UPDATE p SET comment = 1", False),
    ],
)
def test_a_misspelt_field_to_write_gets_a_warning(text, is_misspelt):
    assert len(answer(text)[1]) == is_misspelt


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("SELECT ? FROM p WHERE acct = ? AND day BETWEEN ? AND ? LIMIT ?", ",INT,DATE,DATE,INT"),
        (
            "SELECT * FROM p WHERE ref LIKE ? AND acct IN ? AND ? < amt + ?",
            "STRING,ARRAY<INT>,DECIMAL,DECIMAL",
        ),
        ("SELECT COALESCE(seen, ?), SUBSTRING(?, ?), CAST(? AS BOOL) FROM p", "TIMESTAMP,STRING,INT,BOOL"),
        ("INSERT INTO p (day, acct, x) VALUES (?, ?, ?)", "DATE,INT,"),
        ("INSERT INTO p VALUE {'o': {'amount': ?}} AT ?", "INT,STRING"),
        ("UPDATE p BY k SET amt = ?, p.lines[0].amount = ? WHERE k = ?", "DECIMAL,INT,STRING"),
    ],
)
def test_the_types_of_parameters(text, expected):
    fields = map(as_field, plan(text, DOCUMENTS, declarations=declarations()).parameter_types)
    assert ",".join("" if each is None else type_text(each).partition("(")[0] for each in fields) == expected


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("CASE WHEN acct = 1 THEN 0 ELSE amt END", "DECIMAL(38, 2)"),
        ("ROUND(amt * 1.075, 3)", "DECIMAL(38, 3)"),
        ("LENGTH(ref)", "INT"),
        ("acct / 2", "FLOAT"),
        ("day + 30", "DATE"),
        ("day - '2026-01-01'", "INT"),
        ("(SELECT cap FROM a)", "DECIMAL(9, 2)"),
        ("lines[0].amount", "INT"),
    ],
)
def test_the_types_of_columns(expression, expected):
    columns = result_columns(f"SELECT {expression} AS x FROM p", declarations())  # noqa: S608
    assert type_text(columns["x"]) == expected
