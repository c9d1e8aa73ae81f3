"""Statements that differ in constants share a plan, and each has the answer of its own plan."""

# ruff: noqa: S608

import json
from collections import Counter
from random import Random
from unittest.mock import patch

import pytest

from node.ledger.transaction import Transaction
from node.query import node_plans, worker
from node.query.statistics import QueryStatistics
from node.service.query_workers import QueryWorkers
from stele.client import BlockingClient
from stele.query.postgres.templates import template_of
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
)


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


def seen(node, ledger, statement, zone="UTC"):
    """A statement's response, its lines in the log of reads, its statistics and its journal entry."""
    if ledger == "own":
        statement += _PADDING
    body = {"statement": statement, "dialect": "postgres", "time_zone": zone}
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
    return response.status, response.json, lines, statistics, entries


@pytest.mark.parametrize("statements", [similar_statements, any_statements])
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(0, marks=pytest.mark.system),
        *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 30)],
    ],
)
def test_a_shared_plan_answers_as_the_own_plan_does(node, client, statements, seed):
    zone, statuses = ("Europe/Berlin", "UTC")[seed % 2], Counter()
    for each in statements(seed):
        found = seen(node, "shared", each, zone)
        assert found == seen(node, "own", each, zone), each
        statuses[found[0] == 200] += template_of(each) is not None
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
def test_other_constants_need_neither_a_worker_nor_a_plan(node, client):
    seen(node, "shared", "CREATE TABLE t (id int PRIMARY KEY, n int, note text)")

    def transfer(number):
        for each in (
            f"INSERT INTO t VALUES ({number}, 0, 'it''s {number}')",
            f"UPDATE t SET n = n + {50 - number * 20} WHERE id = {number};",
            f"SELECT n, note FROM t WHERE id = {number} LIMIT 21",
        ):
            status, *_ = seen(node, "shared", each)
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
        "INSERT INTO t VALUES (round(1.5, 0), ARRAY[1, 2, 3])",
        "EXPLAIN SELECT * FROM t WHERE a = 1",
        "CREATE TABLE t (a int CHECK (a > 0))",
    ],
)
def test_other_constants_stay(statement):
    assert template_of(statement) is None


def test_a_number_keeps_the_type_of_its_literal():
    found = template_of("DELETE FROM t /* a = 1 */ WHERE a IN (-2147483648, 2147483648, 1.50, 'it''s'::text)")
    assert found.types == ("int4", "int8", "numeric", None)
    assert found.constants == ("-2147483648", "2147483648", "1.50", "it's")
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
