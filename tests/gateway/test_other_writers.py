"""Writers outside PostgreSQL's dialect respect its dropped columns and its defaults."""

from datetime import datetime
from decimal import Decimal

import psycopg
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import BlockingClient, SteleError
from stele.format.note import SigningKey
from stele.qldb.export.block import check_block
from stele.qldb.ion import read_text
from tests.gateway.test_definition_steps import define
from tests.node.conftest import node  # noqa: F401
from tests.node.qldb.journals import Ledger

pytestmark = pytest.mark.system


@pytest.fixture
def sql(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        yield connection.execute


@pytest.fixture
def ledger(stele_blocking_ledger):
    return stele_blocking_ledger


@pytest.fixture
def signed(database):
    with BlockingClient(database.endpoint) as client:
        yield client.ledger(database.name, signer=SigningKey("ada", Ed25519PrivateKey.generate()))


@pytest.fixture
def dropped(sql, ledger):
    """A table whose rows have an undeclared field, and a value in a dropped column."""
    sql("CREATE TABLE t (lost int DEFAULT 1, id int PRIMARY KEY, n int, ssn text)")
    sql("INSERT INTO t (id, n, ssn) SELECT n, 0, 'secret' FROM generate_series(1, 8) n")
    ledger.query("UPDATE t SET free = 1")
    sql("ALTER TABLE t DROP COLUMN ssn")
    sql("ALTER TABLE t DROP COLUMN lost")


@pytest.mark.usefixtures("dropped")
def test_an_update_removes_the_value_of_a_dropped_column(sql, ledger):
    sql("UPDATE t SET n = 1 WHERE id = 1")
    sql("INSERT INTO t VALUES (2, 1) ON CONFLICT (id) DO UPDATE SET n = 1")
    sql("UPDATE t SET id = 9, n = 1 WHERE id = 3")
    ledger.query("UPDATE t SET n = 1 WHERE id = 4")
    ledger.update("t", "5", add={"n": 1})
    ledger.query("INSERT INTO t {'id': 6, 'n': 1} ON CONFLICT DO UPDATE EXCLUDED")
    for _ in range(2):
        ledger.query("UPDATE t SET n = 1 WHERE id > 6 AND id < 9", idempotency_key="once")
    assert [each.data for each in ledger.scan("t")] == [
        {"id": each, "n": 1, "free": 1} for each in (1, 2, 4, 5, 6, 7, 8, 9)
    ]


@pytest.mark.usefixtures("dropped")
def test_a_put_stores_all_that_it_sends_and_a_new_column_never_shows_it(sql, ledger, signed):
    for key, writer in (("1", ledger), ("2", signed)):
        sent = ledger.get("t", key).data | {"n": 1}
        writer.put("t", key, sent)
        assert ledger.get("t", key).data == sent
    sql("ALTER TABLE t ADD COLUMN ssn text, ADD COLUMN lost int NOT NULL DEFAULT 7")
    assert sql("SELECT DISTINCT ssn, lost FROM t").fetchall() == [(None, 7)]
    sql("ALTER TABLE t DROP COLUMN lost, ADD COLUMN lost text")
    assert sql("SELECT DISTINCT lost FROM t").fetchall() == [(None,)]


@pytest.mark.usefixtures("dropped")
def test_a_new_value_under_the_name_of_a_dropped_column_stays(sql, ledger):
    ledger.query("UPDATE t SET ssn = 'new' WHERE id = 1")
    ledger.update("t", "2", set={"ssn": "new"})
    ledger.put("t", "9", {"id": 9, "ssn": "new"})
    sql("UPDATE t SET n = 1")
    assert ledger.query("SELECT VALUE id FROM t WHERE ssn IS NOT MISSING") == [1, 2, 9]


@pytest.mark.usefixtures("dropped")
@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE t SET n = 1, ssn = 'secret' WHERE id = 1",
        "UPDATE t AS x SET x['ssn'] = 'secret' WHERE id = 1",
        "UPDATE t AS x SET x = {'id': 1, 'ssn': 'secret'} WHERE id = 1",
        "INSERT INTO t {'id': 1, 'ssn': 'secret'} ON CONFLICT DO UPDATE EXCLUDED",
        "INSERT INTO t {'id': 1, 'ssn': 'secret'} ON CONFLICT DO REPLACE EXCLUDED",
    ],
)
def test_a_statement_stores_the_old_value_of_a_dropped_column_if_it_sets_it(ledger, statement):
    ledger.query(statement)
    assert ledger.get("t", "1").data["ssn"] == "secret"
    assert "lost" not in ledger.get("t", "1").data


@pytest.mark.usefixtures("dropped")
def test_an_update_or_another_type_keeps_a_value_like_the_old_one(ledger):
    ledger.update("t", "1", set={"ssn": "secret"})
    assert ledger.get("t", "1").data["ssn"] == "secret"
    ledger.put("t", "2", {"id": 2, "lost": True})
    assert ledger.get("t", "2").data["lost"] is True


