"""Statements in PostgreSQL's dialect, from the client through three nodes in this process."""

# ruff: noqa: S608, F811

import asyncio
import json
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from itertools import count
from unittest.mock import patch

import pytest

from node import limits
from node.problems import Problem
from node.service import query_workers
from node.service.query_workers import QueryWorkers
from node.service.statements import Statements
from node.service.writer import Writer
from stele.client import Client, SteleError, verify_query_receipt
from stele.client.queries.postgres import Statement, sqlstate_of
from stele.verify import TrustPolicy, VerificationError
from stele.wire.postgres import Column, Description
from tests.client.served import drop, proxying
from tests.client.test_cosigned_answers import answers, cluster  # noqa: F401

pytestmark = pytest.mark.system

_numbers = count()
MANY = "SELECT a.no FROM invoices a, invoices b"
MANY_ROWS = 101**2


@pytest.fixture
async def client(cluster):
    async with Client(cluster.nodes[0].url, token=cluster.token, trust=cluster.trust) as made:
        yield made


@pytest.fixture
def sql(client):
    return client.ledger("books").postgres()


@pytest.fixture
async def table(sql):
    name = f"accounts{next(_numbers)}"
    columns = "id int PRIMARY KEY, mail text, n int NOT NULL CHECK (n >= 0)"
    assert await run(sql, f"CREATE TABLE {name} ({columns})") == ([], "CREATE TABLE")
    assert await run(sql, f"INSERT INTO {name} VALUES (1, 'a', 10), (2, 'b', 20)") == ([], "INSERT 0 2")
    return name


async def run(target, text, *parameters, types=()):
    parts = [each async for each in target.run(Statement(text, parameters, types))]
    assert [each.tag is None for each in parts] == [True] * (len(parts) - 1) + [False]
    return [row for each in parts for row in each.rows], parts[-1].tag


async def failure(work):
    with pytest.raises(SteleError) as raised:
        await work
    return raised.value


async def sqlstate(work):
    return sqlstate_of(await failure(work))


def post(cluster, route, body, **headers):
    headers |= {"Authorization": f"Bearer {cluster.token}"}
    return cluster.nodes[0].ask("POST", f"/v1/ledgers/books/{route}", body, headers=headers)


async def test_plans_are_kept_apart_by_dialect_and_types(client, sql, table):
    for _ in range(3):
        assert await run(sql, "SELECT $1 / 2", "7") == ([["3"]], "SELECT 1")
        assert await run(sql, "SELECT $1 / 2", "7", types=["float8"]) == ([["3.5"]], "SELECT 1")
        text = f"SELECT CAST(10.5 AS INT) AS n FROM {table} WHERE id = 1"
        assert (await run(sql, text))[0] == [["11"]]
        assert await client.ledger("books").query(text) == [{"n": 10}]


async def test_describe_runs_nothing(sql, table):
    found = await sql.describe(f"DELETE FROM {table} WHERE id > $1 RETURNING mail")
    assert found == Description("DELETE", ("int4",), (Column("mail", "text"),))
    assert (await run(sql, f"SELECT count(*) FROM {table}"))[0] == [["2"]]
    past = await sql.describe(f"SELECT mail FROM {table} AS OF SEQ $1")
    assert past == Description("SELECT", ("int8",), (Column("mail", "text"),))


async def test_statements_by_key_need_no_worker(sql, table):
    await run(sql, f"CREATE TABLE {table}_posts (id int PRIMARY KEY, account int REFERENCES {table})")

    async def both(n):
        transaction, insert = sql.begin(), f"INSERT INTO {table}_posts VALUES ($1, $2)"
        assert await run(transaction, insert, str(n), "1") == ([], "INSERT 0 1")
        assert await sqlstate(run(transaction, insert, "0", "9")) == "23503"
        await transaction.commit()
        assert await run(sql, f"UPDATE {table} SET n = n + $1 WHERE id = $2", "1", "1") == ([], "UPDATE 1")
        found = await run(sql, f"SELECT id, mail, n FROM {table} WHERE id = $1", "1")
        assert found == ([["1", "a", str(n)]], "SELECT 1")

    await both(11)
    no_worker = patch.object(QueryWorkers, "_in_worker", side_effect=AssertionError)
    with patch("node.query.node_plans.PLANNING_BURST_S", 1e6), no_worker:
        await both(12)


