"""Concurrent transactions wait for each other's rows, and move to newer blocks, instead of failing."""

# ruff: noqa: S608

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import count
from random import Random

import psycopg
import pytest

from node.service.statements import Statements
from node.service.writer import Writer
from stele.client import BlockingClient
from stele.gateway.advisory_locks import RENEWAL_INTERVAL_S
from stele.query.postgres.statement import plan
from stele.query.syntax.schema import Table
from stele.rules.table import TableEntry
from tests.gateway.conftest import running_gateway
from tests.node.served import ServedNode
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.waiting import HANG_S, eventually

pytestmark = pytest.mark.system

LOCK = "SELECT n FROM t WHERE id = 1 FOR UPDATE"
ADD = "UPDATE t SET n = n + 1 WHERE id = 1"
SCHEMA = """
    CREATE TABLE t (id int PRIMARY KEY, n int, code text UNIQUE, tag text);
    INSERT INTO t VALUES (1, 0, 'a', 'x'), (2, 0, 'b', 'y'), (3, 0, 'c', 'y');
    CREATE TABLE child (id serial PRIMARY KEY, t int REFERENCES t DEFERRABLE)
"""
_numbers = count()


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as node, running_gateway(node.url) as gateway:
        yield node, gateway
        assert "Traceback" not in gateway.log()


class Shop:
    """A ledger with SCHEMA. `a` and `b` are connections."""

    def __init__(self, node, gateway, stack):
        self.name = f"shop{next(_numbers)}"
        node.ledger(self.name)
        self.node, self._dsn, self._stack = node, gateway.database(self.name).dsn, stack
        self.pool = stack.enter_context(ThreadPoolExecutor(8))
        self.a, self.b = self.connect(), self.connect()
        self.a.execute(SCHEMA)

    def connect(self):
        connection = psycopg.connect(self._dsn, autocommit=True)
        self._stack.callback(connection.close)
        return connection

    def claims(self):
        return [len(line) for line in [*self.node.node.services.sessions.locked_rows.values()]]

    def waiting(self, connection, statement):
        """Start a statement, and return its future once it waits for a row."""
        before = max(self.claims())
        future = self.pool.submit(outcome, connection, statement)
        eventually(lambda: max(self.claims()) > before, "the statement waits")
        return future

    def together(self, work, users=8):
        for each in [self.pool.submit(work, self.connect(), seed) for seed in range(users)]:
            each.result(5 * HANG_S)


@pytest.fixture
def shop(served):
    with ExitStack() as stack:
        made = Shop(*served, stack)
        yield made
    eventually(lambda: not made.claims(), "closed connections have no locks")


def outcome(connection, statements):
    """The last statement's rows or tag, or the SQLSTATE."""
    try:
        cursor = connection.execute(statements)
    except psycopg.Error as error:
        return error.sqlstate
    while cursor.nextset():
        pass
    return cursor.fetchall() if cursor.description else cursor.statusmessage


def lock_and_write(connection):
    [(n,)] = connection.execute(LOCK).fetchall()
    connection.execute("UPDATE t SET n = %s WHERE id = 1", [n + 1])


WORK = {
    "lock": lock_and_write,
    "add": lambda sql: sql.execute(ADD),
    "scan": lambda sql: sql.execute("UPDATE t SET n = n + 1 WHERE tag = 'x'"),
    "upsert": lambda sql: sql.execute("INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET n = t.n + 1"),
    "other rows": lambda sql: (sql.execute("SELECT * FROM t WHERE tag = 'y'"), lock_and_write(sql)),
    "other columns": lambda sql: (sql.execute("SELECT code FROM t"), lock_and_write(sql)),
    "children": lambda sql: (sql.execute("INSERT INTO child (t) VALUES (1) RETURNING id"), sql.execute(ADD)),
}


