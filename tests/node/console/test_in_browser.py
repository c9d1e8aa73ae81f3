"""The console in a real browser: it shows what is there, and proves it, or turns red."""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
import pytest_asyncio
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA44PrivateKey

from node import limits
from stele.format.cosignature import Cosigner
from stele.period.records import Beginning, Settings
from stele.verify.note import VerifierKey
from stele.verify.receipt import verify_receipt
from storage.check.tamper import Target, alter
from tests.client.log import Log
from tests.node.console.browser import Watched, started_browser
from tests.node.served import ServedNode
from tests.verify.claims import COSIGNERS, REPLICAS

if TYPE_CHECKING:
    from playwright.async_api import Browser, Route

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

TABLE = "/console/ledgers/shop/tables/cars"
ODD_KEY = "odd%20%3Cb%3E%22"
DOCUMENT = f"{TABLE}/documents/{ODD_KEY}"
CONTENT = "[data-proved]"
RECORDS = "/console/ledgers/shop/tables/records"
RECORD = f"{RECORDS}/documents/ada"
LONG = f"{RECORDS}/documents/long"
FILE = ("<ü> report.html", b"<script>document.title='taken'</script>" * 20_000)
EVENTS = "/console/ledgers/audit-2026-01/tables/events/events"
PAGES = (
    EVENTS,
    "/console/series/audit",
    RECORDS,
    RECORD,
    f"{RECORDS}/documents/shapes",
    "/console",
    "/console/trust",
    "/console/ledgers/shop",
    TABLE,
    f"{TABLE}?prefix=odd&block=2",
    DOCUMENT,
    f"{DOCUMENT}?version=0",
    f"{TABLE}/documents/deleted",
    f"{TABLE}/documents/forgotten",
    f"{TABLE}/documents/forgotten?version=0",
    f"{TABLE}/documents/forgotten?version=1",
    f"{TABLE}/documents/never",
    "/console/ledgers/shop/tables/boats/documents/k",
    "/console/ledgers/shop/tables/boats/documents/k?version=0",
    f"{RECORDS}?sort=fee&order=descending&total=fee",
    f"{TABLE}?field=owner&comparison=contains&value=script",
    "/console/ledgers/shop/activity",
    "/console/ledgers/shop/blocks",
    "/console/ledgers/shop/blocks/2",
    "/console/ledgers/shop/query",
    "/console/ledgers/shop/approvals",
    "/console/passkey",
    "/console/ledgers/$system/blocks/2",
)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServedNode]:
    served = ServedNode(tmp_path_factory.mktemp("node")).start()
    served.ledger("shop")
    documents = "/v1/ledgers/shop/tables/cars/documents"
    for body in (
        {"owner": "Ada", "n": 1e21, "extras": ["hook"]},
        {"owner": "<script>document.title='taken'</script>", "é": "\u2028", "extras": ["rack", "hook"]},
    ):
        assert served.ask("PUT", f"{documents}/{ODD_KEY}", body).status < 300
    served.ask("PUT", f"{documents}/large", {"text": "ö" * 70_000})
    served.ask("PUT", f"{documents}/deleted", {})
    served.ask("DELETE", f"{documents}/deleted")
    served.ask("PUT", f"{documents}/forgotten", {})
    served.ask("DELETE", f"{documents}/forgotten")
    erasure = {"table": "cars", "key": "forgotten", "versions": "all", "reason": "asked for"}
    assert served.ask("POST", "/v1/ledgers/shop/erasures", erasure).status == 202
    index = {"name": "by_owner", "fields": ["owner"]}
    assert served.ask("POST", "/v1/ledgers/shop/tables/cars/indexes", index).status == 201
    assert served.ask("PUT", "/v1/ledgers/shop/tables/boats").status == 201
    served.ask("PUT", "/v1/ledgers/shop/tables/boats/documents/k", {})
    assert served.ask("DELETE", "/v1/ledgers/shop/tables/boats").status == 200
    write_records(served)
    write_series(served)
    yield served
    served.stop()


