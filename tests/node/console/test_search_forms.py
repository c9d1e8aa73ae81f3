"""The forms of events and of the activity say how they were read, or why they were not."""

import asyncio
import csv
import html
import io
import random
import re
from urllib.parse import urlencode

import pytest

from node.api.edge.answers import begin_stream
from tests.node.console.browser import Watched, started_browser
from tests.node.console.test_events import events, fill, write
from tests.node.console.test_questions import CHANGES, KEYS, followed, get
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system

LEDGER = "/console/ledgers/ward-2026"
ACTIVITY, EVENTS, SERIES = (
    f"{LEDGER}/activity",
    f"{LEDGER}/tables/events/events",
    "/console/series/ward/events",
)
_random = random.Random(1)
LOGGED = {
    f"2026-03-{30 + n // 12}T{n % 12 * 2:02}:00:09.557123Z-a": {
        "account": {"id": n % 3} if n % 5 else "closed",
        "tags": _random.sample(["a", "b", "ab"], n % 3),
        **({"note": _random.choice(["void", "=ok"])} if n % 4 == 0 else {}),
    }
    for n in range(24)
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    for ledger in ("ward-periods", "ward-2026"):
        write(served, "PUT", ledger)
    write(served, "PUT", "ward-periods/tables/period_records")
    fill(served, "ward-2026", "events", LOGGED)
    fields = {"fields": ["fee DECIMAL(20,2)", "seen TIMESTAMP"]}
    served.patients = write(served, "PUT", "ward-2026/tables/patients", fields)["id"]
    path, context = (
        "/v1/ledgers/ward-2026/tables/patients/documents/ada",
        {"Stele-Context": '{"user":"u-77"}'},
    )
    content = {"fee": "5.10", "seen": "2026-03-31T17:00:00Z"}
    assert served.send(served.admin, "PUT", path, content, **context).status == 201
    yield served
    served.stop()


def rows(text):
    return [*csv.DictReader(io.StringIO(text.removeprefix("\ufeff")))]


def alert(text):
    return html.unescape(re.search('class="problem" role="alert">([^<]*)', text)[1])


@pytest.mark.parametrize("path", [EVENTS, SERIES])
@pytest.mark.parametrize(
    ("field", "comparison", "value", "model"),
    [
        ("", "is", "", lambda event: True),
        ("tags", "is", "a", lambda event: "a" in event["tags"]),
        ("tags", "is not", "a", lambda event: "a" not in event["tags"]),
        ("tags", "contains", "A", lambda event: "a" in "".join(event["tags"])),
        ("note", "is not", "void", lambda event: event.get("note") != "void"),
        ("note", "is", "other", lambda event: False),
        ("account.id", "at least", "1 ", lambda event: event["account"] in ({"id": 1}, {"id": 2})),
    ],
)
def test_pages_and_file_of_events_equal_a_model(node, monkeypatch, path, field, comparison, value, model):
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 7)
    monkeypatch.setattr("node.console.event_file.CONSOLE_CSV_PART_EVENTS", 5)
    query = {"field": field, "comparison": comparison, "value": value, "until": "2026-03-31 18:00"}
    keys = [key for key, event in reversed(LOGGED.items()) if model(event) and key < "2026-03-31T19"]
    assert events(node, path=path, **query) == keys
    saved = [row for row in rows(get(node, f"{path}/csv", **query)) if row["_key"]]
    notes = [LOGGED[key].get("note", "").replace("=", "'=") for key in keys]
    assert [(row["_key"], row.get("note", "")) for row in saved] == [*zip(keys, notes, strict=True)]


def test_a_file_of_events_is_of_one_block(node, monkeypatch):
    fill(node, "ward-2026", "growing", {"2026-03-30T00:00:00.000000Z-a": {"n": 1}})

    async def write_then_begin(*arguments):
        path = "ward-2026/tables/growing/documents/2026-03-31T00:00:00.000000Z-a"
        await asyncio.to_thread(write, node, "PUT", path, {"without_column": 2})
        return await begin_stream(*arguments)

    monkeypatch.setattr("node.console.event_file.begin_stream", write_then_begin)
    assert [row["n"] for row in rows(get(node, f"{LEDGER}/tables/growing/events/csv"))] == ["1"]


