"""The source never delays the application."""

# ruff: noqa: F401, F811, S608

import threading
from contextlib import closing

import pytest

from stele.source import publication
from stele.source.catalogue import Scope, read_catalogue
from stele.source.checks import standby_advice
from stele.source.database import connect
from stele.source.errors import NotReady
from stele.source.rows import Converter
from tests.postgres_server import postgres, postgres_server
from tests.source.mirrors import mirror, node
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture
def standby_names(postgres):
    def set_to(value):
        postgres.sql("ALTER SYSTEM SET synchronous_standby_names = %s", [value])
        postgres.sql("SELECT pg_reload_conf()")
        eventually(lambda: postgres.sql("SHOW synchronous_standby_names") == [(value,)], "the reload")

    yield set_to
    set_to("")


@pytest.mark.parametrize(
    ("names", "counts"),
    [
        ("*", True),
        ('ANY 1 (east, "*")', True),
        ('2 (east, "Stele Source")', True),
        ('"stele source", east', True),
        ("FIRST 1 (east, stele)", False),
        ('"a,*"', False),
    ],
)
def test_standby_names_that_could_count_the_source(postgres, standby_names, names, counts):
    standby_names(names)
    connection = connect(postgres.dsn)
    assert bool(standby_advice(connection)) == counts
    connection.close()


def test_the_source_never_becomes_a_synchronous_standby(mirror, standby_names):
    with mirror.running(tables=["t"]) as source:
        source.until_reported("following")
        mirror.sql("INSERT INTO t VALUES (4)")
        progress = "SELECT flush_lsn IS NULL FROM pg_stat_replication WHERE write_lsn IS NOT NULL"
        source.until(lambda: mirror.sql(progress) == [(True,)], "a status without a flush position")
        standby_names("*")
        source.join(30)
        assert isinstance(source.error, NotReady)
    done = mirror.run("postgres", "--once")
    assert (done.code, "synchronous_standby_names" in done.err) == (1, True)


@pytest.fixture
def pause(monkeypatch):
    """Stops the source at the first row of the table b, until its `resume` is set."""
    reached, row = threading.Event(), Converter.row
    reached.resume = threading.Event()

    def paused(converter, texts):
        if converter.table.name == "b" and not reached.is_set():
            reached.set()
            assert reached.resume.wait(60)
        return row(converter, texts)

    monkeypatch.setattr(Converter, "row", paused)
    yield reached
    reached.resume.set()


@pytest.mark.parametrize(
    "migration",
    [
        "ALTER TABLE c ADD w int; ALTER TABLE a ADD w int",
        pytest.param("ALTER TABLE b ADD w int", marks=pytest.mark.extended),
        pytest.param("CREATE INDEX CONCURRENTLY ON t (v)", marks=pytest.mark.extended),
    ],
)
def test_a_migration_does_not_wait_for_a_copy(mirror, pause, migration):
    # More than the sockets hold, so that PostgreSQL waits for the source to read on.
    for name, rows in (("a", 1), ("b", 60), ("c", 1)):
        mirror.sql(f"CREATE TABLE {name} (id int PRIMARY KEY, v text)")
        mirror.sql(f"INSERT INTO {name} SELECT n, repeat('x', 200000) FROM generate_series(1, {rows}) n")
    with mirror.running(tables=["a", "b", "c"]) as source, mirror.session() as application:
        assert pause.wait(60)
        locked = "SELECT relname FROM pg_locks JOIN pg_class c ON c.oid = relation WHERE relname ~ '^[abc]$'"
        assert mirror.sql(locked) == [("b",)]
        application.execute(migration)
        pause.resume.set()
        assert mirror.run("compare").code == 0
        assert source.is_alive()
    assert len(mirror.rows("b")) == 60


