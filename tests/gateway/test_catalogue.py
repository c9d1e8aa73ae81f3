"""Which statements go to the catalogue, and its limits."""

# ruff: noqa: S608

import asyncio
import os
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import duckdb
import pytest

from stele.client import Client
from stele.gateway.catalogue import Catalogue, CatalogueError, Scope, is_catalogue_query
from stele.gateway.catalogue.messages import Contents, Request
from stele.gateway.catalogue.rows import Rows
from stele.gateway.catalogue.worker import Database, Worker
from stele.rules.declaration import Declaration, Field, Reference
from stele.rules.sql import Sql
from stele.wire.ledgers import TableInfo

NAMES = "SELECT tablename FROM pg_tables ORDER BY 1"
RIGHTS = """
SELECT format('%s %s%s%s %s', tablename, has_table_privilege(tablename, 'select'),
    has_table_privilege(tablename, 'update'), has_any_column_privilege(tablename, 'references'),
    has_schema_privilege(schemaname, 'create')) FROM pg_tables ORDER BY 1
"""
ENDLESS = "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n FROM r) SELECT count(*) FROM r, pg_am"


def request(statement, *tables, parameters=()):
    listed = [TableInfo(each, each, "active", 1) if isinstance(each, str) else each for each in tables]
    return Request(Contents("bank", "ann", {}, listed), statement, [], list(parameters))


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT * FROM t WHERE note = 'FROM pg_class' -- FROM pg_type",
        "SELECT E'\\' FROM pg_class', $x$ FROM pg_class $x$ /* /* */ FROM pg_class */",
        "SELECT pg_class, version() AS pg_type, current_user FROM t ORDER BY a, pg_class",
        "SELECT a IS DISTINCT FROM pg_class, substring(a FROM pg_type) FROM t",
        "SELECT * FROM t AS pg_class JOIN u pg_type USING (a, pg_am)",
        'SELECT * FROM public.pg_class, "PG_CLASS", pg_mine, tables, "pg_catalog.pg_class"',
        "WITH pg_class(a) AS (SELECT 1) SELECT * FROM pg_class",
        "SELECT pg_catalog.upper(a)::pg_catalog.text FROM t",
        "SELECT current_user FROM history(t)",
        "SELECT current_user FROM changes()",
        "SELECT 1 AS current_user, 'version()'",
        "SELECT * FROM information_schema.user_tables",
        "SELECT * FROM pg_stats",
        "INSERT INTO t VALUES ('pg_class')",
        "CREATE TABLE pg_class (a int)",
        "SELECT 'pg_class",
        "SELECT $a$ FROM pg_class",
        "SELECT * FROM pg_catalog.",
    ],
)
def test_a_statement_of_the_ledger_is_not_taken(statement):
    assert not is_catalogue_query(statement)


@pytest.mark.parametrize(
    "rest",
    [
        ", t",
        " JOIN public.pg_type ON true",
        " WHERE relname IN (SELECT a FROM t)",
        " UNION TABLE t",
        ", history(t)",
    ],
)
def test_a_mix_is_refused(rest):
    with pytest.raises(CatalogueError) as refused:
        is_catalogue_query(f"SELECT 1 FROM pg_class{rest}")
    assert refused.value.sqlstate == "0A000"


