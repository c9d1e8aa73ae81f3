"""Statements that differ in constants share a plan, and each has the answer of its own plan."""

# ruff: noqa: S608

import json
from collections import Counter
from random import Random
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from node.ledger.transaction import Transaction
from node.query import node_plans, worker
from node.query.messages import Postgres, StatementRequest
from node.query.reuse import shared
from node.query.statistics import QueryStatistics
from node.service.query_workers import QueryWorkers
from stele.client import BlockingClient
from tests.node.guarded import Guarded
from tests.query.postgres_expressions import Expressions
from tests.query.postgres_statements import script

_PADDING = " " * worker.STATEMENT_KEPT_LENGTH_MAX
"""A statement of this length has no template."""

COLUMNS = {
    "id": ("int4", "int PRIMARY KEY"),
    "small": ("int2", "smallint CHECK (small <> 1)"),
    "large": ("int8", "bigint"),
    "name": ("text", "varchar(3)"),
    "code": ("text", "char(2)"),
    "amount": ("numeric", "numeric(5,2)"),
    "score": ("float8", "real"),
    "day": ("date", "date"),
    "due": ("timestamp", "timestamp(0)"),
    "booked": ("timestamptz", "timestamptz"),
    "ref": ("uuid", "uuid"),
    "extra": ("jsonb", "jsonb"),
    "tags": ("text[]", "text[]"),
}
FORMS = (
    "SELECT * FROM t WHERE id = {id}",
    "SELECT id, {a} FROM t WHERE {a} {compared} {x}",
    "SELECT id FROM t WHERE {a} BETWEEN {x} AND {y} OR id IN ({id}, 2) LIMIT 5",
    "SELECT count(*) FROM t WHERE t.{a} NOT IN ({x}, {y})",
    "INSERT INTO t (id, {a}) VALUES ({id}, {x}) RETURNING *",
    "INSERT INTO t (id, {a}) VALUES ({id}, {x}) ON CONFLICT (id) DO UPDATE SET {a} = excluded.{a}",
    "INSERT INTO t ({a}, id) VALUES ({x}, {id}), ({y}, 0) ON CONFLICT DO NOTHING RETURNING number",
    "UPDATE t SET {a} = {x} WHERE id = {id} RETURNING {a}",
    "UPDATE t SET {a} = {a} + {x} WHERE id = {id}",
    "DELETE FROM t WHERE id = {id} AND {a} {compared} {x}",
    'SELECT "id" FROM t /* 1, it\'s */ WHERE "{a}" {compared} {x} -- = 2\n AND id <> $1',
    "SELECT id FROM t WHERE (id = {id} AND {a} = {x}) OR (id = 2 AND {a} = {y})",
    "SELECT min({a}), max({a}) FROM t WHERE {a} {compared} {x}",
    "SELECT id FROM t WHERE {a} {compared} {x} ORDER BY {a}, large, id LIMIT 1",
    "SELECT t.id FROM t LEFT JOIN t AS u ON u.id = t.small WHERE u.{a} {compared} {x} ORDER BY t.id LIMIT 1",
    "SELECT t.id FROM t LEFT JOIN t AS u ON u.id = t.small WHERE t.{a} IN ({x}, {y}) ORDER BY t.id LIMIT 1",
    "UPDATE t SET {a} = {x}, small = $1 WHERE id = {id} RETURNING *",
)

