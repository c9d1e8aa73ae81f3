"""Lists of tuples, and parts of a composite primary key, read only their rows and answer as a scan does."""

# ruff: noqa: S608

from random import Random
from unittest.mock import patch

import pytest

from node.ledger.transaction import Transaction
from node.query.messages import Postgres, Refusal
from stele.format.canonical import canonicalize
from stele.query.execute import compiler
from stele.query.plan import access_path, key_prefixes, statement
from stele.query.postgres import statement as postgres_statement
from stele.query.syntax.declarations import parse_declaration
from stele.query.values import rows
from stele.rules.keys import document_key
from stele.rules.values import stored_value
from tests.query.stored import declare, run, write
from tests.query.test_long_reads import add_index
from tests.storage.driver import LEDGER, Driver, committed

POSTGRES = Postgres((), "UTC")
DIALECTS = pytest.mark.parametrize("postgres", [None, POSTGRES], ids=["partiql", "postgres"])
FIELDS = "a INT", "b INT", "v INT"
KEY = "PRIMARY KEY (a, b)"


@pytest.fixture
def driver(tmp_path):
    driver = Driver(tmp_path / "store")
    driver.create("t")
    yield driver
    driver.store.close()


def plainly(*given, **options):
    """Run a statement without rewrites and indexes."""
    with (
        patch.dict(statement.plan.__kwdefaults__, rewrites=frozenset()),
        patch.dict(postgres_statement.plan.__kwdefaults__, rewrites=frozenset()),
    ):
        return run(*given, path="scan", **options)


def assert_same(driver, text, *parameters, **options):
    found, expected = (each(driver, text, *parameters, **options) for each in (run, plainly))
    both_fail = all(isinstance(each.answer, Refusal) for each in (found, expected))  # At any row.
    assert found.answer == expected.answer or both_fail, (text, parameters, options)
    return found.documents < expected.documents


def fill(driver, kind, side):
    declare(driver, *FIELDS, *[KEY] * (kind == "key"))
    if kind == "index":
        add_index(driver, "t", "a", "b")
    pairs = [(a, b) for a in range(side) for b in range(side)]
    committed(write(driver, *[(f"{a},{b}", {"a": a, "b": b, "v": a + b}) for a, b in pairs]))


def conditions(pairs):
    yield "(a, b) IN (" + ", ".join(f"({a}, {b})" for a, b in pairs) + ")"
    yield " OR ".join(f"(b = {b} AND {a} = a)" for a, b in pairs)


@DIALECTS
@pytest.mark.parametrize("kind", ["key", "index"])
def test_a_list_reads_only_its_rows(driver, monkeypatch, kind, postgres):
    monkeypatch.setattr(access_path, "RANGES_MAX", 5)
    fill(driver, kind, 12)
    pairs = [(n, n) for n in range(20)] + [(3, 3), (4, "NULL"), ("NULL", 5)]
    for condition in conditions(pairs):
        found = run(driver, f"SELECT v FROM t WHERE {condition} ORDER BY v", postgres=postgres)
        assert found.documents == len(found.answer[0]) - bool(postgres) == 12
        step = run(driver, f"EXPLAIN SELECT v FROM t WHERE {condition}", postgres=postgres).answer[0][-1]
        assert b"SEARCH t USING" in step
        assert b" AND b" in step


def test_a_parameter_or_a_query_may_hold_the_list(driver):
    fill(driver, "key", 12)
    assert run(driver, "SELECT v FROM t WHERE (a, b) IN (?)", [[1, 2], [3, 4], [3, 99]]).documents == 2
    text = "SELECT v FROM t WHERE (a, b) IN (SELECT * FROM (VALUES (1, 2), (3, 4)) x)"
    assert run(driver, text, postgres=POSTGRES).documents == 2


@DIALECTS
@pytest.mark.parametrize("negation", ["", "NOT"])
def test_a_row_is_not_compared_with_each_tuple(driver, negation, postgres):
    declare(driver, *FIELDS)
    write(driver, *[(str(n), {"a": n % 3, "b": n if n % 2 else None}) for n in range(20)])
    compared = []

    def counting(function):
        return lambda *given: compared.append(None) or function(*given)

    def counted(compile_):
        return lambda *given: counting(compile_(*given))

    counts = []
    for size in (30, 60):
        with (
            patch.object(compiler.Compiler, "operation", counted(compiler.Compiler.operation)),
            patch.object(rows, "both", counting(rows.both)),
        ):
            for condition in conditions([(n % 3, n if n % 4 else "NULL") for n in range(size)]):
                run(driver, f"SELECT a FROM t WHERE {negation} ({condition})", postgres=postgres)
        counts.append(len(compared))
        compared.clear()
    assert counts[0] == counts[1] > 0


