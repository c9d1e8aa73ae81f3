"""Statements on mirrored tables use PostgreSQL's commit times after an outage of the source."""

# ruff: noqa: F811, S608

import asyncio
from datetime import UTC, datetime

import pytest

from stele.client import Client, Invalid
from stele.client.queries.postgres import Statement
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.source.mirrors import mirror, node  # noqa: F401

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore::stele.client.QueryWarning")]


def now():
    return datetime.now(UTC).isoformat()


def in_postgres_dialect(mirror, text, *parameters):
    async def rows():
        async with Client(mirror.url) as client:
            parts = client.ledger(mirror.ledger.name).postgres().run(Statement(text, parameters))
            return [[*row] async for part in parts for row in part.rows]

    return asyncio.run(rows())


def test_commits_keep_their_times_across_an_outage(mirror, monkeypatch):
    monkeypatch.setattr("stele.source.recorder.BLOCK_WRITES_MAX", 2)
    mirror.follow("--table", "t")
    ledger, calm = mirror.ledger, now()
    mirror.sql("""SELECT pg_logical_emit_message(true, 'stele', '{"user": "ada"}'); UPDATE t SET v = 10""")
    during = now()
    mirror.sql("DELETE FROM t WHERE id = 1")
    later = now()
    total = "SELECT VALUE SUM(v) FROM t AS OF {} ?"
    with pytest.raises(Invalid, match="not yet"):
        ledger.query(total.format("SOURCE TIME"), during)
    assert ledger.query(total.format("TIME"), during).warnings
    for condition in ("TRUE", "table_name = 't'"):
        with pytest.raises(Invalid, match="not yet"):
            ledger.query(f"SELECT * FROM changes(?, ?) WHERE {condition}", calm, during)
    assert not ledger.query("SELECT * FROM changes(?, ?) WHERE table_name = 'own'", calm, during).warnings
    assert ledger.query("SELECT * FROM changes(?)", calm) == []
    mirror.follow()

    for time, wanted in ((calm, 6), (during, 30), (later, 20)):
        exact = ledger.query(total.format("SOURCE TIME"), time)
        assert (exact, exact.warnings) == ([wanted], ())
        for plain in (
            ledger.query(total.format("TIME"), time),
            ledger.query("SELECT VALUE SUM(v) FROM t", as_of=time),
        ):
            assert (plain, bool(plain.warnings)) == ([6], wanted != 6)
    assert in_postgres_dialect(mirror, "SELECT sum(v) FROM t AS OF SOURCE TIME $1", during) == [["30"]]

    assert ledger.columns("SELECT v FROM t AS OF SOURCE TIME ?", during)

    ledger.create_table("own")
    ledger.with_context({"committed_at": calm, "claimed": {"user": "ada"}}).put("own", "k", {})
    columns = 'table_name, "key", time_from, claimed_user, "time" < recorded'
    rows = ledger.query(f"SELECT VALUE [{columns}] FROM changes(?, ?)", calm, during)
    assert (rows, rows.warnings) == ([["t", key, "source", "ada", True] for key in "123"], ())
    assert ledger.query(f"SELECT VALUE [{columns}] FROM changes(?)", later) == [
        ["own", "k", "ledger", None, False]
    ]
    assert ledger.query("SELECT VALUE time_from FROM changes(NULL, ?)", calm) == ["ledger"] * 3
    with pytest.raises(Invalid, match="mirrored"):
        ledger.query("SELECT * FROM own AS OF SOURCE TIME ?", during)

    newest = "SELECT operation, before ->> 'v', after, changed FROM changes($1, $2) WHERE table_name = 't' "
    assert in_postgres_dialect(mirror, newest + "ORDER BY block DESC, ordinal DESC LIMIT 2", calm, later) == [
        ["delete", "10", None, "{id,v}"],
        ["update", "3", '{"v": 10, "id": 3}', "{v}"],
    ]
    assert len(in_postgres_dialect(mirror, "SELECT * FROM changes()")) == 8


