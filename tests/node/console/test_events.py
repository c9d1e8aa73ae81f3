"""Audit logs in the console: events, newest first, and a series with its periods."""

import html
import re
from datetime import timedelta
from urllib.parse import unquote

import msgspec
import pytest

from node.console.own_api import OwnApi
from stele.period.records import Beginning, Deletion, End, Settings
from tests.node.console.test_questions import KEYS, followed, get
from tests.node.guarded import Guarded

EVENTS = "/console/ledgers/logs/tables/events/events"
LINKS = r'<td class="key"><a href="[^"]*/documents/([^"]*)'
PERIODS = r'data-period="([^"]*)" data-state="([^"]*)'
TIMED = [
    "2026-03-30T23:59:59.999999Z-a",
    *(f"2026-03-31T00:00:00.000000Z-{number:02}" for number in range(8)),
    "2026-03-31T17:00:59.500000Z-a",
    "2026-03-31T17:01:00.000000Z-a",
    "2026-04-01T00:00:00.000000Z-a",
    "2999-01-01T00:00:00.000000Z-a",
]
ERASED = [TIMED[0], TIMED[4], TIMED[5], TIMED[-1]]
HOSTILE = "<script>alert(1)</script>\u202e"


def write(node, method, path, body=None):
    answer = node.send(node.admin, method, f"/v1/ledgers/{path}", body)
    assert answer.status < 300, answer.body
    return answer.json


def fill(node, ledger, table, documents):
    write(node, "PUT", f"{ledger}/tables/{table}")
    puts = [{"op": "put", "table": table, "key": key, "data": data} for key, data in documents.items()]
    write(node, "POST", f"{ledger}/transactions", {"operations": puts})


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()
    write(served, "PUT", "logs")
    fill(served, "logs", "events", {key: {"message": HOSTILE, "host": "a"} for key in TIMED})
    fill(served, "logs", "mixed", {key: {} for key in ("!first", "42", TIMED[1], "untimed-1")})
    fill(served, "logs", "plain", {"ada": {}})
    for key in ERASED:
        erasure = {"table": "events", "key": key, "versions": "all", "reason": "asked for"}
        write(served, "POST", "logs/erasures", erasure)
    yield served
    served.stop()


def events(node, token=None, path=EVENTS, **query):
    return [unquote(key) for key in followed(node, LINKS, path, token, **query)]


@pytest.mark.parametrize(
    ("bounds", "keys"),
    [
        ({}, TIMED),
        ({"since": "2026-03-31", "until": "2026-03-31"}, TIMED[1:11]),
        ({"until": "2026-03-31 17:00"}, TIMED[:10]),
        ({"since": "2026-03-31 19:00:59.5 Europe/Berlin", "until": "2998-01-01"}, TIMED[9:12]),
        ({"since": "2026-04-02", "until": "2026-04-03"}, []),
    ],
)
def test_pages_lead_through_a_range_newest_first(node, monkeypatch, bounds, keys):
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 3)
    assert events(node, **bounds) == keys[::-1]


def test_pages_go_on_where_the_node_ends_its_scan_early(node, monkeypatch):
    monkeypatch.setattr("storage.limits.SCAN_ROWS_MAX", 8)
    monkeypatch.setattr("node.api.v1.documents.EMPTY_PAGES_MAX", 1)
    assert events(node) == TIMED[::-1]


def test_too_many_erased_events_are_linked(node, monkeypatch):
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 1)
    text = get(node, EVENTS, before=TIMED[6])
    link = re.search('data-erased>[^<]*<a href="([^"]+)', text)[1]
    assert set(ERASED[1:3]) <= set(followed(node, KEYS, html.unescape(link)))


def test_a_reader_of_one_table_sees_its_events_as_text(node):
    clerk = node.token("clerk", "reader", ledger="logs", table="events")
    assert events(node, clerk) == TIMED[::-1]
    text = get(node, EVENTS, clerk)
    assert re.search(r"data-erased>4 ", text)
    assert "<script>alert" not in text
    assert "&lt;script&gt;alert" in text
    assert "data-untimed" not in text
    get(node, "/console/ledgers/logs/tables/mixed/events", clerk, status=403)