@pytest.mark.system
@pytest.mark.parametrize(
    ("statement", "sqlstate"),
    [
        ("SELECT * FROM pg_am, read_text('{file}')", "0A000"),
        ("SELECT * FROM '{file}'", "42P01"),
        ("SELECT * FROM texts", "42P01"),
        ("SELECT * FROM pg_catalog.pg_mine", "42P01"),
        ("SELECT * FROM pg_catalog.pg_stat_activity", "0A000"),
        ("SELECT * FROM information_schema.routines", "0A000"),
        ("SELECT getenv('HOME') FROM pg_am", "0A000"),
        ("COPY pg_am TO '{file}'", "0A000"),
        ("WITH gone AS (DELETE FROM pg_class) SELECT 1", "0A000"),
        ("SELECT * INTO copied FROM pg_class", "0A000"),
        ("SELECT 1 FROM pg_am; SELECT 2", "42601"),
        ("SELECT nothing FROM pg_class", "42703"),
        ("SELECT oid FROM pg_class, pg_am", "42702"),
        ("SELECT 'hidden'::regclass", "42P01"),
        ("SELECT 1 FROM pg_class WHERE oid = 'x'", "22P02"),
        ("SELECT pg_total_relation_size(oid) FROM pg_class", "0A000"),
        ("SELECT pg_database_size(datname) FROM pg_database", "0A000"),
        ("SELECT '23'::oidvector::regtype[]", "0A000"),
        ("SELECT format('%s %s', 1)", "22023"),
        ("SELECT format('%5s', 1)", "0A000"),
        ("SELECT format('%I', NULL)", "0A000"),
        ("SELECT pg_get_serial_sequence('pg_am', 'nothing')", "0A000"),
        ("SELECT indkey[0:0][1] FROM pg_index", "0A000"),
        ("SELECT ' '::char", "0A000"),
        ("SELECT has_table_privilege('hidden', 'select')", "42P01"),
        ("SELECT has_table_privilege('pg_am', 'read')", "22023"),
        ("SELECT has_table_privilege('ben', 'pg_am', 'select')", "0A000"),
        ("SELECT has_database_privilege('other', 'connect')", "0A000"),
        ("SELECT parse_ident('a b')", "22023"),
        ("SELECT parse_ident('a.')", "22023"),
        ("SELECT 1 / 0 FROM pg_am", "0A000"),
        ("SELECT 1.5 * 2 FROM pg_am", "0A000"),
        (f"SELECT 1{' + 1' * 2000} FROM pg_am", "54001"),
        (f"SELECT '{'x' * 50_000}' FROM pg_am, generate_series(1, 400)", "54000"),
    ],
    ids=lambda each: each[:40],
)
def test_a_query_is_refused(statement, sqlstate, tmp_path):
    file = tmp_path / "a.csv"
    file.write_text("a\n1\n")
    reply = Worker().reply(request(statement.format(file=file)))
    assert (reply.answer, reply.sqlstate) == (None, sqlstate)
    assert file.read_text() == "a\n1\n"


def test_a_join_with_a_view_that_the_catalogue_lacks_names_the_view():
    statement = "SELECT 1 FROM pg_class, pg_locks"
    assert is_catalogue_query(statement)
    assert "pg_locks is not supported" in Worker().reply(request(statement)).message


def test_lists_of_tables_and_indexes_have_blank_sizes():
    def reply(size, kind):
        statement = f"SELECT relname, {size} FROM pg_class WHERE relnamespace = 2200 AND relkind = '{kind}'"
        return Worker().reply(request(statement, "t"))

    assert reply("pg_size_pretty(pg_table_size(oid))", "r").answer.rows == [["t", None]]
    assert reply("pg_relation_size(oid)", "i").answer.rows == [["t_pkey", None]]
    assert "sizes are not known" in reply("pg_relation_size(oid)", "r").message


def test_duckdb_itself_is_locked(tmp_path):
    (tmp_path / "a.csv").write_text("a\n1\n")
    connection = Database(Rows(request("").contents)).connection
    for statement in (
        f"FROM read_csv('{tmp_path}/a.csv')",
        "SET enable_external_access = true",
        "SET threads = 2",
    ):
        with pytest.raises((duckdb.PermissionException, duckdb.InvalidInputException)):
            connection.execute(statement)


