"""A badge is true now: an ordinary change is Changed, a lie is Wrong, and a hidden tab asks nothing."""

import json
from itertools import count

import pytest
import pytest_asyncio

from tests.node.console.browser import Watched, started_browser
from tests.node.served import ServedNode

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

CONTENT = "[data-proved]"
INTERVAL = "10:00"
_NAMES = (f"t{number}" for number in count())


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        served.ledger("shop")
        yield served


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def tab(node):
    async with started_browser() as browser:
        page = await browser.new_page()
        await page.clock.install()
        yield page


@pytest_asyncio.fixture(loop_scope="module")
async def watched(tab, node):
    yield Watched(tab, node.url)
    await tab.unroute_all(behavior="ignoreErrors")


class Table:
    """A new table with the document `k`, and what may happen to it."""

    def __init__(self, node):
        self.node, self.name = node, next(_NAMES)
        self.path = f"/console/ledgers/shop/tables/{self.name}"
        self.document = f"{self.path}/documents/k"
        self._ask("PUT", f"tables/{self.name}", {"fields": ["n INT"]})
        self.first = self.write(n=1)

    def _ask(self, method, path, body=None, headers=None):
        answer = self.node.ask(method, f"/v1/ledgers/shop/{path}", body, headers or {})
        assert answer.status < 300, answer.body
        return answer.json

    def write(self, key="k", n=2, headers=None):
        return self._ask("PUT", f"tables/{self.name}/documents/{key}", {"n": n, "who": "Ada"}, headers)

    def delete(self, key="k"):
        self._ask("DELETE", f"tables/{self.name}/documents/{key}")

    def erase(self, key="k", table=None):
        erasure = {"table": table or self.name, "key": key, "versions": "all", "reason": "asked for"}
        self._ask("POST", "erasures", erasure)

    def drop(self):
        self._ask("DELETE", f"tables/{self.name}")

    def empty(self):
        self.drop()
        self._ask("PUT", f"tables/{self.name}", {"fields": ["n INT"]})

    def replace(self):
        self.empty()
        self.write(n=1)

    def index(self):
        self._ask("POST", "query", {"statement": f"CREATE PROVABLE INDEX ON {self.name} (n)"})


@pytest.fixture
def table(node):
    return Table(node)


async def states(watched, within="main"):
    return [state for state, _ in await watched.badges(within)]


async def rechecked(watched, within="main", by=None):
    """The states of the badges after each was checked again: on focus, unless `by` causes it."""
    page = watched.page
    await watched.badges()
    await page.eval_on_selector_all(
        f"{within} .badge ul", "(lists) => lists.forEach((each) => each.remove())"
    )
    await (by or page.evaluate("dispatchEvent(new Event('focus'))"))
    await page.wait_for_function(
        "(badges) => !document.querySelector(badges)", arg=f"{within} .badge:not(:has(ul))", polling=20
    )
    return await states(watched, within)


async def open_before(watched, path, change, old="", new=""):
    """Open a page, with `old` replaced, and make a change before the browser asks for proofs."""

    async def answer(route):
        response = await route.fetch()
        text = await response.text()
        assert old in text
        change()
        await route.fulfill(response=response, body=text.replace(old, new))

    await watched.page.route(f"**{path}", answer, times=1)
    await watched.open(path)


async def set_hidden(page, is_hidden):
    await page.evaluate(
        """(value) => {
            Object.defineProperty(document, "hidden", { value, configurable: true });
            document.dispatchEvent(new Event("visibilitychange"));
        }""",
        is_hidden,
    )


async def run(watched, table, statement, as_of=""):
    await watched.open("/console/ledgers/shop/query")
    await watched.page.fill("#statement", statement.format(table.name))
    await watched.page.fill("#as-of", as_of)
    async with watched.page.expect_navigation():
        await watched.page.press("#statement", "Control+Enter")
    await watched.badges()


