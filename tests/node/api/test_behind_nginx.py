"""The API behind a real nginx: as nginx comes, and with the settings that docs/operate/configure.md gives."""

from __future__ import annotations

import asyncio
import http.client
import json
import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import aclosing, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from multidict import CIMultiDict

from node.api.v1 import streams
from stele.client import BulkLine, Client
from tests.node.served import Answer, ServedNode
from tests.ports import free_port
from tests.waiting import eventually

NGINX = shutil.which("nginx", path="/usr/sbin:/usr/local/sbin:/usr/bin:/usr/local/bin")
pytestmark = [pytest.mark.system, pytest.mark.skipif(NGINX is None, reason="nginx is not installed")]

PAGE = Path(__file__).parents[3] / "docs" / "operate" / "configure.md"
DOCUMENTED = re.search("```nginx\n(.*?)```", PAGE.read_text(), re.DOTALL)
DEFAULT = "location / { proxy_pass http://127.0.0.1:7400; }"

CONFIGURATION = """
daemon off; master_process off; pid {directory}/pid; error_log {directory}/error.log;
events {{ }}
http {{
    access_log off; gzip on; gzip_types application/json; gzip_proxied any;
    client_body_temp_path {directory}/body; proxy_temp_path {directory}/proxy;
    fastcgi_temp_path {directory}/fastcgi; uwsgi_temp_path {directory}/uwsgi; scgi_temp_path {directory}/scgi;
    server {{ listen 127.0.0.1:{port}; {location} }}
}}
"""


class Proxied:
    """Asks the same request of a node directly and through nginx."""

    def __init__(self, node: ServedNode, port: int) -> None:
        self.node = node
        self.port = port

    def ask(
        self, method: str, path: str, body: Any = None, headers: Mapping[str, str] | None = None
    ) -> Answer:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        content = json.dumps(body).encode() if isinstance(body, dict) else body
        try:
            connection.request(method, path, content, dict(headers or {}))
            answer = connection.getresponse()
            return Answer(answer.status, CIMultiDict(answer.getheaders()), answer.read())
        finally:
            connection.close()

    def same(self, path: str, method: str = "GET", headers: Mapping[str, str] | None = None) -> Answer:
        """The answer, which must be the one that the node gives directly."""
        direct, proxied = self.node.ask(method, path, None, headers), self.ask(method, path, None, headers)
        assert (proxied.status, proxied.body) == (direct.status, direct.body)
        for name in ("ETag", "Content-Type", "Content-Length", "Stele-Read-Seq"):
            assert proxied.headers.get(name) == direct.headers.get(name), name
        return proxied


@pytest.fixture(scope="module", params=["default", "documented"])
def nginx(
    request: pytest.FixtureRequest, node: ServedNode, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Proxied]:
    assert DOCUMENTED is not None
    location = DEFAULT if request.param == "default" else DOCUMENTED[1]
    with started_nginx(tmp_path_factory.mktemp("nginx"), location, node, free_port()) as proxied:
        yield proxied


@contextmanager
def started_nginx(directory: Path, location: str, node: ServedNode, port: int) -> Iterator[Proxied]:
    assert NGINX is not None
    text = CONFIGURATION.format(
        directory=directory, port=port, location=location.replace("7400", str(node.port))
    )
    (directory / "nginx.conf").write_text(text)
    command = [NGINX, "-p", str(directory), "-e", f"{directory}/error.log", "-c", f"{directory}/nginx.conf"]
    process = subprocess.Popen(command)
    proxied = Proxied(node, port)

    def serves() -> bool:
        assert process.poll() is None, (directory / "error.log").read_text()
        try:
            return proxied.ask("GET", "/livez").status == 200
        except ConnectionError:
            return False

    try:
        eventually(serves, "nginx serves")
        yield proxied
    finally:
        process.terminate()
        process.wait(20)


KEYS = ["plain", "a b", "ä€", "...", "a..b", "a.b", "%", "a+b", "?", "#", "a&b=c", "\\", "~", "a;b", '"']


@pytest.mark.parametrize("key", [*KEYS, "k" * 512])
def test_keys_arrive_as_they_were_sent(nginx: Proxied, ledger: str, key: str) -> None:
    path = f"/v1/ledgers/{ledger}/tables/cars/documents/{quote(key, safe='').replace('.', '%2E')}"
    written = nginx.ask("PUT", path, {"n": 1}, {"Idempotency-Key": "once"})
    assert (written.status, written.json["key"]) == (201, key)
    assert nginx.ask("PUT", path, {"n": 1}, {"Idempotency-Key": "once"}).json == written.json
    assert nginx.same(path).json["data"] == {"n": 1}


