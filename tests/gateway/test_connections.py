"""Log-ins, TLS, limits, proofs and unknown outcomes."""

import asyncio
import gc
import json
import random
import socket
import ssl
import struct
import threading
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
import trustme
from pygwire.messages import Bind, Close, Describe, Execute, Parse, Query, Sync, Terminate

from stele.client import BlockingClient, Client, OutcomeUnknown, TrustPolicy
from stele.client.queries.postgres import PostgresStatements, PostgresTransaction
from stele.gateway import limits
from stele.gateway.errors import Refusal
from stele.gateway.server import Gateway, TlsMissing
from tests.gateway.conftest import running_gateway
from tests.gateway.frontend import Frontend, errors, rows

pytestmark = pytest.mark.system


@contextmanager
def in_thread(endpoint, address=("127.0.0.1", 0), trust=None, **options):
    """The port of a gateway in this process, whose limits a test can change."""
    gateway = Gateway(
        lambda token, headers: Client(endpoint, token=token, headers=headers, trust=trust),
        has_policy=trust is not None,
        **options,
    )
    with asyncio.Runner() as runner:
        server, loop = runner.run(gateway.listen(address)), runner.get_loop()
        serving = loop.create_task(gateway.serve(server))
        thread = threading.Thread(target=loop.run_until_complete, args=[asyncio.wait([serving])])
        thread.start()
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            loop.call_soon_threadsafe(serving.cancel)
            thread.join()


@pytest.fixture
def connect(stele_endpoint, stele_ledger_name, caplog):
    with ExitStack() as stack:
        port = stack.enter_context(in_thread(stele_endpoint, connections_max=2))

        def connected(*, logs_in=True):
            client = stack.enter_context(Frontend(port))
            assert not logs_in or client.log_in(stele_ledger_name)[-1] == ("Z", b"I")
            return client

        yield connected
    assert not [each for each in caplog.get_records("call") if each.levelname == "ERROR"]


def fatal(sqlstate):
    return [("E", "FATAL", sqlstate), ("closed",)]


@pytest.mark.parametrize(
    ("logs_in", "sent", "sqlstate"),
    [
        (False, b"", "57014"),
        (False, b"GET / HTTP/1.1\r\n\r\n", "54000"),
        (False, struct.pack("!II", 8, 2 << 16), "0A000"),
        (False, struct.pack("!II", 12, 3 << 16) + b"user", "08P01"),
        (True, b"Q\x7f\xff\xff\xff", "54000"),
        (True, b"Q\0\0\0\3", "08P01"),
        (True, b"?\0\0\0\4", "08P01"),
        (True, b"Q\0\0\0\x10SEL", "08P01"),
    ],
)
def test_oversized_malformed_and_stalled_messages_end_the_connection(
    connect, monkeypatch, logs_in, sent, sqlstate
):
    monkeypatch.setattr(limits, "LOGIN_TIMEOUT_S" if not sent else "STALL_TIMEOUT_S", 0.1)
    assert connect(logs_in=logs_in).exchange(sent) == fatal(sqlstate)


def test_connections_are_limited_and_silent_ones_keep_nobody_out(connect, monkeypatch, stele_ledger_name):
    monkeypatch.setattr(limits, "LOGINS_MAX", 1)
    silent = [connect(logs_in=False) for _ in range(3)]
    first, _ = connect(), connect()
    assert silent[0].exchange() == fatal("53300")
    assert connect(logs_in=False).log_in(stele_ledger_name) == fatal("53300")
    assert rows(first.query("SHOW TimeZone")) == [(b"UTC",)]


def test_statements_and_portals_are_limited(connect):
    client = connect()
    statements = [Parse(f"s{n}", "SHOW jit") for n in range(limits.STATEMENTS_MAX)]
    assert errors(client.exchange(*statements, Sync())) == []
    assert errors(client.exchange(Parse("more", "SHOW jit"), Sync())) == ["54000"]
    portals = [Bind(f"p{n}", "s0") for n in range(limits.PORTALS_MAX + 1)]
    assert errors(client.exchange(*portals, Sync())) == ["54000"]
    client.query("DEALLOCATE ALL")
    long = "SHOW jit" + " " * (limits.QUERY_LENGTH_MAX - 100)
    assert errors(client.exchange(*[Parse(f"s{n}", long) for n in range(17)], Sync())) == ["54000"]