async def test_on_conflict_looks_unique_values_up_together(sql, table):
    await run(sql, f"CREATE UNIQUE INDEX {table}_mail ON {table} (mail)")
    rows = ", ".join(f"({n}, '{'a' if n == 150 else n}', 1)" for n in range(100, 200))
    text = f"INSERT INTO {table} (id, mail, n) VALUES {rows} ON CONFLICT (mail) DO NOTHING"
    with patch.object(query_workers, "_read_pages", wraps=query_workers._read_pages) as round_trips:
        assert await run(sql, text) == ([], "INSERT 0 99")
    assert 0 < round_trips.call_count < 20


async def test_rows_beyond_a_page_are_streamed_also_in_a_transaction(sql, table):
    assert MANY_ROWS > limits.QUERY_ROWS_MAX
    transaction = sql.begin()
    await run(transaction, f"DELETE FROM {table} WHERE id = 1")
    for target, text in ((sql, MANY), (transaction, f"{MANY}, {table} c")):
        rows, tag = await run(target, text)
        assert (len(rows), tag) == (MANY_ROWS, f"SELECT {MANY_ROWS}")
    await transaction.commit()
    assert (await run(sql, f"SELECT id FROM {table}"))[0] == [["2"]]


async def test_closing_the_rows_ends_the_query(cluster, sql):
    def is_running():
        return any(answers(each).statements.workers._running for each in cluster.nodes)

    async with aclosing(sql.run(Statement(f"{MANY}, invoices c, invoices d"))) as parts:
        assert (await anext(parts)).columns[0].name == "no"
        assert is_running()
    async with asyncio.timeout(10):
        while is_running():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def test_a_conflict_is_40001_and_writes_nothing(sql, table):
    transaction = sql.begin()
    now = await run(transaction, "SELECT now()")
    await run(transaction, f"UPDATE {table} SET n = n + 1 WHERE id = 1")
    await run(sql, f"UPDATE {table} SET n = 5 WHERE id = 1")
    assert await run(transaction, "SELECT now()") == now
    assert await sqlstate(transaction.commit()) == "40001"
    assert (await run(sql, f"SELECT n FROM {table} WHERE id = 1"))[0] == [["5"]]


async def test_a_transaction_reports_violations_at_the_statement(client, sql, table):
    await run(sql, f"CREATE UNIQUE INDEX {table}_mail ON {table} (mail)")
    await run(sql, f"CREATE TABLE {table}_posts (id int PRIMARY KEY, account int REFERENCES {table})")
    once = f"CREATE TABLE {table}_once (id INT PRIMARY KEY, n INT) WITH (write_once = TRUE)"
    await client.ledger("books").query(once)
    transaction = sql.begin()
    for text, expected in (
        ("UPDATE {} SET mail = 'c' WHERE id = 2", None),
        ("INSERT INTO {} VALUES (3, 'b', 0), (4, NULL, 0), (5, NULL, 0)", None),
        ("INSERT INTO {}_posts VALUES (1, 1), (2, 3), (3, NULL)", None),
        ("INSERT INTO {}_once VALUES (1, 1)", None),
        ("INSERT INTO {} VALUES (1, 'z', 0)", "23505"),
        ("INSERT INTO {} VALUES (6, 'a', 0)", "23505"),
        ("INSERT INTO {} VALUES (6, 'c', 0)", "23505"),
        ("INSERT INTO {} VALUES (6, 'y', 0), (7, 'y', 0)", "23505"),
        ("INSERT INTO {} VALUES (6, 'z', NULL)", "23502"),
        ("INSERT INTO {} VALUES (6, 'z', -1)", "23514"),
        ("INSERT INTO {}_posts VALUES (4, 9)", "23503"),
        ("DELETE FROM {} WHERE id = 1", "23503"),
        ("UPDATE {}_once SET n = 2", "42501"),
        ("CREATE TABLE {} (n int)", "42P07"),
    ):
        work = run(transaction, text.format(table))
        assert await sqlstate(work) == expected if expected else await work, text
    await transaction.commit()
    assert (await run(sql, f"SELECT count(*) FROM {table}"))[0] == [["5"]]