def test_reads_are_the_same(nginx: Proxied, ledger: str) -> None:
    path = f"/v1/ledgers/{ledger}"
    document = f"{path}/tables/cars/documents/k"
    etag = nginx.ask("PUT", document, {"n": 1}).headers["ETag"]
    for read in (document, f"{document}/history", f"{path}/tables/cars/documents", f"{path}/blocks", path):
        nginx.same(read)
    nginx.same(document, "HEAD")
    assert nginx.same(document, headers={"If-None-Match": etag}).status == 304
    assert nginx.ask("GET", f"{path}/blocks/0?proof=maybe").slug == "invalid-parameter"
    assert nginx.ask("GET", f"{path}//tables").status == 404
    assert nginx.ask("GET", f"{path}/tables/cars/documents/a%2Fb").status == 400
    # What nginx compresses has a weak ETag, with which a client may go on to write.
    compressed = nginx.ask("GET", document, headers={"Accept-Encoding": "gzip"}).headers["ETag"]
    assert nginx.ask("PUT", document, {"n": 2}, {"If-Match": compressed}).status == 200


def test_an_export_is_whole(nginx: Proxied, ledger: str) -> None:
    for number in range(5):
        document = f"/v1/ledgers/{ledger}/tables/cars/documents/{number}"
        assert nginx.ask("PUT", document, {"x": "a" * 900_000}).status == 201
    export = nginx.same(f"/v1/ledgers/{ledger}/export?to=7").body.splitlines()
    assert json.loads(export[0])["to"] == len(export) - 1 == 7


@pytest.mark.parametrize("headers", [{}, {"Accept": "application/x-ndjson"}, {"Expect": "100-continue"}])
@pytest.mark.parametrize("lines", [0, 1, 8_000])
def test_a_bulk_load_is_acknowledged_whole(
    nginx: Proxied, ledger: str, headers: Mapping[str, str], lines: int
) -> None:
    """nginx stops sending a request as soon as its answer begins."""
    body = b"".join(b'{"key":"k%d","data":{"n":%d,"text":"%b"}}\n' % (n, n, b"a" * 80) for n in range(lines))
    answer = nginx.ask("POST", f"/v1/ledgers/{ledger}/bulk?table=cars", body, headers)
    acknowledged = [json.loads(line) for line in answer.body.splitlines()]
    assert acknowledged[-1] == {"done": True, "accepted": lines, "refused": 0}
    assert [line["line"] for line in acknowledged[:-1]] == list(range(1, lines + 1))


def test_large_bodies(nginx: Proxied, ledger: str, request: pytest.FixtureRequest) -> None:
    path = f"/v1/ledgers/{ledger}/tables/cars/documents/large"
    document = {"x": "a" * ((1 << 20) - 8)}
    assert nginx.ask("PUT", path, json.dumps(document, separators=(",", ":")).encode()).status == 201
    assert nginx.same(path).json["data"] == document
    operations = [
        {"op": "put", "table": "cars", "key": f"k{n}", "data": {"x": "a" * 1_000_000}} for n in range(3)
    ]
    committed = nginx.ask("POST", f"/v1/ledgers/{ledger}/transactions", {"operations": operations})
    assert committed.status == (413 if request.node.callspec.params["nginx"] == "default" else 200)


async def test_changes_arrive_at_once(nginx: Proxied, ledger: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # A heartbeat would push on what nginx keeps, and the client would connect again.
    monkeypatch.setattr(streams, "STREAM_HEARTBEAT_S", 3_600.0)
    monkeypatch.setattr("stele.client.journal.change_stream.CHANGES_SILENCE_S", 3_600.0)
    async with Client(f"http://127.0.0.1:{nginx.port}", only_these=True) as client:
        followed = client.ledger(ledger)
        async with aclosing(followed.changes("cars", from_seq=0)) as changes, asyncio.timeout(60):
            for key in "abc":
                written = await followed.put("cars", key, {})
                assert (await anext(changes)).seq == written.seq


async def test_the_client_loads_more_than_it_keeps_in_memory(
    nginx: Proxied, ledger: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """nginx passes nothing on before a request is complete, and the client keeps what is not acknowledged."""
    monkeypatch.setattr("stele.client.bulk.load.BULK_WINDOW_LINES_MAX", 1_000)
    monkeypatch.setattr("stele.client.bulk.load.BULK_HELD_BACK_S", 0.1)
    async with Client(f"http://127.0.0.1:{nginx.port}", only_these=True) as client:
        lines = (BulkLine(key=f"k{n}", data={"n": n}) for n in range(3_000))
        report = await client.ledger(ledger).bulk(lines, table="cars")
    assert (report.accepted, report.refused) == (3_000, 0)
