"""The receiver in this process, before a real node with access control."""

import asyncio
import base64
import gzip
import json
import secrets
import socket
import ssl
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

import aiohttp
import pytest
import trustme
from google.rpc.status_pb2 import Status
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from stele.client import Client, Gone
from stele.format.api_token import new_token
from stele.period.names import CLOSED_QUOTA_SIZE_BYTES
from stele.receiver import limits
from stele.receiver.destination import Destination
from stele.receiver.records import KeyRules
from stele.receiver.server import Receiver
from stele.receiver.writing import Writing
from stele.runner.listening import TlsMissing
from tests.commands import stele

pytestmark = pytest.mark.system

PROTOBUF = {"Content-Type": "application/x-protobuf"}


@pytest.fixture(scope="module")
def cluster(start_for_module):
    return start_for_module(access_control=True)


@pytest.fixture
async def admin(cluster):
    async with Client(cluster.endpoints, token=cluster.token) as client:
        yield client


@pytest.fixture
async def ledger(admin):
    return admin.ledger((await admin.create_ledger(f"logs{secrets.token_hex(4)}")).name)


class Sender:
    def __init__(self, session, port, token, receiver):
        self.session, self.port, self.token, self.receiver = session, port, token, receiver

    async def post(self, body, path="/", headers=None, *, token=None):
        headers = {"Authorization": f"Bearer {token or self.token}", **(headers or {})}
        async with self.session.post(path, data=body, headers=headers) as self.response:
            self.body = await self.response.read()
            return self.response.status

    def counted(self, outcome):
        return self.receiver.metrics.registry.get_sample_value(
            "stele_receiver_records_total", {"outcome": outcome}
        )

    async def begin(self, size_bytes):
        """A connection whose request waits for its body."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        headers = (
            f"Authorization: Bearer {self.token}\r\nContent-Length: {size_bytes}\r\nExpect: 100-continue"
        )
        writer.write(f"POST / HTTP/1.1\r\nHost: logs\r\n{headers}\r\n\r\n".encode())
        return reader, writer, await status_of(reader)


async def status_of(reader):
    return int((await reader.readuntil(b"\r\n\r\n")).split()[1])


@asynccontextmanager
async def receiving(
    cluster, name, *, is_series=False, address=("127.0.0.1", 0), trusted=None, secret=b"s" * 16, **options
):
    def client_of(token):
        return Client(cluster.endpoints, token=token, batch_writes=False)

    receiver = Receiver(
        Destination(client_of, name, "events", is_series=is_series), KeyRules("id", secret=secret), **options
    )
    listener = await receiver.listen(address)
    port, serving = listener.sockets[0].getsockname()[1], asyncio.create_task(receiver.serve(listener))
    url = f"{'https' if trusted else 'http'}://127.0.0.1:{port}"
    try:
        async with aiohttp.ClientSession(url, connector=aiohttp.TCPConnector(ssl=trusted or True)) as session:
            sender = Sender(session, port, cluster.token, receiver)
            sender.serving = serving
            yield sender
    finally:
        serving.cancel()
        await asyncio.wait([serving])


@pytest.fixture
async def sender(cluster, ledger):
    async with receiving(cluster, ledger.name) as sender:
        yield sender


def lines(*records):
    return "\n".join(map(json.dumps, records)).encode()


async def documents(ledger):
    return [document async for document in ledger.scan("events")]


async def contents(ledger):
    return [document.data for document in await documents(ledger)]


async def token_with(admin, role, ledger, table=None):
    principal = f"sender{secrets.token_hex(4)}"
    await admin.add_grant(principal, role, ledger=ledger, table=table)
    return await admin.create_token(principal, datetime.now(UTC) + timedelta(days=1))


def test_the_command_needs_a_key_secret():
    refused = stele("gateway", "logs", "audit", "--listen", "nowhere")
    assert (refused.code, "--key-secret-file" in refused.err) == (2, True)


@pytest.mark.parametrize("form", ["id", "former time", "raw", "attachment", "OTLP with id", "OTLP"])
async def test_records_without_a_key_secret_neither_repeat_nor_return(cluster, admin, ledger, sender, form):
    def request(*numbers):
        if form.startswith("OTLP"):
            uid = [{"key": "id", "value": {"intValue": "1"}}] if form == "OTLP with id" else []
            records = [{"timeUnixNano": str(18 * 10**17 + each), "attributes": uid} for each in numbers]
            body = lines({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]})
            return body, "/v1/logs", {"Content-Type": "application/json"}
        more = {
            "former time": {"time": "2026-10-01 10:00:00 GMT"},
            "raw": {"_raw": 1},
            "attachment": {"note": "x" * (1 << 20)},
        }
        return (lines(*({"id": each, **more.get(form, {})} for each in numbers)),)

    async with receiving(cluster, ledger.name, secret=None) as plain:
        assert await plain.post(*request(1, 2)) == 200
    erased, kept = await documents(ledger)
    await ledger.erase("events", erased.key, "all", reason="asked")
    token = await token_with(admin, "writer", ledger.name)
    for numbers in (1, 2), (3,), (3,):
        assert await sender.post(*request(*numbers), token=token) == 200
    keys = {each.key for each in await documents(ledger)}
    assert (len(keys), kept.key in keys, erased.key in keys) == (2, True, False)


async def test_a_request_may_have_more_former_keys_than_a_transaction(sender, ledger):
    records = [{"id": each, "time": "2026-10-01 10:00:00 GMT"} for each in range(400)]
    assert await sender.post(lines(*records)) == 200
    assert len(await documents(ledger)) == len(records)


async def test_former_keys_do_not_split_a_full_chunk(sender, ledger):
    assert await sender.post(lines(*({"id": each} for each in range(limits.CHUNK_RECORDS_MAX)))) == 200
    assert len({each.seq for each in await documents(ledger)}) == 1


async def test_repeats_are_stored_once_and_erased_records_stay_erased(sender, ledger):
    first, changed, plain = {"id": 1, "ts": 1800000000}, {"id": 1, "ts": 1800000001}, {"ts": 1800000002}
    assert await sender.post(lines(first, first, plain)) == 200
    assert await sender.post(lines(first, changed, plain)) == 200
    assert await contents(ledger) == [first, changed, plain, plain]
    key = (await documents(ledger))[0].key
    await ledger.erase("events", key, "all", reason="asked")
    assert await sender.post(lines(first)) == 200
    with pytest.raises(Gone):
        await ledger.get("events", key)
    assert (sender.counted("document"), sender.counted("duplicate")) == (4, 3)


async def test_the_node_accepts_every_form(sender, ledger):
    nested = [b'{"a":' * depth + b"1" + b"}" * depth for depth in (limits.DEPTH_MAX, limits.DEPTH_MAX + 1)]
    large = b'{"id":"large","text":"%b"}' % (b"x" * (1 << 20))
    body = b"\n".join([b'{"n":[1e400,NaN,-0,12345678901234567890]}', b"\xff", *nested, large, b'{"id":1}'])
    for _ in range(2):  # The second time, a duplicate makes each record a transaction.
        assert await sender.post(body) == 200, sender.body
    stored = await documents(ledger)
    assert [document.data for document in stored[:8]] == 2 * [
        {"n": ["1e400", "NaN", "-0", "12345678901234567890"]},
        {"_raw_base64": "/w=="},
        json.loads(nested[0]),
        {"_raw": nested[1].decode()},
    ]
    (attached,) = [document for document in stored if "_attachment" in document.data]
    assert [file.size_bytes for file in await ledger.attachments("events", attached.key)] == [len(large)]
    count = "SELECT COUNT(*) AS n FROM events WHERE "
    assert await ledger.query(count + "COALESCE(_raw, _raw_base64, _attachment) IS NOT NULL") == [{"n": 5}]
    assert await ledger.query(count + """(id IS INT AND id = 1) OR _raw LIKE '%"a"%'""") == [{"n": 3}]


async def test_records_that_the_table_refuses_become_raw_text(sender, ledger):
    await ledger.create_table("events", ["n INTEGER"], write_once=True)
    await ledger.create_index("events", "by_user", ["user"], unique=True)
    records = [
        {"id": 1, "user": "a"},
        {"id": 2, "user": "a"},
        {"id": 3, "n": "x"},
        {"id": 4, "user": "u" * 2000},
    ]
    records = [record | {"ts": 1800000000 + record["id"]} for record in records]
    for _ in range(2):
        assert await sender.post(lines(*records)) == 200, sender.body
    raw = [{"_raw": json.dumps(record)} for record in records]
    partial = [raw[number - 1] | {"id": number, "ts": 1800000000 + number} for number in (3, 4)]
    assert await contents(ledger) == [records[0], raw[1], *partial]


async def test_what_an_administrator_can_repair_is_503(cluster, admin, sender, ledger):
    async with receiving(cluster, "missing") as other:
        assert await other.post(b"{}") == 503
    assert "missing" not in [info.name for info in await admin.ledgers()]
    await ledger.create_table("events", ["n INTEGER NOT NULL"])
    assert await sender.post(b'{"n":1}') == 503
    await ledger.declare_table("events", write_once=True)
    assert await sender.post(b"{}") == 503
    assert await sender.post(b'{"n":2}') == 200
    await admin.create_ledger(ledger.name, quota_size_bytes=1)
    assert await sender.post(b'{"n":3}') == 503
    assert sender.response.headers["Retry-After"].isdecimal()
    assert await contents(ledger) == [{"n": 2}]


async def test_each_sender_writes_with_its_own_token(admin, sender, ledger, caplog):
    writers = [await token_with(admin, "writer", ledger.name, "events") for _ in range(2)]
    assert await sender.post(b"{}", token=writers[0]) == 503
    await ledger.create_table("events", write_once=True)
    for token, status in [
        (new_token(), 401),
        ("nonsense", 401),
        (await token_with(admin, "reader", ledger.name), 403),
        (await token_with(admin, "writer", ledger.name, "other"), 403),
    ]:
        sender.token = token
        _, writer, before_body = await sender.begin(1000)
        writer.close()
        assert before_body == status
        assert token not in caplog.text
    async with sender.session.post("/", data=b"{}") as response:
        assert response.status == 401
    posts = [sender.post(lines({"writer": number % 2}), token=writers[number % 2]) for number in range(6)]
    assert await asyncio.gather(*posts) == [200] * 6
    authors = set()
    for document in await documents(ledger):
        authors |= {
            (document.data["writer"], row.principal) async for row in ledger.history("events", document.key)
        }
    assert len(authors) == len(dict(authors)) == len({principal for _, principal in authors}) == 2
    assert await sender.post(b"x" * (2 << 20), token=writers[0]) == 200, sender.body
    await admin.revoke_token(writers[0])
    assert await sender.post(b"{}", token=writers[0]) == 401


async def test_a_rotation_fails_no_request(cluster, admin):
    old, new = admin.ledger("audit-2027"), admin.ledger("audit-2028")
    async with receiving(cluster, "audit", is_series=True) as sender:
        assert await sender.post(b"{}") == 503
        for period in (old, new):
            await admin.create_ledger(period.name)
        await old.create_table("events", write_once=True)
        assert await sender.post(b'{"n":1}') == 200
        await new.create_table("events", write_once=True)
        await admin.create_ledger(old.name, quota_size_bytes=CLOSED_QUOTA_SIZE_BYTES)
        assert await sender.post(b'{"n":2}') == 200
    assert (await contents(old), await contents(new)) == ([{"n": 1}], [{"n": 2}])


async def test_a_future_period_gets_no_records_while_the_present_one_is_open(cluster, admin):
    present, future = admin.ledger("early-2020"), admin.ledger("early-2999")
    for period in (present, future):
        await admin.create_ledger(period.name)
        await period.create_table("events", write_once=True)
    async with receiving(cluster, "early", is_series=True) as sender:
        assert await sender.post(b'{"n":1}') == 200
    assert (await contents(present), await contents(future)) == ([{"n": 1}], [])


async def test_gzip_needs_no_header(sender, ledger):
    assert await sender.post(gzip.compress(b'{"n":1}\n{"n":2}')) == 200
    assert await contents(ledger) == [{"n": 1}, {"n": 2}]


async def test_a_period_that_is_not_prepared_refuses_no_sender(cluster, admin):
    for name in ("trail-2027", "trail-2028"):
        await admin.create_ledger(name)
    await admin.ledger("trail-2027").create_table("events", write_once=True)
    await admin.add_grant("shipper", "auditor")
    await admin.add_grant("shipper", "writer", ledger="trail-2027")
    token = await admin.create_token("shipper", datetime.now(UTC) + timedelta(days=1))
    async with receiving(cluster, "trail", is_series=True) as sender:
        assert await sender.post(b"{}", token=token) == 200


async def test_a_period_that_closes_after_a_duplicate_loses_no_record(cluster, admin, monkeypatch):
    old, new = admin.ledger("acts-2027"), admin.ledger("acts-2028")
    await admin.create_ledger(old.name)
    await old.create_table("events", write_once=True)
    write_each = Writing._write_each

    async def after_a_rotation(*arguments):
        await admin.create_ledger(new.name)
        await new.create_table("events", write_once=True)
        await admin.create_ledger(old.name, quota_size_bytes=CLOSED_QUOTA_SIZE_BYTES)
        await write_each(*arguments)

    monkeypatch.setattr(Writing, "_write_each", after_a_rotation)
    async with receiving(cluster, "acts", is_series=True) as sender:
        assert await sender.post(lines({"id": 1})) == 200
        assert await sender.post(lines({"id": 1}, {"id": 2})) == 200
    assert {"id": 2} in await contents(new)


async def test_otlp_responses(sender, ledger):
    request = LogsData()
    scope = request.resource_logs.add().scope_logs.add()
    for _ in range(limits.CHUNK_RECORDS_MAX + 1):
        scope.log_records.add(time_unix_nano=18 * 10**17 + 7)
    body = request.SerializeToString()
    assert await sender.post(body, "/v1/logs", PROTOBUF) == 200
    assert await sender.post(gzip.compress(body), "/v1/logs", PROTOBUF | {"Content-Encoding": "gzip"}) == 200
    assert (sender.body, sender.response.content_type) == (b"", "application/x-protobuf")
    assert len(await documents(ledger)) == len(scope.log_records)
    assert await sender.post(body[:-1], "/v1/logs", PROTOBUF) == 400
    assert Status.FromString(sender.body).message
    assert sender.counted("raw") == 1
    assert await sender.post(b"{}", "/v1/logs", {"Content-Type": "application/json"}) == 200
    assert (sender.body, sender.response.content_type) == (b"{}", "application/json")
    assert await sender.post(b'{"msg":1}', "/v1/logs", {"Content-Type": "application/json"}) == 400
    assert json.loads(sender.body)["message"]
    assert await sender.post(body, "/v1/logs") == 415
    assert await sender.post(body, "/v1/traces", PROTOBUF) == 404
    assert "/v1/logs" in Status.FromString(sender.body).message
    assert await sender.post(b'{"id":1}', "/", PROTOBUF) == 200
    assert (sender.body, sender.response.content_type) == (b"{}", "application/json")
    assert await sender.post(b"{}", headers={"Origin": "https://example.com"}) == 403


async def test_waiting_bytes_and_slow_senders_are_bounded(sender, ledger, monkeypatch):
    monkeypatch.setattr(limits, "WAITING_SIZE_BYTES_MAX", 100)
    assert await sender.post(b"x" * 101) == 503
    assert await sender.post(b"x" * 100) == 200
    _, writer, status = await sender.begin(limits.BODY_SIZE_BYTES_MAX + 1)
    writer.close()
    assert status == 413
    monkeypatch.setattr(limits, "BODY_TIMEOUT_S", 0.05)
    reader, writer, _ = await sender.begin(10)
    writer.write(b"{}\n")
    assert await status_of(reader) == 503
    writer.close()
    assert len(await documents(ledger)) == 1


async def test_connections_are_bounded_and_a_running_request_outlasts_the_stop(cluster, ledger, monkeypatch):
    monkeypatch.setattr(limits, "NEW_GRACE_S", 0)
    async with receiving(cluster, ledger.name, connections_max=1) as sender:
        idle, idle_writer = await asyncio.open_connection("127.0.0.1", sender.port)
        reader, writer, status = await sender.begin(2)
        assert (status, await idle.read()) == (100, b"")
        _, further_writer = await asyncio.open_connection("127.0.0.1", sender.port)
        sample = sender.receiver.metrics.registry.get_sample_value
        assert sample("stele_receiver_connections_closed_total", {"reason": "unread"}) == 1
        sender.serving.cancel()
        await asyncio.sleep(0.05)
        writer.write(b"{}")
        assert await status_of(reader) == 200
        for opened in (idle_writer, writer, further_writer):
            opened.close()
    assert await contents(ledger) == [{}]


class Outside(socket.socket):
    """A socket on the loopback that gives another address."""

    def getsockname(self):
        return "0.0.0.0", super().getsockname()[1]  # noqa: S104


async def test_tls_is_required_beyond_the_loopback(cluster, ledger):
    def outside():
        return Outside(fileno=socket.create_server(("127.0.0.1", 0)).detach())

    with pytest.raises(TlsMissing):
        async with receiving(cluster, ledger.name, address=outside()):
            pass
    authority, tls, trusted = (
        trustme.CA(),
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
        ssl.create_default_context(),
    )
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    authority.configure_trust(trusted)
    async with receiving(cluster, ledger.name, address=outside(), tls=tls, trusted=trusted) as sender:
        assert await sender.post(b"{}") == 200


async def test_a_burst_with_basic_authentication_and_what_is_counted(cluster, admin, ledger):
    await ledger.create_table("events", write_once=True)
    token = await token_with(admin, "writer", ledger.name, "events")
    headers = {"Authorization": "Basic " + base64.b64encode(f"any:{token}".encode()).decode()}
    async with receiving(cluster, ledger.name, connections_max=2) as sender:
        bodies = [lines({"id": n, "ts": "2026-10-01 10:00:00 GMT" if n else "soon"}) for n in range(30)]
        await asyncio.gather(*(sender.post(body, headers=headers) for body in bodies))
        assert len(await documents(ledger)) == len(bodies)
        for method, path, status in (("HEAD", "/", 200), ("GET", "/health", 200), ("GET", "/?a=1", 405)):
            async with sender.session.request(method, path) as response:
                assert response.status == status
        _, writer, status = await sender.begin("many")
        writer.close()
        sample = sender.receiver.metrics.registry.get_sample_value
        assert (status, sample("stele_receiver_requests_total", {"status": "400"})) == (400, 1)
        assert sample("stele_receiver_warnings_total", {"reason": "time-unreadable"}) == 1
