"""The pages of a bookkeeper in a real browser: columns, links, dates, erasures and folded system rows."""

import json
import re
from urllib.parse import urlencode

import pytest
import pytest_asyncio

from tests.node.console.browser import Watched, started_browser
from tests.node.guarded import Guarded

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

API = "/v1/ledgers/books"
LEDGER = "/console/ledgers/books"
INVOICES = f"{LEDGER}/tables/invoice"
MARKUP = "<img src=x onerror=\"document.title='taken'\">"
TOTALS = ("123456789012345678.10", "-555.50")
FIELDS = [
    "no INT",
    "customer STRING REFERENCES customer",
    "total DECIMAL(20,2)",
    "due DATE",
    "sent TIMESTAMP",
    "lines ARRAY<OBJECT<lot STRING REFERENCES lot, price DECIMAL(9,2)>>",
]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()

    def write(method, path, body=None, **headers):
        answer = served.send(served.admin, method, API + path, body, **headers)
        assert answer.status < 300, answer.body
        return answer.json

    write("PUT", "")
    for table, key in (("customer", "C 1?"), ("lot", "L7")):
        write("PUT", f"/tables/{table}")
        write("PUT", f"/tables/{table}/documents/{key.replace(' ', '%20').replace('?', '%3F')}", {"v": "old"})
    write("PUT", "/tables/invoice", {"fields": FIELDS})
    write("POST", "/tables/invoice/indexes", {"name": "by_no", "fields": ["no"], "provable": True})
    first = {
        "no": 1,
        "customer": "C 1?",
        "total": "123456789012345678.10",
        "due": "2026-03-31",
        "sent": "2026-03-01T09:30:00Z",
        "lines": [{"lot": "L7", "price": "5.5"}, {"lot": "L7", "price": "-1"}],
    }
    context = {"Stele-Context": json.dumps({"reason": "issued"})}
    served.first = write("PUT", "/tables/invoice/documents/i1", first, **context)
    write("PUT", "/tables/invoice/documents/i2", {"no": 2, "total": "7"})
    write("PUT", "/tables/invoice/documents/i3", {"no": 3, "total": "-555.5", "due": None, "note": MARKUP})
    odd = {"10": [1e21, 1.5e-7, [], {"a b": None}], "9": "\x7f\n\U0001f600", "long": "\U0001f600" * 400}
    write("PUT", "/tables/invoice/documents/i4", {"lines": [], "__proto__": {}, **odd})
    served.erasure = write(
        "POST", "/erasures", {"table": "invoice", "key": "i2", "versions": "all", "reason": "asked for"}
    )
    write("PATCH", "/tables/invoice", {"fields": [*FIELDS, "note STRING"]})
    write("PUT", "/tables/lot/documents/L7", {"v": "new"})
    write("PUT", "/tables/invoice/retention", {"keep_days": 3650})
    write("POST", "/tables/invoice/holds", {"prefix": "i", "reason": "case 17"})
    served.clerk = served.token("clerk", "reader", ledger="books", table="invoice")
    yield served
    served.stop()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser(node):
    async with started_browser() as started:
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def watched(browser, node):
    context = await browser.new_context(viewport={"width": 1280, "height": 800})
    await context.add_cookies([{"name": "stele-token", "value": node.admin, "url": node.url}])
    yield Watched(await context.new_page(), node.url)
    await context.close()


async def texts(watched, selector):
    return await watched.page.locator(selector).all_inner_texts()


async def test_declared_fields_are_proved_columns(watched, node):
    await watched.open(INVOICES)
    badges = await watched.badges()
    assert [state for state, _ in badges] == ["proved"] * 4, badges
    assert await texts(watched, "[data-column]") == [
        "no",
        "customer",
        "total",
        "due",
        "sent",
        "lines",
        "note",
    ]
    assert await texts(watched, "tbody tr:first-child [data-cell]") == [
        *("1", "C 1?", "123456789012345678.10", "2026-03-31", "2026-03-01 09:30:00"),
        *('lot: "L7", price: 5.50\nlot: "L7", price: -1.00', "", ""),
    ]
    _, erased, third, fourth = await texts(watched, "tbody tr")
    assert ("i2" in erased, MARKUP in third, "1e+21" in fourth) == (True,) * 3
    assert await texts(watched, "tbody tr.erased") == [erased]
    assert (
        await watched.page.locator(f'tr.erased a[href="{LEDGER}/blocks/{node.erasure["seq"]}"]').count() == 1
    )
    totals = [await watched.page.get_by_text(each, exact=True).bounding_box() for each in TOTALS]
    assert len({round(each["x"] + each["width"]) for each in totals}) == 1
    assert watched.complaints == []


@pytest.mark.parametrize(
    ("old", "new"),
    [(">-555.50<", ">555.50<"), pytest.param(">due</span>", ">paid</span>", marks=pytest.mark.extended)],
)
async def test_an_altered_cell_or_heading_turns_the_badge_red(watched, old, new):
    async def alter(route):
        response = await route.fetch()
        await route.fulfill(response=response, body=(await response.text()).replace(old, new))

    await watched.page.route("**/invoice?prefix=i3", alter)
    await watched.open(f"{INVOICES}?prefix=i3")
    assert [state for state, _ in await watched.badges()] == ["wrong"]