FIELDS = {
    "n": ("INT", "1 2 3 -1 0 -0 2.0 2.5 9007199254740993 999999999999999999 '2'"),
    "amount": (
        "DECIMAL(9, 2) CHECK (amount >= -9)",
        "1 0.10 0.1 -0.0 1.005 -20.25 0.300000000000000001 '1.5'",
    ),
    "score": ("FLOAT", "0.1 0.2 0.30 -0.7 3 123456789.123456789 'x'"),
    "name": ("STRING", "'a' 'it''s' '' '10' '9' '1e1' 'a\nb' '--' '\"' 5"),
    "day": ("DATE", "'2020-01-02' '2020-02-30' '2021-05-06' '2020-01-02T03:04:05Z' 'soon' 1"),
    "loose": (None, "1 2 0.1 0.2 -0.30 'a' '10' '9' '2020-01-02' 1234567890.1234567"),
}
PARTIQL_FORMS = (
    "SELECT * FROM t WHERE id = {id}",
    "SELECT VALUE id FROM t WHERE {a} {compared} {x}",
    "SELECT id, {a} FROM t WHERE {a} {compared} {x} ORDER BY {a}, id LIMIT 2",
    "SELECT id FROM t WHERE {a} BETWEEN {x} AND {y} OR id IN ({id}, 2)",
    "SELECT COUNT(*) AS c FROM t WHERE t.{a} NOT IN ({x}, {y})",
    "SELECT id FROM t WHERE (id = {id} AND {a} = {x}) OR (id = 2 AND {a} = {y})",
    "SELECT t.id FROM t LEFT JOIN t AS u ON u.id = t.n WHERE t.{a} {compared} {x} ORDER BY t.id LIMIT 1",
    "SELECT MAX({a}) AS c FROM t WHERE {a} {compared} {x}",
    "SELECT id FROM t WHERE {a} IN ({x}, {y}) AND name LIKE 'a%'",
    "SELECT id FROM t WHERE id = {id} AND {a} + {x} > {y}",
    "SELECT id FROM t BY k WHERE k = {x}",
    "SELECT id FROM t WHERE id = {id} AND {a} <> {x} AND\n loose <> {y} AND amuont IS NULL",
    "SELECT /*+ permissive */ id FROM t WHERE {a} {compared} {x}",
    'SELECT "id" FROM t /* 1, it\'s */ WHERE "{a}" {compared} {x} -- = 2\n AND id <> ? AND loose <> {y}',
    "SELECT t.id FROM t JOIN t AS u ON u.n = t.id WHERE t.{a} = {x} AND u.id > {id}",
    "INSERT INTO t (id, {a}) VALUES ({id}, {x}) RETURNING ALL NEW *",
    "INSERT INTO t VALUE {{'id': {id}, '{a}': {x}, 'more': [{y}, ?]}} ON CONFLICT DO REPLACE EXCLUDED",
    "UPDATE t SET {a} = {x}, loose = {y} WHERE id = {id} RETURNING ALL NEW *",
    "UPDATE t SET {a} = {a} + {x} WHERE id = {id} RETURNING ALL NEW *",
    "UPDATE t SET loose = {a} - {x}, n = n + ? WHERE id = {id} RETURNING ALL NEW *",
    "DELETE FROM t WHERE id = {id} AND {a} {compared} {x}",
)


def template_of(statement, *parameters, postgres=Postgres()):  # noqa: B008
    found = shared(StatementRequest(statement, [*parameters], [], postgres=postgres), 1_000)
    return None if found.shown is None else found


def partiql_statements(seed):
    """As `similar_statements`. Odd seeds declare no types."""
    random = Random(seed)
    declared = [f", {name} {kind}" for name, (kind, _) in FIELDS.items() if kind and seed % 2 == 0]
    yield f"CREATE TABLE t (id INT PRIMARY KEY{''.join(declared)})"
    yield from (f"CREATE INDEX ON t ({name})" for name in random.sample([*FIELDS], 3))
    for id_ in range(1, 7):
        values = [random.choice(each.split(" ")[: 3 if kind else None]) for kind, each in FIELDS.values()]
        yield f"INSERT INTO t (id, {', '.join(FIELDS)}) VALUES ({id_}, {', '.join(values)})"
    for form in random.sample(PARTIQL_FORMS * 2, 2 * len(PARTIQL_FORMS)):
        name, compared = random.choice([*FIELDS]), random.choice(("=", "=", "<", ">=", "<>"))
        for _ in range(4):
            x, y = random.choices(FIELDS[name][1].split(" "), k=2)
            yield form.format(a=name, compared=compared, x=x, y=y, id=random.choice((*range(-1, 8), 100)))


def similar_statements(seed):
    """Simple statements in runs of one shape. Some constants are unfit, and some keys are absent."""
    random = Random(seed)
    values = Expressions(random)
    declared = ", ".join(f"{name} {each[1]}" for name, each in COLUMNS.items())
    yield f"CREATE TABLE t ({declared}, number serial)"
    yield from (f"CREATE INDEX ON t ({name})" for name in random.sample([*COLUMNS][1:10], 4))
    yield "INSERT INTO t (id) VALUES (1), (2), (3), (4)"

    def constant(kind):
        kind = random.choice([*COLUMNS.values()])[0] if values.chance(0.1) else kind
        text = values.untyped(kind, edges=0.2)
        return f"{text}::{kind}" if text[0] == "'" and values.chance(0.2) else text

    for _ in range(50):
        form, name = random.choice(FORMS), random.choice([*COLUMNS][1:])
        compared = random.choice(("=", "=", "<", ">=", "<>"))
        for _ in range(4):
            x, y = (constant(COLUMNS[name][0]) for _ in "xy")
            yield form.format(a=name, compared=compared, x=x, y=y, id=random.randrange(-2, 9))


def any_statements(seed):
    return [each.text for each in script(seed)[1:] if not each.parameters]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("reuse")
    settings = {"read_log_file": folder / "reads.jsonl", "read_log_tables": ("*/*",)}
    made = Guarded(folder, settings | {"access_control": True})
    made.begin()
    made.until_ready()
    yield made
    made.stop()


