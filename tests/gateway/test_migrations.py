"""Everyday migrations give PostgreSQL's result, or change nothing."""

# ruff: noqa: S608

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count

import psycopg
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import BlockingClient
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

FROZEN = "ALTER TABLE t ADD COLUMN frozen boolean DEFAULT false NOT NULL"
COLUMNS = """SELECT column_name, is_nullable, column_default IS NULL FROM information_schema.columns
    WHERE table_name = 't' ORDER BY ordinal_position"""
CHECKS = "SELECT conname FROM pg_constraint WHERE conrelid = 't'::regclass ORDER BY 1"
PARENT = """CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1);
    CREATE TABLE child (id int PRIMARY KEY CONSTRAINT small CHECK (id < 9),
        parent int CONSTRAINT late REFERENCES parent DEFERRABLE INITIALLY DEFERRED)"""


@pytest.fixture
def connect(database):
    with ExitStack() as stack:
        yield lambda options="", dsn=database.dsn: stack.enter_context(
            psycopg.connect(dsn, options=options, autocommit=True)
        )


@pytest.fixture
def ours(connect):
    return connect()


@pytest.fixture
def both(connect, ours, postgres):  # noqa: F811
    """Runs a statement in Stele and in PostgreSQL, which must agree."""
    theirs = connect("-c TimeZone=UTC", postgres.dsn)

    def run(statement):
        found = outcome(ours, statement)
        assert found == outcome(theirs, statement), statement
        return found

    return run


@pytest.fixture
def ledger(database):
    with BlockingClient([database.endpoint]) as client:
        yield client.ledger(database.name)


def outcome(connection, statement):
    try:
        cursor = connection.execute(statement)
    except psycopg.Error as error:
        return error.sqlstate
    while cursor.nextset():
        pass
    return cursor.fetchall() if cursor.description else cursor.statusmessage


def table(rows, definition="id int PRIMARY KEY, v text"):
    values = ", ".join(f"({n}, 'v')" for n in range(1, rows + 1))
    return f"CREATE TABLE t ({definition}); INSERT INTO t VALUES {values}"


def state(ledger):
    """The schemas and the number of revisions. Unlike the newest block, they do not change with a seal."""
    [revisions] = ledger.query("SELECT VALUE COUNT(*) FROM changes(0)")
    return [(each.name, each.declaration) for each in ledger.tables()], revisions


def test_defaults_of_every_type_are_those_of_postgres(both):
    both(table(3))
    both("SET TIME ZONE 'Asia/Kolkata'")
    columns = [
        "boolean DEFAULT false NOT NULL",
        "int NOT NULL DEFAULT -1 CHECK (c1 IS NOT NULL OR id > 0)",
        "bigint DEFAULT 9223372036854775807",
        "numeric(12, 2) CONSTRAINT named NOT NULL DEFAULT 1.5",
        "numeric DEFAULT 123456789012345678.0123456789",
        "float8 DEFAULT 0.1",
        "real DEFAULT 0.1",
        "text DEFAULT 'it''s, NOT NULL; ?' /* a comment */ NOT NULL",
        "varchar(3) DEFAULT '' NOT NULL",
        "char(3) DEFAULT 'a'",
        "date DEFAULT '2026-03-29'",
        "timestamptz DEFAULT '2026-03-29 01:30:00.5' NOT NULL",
        "timestamp DEFAULT '2026-03-29 01:30'::timestamp",
        "uuid DEFAULT 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'",
        """jsonb DEFAULT '{"a": [1, 0.1, null], "b": "2026-01-01"}'::jsonb NOT NULL""",
        "jsonb DEFAULT '[]'",
        """json DEFAULT '{ "a": 1 }'""",
        "bytea DEFAULT '\\x00ff'::bytea",
        "bigint[] DEFAULT '{1,NULL}'",
    ]
    for number, each in enumerate(columns):
        assert both(f"ALTER TABLE t ADD COLUMN c{number} {each} -- the end") == "ALTER TABLE"
    both('ALTER TABLE public.t ADD "A ""b"" ?" int DEFAULT 1 NOT NULL, ADD k text, ADD r int DEFAULT 2;')
    both("INSERT INTO t (id) VALUES (4)")
    for statement in ("SELECT * FROM t ORDER BY id", COLUMNS, CHECKS):
        assert len(both(statement)) > 1
    both("ALTER TABLE t ADD unset text DEFAULT NULL::text; SELECT unset FROM t")


def test_functions_are_called_as_in_postgres(both):
    both("CREATE TABLE t (id text PRIMARY KEY); INSERT INTO t VALUES ('a'), ('A'), ('$ion'), (''), ('a/b')")
    both("INSERT INTO t SELECT n::text FROM generate_series(1, 245) n")
    both("ALTER TABLE t ADD u uuid NOT NULL DEFAULT gen_random_uuid(), ADD at timestamptz DEFAULT now()")
    assert both("SELECT count(DISTINCT u), count(DISTINCT at), max(at) <= now() FROM t") == [(250, 1, True)]