def write_series(node: ServedNode) -> None:
    period, listed = "/v1/ledgers/audit-2026-01", "/v1/ledgers/audit-periods"
    ledger_id = node.ask("PUT", period).json["id"]
    for path in (listed, f"{listed}/tables/period_records", f"{period}/tables/events"):
        assert node.ask("PUT", path).status == 201
    records = (Settings("month", keep_days=400), Beginning("audit-2026-01", ledger_id))
    for number, record in enumerate(records):
        node.ask("PUT", f"{listed}/tables/period_records/documents/{number}", msgspec.to_builtins(record))
    events = (
        {"severity": "WARN", "body": {"user": "ada"}, "attributes": {"ip": "192.0.2.1", "try": 3}},
        {"message": "<script>document.title='taken'</script>" * 20},
        {"_raw": "not JSON \u202e"},
        {"message": "to be erased"},
    )
    for second, event in enumerate(events):
        key = f"2026-01-05T08:15:0{second}.123456Z-a"
        assert node.ask("PUT", f"{period}/tables/events/documents/{key}", event).status == 201
    erasure = {"table": "events", "key": key, "versions": "all", "reason": "asked for"}
    assert node.ask("POST", f"{period}/erasures", erasure).status == 202


def write_records(node: ServedNode) -> None:
    node.ask("PUT", "/v1/ledgers/shop/tables/records", {"fields": ["fee DECIMAL(20,2)"]})
    table = "/v1/ledgers/shop/tables/records"

    def write(method: str, path: str, body: Any = None, context: str | None = None) -> None:
        headers = {} if context is None else {"Stele-Context": json.dumps({"reason": context})}
        answer = node.ask(method, path, body, headers)
        assert answer.status < 300, answer.body

    ada = f"{table}/documents/ada"
    for ward in ("A", "B"):
        write("PUT", ada, {"ward": ward})
    erasure = {"table": "records", "key": "ada", "versions": "all", "reason": "asked for"}
    write("POST", "/v1/ledgers/shop/erasures", erasure)
    write("PUT", ada, {"ward": "north"}, "admitted")
    write("DELETE", ada)
    write("PUT", ada, {"ward": "east"})
    write("PUT", ada, {"ward": "west", "fee": "123456789012345678.10"}, "moved")
    name, content = FILE
    described = {"name": name, "media_type": "text/html", "size_bytes": len(content)}
    upload = node.ask("POST", f"{ada}/uploads", {**described, "sha256": sha256(content).hexdigest()}).json
    for number, size in enumerate([upload["chunk_size_bytes"]] * 2):
        write("PUT", f"{ada}/uploads/{upload['id']}/{number}", content[number * size :][:size])
    write("POST", f"{ada}/attachments", {"uploads": [upload["id"]]})
    for number in range(limits.CONSOLE_PAGE_REVISIONS + 3):
        write("PUT", f"{table}/documents/long", {"n": number})
    shapes: dict[str, Any]
    for shapes in (
        {"list": [1, 2, 3], "a": {"b": None}, "10": 1, "9": 1},
        {"list": [1, [], 5, 3], "a": {"b": {}, "\0\r": 1}, "\U0001f600": 1, "\uffff": 1, "constructor": 1},
        {"text": "\U0001f600" * 2_000, "toString": "\u202e"},
        {str(number): number for number in range(150)},
        {str(number): "x" * 100 for number in range(150)},
        {"text": "ö" * 40_000},
        {},
    ):
        write("PUT", f"{table}/documents/shapes", shapes)
    write("PUT", f"{table}/documents/{'long-key' * 40}", {})
    write("PUT", f"{table}/retention", {"keep_days": 30, "erase_after_days": 3_650})
    for hold in ({"prefix": "a", "reason": "case 17"}, {"key": "long", "reason": "case 18"}):
        write("POST", f"{table}/holds", hold)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser(node: ServedNode) -> AsyncIterator[Browser]:
    async with started_browser() as started:
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def watched(browser: Browser, node: ServedNode) -> AsyncIterator[Watched]:
    """A page of a browser that has seen nothing before."""
    context = await browser.new_context(viewport={"width": 375, "height": 800})
    yield Watched(await context.new_page(), node.url)
    await context.close()


