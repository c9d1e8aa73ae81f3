"""Verification, time, holds and credentials last through rollbacks, parts, new keys and renewals."""

import socket
import ssl
import struct
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
import trustme
from msgspec import structs
from prometheus_client import CollectorRegistry

from stele.cli.connectors.server_tls import ServerTls
from stele.client import BlockingClient, Invalid, TrustPolicy
from stele.format.limits import TRANSACTION_ROWS_MAX
from stele.query.postgres.constraints import Unique
from stele.query.syntax.declarations import parse_declaration
from stele.query.syntax.schema import Table
from tests.gateway.conftest import running_gateway
from tests.gateway.frontend import Frontend, rows
from tests.gateway.test_connections import in_thread

pytestmark = pytest.mark.system

ON = "SET stele.cosigned = on"


@pytest.fixture
def connection(stele_endpoint, stele_ledger_name, stele_policy):
    with (
        in_thread(stele_endpoint, trust=TrustPolicy.parse(stele_policy)) as port,
        psycopg.connect(f"postgresql://me@127.0.0.1:{port}/{stele_ledger_name}", autocommit=True) as found,
    ):
        found.execute("CREATE TABLE t (id int PRIMARY KEY, at timestamptz DEFAULT now())")
        yield found


def test_cosigning_does_not_end_in_silence(connection):
    for text, value in (
        (f"BEGIN; {ON}; ROLLBACK", "on"),
        ("RESET ALL", "on"),
        ("DISCARD ALL", "on"),
        ("RESET stele.cosigned", "off"),
        (f"BEGIN; SAVEPOINT s; {ON}; ROLLBACK TO s; COMMIT", "on"),
        ("BEGIN; SET stele.cosigned = off; ROLLBACK", "on"),
        ("SET stele.cosigned = off", "off"),
        ("BEGIN; SET LOCAL stele.cosigned = on; ROLLBACK", "off"),
    ):
        connection.execute(text)
        assert connection.execute("SHOW stele.cosigned").fetchone() == (value,), text
    connection.execute(f"DECLARE c CURSOR WITH HOLD FOR TABLE t; {ON}")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
        connection.execute("FETCH c")


def test_a_copy_in_parts_has_one_time(connection):
    connection.execute("SET stele.commit_in_parts = on")
    with connection.cursor().copy("COPY t (id) FROM STDIN") as copy:
        copy.write("".join(f"{n}\n" for n in range(TRANSACTION_ROWS_MAX + 1)))
    assert connection.execute("SELECT count(DISTINCT at) FROM t").fetchone() == (1,)
    with pytest.raises(psycopg.errors.UniqueViolation) as raised:
        connection.execute("INSERT INTO t VALUES (7)")
    assert raised.value.diag.message_detail == "Key (id)=(7) already exists."


def test_a_new_key_escapes_neither_holds_nor_erasures(connection, stele_blocking_ledger):
    ledger = stele_blocking_ledger
    connection.execute("INSERT INTO t VALUES (1), (3)")
    hold = ledger.place_hold("t", key="1", reason="a case")
    for text in (
        "UPDATE t SET id = id + 1",
        "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 2",
    ):
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            connection.execute(text)
    connection.execute("UPDATE t SET id = 7 WHERE id = 3")
    for selected, other in ((7, "'3'"), (3, "'7'")):
        with pytest.raises(Invalid, match=other):
            ledger.plan_erasure(reason="on request", where=f"id = {selected}")
    ledger.release_hold("t", hold.id)
    connection.execute("UPDATE t SET id = 2 WHERE id = 1")


def test_a_new_key_does_not_escape_a_hold_placed_around_its_commit(connection, stele_blocking_ledger, caplog):
    connection.execute("INSERT INTO t VALUES (1), (3)")
    connection.execute("BEGIN")
    connection.execute("UPDATE t SET id = 2 WHERE id = 1")
    stele_blocking_ledger.place_hold("t", key="1", reason="a case")
    with pytest.raises(psycopg.errors.SerializationFailure, match="holds"):
        connection.execute("COMMIT")
    connection.execute("UPDATE t SET id = 4 WHERE id = 3")
    assert "is deleted" not in caplog.text
    stele_blocking_ledger.place_hold("t", key="3", reason="a case")
    assert "is deleted" in caplog.text


def test_a_moved_ledger_refuses_reads_and_a_write_of_no_rows(connection, stele_blocking_ledger):
    ledger = stele_blocking_ledger
    ledger.set_move("paused", "other")
    size = len([*ledger.export()]) - 1
    for state in ("committed", "moved"):
        ledger.set_move(state, "other", size=size)
    for statement in ("SELECT * FROM t", "BEGIN READ ONLY; SELECT * FROM t", "ROLLBACK; DELETE FROM t"):
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            connection.execute(statement)


def test_a_ping_or_commit_is_refused_after_the_token_has_ended(start_for_module):
    cluster = start_for_module(access_control=True)
    with (
        BlockingClient(cluster.endpoints, token=cluster.token) as admin,
        in_thread(cluster.endpoints[0]) as port,
    ):
        admin.create_ledger("bank")
        admin.ledger("bank").create_table("t")
        token = admin.create_token("ann", datetime.now(UTC) + timedelta(hours=1))
        admin.add_grant("ann", "writer", ledger="bank", table="t")
        dsn = f"postgresql://me@127.0.0.1:{port}/bank?options=-cstele.commit_in_parts%3Don"
        idle, busy = (psycopg.connect(dsn, password=token, autocommit=True) for _ in range(2))
        idle.execute(";")
        busy.execute("BEGIN; INSERT INTO t VALUES ('k', '{}')")
        admin.revoke_token(next(each.id for each in admin.tokens() if each.principal == "ann"))
        for each, text in ((idle, ";"), (busy, "COMMIT")):
            with pytest.raises(psycopg.errors.InvalidPassword), each:
                each.execute(text)