async def refused_download(page, within):
    await page.press(f"{within} button:has-text('Download receipt')", "Enter")
    await page.wait_for_selector(f"{within} [role=status]:has-text('Not downloaded')")


@pytest.mark.parametrize(
    "change",
    [
        "write",
        pytest.param("delete", marks=pytest.mark.extended),
        "erase",
        pytest.param("drop", marks=pytest.mark.extended),
        pytest.param("empty", marks=pytest.mark.extended),
        pytest.param("replace", marks=pytest.mark.extended),
    ],
)
async def test_a_change_before_the_proof_is_changed(watched, table, change):
    await open_before(watched, table.document, getattr(table, change))
    assert await states(watched) == ["stale", "proved" if change == "drop" else "stale"]
    assert "the newest" not in await watched.page.inner_text(f"{CONTENT} .facts")


@pytest.mark.extended
async def test_a_missing_document_that_appears_is_changed(watched, table):
    await open_before(watched, f"{table.path}/documents/new", lambda: table.write("new"))
    assert await states(watched) == ["stale"]
    await open_before(watched, f"{table.document}?version=1", table.write)
    assert await states(watched, CONTENT) == ["stale"]
    table.delete()
    await open_before(watched, table.document, table.write)
    assert await states(watched) == ["stale", "stale"]
    table.drop()
    await watched.open(f"{table.document}?version=9")
    assert await states(watched) == ["proved", "proved"]


async def test_rows_are_checked_again_at_intervals_and_say_when(watched, table):
    page = watched.page
    for key in "abc":
        table.write(key)
    await watched.open(table.path)
    assert await states(watched) == ["proved"] * 4
    before = await page.get_attribute(".badge summary >> nth=3", "data-time")
    await page.focus(".badge summary >> nth=3")
    table.write("a")
    table.delete("b")
    table.erase("c")
    assert await rechecked(watched, by=page.clock.fast_forward(INTERVAL)) == ["stale"] * 3 + ["proved"]
    after = await page.get_attribute(".badge summary >> nth=3", "data-time")
    await page.keyboard.press("Enter")
    assert after != before
    assert f" {after}:" in await page.inner_text(".badge[open] ul")


@pytest.mark.extended
async def test_contents_are_read_again_only_after_a_write(watched, table):
    page, reads = watched.page, []

    async def note(route):
        reads.append(route.request.url)
        await route.continue_()

    await watched.open(table.document)
    await watched.badges()
    await page.route("**/documents/**", note)
    for count_of_reads in (0, 2):
        assert await rechecked(watched) == ["proved", "proved"]
        assert await rechecked(watched, by=page.clock.fast_forward(INTERVAL)) == ["proved", "proved"]
        assert len(reads) == count_of_reads
        table.write("other")
    table.write()
    assert await rechecked(watched) == ["stale", "stale"]


async def test_the_past_stays_true_until_an_erasure(watched, table):
    table.write("other")
    await watched.open(f"{table.path}?as_of={table.write('z')['seq']}")
    assert await states(watched) == ["proved"] * 3  # A badge that starts as changed is not checked again.
    table.write()
    table.erase("other")
    table.replace()
    assert await rechecked(watched) == ["proved", "stale", "proved"]


async def test_an_altered_page_cannot_hide_behind_a_change(watched, table):
    table.write(n=7)
    await open_before(watched, table.document, table.write, "<ins>7", "<ins>8")
    assert await states(watched) == ["stale", "wrong"]
    await open_before(watched, f"{table.document}?version=0", table.empty, "Ada", "Eve")
    assert await states(watched, CONTENT) == ["wrong"]


async def test_an_old_proof_is_wrong(watched, table, node):
    old = node.ask("GET", f"{table.document}/proof").body
    await watched.open(table.document)
    await watched.badges()
    table.write()
    await watched.page.route("**/proof?*", lambda route: route.fulfill(body=old), times=1)
    await watched.open(table.document)
    assert await states(watched, CONTENT) == ["wrong"]