@pytest.mark.extended
@pytest.mark.timeout(300)
async def test_each_page_fits_a_phone_and_proves_what_it_shows(watched: Watched, node: ServedNode) -> None:
    changed = node.ask("GET", "/v1/ledgers/shop/tables/records/documents/shapes?version=2").json["seq"]
    for path in (*PAGES, f"/console/ledgers/shop/blocks/{changed}"):
        await watched.open(path)
        badges = await watched.badges()
        assert [state for state, _ in badges if state != "proved"] == [], (path, badges)
        assert watched.complaints == [], path
        assert await watched.page.title() != "taken"
        width = await watched.page.evaluate("() => document.documentElement.scrollWidth")
        assert width <= 375, path


@pytest.mark.extended
async def test_the_page_of_the_api_shows_every_route(watched: Watched, node: ServedNode) -> None:
    await watched.open("/console")
    await watched.page.click("a >> text='API'")
    await watched.page.wait_for_selector("#version:not(:empty)", state="attached")
    described = node.ask("GET", "/openapi.json").json
    assert await watched.page.text_content("#summary") == described["info"]["summary"]
    shown = await watched.page.locator("summary").evaluate_all(
        "(found) => found.map((each) => [each.children[0].textContent, each.children[1].textContent])"
    )
    routes = [[method.upper(), path] for path, methods in described["paths"].items() for method in methods]
    assert sorted(shown) == sorted(routes)
    assert watched.complaints == []


def kind_of(path: str) -> str:
    """A link without the names and values that differ between pages of one kind."""
    return re.sub("(ledgers|tables|documents|blocks|series)/[^/?]+|[?#].*", r"\1", path)


@pytest.mark.extended
async def test_each_kind_of_linked_page_opens_without_errors(watched: Watched, node: ServedNode) -> None:
    pending = ["/console", TABLE, RECORD, EVENTS]
    seen = set(map(kind_of, pending))
    while pending:
        path = pending.pop()
        response = node.ask("GET", path)
        assert response.status < 400, path
        if "attachment" in response.headers.get("Content-Disposition", ""):
            continue
        await watched.open(path)
        await watched.badges()
        assert watched.complaints == [], path
        links = await watched.page.locator("a[href^='/']").evaluate_all(
            "(found) => found.map((each) => each.getAttribute('href'))"
        )
        for link in links:
            if kind_of(link) not in seen:
                seen.add(kind_of(link))
                pending.append(link)
    assert {"/docs", "/console/cluster", "/console/assets/check-receipt.html"} <= seen


async def test_the_badge_of_an_event_covers_its_time_and_fields(watched: Watched) -> None:
    async def alter_page(route: Route) -> None:
        response = await route.fetch()
        text = (await response.text()).replace(" 08:15:02.123<", " 08:15:09.123<").replace(">WARN<", ">INFO<")
        await route.fulfill(response=response, body=text)

    await watched.page.route(f"**{EVENTS}", alter_page)
    await watched.open(EVENTS)
    assert [state for state, _ in await watched.badges()] == ["proved", "wrong", "proved", "wrong"]


@pytest.mark.extended
async def test_the_block_list_needs_no_sideways_scrolling(watched: Watched) -> None:
    await watched.open("/console/ledgers/shop/blocks")
    assert "long-key" in str(await watched.page.text_content(".blocks"))
    assert await watched.page.eval_on_selector(".scroll", "(list) => list.scrollWidth <= list.clientWidth")


async def test_a_history_is_proved_page_by_page(watched: Watched) -> None:
    await watched.open(LONG)
    for versions in ("3 to 22", "0 to 2"):
        ((state, text),) = await watched.badges("#history")
        assert (state, f"Versions {versions} " in text) == ("proved", True), text
        if following := await watched.page.query_selector("[rel=next]"):
            await watched.open(str(await following.get_attribute("href")))


