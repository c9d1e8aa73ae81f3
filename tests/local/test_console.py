"""`stele console` serves a folder's console, and only to a browser that has the secret."""

import asyncio
import http.client
import re
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import AsyncMock
from urllib.parse import urlsplit

import aiohttp
import pytest

import stele
from stele.cli.console.proxy import serving_console
from tests.commands import stele as command
from tests.local.processes import end_node
from tests.node.console.browser import Watched, started_browser

pytestmark = pytest.mark.system

BOOKS = "/console/ledgers/books"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    place = tmp_path_factory.mktemp("console")
    folder, schema = place / "books", tmp_path_factory.mktemp("schema")
    (schema / "001_accounts.sql").write_text("CREATE TABLE accounts; CREATE INDEX ON accounts (holder);")
    (schema / "002_fees.sql").write_text("CREATE TABLE fees; INSERT INTO fees VALUE {'amount': 4711};")
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as sockets:
        patch.setenv("STELE_STATE_DIR", str(place / "state"))
        patch.setenv("STELE_SOCKET_DIR", sockets)
        arguments = [sys.executable, "-m", "stele.cli", "console", "--local", folder]
        with (
            stele.open(folder) as ledger,
            subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process,
        ):
            try:
                assert command("schema", "apply", "books", schema, "--local", folder).code == 0
                ledger.put("accounts", "a-1", {"holder": "Ada", "remark": "new"})
                ledger.put(
                    "accounts", "a-1", {"holder": "Grace", "remark": "long text " * 30, "n" * 90: "x" * 300}
                )
                url = urlsplit(process.stdout.readline().strip())
                prefix = url.path.removesuffix("/console/ledgers")
                yield SimpleNamespace(folder=folder, ledger=ledger, url=url, prefix=prefix)
                process.send_signal(signal.SIGINT)
                logged = process.communicate(timeout=60)[1]
            finally:
                process.kill()
                end_node(place)
        assert process.returncode in (130, -signal.SIGINT)
        assert "Traceback" not in logged
        assert prefix not in logged + (folder / "node.log").read_text()


def ask(served, path, method="GET", **headers):
    with closing(http.client.HTTPConnection(served.url.netloc, timeout=60)) as connection:
        connection.request(method, path, headers=headers)
        answer = connection.getresponse()
        return answer.status, f"{answer.headers}{answer.read().decode()}"


async def test_a_browser_verifies_a_document_and_runs_a_query(served, tmp_path):
    async with started_browser() as browser:
        page = await browser.new_page()
        watched = Watched(page, f"http://{served.url.netloc}{served.prefix}")
        await page.goto(served.url.geturl())
        for name in ("books", "accounts", "a-1"):
            await page.get_by_role("link", name=name, exact=True).first.click()
            await page.wait_for_url(f"**{served.prefix}/**/{name}")
        assert {state for state, _ in await watched.badges()} == {"proved"}
        for path in ("tables/accounts/documents/a-1", "activity"):
            await watched.open(f"{BOOKS}/{path}")
            for width in (390, 1280):
                await page.set_viewport_size({"width": width, "height": 800})
                await page.screenshot(path=tmp_path / f"{path.split('/')[-1]}-{width}.png", full_page=True)
                name = await page.locator(".changes th span", has_text="holder").first.bounding_box()
                assert name["height"] < 25, "the name takes one line"
        assert b"Grace" in (await watched.download("a.download"))[1]
        assert (await watched.download("header a[download]"))[0] == "check-receipt.html"
        await watched.open(f"{BOOKS}/query")
        await page.fill("textarea[name=statement]", "SELECT amount FROM fees")
        await page.get_by_role("button", name="Run").click()
        await page.get_by_role("cell", name="4711").wait_for()
        assert watched.complaints == []
        assert await page.context.cookies() == []
        assert (await page.goto(f"http://{served.url.netloc}{BOOKS}")).status == 403


def test_requests_without_the_secret_or_from_other_sites_are_refused(served):
    own = served.prefix + BOOKS
    for path, headers in (
        (BOOKS, {}),
        ("/v1/cluster/keys", {}),
        (served.prefix[:-1] + BOOKS, {}),
        (BOOKS, {"Referer": f"http://{served.url.netloc}/console/é"}),
        (own, {"Host": f"rebound.invalid:{served.url.port}"}),
        (own, {"Origin": "http://127.0.0.1:1"}),
        (own, {"Origin": "null"}),
    ):
        status, text = ask(served, path, **headers)
        assert status == 403
        assert served.prefix not in text
    assert ask(served, own, Referer=served.url.geturl() + "\0")[0] == 400  # The fixture checks the log.
    assert "Referrer-Policy: same-origin" in ask(served, own)[1]