@pytest.mark.parametrize(
    "rounds", [pytest.param(3, marks=pytest.mark.extended), pytest.param(50, marks=pytest.mark.slow)]
)
@pytest.mark.parametrize("kind", [*WORK, "autocommit"])
def test_eight_connections_update_one_row_without_a_failure(shop, kind, rounds):
    def work(connection, seed):
        for _ in range(rounds):
            if kind == "autocommit" and seed % 2:
                connection.execute(ADD)
                continue
            with connection.transaction():
                WORK.get(kind, lock_and_write)(connection)

    shop.together(work)
    assert outcome(shop.a, "SELECT n FROM t WHERE id = 1") == [(8 * rounds,)]
    if kind == "children":
        assert outcome(shop.a, "SELECT count(*), max(id) FROM child") == [(8 * rounds, 8 * rounds)]


@pytest.mark.parametrize(
    ("first", "second", "wanted"),
    [
        (ADD, LOCK, [(1,)]),
        (ADD, "SELECT n FROM t WHERE tag = 'x' FOR SHARE", [(1,)]),
        ("SELECT * FROM t FOR UPDATE", "UPDATE t SET n = 1 WHERE tag = 'x'", "UPDATE 1"),
        (
            ADD,
            "SELECT u.id FROM t, t u WHERE t.id = 2 AND u.n = 0 ORDER BY 1 LIMIT 1 FOR UPDATE OF u",
            [(2,)],
        ),
        (ADD, f"{ADD} RETURNING n", [(2,)]),
        (ADD, "UPDATE public.t SET n = n + 1 WHERE (public.t.id IN (1) AND 1=1) RETURNING n", [(2,)]),
        (ADD, "DELETE FROM t WHERE n = 0 AND code = 'a'", "DELETE 0"),
        ("INSERT INTO t VALUES (4)", "INSERT INTO t VALUES (4)", "23505"),
        ("INSERT INTO t VALUES (4, 0, 'd')", "BEGIN; INSERT INTO t VALUES (5, 0, 'd')", "23505"),
        (ADD, f"BEGIN; SELECT n FROM t WHERE id = 1; {ADD}", "40001"),
    ],
)
def test_a_statement_waits_and_then_runs_on_the_new_rows(shop, first, second, wanted):
    shop.a.execute(f"BEGIN; {first}")
    waiting = shop.waiting(shop.b, second)
    shop.a.execute("COMMIT")
    assert waiting.result(HANG_S) == wanted


def test_only_the_returned_rows_are_locked_and_in_their_mode(shop):
    shop.a.execute("BEGIN; SELECT id FROM t WHERE tag = 'y' ORDER BY id DESC LIMIT 1 FOR NO KEY UPDATE")
    shop.a.execute("SELECT 1 FROM t, t u WHERE t.id = 1 AND u.id = 2 FOR SHARE OF u")
    found = [
        outcome(shop.b, f"SELECT id FROM t WHERE id = {key} FOR {mode} NOWAIT")
        for key in (1, 2, 3)
        for mode in ("UPDATE", "SHARE")
    ]
    assert found == [[(1,)], [(1,)], "55P03", [(2,)], "55P03", "55P03"]
    shop.a.execute("COMMIT")
    assert outcome(shop.b, "SELECT id FROM t WHERE id = 3 FOR UPDATE NOWAIT") == [(3,)]