@pytest.mark.parametrize(("returning", "rows"), [("", []), (" RETURNING n", [["11"], ["21"]])])
async def test_a_write_whose_answer_is_lost_happens_once(cluster, sql, table, returning, rows):
    attempts = count()

    async def losing(request, body, forward):
        response = await forward()
        return drop(request) if b"UPDATE" in body and not next(attempts) else response

    async with (
        proxying(cluster.nodes[0].url, losing) as url,
        Client(url, token=cluster.token, only_these=True) as client,
    ):
        found = await run(client.ledger("books").postgres(), f"UPDATE {table} SET n = n + 1{returning}")
    assert found == (rows, "UPDATE 2")
    assert next(attempts) == 2
    assert (await run(sql, f"SELECT sum(n) FROM {table}"))[0] == [["32"]]


@pytest.mark.parametrize("is_empty", [False, True])
async def test_a_restart_of_counters_needs_define_and_commits_once(cluster, client, sql, is_empty):
    table = f"numbered{next(_numbers)}"
    insert, truncate = f"INSERT INTO {table} DEFAULT VALUES", f"TRUNCATE {table} RESTART IDENTITY"
    await run(sql, f"CREATE TABLE {table} (id serial PRIMARY KEY)")
    await run(sql, f"SELECT nextval('{table}_id_seq')" if is_empty else insert)
    token = await client.create_token(table, datetime.now(UTC) + timedelta(hours=1))
    for role in ("reader", "writer"):
        await client.add_grant(table, role, ledger="books", table=table)
    async with Client(cluster.nodes[0].url, token=token) as other:
        assert await sqlstate(run(other.ledger("books").postgres(), truncate)) == "42501"
    attempts = count()

    async def losing(request, body, forward):
        answer = await forward()
        if b"TRUNCATE" not in body or next(attempts):
            return answer
        await run(sql, insert)
        return drop(request)

    async with (
        proxying(cluster.nodes[0].url, losing) as url,
        Client(url, token=cluster.token, only_these=True) as repeating,
    ):
        assert await run(repeating.ledger("books").postgres(), truncate) == ([], "TRUNCATE TABLE")
    await run(sql, insert)
    assert (await run(sql, f"TABLE {table}"))[0] == [["1"], ["2"]]


async def test_an_unknown_outcome_is_never_safe_to_retry(sql, table):
    unknown = Problem("outcome-unknown", "the leader was replaced")
    with patch.object(Statements, "commit", side_effect=[unknown, Problem("condition-failed", "conflict")]):
        assert await sqlstate(run(sql, f"UPDATE {table} SET n = 0")) == "08007"
    transaction = sql.begin()
    await run(transaction, f"UPDATE {table} SET n = 0")
    with patch.object(Writer, "commit_open", side_effect=[unknown, Problem("forbidden", "revoked")]):
        assert await sqlstate(transaction.commit()) == "08007"
    await transaction.abort()


async def test_a_reader_learns_nothing_of_other_tables(cluster, client, table):
    token = await client.create_token("ada", datetime.now(UTC) + timedelta(hours=1))
    await client.add_grant("ada", "reader", ledger="books", table=table)
    async with Client(cluster.nodes[0].url, token=token) as other:
        sql = other.ledger("books").postgres()
        assert (await run(sql, f"SELECT count(*) FROM {table}"))[0] == [["2"]]
        for text in ("SELECT no FROM {}", "DELETE FROM {}", "INSERT INTO {} (x) VALUES (1)"):
            for call in (sql.describe, lambda text: run(sql, text)):
                hidden, absent = [await failure(call(text.format(each))) for each in ("invoices", "invoicez")]
                assert (sqlstate_of(hidden), str(hidden)) == ("42P01", str(absent).replace("z", "s"))
        assert await sqlstate(run(sql, f"UPDATE {table} SET n = 0")) == "42501"
        assert await sqlstate(run(sql, "CREATE TABLE mine (n int)")) == "42501"