def test_the_api_is_not_served(served):
    for path in ("/v1/ledgers", "/metrics", "/console/../v1/ledgers", "/console/%2e%2e/v1/ledgers"):
        assert ask(served, served.prefix + path)[0] == 404
    assert ask(served, f"{served.prefix}/v1/cluster/keys", "POST")[0] == 404


def test_activity_folds_schema_files_and_no_other_write(served):
    def shown(query=""):
        text = ask(served, f"{served.prefix}{BOOKS}/activity{query}")[1]
        return re.findall(r'data-schema-file="(\w+)', text), re.findall(r"data-key .*/tables/(\w+)", text)

    writes = ["accounts", "accounts", "fees"]
    assert shown() == (["applied"] * 2, writes)
    ledger = served.ledger
    record = ledger.get("stele_schema", "1").data
    assert shown("?table=stele_schema&key=1") == ([], ["stele_schema"] * record["turn"])
    reopened = record | {"sha256": "", "turn": record["turn"] + 1}
    for edited in (reopened, reopened | {"done": 3, "turn": record["turn"] + 2}, record, {"note": 1}):
        ledger.put("stele_schema", "1", edited)
    ledger.delete("stele_schema", "2")
    ledger.put("stele_schema", "3", record)
    assert shown() == (["applied"] * 2, ["stele_schema"] * 6 + writes)


def test_the_console_outlives_its_node(served):
    end_node(served.folder)
    for path in (BOOKS, "/console/cluster"):
        assert ask(served, served.prefix + path)[0] == 200


async def test_a_download_fails_if_the_node_ends_during_it():
    own, theirs = socket.socketpair()
    reader, writer = await asyncio.open_connection(sock=theirs)
    user = SimpleNamespace(connect=AsyncMock(return_value=own))
    async with serving_console(user) as address, aiohttp.ClientSession() as browser:
        asked = asyncio.ensure_future(browser.get(address, headers={"Referer": address}))
        assert address.split("/")[3].encode() not in await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n")
        async with await asked as answer:
            writer.close()
            with pytest.raises(aiohttp.ClientPayloadError):
                await answer.read()


async def test_a_response_fails_if_the_connection_breaks_at_the_end_of_an_upload(monkeypatch):
    own, theirs = socket.socketpair()
    reader, writer = await asyncio.open_connection(sock=theirs)
    user = SimpleNamespace(connect=AsyncMock(return_value=own))
    begun = asyncio.Event()
    write_eof = aiohttp.http.StreamWriter.write_eof

    async def break_at_the_end(stream, chunk=b""):
        if stream.transport is not None and stream.transport.get_extra_info("socket").family == own.family:
            await begun.wait()
            stream.transport.abort()
        await write_eof(stream, chunk)

    monkeypatch.setattr(aiohttp.http.StreamWriter, "write_eof", break_at_the_end)
    with closing(writer):
        async with asyncio.timeout(10), serving_console(user) as address, aiohttp.ClientSession() as browser:
            asked = asyncio.ensure_future(browser.post(address, data=b"form", chunked=True))
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n")
            async with await asked as answer:
                begun.set()
                with pytest.raises(aiohttp.ClientPayloadError):
                    await answer.read()


def test_a_mistyped_folder_is_not_created(books):
    refused = command("console", STELE_LOCAL=books)
    assert (refused.code, refused.out, books.exists()) == (1, "", False)


def test_a_cluster_has_its_console_on_each_node():
    printed = command("console", "--endpoints", "127.0.0.1:1,https://127.0.0.1:2")
    assert printed.out.split() == ["http://127.0.0.1:1/console", "https://127.0.0.1:2/console"]


def test_a_folder_has_no_address_and_no_zones_to_lose(served):
    status, text = ask(served, f"{served.prefix}/console/cluster")
    assert status == 200
    assert not any(each in text for each in ("local.invalid", "must not fail", "voters: if it fails"))