ALL = "(SELECT * FROM t FOR UPDATE) x"
LOCKING = [
    "SELECT * FROM (SELECT id FROM t WHERE tag = 'y' FOR UPDATE) x WHERE id = 3 LIMIT 1",
    "WITH w AS (SELECT n FROM t ORDER BY id LIMIT 2 FOR SHARE) SELECT count(*) FROM w",
    "WITH w AS (SELECT * FROM t FOR UPDATE) SELECT id FROM w WHERE id = 2",
    "SELECT EXISTS (SELECT 1 FROM t WHERE code = 'a' FOR UPDATE)",
    "SELECT (SELECT n FROM t u WHERE u.id = t.id + 1 FOR UPDATE) FROM t WHERE id = 2",
    "SELECT id FROM t WHERE id = 1 AND EXISTS (SELECT 1 FROM t u WHERE u.id = t.id + 1 FOR UPDATE)",
    "UPDATE t SET n = 1 WHERE id + 1 IN (SELECT id FROM t ORDER BY id DESC LIMIT 1 FOR UPDATE)",
    "DELETE FROM child WHERE t IN (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE)",
    "INSERT INTO child (id) SELECT '7' FROM t WHERE id = 2 FOR SHARE",
    # The conditions around a subquery apply first, unless it has a limit.
    f"SELECT id FROM {ALL} WHERE id = 2",
    f"SELECT id FROM (SELECT * FROM {ALL}) y WHERE 6 / id = 3",
    f"SELECT count(*), min(id) FROM {ALL} WHERE tag = 'y'",
    f"SELECT max(id) FROM {ALL}",
    f"SELECT DISTINCT ON (tag) id FROM {ALL} WHERE id > 1 ORDER BY tag, id",
    f"SELECT * FROM (SELECT id, rank() OVER (ORDER BY id) FROM {ALL} WHERE id > 1) y WHERE id = 3",
    f"SELECT 1 WHERE 2 IN (SELECT id FROM {ALL} WHERE code = 'b')",
    f"SELECT id FROM {ALL} WHERE id = 1 UNION ALL SELECT 7",
    f"UPDATE child SET id = 2 FROM {ALL} WHERE x.id = 2",
    f"DELETE FROM child USING {ALL} WHERE x.id = 1 AND child.id = x.id",
    f"INSERT INTO child (id) SELECT id FROM {ALL} WHERE id = 2",
    "SELECT id FROM (SELECT id FROM t ORDER BY id LIMIT 2 FOR UPDATE) x WHERE id = 2",
    "SELECT u.id FROM t, LATERAL (SELECT id FROM t u WHERE u.id = t.id + 1 FOR UPDATE) u WHERE t.id = 1",
    "SELECT x.id FROM t LEFT JOIN (SELECT id FROM t WHERE id = 2 FOR UPDATE) x USING (id) ORDER BY 1",
    "SELECT count(*) FROM t LEFT JOIN (SELECT id FROM t WHERE id = 2 FOR UPDATE) x USING (id)",
    # A clause reaches the tables of subqueries in FROM.
    "SELECT * FROM (SELECT * FROM t WHERE id = 1) x FOR UPDATE",
    "SELECT * FROM (SELECT 1 FROM (TABLE t) x WHERE id = 2) y FOR SHARE OF y",
    "SELECT * FROM (TABLE t) x ORDER BY id DESC LIMIT 1 FOR UPDATE",
    "SELECT * FROM (SELECT id FROM t ORDER BY id LIMIT 2) x WHERE id = 2 FOR UPDATE",
    "SELECT * FROM (TABLE t) x JOIN (TABLE t) y ON y.id = x.id + 1 WHERE x.id = 1 FOR UPDATE OF y",
    "SELECT * FROM (SELECT a.id FROM t a, t b WHERE b.id = a.id + 2) x FOR UPDATE",
    "SELECT * FROM (SELECT id FROM t WHERE id IN (SELECT id + 1 FROM t WHERE id = 1)) x FOR UPDATE",
    "SELECT * FROM t JOIN (VALUES (2)) v (id) USING (id) FOR UPDATE",
    "SELECT * FROM t, (SELECT count(*) FROM t) x WHERE id = 3 FOR UPDATE OF t",
    "WITH w AS (TABLE t) SELECT * FROM (TABLE w) x WHERE id = 1 FOR UPDATE",
    "SELECT * FROM (SELECT count(*) FROM t) x FOR UPDATE",
    "SELECT * FROM (SELECT id FROM t UNION SELECT 7) x FOR UPDATE",
]


def locked_by(statement, holder, other, keys=(1, 2, 3)):
    """A statement's outcome, and the rows of `t` that it locks."""
    found = outcome(holder, f"BEGIN; {statement}")
    probe = "SELECT id FROM t WHERE id = {} FOR UPDATE NOWAIT"
    locked = [key for key in keys if outcome(other, probe.format(key)) == "55P03"]
    holder.execute("ROLLBACK")
    return found, locked