def test_all_connections_share_one_memory_budget(connect, monkeypatch):
    monkeypatch.setattr(limits, "MEMORY_BYTES_MAX", 5_900_000)
    first, second = connect(), connect()

    def bind(client, name):
        return errors(
            client.exchange(Parse("", "SELECT $1::text"), Bind(name, "", [], [b"x" * 900_000]), Sync())
        )

    first.query("BEGIN")
    assert bind(first, "a") == bind(second, "") == bind(first, "") == []
    assert bind(second, "") == ["53200"]
    gc.collect()  # An error that is kept would keep the refused message.
    assert not [each for each in gc.get_objects() if type(each) is Refusal and each.sqlstate == "53200"]
    wide = "SELECT repeat('x', 3000) FROM generate_series(1, 300)"
    monkeypatch.setattr(limits, "MEMORY_BYTES_MAX", 2 << 20)
    assert errors(second.query(f"BEGIN; {wide}")) == ["53200"]
    monkeypatch.setattr(limits, "MEMORY_BYTES_MAX", 0)
    assert rows(second.query("ROLLBACK; SELECT 1")) == [(b"1",)]
    assert errors(first.exchange(Parse("", "CLOSE a"), Bind(), Execute(), Sync())) == []
    monkeypatch.setattr(limits, "MEMORY_BYTES_MAX", 5_900_000)
    assert bind(first, "a") == bind(first, "b") == []
    assert first.exchange(Terminate()) == [("closed",)]
    for _ in range(3):
        assert bind(second, "") == []
        assert len(rows(second.query(f"BEGIN; {wide}; COMMIT"))) == 300


def test_messages_in_any_order_leave_the_connection_usable(connect):
    client, chance = connect(), random.Random(6)
    texts = ["", "BEGIN", "COMMIT", "SAVEPOINT a", "ROLLBACK TO a", "CLOSE ALL", "DISCARD ALL", "nonsense"]
    texts += ["SELECT current_setting($1)", "VALUES (1), (2)", "SELECT $1::int"]
    for _ in range(300):
        messages = []
        for _ in range(chance.randint(1, 3)):
            name, portal, kind = chance.choice(["", "a"]), chance.choice(["", "a"]), chance.choice("SP")
            codes, values = chance.choice([[], [1], [0, 2]]), chance.choice([[], [], [b"jit"], [None]])
            usual = [Parse(name, chance.choice(texts)), Bind(portal, name, codes, values, codes)]
            usual += [Describe(kind, name), Execute(portal, chance.randint(0, 1)), Close(kind, name)]
            messages += [each for each in usual if chance.random() < 0.8]
        assert client.exchange(*messages, Sync())[-1][0] == "Z", messages
    assert rows(client.query("ROLLBACK; SELECT 1")) == [(b"1",)]


def test_a_setting_is_honoured_or_refused(connect, stele_ledger_name):
    client = connect(logs_in=False)
    found = client.log_in(stele_ledger_name, TimeZone="europe/berlin", version=3 << 16 | 2)
    assert {("S", b"TimeZone\0Europe/Berlin\0"), ("v", b"\0\3" + bytes(6))} <= set(found)
    for each in ("DateStyle = German", "search_path = information_schema", "work_mem = '64MB'"):
        assert errors(client.query(f"SET {each}")) == ["0A000"]
    assert errors(client.query("SET stele.cosigned = on")) == ["55000"]
    assert errors(client.query("SET stele.cosinged = on")) == ["42704"]
    assert connect(logs_in=False).log_in(stele_ledger_name, TimeZone="Mars/Tharsis")[-2:] == fatal("22023")
    assert connect(logs_in=False).log_in("absent") == fatal("3D000")


