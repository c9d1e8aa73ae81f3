"""`stele source` against a real PostgreSQL and a real node."""

import subprocess
import sys

import pytest

from stele.cli.main import run
from stele.cli.process.exits import Exit
from stele.client import BlockingClient
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.waiting import eventually

pytestmark = pytest.mark.system

LARGE = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n)"


class Pair:
    """A database and the ledger that follows it."""

    def __init__(self, database, endpoint, ledger):
        self.database, self.endpoint, self.ledger, self.sql = database, endpoint, ledger, database.sql

    def run(self, command, *options, dsn=None):
        dsn = dsn or self.database.dsn
        return run(["source", command, self.ledger.name, dsn, "--endpoints", self.endpoint, *options])

    def follow(self, *options):
        assert self.run("postgres", "--once", *options) == Exit.OK

    def rows(self, table="t"):
        return {each.key: each.data for each in self.ledger.scan(table)}

    def history(self, key, table="t"):
        return [*self.ledger.history(table, key)][::-1]

    def slots(self):
        return self.sql("SELECT slot_name FROM pg_replication_slots WHERE database = current_database()")


@pytest.fixture
def pair(postgres, stele_endpoint, stele_ledger_name):  # noqa: F811
    with BlockingClient(stele_endpoint, typed=False) as client:
        postgres.sql("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a'), (2, 'b')")
        yield Pair(postgres, stele_endpoint, client.ledger(stele_ledger_name))


def test_copies_and_follows_each_change_once(pair):
    pair.follow("--table", "t")
    pair.sql(
        """SELECT pg_logical_emit_message(true, 'stele', '{"user": "ada", "reason": "typo"}');"""
        "UPDATE t SET v = 'x' WHERE id = 1; UPDATE t SET v = 'y' WHERE id = 1;"
        "UPDATE t SET id = 3 WHERE id = 2"
    )
    pair.follow()
    pair.follow()
    copied, first, second = pair.history("1")
    assert [each.data["v"] for each in (copied, first, second)] == ["a", "x", "y"]
    assert copied.context["reconcile"] == "copy"
    assert first.seq == second.seq == pair.history("3")[0].seq
    assert first.context["claimed"] == {"user": "ada", "reason": "typo"}
    assert pair.rows().keys() == {"1", "3"}
    assert pair.run("remove") == Exit.OK
    assert pair.slots() == pair.sql("SELECT * FROM pg_publication") == []


def test_cuts_large_transactions_and_follows_truncate(pair):
    pair.follow("--table", "t")
    pair.sql("INSERT INTO t SELECT n, 'n' FROM generate_series(3, 1100) n")
    pair.sql("INSERT INTO t VALUES (0, 'gone'); TRUNCATE t; INSERT INTO t VALUES (1, 'new')")
    pair.follow()
    marks = [pair.history(key)[0].context for key in ("3", "1100")]
    assert [(each["part"], each["last"]) for each in marks] == [(1, False), (2, True)]
    assert pair.rows() == {"1": {"id": 1, "v": "new"}}
    assert [each.op for each in pair.history("0")] == ["put", "delete"]
    assert not any("reconcile" in each.context for each in pair.history("1100"))


def test_a_truncate_without_rows_is_no_gap_when_it_is_sent_again(pair):
    pair.follow("--table", "t")
    pair.sql("DELETE FROM t")
    pair.sql("TRUNCATE t")
    (slot,) = pair.slots()
    pair.sql("SELECT pg_copy_logical_replication_slot(%s, 'earlier')", slot)
    pair.follow()
    # As after a crash of PostgreSQL, the slot returns to an earlier position.
    pair.sql("SELECT pg_drop_replication_slot(%s)", slot)
    pair.sql("SELECT pg_copy_logical_replication_slot('earlier', %s)", slot)
    pair.follow()


def test_copies_more_rows_than_two_requests_hold(pair):
    pair.sql("INSERT INTO t SELECT generate_series(3, 21000)")
    pair.follow("--table", "t")
    assert pair.history("21000")[0].context["reconcile"] == "copy"
    assert pair.run("compare") == Exit.OK