def test_subqueries_lock_the_rows_that_postgres_locks(shop, postgres):  # noqa: F811
    with (
        psycopg.connect(postgres.dsn, autocommit=True) as holder,
        psycopg.connect(postgres.dsn, autocommit=True) as other,
    ):
        holder.execute(SCHEMA)
        for each in (holder, shop.a):
            each.execute("INSERT INTO child VALUES (1, NULL), (3, NULL)")
        found = {each: locked_by(each, shop.a, shop.b) for each in LOCKING}
        assert found == {each: locked_by(each, holder, other) for each in LOCKING}


def test_a_subquery_locks_the_rows_after_its_offset(shop):
    statement = "WITH w AS (SELECT n FROM t ORDER BY id LIMIT 1 OFFSET 1 FOR SHARE) SELECT count(*) FROM w"
    assert locked_by(statement, shop.a, shop.b) == ([(1,)], [2])


def test_unused_and_repeated_rows_do_not_count_towards_the_limit_of_locks(shop):
    shop.a.execute("INSERT INTO t (id) SELECT n FROM generate_series(4, 2000) n")
    shop.a.execute("INSERT INTO child VALUES (1, 999)")
    for statement in (
        f"SELECT id FROM {ALL} WHERE id = 999",
        f"SELECT id FROM {ALL} ORDER BY abs(id - 999) LIMIT 1",
        f"SELECT max(x.id) FROM {ALL} JOIN child ON child.t = x.id",
        f"DELETE FROM child USING {ALL} WHERE child.t = x.id RETURNING x.id",
    ):
        assert locked_by(statement, shop.a, shop.b, (1, 999)) == ([(999,)], [999]), statement
    repeating = f"SELECT count(*) FROM {ALL}, t WHERE x.id IN (1, 999)"
    assert locked_by(repeating, shop.a, shop.b, (1, 2, 999)) == ([(4000,)], [1, 999])


def test_a_write_waits_for_the_row_of_its_subquery_and_then_takes_the_next(shop):
    take = "UPDATE t SET n = 1 WHERE id IN (SELECT id FROM t WHERE n = 0 ORDER BY id LIMIT 1 {}) RETURNING id"
    assert outcome(shop.a, f"BEGIN; {take.format('FOR UPDATE')}") == [(1,)]
    assert outcome(shop.b, take.format("FOR UPDATE NOWAIT")) == "55P03"
    waiting = shop.waiting(shop.b, take.format("FOR UPDATE"))
    shop.a.execute("COMMIT")
    assert waiting.result(HANG_S) == [(2,)]


def test_a_role_that_may_only_read_locks_nothing():
    tables = [Table(TableEntry(name, "active"), may_write=name == "own") for name in ("own", "other")]
    assert [table for _, table, _, _ in plan("SELECT 1 FROM own, other FOR UPDATE", tables).locks] == ["own"]


def test_a_wait_obeys_timeouts_and_cancellation_and_ends_with_the_holder(shop):
    shop.a.execute(f"BEGIN; {LOCK}")
    for setting, sqlstate in (("lock_timeout", "55P03"), ("statement_timeout", "57014")):
        shop.b.execute(f"SET {setting} = 50")
        assert [outcome(shop.b, each) for each in (LOCK, ADD)] == [sqlstate] * 2
        shop.b.execute(f"RESET {setting}")
    for statement in (LOCK, ADD):
        eventually(lambda: shop.claims() == [1], "the waiter has left")
        waiting = shop.waiting(shop.b, statement)
        shop.b.cancel_safe()
        assert waiting.result(HANG_S) == "57014"
    eventually(lambda: shop.claims() == [1], "the waiter has left")
    waiting = shop.waiting(shop.b, LOCK)
    shop.a.close()
    assert waiting.result(HANG_S) == [(0,)]


