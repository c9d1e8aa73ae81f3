"""TLS for clients: what a node shows them, how they are known by certificates, and who is turned away."""

from __future__ import annotations

import json
import select
import socket
import ssl
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.parse import urlencode

import pytest

from consensus.errors import CredentialsInvalid
from node import certificates
from node.access import http_tls
from node.access.http_tls import HttpTls
from node.access.node_requests import NodeRequests
from node.api.edge import connection as edge_connection
from node.api.edge import gate, route, server, tls_site, unread
from node.certificates import (
    Validity,
    create_client,
    credential_files,
    new_authority,
    new_client,
    new_member,
)
from node.config import Peer
from node.console import own_api
from node.upkeep import open_files
from node.upkeep.certificate_expiry import CertificateExpiry
from stele.client import BlockingClient, Forbidden, Unauthenticated, Unavailable
from stele.common.files import write_private
from stele.key_files import reloaded
from tests.advice.following import advised, written
from tests.node.api.test_writes import outcomes, put
from tests.node.guarded import Guarded
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = pytest.mark.system

NODES = ("n0", "n1", "n2")


def trusting(folder: Path, client: Path | None = None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=folder / "ca.pem")
    if client is not None:
        context.load_cert_chain(client)
    return context


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    made = tmp_path_factory.mktemp("certificates")
    certificates.create(made, "stele", NODES, days=1)
    return made


@pytest.fixture(scope="module")
def cluster(folder: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Guarded]]:
    """Three nodes with TLS and access control."""
    directory = tmp_path_factory.mktemp("cluster")
    ports = {node_id: (free_port(), free_port()) for node_id in NODES}
    peers = tuple(
        Peer(
            id=each,
            zone=f"of-{each}",
            raft_host="127.0.0.1",
            raft_port=raft,
            http_url=f"https://127.0.0.1:{http}",
        )
        for each, (http, raft) in ports.items()
    )
    nodes = []
    for node_id, (http, raft) in ports.items():
        files = credential_files(folder, node_id)
        settings = {
            "node_id": node_id,
            "data_dir": directory / node_id,
            "peers": peers,
            "http_port": http,
            "raft_port": raft,
            "access_control": True,
            "http_certificate_file": files.certificate,
            "http_key_file": files.key,
            "http_ca_file": files.authority,
            "http_client_ca_file": files.authority,
        }
        nodes.append(Guarded(directory, settings, tls=trusting(folder)))
    for node in nodes:
        node.begin()
    for node in nodes:
        node.until_ready()
    yield nodes
    for node in nodes:
        node.stop()


def client_of(node: Guarded, tls: ssl.SSLContext, token: str | None = None) -> BlockingClient:
    return BlockingClient(node.url, tls=tls, token=token, timeout_s=10)


def test_a_certificate_is_as_good_as_a_token_on_every_node(cluster: list[Guarded], folder: Path) -> None:
    administrator = client_of(cluster[0], trusting(folder), cluster[0].admin)
    administrator.create_ledger("fleet")
    administrator.ledger("fleet").create_table("cars")
    path = certificates.create_client(folder, "stele", "loader", days=1)
    for number, node in enumerate(cluster):
        with client_of(node, trusting(folder, path)) as loader:
            assert loader.whoami().principal == "loader"
            if number == 0:
                with pytest.raises(Forbidden):
                    loader.ledger("fleet").put("cars", "a", {})
                administrator.add_grant("loader", "writer", ledger="fleet")
            loader.ledger("fleet").put("cars", "a", {"n": number})
            with pytest.raises(Forbidden):
                loader.ledger("fleet").get("cars", "a")
    assert administrator.ledger("fleet").get("cars", "a").data == {"n": 2}
    administrator.close()