def test_nothing_of_another_principals_tables_shows():
    key = Declaration((Field("INT", "id"),), primary_key=("id",))
    secret = TableInfo("secret", "secret", "active", 1, declaration=key)
    referring = Declaration((Field("INT", "id"),), references=(Reference("r", (("id",),), "secret"),))
    open_ = TableInfo("open", "open", "active", 2, declaration=referring)
    worker, constraints = Worker(), "SELECT conname FROM pg_constraint ORDER BY 1"
    assert worker.reply(request(constraints, secret, open_)).answer.rows == [["r"], ["secret_pkey"]]
    assert worker.reply(request(constraints, open_)).answer.rows == []
    assert worker.reply(request(NAMES, open_)).answer.rows == [["open"]]


def test_the_gateway_imports_neither_duckdb_nor_sqlglot():
    code = "import sys, stele.gateway.catalogue; assert not {'duckdb', 'sqlglot'} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)


@pytest.mark.system
def test_the_next_query_is_answered_after_a_limit_or_a_cancellation():
    async def refusal(catalogue, statement):
        with pytest.raises(CatalogueError) as refused:
            await catalogue.answer(request(statement))
        return refused.value.sqlstate

    async def run():
        catalogue, impatient = Catalogue(timeout_s=50), Catalogue(timeout_s=0.2)
        try:
            assert await refusal(impatient, ENDLESS) == "57014"
            assert await refusal(catalogue, " " * 70_000) == "54000"
            large = "SELECT generate_series(1, 2000000000) FROM pg_am"
            assert await refusal(catalogue, large) == "53200"
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(catalogue.answer(request(ENDLESS)), 0.1)
            assert (await catalogue.answer(request(NAMES, "b", "a"))).rows == [["a"], ["b"]]
            assert os.getsid(catalogue._worker.pid) != os.getsid(0), "Ctrl-C would reach the worker"
        finally:
            await catalogue.close()
            await impatient.close()

    asyncio.run(run())


@pytest.mark.system
def test_only_active_tables_that_the_principal_may_read_are_listed_with_its_rights(start_for_module):
    cluster = start_for_module(access_control=True)

    async def run():
        catalogue = Catalogue()

        async def listed(token, statement=NAMES):
            async with Client(cluster.endpoints, token=token) as client:
                answer = await catalogue.run(Scope(client.ledger("bank"), "bank", "anybody"), statement)
                return [name for (name,) in answer.rows]

        try:
            async with Client(cluster.endpoints, token=cluster.token) as admin:
                await admin.create_ledger("bank")
                for each in ("dropped", "inbox", "open", "secret"):
                    await admin.ledger("bank").create_table(each)
                await admin.ledger("bank").drop_table("dropped")
                token = await admin.create_token("ann", datetime.now(UTC) + timedelta(hours=1))
                await admin.add_grant("ann", "writer", ledger="bank", table="inbox")
                assert await listed(cluster.token) == ["inbox", "open", "secret"]
                assert await listed(token) == []
                await admin.add_grant("ann", "reader", ledger="bank", table="open")
                assert await listed(token) == ["open"]
                assert await listed(token, RIGHTS) == ["open tff f"]
                await admin.add_grant("ann", "reader", ledger="bank", table="inbox")
                assert await listed(token, RIGHTS) == ["inbox ttf f", "open tff f"]
                await admin.add_grant("ann", "admin", ledger="other")
                await admin.add_grant("ann", "writer", ledger="bank")
                assert await listed(token, RIGHTS) == ["inbox ttf f", "open ttf f"]
                assert (await listed(cluster.token, RIGHTS))[-1] == "secret ttt t"
        finally:
            await catalogue.close()

    asyncio.run(run())


def test_the_rows_of_unchanged_tables_are_built_once(monkeypatch):
    built = []
    monkeypatch.setattr("stele.gateway.catalogue.worker.Rows", lambda each: built.append(each) or Rows(each))
    worker, renamed = Worker(), TableInfo("a", "a@1", "active", 1, sql=Sql(label="b"))
    for _ in range(2):
        assert worker.reply(request(NAMES, renamed)).answer.rows == [["b"]]
    assert len(built) == 1