def test_a_time_zone_may_be_an_interval(connect):
    found = connect().query("SET TIME ZONE INTERVAL '+00:00' HOUR TO MINUTE; SHOW TimeZone")
    assert rows(found) == [(b"UTC",)]


def test_an_unknown_outcome_is_not_safe_to_retry_and_a_commit_is_not_cancelled(connect, monkeypatch):
    client, has_begun, may_end = connect(), threading.Event(), threading.Event()
    assert not errors(client.query("CREATE TABLE t (id int PRIMARY KEY)"))

    async def lost(*_):
        has_begun.set()
        await asyncio.to_thread(may_end.wait, 30)
        raise OutcomeUnknown("no answer in time")

    monkeypatch.setattr(PostgresStatements, "_write", lost)
    monkeypatch.setattr(PostgresTransaction, "commit", lost)
    for text in ("INSERT INTO t VALUES (1)", "BEGIN; INSERT INTO t VALUES (1); COMMIT"):
        has_begun.clear()
        may_end.clear()
        client.send(Query(text))
        assert has_begun.wait(30)
        client.cancel()
        may_end.set()
        assert client.exchange()[-2:] == [("E", "ERROR", "08007"), ("Z", b"I")]


class Outside(socket.socket):
    """A socket on the loopback that gives another address."""

    def getsockname(self):
        return "0.0.0.0", super().getsockname()[1]  # noqa: S104


def test_tls_is_required_beyond_the_loopback(stele_endpoint, stele_ledger_name):
    def outside():
        return Outside(fileno=socket.create_server(("127.0.0.1", 0)).detach())

    with pytest.raises(TlsMissing), in_thread(stele_endpoint, outside()):
        pass
    authority, tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    with in_thread(stele_endpoint, outside(), tls=tls) as port, authority.cert_pem.tempfile() as root:
        dsn = f"postgresql://me@127.0.0.1:{port}/{stele_ledger_name}"
        with psycopg.connect(dsn, sslmode="verify-full", sslrootcert=root) as connection:
            assert connection.execute("SELECT current_user").fetchone() == ("me",)
        with Frontend(port) as plain, Frontend(port) as early:
            assert plain.log_in(stele_ledger_name) == fatal("28000")
            assert early.exchange(struct.pack("!II", 8, 80877103), Query("BEGIN")) == fatal("08P01")


def test_the_password_is_a_token_whose_roles_apply(start_for_module):
    cluster = start_for_module(access_control=True)
    with BlockingClient(cluster.endpoints, token=cluster.token) as admin:
        for each in ("bank", "other"):
            admin.create_ledger(each)
        for each in ("open", "secret"):
            admin.ledger("bank").create_table(each)
        token = admin.create_token("ann", datetime.now(UTC) + timedelta(hours=1))
        admin.add_grant("ann", "reader", ledger="bank", table="open")
    wrong = token[:-8] + "0" * 8
    with running_gateway(cluster.endpoints[0]) as gateway:
        for name, password in (("bank", wrong), ("bank", "hunter2"), ("bank", None), ("other", token)):
            with pytest.raises(psycopg.OperationalError) as refused:
                psycopg.connect(gateway.database(name).dsn, password=password)
            assert token[-40:-8] not in str(refused.value)
        with psycopg.connect(gateway.database("bank").dsn, password=token, autocommit=True) as connection:
            assert connection.execute("SELECT current_user").fetchone() == ("ann",)
            assert connection.execute("SELECT * FROM open").fetchall() == []
            for each in ("SELECT * FROM secret", "SELECT stele_receipt('secret', 'k')"):
                with pytest.raises((psycopg.errors.InsufficientPrivilege, psycopg.errors.UndefinedTable)):
                    connection.execute(each)
        assert token[-40:-8] not in gateway.log()