async def history_badge(watched: Watched, path: str, page: str, proof: str = "") -> tuple[Any, ...]:
    """The badge of a history after scripts have altered its `items` on the page, and the node's `answer`."""
    return tuple(
        await watched.page.evaluate(
            f"""async (path) => {{
                const section = document.querySelector("#history").cloneNode(true);
                const items = section.querySelectorAll(".history > li");
                const {{ Checker }} = await import("/console/assets/checker.js");
                const {{ compareHistory }} = await import("/console/assets/history.js");
                const {{ isRefusal }} = await import("/console/assets/verify.js");
                const {{ trustedPolicy }} = await import("/console/assets/trust.js");
                const {{ ledgerId: id, ledgerPath }} = document.querySelector("[data-ledger]").dataset;
                const answer = await (await fetch(`${{path}}/history`)).json();
                const [listed, older] = [answer.revisions, answer.proof.document.older];
                {page}; {proof};
                const policy = await trustedPolicy();
                const checker = new Checker({{ name: "shop", id, path: ledgerPath, policy }});
                try {{
                    const subject = {{ table: "records", key: path.split("/").at(-1) }};
                    const {{ facts }} = await checker.history({{ ...answer, ...subject }}, () => {{}});
                    compareHistory(section, facts, () => {{}});
                    return ["proved", Array.from(section.querySelectorAll(".unproved")).length];
                }} catch (error) {{
                    return [isRefusal(error) ? "wrong" : "unknown", error.message];
                }}
            }}""",
            path,
        )
    )


async def test_no_revision_can_be_dropped_altered_or_reordered(watched: Watched) -> None:
    await watched.open(RECORD)
    await watched.badges()
    assert await history_badge(watched, RECORD, "") == ("proved", 0)
    swap = "[{0}[{1}], {0}[{1} + 1]] = [{0}[{1} + 1], {0}[{1}]]"
    text = "items[{}].querySelector('{}').textContent = '{}'"
    # Versions 6 to 0: attached, moved, written again, deleted, admitted, erased, erased.
    for page, proof, said in (
        ("items[3].remove()", "", "lists 6 revisions"),
        ("items[3].remove()", "listed.splice(3, 1); older.splice(2, 1)", "version before 4"),
        ("items[6].remove()", "listed.pop(); older.pop()", "lists 6 revisions"),
        ("items[6].remove(); items[5].remove()", "listed.pop(); older.pop()", "versions before 2"),
        ("items[0].remove()", "listed.shift(); answer.proof.document.revision = older.shift()", "state map"),
        ("items[3].after(items[2])", "", "version on this page"),
        (
            "items[3].after(items[2])",
            f"{swap.format('listed', 2)}; {swap.format('older', 1)}",
            "version before 5",
        ),
        (text.format(1, "del", '"south"'), "", "change on this page"),
        (text.format(1, "del", '"south"'), "listed[2].data.ward = 'south'", "content was changed"),
        ("items[1].querySelector('tbody tr').remove()", "", "change on this page"),
        (text.format(3, "[data-part=change] p", "New content."), "", "change on this page"),
        ("", "older[2].leaf.op = 'put'", "Merkle path"),
        (text.format(6, "[data-part=change] a", "block 1"), "", "change on this page"),
        ("", "delete listed[4].data; delete older[3].salt", "withheld"),
        ("", "delete listed[4].data; delete older[3].salt; older[3].erasure = older[4].erasure", "not name"),
        (text.format(2, "time", "2020-01-01 00:00:00.000"), "", "time on this page"),
        (text.format(2, "[data-part=block]", "block 1"), "", "block on this page"),
        (text.format(2, "[data-part=principal]", "eve"), "", "principal on this page"),
        ("", "listed[2].author_proof.info.by = 'eve'", "information of block"),
        (text.format(1, "[data-part=context]", "{}"), "", "context on this page"),
        ("items[1].querySelector('[data-part=context]').remove()", "", "context on this page"),
        ("", "listed[1].context.reason = 'bribed'", "context of block"),
    ):
        state, why = await history_badge(watched, RECORD, page, proof)
        assert (state, said in why) == ("wrong", True), (page, proof, why)
    assert await history_badge(watched, RECORD, "", "delete listed[2].author_proof.info") == ("proved", 1)


async def test_an_altered_history_turns_its_badge_red_and_gives_no_receipt(watched: Watched) -> None:
    await watched.page.route("**/documents/**", changed("east", "south", "/ada"))
    await watched.open(RECORD)
    assert [state for state, _ in await watched.badges()] == ["proved", "wrong"]
    assert not await watched.page.is_visible("#history .receipt")