@pytest.mark.parametrize("statement", [LOCK, ADD])
def test_a_rollback_releases_the_locks_since_its_savepoint(shop, statement):
    shop.a.execute(f"BEGIN; SELECT 1 FROM t WHERE id = 2 FOR UPDATE; SAVEPOINT s; {statement}")
    waiting = shop.waiting(shop.b, LOCK)
    shop.a.execute("ROLLBACK TO s")
    assert waiting.result(HANG_S) == [(0,)]
    assert outcome(shop.b, "SELECT 1 FROM t WHERE id = 2 FOR UPDATE NOWAIT") == "55P03"


@pytest.mark.parametrize("modes", [("UPDATE", 2), ("SHARE", 1)])
def test_a_deadlock_fails_one_transaction(shop, modes):
    mode, other = modes
    shop.a.execute(f"BEGIN; SELECT 1 FROM t WHERE id = 1 FOR {mode}")
    shop.b.execute(f"BEGIN; SELECT 1 FROM t WHERE id = {other} FOR {mode}")
    waiting = shop.waiting(shop.b, f"{ADD}; COMMIT")
    assert outcome(shop.a, f"UPDATE t SET n = 7 WHERE id = {other}") == "40001"
    assert waiting.result(HANG_S) == "COMMIT"
    assert outcome(shop.a, f"ROLLBACK; UPDATE t SET n = 7 WHERE id = {other}") == "UPDATE 1"


def test_a_refresh_checks_the_children_of_the_rows_that_it_now_deletes(shop):
    shop.a.execute(
        """CREATE TABLE c (code text REFERENCES t (code) DEFERRABLE INITIALLY DEFERRED);
        CREATE TABLE chosen (t int); INSERT INTO c VALUES ('c'); INSERT INTO chosen VALUES (2)"""
    )
    shop.a.execute("BEGIN; DELETE FROM t WHERE id = (SELECT t FROM chosen)")
    shop.b.execute("UPDATE chosen SET t = 3")
    assert outcome(shop.a, "COMMIT") == "23503"


def test_a_lone_write_that_a_proxy_repeats_while_it_commits_is_applied_once(shop, monkeypatch):
    commit, copies = Statements.commit, []

    async def repeated(self, *given):
        if not copies:
            copies.append(asyncio.ensure_future(commit(self, *given)))
            await submitted.wait()
            try:
                return await commit(self, *given)
            finally:  # The repetition has given up waiting for the first copy's lock.
                resumed.set()
        return await commit(self, *given)

    submit, submitted, resumed = Writer._unless_abandoned, asyncio.Event(), asyncio.Event()

    def slowly(self, *given):
        async def later():
            submitted.set()
            await resumed.wait()
            return await submit(self, *given)

        return asyncio.ensure_future(later())

    monkeypatch.setattr(Statements, "commit", repeated)
    monkeypatch.setattr(Writer, "_unless_abandoned", slowly)
    assert outcome(shop.a, ADD) == "UPDATE 1"
    eventually(copies[0].done, "the first copy has ended")
    assert outcome(shop.a, "SELECT n FROM t WHERE id = 1") == [(1,)]


@pytest.mark.parametrize("held", [LOCK, f"{ADD}; {LOCK}"])
def test_an_idle_holder_keeps_a_lock_that_it_has_asked_for(shop, monkeypatch, held):
    monkeypatch.setattr("node.ledger.row_locks.HOLD_S_MAX", 0.01)
    shop.a.execute(f"BEGIN; {held}")
    shop.b.execute("SET lock_timeout = 200")
    assert outcome(shop.b, LOCK) == "55P03"


def test_an_idle_writer_loses_its_lock_and_no_update_is_lost(shop, monkeypatch):
    monkeypatch.setattr("node.ledger.row_locks.HOLD_S_MAX", 0.05)
    shop.a.execute(f"BEGIN; {ADD}")
    assert outcome(shop.b, ADD) == "UPDATE 1"
    assert outcome(shop.a, "COMMIT") == "COMMIT"
    assert outcome(shop.a, "SELECT n FROM t WHERE id = 1") == [(2,)]