@pytest.mark.parametrize("kind", ["key", "index", "undeclared"])
def test_lists_answer_as_a_scan(driver, kind):
    dice, cheaper = Random(kind), 0
    values = [0, 1, 2, 3] * 3 + {"key": [], "index": [None], "undeclared": [None, "1", 1.5, True]}[kind]
    if kind != "undeclared":
        declare(driver, *FIELDS, *[KEY] * (kind == "key"))
    if kind != "key":
        add_index(driver, "t", "a", "b")
    pairs = [dice.choices(values, k=2) for _ in range(14)]
    committed(write(driver, *{f"{a},{b}": {"a": a, "b": b, "v": 1} for a, b in pairs}.items()))
    for _ in range(40):
        constants = dice.choice(
            [[0, 1, 2, 3, 7, "NULL"]] * 2 + [[*range(4)] * 4 + ["'1'", 1.5, "2.0", "1 / 0"]]
        )
        condition = dice.choice(
            [*conditions([dice.choices(constants, k=2) for _ in range(dice.randint(2, 6))])]
        )
        text = dice.choice(
            [
                f"SELECT a, b FROM t WHERE {condition} ORDER BY a, b",
                f"SELECT count(*) FROM t WHERE ({condition}) AND b > 0",
                f"SELECT a, b FROM t WHERE NOT ({condition})",
                f"SELECT ({condition}) AS x FROM t",
            ]
        )
        postgres = None if kind == "undeclared" else dice.choice([None, POSTGRES])
        cheaper += assert_same(driver, text, postgres=postgres)
    assert cheaper > 2


@DIALECTS
@pytest.mark.parametrize("side", [12, 30])
def test_a_part_of_the_key_reads_only_its_rows(driver, side, postgres):
    fill(driver, "key", side)
    for condition, count in (("a = 1", 1), ("a IN (1, 2)", 2), ("a > 0 AND a <= 3", 3)):
        found = run(driver, f"SELECT v FROM t WHERE {condition}", postgres=postgres)
        assert found.documents == len(found.answer[0]) - bool(postgres) == count * side
        step = run(driver, f"EXPLAIN SELECT v FROM t WHERE {condition}", postgres=postgres).answer[0][-1]
        assert b"USING DOCUMENT KEY" in step
    assert (
        b"SCAN t"
        in run(driver, "EXPLAIN SELECT v FROM t WHERE a > 3", postgres=postgres).answer[0][bool(postgres)]
    )


VALUES = {
    "INT": [-100, -11, -2, 0, 1, 2, 9, 10, 11, 20, 100, 101, 1000],
    "STRING": ["", "a", "a b", "a,b", "a/", "a%", "ab"],
    "DATE": ["0001-01-01", "2026-01-09", "2026-01-10", "2026-02-01", "9999-12-31"],
    "TIMESTAMP": [
        f"2026-01-01T{each}" for each in ("00:00:00Z", "00:00:00.5Z", "09:30:00+02:00", "08:00:01Z")
    ],
}


@pytest.mark.parametrize(
    "types",
    [("INT", "INT"), ("STRING", "TIMESTAMP"), ("DATE", "INT"), ("STRING", "INT", "DATE")],
    ids="-".join,
)
def test_parts_of_the_key_answer_as_a_scan(driver, monkeypatch, types):
    monkeypatch.setattr(key_prefixes, "LISTED_INTEGERS_MAX", 12)
    dice, cheaper, names = Random("".join(types)), 0, "abc"[: len(types)]
    fields = [*map(" ".join, zip(names, types, strict=True)), f"PRIMARY KEY ({', '.join(names)})"]
    declare(driver, *fields)
    declaration = parse_declaration(fields)

    def document():
        found = {each.name: dice.choice(VALUES[each.type]) for each in declaration.fields}
        found = {each.name: stored_value(each, found[each.name]) for each in declaration.fields}
        return document_key(declaration, found), found

    committed(write(driver, *dict(document() for _ in range(60)).items()))
    for _ in range(40):
        tests, fixed = [], dice.randrange(len(types))
        for place, (name, kind) in enumerate(zip(names[: fixed + 1], types, strict=False)):
            one, other = (repr(dice.choice(VALUES[kind] + [1.5, 1e50] * (kind == "INT"))) for _ in range(2))
            ranges = [f"BETWEEN {one} AND {other}", f"> {one} AND {name} < {other}", f"<= {one}", f">= {one}"]
            tests.append(
                f"{name} {dice.choice([f'= {one}', f'IN ({one}, {other})'] if place < fixed else ranges)}"
            )
        transaction = dice.choice([None, Transaction(driver.store.view(LEDGER))])
        for key, each in [document() for _ in range(3 if transaction else 0)]:
            transaction.write("t", key, canonicalize(each))
        text = f"SELECT * FROM t WHERE {' AND '.join(tests)} LIMIT {dice.choice([3, 99])}"
        cheaper += assert_same(driver, text, transaction=transaction, postgres=dice.choice([None, POSTGRES]))
    assert cheaper > 5