@pytest.fixture
def client(node, monkeypatch):
    monkeypatch.setattr(node_plans, "PLANNING_BURST_S", 1e6)
    with BlockingClient(node.url, token=node.admin) as client:
        for name in ("shared", "own"):
            client.create_ledger(name, deletion_protection=False)
        yield client
        for name in ("shared", "own"):
            client.delete_ledger(name)


def own_parameters(statement, is_postgres):
    return ["2"] * ("$1" in statement) if is_postgres else [2] * statement.count("?")


def seen(node, ledger, statement, zone="UTC", is_postgres=True):
    """A statement's response, its lines in the log of reads, its statistics and its journal entry."""
    if ledger == "own":
        statement += _PADDING
    body = {"statement": statement, "parameters": own_parameters(statement, is_postgres)}
    body |= {"dialect": "postgres", "time_zone": zone} if is_postgres else {}
    log, path = node.config.read_log_file, f"/v1/ledgers/{ledger}/query"
    size_bytes = log.stat().st_size
    with (
        patch.object(QueryStatistics, "add") as add,
        patch.object(
            Transaction, "add_statement", autospec=True, side_effect=Transaction.add_statement
        ) as record,
    ):
        response = node.send(node.admin, "POST", path, body, **{"X-Request-Id": "r"})
    lines = [json.loads(each) for each in log.read_bytes()[size_bytes:].splitlines()]
    lines = [each | {"time": None, "ledger": None, "path": None} for each in lines]
    statistics = [each.args[1] for each in add.mock_calls if each.args[1]]
    entries = [(each.args[1], each.args[2].replace(_PADDING.encode(), b"")) for each in record.mock_calls]
    answer = response.json | ({"tx": None} if response.status != 200 else {})  # A refused write has an id.
    return response.status, answer, lines, statistics, entries


@pytest.mark.parametrize(
    "statements",
    [similar_statements, pytest.param(any_statements, marks=pytest.mark.extended), partiql_statements],
)
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(0, marks=pytest.mark.system),
        *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 30)],
    ],
)
def test_a_shared_plan_answers_as_the_own_plan_does(node, client, statements, seed):
    zone, statuses = ("Europe/Berlin", "UTC")[seed % 2], Counter()
    is_postgres = statements is not partiql_statements
    for each in statements(seed):
        found = seen(node, "shared", each, zone, is_postgres)
        assert found == seen(node, "own", each, zone, is_postgres), each
        template = template_of(
            each, *own_parameters(each, is_postgres), postgres=Postgres() if is_postgres else None
        )
        statuses[found[0] == 200] += template is not None
    assert statuses[True] > 10
    assert statuses[False] > 0


@pytest.mark.system
def test_unfit_constants_fail_as_without_reuse_and_take_no_number(node, client):
    for each in (
        "CREATE TABLE t (id serial PRIMARY KEY, name varchar(3) UNIQUE, n smallint, ns smallint[])",
        "INSERT INTO t (name) VALUES ('a')",
        "INSERT INTO t (name) VALUES ('a')",
        "INSERT INTO t (name) VALUES ('too long')",
        "INSERT INTO t (name) VALUES ('b') RETURNING id",
        "INSERT INTO t (ns) VALUES (ARRAY[1, 70000, 3])",
        "UPDATE t SET name = 'c' WHERE id = 99",
        "UPDATE t SET name = 'too long' WHERE id = 99",
        "UPDATE t SET n = 70000 WHERE id = 99",
        "SELECT id FROM t WHERE n = 'x'",
        "SELECT id FROM t WHERE id = 1AND n = 2",
        "SELECT id FROM t WHERE id = 1000 AND nothing = 2",
        "CREATE TABLE u (id smallint GENERATED ALWAYS AS IDENTITY PRIMARY KEY)",
        "INSERT INTO u OVERRIDING USER VALUE VALUES (70000)",
    ):
        assert seen(node, "shared", each) == seen(node, "own", each), each


@pytest.mark.system
def test_errors_and_warnings_have_their_positions_in_the_statement(node, client):
    for ledger in ("shared", "own"):
        for each in ("CREATE TABLE t (id INT PRIMARY KEY, amount INT)", "INSERT INTO t {'id': -1, 's': 'a'}"):
            seen(node, ledger, each, is_postgres=False)
    for end in ("amuont IS NULL", "s <> 100"):
        for text in ("a", "a longer text", "two\nlines"):  # The node runs those after the first.
            statement = f"SELECT id FROM t WHERE id = {-1 if text != 'a' else -2} AND s <> '{text}' AND {end}"
            found = seen(node, "shared", statement, is_postgres=False)
            assert found == seen(node, "own", statement, is_postgres=False)
        assert "line 2, column " in str(found[1])