@pytest.mark.extended
def test_an_idle_transaction_with_a_locked_row_does_not_expire(shop, monkeypatch):
    monkeypatch.setattr("node.ledger.sessions.SESSION_IDLE_TIMEOUT_S", 4 * RENEWAL_INTERVAL_S)
    shop.a.execute(f"BEGIN; {LOCK}")
    shop.b.execute("BEGIN; TABLE child")
    other, sessions = shop.connect(), shop.node.node.services.sessions
    # A new transaction ends the expired ones.
    eventually(lambda: outcome(other, "BEGIN; SELECT 1; COMMIT") and len(sessions) < 2, "one has expired")
    assert outcome(shop.a, f"{ADD}; COMMIT") == "COMMIT"


def test_a_wait_ends_with_the_leadership(shop):
    async def step_down():
        shop.node.node.services.sessions._end_all()

    shop.a.execute(f"BEGIN; {LOCK}")
    waiting = shop.waiting(shop.b, f"BEGIN; {ADD}; COMMIT")
    shop.node.run(step_down())
    assert (waiting.result(HANG_S), outcome(shop.a, ADD), shop.claims()) == ("40001", "40001", [])


def test_a_duplicate_in_a_computed_index_waits(shop):
    shop.a.execute("CREATE UNIQUE INDEX ON t (lower(tag)) WHERE n > 0")
    shop.a.execute("BEGIN; INSERT INTO t VALUES (4, 1, NULL, 'Z'), (5, 0, NULL, 'Z')")
    assert outcome(shop.b, "INSERT INTO t VALUES (6, 0, NULL, 'z')") == "INSERT 0 1"
    waiting = shop.waiting(shop.b, "BEGIN; INSERT INTO t VALUES (7, 1, NULL, 'z')")
    shop.a.execute("COMMIT")
    assert waiting.result(HANG_S) == "23505"


def test_a_wait_has_a_bound(shop, monkeypatch):
    monkeypatch.setattr("node.service.refreshing.WAIT_S_MAX", 0.05)
    shop.a.execute(f"BEGIN; {LOCK}")
    assert outcome(shop.b, LOCK) == "40001"
    shop.a.execute("COMMIT")
    assert outcome(shop.b, LOCK) == [(0,)]


@pytest.mark.extended
def test_the_wait_of_a_lone_write_has_a_bound(shop):
    shop.a.execute(f"BEGIN; {LOCK}")
    assert outcome(shop.b, ADD) == "40001"
    shop.a.execute("COMMIT")
    assert outcome(shop.b, ADD) == "UPDATE 1"
    assert outcome(shop.a, LOCK) == [(1,)]


def test_a_commit_repeats_the_statements_that_another_kind_of_writer_has_overtaken(shop):
    shop.a.execute(f"BEGIN; SAVEPOINT s; DELETE FROM t WHERE id = 2; ROLLBACK TO s; {ADD}")
    shop.a.execute("INSERT INTO child (t) VALUES (1) RETURNING id")
    shop.a.execute("UPDATE t SET n = 2 * n WHERE id = 1")
    with BlockingClient(shop.node.url) as client:
        client.ledger(shop.name).update("t", "1", add={"n": 10})
    shop.a.execute("COMMIT")
    assert outcome(shop.a, "SELECT n FROM t ORDER BY id") == [(22,), (0,), (0,)]
    assert outcome(shop.a, "TABLE child") == [(1, 1)]


def test_a_repeated_commit_checks_deferred_keys_again(shop):
    shop.a.execute("BEGIN; SET CONSTRAINTS ALL DEFERRED; DELETE FROM t WHERE id = 2")
    shop.b.execute("INSERT INTO child (t) VALUES (2)")
    assert outcome(shop.a, "COMMIT") == "23503"
    assert outcome(shop.a, "SELECT id FROM t WHERE id = 2") == [(2,)]