async def test_a_later_proof_does_not_excuse_a_wrong_one(watched, table, node):
    old = node.ask("GET", f"{table.document}/proof").body
    table.write()
    await watched.page.route("**/proof?*", lambda route: route.fulfill(body=old), times=1)
    await watched.open(table.document)
    assert await states(watched) == ["wrong", "proved"]
    # The second round begins after the history's first check, and so gives the other badge its time.
    for _ in range(2):
        assert await rechecked(watched, "#history") == ["proved"]
    assert await states(watched, CONTENT) == ["wrong"]


async def test_an_erased_context_needs_a_proof(watched, table):
    written = table.write(headers={"Stele-Context": '{"user": "u-1"}'})

    async def claim_erasure(route):
        answer = await (await route.fetch()).json()
        del answer["revisions"][0]["context"]
        answer["revisions"][0]["context_erased"] = 10**6
        await route.fulfill(json=answer)

    await watched.page.route("**/history?*", claim_erasure, times=1)
    await watched.open(table.document)
    assert await states(watched) == ["proved", "wrong"]
    await open_before(watched, table.document, lambda: table.erase(written["tx"], "_stele_contexts"))
    assert await states(watched) == ["proved", "stale"]


async def test_an_erasure_is_changed_for_a_reader_of_one_table(watched, table):
    table.write(headers={"Stele-Context": '{"user": "u-1"}'})
    await watched.page.route("**/_stele_contexts/**", lambda route: route.fulfill(status=403, json={}))
    await open_before(watched, table.document, table.erase)
    assert await states(watched) == ["stale", "stale"]


async def test_a_block_is_changed_only_by_a_proved_erasure(watched, table):
    async def claim_erasure(route):
        block = await (await route.fetch()).json()
        block["revisions"] = [{"leaf": block["revisions"][0]["leaf"], "erased": 10**6}]
        await route.fulfill(json=block)

    path = f"/console/ledgers/shop/blocks/{table.first['seq']}"
    await watched.page.route("**/blocks/*/proof?*", claim_erasure, times=1)
    await watched.open(path)
    assert await states(watched) == ["wrong"]
    await watched.open(path)
    table.write()
    assert await rechecked(watched) == ["proved"]
    table.erase()
    await refused_download(watched.page, CONTENT)
    assert await states(watched) == ["stale"]


@pytest.mark.parametrize("change", [pytest.param("write", marks=pytest.mark.extended), "erase"])
async def test_no_receipt_differs_from_its_page(watched, table, change):
    await watched.open(table.document)
    assert await states(watched) == ["proved", "proved"]
    getattr(table, change)()
    for within in (CONTENT, "#history"):
        await refused_download(watched.page, within)
    assert await states(watched) == ["stale", "stale"]
    await watched.page.reload()
    # A badge that is decided during the click would move the button.
    assert await states(watched) == ["proved", "proved"]
    _, receipt = await watched.download("#history .receipt button")
    # Without the quotes, the name occurs by chance in hashes and signatures.
    assert (b'"Ada"' in receipt) == (change == "write")


async def test_a_failed_check_is_neither_proved_nor_wrong(watched, table):
    page = watched.page
    expired = {"type": "urn:stele:problem:unauthenticated", "detail": "send a header"}
    await watched.open(table.document)
    for fail, advice in (
        (lambda route: route.abort(), "connection"),
        (lambda route: route.fulfill(status=401, json=expired), "sign in"),
        (lambda route: route.fulfill(status=502, body="Bad gateway"), "502"),
        (lambda route: route.fulfill(content_type="text/html", body="<p>Sign in"), "200"),
    ):
        await watched.badges()
        await page.route("**/ledgers/**", fail)
        assert await rechecked(watched) == ["unknown", "unknown"]
        assert advice in await page.text_content(".badge")
        await page.unroute("**/ledgers/**")
    assert await rechecked(watched) == ["proved", "proved"]