@pytest.mark.system
@pytest.mark.parametrize("is_postgres", [True, False])
def test_other_constants_need_neither_a_worker_nor_a_plan(node, client, is_postgres):
    seen(node, "shared", "CREATE TABLE t (id int PRIMARY KEY, n int, note text)")
    own = "$1" if is_postgres else "?"

    def transfer(number):
        for each in (
            f"INSERT INTO t (id, n, note) VALUES ({number}, 0, 'it''s {number}')",
            f"UPDATE t SET n = n + {50 - number * 20} WHERE id = {number};",
            f"SELECT n, note FROM t WHERE id = {number} LIMIT 21",
            f'SELECT "n" FROM t /* 1 */ WHERE id = {number} AND n <> {own}',
        ):
            status, *_ = seen(node, "shared", each, is_postgres=is_postgres)
            assert status == 200

    transfer(1)
    transfer(2)
    with (
        patch.object(QueryWorkers, "_in_worker") as in_worker,
        patch.object(node_plans, "prepare") as prepare,
    ):
        transfer(3)
    assert (in_worker.call_count, prepare.call_count) == (0, 0)


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT 1, 'a', a + 1, count(*) FILTER (WHERE a = 1), b + 1 FROM t GROUP BY a + 1, 2 LIMIT 5",
        "SELECT * FROM t WHERE a = 1 + 2 OR a = -1::int OR a = 1e3 OR a LIKE 'x%' OR a = date '2020-01-02'",
        "SELECT * FROM t WHERE 1 = 1 AND TRUE = 't' AND '1'::int = 1",
        "SELECT * FROM t WHERE a = 1 AND b IN (SELECT b FROM u)",
        "SELECT * FROM t WHERE a = 1 AND b = $1",
        "SELECT * FROM t WHERE a = 1 AND b = 'no end",
        "SELECT * FROM t WHERE a = 1 AND b = $$ 'x' $$",
        "SELECT * FROM t WHERE a = 1 AND b = E'x'",
        "SELECT * FROM t WHERE a = 1 /* /* */ 'x' */",
        "INSERT INTO t VALUES (round(1.5, 0), ARRAY[1, 2, 3])",
        "EXPLAIN SELECT * FROM t WHERE a = 1",
        "CREATE TABLE t (a int CHECK (a > 0))",
    ],
)
def test_other_constants_stay(statement):
    assert template_of(statement) is None


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT 1, a + 1 FROM t WHERE a LIKE 'x%' AND b IN (1) AND c[0] = DATE '2020-01-02' LIMIT 5",
        "SELECT * FROM t WHERE a = 1 AND b IN (SELECT b FROM u)",
        "SELECT * FROM t WHERE a = 1 AND $1_INT_0 = b",
        "SELECT * FROM t WHERE a = 1 AND b = `{c: 2}`",
        "SELECT * FROM t WHERE a = 1 AND b = ?",
    ],
)
def test_other_constants_of_partiql_stay(statement):
    assert template_of(statement, postgres=None) is None


def test_a_type_for_all_parameters_reaches_no_constant():
    ask = StatementRequest("INSERT INTO t {'a': ?, 'b': '2.50'}", ["1.50"], [], types={"0": "DECIMAL"})
    assert shared(ask, 100).ask.parameters == ["1.50", "2.50"]
    assert shared(replace(ask, types={"*": "DECIMAL"}), 100).ask.parameters == ["1.50"]


def test_lifting_rounds_no_number():
    found = template_of("INSERT INTO t {'a': [0.1, -9007199254740993, 0.300000000000000001]}", postgres=None)
    assert found.ask.parameters == [0.1, -9007199254740993]
    assert "0.300000000000000001" in found.ask.statement
    assert found.shown == "INSERT INTO t {?: [?, ?, ?]}"


def test_a_number_keeps_the_type_of_its_literal():
    found = template_of("DELETE FROM t /* a = 1 */ WHERE a IN (-2147483648, 2147483648, 1.50, 'it''s'::text)")
    assert found.ask.postgres.parameter_types == ("int4", "int8", "numeric", None)
    assert found.ask.parameters == ["-2147483648", "2147483648", "1.50", "it's"]
    assert found.shown == "DELETE FROM t   WHERE a IN (-?, ?, ?, ?::text)"


@pytest.mark.system
def test_a_string_that_continues_on_the_next_line_is_joined(node, client):
    for each in (
        "CREATE TABLE t (id int PRIMARY KEY, s text)",
        "INSERT INTO t VALUES (1, 'a'\n'b') RETURNING s",
    ):
        found = seen(node, "shared", each)
        assert found[0] == 200, found
        assert found[:2] == seen(node, "own", each)[:2]
