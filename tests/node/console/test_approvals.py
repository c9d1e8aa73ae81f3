"""Approving in a real browser, with passkeys in its virtual authenticator."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import pytest
import pytest_asyncio
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.format.note import SigningKey
from stele.format.signed_write import PASSKEY, SignerKey
from tests.node.console.browser import Watched, started_browser
from tests.node.served import ServedNode

if TYPE_CHECKING:
    from playwright.async_api import Browser, Route

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

SITE = "localhost"
"""Browsers keep passkeys for names, not for addresses."""

APPROVALS = "/console/ledgers/deeds/approvals"
ODD_KEY = ' odd <b>"ü '


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser() -> AsyncIterator[Browser]:
    async with started_browser() as started:
        yield started


@asynccontextmanager
async def person(browser: Browser, node: ServedNode) -> AsyncIterator[Watched]:
    """A browser of somebody's own, on a phone that keeps passkeys and always finds its user present."""
    context = await browser.new_context(viewport={"width": 390, "height": 800})
    page = await context.new_page()
    devtools = await context.new_cdp_session(page)
    await devtools.send("WebAuthn.enable")
    options = {
        "protocol": "ctap2",
        "transport": "internal",
        "hasResidentKey": True,
        "hasUserVerification": True,
        "isUserVerified": True,
    }
    await devtools.send("WebAuthn.addVirtualAuthenticator", {"options": options})
    yield Watched(page, node.url.replace("127.0.0.1", SITE))
    await context.close()


async def make_passkey(watched: Watched, name: str) -> str:
    """Its verifier key, as the page shows it."""
    await watched.open("/console/passkey")
    await watched.page.fill("#name", name)
    await watched.page.click("text=Make a passkey")
    await watched.page.wait_for_selector("text=The passkey is ready.")
    return await watched.page.input_value("#key")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def approvers(browser: Browser, node: ServedNode) -> AsyncIterator[tuple[Watched, Watched]]:
    """Ada and Ben, who both have to approve every write to a table."""
    async with person(browser, node) as ada, person(browser, node) as ben:
        keys = [await make_passkey(ada, "ada@example.com"), await make_passkey(ben, "ben@example.com")]
        node.ledger("deeds", "parcels")
        path = "/v1/ledgers/deeds/tables/parcels"
        document = {"area_m2": 840, "owner": "Eve"}
        assert node.ask("POST", "/v1/ledgers/deeds/transactions", transaction(document)).status < 300
        rules = [{"operation": each, "required": 2, "approvers": keys} for each in ("put", "erase")]
        assert node.ask("PUT", f"{path}/approval-rules", {"rules": rules}).status < 300
        yield ada, ben


def transaction(document: dict[str, Any]) -> dict[str, Any]:
    return {"operations": [{"op": "put", "table": "parcels", "key": ODD_KEY, "data": document}]}


def request(node: ServedNode, **wanted: Any) -> str:
    """Ask for an approval; the path of its page."""
    made = node.ask("POST", "/v1/ledgers/deeds/approvals", {"wanted": {"table": "parcels", **wanted}})
    assert made.status == 201, made.body
    return f"{APPROVALS}/{made.json['id']}"


@pytest.mark.extended
async def test_a_passkey_becomes_a_verifier_key(browser: Browser, node: ServedNode) -> None:
    async with person(browser, node) as watched:
        key = SignerKey.parse(await make_passkey(watched, "ada@example.com"))
        assert (key.name, key.type) == ("ada@example.com", PASSKEY)
        assert key.public_key.startswith(hashlib.sha256(SITE.encode()).digest())
        # It also recommends RS256, for old devices of Windows.
        assert [each for each in watched.complaints if "pubKeyCredParams" not in each] == []


async def test_two_people_approve_a_write(node: ServedNode, approvers: tuple[Watched, Watched]) -> None:
    document = {"area_m2": 840, "owner": "<i>Zoë</i>", "price": 1.5e6}
    path = request(node, op="put", key=ODD_KEY, data=document)
    ada, ben = approvers
    ada.complaints.clear()
    await ada.open(APPROVALS)
    await ada.page.click(f"a[href='{path}']")
    assert await ada.page.locator("ins").all_text_contents() == ['"<i>Zoë</i>"', "1500000"]
    assert await ada.page.evaluate("() => document.documentElement.scrollWidth") <= 390
    await ada.page.click("text=Approve with a passkey")
    await ada.page.wait_for_selector(".signed >> text=ada@example.com")
    await ben.open(path)
    await ben.page.click("text=Approve with a passkey")
    await ben.page.wait_for_selector("h1 >> text=Approved")
    for page in ("", "?version=1"):
        await ada.open(f"/console/ledgers/deeds/tables/parcels/documents/%20odd%20%3Cb%3E%22%C3%BC%20{page}")
        found = await ada.badges()
        assert [state for state, _ in found] == ["proved"] * 2, found
        assert "signed by ada@example.com+" in found[0][1]
    written = node.ask("GET", "/v1/ledgers/deeds/tables/parcels/documents/%20odd%20%3Cb%3E%22%C3%BC%20").json
    assert written["data"] == document
    assert [each.split("+")[0] for each in written["signers"]] == ["ada@example.com", "ben@example.com"]
    await ada.open(f"/console/ledgers/deeds/blocks/{written['seq']}")
    assert [state for state, _ in await ada.badges()] == ["proved"]
    assert ada.complaints == []