def test_reads_are_cosigned_on_request_and_receipts_verify(
    stele_endpoint, stele_ledger_name, stele_policy, stele_blocking_ledger, tmp_path
):
    (policy := tmp_path / "policy").write_text(stele_policy)
    stele_blocking_ledger.create_table("t")
    stele_blocking_ledger.put("t", "k", {"a": 1})
    with running_gateway(stele_endpoint, "--policy", policy) as gateway:
        dsn = gateway.database(stele_ledger_name).dsn
        with psycopg.connect(dsn, autocommit=True, options="-c stele.cosigned=on") as connection:
            assert connection.execute("SELECT data FROM t WHERE key = %s", ["k"]).fetchall() == [({"a": 1},)]
            with pytest.raises(psycopg.Error):  # Replicas cannot agree on the time.
                connection.execute("SELECT now()")
            [receipt] = connection.execute("SELECT stele_receipt(%s, %s)", ["t", "k"]).fetchone()
            connection.execute("SET stele.cosigned = off; SELECT now()")
    assert json.loads(receipt) == json.loads(stele_blocking_ledger.receipt("t", "k"))


def test_a_read_in_a_transaction_is_cosigned_or_fails(
    stele_endpoint, stele_ledger_name, stele_policy, monkeypatch
):
    read, run = "SELECT v FROM t WHERE id = 1", PostgresTransaction.run

    async def forged(self, statement, **options):
        async for part in run(self, statement, **options):
            yield part._replace(rows=[["666"]]) if statement.text == read else part

    monkeypatch.setattr(PostgresTransaction, "run", forged)
    with (
        in_thread(stele_endpoint, trust=TrustPolicy.parse(stele_policy)) as port,
        Frontend(port) as client,
        Frontend(port) as other,
    ):
        client.log_in(stele_ledger_name, options="-c stele.cosigned=on")
        other.log_in(stele_ledger_name)
        assert not errors(client.query("CREATE TABLE t (id int PRIMARY KEY, v int)"))
        assert rows(client.query("INSERT INTO t VALUES (1, 10) RETURNING v")) == [(b"10",)]
        assert rows(client.query(f"BEGIN; {read}")) == [(b"10",)]
        assert not errors(other.query("UPDATE t SET v = 11"))
        assert rows(client.query(read)) == [(b"10",)]
        assert not errors(client.query("SELECT extract(year FROM now())"))
        assert errors(client.query("INSERT INTO t VALUES (2, 20); COMMIT")) == ["40001"]
        client.query("ROLLBACK")
        assert rows(client.query(f"BEGIN; {read}")) == [(b"11",)]
        assert not errors(client.query("UPDATE t SET v = 12; COMMIT"))
        assert rows(client.query(f"{read}; {read}")) == [(b"12",)] * 2
        for each in (
            "DELETE FROM t; SELECT 1 + (SELECT v FROM t)",
            "UPDATE t SET v = v RETURNING v",
            "INSERT INTO t VALUES (3, 3) RETURNING (SELECT v FROM t)",
            "INSERT INTO t VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET v = t.v RETURNING v",
        ):
            assert errors(client.query(f"BEGIN; {each}")) == ["0A000"], each
            client.query("ROLLBACK")


def test_a_receipt_does_not_call_a_row_absent_for_its_spelling(
    stele_endpoint, stele_ledger_name, stele_policy
):
    uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
    with in_thread(stele_endpoint, trust=TrustPolicy.parse(stele_policy)) as port, Frontend(port) as client:
        client.log_in(stele_ledger_name)
        assert not errors(client.query("CREATE TABLE Sales (n bigint, id uuid, PRIMARY KEY (n, id))"))
        assert not errors(client.query(f"INSERT INTO Sales VALUES (7, '{uuid}')"))  # noqa: S608
        for key, exists in ((f"7,{uuid}", True), (f"8,{uuid}", False)):
            [[receipt]] = rows(client.query(f"SELECT stele_receipt('sales', '{key}')"))
            assert ("revision" in json.loads(receipt)["proof"]["document"]) == exists
        assert errors(client.query(f"SELECT stele_receipt('Sales', '7,{uuid}')")) == ["42P01"]
        for key in (f"07,{uuid}", f"7.0,{uuid}", f"7,{uuid.upper()}", "7"):
            assert errors(client.query(f"SELECT stele_receipt('sales', '{key}')")) == ["22023"], key