def test_the_console_knows_browsers_by_their_certificates(
    cluster: list[Guarded], folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(own_api, "CONSOLE_MEMBER_TIMEOUT_S", 60.0)
    node = cluster[1]
    form = urlencode({"token": node.admin}).encode()
    signed_in = node.ask("POST", "/console/sign-in", form, {"Origin": node.url})
    assert "Secure" in signed_in.headers["Set-Cookie"].split("; ")
    assert node.ask("GET", "/console").status == 303
    path = certificates.create_client(folder, "stele", "looking", days=1)
    monkeypatch.setattr(node, "tls", trusting(folder, path))
    page = node.ask("GET", "/console")
    assert page.status == 200
    assert b"looking" in page.body
    eventually(lambda: b"does not answer" not in node.ask("GET", "/console/cluster").body, "all nodes answer")


def test_who_is_not_known_by_a_certificate(cluster: list[Guarded], folder: Path, tmp_path: Path) -> None:
    authority = certificates.read_authority(folder, "stele")
    for number, issued in enumerate(
        (
            certificates.new_member(authority, "stele", "n0", Validity.days(1)),
            new_client(authority, "other", "admin", Validity.days(1)),
            new_client(authority, "stele", "root", Validity.days(1)),
            new_client(authority, "stele", "stele", Validity.days(1)),
        )
    ):
        path = tmp_path / f"{number}.pem"
        write_private(path, issued.certificate_pem() + issued.key_pem())
        with client_of(cluster[0], trusting(folder, path)) as nobody, pytest.raises(Unauthenticated):
            nobody.whoami()
    path = tmp_path / "stranger.pem"
    stranger = new_client(new_authority("stele", Validity.days(1)), "stele", "admin", Validity.days(1))
    write_private(path, stranger.certificate_pem() + stranger.key_pem())
    with client_of(cluster[0], trusting(folder, path)) as refused, pytest.raises(Unavailable):
        refused.whoami()


def test_an_open_connection_ends_with_its_certificate(
    cluster: list[Guarded], folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    issued = new_client(certificates.read_authority(folder, "stele"), "stele", "brief", Validity.days(1))
    path = tmp_path / "brief.pem"
    write_private(path, issued.certificate_pem() + issued.key_pem())
    connection = HTTPSConnection("127.0.0.1", cluster[1].port, context=trusting(folder, path), timeout=60)

    def status() -> int:
        connection.request("GET", "/v1/access/whoami")
        with connection.getresponse() as answer:
            answer.read()
            return answer.status

    assert status() == 200
    used = connection.sock
    tomorrow_s = time.time() + 2 * 86_400
    monkeypatch.setattr(http_tls, "time", lambda: tomorrow_s)
    assert status() == 401
    assert connection.sock is used
    connection.close()


@pytest.mark.parametrize("expires", [False, True])
def test_long_requests_at_a_follower_last_as_long_as_their_certificate(
    cluster: list[Guarded], folder: Path, monkeypatch: pytest.MonkeyPatch, expires: bool
) -> None:
    first, name = cluster[0], f"long-{expires}"
    ledger = f"/v1/ledgers/{name}"
    for path in (ledger, f"{ledger}/tables/t", f"/v1/access/grants/{name}/admin".lower()):
        assert first.send(first.admin, "PUT", path).status == 201
    follower = next(each for each in cluster if not each.node.services.replica.is_leader)
    tls = trusting(folder, certificates.create_client(folder, "stele", name.lower(), days=1))
    load, stream = (HTTPSConnection("127.0.0.1", follower.port, context=tls, timeout=60) for _ in range(2))
    stream.request("GET", f"{ledger}/stream?from=2")
    events = stream.getresponse()

    later_s = 2 * 86_400 if expires else 3_600
    principal = NodeRequests.principal

    def later(requests: NodeRequests, *given: Any) -> str | None:
        return principal(
            NodeRequests(requests._log_key, lambda: requests._clock_us() + later_s * 10**6), *given
        )

    def lines() -> Iterator[bytes]:
        yield b'{"key":"early","data":{}}\n'
        assert any(b"early" in line for line in events)
        # An hour later, or after the certificate has expired.
        for module in (http_tls, gate):
            monkeypatch.setattr(module, "time", lambda: time.time() + later_s)
        monkeypatch.setattr(route, "monotonic", lambda: time.monotonic() + later_s)
        monkeypatch.setattr(NodeRequests, "principal", later)
        yield b'{"key":"late","data":{}}\n'

    load.request("POST", f"{ledger}/bulk?table=t", lines())
    assert (b"unauthenticated" in load.getresponse().read()) == expires
    late = first.send(first.admin, "GET", f"{ledger}/tables/t/documents/late")
    assert late.status == (404 if expires else 200)
    first.send(first.admin, "PUT", f"{ledger}/tables/t/documents/later", {})
    assert (
        next(b"late" not in line for line in events if b"late" in line or b"unauthenticated" in line)
        == expires
    )
    load.close()
    stream.close()


def test_a_certificate_counts_for_each_of_several_writes(cluster: list[Guarded], folder: Path) -> None:
    with client_of(cluster[0], trusting(folder), cluster[0].admin) as administrator:
        administrator.create_ledger("depot")
        administrator.ledger("depot").create_table("cars")
        administrator.add_grant("courier", "writer", ledger="depot", table="cars")
    tls = trusting(folder, certificates.create_client(folder, "stele", "courier", days=1))
    for node in cluster:
        with patch.object(node, "tls", tls):
            answer = node.ask("POST", "/v1/ledgers/depot/writes", {"writes": [put("a", table="t"), put("b")]})
        assert outcomes(answer) in (["forbidden", 201], ["forbidden", 200])


def test_a_follower_vouches_for_a_target_with_an_empty_query(cluster: list[Guarded], folder: Path) -> None:
    first = cluster[0]
    assert first.send(first.admin, "PUT", "/v1/access/grants/asking/admin").status == 201
    follower = next(each for each in cluster if not each.node.services.replica.is_leader)
    tls = trusting(folder, certificates.create_client(folder, "stele", "asking", days=1))
    with closing(HTTPSConnection("127.0.0.1", follower.port, context=tls, timeout=60)) as connection:
        connection.request("PUT", "/v1/ledgers/asking?")
        assert connection.getresponse().status == 201


@pytest.mark.parametrize("key", ["missing", "another"])
def test_a_follower_without_the_log_key_sends_certificate_clients_on(
    cluster: list[Guarded], folder: Path, monkeypatch: pytest.MonkeyPatch, key: str
) -> None:
    first, name = cluster[0], f"key-{key}"
    assert first.send(first.admin, "PUT", f"/v1/access/grants/{name}/admin").status == 201
    follower = next(each for each in cluster if not each.node.services.replica.is_leader)
    tls = trusting(folder, certificates.create_client(folder, "stele", name, days=1))
    if key == "missing":
        monkeypatch.setattr(NodeRequests, "headers", lambda *_: {})
    else:
        monkeypatch.setattr(NodeRequests, "principal", lambda *_: None)
    with closing(HTTPSConnection("127.0.0.1", follower.port, context=tls, timeout=60)) as connection:
        connection.request("PUT", f"/v1/ledgers/{name}")
        answer = connection.getresponse()
        assert (answer.status, json.loads(answer.read())["retryable"]) == (503, True)
        assert follower.send(first.admin, "PUT", f"/v1/ledgers/{name}").status == 201
        # A retry could repeat lines that the leader has committed.
        connection.request("POST", f"/v1/ledgers/{name}/bulk", b"{}\n")
        assert connection.getresponse().status == (503 if key == "missing" else 401)


def test_a_write_is_repeated_once_the_leader_accepts_the_log_key(
    cluster: list[Guarded], folder: Path
) -> None:
    follower = next(each for each in cluster if not each.node.services.replica.is_leader)
    tls = trusting(folder, certificates.create_client(folder, "stele", "patient", days=1))
    request = "POST", "/v1/ledgers/rotated/tables/t/documents", {"n": 1}
    with client_of(cluster[0], trusting(folder), cluster[0].admin) as administrator:
        administrator.create_ledger("rotated")
        administrator.ledger("rotated").create_table("t")
        administrator.add_grant("patient", "writer", ledger="rotated")
        with patch.object(follower, "tls", tls):
            with patch.object(NodeRequests, "principal", lambda *_: None):
                advised("(repeat the request)", follower.ask(*request).json["detail"])
            assert follower.ask(*request).status == 201
        assert written(administrator.ledger("rotated")) == [{"n": 1}]


def test_unread_answers_are_bounded_over_tls(
    cluster: list[Guarded], folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, document = cluster[0], "/v1/ledgers/unread/tables/t/documents/large"
    for path in ("/v1/ledgers/unread", "/v1/ledgers/unread/tables/t"):
        assert first.send(first.admin, "PUT", path).status == 201
    assert first.send(first.admin, "PUT", document, {"x": "a" * 1_000_000}).status == 201
    monkeypatch.setattr(unread, "UNREAD_ANSWERS_BYTES_MAX", 1_000_000)
    leader = next(each for each in cluster if each.node.services.replica.is_leader)
    with ExitStack() as stack:
        ended = select.poll()
        for _ in range(12):
            plain = stack.enter_context(socket.socket())
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            plain.connect(("127.0.0.1", leader.port))
            connection = stack.enter_context(trusting(folder).wrap_socket(plain, server_hostname="127.0.0.1"))
            head = f"GET {document} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {first.admin}\r\n\r\n"
            connection.sendall(head.encode())
            ended.register(connection, select.POLLERR)
        eventually(
            lambda: len(ended.poll(0)) >= 8,
            "most connections are reset",
            within_s=edge_connection.UNREAD_TIMEOUT_S / 2,
        )


def test_what_is_said_to_those_who_come_otherwise(cluster: list[Guarded]) -> None:
    plain = BlockingClient(cluster[0].url.replace("https", "http"), timeout_s=5)
    with plain, pytest.raises(Unavailable, match="https://"):
        plain.whoami()
    strict = client_of(cluster[0], ssl.create_default_context())
    with strict, pytest.raises(Unavailable, match="--ca-file"):
        strict.whoami()


@pytest.mark.parametrize(
    ("version", "ciphers", "accepted"),
    [
        (ssl.TLSVersion.TLSv1_3, "DEFAULT", True),
        (ssl.TLSVersion.TLSv1_2, "ECDHE+AESGCM", True),
        (ssl.TLSVersion.TLSv1_2, "ECDHE+AES:!AESGCM:!AESCCM", False),
        (ssl.TLSVersion.TLSv1_2, "AES256-GCM-SHA384", False),
        (ssl.TLSVersion.TLSv1_1, "ALL:@SECLEVEL=0", False),
    ],
)
def test_weak_tls_is_refused(
    cluster: list[Guarded], folder: Path, version: ssl.TLSVersion, ciphers: str, accepted: bool
) -> None:
    context = trusting(folder)
    context.set_ciphers(ciphers)
    context.minimum_version = context.maximum_version = version
    with socket.create_connection(("127.0.0.1", cluster[0].port)) as connection:
        try:
            context.wrap_socket(connection, server_hostname="localhost").close()
        except OSError:
            assert not accepted
        else:
            assert accepted


def test_a_renewed_certificate_is_shown_at_once(cluster: list[Guarded], folder: Path) -> None:
    def shown() -> bytes | None:
        with (
            socket.create_connection(("127.0.0.1", cluster[1].port)) as connection,
            trusting(folder).wrap_socket(connection, server_hostname="127.0.0.1") as secured,
        ):
            return secured.getpeercert(binary_form=True)

    before = shown()
    certificates.renew(folder, "stele", ["n1"], days=1, within_days=9)
    assert shown() != before


def test_a_certificate_that_other_nodes_would_refuse_is_refused_here(folder: Path, tmp_path: Path) -> None:
    certificates.create(tmp_path / "other", "stele", ["n0"], days=1)
    client = create_client(folder, "stele", "ada", days=1)
    own, other = credential_files(folder, "n0"), credential_files(tmp_path / "other", "n0")
    HttpTls(own.certificate, own.key, own.authority, None, "127.0.0.1")
    for certificate, key, host in (
        (own.certificate, own.key, "ledger.example"),
        (other.certificate, other.key, "127.0.0.1"),
        (client, client, "127.0.0.1"),
    ):
        with pytest.raises(CredentialsInvalid, match="would be refused by the other nodes"):
            HttpTls(certificate, key, own.authority, None, host)


def test_a_certificate_that_is_out_of_date_replaces_no_valid_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    certificates.create(tmp_path, "stele", ["n0"], days=1)
    certificates.create(tmp_path / "clients", "stele", ["n0"], days=1)
    files, clients = credential_files(tmp_path, "n0"), tmp_path / "clients" / "ca.pem"
    authority = certificates.read_authority(tmp_path, "stele")
    now = datetime.now(UTC)
    past = Validity(now - timedelta(days=9), now - timedelta(days=1))
    later = Validity(now + timedelta(days=1), now + timedelta(days=9))
    for host in ("127.0.0.1", None):
        certificates.renew(tmp_path, "stele", ["n0"], days=1, within_days=9)
        tls = HttpTls(files.certificate, files.key, files.authority, clients, host)
        former, ends_s = tls.server_context(), tls.not_after_s
        for wrong in (past, later):
            certificates.write(files, new_member(authority, "stele", "n0", wrong, ["127.0.0.1"]))
            assert tls.server_context() is former
            assert f"{files.certificate} is not valid now, but {wrong.not_before:%Y-%m-%d}" in tls.refused
            assert tls.refused in caplog.text
        assert tls.not_after_s == ends_s
        (alarm,) = CertificateExpiry({"http": tls}, lambda: 0.0).alarms()
        assert tls.refused in alarm
        with monkeypatch.context() as patched:
            patched.setattr(http_tls, "time", lambda: (now + timedelta(days=2)).timestamp())
            patched.setattr(reloaded, "monotonic", lambda: time.monotonic() + reloaded.REFUSED_AGAIN_S)
            assert tls.server_context() is not former, "the certificate has become valid"
            assert tls.refused == ""
    certificates.renew(tmp_path, "stele", ["n0"], days=1, within_days=99)
    tls = HttpTls(files.certificate, files.key, files.authority, clients, "127.0.0.1")
    former = tls.server_context()
    clients.write_bytes(new_authority("stele", past).certificate_pem())
    assert tls.server_context() is former
    assert f"{clients} is not valid now" in tls.refused


def test_an_authority_that_did_not_certify_this_node_is_not_taken_up(tmp_path: Path) -> None:
    certificates.create(tmp_path, "stele", ["n0"], days=1)
    certificates.create(tmp_path / "other", "stele", ["n0"], days=1)
    files, other = credential_files(tmp_path, "n0"), credential_files(tmp_path / "other", "n0")
    tls = HttpTls(files.certificate, files.key, files.authority, None, "127.0.0.1")
    former = tls.client_context()
    files.authority.write_bytes(other.authority.read_bytes())
    assert tls.client_context() is former
    assert "would be refused by the other nodes" in tls.refused
    write_private(files.certificate, other.certificate.read_bytes())
    write_private(files.key, other.key.read_bytes())
    assert tls.client_context() is not former


def is_closed(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(0))


def test_unfinished_handshakes_make_way_for_others(
    cluster: list[Guarded], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls_site, "HANDSHAKES_MAX", 4)
    idle = [socket.create_connection(("127.0.0.1", cluster[0].port)) for _ in range(12)]
    assert cluster[0].ask("GET", "/livez").status == 200
    eventually(
        lambda: sum(map(is_closed, idle)) >= 8,
        "the oldest are closed",
        within_s=tls_site.HANDSHAKE_TIMEOUT_S / 2,
    )
    for each in idle:
        each.close()


def test_a_client_that_asks_in_the_same_breath(cluster: list[Guarded], folder: Path) -> None:
    """TLS 1.3 lets it send a request right behind its last message of the handshake."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    secured = trusting(folder).wrap_bio(incoming, outgoing, server_hostname="localhost")
    with socket.create_connection(("127.0.0.1", cluster[0].port), timeout=60) as connection:
        while True:
            try:
                secured.do_handshake()
                break
            except ssl.SSLWantReadError:
                connection.sendall(outgoing.read())
                incoming.write(connection.recv(65_536))
        secured.write(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
        connection.sendall(outgoing.read())
        answer = b""
        while b"ok" not in answer:
            incoming.write(connection.recv(65_536))
            try:
                answer += secured.read()
            except ssl.SSLWantReadError:
                continue
        assert answer.startswith(b"HTTP/1.1 200")


def test_connections_end_with_a_node_that_stops(folder: Path, tmp_path: Path) -> None:
    files = credential_files(folder, "n0")
    settings = {"http_certificate_file": files.certificate, "http_key_file": files.key}
    node = Guarded(tmp_path, settings, tls=trusting(folder)).start()
    with socket.create_connection(("127.0.0.1", node.port)) as unfinished:
        eventually(lambda: node.ask("GET", "/livez").status == 200, "the node lives")
        node.stop()
        assert unfinished.recv(1) == b""


@pytest.mark.parametrize("last", [b"GET /livez HTTP/1.0\r\n\r\n", b"\0"])
def test_connections_that_do_not_end_tls_are_evicted(
    cluster: list[Guarded], folder: Path, monkeypatch: pytest.MonkeyPatch, last: bytes
) -> None:
    node, context = cluster[0], trusting(folder)
    monkeypatch.setattr(server, "SLOW_CLIENT_S", 0.0)
    monkeypatch.setattr(open_files, "CONNECTIONS_MAX", 16)
    with ExitStack() as stack:
        for _ in range(40):
            plain = socket.create_connection(("127.0.0.1", node.port), timeout=30)
            client = stack.enter_context(context.wrap_socket(plain, server_hostname="127.0.0.1"))
            client.sendall(last)
            assert client.recv(100).startswith(b"HTTP/1.")


@pytest.mark.parametrize("http", ["http://127.0.0.1:9", "a..b:9"])
def test_a_member_needs_an_address_with_tls(cluster: list[Guarded], http: str) -> None:
    node = cluster[0]
    member = {"id": "n9", "zone": "z", "raft": "127.0.0.1:9", "http": http}
    refused = node.send(node.admin, "POST", "/v1/cluster/members", member)
    assert (refused.status, refused.json["field"]) == (422, "http")
