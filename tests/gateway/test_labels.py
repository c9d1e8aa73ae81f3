"""Stored names and labels: the past, protected tables, grants, and what people are shown."""

# ruff: noqa: S608

import json
import urllib.request
from datetime import UTC, datetime, timedelta

import psycopg
import pytest

from stele.cli.main import run
from stele.client import BlockingClient, SteleError
from stele.common.observer import Observer
from stele.format.signed_write import ApprovalRule
from stele.period.copying import copy_definitions
from tests.gateway.conftest import running_gateway
from tests.gateway.test_renames import TABLES, lines, outcome
from tests.storage.snapshot.test_protected import ADA

pytestmark = pytest.mark.system

PROTECTIONS = {
    "retention": lambda ledger, sql: ledger.set_retention("t", keep_days=30),
    "hold": lambda ledger, sql: ledger.place_hold("t", reason="case"),
    "approvals": lambda ledger, sql: ledger.set_approval_rules(
        "t", [ApprovalRule("put", 1, (ADA.verifier_key(),))]
    ),
    "write-once": lambda ledger, sql: sql.execute("ALTER TABLE t SET (write_once = true)"),
}


@pytest.fixture
def sql(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        yield connection


@pytest.fixture
def ledger(stele_blocking_ledger):
    return stele_blocking_ledger


@pytest.fixture
def renamed(sql, ledger):
    """Rename a filled table and its column, and return the last block before that."""
    sql.execute("CREATE TABLE t (id int PRIMARY KEY, mail text); INSERT INTO t VALUES (1, 'x')")
    seq = ledger.info().size - 1
    sql.execute("ALTER TABLE t RENAME mail TO email; ALTER TABLE t RENAME TO people")
    return seq


def active(ledger):
    return {each.name: each for each in ledger.tables() if each.state == "active"}


@pytest.mark.parametrize("separator", ["\n", "; "], ids=["alone", "one transaction"])
def test_a_table_without_rows_gets_other_stored_names(sql, ledger, separator):
    renames = """
        ALTER TABLE a RENAME mail TO email
        ALTER TABLE a RENAME id TO no
        ALTER INDEX by_n RENAME TO by_both
        ALTER TABLE a RENAME TO parent
        ALTER TABLE b RENAME TO a
    """
    for each in separator.join(lines(TABLES, renames)).splitlines():
        sql.execute(each)
    tables = active(ledger)
    assert {name: each.labels for name, each in tables.items()} == {"a": [], "parent": []}
    assert {each.name: each.fields for each in tables["parent"].indexes} == {
        "a_mail_key": ["email"],
        "by_both": ["n", "m"],
    }
    sql.execute("INSERT INTO parent (email) VALUES ('x'); INSERT INTO a (a) VALUES (1)")
    assert ledger.get("parent", "1").data == {"no": 1, "email": "x", "n": 1, "m": None}


def test_a_rename_keeps_the_expiry_and_the_counter_of_a_table_without_rows(sql, ledger):
    sql.execute("CREATE TABLE e (id int); CREATE TABLE c (id serial)")
    ledger.set_retention("e", keep_days=0, erase_after_days=5)
    sql.execute("ALTER SEQUENCE c_id_seq RESTART WITH 70")
    sql.execute("ALTER TABLE e RENAME TO f; ALTER TABLE c RENAME id TO no; ALTER TABLE c RENAME TO d")
    sql.execute("CREATE TABLE n (id serial); ALTER SEQUENCE n_id_seq RESTART 9; ALTER TABLE n RENAME TO m")
    assert ledger.retention("e").erase_after_days == 5
    assert active(ledger)["e"].label == "f"
    for table, number in (("d", 70), ("m", 9)):
        assert sql.execute(f"INSERT INTO {table} DEFAULT VALUES RETURNING *").fetchall() == [(number,)]


@pytest.mark.parametrize("rival", ["row", "retention"])
def test_a_table_that_changes_meanwhile_is_not_created_anew(sql, ledger, rival):
    sql.execute("CREATE TABLE t (id int PRIMARY KEY)")
    sql.execute("BEGIN; ALTER TABLE t RENAME TO u")
    ledger.put("t", "1", {"id": 1}) if rival == "row" else ledger.set_retention("t", keep_days=1)
    with pytest.raises(psycopg.errors.SerializationFailure):
        sql.execute("COMMIT")
    assert [*active(ledger)] == ["t"]


def test_the_past_has_the_labels_of_its_block(sql, ledger, renamed):
    between = ledger.info().size - 1
    sql.execute("CREATE TABLE t (other int); INSERT INTO t VALUES (5)")
    now = ledger.info().size - 1
    assert outcome(sql, f"SELECT * FROM t AS OF SEQ {renamed}") == (["id", "mail"], [(1, "x")])
    assert outcome(sql, f"SELECT * FROM t AS OF SEQ {now}") == (["other"], [(5,)])
    assert outcome(sql, f"SELECT email FROM people AS OF SEQ {now} WHERE id = 1") == (["email"], [("x",)])
    assert outcome(sql, f"SELECT * FROM people AS OF SEQ {renamed}")[0] == "42P01"
    assert outcome(sql, f"SELECT * FROM t AS OF SEQ {between}")[0] == "42P01"
    assert sql.execute("SELECT h.data.email FROM history(people) h").fetchall() == [("x",)]
    assert sql.execute("SELECT h.data.other FROM history(t) h").fetchall() == [(5,)]


def test_copy_and_receipts_take_labels(sql, ledger, renamed):
    sql.execute("CREATE TABLE t (other int)")
    with sql.cursor().copy("COPY people FROM STDIN") as copy:
        copy.write("2\ty\n")
    with sql.cursor().copy("COPY people (email) TO STDOUT") as copy:
        assert [*copy.rows()] == [("x",), ("y",)]
    (receipt,) = sql.execute("SELECT stele_receipt('people', '2')").fetchone()
    assert json.loads(receipt)["table"] == "t"
    assert ledger.get("t", "2").data == {"id": 2, "mail": "y"}


def test_a_name_that_is_stored_already_gets_a_number_and_a_notice(sql, ledger, renamed):
    notices = []
    sql.add_notice_handler(lambda each: notices.append(each.message_primary))
    sql.execute("ALTER TABLE people ADD mail text; CREATE TABLE t (id int); INSERT INTO t VALUES (1)")
    assert [each.split('"')[1:4:2] for each in notices] == [["mail", "mail_2"], ["t", "t_2"]]
    assert ledger.query("SELECT VALUE id FROM t_2") == [1]
    for statement in ("CREATE TABLE people", "ALTER TABLE t ADD email STRING"):
        with pytest.raises(SteleError, match="PostgreSQL's dialect"):
            ledger.query(statement)


def test_stele_s_dialect_drops_a_label_with_its_column_or_index(sql, ledger, renamed):
    sql.execute("CREATE INDEX one ON people (id); ALTER INDEX one RENAME TO two")
    ledger.query("ALTER TABLE t DROP COLUMN mail")
    ledger.query("DROP INDEX one ON t")
    assert ledger.table("t").labels == ["table t as people"]


@pytest.mark.parametrize("is_filled", [True, False])
@pytest.mark.parametrize("protection", PROTECTIONS)
def test_a_protected_table_keeps_its_name(sql, ledger, protection, is_filled):
    sql.execute("CREATE TABLE t (a int); CREATE TABLE u (a int); INSERT INTO u VALUES (2)")
    sql.execute("INSERT INTO t SELECT 1 WHERE %s", [is_filled])
    PROTECTIONS[protection](ledger, sql)
    for statement in ("ALTER TABLE t RENAME TO v", 'ALTER TABLE u RENAME TO "T"'):
        assert outcome(sql, statement)[0] == "42501"
    assert [each.label for each in active(ledger).values()] == ["t", "u"]
    is_fixed = protection == "approvals" or (protection == "write-once" and is_filled)
    assert (outcome(sql, "ALTER TABLE t RENAME a TO b") == "ALTER TABLE") != is_fixed


def test_a_dropped_table_keeps_its_label_during_its_retention(sql, ledger, renamed):
    ledger.set_retention("t", keep_days=30)
    sql.execute("DROP TABLE people; CREATE TABLE u (a int); INSERT INTO u VALUES (1); CREATE TABLE v (a int)")
    for statement in (
        "CREATE TABLE people (a int)",
        *[f"ALTER TABLE {each} RENAME TO people" for each in "uv"],
    ):
        assert outcome(sql, statement)[0] == "42501"
    for name in ("_stele_contexts", '"a b"'):
        assert outcome(sql, f"ALTER TABLE u RENAME TO {name}") != "ALTER TABLE"
    ledger.query("UNDROP TABLE t")
    assert sql.execute("SELECT email FROM people").fetchall() == [("x",)]


def test_grants_follow_stored_names(start_for_module):
    cluster = start_for_module(access_control=True)
    with BlockingClient(cluster.endpoints, token=cluster.token) as admin:
        admin.create_ledger("bank")
        token = admin.create_token("ann", datetime.now(UTC) + timedelta(hours=1))
        admin.add_grant("ann", "reader", ledger="bank", table="open")
        with (
            running_gateway(cluster.endpoints[0]) as gateway,
            psycopg.connect(gateway.database("bank").dsn, password=cluster.token, autocommit=True) as root,
            psycopg.connect(gateway.database("bank").dsn, password=token, autocommit=True) as ann,
        ):
            for name in ("open", "secret"):
                root.execute(f"CREATE TABLE {name} (a text); INSERT INTO {name} VALUES ('{name}')")
            root.execute("ALTER TABLE open RENAME TO former; ALTER TABLE secret RENAME TO open")
            seq = admin.ledger("bank").info().size - 1
            for source in ("open", "history(open)", f"open AS OF SEQ {seq}", f"secret AS OF SEQ {seq - 2}"):
                assert outcome(ann, f"SELECT * FROM {source}")[0] == "42P01"
            assert ann.execute("TABLE former").fetchall() == [("open",)]
            assert ann.execute("SELECT tablename FROM pg_tables").fetchall() == [("former",)]


def test_people_see_both_names(database, ledger, renamed, stele_policy, tmp_path, capfd, monkeypatch):
    monkeypatch.setenv("STELE_ENDPOINTS", database.endpoint)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    (tmp_path / "policy").write_text(stele_policy)
    (tmp_path / "receipt").write_bytes(ledger.receipt("t", "1"))

    def printed(*arguments):
        assert run([*map(str, arguments)]) == 0
        return capfd.readouterr().out

    def page(path):
        with urllib.request.urlopen(f"{database.endpoint}/console/ledgers/{database.name}{path}") as found:  # noqa: S310
            return found.read().decode()

    verified = printed("verify", tmp_path / "receipt", "--policy", tmp_path / "policy")
    shown = printed("table", "show", database.name, "t")
    for text in (shown, verified, page("/tables/t"), page("/tables/t/documents/1")):
        assert "t as people" in text
        assert "mail as email" in text
    for text in (printed("table", "list", database.name), page("")):
        assert "people" in text
    assert "CREATE TABLE people" in printed("schema", "show", database.name)


def test_errors_of_a_validation_and_of_a_commit_have_the_labels(sql, renamed):
    sql.execute("INSERT INTO people VALUES (2)")
    assert outcome(sql, "ALTER TABLE people ALTER email SET NOT NULL")[:3] == ("23502", "people", "email")
    sql.execute("CREATE TABLE c (p int REFERENCES people DEFERRABLE INITIALLY DEFERRED)")
    sql.execute("INSERT INTO c VALUES (1); ALTER TABLE c RENAME TO child; ALTER TABLE child RENAME p TO q")
    sql.execute("ALTER TABLE child RENAME CONSTRAINT c_p_fkey TO of_people")
    assert outcome(sql, "INSERT INTO child VALUES (9)") == ("23503", "child", None, "of_people")


def test_a_file_of_a_schema_renames(ledger, tmp_path):
    statements = "CREATE TABLE t (a int); ALTER TABLE t RENAME a TO b; INSERT INTO t VALUES (1)"
    (tmp_path / "1.sql").write_text(f"\\dialect postgres\n{statements}; ALTER TABLE t RENAME TO u;")
    ledger.apply_schema(tmp_path)
    assert ledger.table("t").labels == ["table t as u"]
    assert ledger.query("SELECT VALUE b FROM t") == [1]


def test_the_next_ledger_of_a_series_has_the_labels(database, sql, ledger, renamed):
    sql.execute("CREATE INDEX one ON people (email); ALTER INDEX one RENAME TO two; CREATE TABLE t (id int)")
    ledger.create_table("plain")
    ledger.put("plain", "a", {})
    sql.execute("ALTER TABLE plain RENAME TO other")
    with BlockingClient(database.endpoint) as client:
        client.create_ledger(f"{ledger.name}-next")
        following = client.ledger(f"{ledger.name}-next")
        copy_definitions(ledger, following, None, Observer())
        assert [each.labels for each in following.tables()] == [each.labels for each in ledger.tables()]