async def test_what_the_page_does_not_show_is_not_signed(
    node: ServedNode, approvers: tuple[Watched, Watched]
) -> None:
    path = request(node, op="put", key="k", data={"owner": "Mallory"})
    ada, _ = approvers

    async def answer(route: Route) -> None:
        response = await route.fetch()
        await route.fulfill(response=response, body=(await response.text()).replace("Mallory", "Ada"))

    await ada.page.route(f"**{path}", answer)
    await ada.open(path)
    await ada.page.click("text=Approve with a passkey")
    await ada.page.wait_for_selector("text=Not signed: the node asks to sign something else")
    await ada.page.unroute(f"**{path}")
    assert node.ask("GET", path.replace("/console", "/v1")).json["signers"] == []


async def test_a_document_in_the_salt_is_not_signed(
    node: ServedNode, approvers: tuple[Watched, Watched]
) -> None:
    """The commitment is the hash of salt and document, so it stays the same."""
    path = request(node, op="put", key="k", data={"owner": "Mallory"})
    ada, _ = approvers
    await ada.open(path)
    await ada.page.evaluate(
        """(hidden) => {
            document.querySelector("[data-salt]").dataset.salt += hidden;
            document.querySelector("[data-salt] [data-content]").remove();
        }""",
        b'{"owner":"Mallory"}'.hex(),
    )
    await ada.page.click("text=Approve with a passkey")
    await ada.page.wait_for_selector("text=Not signed")
    assert node.ask("GET", path.replace("/console", "/v1")).json["signers"] == []


async def test_an_approver_sees_each_character_that_is_signed(
    node: ServedNode, approvers: tuple[Watched, Watched]
) -> None:
    key, document = (
        "\u202e711-6202\u202c",
        {"iban": "CH93\u200b00", "sum": "\u202e00021\xa0CHF", "👨\u200d👧": "  "},
    )
    path = request(node, op="put", key=key, data=document)
    for each, said in zip(approvers, (".signed", "h1 >> text=Approved"), strict=True):
        await each.open(path)
        codes = await each.page.locator("#approval pre .character").evaluate_all(
            "(found) => found.map((each) => getComputedStyle(each, '::before').content)"
        )
        assert codes == [rf'"\\{code}"' for code in ("u200b", "u202e", "u00a0", "u200d")]
        assert await each.page.locator("h1 .character").count() == 2
        assert await each.page.title() == r"Write \u202e711-6202\u202c in parcels · Stele"
        await each.page.click("text=Approve with a passkey")
        await each.page.wait_for_selector(said)
    ada, _ = approvers
    await ada.open(f"/console/ledgers/deeds/tables/parcels/documents/{quote(key)}")
    assert [state for state, _ in await ada.badges()] == ["proved"] * 2
    assert await ada.page.locator("pre .character").count() == 2, "nothing is signed here"


async def test_letters_written_to_the_left_move_no_other_values(
    node: ServedNode, approvers: tuple[Watched, Watched]
) -> None:
    """The numbers in "100 200" change places next to Hebrew letters, unless those are isolated."""
    document = {"א": "100 200", "b": ["א", "100", "200"], "c": "א 100 200"}
    path = request(node, op="put", key=ODD_KEY, data=document)
    ada, _ = approvers
    await ada.open(path)
    places = await ada.page.evaluate(
        """() => [...document.querySelectorAll("#approval pre, #approval ins")].flatMap((place) => {
            const texts = document.createTreeWalker(place, NodeFilter.SHOW_TEXT);
            const found = { 100: [], 200: [] };
            while (texts.nextNode()) {
                for (const { 0: number, index } of texts.currentNode.data.matchAll(/100|200/g)) {
                    const range = document.createRange();
                    range.setStart(texts.currentNode, index);
                    range.setEnd(texts.currentNode, index + 1); // The number may wrap.
                    const { x, y } = range.getBoundingClientRect();
                    found[number].push(x + 10000 * y);
                }
            }
            return found[100].map((each, index) => each < found[200][index]);
        })"""
    )
    assert places == [True] * 6
    await ada.page.click("text=Approve with a passkey")
    await ada.page.wait_for_selector(".signed >> text=ada@example.com")


