"""Migrations of a recorded table: lost and changed keys, secrets, rewrites, and those that are free."""

# ruff: noqa: F401, F811

import pytest

from tests.postgres_server import postgres, postgres_server
from tests.source.mirrors import mirror, node

pytestmark = pytest.mark.system


def test_a_resumption_without_differences_and_a_rewrite_are_counted(mirror):
    mirror.follow("--table", "t")
    mirror.sql("ALTER TABLE t REPLICA IDENTITY NOTHING")
    mirror.follow(code=1)
    mirror.compare(5)
    mirror.sql("ALTER TABLE t REPLICA IDENTITY DEFAULT")
    with mirror.running() as source:
        source.until_reported("no differences")
        mirror.sql("ALTER TABLE t ALTER v TYPE int USING v + 0")
        source.until_reported("rewritten", "no differences")
        assert source.metric("bypasses_total", cause="rewritten") == 0
        mirror.sql("ALTER TABLE t ALTER v TYPE int USING 2")
        source.until_reported("2 altered")
        assert [source.metric("bypasses_total", cause=each) for each in ("resumed", "rewritten")] == [1, 1]


def test_later_secrets_are_excluded_or_wait(mirror):
    mirror.sql("CREATE TABLE seen (access_token text NOT NULL UNIQUE)")
    assert mirror.run("postgres", "--once", "--table", "seen", "--exclude", "seen.acess_token").code == 1
    log = mirror.follow("--table", "public.*", "--exclude", "t.pwd").err
    assert ("pwd" in log, "secret" in log, "USING INDEX" in log) == (True, True, False)
    mirror.sql(
        "ALTER TABLE t ADD pwd text, ADD salt text; UPDATE t SET pwd = 'hidden';"
        "CREATE TABLE u (token text PRIMARY KEY); INSERT INTO u VALUES ('hidden')"
    )
    assert '"salt"' in mirror.follow(code=1).err
    assert not mirror.has("hidden")
    mirror.follow("--table", "u", "--exclude", "t.salt")
    assert mirror.rows("u").keys() == {"hidden"}


def test_sparse_columns_write_no_nulls_until_turned_off(mirror):
    mirror.follow("--table", "t", "--sparse-columns")
    mirror.sql("ALTER TABLE t ADD note text; UPDATE t SET note = 'x' WHERE id = 2")
    mirror.follow()
    assert (len(mirror.history("1")), mirror.compare()["rows"]) == (1, 3)
    assert len([*mirror.ledger.query("SELECT id FROM t WHERE note IS NULL")]) == 2
    mirror.follow("--no-sparse-columns")
    assert mirror.rows()["1"] == {"id": 1, "v": 1, "note": None}


def test_a_new_partition_is_read_alone(mirror, monkeypatch):
    mirror.sql(
        "CREATE TABLE p (LIKE t INCLUDING ALL) PARTITION BY LIST (id);"
        "CREATE TABLE old PARTITION OF p FOR VALUES IN (9); INSERT INTO p VALUES (9)"
    )
    mirror.follow("--table", "p")
    mirror.sql("ALTER TABLE p ATTACH PARTITION t FOR VALUES IN (1, 2, 3)")
    mirror.ledger.put("p", "9", {"id": 9, "v": 666})
    monkeypatch.delattr("stele.source.reconcile.read_present")
    mirror.as_role("REVOKE pg_read_all_data FROM {0}; GRANT SELECT ON p, t TO {0}")
    mirror.follow()
    assert mirror.rows("p").keys() == {"1", "2", "3", "9"}
    assert mirror.differences() == {("altered", "9")}


def test_a_delete_before_a_new_key_is_recorded_for_its_own_row(mirror):
    mirror.sql("UPDATE t SET v = mod(id, 3) + 1; ALTER TABLE t REPLICA IDENTITY FULL")
    mirror.follow("--table", "t")
    mirror.sql("DELETE FROM t WHERE id = 1; ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (v)")
    mirror.follow()
    streamed = [(key, each.op) for key in "123" for each in mirror.history(key) if "xid" in each.context]
    assert (streamed, mirror.compare()["rows"]) == ([("1", "delete")], 2)


def test_an_update_after_a_new_key_leaves_the_documents_of_other_rows(mirror, caplog):
    mirror.sql("UPDATE t SET v = mod(id, 3) + 1")
    mirror.follow("--table", "t")
    mirror.sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (v); UPDATE t SET v = v WHERE id = 1")
    mirror.follow()
    assert not any("xid" in each.context for each in mirror.history("2"))
    assert b'"provisional_keys":1' in b"".join(mirror.ledger.export())
    assert "%provisional:" in caplog.text
    verdict = mirror.follow().err
    assert mirror.ledger.get("_postgres", "position").data["lsn"] in verdict


def test_a_recorded_table_waits_when_it_gets_a_secret_key(mirror):
    mirror.follow("--table", "public.*")
    mirror.sql("ALTER TABLE t ADD token text; UPDATE t SET token = 'hidden' || id")
    mirror.sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (token)")
    mirror.sql("INSERT INTO t VALUES (4, 4, 'hidden4')")
    mirror.run("postgres", "--once")
    assert not [key for key in mirror.rows() if "hidden" in key]
    mirror.follow("--table", "t")
    assert mirror.rows().keys() == {f"hidden{number}" for number in "1234"}


def test_a_new_scale_of_the_later_key_leaves_changes_with_their_rows(mirror):
    mirror.sql("ALTER TABLE t REPLICA IDENTITY FULL")
    mirror.follow("--table", "t")
    mirror.sql("ALTER TABLE t ALTER v TYPE numeric(8, 2)")
    mirror.sql("DELETE FROM t WHERE id = 2")
    mirror.sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (v)")
    mirror.follow()
    assert ["xid" in each.context for each in mirror.history("2") if each.op == "delete"] == [True]
