"""A bookkeeper filters, sorts, totals and downloads a table in a real browser, with the keyboard alone."""

import csv
import io

import pytest
import pytest_asyncio

from tests.node.console.browser import Watched, started_browser
from tests.node.served import ServedNode

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

LEDGER = "/console/ledgers/books"
PAYMENTS = {
    "p1": {"paid_at": "2026-03-30T08:00:00Z", "amount": "999.00", "note": "void", "tags": ["rent", "q1"]},
    "p2": {"paid_at": "2026-03-31T17:30:00Z", "amount": "1000.50"},
    "p3": {"paid_at": "2026-04-01T00:00:00Z", "amount": "20000.00", "tags": ["q2"]},
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        served.ledger("books")
        path = "/v1/ledgers/books/tables/payments"
        assert served.ask("PUT", path, {"fields": ["paid_at TIMESTAMP"]}).status == 201
        for key, data in PAYMENTS.items():
            assert served.ask("PUT", f"{path}/documents/{key}", data).status == 201
        yield served


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def watched(node):
    async with started_browser() as browser:
        yield Watched(await browser.new_page(viewport={"width": 390, "height": 800}), node.url)


async def apply(watched, field, comparison, value, sort=""):
    """Fill in the form by tabbing through it, and press Enter. Return the keys and the total."""
    page = watched.page
    await watched.open(f"{LEDGER}/tables/payments")
    await page.get_by_text("Filter, sort and total").press("Enter")
    for text in (field, comparison, value, sort, "", "amount"):
        await page.keyboard.press("Tab")
        await page.keyboard.type(text)
    async with page.expect_navigation():
        await page.keyboard.press("Enter")
    return await page.locator("td.key").all_inner_texts(), await page.locator(
        ".total strong"
    ).all_inner_texts()


@pytest.mark.parametrize(
    ("form", "keys", "total", "read_as"),
    [
        (("paid_at", "at most", "2026-03-31"), ["p1", "p2"], "1999.5", "end of 31 March 2026, UTC"),
        pytest.param(
            ("paid_at", "", "2026-03-31"), ["p2"], "1000.5", "31 March 2026, UTC", marks=pytest.mark.extended
        ),
        pytest.param(("note", "is not", "void"), ["p2", "p3"], "21000.5", "void", marks=pytest.mark.extended),
        pytest.param(
            ("amount", "at least", "1000,50 "), ["p2", "p3"], "21000.5", "1000.50", marks=pytest.mark.extended
        ),
        pytest.param(
            ("tags", "contains", "Q", "amount"), ["p1", "p3"], "20999", "amount", marks=pytest.mark.extended
        ),
    ],
)
async def test_rows_total_and_download_follow_the_filter(watched, form, keys, total, read_as):
    assert await apply(watched, *form) == (keys, [total])
    page = watched.page
    assert read_as in await page.inner_text("[data-meaning]")
    assert await page.evaluate("document.documentElement.scrollWidth") <= 390
    async with page.expect_download() as started:
        await page.get_by_role("link", name="Download CSV").press("Enter")
    content = (await (await started.value).path()).read_text("utf-8-sig")
    assert [row["_key"] for row in csv.DictReader(io.StringIO(content))] == keys


@pytest.mark.parametrize(
    ("form", "named"),
    [
        (("Note", "", "void"), "note"),
        pytest.param(("", "", "", "amout"), "amount", marks=pytest.mark.extended),
        pytest.param(("", "", "void"), "void", marks=pytest.mark.extended),
        pytest.param(("amount", "at least", "1,000"), "1000", marks=pytest.mark.extended),
    ],
)
async def test_a_doubtful_form_gets_a_message_and_no_total(watched, form, named):
    assert await apply(watched, *form) == ([], [])
    assert named in await watched.page.inner_text("[role=alert]")
    assert await watched.page.get_by_label("Value").input_value() == form[2]


async def test_a_result_has_all_its_columns_also_when_it_is_cosigned(watched):
    page, names = watched.page, [f"c{each}" for each in range(35)]
    await watched.open(f"{LEDGER}/query")
    await page.fill(
        "#statement",
        f"SELECT {', '.join(f'amount AS {each}' for each in names)}, fee FROM payments",  # noqa: S608
    )
    async with page.expect_navigation():
        await page.get_by_role("button", name="Run").press("Enter")
    assert await page.locator("#result th").all_text_contents() == [*names, "fee"]
    await page.get_by_role("button", name="Verify as cosigned").press("Enter")
    await page.wait_for_selector('#cosigned .badge[data-state="proved"]')
    assert await page.locator("#result th").all_text_contents() == [*names, "fee"]