async def test_nothing_that_is_signed_is_out_of_sight(
    node: ServedNode, approvers: tuple[Watched, Watched]
) -> None:
    document = {"price": f"100{' ' * 400}000", "parcels": list(range(100)), "x" * 300: 1}
    path = request(node, op="put", key=ODD_KEY, data=document)
    ada, _ = approvers
    await ada.open(path)
    hidden = await ada.page.locator("#approval pre, #approval .scroll").evaluate_all(
        """(found) => found.map((each) => [
            each.scrollWidth - each.clientWidth, each.scrollHeight - each.clientHeight
        ])"""
    )
    assert hidden == [[0, 0], [0, 0]]


@pytest.mark.extended
async def test_an_approver_refuses(node: ServedNode, approvers: tuple[Watched, Watched]) -> None:
    path = request(node, op="erase", key=ODD_KEY, versions=[0], reason="asked for")
    ada, _ = approvers
    await ada.open(path)
    await ada.page.click("summary >> text=Refuse")
    await ada.page.fill("[name=reason]", "still needed")
    await ada.page.click("text=Refuse with a passkey")
    await ada.page.wait_for_selector("h1 >> text=Not carried out")


async def test_enter_in_the_reason_refuses(node: ServedNode, approvers: tuple[Watched, Watched]) -> None:
    path = request(node, op="erase", key=ODD_KEY, versions=[0], reason="asked again")
    ada, ben = approvers
    await ada.open(path)
    await ada.page.click("text=Approve with a passkey")
    await ada.page.wait_for_selector(".signed")
    await ben.open(path)
    await ben.page.click("summary >> text=Refuse")
    await ben.page.fill("[name=reason]", "still needed")
    await ben.page.press("[name=reason]", "Enter")
    await ben.page.wait_for_selector("#approval", state="detached")
    kept = node.ask("GET", f"/v1/ledgers/deeds/tables/parcels/documents/{quote(ODD_KEY)}?version=0")
    assert kept.json["data"]["owner"] == "Eve"
    assert "Not carried out" in await ben.page.inner_text("h1")


@pytest.mark.extended
async def test_erasures_and_new_rules_are_approved(
    node: ServedNode, approvers: tuple[Watched, Watched]
) -> None:
    rules = node.ask("GET", "/v1/ledgers/deeds/tables/parcels/approval-rules").json["rules"]
    table = "/v1/ledgers/deeds/tables/plots"  # The other tests need their document and rules.
    for path, body in (
        ("", None),
        (f"/documents/{quote(ODD_KEY)}", {}),
        ("/approval-rules", {"rules": rules}),
    ):
        assert node.ask("PUT", table + path, body).status < 300
    for path in (
        request(node, table="plots", op="erase", key=ODD_KEY, versions=[0], reason="asked for"),
        request(node, table="plots", op="rules", rules=[{**each, "required": 1} for each in rules]),
    ):
        for each, said in zip(approvers, (".signed", "h1 >> text=Approved"), strict=True):
            await each.open(path)
            await each.page.click("text=Approve with a passkey")
            await each.page.wait_for_selector(said)


async def test_a_request_shows_what_it_ends(node: ServedNode, approvers: tuple[Watched, Watched]) -> None:
    ada, _ = approvers
    rules = node.ask("GET", "/v1/ledgers/deeds/tables/parcels/approval-rules").json["rules"]
    await ada.open(request(node, op="rules", rules=[each for each in rules if each["operation"] == "put"]))
    assert await ada.page.locator(".changes th >> text=erase").count() == 1
    assert await ada.page.locator("ins").count() == 0
    await ada.open(request(node, op="erase", key=ODD_KEY, reason="asked for"))
    assert "area_m2" in await ada.page.locator("pre").inner_text()


async def test_others_cannot_approve(
    browser: Browser, node: ServedNode, approvers: tuple[Watched, Watched]
) -> None:
    path = request(node, op="put", key="k", data={})
    async with person(browser, node) as eve:
        await make_passkey(eve, "ada@example.com")
        await eve.open(path)
        await eve.page.click("text=Approve with a passkey")
        await eve.page.wait_for_selector("text=This passkey is not among the approvers.")


async def test_a_change_that_cannot_be_listed_is_said(node: ServedNode) -> None:
    ledger = f"ledgers/{node.ledger('large', 'parcels')}"
    table = f"/v1/{ledger}/tables/parcels"
    assert node.ask("PUT", f"{table}/documents/a", {"text": "x" * 100_000}).status == 201
    key = SigningKey("ada", Ed25519PrivateKey.generate()).verifier_key()
    rules = [{"operation": "put", "required": 1, "approvers": [key]}]
    assert node.ask("PUT", f"{table}/approval-rules", {"rules": rules}).status < 300
    wanted = {"op": "put", "table": "parcels", "key": "a", "data": {}}
    made = node.ask("POST", f"/v1/{ledger}/approvals", {"wanted": wanted})
    assert b"too large to compare" in node.ask("GET", f"/console/{ledger}/approvals/{made.json['id']}").body