async def test_a_time_shows_the_columns_and_references_of_that_time(watched, node):
    await watched.open(INVOICES)
    for typed in (node.first["at"], str(node.first["seq"])):
        await watched.page.get_by_label("As of").fill(typed)
        async with watched.page.expect_navigation():
            await watched.page.keyboard.press("Enter")
        assert f"block {node.first['seq']}." in await watched.page.inner_text(".as-of")
        assert (await texts(watched, "[data-column]"))[-1] == "lines"
        assert [state for state, _ in await watched.badges()] == ["proved"]
    for name, content in (('"L7"', "old"), ("C 1?", "old")):
        await watched.page.get_by_role("link", name=name).first.click()
        await watched.page.wait_for_load_state()
        assert content in await watched.page.inner_text("pre")
        await watched.page.go_back()


@pytest.mark.extended
async def test_a_wrong_date_is_explained_beside_the_form(watched):
    for typed, said in (
        (MARKUP, repr(MARKUP)),
        ("2999-01-01", "future"),
        ("2001-01-01", "did not exist"),
        ("1066-10-14", "did not exist"),
        ("20260331", "no such block"),
        ("0", "no table"),
    ):
        await watched.open(f"{INVOICES}?{urlencode({'as_of': typed})}")
        assert said in await watched.page.inner_text("[role=alert]")
        assert await watched.page.get_by_label("As of").input_value() == typed


@pytest.mark.extended
async def test_blocks_name_erasures_and_fold_system_rows(watched, node):
    for path in (f"{LEDGER}/blocks", f"{LEDGER}/blocks/{node.first['seq']}"):
        await watched.open(path)
        assert {state for state, _ in await watched.badges()} <= {"proved"}
        assert not re.search("_index_roots|_stele_|seal", await watched.page.inner_text("tbody"))
        await watched.page.check(".unfold input")
        assert re.search("_index_roots|_stele_", await watched.page.inner_text("tbody"))
    await watched.open(f"{LEDGER}/blocks")
    assert await texts(watched, "tr:has(.erasure) .keys span") == ["invoice/i2"]


@pytest.mark.extended
async def test_a_clerk_lands_on_ledgers_and_gets_only_links_that_open(watched, node):
    page = watched.page
    await watched.open("/console")
    assert "Leader" in await page.inner_text("main")
    await page.context.clear_cookies()
    await watched.open("/console")
    await page.get_by_label("API token").fill(node.clerk)
    async with page.expect_navigation():
        await page.keyboard.press("Enter")
    assert "Leader" not in await page.inner_text("main")
    await page.get_by_role("link", name="books").click()
    await page.wait_for_url(f"**{LEDGER}")
    (row,) = await texts(watched, "tbody tr")
    assert ("3650 days" in row, "1 hold" in row) == (True, True)
    await watched.open(INVOICES)
    assert await texts(watched, "tbody td:not(.by) a") == ["i1", "i2", "i3", "i4", "more"]
    writer = {"Cookie": f"stele-token={node.token('feed', 'writer', ledger='books')}"}
    listed = node.ask("GET", LEDGER, None, writer)
    assert (listed.status, b"3650" in listed.body, b"1 hold" in listed.body) == (200, False, False)


@pytest.mark.extended
async def test_the_pages_fit_a_phone(watched):
    await watched.page.set_viewport_size({"width": 390, "height": 800})
    for path in ("/console/ledgers", LEDGER, INVOICES, f"{LEDGER}/blocks"):
        await watched.open(path)
        assert await watched.page.evaluate("() => document.documentElement.scrollWidth") <= 390, path
        assert await watched.page.eval_on_selector(".scroll", "(box) => box.scrollWidth <= box.clientWidth")


async def test_pages_list_each_erased_document_once(node, monkeypatch):
    for rows in (1, 2, 3):
        monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", rows)
        keys, path = [], INVOICES
        while path:
            text = node.send(node.clerk, "GET", path).body.decode()
            keys += re.findall('data-key="(.*?)"', text)
            path = "".join(re.findall('rel="next" href="(.*?)"', text)).replace("&amp;", "&")
        assert keys == ["i1", "i2", "i3", "i4"]


async def test_links_follow_the_escapes_of_primary_keys(watched, node):
    api = "/v1/ledgers/plant"
    references = ["FOREIGN KEY (site, no) REFERENCES bin", "part STRING REFERENCES part"]
    for method, path, body in (
        ("PUT", "", None),
        ("PUT", "/tables/part", {"fields": ["id STRING PRIMARY KEY"]}),
        ("PUT", "/tables/bin", {"fields": ["site STRING", "no INT", "PRIMARY KEY (site, no)"]}),
        ("PUT", "/tables/stock", {"fields": ["site STRING", "no INT", *references]}),
        ("POST", "/tables/part/documents", {"id": "5%/x"}),
        ("POST", "/tables/bin/documents", {"site": "a,b", "no": 77}),
        ("PUT", "/tables/stock/documents/s", {"site": "a,b", "no": 77, "part": "5%/x"}),
    ):
        answer = node.send(node.admin, method, api + path, body)
        assert answer.status < 300, answer.body
    for name in ("a,b", "77", "5%/x"):
        await watched.open("/console/ledgers/plant/tables/stock")
        await watched.page.get_by_role("link", name=name, exact=True).click()
        await watched.page.wait_for_load_state()
        assert name in await watched.page.inner_text("pre")