@pytest.mark.extended
async def test_a_write_after_the_page_is_no_alarm(watched: Watched, node: ServedNode) -> None:
    path = "ledgers/shop/tables/cars/documents/busy"
    node.ask("PUT", f"/v1/{path}", {})

    async def write_first(route: Route) -> None:
        node.ask("PUT", f"/v1/{path}", {})
        await route.continue_()

    await watched.page.route("**/history?*", write_first)
    await watched.open(f"/console/{path}")
    assert [state for state, _ in await watched.badges("#history")] == ["stale"]


async def test_receipts_verify_offline(watched: Watched, node: ServedNode) -> None:
    key = VerifierKey.parse(node.ask("GET", "/v1/ledgers/shop").json["verifier_key"])
    for path, within, kind in (
        (DOCUMENT, CONTENT, "current"),
        (f"{RECORD}?version=0", CONTENT, "revision"),
        (f"{TABLE}/documents/deleted", CONTENT, "absence"),
        (f"{TABLE}/documents/never", CONTENT, "absence"),
        (RECORD, "#history", "history"),
        (LONG, "#history", "history"),
        ("/console/ledgers/shop/blocks/2", CONTENT, "block"),
    ):
        await watched.open(path)
        name, text = await watched.download(f"{within} .receipt button")
        assert (verify_receipt(text, key).receipt.kind, name.endswith(".receipt.json")) == (kind, True), path
    assert watched.complaints == []


async def test_files_are_saved_and_never_shown(watched: Watched) -> None:
    await watched.open(RECORD)
    name, content = await watched.download(".files a >> nth=0")
    assert (name.endswith("report.html"), content) == (True, FILE[1])
    await watched.open(f"{RECORDS}?prefix=ada")
    assert b",123456789012345678.10,west" in (await watched.download("text=Download CSV"))[1]
    await watched.open("/console/ledgers/shop/query")
    await watched.page.fill("textarea", "SELECT fee * 2 AS twice FROM records WHERE ward = 'west'")
    _, rows = await watched.download("text=Download CSV")
    assert rows.decode("utf-8-sig") == "twice\n246913578024691356.20\n"
    assert watched.complaints == []


async def test_a_badge_says_what_was_checked_and_with_which_keys(watched: Watched, node: ServedNode) -> None:
    await watched.open(DOCUMENT)
    ((_, text),) = await watched.badges(CONTENT)
    key = "+".join(node.ask("GET", "/v1/ledgers/shop").json["verifier_key"].split("+")[:2])
    assert f"signed with the log key {key} (Ed25519)" in text
    assert "cosigned by n0; the policy needs 1 of n0" in text
    assert "names version 1 of block 3" in text


def changed(old: str, new: str, where: str) -> Callable[[Route], Any]:
    """A node between that alters the answers to requests whose address ends in `where`."""

    async def answer(route: Route) -> None:
        response = await route.fetch()
        body = await response.text()
        if route.request.url.partition("?")[0].endswith(where):
            assert old in body
            body = body.replace(old, new)
        await route.fulfill(response=response, body=body)

    return answer


@pytest.mark.parametrize(
    ("old", "new", "where", "said"),
    [
        ('"rack', '"sack', "/proof", "The content was changed"),
        ("rack", "sack", ODD_KEY, "The text on this page is not the content"),
        pytest.param('"version":1,"seq"', '"version":1,"sequ"', "/proof", None, marks=pytest.mark.extended),
        pytest.param(
            '"op":"put"',
            '"op":"delete"',
            "/proof",
            "The revision is not the one that the state map names",
            marks=pytest.mark.extended,
        ),
        (
            "\\n\u2014 stele/n0",
            "\\n\u2014 stele/n9",
            "/proof",
            "cosigned by nobody; the policy needs 1 of n0",
        ),
        pytest.param(
            "\\n\u2014 stele/shop",
            "\\n\u2014 stele/shoq",
            "/proof",
            "did not sign the checkpoint",
            marks=pytest.mark.extended,
        ),
    ],
)
async def test_a_node_that_answers_wrongly_turns_the_badge_red(
    watched: Watched, old: str, new: str, where: str, said: str | None
) -> None:
    await watched.page.route("**/documents/**", changed(old, new, where))
    await watched.open(DOCUMENT)
    ((state, text),) = await watched.badges(CONTENT)
    # What nothing commits to, and no page shows, may change.
    assert state == ("proved" if said is None else "wrong"), text
    assert said is None or said in text


