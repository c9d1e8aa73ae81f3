"""The slot never passes the ledger, and a database that lacks a recorded transaction is a gap."""

# ruff: noqa: F811

import shutil
import subprocess
from contextlib import contextmanager

import pytest

from stele.cli.process.exits import Exit
from stele.client import BlockingClient
from tests.commands import stele
from tests.forks import running_stele
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture
def ledger(postgres, stele_endpoint, stele_ledger_name, monkeypatch, tmp_path):
    """A ledger that has copied the table t. Its source is stopped."""
    monkeypatch.setenv("STELE_ENDPOINTS", stele_endpoint)
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path))
    postgres.sql("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a'), (2, 'b')")
    with BlockingClient(stele_endpoint, typed=False) as client:
        opened = client.ledger(stele_ledger_name)
        assert catch_up(opened, postgres) == Exit.OK
        yield opened


def catch_up(ledger, postgres):
    return stele("source", "postgres", ledger.name, postgres.dsn, "--table", "t", "--once").code


def running_source(ledger, postgres):
    return running_stele("source", "postgres", ledger.name, postgres.dsn)


def values(ledger, key):
    return [each.data["v"] for each in ledger.history("t", key)][::-1]


def test_the_slot_stays_before_a_transaction_that_is_read_and_not_committed(ledger, postgres):
    ledger.query("ALTER TABLE t ADD CONSTRAINT short CHECK (LENGTH(v) < 3)")
    postgres.sql("UPDATE t SET v = 'ok' WHERE id = 1")
    postgres.sql("UPDATE t SET v = 'refused' WHERE id = 1")
    with running_source(ledger, postgres):
        # The source reads both transactions at once, and then acknowledges the first.
        eventually(lambda: "ok" in values(ledger, "1"), "the first update is recorded")
        recorded = ledger.get("_postgres", "position").data["lsn"]
        lead = (
            "SELECT confirmed_flush_lsn - %(lsn)s::pg_lsn FROM pg_replication_slots "
            "WHERE database = current_database() AND confirmed_flush_lsn >= %(lsn)s"
        )
        assert eventually(lambda: postgres.sql(lead, {"lsn": recorded}), "the slot advances") == [(0,)]
    ledger.query("ALTER TABLE t DROP CONSTRAINT short")
    assert catch_up(ledger, postgres) == Exit.OK
    assert values(ledger, "1") == ["a", "ok", "refused"]


@contextmanager
def undone_by_a_restore(postgres):
    """Copy the server's files, and put them back at the end. The system id and the timeline stay."""
    folder = postgres.folder.path
    backup = folder.with_name("backup")
    postgres.stop()
    subprocess.run(["cp", "--archive", folder, backup], check=True)
    postgres.start()
    yield
    postgres.stop("immediate")
    shutil.rmtree(folder)
    backup.rename(folder)
    postgres.start()


@pytest.mark.parametrize(
    "is_idle",
    [pytest.param(False, marks=pytest.mark.extended), True],
    ids=["another transaction follows", "none follows"],
)
def test_a_database_that_was_restored_from_its_files_is_a_gap(ledger, postgres, is_idle):
    with undone_by_a_restore(postgres):
        postgres.sql("UPDATE t SET v = 'lost' WHERE id = 1")
        assert catch_up(ledger, postgres) == Exit.OK
    # Once the WAL has passed the ledger's position, only the stream shows that a transaction is missing.
    if is_idle:
        postgres.sql("CREATE TABLE other AS SELECT generate_series(1, 20000)")
    else:
        # One record passes that position, so that the transaction arrives before a keepalive can.
        postgres.sql(
            "UPDATE t SET v = 'later' WHERE id = 2;"
            "SELECT pg_logical_emit_message(true, 'padding', repeat('x', 200000))"
        )
    recorded = ledger.get("_postgres", "position").data["lsn"]
    assert postgres.sql("SELECT pg_current_wal_flush_lsn() > %s", [recorded]) == [(True,)]
    with running_source(ledger, postgres) as source:
        eventually(lambda: source.poll() is not None or "later" in values(ledger, "2"), "the source ends")
        assert source.poll() == Exit.GAP
    assert stele("source", "reconcile", ledger.name, postgres.dsn).code == Exit.OK
    assert values(ledger, "1") == ["a", "lost", "a"]
    assert ledger.get("t", "2").data["v"] == ("b" if is_idle else "later")
