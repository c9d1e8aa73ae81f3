"""Cosigned results on the query page, in a real browser."""

import json

import pytest
import pytest_asyncio

from stele.client import Client
from stele.verify import TrustPolicy, verify_answer
from tests.node.console.browser import Watched, started_browser
from tests.node.served import ServedNode

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

STATEMENT = "SELECT item, total\nFROM invoice WHERE total < ? ORDER BY total"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        served.ledger("books")
        execute(served, "CREATE TABLE invoice (item STRING, total DECIMAL(18, 2))")
        execute(served, "INSERT INTO invoice VALUE {'item': '<b>', 'total': 1200}")
        yield served


def execute(node, statement):
    answer = node.ask("POST", "/v1/ledgers/books/query", {"statement": statement})
    assert answer.status == 200, answer.body


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def watched(node):
    async with started_browser() as browser:
        yield Watched(await browser.new_page(viewport={"width": 390, "height": 800}), node.url)


async def run(watched, as_of=""):
    await watched.open("/console/ledgers/books/query")
    for field, text in (("statement", STATEMENT), ("parameters", "99999999999999.99"), ("as-of", as_of)):
        await watched.page.fill(f"#{field}", text)
    async with watched.page.expect_navigation():
        await watched.page.click("text=Run")
    await watched.badges()  # A badge that is decided during a click would move the buttons.


async def amounts(page):
    return await page.locator("#result td.number").all_text_contents()


async def test_a_result_is_downloaded_as_a_receipt_also_of_the_past(watched, node):
    page, then = watched.page, node.size("books") - 1
    execute(node, "INSERT INTO invoice VALUE {'item': '12.50', 'total': 7.5}")
    for as_of, totals in (("", ["7.50", "1200.00"]), (str(then), ["1200.00"])):
        await run(watched, as_of)
        assert await amounts(page) == totals
        _, text = await watched.download("text=Download receipt")
        policy = await page.evaluate("JSON.parse(localStorage['stele.policy']).text")
        receipt = verify_answer(text, TrustPolicy.parse(policy)).receipt
        assert [row["total"] for row in receipt.rows] == totals == await amounts(page)
        assert await page.inner_text("#cosigned summary") == "Cosigned by 1 of 1 replica"
        assert await page.get_attribute("#cosigned .badge", "open") is None
        assert await page.evaluate("document.documentElement.scrollWidth") <= 390
    assert (receipt.read_seq, receipt.parameters) == (then, ["99999999999999.99"])
    assert watched.complaints == []


@pytest.mark.extended
async def test_the_downloaded_checker_verifies_receipts_of_both_kinds(watched, node, tmp_path):
    page = watched.page
    await run(watched)
    _, cosigned = await watched.download("text=Download receipt")
    policy = await page.evaluate("JSON.parse(localStorage['stele.policy']).text")
    execute(node, "CREATE PROVABLE INDEX ON invoice (total)")
    async with Client(node.url, trust=TrustPolicy.parse(policy)) as client:
        complete = await client.ledger("books").query_receipt(STATEMENT, 5000)
    name, checker = await watched.download("text=Receipt checker")
    (tmp_path / name).write_bytes(checker)
    await page.goto((tmp_path / name).as_uri())
    await page.fill("#policy", policy)
    for receipt, claim in ((cosigned, "cosigned by 1 of 1"), (complete, "proved complete")):
        await page.fill("#receipt", receipt.decode())
        await page.wait_for_selector(f"[data-state=proved] >> text={claim}")
        assert "1200.00" in await amounts(page)


async def test_only_cosigned_rows_are_called_cosigned(watched, node):
    async def alter(route):
        receipt = await (await route.fetch()).json()
        receipt["rows"][0]["total"] = "1.00"
        await route.fulfill(body=json.dumps(receipt))

    page = watched.page
    await run(watched)
    await page.route("**/cosigned?*", alter, times=1)
    await page.click("text=Verify as cosigned")
    await page.wait_for_selector("#cosigned [data-state=wrong]")
    assert "1.00" not in await amounts(page)

    execute(node, "INSERT INTO invoice VALUE {'item': 'late', 'total': 2}")
    await page.click("text=Verify as cosigned")
    await page.wait_for_selector("#cosigned [data-state=proved][open]")
    assert (await amounts(page))[0] == "2.00"
