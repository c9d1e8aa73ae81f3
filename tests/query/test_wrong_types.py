"""A query is right, or fails: whatever the access path, a value of a wrong type is an error."""

# ruff: noqa: S608

import json
from random import Random

import pytest

from node.ledger.transaction import Transaction
from node.query.messages import Refusal
from stele.query.errors import EvaluationFailed
from stele.query.execute.run import RunContext
from stele.query.plan.statement import plan
from stele.query.syntax.declarations import parse_declaration
from stele.query.syntax.schema import Index
from stele.query.values.answers import json_of
from storage.commands import BuildIndex
from tests.query.indexed import Indexed
from tests.query.stored import declare, run, write
from tests.storage.driver import LEDGER, Driver, committed

PERMISSIVE = "/*+ permissive */ "
INDEXES = {"t": [Index("by_x", ("x",))], "u": [Index("by_y", ("y",))]}
PATHS = {"scan": ({}, True), "index": (INDEXES, True), "index without statistics": (INDEXES, False)}

TEXTS = ["9.50", "20.00", "100.00"]
MIXED = [100, 30, "1,250.00"]
IDS = [17, 18, "17"]


@pytest.fixture
def driver(tmp_path):
    driver = Driver(tmp_path / "store")
    driver.create("t")
    yield driver
    driver.store.close()


def rows(text, values, *parameters, path="scan"):
    """The rows of a query on `t`, whose documents k0, k1, … have these `values` in `x`."""
    tables = {"t": {f"k{n}": {"x": each, "n": n} for n, each in enumerate(values)}, "u": {"u0": {"y": 17}}}
    indexes, is_surveyed = PATHS[path]
    node, context = Indexed(tables, indexes, is_surveyed=is_surveyed), RunContext()
    node.sizes = dict.fromkeys(tables, 1_000)  # So that a join looks its rows up.
    found = [*plan(text, tables, indexes=indexes).rows(node.tables, parameters, context)]
    assert not context.warnings
    return [json.loads(json_of(each)) for each in found]