def test_changes_nothing_in_a_database_that_is_not_ready(pair, capsys, monkeypatch):
    pair.sql("CREATE TABLE keyless (v int); CREATE ROLE weak LOGIN PASSWORD 'hunter2'")
    monkeypatch.setenv("PGPASSWORD", "hunter2")
    weak = pair.database.dsn_of("weak")
    assert pair.run("postgres", "--table", "t", "--table", "keyless", dsn=weak) == Exit.ERROR
    text = capsys.readouterr().err
    assert all(each in text for each in ("ALTER ROLE weak REPLICATION", "GRANT SELECT", "ADD PRIMARY KEY"))
    assert pair.slots() == pair.sql("SELECT * FROM pg_publication") == pair.ledger.tables() == []
    assert pair.run("postgres", "--table", "t", dsn=weak.replace("@", ":s3cret@")) == Exit.DENIED
    assert pair.run("postgres", "--table", "t", dsn=weak.replace("@", ":a@s3cret@")) == Exit.USAGE
    assert "s3cret" not in capsys.readouterr().err


def test_follows_schema_changes_and_keeps_columns_excluded(pair):
    pair.sql("ALTER TABLE t ADD ssn text DEFAULT 'private', ADD n int DEFAULT 1")
    pair.follow("--table", "public.*", "--exclude", "t.ssn")
    pair.sql("ALTER TABLE t RENAME ssn TO a; UPDATE t SET v = 'c' WHERE id = 1; ALTER TABLE t RENAME a TO b")
    pair.sql("ALTER TABLE t ALTER n TYPE text USING n * 100, ADD d date DEFAULT '2026-01-02', DROP v")
    pair.sql("INSERT INTO t (id, n) VALUES (3, 'three')")
    pair.sql(
        "CREATE TABLE p (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE keyless (v int);"
        "CREATE TABLE p1 PARTITION OF p DEFAULT; INSERT INTO p VALUES (1)"
    )
    pair.follow()
    pair.sql("INSERT INTO p VALUES (2); UPDATE keyless SET v = 1; UPDATE t SET n = 'two' WHERE id = 2")
    pair.follow()
    assert pair.rows() == {
        str(key): {"id": key, "n": n, "d": "2026-01-02"} for key, n in ((1, "100"), (2, "two"), (3, "three"))
    }
    assert {each.name: each.type for each in pair.ledger.table("t").declaration.fields} == {
        "id": "INT",
        "n": "STRING",
        "d": "DATE",
    }
    assert pair.rows("p").keys() == {"1", "2"}
    assert b"private" not in b"".join(pair.ledger.export())
    assert pair.run("remove", "--table", "p") == Exit.OK
    pair.sql("INSERT INTO p VALUES (3)")
    pair.follow()
    assert pair.rows("p").keys() == {"1", "2"}


@pytest.mark.parametrize(
    "harm", ["pg_replication_slot_advance(%s, pg_current_wal_lsn())", "pg_drop_replication_slot(%s)"]
)
def test_reports_a_gap_until_it_is_reconciled(pair, harm):
    pair.follow("--table", "t")
    pair.sql("UPDATE t SET v = 'hidden' WHERE id = 1; DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (4)")
    pair.sql(f"SELECT {harm}", pair.slots()[0])
    pair.sql("DELETE FROM t WHERE id = 4")
    assert pair.run("postgres", "--once") == Exit.GAP
    assert pair.run("reconcile") == Exit.OK
    assert pair.rows() == {"1": {"id": 1, "v": "hidden"}}
    assert pair.history("1")[-1].context["reconcile"] == pair.history("2")[-1].context["reconcile"] == "gap"
    pair.follow()


@pytest.mark.parametrize("identity", ["DEFAULT", "FULL"])
def test_keeps_unchanged_values_unless_they_were_erased(pair, identity):
    pair.sql(f"ALTER TABLE t ADD n int, REPLICA IDENTITY {identity}; UPDATE t SET v = {LARGE}")  # noqa: S608
    pair.sql("INSERT INTO t VALUES (3, 'c'), (4, 'd')")
    pair.follow("--table", "t")
    for key in "234":
        pair.ledger.delete("t", key)
        pair.ledger.erase("t", key, [0], reason="asked")
    pair.sql("UPDATE t SET n = 1 WHERE id < 3; UPDATE t SET n = 2 WHERE id < 3; DELETE FROM t WHERE id = 4")
    pair.follow()
    assert pair.run("reconcile") == Exit.OK
    assert [len(each.data["v"]) for each in pair.history("1")] == [12_800] * 3
    assert pair.rows()["2"] == {"id": 2, "v": None, "n": 2, "_postgres": {"v": {"erased": True}}}
    assert pair.rows().keys() == {"1", "2"}


