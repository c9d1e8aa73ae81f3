"""With access control, a page shows what the API lets its reader see."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from urllib.parse import urlencode

import pytest

from tests.node.console.browser import Watched, started_browser
from tests.node.guarded import Guarded
from tests.node.served import Answer

pytestmark = pytest.mark.system

DOCUMENT = "/console/ledgers/shop/tables/cars/documents/k"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    for path in ("", "/tables/cars"):
        assert served.send(served.admin, "PUT", f"/v1/ledgers/shop{path}").status == 201
    document = "/v1/ledgers/shop/tables/cars/documents/k"
    assert served.send(served.admin, "PUT", document, {"owner": "Ada"}).status == 201
    yield served
    served.stop()


def sign_in(node: Guarded, token: str, following: str = "/console", **headers: str) -> Answer:
    body = urlencode({"token": token, "next": following}).encode()
    return node.ask("POST", "/console/sign-in", body, {"Origin": node.url, **headers})


def cookie_of(answer: Answer) -> dict[str, str]:
    return {"Cookie": answer.headers["Set-Cookie"].partition(";")[0]}


def test_without_a_token_each_page_leads_to_the_sign_in_page(node: Guarded) -> None:
    answer = node.ask("GET", DOCUMENT + "?version=0")
    assert answer.status == 303
    assert answer.headers["Location"] == "/console/sign-in?" + urlencode({"next": f"{DOCUMENT}?version=0"})
    assert b"Ada" not in node.ask("GET", answer.headers["Location"]).body
    assert node.ask("GET", f"{DOCUMENT}/proof").status == 401


def test_a_large_form_of_a_stranger_is_not_read(node: Guarded) -> None:
    headers = f"Host: x\r\nOrigin: http://x\r\nContent-Length: {2 << 20}\r\n"
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as stranger:
        stranger.sendall(f"POST /console/ledgers/shop/query HTTP/1.1\r\n{headers}\r\nstatement=".encode())
        assert stranger.recv(100).startswith(b"HTTP/1.1 303 ")


def test_the_token_is_kept_where_scripts_and_other_sites_do_not_reach_it(node: Guarded) -> None:
    answer = sign_in(node, node.token("reading", "reader", ledger="shop"), DOCUMENT)
    assert (answer.status, answer.headers["Location"]) == (303, DOCUMENT)
    attributes = answer.headers["Set-Cookie"].split("; ")[1:]
    assert sorted(attributes) == ["HttpOnly", "Path=/console", "SameSite=Strict"]
    page = node.ask("GET", DOCUMENT, headers=cookie_of(answer))
    assert b"Ada" in page.body
    assert b"reading" in page.body
    assert b"stele_" not in page.body
    # The API itself takes no cookies, so that no page can use them for it.
    assert node.ask("GET", "/v1/ledgers", headers=cookie_of(answer)).status == 401


@pytest.mark.parametrize(
    "following", ["https://elsewhere.example/", "//elsewhere.example", "/consoles", "/v1"]
)
def test_signing_in_leads_to_pages_of_the_console_only(node: Guarded, following: str) -> None:
    assert sign_in(node, node.admin, following).headers["Location"] == "/console"


@pytest.mark.parametrize("token", ["", "stele_0000000000000000_x", "ü", "a b", "a\r\nb"])
def test_a_token_that_does_not_count_is_refused(node: Guarded, token: str) -> None:
    answer = sign_in(node, token)
    assert answer.status == 401
    assert "Set-Cookie" not in answer.headers


def test_pages_of_other_sites_can_send_no_form(node: Guarded) -> None:
    signed_in = cookie_of(sign_in(node, node.admin))
    body = urlencode({"statement": "SELECT * FROM cars"}).encode()
    query = "/console/ledgers/shop/query"
    for path in (query, "/console/sign-in", "/console/sign-out"):
        for origin in ({}, {"Origin": "null"}, {"Origin": "http://elsewhere.example"}):
            assert node.ask("POST", path, body, {**signed_in, **origin}).status == 403
    assert b"Ada" in node.ask("POST", query, body, {**signed_in, "Origin": node.url}).body


def test_roles_hold_as_in_the_api(node: Guarded) -> None:
    writer = cookie_of(sign_in(node, node.token("writing", "writer", ledger="shop")))
    refused = node.ask("GET", DOCUMENT, headers=writer)
    assert refused.status == 403
    assert b"Ada" not in refused.body
    assert "lacks the permission &#39;read&#39;" in refused.body.decode()
    assert node.ask("GET", f"{DOCUMENT}/proof", headers=writer).status == 403
    # Who may not see metrics sees the cluster without them.
    assert node.ask("GET", "/console", headers=writer).status == 200


def test_signing_out_forgets_the_token(node: Guarded) -> None:
    answer = node.ask(
        "POST", "/console/sign-out", b"", {"Origin": node.url, **cookie_of(sign_in(node, node.admin))}
    )
    assert answer.status == 303
    assert "Max-Age=0" in answer.headers["Set-Cookie"]
    assert "Path=/console" in answer.headers["Set-Cookie"]


def test_every_answer_forbids_what_the_console_does_not_need(node: Guarded) -> None:
    for path in ("/console/sign-in", "/console/assets/console.js", DOCUMENT, f"{DOCUMENT}/proof"):
        policy = node.ask("GET", path).headers["Content-Security-Policy"]
        assert "default-src 'none'" in policy
        assert "unsafe" not in policy
        assert "frame-ancestors 'none'" in policy


def test_the_receipt_checker_needs_no_sign_in(node: Guarded) -> None:
    answer = node.ask("GET", "/console/assets/check-receipt.html")
    assert (answer.status, answer.headers["Content-Disposition"][:10]) == (200, "attachment")


async def test_a_browser_signs_in_once_and_comes_back_from_other_sites(node: Guarded) -> None:
    async with started_browser() as browser:
        watched = Watched(await browser.new_page(), node.url)
        await watched.open(DOCUMENT)
        await watched.page.keyboard.type(node.token("browsing", "reader"))
        await watched.page.keyboard.press("Enter")
        await watched.page.wait_for_selector("pre")
        assert [state for state, _ in await watched.badges()] == ["proved"] * 2
        # A link of another site comes without the cookie.
        elsewhere = node.url.replace("127.0.0.1", "localhost")
        await watched.page.goto(f"{elsewhere}/console/sign-in")
        await watched.page.evaluate("(address) => { location.href = address }", node.url + DOCUMENT)
        await watched.page.wait_for_selector("pre")
        await watched.page.click("text=Sign out")
        await watched.page.wait_for_selector("#token")
        await watched.open(DOCUMENT)
        assert await watched.page.query_selector("#token") is not None
        assert watched.complaints == []