async def test_a_writer_reads_nothing_through_a_write(cluster, client, sql, table):
    token = await client.create_token("bob", datetime.now(UTC) + timedelta(hours=1))
    await client.add_grant("bob", "writer", ledger="books", table=table)
    async with Client(cluster.nodes[0].url, token=token) as other:
        blind = other.ledger("books").postgres()
        for text in (
            f"INSERT INTO {table} VALUES (3, 'c', 30) RETURNING mail",
            f"INSERT INTO {table} VALUES (1, 'c', 30) ON CONFLICT (id) DO UPDATE SET n = 0",
        ):
            assert await sqlstate(blind.describe(text)) == await sqlstate(run(blind, text)) == "42501", text
        assert await run(blind, f"INSERT INTO {table} VALUES (3, 'c', 30)") == ([], "INSERT 0 1")
    assert (await run(sql, f"SELECT n FROM {table} ORDER BY id"))[0] == [["10"], ["20"], ["30"]]


async def test_reads_are_logged_and_the_journal_has_no_literals(cluster, sql, table):
    await run(sql, "SELECT $$secret$$ AS logged FROM invoices")
    assert any("SELECT ? AS logged" in each.read_text() for each in cluster.root.glob("*.jsonl"))
    await run(sql, f"UPDATE {table} SET mail = $$secret$$ || E'\\'secret'")
    journal = max(
        (answers(each).views.store.journal("books") for each in cluster.nodes), key=lambda each: each.size
    )
    blocks = (journal.block(seq).information for seq in reversed(range(journal.size)))  # A seal may follow.
    information = next(each for each in blocks if table.encode() in each)
    assert b"SET mail" in information
    assert b"secret" not in information


async def test_a_cosigned_answer_covers_dialect_and_types(cluster, sql):
    statement = Statement("SELECT no, no / $1 AS no FROM invoices WHERE no = 7", ["2"], ["float8"])
    part = await sql.cosigned(statement)
    assert (part.rows, [each.type for each in part.columns]) == ([["7", "3.5"]], ["int8", "float8"])
    assert len(part.cosigned_by) >= 2
    receipt = post(cluster, "query/cosigned", statement.members()).body
    policy = TrustPolicy.parse((cluster.root / "trust.policy").read_text())
    assert verify_query_receipt(receipt, policy).rows == part.rows
    for change in ({"dialect": "partiql"}, {"parameter_types": ["int4"]}, {"column_types": []}):
        with pytest.raises(VerificationError):
            verify_query_receipt(json.dumps(json.loads(receipt) | change).encode(), policy)
    of_user = "SELECT no FROM invoices WHERE EXISTS (SELECT 1 WHERE upper(current_user) > '')"
    for text in ("SELECT now()", "SELECT current_date", "DELETE FROM invoices", "SELECT version()", of_user):
        assert await sqlstate(sql.cosigned(Statement(text))) == "0A000"
    for name in ("statement_timestamp", "clock_timestamp", "random", "gen_random_uuid"):
        assert await sqlstate(sql.cosigned(Statement(f"SELECT 1 ORDER BY {name}()"))) == "0A000"


async def test_a_cosigned_answer_is_large_only_on_request(sql):
    assert len((await sql.cosigned(Statement(MANY), large=True)).rows) == MANY_ROWS
    with pytest.raises(SteleError) as caught:
        await sql.cosigned(Statement(MANY))
    assert caught.value.slug == "query-too-large"