NUMBER = "CAST(x AS DECIMAL)"
CLEANED = "CAST(REPLACE(CAST(x AS STRING), ',', '') AS DECIMAL)"
CASES = [
    # The statement, the values, what replaces {x} by the error's advice, and the right answer.
    ("SELECT VALUE COUNT(*) FROM t WHERE {x} > 15", TEXTS, NUMBER, [2]),
    ("SELECT VALUE n FROM t WHERE {x} > '15'", TEXTS, NUMBER, None),
    ("SELECT VALUE n FROM t WHERE {x} BETWEEN 15 AND 50", TEXTS, NUMBER, [1]),
    ("SELECT VALUE MAX({x}) FROM t", TEXTS, NUMBER, [100]),
    ("SELECT VALUE MIN({x}) FROM t", TEXTS, "CAST(x AS STRING)", ["100.00"]),
    ("SELECT VALUE MIN({x}) FILTER (WHERE n > 0) FROM t", TEXTS, "CAST(x AS STRING)", ["100.00"]),
    ("SELECT VALUE MIN({x}) FROM t", MIXED, CLEANED, [30]),
    ("SELECT VALUE MAX(DISTINCT {x}) FROM t", MIXED, CLEANED, [1250]),
    ("SELECT VALUE n FROM t ORDER BY {x}", TEXTS, NUMBER, [0, 1, 2]),
    ("SELECT VALUE n FROM t ORDER BY {x} DESC LIMIT 1", TEXTS, NUMBER, [2]),
    ("SELECT VALUE n FROM t ORDER BY {x} LIMIT 1", ["10", "1x", "9"], "CAST(x AS STRING)", [0]),
    ("SELECT VALUE n FROM t ORDER BY {x} LIMIT 1", [5, 6, "1"], NUMBER, [2]),
    ("SELECT VALUE n FROM t WHERE {x} > 0 ORDER BY {x} LIMIT 1", [5, 6, "1"], NUMBER, [2]),
    ("SELECT VALUE RANK() OVER (ORDER BY {x}) FROM t ORDER BY n", TEXTS, NUMBER, [1, 2, 3]),
    ("SELECT VALUE SUM({x}) OVER () FROM t LIMIT 1", MIXED, CLEANED, [1380]),
    ("SELECT VALUE GREATEST({x}, '50') FROM t WHERE n = 2", TEXTS, "CAST(x AS STRING)", ["50"]),
    ("SELECT VALUE SUM({x}) FROM t", MIXED, CLEANED, [1380]),
    ("SELECT VALUE AVG({x}) FROM t", [1] * 600 + [True], "CAST(x AS INT)", [1]),
    ("SELECT VALUE MAX({x}) FROM t", ["100"] + ["9"] * 1_100, NUMBER, [100]),
    ("SELECT VALUE SUM(CAST({x} AS DECIMAL)) FROM t", MIXED, CLEANED, [1380]),
    ("SELECT VALUE COUNT(NULLIF({x}, 17)) FROM t", IDS, NUMBER, [1]),
    ("SELECT VALUE SUM({x} * 2) FROM t", MIXED, CLEANED, [2760]),
    ("SELECT VALUE n FROM t WHERE {x} = 17 ORDER BY n", IDS, NUMBER, [0, 2]),
    ("SELECT VALUE n FROM t WHERE {x} = '17' ORDER BY n", IDS, "CAST(x AS STRING)", [0, 2]),
    ("SELECT VALUE n FROM t WHERE {x} = 17", IDS, "x IS INT AND x", [0]),
    ("SELECT VALUE n FROM t WHERE {x} > 50", [9.5, 99.5, "n/a"], "x IS NOT STRING AND x", [1]),
    ("SELECT VALUE n FROM t WHERE {x} <> 17", IDS, NUMBER, [1]),
    ("SELECT VALUE COUNT(*) FROM t WHERE {x} = 17", IDS, NUMBER, [2]),
    ("SELECT VALUE COUNT(*) FROM t WHERE {x} IN (17, 19)", IDS, NUMBER, [2]),
    ("SELECT VALUE n FROM t WHERE {x} NOT IN (SELECT y FROM u)", IDS, NUMBER, [1]),
    ("SELECT VALUE n FROM t WHERE {x} LIKE 'a%'", ["ab", ["ac"]], "x IS STRING AND x", [0]),
    ("SELECT VALUE n FROM t WHERE {x} ORDER BY n", [True, "true"], "CAST(x AS BOOL)", [0, 1]),
    (
        "SELECT VALUE n FROM t WHERE {x} < `2027T`",
        ["2026-03-01", "1.3.2026"],
        "x IS DISTINCT FROM '1.3.2026' AND x",
        [0],
    ),
    ("SELECT VALUE COUNT(*) FROM u JOIN t ON {x} = y", IDS, NUMBER, [2]),
    ("SELECT VALUE COUNT(*) FROM u LEFT JOIN t ON {x} = y", IDS, NUMBER, [2]),
    ("SELECT VALUE COUNT(*) FROM u JOIN t ON {x} <= y", IDS, NUMBER, [2]),
    ("SELECT VALUE COUNT(*) FROM t, t.x AS e WHERE e = 1", [[1], ["1"]], None, None),
    ("SELECT VALUE CASE {x} WHEN 17 THEN 1 ELSE 0 END FROM t ORDER BY n", IDS, NUMBER, [1, 0, 1]),
    ("SELECT VALUE STRING_AGG(n, '' ORDER BY {x}) FROM t", TEXTS, NUMBER, ["012"]),
    ("SELECT VALUE MAX({x}) OVER () FROM t LIMIT 1", TEXTS, NUMBER, [100]),
    ("SELECT VALUE COLL_MAX(x) FROM t", [TEXTS], None, None),
    ("SELECT VALUE (SELECT n FROM t) FROM t AS k", IDS, None, None),
]


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize(("text", "values", "remedy", "expected"), CASES, ids=[each[0] for each in CASES])
def test_the_error_names_a_document_and_its_advice_works(text, values, remedy, expected, path):
    with pytest.raises(EvaluationFailed, match=r"document 'k\d+'"):
        rows(text.format(x="x"), values, path=path)
    if expected is not None:
        assert rows(text.format(x=remedy), values, path=path) == expected


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize(
    ("text", "values", "expected"),
    [
        ("SELECT VALUE n FROM t WHERE x > 1", [None, 2], [1]),
        ("SELECT VALUE n FROM t WHERE absent = 1 OR x IN (2, NULL)", [None, 2], [1]),
        ("SELECT VALUE [SUM(x), MAX(x), SUM(absent)] FROM t", [None, 2, 1.5], [[3.5, 2, None]]),
        ("SELECT VALUE n FROM t ORDER BY x LIMIT 1", ["010", None, "009"], [2]),
        ("SELECT VALUE n FROM t WHERE x = 17 AND n < 2", IDS, [0]),
        ("SELECT VALUE n FROM t WHERE x IS NOT DISTINCT FROM 17", IDS, [0]),
        ("SELECT VALUE SUM(NULLIF(x, 'n/a')) FROM t", [1, "n/a"], [1]),
        ("SELECT VALUE COUNT(DISTINCT x) FROM t", IDS, [3]),
        (PERMISSIVE + "SELECT VALUE n FROM t WHERE x = 17", IDS, [0]),
        ("SELECT /*+ PERMISSIVE */ VALUE MAX(x) FROM t", TEXTS, ["9.50"]),
        (PERMISSIVE + "SELECT VALUE (SELECT n FROM t) IS MISSING FROM u", IDS, [True]),
        ("SELECT VALUE 19 / 100 FROM u", [], [0.19]),
    ],
)
def test_null_missing_and_excluded_documents_are_legal(text, values, expected, path):
    assert rows(text, values, path=path) == expected