@pytest.mark.parametrize(
    ("page", "old", "new", "what"),
    [
        (DOCUMENT, "&#34;owner&#34;:", "&#34;owner&#34;: 1,\n  &#34;owner&#34;:", "content"),
        (DOCUMENT, ">1</span>, the newest", ">7</span>, the newest", "version"),
        (TABLE, ">large</a>", ">small</a>", "key"),
        ("/console/ledgers/shop/blocks/2", "hook", "hock", "content"),
        (
            "/console/ledgers/shop/blocks/2",
            'UTC)</dt><dd><time datetime="2',
            'UTC)</dt><dd><time datetime="3',
            "at",
        ),
    ],
)
async def test_a_badge_covers_all_that_is_shown(
    watched: Watched, page: str, old: str, new: str, what: str
) -> None:
    await watched.page.route("**/*", changed(old, new, page.rpartition("/")[2]))
    await watched.open(page)
    said = [text for state, text in await watched.badges(CONTENT) if state == "wrong"]
    assert len(said) == 1
    assert f"The text on this page is not the {what} that is proved" in said[0]


@pytest.mark.extended
async def test_a_byte_altered_on_the_disk_turns_the_badge_red(browser: Browser, tmp_path: Path) -> None:
    served = ServedNode(tmp_path).start()
    served.ledger("shop")
    served.ask("PUT", "/v1/ledgers/shop/tables/cars/documents/k", {"owner": "Ada"})
    served.stop()
    del served.node
    altered = alter(tmp_path / "data", Target("revision", "shop", "cars", "k"))
    assert altered.before != altered.after
    served = ServedNode(tmp_path, {"scrub_rows_per_s": 0}).start()
    try:
        watched = Watched(await browser.new_page(), served.url)
        await watched.open("/console/ledgers/shop/tables/cars")
        ((state, text),) = await watched.badges(CONTENT)
        assert state == "wrong"
        assert "The content was changed" in text
    finally:
        served.stop()


async def test_no_value_of_a_proof_can_be_altered(watched: Watched) -> None:
    """Alters each value of a proof in turn, as a forger would who hopes that one is not looked at."""
    await watched.open(DOCUMENT)
    await watched.badges()
    accepted = await watched.page.evaluate(
        """async ([page, key]) => {
            const { Checker } = await import("/console/assets/checker.js");
            const { trustedPolicy } = await import("/console/assets/trust.js");
            const { ledgerId: id, ledgerPath: path } = document.querySelector("[data-ledger]").dataset;
            const answer = await (await fetch(`${page}/proof`)).json();
            const policy = await trustedPolicy();
            const check = async (proof) => {
                const checker = new Checker({ name: "shop", id, path, policy });
                await checker.document({ proof, data: answer.data, table: "cars", key }, () => {});
            };
            await check(answer.proof);
            const accepted = [];
            const alter = async (value, where) => {
                for (const [member, old] of Object.entries(value)) {
                    if (old !== null && typeof old === "object") {
                        await alter(old, `${where}.${member}`);
                        continue;
                    }
                    const middle = String(old).length >> 1;
                    const other = String(old)[middle] === "0" ? "1" : "0";
                    value[member] = typeof old !== "string" ? (old ?? 0) + 1
                        : old.slice(0, middle) + other + old.slice(middle + 1);
                    await check(answer.proof).then(() => accepted.push(`${where}.${member}`), () => {});
                    value[member] = old;
                }
            };
            await alter(answer.proof, "proof");
            return accepted;
        }""",
        [DOCUMENT, 'odd <b>"'],
    )
    assert accepted == []


