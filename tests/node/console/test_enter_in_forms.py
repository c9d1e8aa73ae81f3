"""Enter in a field does what the next button says, and writes only if that button does.

The pages come from the console's routes, and the forms and fields from the pages.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import msgspec
import pytest

from node.console.pages import HTML, SIGN_IN
from node.console.routes import ROUTES
from stele.client import ApprovalRule, BlockingClient, BlockingLedger
from stele.period.records import Beginning, Settings
from tests.node.console.browser import Watched, started_browser
from tests.node.console.test_approvals import make_passkey, person
from tests.node.console.test_whole_request import sign_in
from tests.node.guarded import Guarded

if TYPE_CHECKING:
    from playwright.async_api import Locator

pytestmark = [pytest.mark.extended, pytest.mark.timeout(300)]

LEDGER = "audit-2026-01"
KEY = "2026-01-05T10:00:00.000000Z"
FIELDS = ":is(input, select, textarea):not([type=hidden], [type=file])"
ANSWERED = "body:not([data-old]), :is(form, .approve) [role=status]:not(:empty)"

_TRY = """(field, values) => {
    for (const each of field.form.elements) if (each.name in values) each.value = values[each.name];
    document.querySelectorAll("details").forEach((each) => { each.open = true; });
    document.body.dataset.old = "";
    const follows = (each) => field.compareDocumentPosition(each) & Node.DOCUMENT_POSITION_FOLLOWING;
    const next = [...document.querySelectorAll("button")].find(follows);
    // Two buttons of a form may differ only in their labels.
    const isLikeNext = (button) =>
        ["form", "type", "name", "value", "formAction"].every((each) => button[each] === next?.[each]);
    window.intercept = (event) => {
        event.preventDefault();
        event.stopImmediatePropagation();
        window.pressed = (isLikeNext(event.submitter) ? next : event.submitter).textContent;
    };
    addEventListener("submit", window.intercept, true);
    return next?.textContent;
}"""
_TRIED = """() => { removeEventListener("submit", window.intercept, true); return window.pressed; }"""


@pytest.fixture
def node(tmp_path) -> Iterator[Guarded]:
    with Guarded(tmp_path, {"access_control": True}) as served:
        yield served


def write_series(client: BlockingClient) -> BlockingLedger:
    for name, tables in {LEDGER: ("events", "notes"), "audit-periods": ("period_records",)}.items():
        client.create_ledger(name)
        for table in tables:
            client.ledger(name).create_table(table)
    ledger = client.ledger(LEDGER)
    records = (Settings("month", keep_days=400), Beginning(LEDGER, ledger.info().id))
    for number, record in enumerate(records):
        client.ledger("audit-periods").put("period_records", str(number), msgspec.to_builtins(record))
    ledger.put("events", KEY, {"user": "u-1"})
    return ledger


def written(node: Guarded) -> int:
    """The number of blocks, without the seals that a page's proofs cause."""
    blocks = node.send(node.admin, "GET", f"/v1/ledgers/{LEDGER}/blocks?limit=1000").json["blocks"]
    return sum(each["header"]["kind"] != "seal" for each in blocks)


async def press_enter(watched: Watched, field: Locator, values: dict[str, str]) -> str | None:
    """Fill the field's form, and press Enter in the field. Returns the button that this has pressed."""
    following = await field.evaluate(_TRY, values)
    await field.press("Enter")
    pressed: str | None = await watched.page.evaluate(_TRIED)
    if pressed is None:
        assert await field.evaluate("(field) => field.localName") != "input", "the form is not filled"
        return None
    assert pressed == following
    await field.press("Enter")
    await watched.page.wait_for_selector(ANSWERED)
    await watched.page.wait_for_load_state()  # The new page's script discards the editor's draft.
    return pressed


async def test_enter_in_each_field_of_each_form(node: Guarded) -> None:
    values = {"token": node.admin, "reason": "no", "name": "ada", "statement": "INSERT INTO notes {'n': 1}"}
    pressed = set()
    async with started_browser() as browser, person(browser, node) as ada:
        await sign_in(ada, node.admin)
        with BlockingClient(node.url, token=node.admin) as client:
            ledger = write_series(client)
            # One wrong signature would be enough to erase.
            ledger.set_approval_rules("events", [ApprovalRule("erase", 1, (await make_passkey(ada, "ada"),))])
            request = ledger.request_erasure("events", KEY, reason="asked for")
        names = {"ledger": LEDGER, "table": "events", "key": KEY, "seq": 1, "tx": request.id}
        paths = [each.path.format(**names) for each in ROUTES if (each.method, each.content) == ("GET", HTML)]
        paths = [each.replace(f"/series/{LEDGER}", "/series/audit") for each in paths]
        # The page of passkeys comes last, because it makes another one.
        for path in sorted(paths, key=lambda path: path.endswith("/passkey")):
            if path.startswith(f"{SIGN_IN}/"):
                continue  # Only the provider leads there.
            if path == SIGN_IN:
                await ada.page.context.clear_cookies()
            await ada.open(path)
            assert await ada.page.locator("main > h1 ~ p > a >> text=To the start page").count() == 0, path
            for place in range(await ada.page.locator(f"form {FIELDS}").count()):
                if place and "?" not in ada.page.url:  # A search shows its own form again.
                    await ada.open(path)
                before = written(node)
                button = await press_enter(ada, ada.page.locator(f"form {FIELDS}").nth(place), values)
                assert written(node) - before == (button == "Run"), (path, place, button)
                pressed.add(button)
    assert pressed >= {"Run", "Show", "Sign in", "Refuse with a passkey", "Make a passkey"}
    outcome = node.send(node.admin, "GET", f"/v1/ledgers/{LEDGER}/transactions/{request.id}")
    assert outcome.json["status"] == "refused"