@pytest.mark.parametrize(
    "text",
    [
        "SELECT * FROM t WHERE x = 17 OR x = '/*+ permissive */'",
        PERMISSIVE + "DELETE FROM t WHERE x = 17",
    ],
)
def test_the_hint_counts_only_at_the_start_of_a_query(text):
    tables, made = Indexed({"t": {"k": {"x": "17"}}}, {}).tables, plan(text, ["t"])
    with pytest.raises(EvaluationFailed):
        list(made.rows(tables) if made.changes is None else made.changed(tables))


@pytest.mark.parametrize("value", ["", "VALUE"])
def test_except_compares_no_text_with_a_number(value):
    text = f"SELECT {value} y FROM u EXCEPT SELECT {value} {{x}} FROM t"
    with pytest.raises(EvaluationFailed, match="CAST"):
        rows(text.format(x="x"), ["17"])
    assert rows(text.format(x=NUMBER), ["17"]) == []


def test_a_test_for_absence_is_no_misspelling():
    declarations = {"t": parse_declaration(["amount INT"])}
    for text, count in (("amounts IS MISSING", 0), ("t.amounts IS NOT MISSING", 0), ("amounts = 1", 1)):
        context = RunContext()
        made = plan(f"SELECT * FROM t WHERE {text}", ["t"], declarations=declarations)
        list(made.rows({"t": [{"amount": 1}]}, (), context))
        assert len(context.warnings) == count


POOLS = [
    [1, 2, 2.5, 30],
    ["a", "ab", "b"],
    ["1", "2", "30"],
    ["01", "02", "30"],
    ["2026-01-01", "2026-01-02T10:00:00+01:00"],
    [True, False],
    [[1], {"a": 1}],
]
CONSTANTS = ["2", "2.5", "'ab'", "'2'", "'02'", "TRUE", "NULL", "'2026-01-02'", "`2026-01-02T`"]