@pytest.mark.parametrize(
    "change",
    [
        "write",
        pytest.param("erase", marks=pytest.mark.extended),
        pytest.param("drop", marks=pytest.mark.extended),
        pytest.param("empty", marks=pytest.mark.extended),
    ],
)
async def test_a_changed_result_is_changed_and_keeps_its_rows(watched, table, change):
    page = watched.page
    table.index()
    await run(watched, table, "SELECT n FROM {} WHERE n < 5")
    await page.press("text=Verify as cosigned", "Enter")
    table.write("outside", n=9)
    assert await rechecked(watched) == ["proved", "proved"]
    getattr(table, change)()
    await refused_download(page, "#cosigned")
    await page.wait_for_selector("[data-query][data-state=stale]")
    assert await states(watched, "#cosigned") == ["stale"]
    assert await page.locator("#result td").all_text_contents() == ["1"]


async def test_a_cosigned_answer_of_the_past_stays_until_an_erasure(watched, table):
    await run(watched, table, "SELECT who FROM {}", str(table.first["seq"]))
    table.write()
    _, receipt = await watched.download("text=Download receipt")
    assert json.loads(receipt)["rows"] == [{"who": "Ada"}]
    table.erase()
    await refused_download(watched.page, "#cosigned")
    assert "as of" not in await watched.page.inner_text("#cosigned [role=status]")
    assert await states(watched, "#cosigned") == ["stale"]


@pytest.mark.extended
async def test_a_result_names_its_block_and_whether_it_wrote(watched, table):
    for statement, said in (
        ("SELECT n FROM {}", "as of block"),
        ("UPDATE {} SET n = 2", "written in block"),
        ("UPDATE {} SET n = 3 WHERE n = 9", "as of block"),
    ):
        await run(watched, table, statement)
        seq = await watched.page.get_attribute("#result", "data-read-seq")
        assert await watched.page.text_content("[data-others]") == f" · {said} {seq}"


async def test_rows_that_the_reader_has_not_seen_are_not_downloaded(watched, table):
    await run(watched, table, "SELECT n FROM {}")
    table.write()
    await refused_download(watched.page, "#cosigned")
    _, receipt = await watched.download("text=Download receipt")
    assert json.loads(receipt)["rows"] == [{"n": 2}]
    assert await watched.page.locator("#result td").all_text_contents() == ["2"]


@pytest.mark.extended
async def test_a_hidden_tab_makes_no_requests(watched, table):
    page = watched.page
    for path in (table.document, "/console/cluster"):
        await page.clock.pause_at(await page.evaluate("Date.now() / 1000 + 60"))
        await watched.open(path)
        await watched.badges()
        await page.evaluate("""() => {
            window.asked = 0;
            for (const [owner, name] of [[window, "fetch"], [XMLHttpRequest.prototype, "send"]]) {
                const send = owner[name];
                owner[name] = function (...given) { asked++; return send.apply(this, given); };
            }
        }""")
        await set_hidden(page, True)
        await page.clock.fast_forward(INTERVAL)
        assert await page.evaluate("asked") == 0
        async with page.expect_request(lambda request: request.resource_type in ("fetch", "xhr")):
            await set_hidden(page, False)
        await page.clock.resume()


@pytest.mark.extended
async def test_fresh_figures_keep_the_focus_and_name_a_lost_connection(watched, table):
    page = watched.page
    await watched.open("/console/cluster")
    await page.focus("[data-fresh-s] a >> text=shop")
    figures = await page.text_content("[data-fresh-s]")
    table.write()
    await page.clock.fast_forward(INTERVAL)
    await page.wait_for_function(
        "(old) => document.querySelector('[data-fresh-s]').textContent !== old", arg=figures, polling=20
    )
    assert await page.evaluate("document.activeElement.textContent") == "shop"
    await page.route("**/cluster", lambda route: route.abort())
    await page.clock.fast_forward(INTERVAL)
    await page.wait_for_selector("#freshness:has-text('connection')")
