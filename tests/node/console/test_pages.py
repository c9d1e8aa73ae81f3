"""Pages without a browser: paging, and what is shown when something is missing."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlencode

import pytest

from node import limits
from node.api.edge.gate import Gate
from node.api.edge.route import Call
from node.config import Peer
from node.console import own_api
from tests.node.served import ServedNode
from tests.ports import free_port
from tests.waiting import eventually

TABLE = "/console/ledgers/shop/tables/cars"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path_factory.mktemp("node")).start()
    served.ledger("shop")
    cars = b"".join(b'{"key":"c%03d","data":{"n":%d}}\n\n' % (n, n) for n in range(120))
    path = "/v1/ledgers/shop/bulk?table=cars"
    assert served.ask("POST", path, cars, {"Idempotency-Key": "cars"}).status == 200
    served.fill("shop", 45)
    yield served
    served.stop()


def followed(node: ServedNode, path: str, pattern: str) -> list[str]:
    """What the pattern finds on a page and on all that follow it."""
    found: list[str] = []
    following: str | None = path
    while following is not None:
        text = node.ask("GET", following).body.decode()
        found += re.findall(pattern, text)
        link = re.search('rel="next" href="([^"]+)"', text)
        following = None if link is None else link[1].replace("&amp;", "&")
    return found


@pytest.mark.system
def test_pages_lead_to_every_document_revision_and_block(node: ServedNode) -> None:
    keys = followed(node, TABLE, r"documents/(c\d+)\">")
    assert keys == [f"c{n:03}" for n in range(120)]
    assert followed(node, f"{TABLE}?prefix=c01", r"documents/(c\d+)\">") == [f"c01{n}" for n in range(10)]
    versions = followed(node, f"{TABLE}/documents/k", r">Version (\d+)<")
    assert versions == [str(n) for n in reversed(range(45))]
    before = followed(node, f"{TABLE}/documents/k", r"<del>(\d+)</del>")
    assert before == [str(n) for n in reversed(range(44))]
    size = node.size("shop")
    blocks = followed(node, "/console/ledgers/shop/blocks", r"blocks/(\d+)\">")
    assert blocks == [str(n) for n in reversed(range(size))]
    assert size > limits.CONSOLE_PAGE_BLOCKS


def test_a_statement_that_writes_is_shown_with_its_block(node: ServedNode) -> None:
    node.ledger("notes", "memos")
    form = urlencode({"statement": "INSERT INTO memos VALUE {'text': ?}", "parameters": '"buy <b>"'})
    written = node.ask("POST", "/console/ledgers/notes/query", form.encode(), {"Origin": node.url})
    assert "documentId" in written.body.decode()
    page = node.ask("GET", "/console/ledgers/notes/tables/memos").body
    assert b"buy &lt;b&gt;" in page
    block = node.ask("GET", f"/console/ledgers/notes/blocks/{node.size('notes') - 1}").body.decode()
    assert "INSERT INTO memos VALUE" in block


def test_a_form_that_is_sent_twice_writes_once(node: ServedNode) -> None:
    path, insert = f"/console/ledgers/{node.ledger('twice', 't')}/query", "INSERT INTO t VALUE {'n': ?}"

    def form_id(page):
        return re.search(r'name="form_id" value="(.*?)"', page.body.decode())[1]

    def run(sent_id, statement, parameters=""):
        form = urlencode({"form_id": sent_id, "statement": statement, "parameters": parameters})
        return node.ask("POST", path, form.encode(), {"Origin": node.url})

    first = form_id(node.ask("GET", path))
    pages = [run(first, insert, "1"), run(first, insert, "1"), run(first, insert, "2")]
    pages += [run(form_id(pages[1]), insert, "1"), run(first, "CREATE TABLE u"), run("\n", insert, "3")]
    assert [b'role="alert"' in each.body for each in pages] == [False, True, False, False, False, False]
    rows = node.ask("POST", "/v1/ledgers/twice/query", {"statement": "SELECT VALUE n FROM t"}).json["rows"]
    assert sorted(rows) == [1, 1, 2, 3]
    assert first.encode() not in node.ask("GET", "/v1/ledgers/twice/export").body
    assert [form_id(run(first, *each)) for each in ((insert, "{"), ("DELETE FROM none",))] == [first] * 2
    expired = f"expires-2020-01-01-{'0' * 32}"
    assert form_id(run(expired, insert, "4")) != expired
    assert first not in [form_id(run(first, "UPDATE t SET n = n + 1 RETURNING n")) for _ in range(2)]


def test_a_table_shows_its_declaration(node: ServedNode) -> None:
    node.ledger("books", "plain")
    fields = ["legs ARRAY<INT> NOT NULL"]
    node.ask("PUT", "/v1/ledgers/books/tables/entries", {"fields": fields, "write_once": True})
    declared, plain = (
        node.ask("GET", f"/console/ledgers/books/tables/{each}").body for each in ("entries", "plain")
    )
    assert b"legs ARRAY&lt;INT&gt; NOT NULL" in declared
    assert (b"Write-once" in declared, b"Write-once" in plain) == (True, False)


def test_a_query_of_a_wrong_type_names_its_document(node: ServedNode) -> None:
    node.ledger("texts", "t")
    node.ask("PUT", "/v1/ledgers/texts/tables/t/documents/k", {"amount": "25.10"})
    form = urlencode({"statement": "SELECT * FROM t WHERE amount > 20"})
    assert (
        b"document &#39;k&#39;"
        in node.ask("POST", "/console/ledgers/texts/query", form.encode(), {"Origin": node.url}).body
    )


def test_a_line_break_in_a_text_is_stored_as_typed(node: ServedNode) -> None:
    ledger = node.ledger("addresses", "t")
    form = urlencode({"statement": "INSERT INTO t VALUE {'town': 'a\r\nb'} AT 'k'"})
    node.ask("POST", f"/console/ledgers/{ledger}/query", form.encode(), {"Origin": node.url})
    assert node.ask("GET", f"/v1/ledgers/{ledger}/tables/t/documents/k").json["data"] == {"town": "a\nb"}


def test_no_parameter_is_rounded(node: ServedNode) -> None:
    node.ledger("sums", "memos")
    size = node.size("sums")
    form = urlencode({"statement": "INSERT INTO memos VALUE {'n': ?}", "parameters": "99999999999999.99"})
    answer = node.ask("POST", "/console/ledgers/sums/query", form.encode(), {"Origin": node.url})
    assert "99999999999999.99 has more digits" in answer.body.decode()
    assert node.size("sums") == size


def test_what_is_missing_is_said_in_a_page(node: ServedNode) -> None:
    for path, status, said in (
        ("/console/ledgers/none", 404, "There is no such ledger"),
        (f"{TABLE}?block=x", 400, "as_of_seq"),
        (f"{TABLE}?block=2%20", 200, ""),
        ("/console/ledgers/shop/blocks?last=1,000", 400, "not the number of a block"),
        (f"{TABLE}?block=999999", 404, "There is no such block"),
    ):
        answer = node.ask("GET", path)
        assert answer.status == status
        assert answer.headers["Content-Type"].startswith("text/html")
        assert said in answer.body.decode()


def test_without_a_leader_the_cluster_is_shown_as_the_node_knows_it(tmp_path: Path) -> None:
    ports = [free_port() for _ in range(6)]
    peers = tuple(
        Peer(
            id=f"n{n}",
            zone=f"zone-{n}",
            raft_host="127.0.0.1",
            raft_port=ports[n],
            http_url=f"http://127.0.0.1:{ports[n + 3]}",
        )
        for n in range(3)
    )
    alone = ServedNode(tmp_path, {"peers": peers, "raft_port": ports[0], "http_port": ports[3]})
    alone.begin()
    try:
        answer = alone.ask("GET", "/console")
        assert answer.status == 200
        text = answer.body.decode()
        assert "<dt>Leader</dt><dd>none</dd>" in text
        assert text.count("does not answer") == 2
        assert "the node knows no leader" in text
    finally:
        alone.stop()


def test_browsers_get_pages_for_unknown_paths(node: ServedNode) -> None:
    for path, status in (("/console/ledgers/shop/blocks/abc", 400), ("/console/nothing", 404)):
        page = node.ask("GET", path, None, {"Accept": "text/html,*/*;q=0.8"})
        assert (page.status, b"<!doctype html>" in page.body.lower()) == (status, True)
        assert node.ask("GET", path).body.startswith(b"{")


@pytest.mark.parametrize("path", ["/console", "/console/ledgers/shop/blocks"])
def test_a_slash_at_the_end_of_a_path_is_removed(node: ServedNode, path: str) -> None:
    answer = node.ask("GET", f"{path}/?last=3", None, {"Accept": "text/html"})
    assert (answer.status, answer.headers["Location"]) == (303, f"{path}?last=3")


@pytest.mark.parametrize(
    ("limit", "value", "said"),
    [
        (
            "node.upkeep.open_files.CONNECTIONS_MAX",
            2 * own_api.CONSOLE_CONNECTIONS_SHARE,
            b"too many pages of the console",
        ),
        ("node.console.own_api.CONSOLE_PAGES_PER_PRINCIPAL_MAX", 2, b"2 pages already"),
    ],
)
def test_pages_beyond_the_bound_are_refused_until_others_end(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch, limit: str, value: int, said: bytes
) -> None:
    monkeypatch.setattr(limit, value)
    admit, released = Gate.admit, asyncio.Event()
    waiting: list[Call] = []

    async def admit_later(gate: Gate, call: Call) -> None:
        if call.raw_path.startswith("/v1/ledgers/") and call.request_id == "slow":
            waiting.append(call)
            await released.wait()
        await admit(gate, call)

    monkeypatch.setattr(Gate, "admit", admit_later)
    with ThreadPoolExecutor() as pool:
        slow = [pool.submit(node.ask, "GET", TABLE, None, {"X-Request-Id": "slow"}) for _ in range(2)]
        try:
            eventually(lambda: len(waiting) == 2, "the pages do not ask the API")
            refused = node.ask("GET", TABLE)
            assert node.ask("GET", "/v1/ledgers/shop").status == 200
        finally:
            node.loop.call_soon_threadsafe(released.set)
    assert refused.status == 503
    assert said in refused.body
    assert [each.result().status for each in slow] == [200, 200]
    assert node.ask("GET", TABLE).status == 200


def test_an_unfinished_import_is_shown(node: ServedNode, tmp_path: Path) -> None:
    said = b"The import of this ledger is unfinished"
    assert said not in node.ask("GET", "/console/ledgers/shop").body
    blocks = node.ask("GET", "/v1/ledgers/shop/export").body.splitlines()[1:5]
    other = ServedNode(tmp_path).start()
    try:
        assert other.ask("POST", "/v1/ledgers/shop/import", b"\n".join(blocks)).status == 200
        assert b"import unfinished" in other.ask("GET", "/console").body
        for page in ("", "/tables/cars", "/blocks", "/query", "/approvals"):
            assert said in other.ask("GET", f"/console/ledgers/shop{page}").body, page
    finally:
        other.stop()


@pytest.mark.parametrize("shape", ["long name", "long value"])
def test_a_history_does_not_multiply_its_contents(node: ServedNode, shape: str) -> None:
    path = f"ledgers/{node.ledger(shape.replace(' ', '-'))}/tables/cars/documents/k"
    for version in range(limits.CONSOLE_PAGE_REVISIONS):
        leaves = {str(number): version for number in range(300)}
        data = {"\xad" * 10_000: leaves} if shape == "long name" else {"a": "\xad" * 10_000 + str(version)}
        assert node.ask("PUT", f"/v1/{path}", json.dumps(data).encode()).status in (200, 201)
    page = node.ask("GET", f"/console/{path}")
    assert (page.status, len(page.body) < 8 << 20) == (200, True)
    assert b"The same content" not in page.body


def test_a_page_that_would_be_too_large_is_refused(node: ServedNode) -> None:
    name = node.ledger("invisible")
    data = json.dumps({str(number): "\x7f" * 200 for number in range(30)}).encode()
    for number in range(40):
        assert node.ask("PUT", f"/v1/ledgers/{name}/tables/cars/documents/{number}", data).status == 201
    form = urlencode({"statement": "SELECT * FROM cars"}).encode()
    headers = {"Origin": node.url, "Content-Type": "application/x-www-form-urlencoded"}
    page = node.ask("POST", f"/console/ledgers/{name}/query", form, headers)
    assert (page.status, b"too large" in page.body) == (422, True)


def test_parameters_that_are_nested_too_deeply_are_refused(node: ServedNode) -> None:
    form = urlencode({"statement": "SELECT VALUE ? FROM cars", "parameters": "[" * 30_000}).encode()
    headers = {"Origin": node.url, "Content-Type": "application/x-www-form-urlencoded"}
    assert b"not valid JSON" in node.ask("POST", "/console/ledgers/shop/query", form, headers).body


def test_an_unknown_approval_is_not_called_refused(node: ServedNode) -> None:
    page = node.ask("GET", f"/console/ledgers/shop/approvals/{'0' * 32}")
    assert (page.status, b"unknown" in page.body, b"refused" in page.body) == (200, True, False)