def test_an_erasure_takes_no_change_out_of_a_period_in_silence(mirror, monkeypatch):
    monkeypatch.setattr("node.service.statement_reads.COMMIT_DISORDER_US", 0)
    mirror.follow("--table", "t")
    calm = now()
    mirror.sql("INSERT INTO t VALUES (9, 9)")
    during = now()
    mirror.sql("DELETE FROM t WHERE id = 9")
    mirror.follow()
    mirror.ledger.erase("t", "9", "all", reason="asked")
    assert mirror.ledger.query("SELECT * FROM changes(?, ?)", calm, during).warnings


def test_a_table_that_is_no_longer_followed_warns(mirror):
    mirror.sql("CREATE TABLE u (id int PRIMARY KEY, v int); INSERT INTO u VALUES (1, 1)")
    mirror.follow("--table", "t", "--table", "u")
    mirror.follow("--exclude-table", "u")
    mirror.sql("UPDATE u SET v = 2")
    time = now()
    mirror.follow()
    assert "did not follow" in mirror.ledger.query("SELECT * FROM u AS OF SOURCE TIME ?", time).warnings[0]
    assert "did not follow" in mirror.ledger.query("SELECT * FROM u AS OF TIME ?", time).warnings[0]


@pytest.mark.slow
def test_an_idle_source_records_how_far_it_is_complete(mirror, monkeypatch):
    monkeypatch.setattr("stele.source.stream.IDLE_INTERVAL_MAX_S", 0.1)
    monkeypatch.setattr("stele.source.stream.STATUS_INTERVAL_S", 0.05)
    monkeypatch.setattr("stele.source.watcher._ASYNCHRONOUS_COMMIT_US_MAX", 0)
    mirror.follow("--table", "t")
    with mirror.running() as source:
        time = now()
        source.until(
            lambda: not mirror.ledger.query("SELECT * FROM t AS OF TIME ?", time).warnings, "a block"
        )
    assert mirror.ledger.query("SELECT VALUE v FROM t AS OF SOURCE TIME ?", time) == [1, 2, 3]


def test_a_period_says_what_it_may_lack_and_a_late_claim_covers_all_parts(mirror, monkeypatch):
    monkeypatch.setattr("node.service.journal_changes.LAG_US_MAX", 0)
    mirror.follow("--table", "t")
    before = now()
    mirror.sql(
        "INSERT INTO t SELECT n, n FROM generate_series(100, 1199) n; "
        """SELECT pg_logical_emit_message(true, 'stele', '{"user": "bob"}')"""
    )
    between = now()
    mirror.follow()
    found = mirror.ledger.query("SELECT VALUE COUNT(*) FROM changes(?) WHERE claimed_user = 'bob'", before)
    assert (found, len(found.warnings)) == ([1100], 1)
    found = mirror.ledger.query("SELECT * FROM changes(?)", between)
    assert (found, len(found.warnings)) == ([], 2)


def test_holes_in_the_history_name_their_tables(mirror):
    mirror.sql("CREATE TABLE other (id int PRIMARY KEY)")
    mirror.follow("--table", "public.*")
    assert not mirror.ledger.query("SELECT * FROM changes()").warnings
    start = now()
    mirror.sql("CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1); DELETE FROM u")
    mirror.sql("ALTER TABLE t ALTER v TYPE int USING v * 100")
    end = now()
    mirror.sql("INSERT INTO other VALUES (1)")
    mirror.follow()
    for clause in ("SOURCE TIME", "TIME"):
        assert "'t'" in str(mirror.ledger.query(f"SELECT * FROM t AS OF {clause} ?", end).warnings)
    for bounds in ((start, end), (start, None), (None, None)):
        for table in ("t", "u", "other"):
            found = mirror.ledger.query("SELECT * FROM changes(?, ?) WHERE table_name = ?", *bounds, table)
            assert any(repr(table) in each for each in found.warnings) == (table != "other")
