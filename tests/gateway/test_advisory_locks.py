"""Advisory locks through the gateway. PostgreSQL judges."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import psycopg
import pytest

from stele.gateway.advisory_locks import RENEWAL_INTERVAL_S
from tests.gateway.conftest import running_gateway
from tests.gateway.test_counter_functions import outcome
from tests.node.served import ServedNode
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.waiting import HANG_S, eventually

pytestmark = pytest.mark.system

KEYS = ("1", "0, 1", "-9223372036854775807")
CALLS = ("try_advisory_lock", "try_advisory_xact_lock", "advisory_unlock")
OTHERS = (
    *(
        "BEGIN",
        "BEGIN",
        "COMMIT",
        "ROLLBACK",
        "COMMIT AND CHAIN",
        "SAVEPOINT s",
        "ROLLBACK TO s",
        "RELEASE s",
    ),
    *("SELECT 1 / 0", "SELECT pg_advisory_unlock_all()", "DISCARD ALL"),
)


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda server: stack.enter_context(
            closing(psycopg.connect(server.dsn, autocommit=True, prepare_threshold=None))
        )


def is_free(connection, key, mode=""):
    return connection.execute(f"SELECT pg_try_advisory_xact_lock{mode}({key})").fetchone()[0]


def test_random_calls_answer_as_in_postgres(connect, database, postgres):  # noqa: F811
    dice, pairs = random.Random(1), [(connect(database), connect(postgres)) for _ in range(3)]
    for number in range(500):
        call = f"SELECT pg_{dice.choice(CALLS)}{dice.choice(('', '_shared'))}({dice.choice(KEYS)})"
        step, (ours, theirs) = call if dice.random() < 0.65 else dice.choice(OTHERS), dice.choice(pairs)
        assert outcome(ours, step) == outcome(theirs, step), (number, step)


def test_the_spellings_of_migration_tools(connect, database, postgres):  # noqa: F811
    ours, theirs = connect(database), connect(postgres)
    for step in (
        "/* a tag */\nSELECT pg_advisory_lock(72707369) -- and another\n;",
        ("SELECT pg_advisory_unlock(%b)", (72707369,)),
        ("SELECT pg_advisory_lock(%s)", ("3853314791062309107",)),
        "SELECT pg_advisory_unlock(('3853314791062309107'::int8))",
        ("SELECT pg_catalog.pg_advisory_lock_shared(%s, %s::int)", (-1, "2")),
        'select pg_advisory_unlock_shared(-1, 02) as "lockReleased", pg_advisory_xact_lock(NULL)',
        "SELECT pg_advisory_xact_lock_shared(CAST(5 AS bigint))",
        "SELECT pg_advisory_lock('x')",
        "SELECT pg_advisory_lock('2147483648', 1)",
    ):
        assert outcome(ours, step) == outcome(theirs, step), step
    assert outcome(ours, "SELECT pg_advisory_lock(n) FROM generate_series(1, 2) n") == "0A000"


def test_a_key_may_be_the_hash_of_a_text(connect, database, postgres):  # noqa: F811
    ours, theirs = connect(database), connect(postgres)
    texts = ["€ migrations of the shop's schema"[:length] for length in range(30)]
    hashes = "SELECT hashtext(t) FROM unnest(%s::text[]) t", (texts,)
    assert outcome(ours, hashes) == outcome(theirs, hashes)
    (key,) = theirs.execute("SELECT hashtext('x')").fetchone()
    for step in (
        "SELECT pg_advisory_lock(hashtext('x')), pg_advisory_lock(hashtext(NULL))",
        ("SELECT pg_advisory_lock(pg_catalog.hashtext(%s)::bigint)", ("x",)),
        ("SELECT pg_try_advisory_lock(1, hashtext(%s::text))", ("x",)),
        *[f"SELECT pg_advisory_unlock({each})" for each in (key, key, key, f"1, {key}")],
    ):
        assert outcome(ours, step) == outcome(theirs, step), step


@pytest.mark.extended
def test_a_transaction_does_not_expire_while_its_connection_has_a_lock(connect, tmp_path, monkeypatch):
    monkeypatch.setattr("node.ledger.sessions.SESSION_IDLE_TIMEOUT_S", 3 * RENEWAL_INTERVAL_S)
    with ServedNode(tmp_path) as node, running_gateway(node.url) as gateway, ThreadPoolExecutor() as pool:
        node.ledger("shop")
        flyway, waiter, plain, of_catalogue = [connect(gateway.database("shop")) for _ in range(4)]
        flyway.execute("CREATE TABLE history (n int); CREATE TABLE other (n int)")
        of_catalogue.execute("BEGIN; SELECT tablename FROM pg_tables")
        flyway.execute("BEGIN; SELECT pg_try_advisory_xact_lock(1); TABLE history")
        waiter.execute("SET lock_timeout = '30s'; BEGIN; TABLE other")
        waiting = pool.submit(waiter.execute, "SELECT pg_advisory_lock(1)")
        plain.execute("BEGIN; TABLE other")
        eventually(lambda: len(node.node.services.sessions) < 3, "the transaction without a lock has expired")
        assert outcome(plain, "TABLE other") == "40001"
        flyway.execute("INSERT INTO history VALUES (1); COMMIT")
        waiting.result(HANG_S)
        for each in (waiter, of_catalogue):
            each.execute("TABLE other; COMMIT")


def test_a_waiter_at_another_gateway_gets_the_lock_and_sees_the_writes(connect, database):
    holder = connect(database)
    holder.execute("CREATE TABLE t (id int PRIMARY KEY)")
    holder.execute("BEGIN; SELECT pg_advisory_xact_lock_shared(1); INSERT INTO t VALUES (1)")
    with running_gateway(database.endpoint) as second, ThreadPoolExecutor() as pool:
        waiter, other = connect(second.database(database.name)), connect(database)
        waiting = pool.submit(waiter.execute, "BEGIN; SELECT pg_advisory_lock(1)")
        eventually(lambda: not is_free(other, 1, "_shared"), "the waiter is in line")
        holder.execute("COMMIT")
        waiting.result(HANG_S)
        assert waiter.execute("SELECT id FROM t").fetchall() == [(1,)]
        assert not is_free(other, 1)
        waiter.close()
        eventually(lambda: is_free(other, 1), "the closed connection's lock is free")


def test_an_interrupted_waiter_leaves_the_line(connect, database):
    holder, waiter, other = (connect(database) for _ in range(3))
    holder.execute("SELECT pg_advisory_lock_shared(1)")
    for setting, sqlstate in (("lock_timeout", "55P03"), ("statement_timeout", "57014")):
        assert outcome(waiter, f"SET LOCAL {setting} = 50; SELECT pg_advisory_lock(1)") == sqlstate
        assert is_free(other, 1, "_shared")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(outcome, waiter, "SELECT pg_advisory_lock(1)")
        eventually(lambda: not is_free(other, 1, "_shared"), "the waiter is in line")
        waiter.cancel()
        assert waiting.result(HANG_S) == "57014"
    holder.execute("SELECT pg_advisory_unlock_all()")
    assert is_free(other, 1)


def test_one_of_two_deadlocked_transactions_fails_and_the_other_goes_on(connect, database):
    first, second = connect(database), connect(database)
    first.execute("BEGIN; SELECT pg_advisory_xact_lock(1)")
    second.execute("BEGIN; SELECT pg_advisory_xact_lock(2)")
    with ThreadPoolExecutor() as pool:
        found = [*pool.map(outcome, (first, second), [f"SELECT pg_advisory_xact_lock({n})" for n in (2, 1)])]
    assert found.count("40P01") == 1
