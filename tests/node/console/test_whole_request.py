"""A request for approval is shown whole, within what its reader may read, and a list says what it omits."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest
import pytest_asyncio
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.cli.main import run
from stele.client import ApprovalRule, BlockingClient, BlockingLedger
from stele.format.note import SigningKey
from tests.node.console.browser import Watched, started_browser
from tests.node.console.test_approvals import make_passkey, person
from tests.node.guarded import Guarded

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

BEN = SigningKey("ben", Ed25519PrivateKey.generate())
EVE = SigningKey("eve", Ed25519PrivateKey.generate())
APPROVALS = "/console/ledgers/clinic/approvals"
_numbers = itertools.count()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    with Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}) as served:
        assert served.send(served.admin, "PUT", "/v1/ledgers/clinic").status == 201
        yield served


@pytest.fixture(scope="module")
def clinic(node: Guarded) -> Iterator[BlockingLedger]:
    with BlockingClient(node.url, token=node.admin) as client:
        yield client.ledger("clinic")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def ada(node: Guarded) -> AsyncIterator[Watched]:
    async with started_browser() as browser, person(browser, node) as watched:
        yield watched


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def passkey(node: Guarded, ada: Watched) -> str:
    await sign_in(ada, node.admin)
    return await make_passkey(ada, "ada")


@pytest.fixture
def table(clinic: BlockingLedger, passkey: str) -> str:
    """A table whose every change needs two signatures. Versions 1 and 2 of "p-17" have a file each."""
    name = f"patients{next(_numbers)}"
    clinic.create_table(name)
    clinic.put(name, "p-17", {"name": "Zoe"})
    for file in ("x-ray.png", "letter.pdf"):
        clinic.attach(name, "p-17", b"bytes", name=file)
    keys = (passkey, BEN.verifier_key(), EVE.verifier_key())
    clinic.set_approval_rules(name, [ApprovalRule(each, 2, keys) for each in ("put", "delete", "erase")])
    return name


async def sign_in(watched: Watched, token: str) -> None:
    await watched.page.context.clear_cookies()
    await watched.open("/console/sign-in")
    await watched.page.fill("#token", token)
    async with watched.page.expect_navigation():
        await watched.page.keyboard.press("Enter")


async def text_of(watched: Watched, request: str = "") -> str:
    await watched.open(f"{APPROVALS}/{request}".rstrip("/"))
    assert await watched.page.evaluate("document.documentElement.scrollWidth") <= 390
    return await watched.page.inner_text("main")


async def press(watched: Watched, label: str) -> None:
    """Reach a control with Tab alone, and press Enter."""
    for _ in range(60):
        await watched.page.keyboard.press("Tab")
        if await watched.page.evaluate("document.activeElement.textContent") == label:
            await watched.page.keyboard.press("Enter")
            return
    pytest.fail(f"the keyboard does not reach {label}")


async def sign_last(watched: Watched) -> str:
    await press(watched, "Approve with a passkey")
    await watched.page.wait_for_selector("#approval", state="detached")
    return await watched.page.inner_text("main")


def ask(node: Guarded, token: str, **wanted: Any) -> str:
    made = node.send(token, "POST", "/v1/ledgers/clinic/approvals", {"wanted": wanted})
    assert made.status == 201, made.body
    return str(made.json["id"])


async def test_an_erasure_names_its_files_until_they_are_erased(
    node: Guarded, clinic: BlockingLedger, ada: Watched, table: str
) -> None:
    request = clinic.request_erasure(table, "p-17", [0, 1], reason="case 9")
    clinic.approve(request, BEN)
    await sign_in(ada, node.token("of-one-table", "reader", ledger="clinic", table=table))
    before = await text_of(ada, request.id)
    assert ("x-ray.png" in before, "letter.pdf" in before) == (True, False)
    assert await ada.page.locator("#obstacle").count() == 0
    after = await sign_last(ada)
    assert all(each in after for each in ("p-17", table, "case 9", "0–1"))
    assert [each.split()[0] for each in await ada.page.locator(".signed").all_inner_texts()] == ["ben", "ada"]
    assert "x-ray.png" not in after
    assert "Zoe" not in after


@pytest.mark.parametrize("keeper", ["prefix", pytest.param("retention", marks=pytest.mark.extended)])
async def test_what_blocks_an_erasure_is_named_before_and_after(
    node: Guarded, clinic: BlockingLedger, ada: Watched, table: str, keeper: str
) -> None:
    request = clinic.request_erasure(table, "p-17", reason="case 9")
    clinic.approve(request, BEN)
    clinic.place_hold(table, reason="unrelated", prefix="q", future=True)
    assert clinic.approval(request.id).obstacle is None
    if keeper == "retention":
        clinic.set_retention(table, keep_days=30)
    else:
        clinic.place_hold(table, reason="lawsuit", prefix="p-")
    cause = "until" if keeper == "retention" else "lawsuit"
    await sign_in(ada, node.admin)
    assert "unrelated" not in await text_of(ada, request.id)
    assert cause in await ada.page.inner_text("#obstacle")
    after = await sign_last(ada)
    assert cause in after
    assert "p-17" in after
    await sign_in(ada, node.token(f"writer-{keeper}", "writer"))
    assert "p-17" not in await text_of(ada, request.id)


@pytest.mark.parametrize(
    "change",
    [
        pytest.param("hold", marks=pytest.mark.extended),
        pytest.param("retention", marks=pytest.mark.extended),
        "write",
    ],
)
async def test_a_change_under_an_open_page_is_shown_before_signing(
    node: Guarded, clinic: BlockingLedger, ada: Watched, table: str, change: str
) -> None:
    request = clinic.request_erasure(table, "p-17", [2], reason="case 9")
    await sign_in(ada, node.admin)
    await text_of(ada, request.id)
    assert await ada.page.inner_text("[data-shown=versions]") == "2"
    if change == "hold":
        clinic.place_hold(table, reason="lawsuit", prefix="p-")
    elif change == "retention":
        clinic.set_retention(table, keep_days=30)
    else:
        put = clinic.request_put(table, "p-17", {})
        for key in (BEN, EVE):
            clinic.approve(put, key)
    await press(ada, "Approve with a passkey")
    await ada.page.wait_for_selector(".approve [role=status]:has-text('Not signed')")
    shown = {"hold": "lawsuit", "retention": "30 days", "write": "present version, 3"}[change]
    assert shown in await ada.page.inner_text("#approval")
    assert not clinic.approval(request.id).signers
    clinic.approve(request, BEN)  # Another signature does not change what is approved.
    assert ("Approved" in await sign_last(ada)) == (change == "write")


@pytest.mark.extended
async def test_an_admin_is_not_told_that_a_role_is_missing(
    node: Guarded, clinic: BlockingLedger, ada: Watched
) -> None:
    clinic.create_table("unsigned")
    tx = node.send(node.admin, "PUT", "/v1/ledgers/clinic/tables/unsigned/documents/k", {}).json["tx"]
    await sign_in(ada, node.admin)
    await text_of(ada, tx)
    assert await ada.page.locator("#hidden").count() == 0


@pytest.mark.parametrize(
    "op",
    [
        "put",
        pytest.param("delete", marks=pytest.mark.extended),
        pytest.param("rules", marks=pytest.mark.extended),
    ],
)
async def test_a_committed_request_names_its_change_and_signers(
    node: Guarded, clinic: BlockingLedger, ada: Watched, table: str, op: str
) -> None:
    wanted, expected = {
        "put": ({"key": "p-17", "data": {"name": "Yara"}}, ("p-17", "Yara")),
        "delete": ({"key": "p-17"}, ("p-17",)),
        "rules": (
            {"rules": [{"operation": "put", "required": 1, "approvers": [EVE.verifier_key()]}]},
            ("eve",),
        ),
    }[op]
    request, rival = (ask(node, node.admin, op=op, table=table, **wanted) for _ in range(2))
    clinic.approve(clinic.approval(request), BEN)
    await sign_in(ada, node.admin)
    await text_of(ada, request)
    after = await sign_last(ada)
    assert all(each in after for each in (table, "ada", "ben", *expected))
    await text_of(ada, rival)
    assert await ada.page.locator("#obstacle").count() == 1
    if op != "rules":  # The new rules do not name Ada.
        assert "changed or erased first" in await sign_last(ada)
    await sign_in(ada, node.token(f"auditor-{op}", "auditor"))
    audited = await text_of(ada, request)
    assert ("ben" in audited, "Yara" in audited) == (True, False)
    await sign_in(ada, node.token(f"writer-{op}", "writer"))
    assert "ben" not in await text_of(ada, request)
    assert await ada.page.locator("#hidden").count() == 1


async def test_an_erased_write_is_not_shown_again(
    node: Guarded, clinic: BlockingLedger, ada: Watched, table: str
) -> None:
    put = clinic.request_put(table, "p-18", {"name": "Yara"})
    for key in (BEN, EVE):
        clinic.approve(put, key)
    erasure = clinic.request_erasure(table, "p-18", reason="case 9")
    for key in (BEN, EVE):
        clinic.approve(erasure, key)
    await sign_in(ada, node.admin)
    shown = await text_of(ada, put.id)
    assert ("p-18" in shown, "Yara" in shown) == (True, False)


@pytest.mark.extended
async def test_a_refusal_names_its_reason(
    node: Guarded, clinic: BlockingLedger, ada: Watched, table: str
) -> None:
    await sign_in(ada, node.admin)
    await text_of(ada, clinic.request_delete(table, "p-17").id)
    await press(ada, "Refuse")
    await ada.page.keyboard.press("Tab")
    await ada.page.keyboard.type("<b>still</b> needed\n")
    assert "ada refused: <b>still</b> needed" in await ada.page.inner_text("#why")


async def test_a_list_says_that_it_omits_requests(
    node: Guarded,
    ada: Watched,
    table: str,
    capfd: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    tokens = {role: node.token(role, role) for role in ("eraser", "writer", "auditor", "reader")}
    erasure = ask(node, tokens["eraser"], op="erase", table=table, key="p-17", reason="case 9")
    put = ask(node, tokens["writer"], op="put", table=table, key="p-18", data={"name": "Yara"})
    monkeypatch.setenv("STELE_ENDPOINTS", node.url)
    for role, seen in {"eraser": [erasure], "writer": [put], "auditor": [], "reader": [erasure, put]}.items():
        is_partial = role != "reader"
        await sign_in(ada, tokens[role])
        assert "Nothing waits" not in await text_of(ada)
        assert await ada.page.locator("#hidden").count() == is_partial
        html = await ada.page.content()
        monkeypatch.setenv("STELE_TOKEN", tokens[role])
        assert await asyncio.to_thread(run, ["approval", "list", "clinic", "-o", "json"]) == 0
        printed = capfd.readouterr()
        assert ("omits" in printed.err) == is_partial
        for listed in (html, printed.out):
            assert [each for each in (erasure, put) if each in listed] == seen
        for request in seen if is_partial else ():
            shown = await text_of(ada, request)
            assert await ada.page.locator("#approval #hidden").count() == 1
            assert not any(each in shown + printed.out for each in ('"Zoe"', "Yara", "x-ray"))