def test_an_open_transaction_stops_neither_the_stream_nor_the_unpublishing(mirror, postgres_server):
    mirror.sql(
        "CREATE TABLE u (id int PRIMARY KEY); CREATE TABLE w (id int PRIMARY KEY); INSERT INTO u VALUES (1)"
    )
    mirror.follow("--table", "public.*")
    with mirror.running() as source, postgres_server.connect(autocommit=False) as other:
        other.cursor().execute("SELECT txid_current()")
        pid = str(other.get_backend_pid())
        mirror.sql("ALTER TABLE u ADD n int DEFAULT 5")
        source.until_reported("waits", pid)
        mirror.sql("UPDATE t SET v = 9 WHERE id = 1; ALTER TABLE w DROP CONSTRAINT w_pkey")
        source.until(
            lambda: mirror.rows()["1"]["v"] == 9 and "w" not in mirror.published, "the source goes on"
        )
        assert (source.metric("tables_pending"), source.metric("tables_not_followed")) == (1, 1)
        blocked = mirror.run("compare", "--wait-s", 0)
        assert (blocked.code, pid in blocked.err) == (5, True)
        other.rollback()
        source.until(lambda: "n" in mirror.rows("u")["1"], "the reconcile")
        assert source.metric("reconciled_rows_total", cause="schema") == 1
    other.close()


def test_a_locked_table_delays_no_other(mirror):
    mirror.sql("CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO u VALUES (1)")
    mirror.follow("--table", "public.*")
    mirror.sql("ALTER TABLE t ADD n int DEFAULT 5; ALTER TABLE u ADD n int DEFAULT 5")
    with mirror.session() as application:
        # This mode blocks ALTER PUBLICATION, and gives the transaction no id that a snapshot waits for.
        mirror.sql("CREATE TABLE locked (id int PRIMARY KEY)")
        application.execute("BEGIN; LOCK locked IN EXCLUSIVE MODE")
        with mirror.running() as source:
            source.until(lambda: "n" in mirror.rows()["1"] and "n" in mirror.rows("u")["1"], "the others")
            application.execute("COMMIT")
            source.until(lambda: "locked" in mirror.published, "its turn")


@pytest.mark.extended
def test_an_idle_source_sends_few_statements_for_many_tables(mirror):
    mirror.sql("".join(f"CREATE TABLE t{number} (id int PRIMARY KEY);" for number in range(60)))
    mirror.follow("--table", "public.*")
    mirror.dsn += "?options=-clog_statement%3Dall"

    def rounds():
        """The statements between two readings of the catalogue."""
        return [
            each.count("statement:") for each in mirror.database.log().split("pg_current_snapshot()")[1:-1]
        ]

    with mirror.running() as source:
        source.until_reported("following")
        before = len(rounds())
        source.until(lambda: len(rounds()) > before + 4, "some rounds")
    assert max(rounds()[before + 2 :]) < 10


def test_a_table_that_has_just_lost_its_key_is_not_published(mirror):
    mirror.sql("CREATE PUBLICATION late")
    with closing(connect(mirror.dsn)) as connection:
        (table,) = read_catalogue(connection, Scope(schemas=["public"])).tables.values()
        change = publication.Change("ALTER PUBLICATION late ADD TABLE public.t", table, is_addition=True)
        mirror.sql("ALTER TABLE t DROP CONSTRAINT t_pkey")
        assert not publication.apply(connection, change)
    mirror.sql("UPDATE t SET v = 0")


def test_a_commit_that_waits_for_a_standby_discloses_no_excluded_column(mirror, standby_names):
    mirror.sql("ALTER TABLE t ADD card text DEFAULT 'secret'")
    mirror.follow("--table", "t", "--exclude", "t.card")
    migration = "ALTER TABLE t DROP v; ALTER TABLE t RENAME card TO v; UPDATE t SET id = id"
    with mirror.running() as source:
        source.until_reported("following")
        standby_names("east")
        waiting = threading.Thread(target=mirror.sql, args=[migration])
        waiting.start()
        source.until(lambda: len(mirror.history("1")) == 2, "the stream has the transaction")
        standby_names("")
        waiting.join()
        assert mirror.run("compare").code == 0
    assert not mirror.has("secret")


def test_a_table_that_is_published_within_a_transaction_is_streamed_afterwards(mirror):
    mirror.sql("CREATE TABLE u (id int PRIMARY KEY)")
    mirror.follow("--table", "t")
    with mirror.session() as application:
        application.execute("BEGIN; INSERT INTO u VALUES (1)")
        with mirror.running(tables=["u"]) as source:
            source.until_reported("waits")
            application.execute("INSERT INTO u VALUES (2); COMMIT")
            source.until(lambda: source.metric("tables_pending") == 0, "the copy")
            mirror.sql("INSERT INTO u VALUES (3); UPDATE t SET v = 9")
            source.until(lambda: mirror.rows()["1"]["v"] == 9, "the next transaction")
    assert mirror.rows("u").keys() == {"1", "2", "3"}