def test_a_gateway_cosigns_for_all_and_renews_its_certificate(
    stele_endpoint, stele_ledger_name, stele_policy, tmp_path
):
    authority, client, registry = trustme.CA(), ssl.create_default_context(), CollectorRegistry()
    authority.configure_trust(client)
    ends = [datetime.now(UTC).replace(microsecond=0) + timedelta(days=days) for days in (5, 90, -1)]
    old, new, expired = (authority.issue_cert("127.0.0.1", not_after=each) for each in ends)
    certificate, key, policy = tmp_path / "certificate", tmp_path / "key", tmp_path / "policy"
    policy.write_text(stele_policy)
    old.cert_chain_pems[0].write_to_path(certificate)
    old.private_key_pem.write_to_path(key)
    ServerTls(certificate, key, "postgresql").export_expiry(registry, "gateway")
    options = "--tls-certificate-file", certificate, "--tls-key-file", key, "--policy", policy, "--cosigned"
    with running_gateway(stele_endpoint, *options) as gateway:
        with Frontend(gateway.port) as pooled:
            pooled.log_in(stele_ledger_name)
            assert rows(pooled.query("RESET ALL; SHOW stele.cosigned")) == [(b"on",)]
        for pem, path, end in (
            (new.cert_chain_pems[0], certificate, ends[0]),
            (new.private_key_pem, key, ends[1]),
            (expired.private_key_pem, key, ends[1]),
            (expired.cert_chain_pems[0], certificate, ends[1]),
        ):
            pem.write_to_path(tmp_path / "next")
            (tmp_path / "next").replace(path)
            with socket.create_connection((gateway.host, gateway.port), 30) as plain:
                plain.sendall(struct.pack("!II", 8, 80877103))
                assert plain.recv(1) == b"S"
                with client.wrap_socket(plain, server_hostname=gateway.host) as secure:
                    assert ssl.cert_time_to_seconds(secure.getpeercert()["notAfter"]) == end.timestamp()
            metric = registry.get_sample_value(
                "stele_certificate_expiry_timestamp_seconds", {"use": "gateway"}
            )
            assert metric == end.timestamp()


def test_each_transaction_in_parts_has_its_own_time(connection):
    connection.execute("SET stele.commit_in_parts = on")
    for key in (1, 2):
        connection.execute(f"BEGIN; INSERT INTO t VALUES ({key}); COMMIT")  # noqa: S608
    assert connection.execute("SELECT count(DISTINCT at) FROM t").fetchone() == (2,)


def test_only_a_reader_is_told_the_duplicate_key(start_for_module):
    cluster = start_for_module(access_control=True)
    with (
        BlockingClient(cluster.endpoints, token=cluster.token) as admin,
        in_thread(cluster.endpoints[0]) as port,
    ):
        admin.create_ledger("bank")
        token = admin.create_token("ann", datetime.now(UTC) + timedelta(hours=1))
        admin.add_grant("ann", "writer", ledger="bank")
        dsn = f"postgresql://me@127.0.0.1:{port}/bank"
        with psycopg.connect(dsn, password=cluster.token, autocommit=True) as owner:
            owner.execute("CREATE TABLE t (id int PRIMARY KEY)")
        with (
            psycopg.connect(dsn, password=token, autocommit=True) as writer,
            pytest.raises(psycopg.errors.UniqueViolation) as raised,
        ):
            writer.execute("INSERT INTO t VALUES (1), (1)")
        assert raised.value.diag.message_detail is None


def test_a_duplicate_that_only_the_commit_finds_fails_executemany_cleanly(start_for_module):
    cluster = start_for_module(access_control=True)
    with (
        BlockingClient(cluster.endpoints, token=cluster.token) as admin,
        in_thread(cluster.endpoints[0]) as port,
    ):
        admin.create_ledger("bank")
        token = admin.create_token("ann", datetime.now(UTC) + timedelta(hours=1))
        admin.add_grant("ann", "writer", ledger="bank")
        dsn, insert = f"postgresql://me@127.0.0.1:{port}/bank", "INSERT INTO t VALUES (%s, %s)"
        with (
            psycopg.connect(dsn, password=cluster.token, autocommit=True) as owner,
            psycopg.connect(dsn, password=token, autocommit=True) as writer,
        ):
            owner.execute("CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE); INSERT INTO t VALUES (0, 1)")
            with pytest.raises(psycopg.errors.UniqueViolation) as single:
                writer.execute(insert, [1, 1])
            for keys in ([2, 1], [1, 2], [2, 3, 1, 4, 5]):
                with pytest.raises(psycopg.errors.UniqueViolation) as together:
                    writer.cursor().executemany(insert, [[key, key] for key in keys])
                assert str(together.value) == str(single.value)
            writer.cursor().executemany(insert, [[6, 6], [7, 7]])
            assert owner.execute("SELECT id FROM t ORDER BY id").fetchall() == [(0,), (6,), (7,)]


@pytest.mark.parametrize("may_read", [True, False])
def test_a_violation_has_the_duplicate_value_only_for_a_reader(may_read):
    table = structs.replace(Table.new("t", parse_declaration(["mail STRING"])), may_read=may_read)
    violation = Unique("t_mail_key", ("mail",)).violated(table, {"mail": "ann@example.com"})
    assert ("ann@example.com" in violation.duplicate) == may_read