async def test_another_ledger_of_the_same_name_is_noticed(watched: Watched, node: ServedNode) -> None:
    def create() -> None:
        node.ledger("passing")
        assert node.ask("PUT", "/v1/ledgers/passing/tables/cars/documents/k", {}).status == 201

    create()
    page = "/console/ledgers/passing/tables/cars/documents/k"
    await watched.open(page)
    assert [state for state, _ in await watched.badges(CONTENT)] == ["proved"]
    node.ask("PUT", "/v1/ledgers/passing", {"deletion_protection": False})
    assert node.ask("DELETE", "/v1/ledgers/passing").status == 204
    create()
    await watched.open(page)
    ((state, text),) = await watched.badges(CONTENT)
    assert state == "wrong"
    assert "Another ledger has the name passing" in text


async def test_the_reader_decides_whose_signatures_count(watched: Watched, node: ServedNode) -> None:
    stated = node.ask("GET", "/v1/cluster/keys").json
    log, stranger = stated["log"], Log(replicas=REPLICAS)
    for policy, state, said in (
        (
            f"log {stranger.key.verifier_key()}\nquorum none\n",
            "wrong",
            "The checkpoint is of stele/shop, not of",
        ),
        (f"log {log}\nwitness w {COSIGNERS[0]}\nquorum w\n", "unknown", "see the page Keys"),
        (f"log {log}\nquorum none", "proved", "is signed with the log key"),
    ):
        await watched.open("/console/trust")
        await watched.page.wait_for_selector("#policy [role=status]:not(:empty)")
        await watched.page.fill("textarea", policy)
        await watched.page.click("#policy button")
        await watched.page.wait_for_selector("text=Saved.")
        await watched.open(DOCUMENT)
        ((found, text),) = await watched.badges(CONTENT)
        assert (found, said in text) == (state, True), text
    await watched.open("/console/trust")
    await watched.page.wait_for_selector("#policy [role=status]:not(:empty)")
    await watched.page.fill("textarea", "log nonsense")
    await watched.page.click("#policy button")
    await watched.page.wait_for_selector("text=Not saved: nonsense is not a verifier key")
    ml_dsa = Cosigner("stele/n0", MLDSA44PrivateKey.generate()).verifier_key()
    await watched.page.fill("textarea", f"log {log}\nwitness w {ml_dsa}\nquorum w\n")
    await watched.page.click("#policy button")
    await watched.page.wait_for_selector("text=cannot check ML-DSA keys")
    await watched.page.click("text=Trust what the cluster states now")
    await watched.page.wait_for_selector("text=has forgotten the checkpoints")
    await watched.open(DOCUMENT)
    ((_, text),) = await watched.badges(CONTENT)
    assert "It is the first one of this ledger that this browser has seen." in text


@pytest.mark.parametrize("failure", ["no node", pytest.param("no keys", marks=pytest.mark.extended)])
async def test_a_failed_change_of_trust_keeps_the_policy_and_the_checkpoints(
    watched: Watched, failure: str
) -> None:
    await watched.open(DOCUMENT)
    await watched.badges(CONTENT)
    await watched.open("/console/trust")
    await watched.page.wait_for_selector("#policy [role=status]:not(:empty)")
    stored = await watched.page.evaluate("() => ({ ...localStorage })")
    assert len(stored) > 1

    async def fail(route: Route) -> None:
        await (route.abort() if failure == "no node" else route.fulfill(json={"log": None, "replicas": []}))

    await watched.page.route("**/v1/cluster/keys", fail)
    await watched.page.click("text=Trust what the cluster states now")
    await watched.page.wait_for_selector("text=Not saved")
    assert await watched.page.evaluate("() => ({ ...localStorage })") == stored