REVERSED = {"since": "2026-04-02", "until": "2026-03-01"}


@pytest.mark.parametrize(
    ("paths", "query", "status", "cause"),
    [
        ((EVENTS, SERIES), {"field": "Tags", "value": "a"}, 400, "mean tags?"),
        ((EVENTS, SERIES), {"field": "acount.id", "comparison": "is not", "value": "1"}, 400, "account.id?"),
        ((EVENTS, SERIES), {"value": "ada"}, 400, "ada"),
        ((EVENTS, SERIES, ACTIVITY), REVERSED, 400, "2 April 2026"),
        ((EVENTS, SERIES, ACTIVITY), {"until": "31.3.2026"}, 400, "31.3.2026"),
        ((ACTIVITY,), {"since": "3", "until": "2"}, 400, "block 3"),
        ((SERIES, ACTIVITY), {"table": "Events"}, 404, "mean events?"),
        ((ACTIVITY,), {"table": "patients@99"}, 404, "patients@99"),
    ],
)
def test_a_mistake_is_named_and_gives_no_rows(node, paths, query, status, cause):
    for path in paths:
        assert cause in alert(get(node, path, status=status, **query))
        get(node, f"{path}/csv", status=status, **query)


def test_a_table_is_found_by_its_id(node):
    assert followed(node, CHANGES, ACTIVITY, table=node.patients) == ["ada?version=0"]
    assert events(node, path=SERIES, table="events@1") == [*reversed(LOGGED)]


def test_a_suggestion_names_only_tables_of_the_readers_roles(node):
    clerk = node.token("clerk", "reader", ledger="ward-2026", table="events")
    assert "mean events?" in alert(get(node, ACTIVITY, clerk, status=403, table="Events"))
    assert "patients" not in alert(get(node, ACTIVITY, clerk, status=403, table="patient"))


@pytest.mark.extended
@pytest.mark.asyncio
async def test_the_keyboard_finds_a_row_by_what_its_page_displays(node):
    async with started_browser() as browser:
        context = await browser.new_context()
        await context.add_cookies([{"name": "stele-token", "value": node.admin, "url": node.url}])
        watched = Watched(page := await context.new_page(), node.url)

        async def enter(path, **typed):
            await watched.open(path)
            for name, text in typed.items():
                await page.focus(f"[name={name}]")
                await page.keyboard.type(text)
            async with page.expect_navigation():
                await page.keyboard.press("Enter")

        await enter(ACTIVITY, since="7d", table=node.patients)
        shown = await page.inner_text(".activity time")
        await enter(ACTIVITY, since=shown, until=shown)
        assert await page.inner_text("[data-key]") == "ada"
        assert shown[11:] in await page.inner_text("[data-meaning]")
        saved = rows((await watched.download("a.download"))[1].decode())
        assert (saved[0]["key"], saved[0]["claimed_user"]) == ("ada", "u-77")
        await enter(f"{LEDGER}/tables/patients", as_of=shown)
        assert re.findall(KEYS, await page.content()) == ["ada"]

        for path in (EVENTS, SERIES):
            await enter(path, until="0s", field="tags", value="a")
            times = await page.locator("td.key").all_inner_texts()
            assert len(times) == sum("a" in each["tags"] for each in LOGGED.values())
            await enter(path, since=times[0], until=times[0])
            assert await page.locator("td.key").all_inner_texts() == times[:1]
            await enter(path, field="Tags", value="a")
            assert "tags" in await page.inner_text(".problem")
            assert await page.input_value("[name=field]") == "Tags"
        await watched.open(f"{ACTIVITY}?{urlencode(REVERSED)}")
        assert await page.locator(".problem").count() == 1
