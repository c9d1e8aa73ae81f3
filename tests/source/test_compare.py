"""`stele source compare` against a real PostgreSQL and a real source."""

# ruff: noqa: F811

import itertools
import subprocess
import sys
import threading
from contextlib import closing

import pytest

from stele.client import BlockingClient
from tests.commands import stele
from tests.node.served import ServedNode
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

_numbers = itertools.count()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.fixture
def ledger(node, postgres, monkeypatch, tmp_path):
    """A ledger that has recorded the three rows of the table t. Its source is stopped."""
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path))
    postgres.sql(
        "CREATE TABLE t (id int PRIMARY KEY, v int); ALTER TABLE t REPLICA IDENTITY FULL; "
        "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)"
    )
    with BlockingClient(node.url) as client:
        opened = client.ledger(client.create_ledger(f"compared{next(_numbers)}").name)
        catch_up(opened, postgres)
        yield opened


def catch_up(ledger, postgres):
    done = stele("source", "postgres", ledger.name, postgres.dsn, "--table", "t", "--once")
    assert done.code == 0, done.err


def compared(ledger, postgres):
    result = stele("source", "compare", ledger.name, postgres.dsn, "-o", "json")
    assert result.code in (0, 6), result.err
    found = {(each["kind"], each["key"]) for each in result.json["differences"]}
    assert (result.code == 6) == bool(found)
    return found


def test_a_stopped_source_causes_no_difference(ledger, postgres):
    postgres.sql("CREATE TABLE other AS SELECT 1")
    assert compared(ledger, postgres) == set()
    postgres.sql("SET session_replication_role = replica; UPDATE t SET v = 9 WHERE id = 1")
    assert stele("source", "compare", ledger.name, postgres.dsn, "--wait-s", 0).code == 5
    catch_up(ledger, postgres)
    assert compared(ledger, postgres) == set()


def test_hidden_changes_are_named_and_erased_rows_are_not(ledger, postgres):
    ((publication,),) = postgres.sql("SELECT pubname FROM pg_publication")
    postgres.sql(f"ALTER PUBLICATION {publication} DROP TABLE t")
    postgres.sql("UPDATE t SET v = 9 WHERE id = 1")
    postgres.sql(f"ALTER PUBLICATION {publication} ADD TABLE t")
    assert compared(ledger, postgres) == {("altered", "1")}
    postgres.sql("DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (4, 4)")
    postgres.sql(
        "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) FROM pg_replication_slots "
        "WHERE database = current_database() AND NOT temporary"
    )
    postgres.sql("UPDATE t SET v = 5 WHERE id = 4")
    assert compared(ledger, postgres) == {("altered", "1"), ("extra", "2"), ("missing", "4")}
    ledger.delete("t", "1")
    ledger.erase("t", "1", "all", reason="asked")
    assert compared(ledger, postgres) == {("extra", "2"), ("missing", "4")}


@pytest.mark.parametrize(
    "change",
    ["ALTER v TYPE int USING v * 100", pytest.param("ADD w int DEFAULT 5", marks=pytest.mark.extended)],
)
def test_a_migration_is_no_difference_before_or_after_its_reconcile(ledger, postgres, change):
    postgres.sql(f"ALTER TABLE t {change}")
    result = stele("source", "compare", ledger.name, postgres.dsn, "--wait-s", 0, "-o", "json")
    assert (result.code, result.json["differences"]) == (5, [])
    assert [*result.json["not_compared"]] == ['"public"."t"']
    catch_up(ledger, postgres)
    assert compared(ledger, postgres) == set()


def test_writes_during_a_comparison_cause_no_difference(ledger, postgres):
    stop = threading.Event()

    def write():
        with closing(postgres.connect()) as connection, connection.cursor() as cursor:
            for number in range(4, 3000):
                cursor.execute("UPDATE t SET v = v + 1 WHERE id < 4; INSERT INTO t VALUES (%s, 0)", [number])
                if stop.wait(0.02):
                    return

    writer = threading.Thread(target=write)
    command = [
        sys.executable,
        "-m",
        "stele.cli",
        "source",
        "postgres",
        ledger.name,
        postgres.dsn,
        "--table",
        "t",
    ]
    with subprocess.Popen(command) as source:
        writer.start()
        try:
            assert [compared(ledger, postgres) for _ in range(3)] == [set()] * 3
        finally:
            stop.set()
            writer.join()
            source.kill()