def test_a_refresh_takes_no_further_numbers_and_sets_no_counter(shop):
    counter = "pg_get_serial_sequence('child', 'id')"
    shop.a.execute(f"BEGIN; SELECT nextval({counter}) FROM t WHERE id = 1")
    shop.b.execute(ADD)
    assert outcome(shop.a, f"{ADD}; COMMIT; SELECT nextval({counter})") == [(2,)]
    shop.a.execute(f"BEGIN; SELECT setval({counter}, 10 * n) FROM t WHERE id = 1")
    shop.b.execute(ADD)
    assert outcome(shop.a, ADD) == "40001"
    assert outcome(shop.b, f"SELECT nextval({counter})") == [(21,)]


@pytest.mark.parametrize(
    ("begin", "wanted"),
    [
        ("BEGIN", 1),
        ("BEGIN ISOLATION LEVEL READ COMMITTED", 1),
        ("BEGIN ISOLATION LEVEL REPEATABLE READ", 0),
        ("SET default_transaction_isolation = serializable; COMMIT; BEGIN", 0),
    ],
)
def test_a_query_sees_a_later_commit_unless_a_strict_level_was_chosen(shop, begin, wanted):
    shop.a.execute(f"{begin}; SELECT n FROM t WHERE id = 2")
    shop.b.execute(ADD)
    assert outcome(shop.a, "SELECT n FROM t WHERE id = 1") == [(wanted,)]


@pytest.mark.parametrize(
    "read",
    [
        "SELECT n FROM t WHERE id = 2",
        "SELECT n FROM t WHERE code = 'b'",
        "SELECT sum(n) FROM t",
        "SAVEPOINT s; UPDATE t SET tag = '' WHERE id = 2 RETURNING n; ROLLBACK TO s",
        "SAVEPOINT s; SELECT 1 / n FROM t WHERE id = 2",
        "SELECT n FROM t, generate_series(1, 10001) WHERE id = 2",
    ],
    ids=["key", "index", "scan", "undone", "failed", "streamed"],
)
def test_a_transaction_never_sees_two_states(shop, read):
    if outcome(shop.a, f"BEGIN; {read}") == "22012":
        shop.a.execute("ROLLBACK TO s")
    shop.b.execute("UPDATE t SET n = 5")
    assert outcome(shop.a, "SELECT n FROM t WHERE id = 1") == [(0,)]
    assert outcome(shop.a, "INSERT INTO child (t) VALUES (3)") == "40001"
    assert outcome(shop.a, "ROLLBACK; BEGIN; INSERT INTO child (t) VALUES (3); COMMIT") == "COMMIT"


@pytest.mark.extended
def test_concurrent_transactions_have_the_results_of_their_order_in_the_journal(shop):
    """Each transaction records what it has read. Played one by one, they must read the same."""
    shop.a.execute("CREATE TABLE done (name text PRIMARY KEY)")
    played = {}

    def work(connection, seed):
        dice = Random(seed)
        for number in range(15):
            steps = []
            with suppress(psycopg.errors.SerializationFailure):
                with connection.transaction():
                    for _ in range(3):
                        kind, key = dice.choice(["read", "scan", "lock", "add", "add"]), dice.randint(1, 3)
                        statement = {
                            "read": f"SELECT n FROM t WHERE id = {key}",
                            "scan": f"SELECT n FROM t WHERE id + 0 = {key}",
                            "lock": f"SELECT n FROM t WHERE id = {key} FOR UPDATE",
                            "add": f"UPDATE t SET n = n + 1 WHERE id = {key}",
                        }[kind]
                        cursor = connection.execute(statement)
                        steps.append((key, None if kind == "add" else cursor.fetchone()[0]))
                    connection.execute(f"INSERT INTO done VALUES ('{seed} {number}')")
                played[f"{seed} {number}"] = steps

    shop.together(work, users=4)
    order = outcome(
        shop.a, """SELECT h.data.name FROM history(done) h ORDER BY ("blockAddress"->>'sequenceNo')::int"""
    )
    assert {name for (name,) in order} == played.keys()
    state = dict.fromkeys((1, 2, 3), 0)
    for (name,) in order:
        for key, seen in played[name]:
            assert seen in (None, state[key]), name
            state[key] += seen is None
    assert dict(outcome(shop.a, "SELECT id, n FROM t")) == state
    assert len(played) > 10