def test_rows_of_the_same_transaction_are_filled(both):
    both("CREATE TABLE t (id int PRIMARY KEY, v text)")
    assert both(f"BEGIN; INSERT INTO t VALUES (1); {FROZEN}; COMMIT; TABLE t") == [(1, None, False)]


@pytest.mark.parametrize("rule", ["write-once", "approvals"])
def test_a_protected_table_is_neither_filled_nor_truncated(ours, ledger, rule):
    ours.execute(f"{table(1_001, 'id int, v text, c int')}; {PARENT}; INSERT INTO child VALUES (1, 1)")
    ours.execute("CREATE TABLE u (id int)")
    approvers = (SigningKey("ada", Ed25519PrivateKey.generate()).verifier_key(),)
    for name in ("t", "child"):
        if rule == "write-once":
            ours.execute(f"ALTER TABLE {name} SET (write_once = true)")
        else:
            ledger.set_approval_rules(name, [ApprovalRule(each, 1, approvers) for each in ("put", "delete")])
    before = state(ledger)
    for statement in (FROZEN, "UPDATE t SET c = 0 WHERE c IS NULL", "TRUNCATE u, child"):
        assert outcome(ours, f"INSERT INTO u VALUES (2); {statement}") == "42501"
        assert state(ledger) == before, statement


def test_a_hold_keeps_the_rows_through_a_fill_and_a_truncate(ours, ledger):
    ours.execute(table(1))
    ledger.place_hold("t", reason="a lawsuit")
    ours.execute(f"{FROZEN}; TRUNCATE t")
    rows = [each.data for each in ledger.history("t", "1")]
    assert rows == [None, {"id": 1, "v": "v"}]


def test_a_fill_loses_no_write_beside_it(connect, ours):
    ours.execute(table(1_200, "id int PRIMARY KEY, v text, n int DEFAULT 0"))
    writer, has_ended, has_begun = connect(""), threading.Event(), threading.Event()

    def write():
        for number in count(1):
            writer.execute("INSERT INTO t (id) VALUES (%s)", [-number])
            writer.execute("UPDATE t SET n = n + 1 WHERE id = %s", [number % 3 + 1])
            has_begun.set()
            if has_ended.is_set():
                return number

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            assert has_begun.wait(60)
            ours.execute("ALTER TABLE t ADD c int DEFAULT 7")
        finally:
            has_ended.set()
    rounds = writing.result()
    assert outcome(ours, "SELECT c, count(*), sum(n) FROM t GROUP BY 1") == [(7, 1_200 + rounds, rounds)]


def test_a_dropped_column_without_values_is_filled_when_it_returns(both):
    both(f"{table(2, 'id int PRIMARY KEY, v text, c int')}; ALTER TABLE t DROP c")
    assert both("ALTER TABLE t ADD c int DEFAULT 1; SELECT c FROM t") == [(1,), (1,)]


def test_truncate_is_that_of_postgres(both):
    both(f"{table(3)}; CREATE TABLE p (id int PRIMARY KEY); CREATE TABLE u (p int REFERENCES p)")
    both("INSERT INTO u VALUES (NULL)")
    for statement in (
        "TRUNCATE p",
        "TRUNCATE t, nothing",
        "INSERT INTO t VALUES (4); TRUNCATE t,",
        "BEGIN READ ONLY; TRUNCATE t",
        "ROLLBACK; SET search_path = ''; TRUNCATE t",
        "BEGIN; TRUNCATE t; INSERT INTO t VALUES (1); ROLLBACK",
        "BEGIN; SAVEPOINT a; TRUNCATE t, u; ROLLBACK TO a; COMMIT",
        "TRUNCATE p CASCADE",
        'TRUNCATE TABLE ONLY public."t" RESTART IDENTITY',
    ):
        both(statement)
        counts = both("SELECT (SELECT count(*) FROM t), (SELECT count(*) FROM u)")
        if counts == "25P02":
            both("ROLLBACK")
    assert counts == [(0, 0)]


def test_set_constraints_is_that_of_postgres(both):
    both(PARENT)
    for statements in (
        "INSERT INTO child VALUES (1, 2); SET CONSTRAINTS ALL IMMEDIATE",
        'INSERT INTO child VALUES (1, 2); SET CONSTRAINTS small, public."late" IMMEDIATE',
        "INSERT INTO child VALUES (1, 2); SET CONSTRAINTS small IMMEDIATE",
        "INSERT INTO child VALUES (1, 2); SET CONSTRAINTS ALL DEFERRED; INSERT INTO parent VALUES (2)",
        "INSERT INTO child VALUES (2, 1); SET CONSTRAINTS late IMMEDIATE; SET CONSTRAINTS late DEFERRED",
        "SET CONSTRAINTS nothing IMMEDIATE",
        "SET CONSTRAINTS small DEFERRED",
        "SET CONSTRAINTS child_pkey IMMEDIATE",
    ):
        both(f"BEGIN; {statements}")
        both("COMMIT")
    assert both("TABLE child ORDER BY id") == [(1, 2), (2, 1)]