async def test_a_write_is_repeated_only_on_request(watched: Watched, node: ServedNode) -> None:
    ledger, page = node.ledger("pressed", "t"), watched.page

    async def count_after(action: Awaitable[None]) -> int:
        async with page.expect_navigation():
            await action
        counted = {"statement": "SELECT VALUE COUNT(*) FROM t"}
        return node.ask("POST", f"/v1/ledgers/{ledger}/query", counted).json["rows"][0]

    await watched.open(f"/console/ledgers/{ledger}/query")
    await page.fill("#statement", "INSERT INTO t VALUE\n{'n': ?}")
    await page.fill("#parameters", "1")
    assert await count_after(page.click("button >> text=Run")) == 1
    assert await count_after(page.click("button >> text=Run")) == 1
    assert await count_after(page.press("#statement", "Control+Enter")) == 1
    assert await count_after(page.press("#parameters", "Enter")) == 1
    assert await count_after(page.click("text=Write a second time")) == 2
    assert await count_after(page.click("button >> text=Run")) == 2
    for count, parameter in ((3, "2"), (4, "1")):
        await page.fill("#parameters", parameter)
        assert await count_after(page.press("#parameters", "Enter")) == count


@pytest.mark.extended
async def test_a_statement_is_run_from_the_keyboard(watched: Watched) -> None:
    await watched.open("/console/ledgers/shop/query")
    await watched.page.keyboard.type("SELECT c.owner FROM cars AS c WHERE c.extras IS NOT MISSING")
    await watched.page.keyboard.press("Control+Enter")
    await watched.page.wait_for_selector("[role=status]")
    assert "document.title" in str(await watched.page.text_content("tbody"))
    await watched.page.click("text=Explain")
    await watched.page.wait_for_selector("text=SCAN cars")
    await watched.page.wait_for_load_state()  # The keys work once the scripts have run.
    await watched.page.fill("textarea", "SELECT nonsense FROM")
    await watched.page.keyboard.press("Control+Enter")
    await watched.page.wait_for_selector("[role=alert]")
    assert watched.complaints == []


async def test_a_query_is_complete_only_with_the_proved_rows(watched: Watched, node: ServedNode) -> None:
    page, path = watched.page, "/console/ledgers/bank/query"

    def execute(statement: str, *parameters: Any) -> None:
        answer = node.ask(
            "POST", "/v1/ledgers/bank/query", {"statement": statement, "parameters": parameters}
        )
        assert answer.status == 200, answer.body

    async def run(statement: str) -> tuple[str, list[str]]:
        await page.fill("#statement", statement)
        async with page.expect_navigation():
            await page.click("text=Run")
        ((state, _),) = await watched.badges()
        return state, await page.locator("#result td").all_text_contents()

    node.ledger("bank")
    execute("CREATE TABLE t (n INT, amount DECIMAL(9, 2))")
    execute("CREATE PROVABLE INDEX by_n ON t (n) SUM (amount)")
    odd = {"<b>": {"10": 1e21, "9": 1e-6}, "": "<i>", "7": None, "__proto__": 1}
    execute("INSERT INTO t ?", [{"n": n, "amount": "1.25", **odd} for n in range(40)])
    execute("INSERT INTO t VALUE {'n': 1, 'amount': 5} AT 'erased'")
    erasure = {"table": "t", "key": "erased", "versions": "all", "reason": "asked for"}
    assert node.ask("POST", "/v1/ledgers/bank/erasures", erasure).status == 202
    balance = "SELECT SUM(amount) FROM t WHERE n < 10"

    await watched.open(path)
    assert await run(balance) == ("proved", ["12.50"])
    assert "1 erased" in await page.inner_text("#result .facts")
    state, cells = await run("SELECT * FROM t")
    assert (state, cells.count('"<i>"')) == ("proved", 40)
    assert await run("SELECT n FROM t WHERE n > 99") == ("proved", [])
    assert await run("SELECT MAX(n) FROM t") == ("unknown", ["39"])
    assert await run("SELECT COUNT(*) FROM t WHERE amount > 1") == ("unknown", ["40"])
    assert "CREATE PROVABLE INDEX ON t (amount)" in (await watched.badges())[0][1]

    async def write_first(route: Route) -> None:
        execute("INSERT INTO t VALUE {'n': 1, 'amount': 1}")
        await route.continue_()

    await page.route("**/description", write_first, times=1)
    assert await run(balance) == ("stale", ["12.50"])

    async def alter_the_page(route: Route) -> None:
        await page.eval_on_selector("#result code", "(cell) => cell.textContent = '99'")
        await route.continue_()

    await page.route("**/description", alter_the_page, times=1)
    assert await run(balance) == ("wrong", ["99"])
    assert watched.complaints == []