def test_keys_without_a_time_are_listed_or_linked(node):
    tables = "/console/ledgers/logs/tables"
    assert events(node, path=f"{tables}/mixed/events") == ["42", TIMED[1]]
    notice = re.search("data-untimed>(.*?)</p>", get(node, f"{tables}/mixed/events"), re.DOTALL)[1]
    pages = [get(node, html.unescape(link)) for link in re.findall('href="([^"]+)', notice)]
    assert [re.findall(KEYS, text)[0] for text in pages] == ["!first", "untimed-1"]
    assert "data-events" in get(node, f"{tables}/events")
    assert "data-events" not in get(node, f"{tables}/plain")


@pytest.mark.parametrize("text", ["soon", "2026-02-30", "2026-03-31 Mars/Base", "0001-01-01 00:00 +02:00"])
def test_an_invalid_time_is_explained(node, text):
    assert 'role="alert"' in get(node, EVENTS, status=400, since=text)


@pytest.fixture(scope="module")
def series(node):
    """The states of the periods of the series `audit`, newest first."""
    names = [f"audit-2026-01-{day:02}" for day in range(1, 8)]
    ids = {name: write(node, "PUT", name)["id"] for name in names[2:]}
    listed = dict.fromkeys(names, "0" * 32) | {name: ids[name] for name in names[3:]}
    records = [Settings("day", keep_days=1, exports=True)]
    records += [Beginning(name, listed[name]) for name in names[:6]]
    records += [End(name, listed[name], 9 if name == names[3] else 1, "00") for name in names[:5]]
    records += [Deletion(names[0], listed[names[0]], 1, "00", "first.export"), {"kind": HOSTILE}]
    write(node, "PUT", "audit-periods")
    documents = {f"{number:08}": msgspec.to_builtins(record) for number, record in enumerate(records)}
    fill(node, "audit-periods", "period_records", documents)
    fill(node, names[5], "events", {TIMED[1]: {}})
    write(node, "PUT", names[4], {"quota_size_bytes": 1})
    states = ["deleted", "missing", "replaced", "shortened", "ended", "open", "not in the list"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("stele.period.records.CLOCKS_DIFFER_MAX", timedelta(days=1))  # Ends the retention.
        yield [*zip(names, states, strict=True)][::-1]


def listed_links(node, token=None):
    return re.findall('class="key"><a href="/console/([^"]*)', get(node, "/console/ledgers", token))


def test_a_series_has_one_row_and_a_page_of_its_periods(node, series, monkeypatch):
    assert [link for link in listed_links(node) if "audit" in link] == ["series/audit"]
    paths, ask = [], OwnApi.ask
    monkeypatch.setattr(OwnApi, "ask", lambda *given: paths.append(given[3]) or ask(*given))
    text = get(node, "/console/series/audit")
    assert not [
        path for path in paths if "audit-2026" in path and not path.endswith(("/tables", "/retention"))
    ]
    assert text.count("data-fault") == 4
    assert "first.export" in text
    assert "<script>alert" not in text
    assert events(node, path=re.findall('href="([^"]*/events/events)"', text)[1]) == [TIMED[1]]
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 3)
    monkeypatch.setattr("node.limits.PAGE_LIMIT_MAX", 4)
    assert followed(node, PERIODS, "/console/series/audit") == series


def test_a_period_that_the_reader_may_not_see_is_not_missing(node, series):
    token = node.token("lister", "reader", ledger="audit-periods")
    assert "/console/series/audit" in get(node, "/console/ledgers", token)
    states = [state for _, state in followed(node, PERIODS, "/console/series/audit", token)]
    assert states == ["open", "ended", "ended", "ended", "ended", "deleted"]


def test_a_reader_without_a_role_on_the_list_sees_their_periods(node, series):
    names = [name for name, state in series if state in ("open", "ended")]
    tokens = [node.token("customer", "reader", ledger=name) for name in names]
    assert listed_links(node, tokens[0]) == ["series/audit"]
    assert followed(node, PERIODS, "/console/series/audit", tokens[0]) == [
        (name, "unknown") for name in names
    ]
    get(node, "/console/series/other", tokens[0], status=403)


def test_ledgers_that_are_only_named_like_a_series_stay_in_sight(node):
    for name in ("pay-periods", "sales-2025", "sales-2026", "tax-periods", "tax-2026"):
        write(node, "PUT", name)
    links = listed_links(node)
    assert {"ledgers/pay-periods", "ledgers/sales-2025", "ledgers/sales-2026", "series/tax"} <= set(links)
    text = get(node, "/console/series/tax")
    assert '"/console/ledgers/tax-periods"' in text
    assert '"/console/ledgers/tax-2026"' in text
    get(node, "/console/series/none", status=404)