def test_loses_nothing_while_the_ledger_refuses(pair):
    pair.follow("--table", "t")
    pair.ledger.query("ALTER TABLE t ADD CONSTRAINT short CHECK (LENGTH(v) < 3)")
    pair.sql("UPDATE t SET v = 'long' WHERE id = 1")
    assert pair.run("postgres", "--once") == Exit.REFUSED
    pair.ledger.query("ALTER TABLE t DROP CONSTRAINT short")
    pair.follow()
    assert [each.data["v"] for each in pair.history("1")] == ["a", "long"]


def test_a_running_source_reconciles_on_request_and_unpublishes_a_table_without_key(pair):
    pair.follow("--table", "t")
    command = ["source", "postgres", pair.ledger.name, pair.database.dsn, "--endpoints", pair.endpoint]
    with subprocess.Popen([sys.executable, "-m", "stele.cli", *command]) as source:
        try:
            pair.sql("INSERT INTO t VALUES (3, 'c')")
            eventually(lambda: "3" in pair.rows())
            assert pair.run("postgres", "--once", "--timeout-s", "0.1") == Exit.UNAVAILABLE
            pair.ledger.put("t", "1", {"id": 1, "v": "forged"})
            assert pair.run("reconcile") == Exit.OK
            assert pair.rows()["1"]["v"] == "a"
            pair.sql("ALTER TABLE t DROP CONSTRAINT t_pkey")
            eventually(lambda: not pair.sql("SELECT * FROM pg_publication_rel"))
            pair.sql("UPDATE t SET id = 0")
        finally:
            source.terminate()
    assert source.returncode == Exit.OK
    pair.sql("ALTER TABLE t ADD PRIMARY KEY (v)")
    pair.follow()
    assert pair.rows() == {v: {"id": 0, "v": v} for v in "abc"}


def test_reports_another_database_and_does_not_restore_erased_contents_from_it(pair, postgres_server):  # noqa: F811
    pair.follow("--table", "t")
    pair.sql("UPDATE t SET v = 'anonymous'")
    pair.follow()
    pair.ledger.erase("t", "1", [0], reason="asked")
    assert pair.run("remove") == Exit.OK
    with postgres_server.new_database() as old:
        old.sql("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a'), (2, 'b')")
        assert pair.run("postgres", "--once", dsn=old.dsn) == Exit.GAP
        assert old.sql("SELECT * FROM pg_publication") == []
        assert pair.run("reconcile", dsn=old.dsn) == Exit.OK
        assert pair.run("postgres", "--once", dsn=old.dsn) == Exit.OK
    assert [each["v"] for each in pair.rows().values()] == ["anonymous", "b"]


def test_a_new_key_does_not_restore_erased_contents(pair):
    pair.sql("ALTER TABLE t ADD region int DEFAULT 7")
    pair.follow("--table", "t")
    pair.ledger.erase("t", "1", [0], reason="asked")
    pair.sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id, region)")
    pair.follow()
    assert pair.run("reconcile") == pair.run("compare") == Exit.OK
    assert pair.rows().keys() == {"2,7"}


def test_a_table_that_is_created_again_is_reported_and_stops_no_other(pair):
    pair.sql("CREATE TABLE u (id int PRIMARY KEY); CREATE ROLE least LOGIN REPLICATION PASSWORD 'x'")
    pair.sql("GRANT SELECT ON t, u TO least; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO least")
    pair.follow("--table", "t", "--table", "u")
    pair.sql("DROP TABLE u; CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (5)")
    pair.sql("INSERT INTO t VALUES (3, 'c')")
    assert pair.run("compare", "--wait-s", "0.1") == Exit.UNAVAILABLE
    least = pair.database.dsn_of("least").replace("@", ":x@")
    assert pair.run("postgres", "--once", dsn=least) == Exit.ERROR
    assert (pair.rows().keys(), pair.rows("u")) == ({"1", "2", "3"}, {})
    pair.sql(f"ALTER PUBLICATION {pair.slots()[0][0]} ADD TABLE u")
    assert pair.run("postgres", "--once", dsn=least) == pair.run("compare") == Exit.OK
    assert pair.rows("u").keys() == {"5"}
    assert {"resumed": ["u"]} in [each.context for each in pair.history("settings", "_postgres")]