async def test_a_cosigned_answer_covers_the_time_zone(cluster, sql):
    text = "SELECT '2026-01-03 12:00'::timestamptz FROM invoices WHERE no = 7"
    policy = TrustPolicy.parse((cluster.root / "trust.policy").read_text())
    assert "time_zone" not in post(cluster, "query/cosigned", Statement(text).members()).json
    statement = Statement(text, time_zone="America/New_York")
    assert (await sql.cosigned(statement)).rows == [["2026-01-03 12:00:00-05"]]
    receipt = post(cluster, "query/cosigned", statement.members()).json
    assert receipt["time_zone"] == statement.time_zone
    with pytest.raises(VerificationError):
        verify_query_receipt(json.dumps(receipt | {"time_zone": "America/Lima"}).encode(), policy)


async def test_a_cosigned_answer_covers_the_interval_style(cluster, sql):
    statement = Statement(
        "SELECT interval '1 day'::text FROM invoices WHERE no = 7", interval_style="iso_8601"
    )
    policy = TrustPolicy.parse((cluster.root / "trust.policy").read_text())
    assert (await sql.cosigned(statement)).rows == [["P1D"]]
    receipt = post(cluster, "query/cosigned", statement.members()).json
    del receipt["interval_style"]
    with pytest.raises(VerificationError):
        verify_query_receipt(json.dumps(receipt).encode(), policy)


async def test_an_index_of_the_past_keeps_the_rules_of_the_dialect(client, sql, table):
    await run(sql, f"CREATE INDEX ON {table} (n)")
    seq = (await client.ledger("books").table(table)).read_seq
    text = f"SELECT (SELECT id FROM {table}) FROM {table} AS OF SEQ {seq} WHERE n = 10"
    assert await sqlstate(run(sql, text)) == "21000"


async def test_a_default_keeps_the_instant_of_the_session_that_defined_it(sql):
    async def run_in(zone, text):
        return [row async for each in sql.run(Statement(text, time_zone=zone)) for row in each.rows]

    noon = "'2026-01-03 12:00'"
    await run_in("UTC", f"CREATE TABLE noons (a timestamptz DEFAULT {noon}, b timestamptz, d timestamp)")
    await run_in("America/New_York", f"ALTER TABLE noons ALTER b SET DEFAULT {noon}::timestamptz(0)")
    await run_in("America/New_York", f"ALTER TABLE noons ADD c timestamptz DEFAULT timestamp {noon}")
    found = await run_in("Asia/Tokyo", "INSERT INTO noons DEFAULT VALUES RETURNING a, b, c")
    assert found == [["2026-01-03 21:00:00+09", "2026-01-04 02:00:00+09", "2026-01-03 12:00:00+09"]]


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ({"statement": "SELECT nothing FROM invoices"}, {"sqlstate": "42703", "position": 8}),
        ({"statement": "SELECT $1::int", "parameters": ["x"]}, {"sqlstate": "22P02"}),
        ({"statement": "SELECT $1::int"}, {"sqlstate": "08P01"}),
        ({"parameters": [1]}, {"field": "parameters"}),
        ({"strict": True}, {"field": "strict"}),
        ({"time_zone": "../UTC"}, {"sqlstate": "22023"}),
        ({"dialect": "partiql", "time_zone": "UTC"}, {"field": "time_zone"}),
        ({"interval_style": "sql_standard"}, {"field": "interval_style"}),
        ({"dialect": "partiql", "interval_style": "postgres"}, {"field": "interval_style"}),
        ({"parameter_types": ["nothing"]}, {"status": 422}),
        ({"dialect": "partiql", "parameter_types": ["int4"]}, {"field": "parameter_types"}),
    ],
)
def test_problems_say_what_is_wrong(cluster, members, expected):
    problem = post(cluster, "query", {"dialect": "postgres", "statement": "SELECT 1"} | members).json
    assert {name: problem.get(name) for name in expected} == expected


async def test_only_a_syntax_error_has_the_rule_grammar(sql, table):
    rules = []
    for text in ("CREATE TABLE (", "SELECT 'open", f"INSERT INTO {table} (id) VALUES (1, 2)"):
        with pytest.raises(SteleError) as caught:
            await sql.describe(text)
        problem = caught.value.problem
        assert problem.sqlstate == "42601"
        rules.append(problem.rule)
    assert rules == ["grammar", "grammar", None]