def test_an_erased_record_of_the_list_is_a_fault(node):
    write(node, "PUT", "gaps-periods")
    fill(node, "gaps-periods", "period_records", {"0": msgspec.to_builtins(Settings("day"))})
    assert "data-fault" not in get(node, "/console/series/gaps")
    erasure = {"table": "period_records", "key": "0", "versions": "all", "reason": "asked for"}
    write(node, "POST", "gaps-periods/erasures", erasure)
    assert "data-fault" in get(node, "/console/series/gaps")


SEARCH = "/console/series/app/events"


@pytest.fixture(scope="module")
def late(node):
    """A series whose April has events of March, and one that March has, too."""
    nested, dotted = {"user": {"id": 7}, "action": "login"}, {"user.id": "7", "action": "export"}
    periods = {
        "app-2026-03": {TIMED[0]: nested, TIMED[2]: dotted, TIMED[3]: {"user": {"id": 8}}},
        "app-2026-04": {TIMED[1]: dotted, TIMED[2]: dotted, TIMED[11]: nested, "untimed-1": nested},
    }
    ids = {name: write(node, "PUT", name)["id"] for name in (*periods, "app-periods")}
    for name, documents in periods.items():
        fill(node, name, "events", documents)
    records = [Settings("month", keep_days=400), *(Beginning(name, ids[name]) for name in periods)]
    records.append(End("app-2026-03", ids["app-2026-03"], write(node, "GET", "app-2026-03")["size"], "00"))
    documents = {f"{number:08}": msgspec.to_builtins(record) for number, record in enumerate(records)}
    fill(node, "app-periods", "period_records", documents)
    write(node, "PUT", "app-2026-03", {"deletion_protection": False})


@pytest.mark.parametrize("rows", [1, 2, 50])
def test_a_search_finds_late_events_in_both_spellings(node, late, monkeypatch, rows):
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", rows)
    day, user = {"since": "2026-03-31", "until": "2026-03-31"}, {"field": "user.id", "value": "7"}
    own = [TIMED[2], TIMED[2], TIMED[1]]
    assert events(node, path=SEARCH, **day) == [TIMED[3], *own]
    assert events(node, path=SEARCH, **day, **user) == own
    assert events(node, path=SEARCH, **user) == ["untimed-1", TIMED[11], *own, TIMED[0]]
    assert events(node, path=EVENTS.replace("logs", "app-2026-03"), **user) == [TIMED[2], TIMED[0]]


def test_a_search_names_the_periods_that_it_lacks(node, series, late, monkeypatch):
    def gaps(path, token=None, **query):
        return {*", ".join(re.findall("data-gap>([^:]*)", get(node, path, token, **query))).split(", ")} - {
            ""
        }

    lacking = {name for name, state in series if state != "open"}
    assert gaps("/console/series/audit/events") == {"audit", *lacking}
    assert gaps(SEARCH, field="action", value="?{0}'") == set()
    assert "No event" in get(node, SEARCH, status=400, field="a?{0}'", value="'")
    both = {"app-2026-03", "app-2026-04"}
    assert gaps(SEARCH, node.token("outsider", "reader", ledger="app-periods")) == both
    monkeypatch.setattr("node.console.series_events_page.CONSOLE_SERIES_SEARCH_S", -1)
    assert gaps(SEARCH) == both


@pytest.mark.parametrize("query", [{"since": "soon"}, {"field": "a..b"}, {"field": "a." * 20 + "a"}])
def test_an_invalid_search_is_refused(node, late, query):
    get(node, SEARCH, status=400, **query)


def test_a_change_or_a_hold_replaces_the_date_of_deletion(node, late):
    def kept():
        return re.findall('data-kept="([^"]*)', get(node, "/console/series/app"))

    assert kept() == []
    write(node, "PUT", "app-2026-03/tables/more")
    assert kept() == ["later"]
    write(node, "POST", "app-2026-03/tables/more/holds", {"reason": "case"})
    assert kept() == ["held"]
    write(node, "POST", "app-periods/tables/period_records/holds", {"reason": "case"})
    assert kept() == ["held", "held"]