def _statement(dice):
    def test():
        field, (one, other) = dice.choice(["x", "x", "z"]), dice.choices(CONSTANTS, k=2)
        comparison = f"{field} {dice.choice(['=', '=', '<', '>=', '<>'])} {one}"
        forms = [f"{field} IN ({one}, {other})", f"{field} BETWEEN {one} AND {other}", f"{field} LIKE 'a%'"]
        guarded = f"{field} IS {dice.choice(['INT', 'STRING'])} AND {comparison}"
        return dice.choice([comparison, comparison, comparison, guarded, *forms])

    where = dice.choice([test(), test(), f"{test()} AND {test()}", f"{test()} OR {test()}"])
    return dice.choice(
        [
            f"SELECT VALUE k FROM t BY k WHERE {where} ORDER BY k",
            f"SELECT COUNT(*) FROM t WHERE {where}",
            f"SELECT VALUE k FROM t BY k ORDER BY x {dice.choice(['ASC', 'DESC NULLS FIRST'])}, z, k LIMIT 2",
            f"SELECT {dice.choice(['MIN', 'MAX'])}({dice.choice('xz')}) FROM t",
            f"SELECT COUNT(*) FROM t AS a JOIN t AS b ON a.x {dice.choice('=<')} b.z",
        ]
    )


@pytest.mark.parametrize(
    "seed", [*range(6), *(pytest.param(each, marks=pytest.mark.slow) for each in range(6, 40))]
)
def test_an_index_fails_where_a_scan_does_and_else_gives_the_permissive_rows(driver, seed):
    dice = Random(seed)
    for name, *fields in (("i", "x", "z"), ("j", "z")):
        created = committed(driver.one(driver.create_index("t", name, *fields)))
        driver.apply(BuildIndex(LEDGER, "t", created.seq))
    for _ in range(2):
        pools = {name: [None, *dice.choice(POOLS)] for name in "xz"}
        documents = [{name: dice.choice(pool) for name, pool in pools.items()} for _ in range(6)]
        if dice.random() < 0.6:
            documents[-1][dice.choice("xz")] = dice.choice(dice.choice(POOLS))
        transaction = Transaction(driver.store.view(LEDGER)) if dice.random() < 0.3 else None
        for key, each in enumerate(documents):
            if transaction is None:
                write(driver, (str(key), each))
            else:
                transaction.write("t", str(key), json.dumps(each, separators=(",", ":")).encode())
        for _ in range(15):
            text = _statement(dice)
            options = {"transaction": transaction, "prefers_speed": transaction is None}
            scanned, found = (run(driver, text, path=each, **options).answer for each in ("scan", "best"))
            if isinstance(scanned, Refusal):
                assert isinstance(found, Refusal), (text, documents)
            else:
                assert found == scanned == run(driver, PERMISSIVE + text, **options).answer, (text, documents)


@pytest.mark.parametrize("document", [{"x": 5}, {"X": ["a"]}, {"x": False, "y": {"x": "b"}}])
def test_a_scan_for_a_text_skips_no_value_of_another_type(driver, document):
    write(driver, ("a", {"x": "a"}), ("b", {"x": "b"}), ("c", {"x": None}))
    text = "SELECT * FROM t WHERE x = 'a'"
    assert run(driver, text, prefers_speed=True)[:2] == (([b'{"x":"a"}'], ()), 1)
    write(driver, ("d", document))
    assert "document 'd'" in run(driver, text, prefers_speed=True).answer.message


@pytest.mark.parametrize("condition", ["n = ?", "n IN (?)", "n > ?", "id = ?"])
def test_a_parameter_must_fit_a_declared_field(driver, condition):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    text = f"SELECT * FROM t WHERE {condition}"
    assert isinstance(run(driver, text, "5").answer, Refusal)
    assert run(driver, text, 5).answer == ([], ())