def test_a_table_with_a_foreign_key_to_it_drops_columns(sql, ledger):
    sql("CREATE TABLE t (id int PRIMARY KEY, a text, b int)")
    sql("INSERT INTO t VALUES (1, 'secret', 2)")
    sql("CREATE TABLE r (t int REFERENCES t)")
    sql("ALTER TABLE t DROP a, DROP b")
    sql("ALTER TABLE t ADD n int")
    sql("UPDATE t SET n = 1")
    assert ledger.get("t", "1").data == {"id": 1, "n": 1}


def test_partiql_inserts_the_defaults(sql, ledger, signed):
    sql(
        "CREATE TABLE t (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), n int, state text DEFAULT 'open', "
        "fee numeric(5, 2) NOT NULL DEFAULT 1.5, made timestamptz DEFAULT now())"
    )
    first, second = ledger.query("INSERT INTO t << {'n': 1}, {'n': 2, 'state': NULL} >> RETURNING *")
    assert (first["state"], second["state"], first["fee"]) == ("open", None, Decimal("1.50"))
    assert (type(first["made"]), first["made"]) == (datetime, second["made"])
    for action, state in (("UPDATE", None), ("REPLACE", "open")):
        ledger.query(f"INSERT INTO t {{'id': ?, 'n': 3}} ON CONFLICT DO {action} EXCLUDED", second["id"])
        assert sql("SELECT state FROM t WHERE n = 3").fetchall() == [(state,)]

    sql("CREATE TABLE u (id int PRIMARY KEY, state text DEFAULT 'open')")
    with pytest.raises(SteleError, match="state"):
        signed.query("INSERT INTO u {'id': 1}")
    signed.query("INSERT INTO u {'id': 1, 'state': 'open'}")
    signed.query("INSERT INTO u {'id': 1} ON CONFLICT DO UPDATE EXCLUDED")


def test_qldbs_drivers_get_defaults_and_valid_hashes_without_dropped_columns(node):  # noqa: F811
    ledger = Ledger(node)
    define(node, ledger.name, "CREATE TABLE t (n int, ssn text, fee numeric(5, 2) DEFAULT 1.5)")
    ledger.run("INSERT INTO t {'n': 1, 'ssn': 'secret'}")
    define(node, ledger.name, "ALTER TABLE t DROP COLUMN ssn")
    ledger.run("UPDATE t SET n = 2")
    block = ledger.qldb.get_block(Name=ledger.name, BlockAddress={"IonText": ledger.digest()[1]})
    check_block(read_text(block["Block"]["IonText"]))
    assert [dict(each) for each in ledger.run("SELECT * FROM t")] == [{"n": 2, "fee": Decimal("1.50")}]


@pytest.mark.usefixtures("dropped")
def test_partiql_reads_no_old_value_of_a_dropped_column(sql, ledger):
    ledger.put("t", "9", {"id": 9, "ssn": "secret"})
    seq, before = ledger.get("t", "9").seq, ledger.get("t", "1").seq
    ledger.query("CREATE INDEX ON t (ssn)")
    for source in ("t", f"t AS OF SEQ {seq}"):
        assert ledger.query(f"SELECT VALUE id FROM {source} WHERE ssn = 'secret'") == [9]  # noqa: S608
        assert ledger.query(f"SELECT * FROM {source} WHERE id = 1") == [{"id": 1, "n": 0, "free": 1}]  # noqa: S608
    assert ledger.query("SELECT VALUE ssn FROM t AS OF SEQ ? WHERE id = 1", before) == ["secret"]
    assert ledger.query("SELECT VALUE h.data.ssn FROM history(t) h WHERE h.metadata.id = '1'")[-1] == "secret"
    assert ledger.get("t", "1").data["ssn"] == "secret"
    with pytest.raises(SteleError, match="dropped"):
        ledger.query("SELECT ssn FROM t WHERE id = 1", verify=True)
    assert ledger.query("SELECT VALUE n FROM t WHERE id = 1", verify=True) == [0]
    ledger.query("DELETE FROM t WHERE ssn = 'secret'")
    assert sql("SELECT count(*) FROM t").fetchone() == (8,)


def test_a_label_is_not_declared_or_written_as_a_field(sql, ledger):
    sql("CREATE TABLE t (id int PRIMARY KEY, mail text)")
    ledger.put("t", "1", {"id": 1, "mail": "a", "email": "older"})
    sql("ALTER TABLE t RENAME mail TO email")
    for write in (
        lambda: ledger.query("ALTER TABLE t ADD email STRING"),
        lambda: ledger.put("t", "2", {"id": 2, "email": "b"}),
        lambda: ledger.update("t", "1", set={"email": "b"}),
        lambda: ledger.transact(lambda tx: tx.put("t", "1", {"id": 1, "email": "b"})),
        lambda: ledger.transact(
            lambda tx: (tx.query("DELETE FROM t"), tx.put("t", "3", {"id": 3, "email": 1}))
        ),
        lambda: ledger.query("UPDATE t SET email = 'b'"),
    ):
        with pytest.raises(SteleError, match="email"):
            write()
    sql("UPDATE t SET email = 'c'")
    ledger.put("t", "2", {"id": 2, "mail": "b"})
    assert sql("SELECT email FROM t ORDER BY id").fetchall() == [("c",), ("b",)]
