"""A refused definition changes nothing."""

import psycopg
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.upkeep import quotas
from stele.client import BlockingClient
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule
from storage.limits import INDEXES_PER_TABLE_MAX
from tests.node.conftest import node  # noqa: F401

pytestmark = pytest.mark.system


@pytest.fixture
def connection(database):
    with psycopg.connect(database.dsn, autocommit=True) as found:
        yield found


def uniques(count):
    return ", ".join(f"c{n} int UNIQUE" for n in range(count))


def test_every_step_is_checked_before_the_first(connection, stele_blocking_ledger):
    ledger = stele_blocking_ledger
    for table in (
        "a (n int)",
        "held (n int)",
        "approved (n int)",
        f"t ({uniques(INDEXES_PER_TABLE_MAX - 1)})",
    ):
        connection.execute(f"CREATE TABLE {table}")
    hold = ledger.place_hold("held", reason="case")
    approver = SigningKey("ann", Ed25519PrivateKey.generate()).verifier_key()
    ledger.set_approval_rules("approved", [ApprovalRule("put", 1, (approver,))])
    before = ledger.tables()
    for statement, sqlstate in (
        ("DROP TABLE a, held", "42501"),
        ("DROP TABLE a, approved", "42501"),
        ("ALTER TABLE t ADD email text UNIQUE, ADD phone text UNIQUE", "54000"),
        (f"CREATE TABLE u ({uniques(INDEXES_PER_TABLE_MAX + 1)})", "54000"),
    ):
        with pytest.raises(psycopg.Error) as raised:
            connection.execute(statement)
        assert (raised.value.sqlstate, ledger.tables()) == (sqlstate, before), statement

    connection.execute("ALTER TABLE t ADD email text UNIQUE, ADD phone text UNIQUE, DROP c0")
    ledger.release_hold("held", hold.id)
    connection.execute("DROP TABLE a, held")
    assert [each.name for each in ledger.tables() if each.state == "active"] == ["approved", "t"]


def define(node, ledger, statement):  # noqa: F811
    body = {"statement": statement, "dialect": "postgres"}
    return node.ask("POST", f"/v1/ledgers/{ledger}/query", body).json


def test_a_full_ledger_keeps_the_index_of_a_constraint_that_it_cannot_drop(node, monkeypatch):  # noqa: F811
    with BlockingClient(node.url) as client:
        client.create_ledger("full", quota_size_bytes=1)
        define(node, "full", f"CREATE TABLE t ({uniques(1)})")
        monkeypatch.setattr(quotas, "QUOTA_MARGIN_SIZE_BYTES_MIN", 0)
        assert define(node, "full", "ALTER TABLE t DROP CONSTRAINT t_c0_key")["sqlstate"] == "53100"
        assert len(client.ledger("full").indexes("t")) == 1
