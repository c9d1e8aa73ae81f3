"""The file and the later pages of a search have what its first page has found."""

import asyncio
import html
import re
from datetime import UTC, datetime, timedelta
from http.client import IncompleteRead

import pytest

from node.api.edge.answers import begin_stream
from node.service.statement_reads import StatementReads
from stele.format.event_keys import time_prefix
from tests.node.console.test_events import LINKS, events, fill, write
from tests.node.console.test_questions import get
from tests.node.console.test_search_forms import alert, rows
from tests.node.guarded import Guarded

LEDGER = "/console/ledgers/shop-2026"
DAY = {"since": "2026-03-31", "until": "2026-03-31"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    for path in ("shop-periods", "shop-2026", "shop-periods/tables/period_records"):
        write(served, "PUT", path)
    yield served
    served.stop()


def searches(table):
    return [(f"{LEDGER}/tables/{table}/events", {}), ("/console/series/shop/events", {"table": table})]


def link(text, mark):
    return html.unescape(re.search(f'{mark} href="([^"]+)', text)[1])


def erase(node, table, key):
    write(node, "POST", "shop-2026/erasures", {"table": table, "key": key, "versions": "all", "reason": "x"})


def test_links_keep_the_instants_and_the_block(node, monkeypatch):
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 2)
    now = datetime.now(UTC)
    late, *keys = [f"{time_prefix(now - timedelta(minutes=count))}-a" for count in (9, 3, 2, 1)]
    fill(node, "shop-2026", "recent", {key: {"n": 1} for key in keys})
    pages = [
        get(node, path, since="1h", **query, **narrowed)
        for path, query in searches("recent")
        for narrowed in ({}, {"field": "n", "value": "1"})
    ]
    activity = get(node, f"{LEDGER}/activity", since="1h", table="recent")
    write(node, "PUT", f"shop-2026/tables/recent/documents/{late}", {"n": 1})
    write(node, "PUT", "shop-2027")
    fill(node, "shop-2027", "recent", {late: {"n": 1}})

    class Tomorrow(datetime):
        @classmethod
        def now(cls, tz=None):
            return now + timedelta(days=1)

    monkeypatch.setattr("stele.common.time_spans.datetime", Tomorrow)
    for first in pages:
        second = get(node, link(first, 'rel="next"'))
        assert len(re.findall(LINKS, second)) == 1
        for text in (first, second):
            saved = rows(get(node, link(text, 'class="download"')))
            assert [row["_key"] for row in saved if row["_key"]] == keys[::-1]
    for text in (activity, get(node, link(activity, 'rel="next"'))):
        saved = rows(get(node, link(text, 'class="download"')))
        assert sorted(row["key"] for row in saved if row["key"]) == keys


def test_a_file_notes_an_event_that_was_erased_after_its_page(node):
    keys = [f"2026-03-31T0{hour}:00:00.000000Z-a" for hour in (1, 2)]
    fill(node, "shop-2026", "erased", {key: {"n": 1} for key in keys})
    pages = [get(node, path, **query) for path, query in searches("erased")]
    erase(node, "erased", keys[0])
    for text in pages:
        saved = rows(get(node, link(text, 'class="download"')))
        assert [row["_key"] for row in saved if row["_key"]] == keys[1:]
        assert any("were erased" in row["_note"] for row in saved)


def test_an_erasure_during_a_download_fails_it(node, monkeypatch):
    key = "2026-03-31T01:00:00.000000Z-a"
    fill(node, "shop-2026", "racing", {key: {"n": 1}})

    async def erase_then_begin(*arguments):
        await asyncio.to_thread(erase, node, "racing", key)
        return await begin_stream(*arguments)

    monkeypatch.setattr("node.console.event_file.begin_stream", erase_then_begin)
    with pytest.raises((IncompleteRead, ConnectionResetError)):
        get(node, f"{LEDGER}/tables/racing/events/csv")


@pytest.mark.parametrize(
    ("table", "key"),
    [
        ("seconds", "2026-03-31T23:30:00Z"),
        ("millis", "2026-03-31T23:30:00.500Z-a"),
        ("east", "2026-04-01T01:00:00+02:00"),
        ("west", "2026-03-30T23:30:00.000000-05:00-a"),
        ("pandas", "2026-03-31 12:00:00"),
    ],
)
def test_a_time_of_another_form_is_refused_by_page_and_file(node, table, key):
    other = "2026-02-01T00:00:00.000000Z"
    fill(node, "shop-2026", table, {key: {}, other: {}})
    for path, query in searches(table):
        for bounds in (DAY, {"since": "2026-03-31"}, {}):
            assert key in alert(get(node, path, status=400, **query, **bounds))
            get(node, f"{path}/csv", status=400, **query, **bounds)
        assert events(node, path=path, until="2026-02-01", **query) == [other]
    assert key in get(node, f"{LEDGER}/tables/{table}")


def test_page_and_file_say_if_the_keys_around_a_bound_were_not_checked(node, monkeypatch):
    fill(node, "shop-2026", "huge", {"2026-03-31T01:00:00.000000Z-a": {"n": 1}})
    for path, query in searches("huge"):
        assert "may be missing" not in get(node, path, **query, **DAY)
    monkeypatch.setattr("node.console.event_search.CONSOLE_KEY_SEARCH_S", 0.001)
    monkeypatch.setattr(StatementReads, "page", lambda *_: asyncio.Future())
    for path, query in searches("huge"):
        assert "may be missing" in get(node, path, **query, **DAY)
        saved = rows(get(node, f"{path}/csv", **query, **DAY))
        assert any("may be missing" in row["_note"] for row in saved)


def test_the_activity_keeps_its_filters_and_explains_few_results(node):
    fill(node, "shop-2026", "stock", {"a": {}})
    path = f"{LEDGER}/activity"
    text = get(node, path, table="stock", by="Admin", since="7d")
    assert html.unescape(re.search('href="([^"]+)">All<', text)[1]) == f"{path}?table=stock&by=Admin"
    assert "data-exact" in text
    assert "data-exact" in get(node, path, table="stock", key="a ")
    assert "data-exact" not in get(node, path, table="stock", key="a")
    assert "2026-03-31" in alert(get(node, path, status=400, until="20261231"))
    assert "mirror" not in get(node, f"{path}/csv", until="2001-01-01")
