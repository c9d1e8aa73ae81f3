"""An auditor's questions: sorted and filtered tables, totals, the activity, and former values in blocks."""

import csv
import html
import io
import json
import re
from decimal import Decimal
from urllib.parse import urlencode

import pytest

from node.console.chart import CONSOLE_BARS_MAX, chart_of
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system

API = "/v1/ledgers/firm"
LEDGER = "/console/ledgers/firm"
ODD = 'a"b?{0}'
AMOUNTS = {f"k{n:02}": Decimal("123456789012345678.01") - n * 7 % 11 for n in range(12)}
KEYS = r'data-fact="key"><a[^>]*>([^<]*)'
CHANGES = r"data-key href=\"[^\"]*/documents/([^\"&]*)"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    served = Guarded(tmp_path_factory.mktemp("node"), {"access_control": True}).start()

    def write(method, path, body=None, token=None, **headers):
        answer = served.send(token or served.admin, method, API + path, body, **headers)
        assert answer.status < 300, answer.body
        return answer.json

    write("PUT", "")
    write("PUT", "/tables/bills", {"fields": ["amount DECIMAL(20,2)", "due DATE"]})
    write("PUT", "/tables/salaries")
    puts = [
        {
            "op": "put",
            "table": "bills",
            "key": key,
            "data": {"amount": str(amount), "due": f"2026-01-{n + 1:02}"},
        }
        for n, (key, amount) in enumerate(AMOUNTS.items())
    ]
    served.loaded = write("POST", "/transactions", {"operations": puts})["seq"]
    for key, data in (("boss", {"pay": 0.1, ODD: "50%'"}), ("cook", {"pay": 0.2, ODD: "500"}), ("temp", {})):
        write("PUT", f"/tables/salaries/documents/{key}", data)
    ada = served.token("ada", "writer", ledger="firm")
    forged = {"committed_at": "2001-01-01T00:00:00Z", "claimed": {"user": "eve"}}
    headers = {"Stele-Context": json.dumps(forged)}
    served.changed = write("PUT", "/tables/bills/documents/k00", {"amount": "5"}, ada, **headers)["seq"]
    write("PUT", "/tables/bills/documents/private", {"note": "forget me"})
    served.deleted = write("DELETE", "/tables/bills/documents/private")["seq"]
    write("PUT", "/tables/bills/documents/lost", {"amount": "1", "note": "forget me"})
    for key in ("private", "lost"):
        write("POST", "/erasures", {"table": "bills", "key": key, "versions": "all", "reason": "asked for"})
    served.clerk = served.token("clerk", "reader", ledger="firm", table="bills")
    yield served
    served.stop()


def get(node, path, token=None, status=200, **query):
    target = f"{path}?{urlencode(query)}" if query else path
    answer = node.ask("GET", target, None, {"Cookie": f"stele-token={token or node.admin}"})
    assert answer.status == status, answer.body
    return answer.body.decode()


def followed(node, pattern, path, token=None, **query):
    """What the pattern finds on a page and on all that follow it."""
    text = get(node, path, token, **query)
    found = re.findall(pattern, text)
    while link := re.search('rel="next" href="([^"]+)"', text):
        text = get(node, html.unescape(link[1]), token)
        found += re.findall(pattern, text)
    return found


def total(text):
    return Decimal(re.search(r'class="total"[^>]*>[^<]*<strong>([^<]*)', text)[1])


def test_a_table_is_sorted_filtered_and_totalled_over_all_pages(node, monkeypatch):
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 5)
    bills, then = f"{LEDGER}/tables/bills", {"as_of": node.loaded}
    by_amount = sorted(AMOUNTS, key=lambda key: -AMOUNTS[key])
    assert followed(node, KEYS, bills, sort="amount", order="descending", **then) == by_amount
    assert total(get(node, bills, total="amount", **then)) == sum(AMOUNTS.values())
    late = {"field": "due", "comparison": "at least", "value": "2026-01-04", "total": "amount"}
    assert followed(node, KEYS, bills, node.clerk, **late) == [*AMOUNTS][3:]
    assert total(get(node, bills, **late)) == sum([*AMOUNTS.values()][3:])
    now = get(node, bills, sort="amount")
    assert re.findall(KEYS, now)[0] == "k00"
    assert re.search(r"data-erased>1 ", now)
    assert followed(node, KEYS, bills, field="_by", value="ada") == ["k00"]
    assert 'role="alert"' in get(node, bills, status=400, field="due", value="tomorrow")


def test_names_and_values_stay_text(node):
    salaries = f"{LEDGER}/tables/salaries"
    for field, comparison, value, keys in (
        (ODD, "is", "50%'", ["boss"]),
        (ODD, "is", "500", ["cook"]),
        (ODD, "contains", "0%", ["boss"]),
        ("pay", "is", "0.1", ["boss"]),
        ("pay", "is not", "0.1", ["cook", "temp"]),
        ("pay", "at least", "0.15", ["cook"]),
        ("pay", "is", "' OR ''='", []),
    ):
        assert followed(node, KEYS, salaries, field=field, comparison=comparison, value=value) == keys, value
    assert total(get(node, salaries, total="pay", sort=ODD)) == Decimal("0.3")


def test_values_of_several_types_are_sorted_by_value_and_never_skipped(node):
    values = {"a": "100.00", "b": 20, "c": "9.50", "d": "1,250.00", "e": None}
    documents = {f"/tables/t/documents/{key}": {"n": value} for key, value in values.items()}
    for path, body in {"": None, "/tables/t": None, **documents}.items():
        assert node.send(node.admin, "PUT", f"/v1/ledgers/mixed{path}", body).status == 201
    table = "/console/ledgers/mixed/tables/t"
    assert followed(node, KEYS, table, sort="n") == [*"cbade"]
    assert followed(node, KEYS, table, field="n", comparison="is not", value="9.5") == [*"abde"]
    at_least = {"field": "n", "comparison": "at least", "value": "15"}
    for query in ({"total": "n"}, at_least, at_least | {"sort": "n"}, {"field": "n", "value": "1250"}):
        assert "“d”" in get(node, table, status=422, **query)


def test_a_row_names_its_writer_and_a_context_cannot_pass_for_a_source(node):
    for path in (
        "tables/bills?prefix=k00",
        "tables/bills/documents/k00",
        f"blocks/{node.changed}",
        "activity",
    ):
        text = get(node, f"{LEDGER}/{path}")
        assert (">ada<" in text, "claimed user" in text, 'datetime="2001' in text) == (True, False, False), (
            path
        )


def test_the_activity_is_paged_and_shows_only_what_its_reader_may_read(node, monkeypatch):
    activity = f"{LEDGER}/activity"
    assert not re.search("salaries|boss|forget me", get(node, activity, node.clerk))
    assert not re.search(CHANGES, get(node, activity, node.clerk, status=403, table="salaries"))
    assert followed(node, CHANGES, activity, table="salaries", key="cook") == ["cook?version=0"]
    changed = get(node, activity, by="ada")
    assert re.findall("<(?:del|ins)>&#34;([^&]*)", changed) == [str(AMOUNTS["k00"]), "5.00", "2026-01-01"]
    assert followed(node, CHANGES, activity, since=node.changed, until=node.changed) == ["k00?version=1"]
    assert 'role="alert"' in get(node, activity, status=400, since="last week")
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 5)
    found = followed(node, CHANGES, activity, node.clerk, since="7d")
    assert found[:4] == ["lost?version=0", "private?version=1", "private?version=0", "k00?version=1"]
    assert sorted(found[4:]) == [f"{key}?version=0" for key in AMOUNTS]


def downloaded(node, ledger, token=None, **query):
    return [*csv.DictReader(io.StringIO(get(node, f"{ledger}/activity/csv", token, **query)[1:]))]


@pytest.mark.parametrize("role", ["reader", "auditor"])
def test_small_parts_and_pages_lose_no_act(node, monkeypatch, role):
    token, activity = node.token(f"a-{role}", role, ledger="firm"), f"{LEDGER}/activity"
    entry = r'data-(?:act|key href)="[^<]*'
    whole, file = followed(node, entry, activity, token), downloaded(node, LEDGER, token)
    assert [sum(word in each for each in whole) for word in ('"erasure"', "k00")] == [2, 2]
    assert len([row for row in file if row["operation"] != "note"]) == len(whole)
    assert (str(AMOUNTS["k00"]) in str(file)) == (role == "reader")
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 5)
    monkeypatch.setattr("node.api.v1.acts.PAGE_BLOCKS_MAX", 3)
    monkeypatch.setattr("node.console.activity_page.CONSOLE_SEARCH_S", 0)
    monkeypatch.setattr("node.console.activity_file.CONSOLE_CSV_PART_CHANGES", 5)
    assert followed(node, entry, activity, token) == whole
    assert downloaded(node, LEDGER, token)[: len(whole)] == file[: len(whole)]
    assert re.search('(?s)http-equiv="refresh".*<progress', get(node, activity, token, by="ada"))
    assert len(followed(node, entry, activity, token, by="ada")) == 1


def test_a_download_has_no_formulas_and_no_hidden_tables(node):
    assert not re.search("salaries|boss|forget me|asked for", str(downloaded(node, LEDGER, node.clerk)))
    assert [row["operation"] for row in downloaded(node, LEDGER, since=2026)] == ["note"]
    get(node, f"{LEDGER}/activity/csv", status=400, since="last week")
    for path in ("", "/tables/t"):
        node.send(node.admin, "PUT", f"/v1/ledgers/sheet{path}")
    context = {"Stele-Context": '{"user":"u-4"}'}
    node.send(node.admin, "PUT", "/v1/ledgers/sheet/tables/t/documents/=A1", {"n": -1}, **context)
    row = downloaded(node, "/console/ledgers/sheet", by="u-4")[0]
    assert (row["key"], row["before"], row["after"]) == ("'=A1", "", '{"n":-1}')
    assert "claimed user" in get(node, "/console/ledgers/sheet/activity", by="u-4")


@pytest.mark.parametrize("first", ["0001-01-01T00:00", "9998-01-01T00:00", "9999-12-31T23:58"])
def test_each_change_lies_in_one_bar(first):
    times = [f"{first}:00.000000Z", "9999-12-31T23:59:00.000000Z", "9999-12-31T23:59:59.999999Z"]
    bars = chart_of(times).bars
    assert len(bars) <= CONSOLE_BARS_MAX
    assert sum(bar.changes for bar in bars) == len(times)
    assert all(bar.changes == sum(bar.since <= each <= bar.until for each in times) for bar in bars)


def test_a_block_shows_former_values_only_to_readers(node):
    auditor, former = node.token("auditor", "auditor", ledger="firm"), str(AMOUNTS["k00"])
    assert f"<del>&#34;{former}" in get(node, f"{LEDGER}/blocks/{node.changed}")
    assert former not in get(node, f"{LEDGER}/blocks/{node.changed}", auditor)
    assert "forget me" not in get(node, f"{LEDGER}/blocks/{node.deleted}")


def test_a_ledger_shows_the_troubles_and_gaps_of_its_source(node):
    def put(path, body=None, **headers):
        assert node.send(node.admin, "PUT", f"/v1/ledgers/mirror{path}", body, **headers).status < 300

    tables = {
        "a": {"sql_name": "public.a", "is_published": True, "reason": {"texts": ["a column has changed"]}},
        "b": {"sql_name": "public.b", "trouble": "-- b has no key"},
    }
    put("")
    put("/tables/_postgres")
    put("/tables/_postgres/documents/position", {"lsn": "0/1"})
    gap = {"Stele-Context": json.dumps({"gap": "the slot was lost"})}
    put("/tables/_postgres/documents/settings", {"slot": "s", "tables": tables}, **gap)
    put("/tables/a", {"fields": ["v INT"], "closed": True})
    facts = ("a column has changed", "b has no key", "the slot was lost")
    reader = node.token("of-a", "reader", ledger="mirror", table="a")
    for token, is_shown in ((node.admin, True), (reader, False)):
        text = get(node, "/console/ledgers/mirror", token)
        assert [each in text for each in facts] == [is_shown] * 3
    refused = get(node, "/console/ledgers/mirror/tables/a", status=400, sort="w")
    assert ('role="alert"' in refused, 'name="sort" value="w"' in refused) == (True, True)


@pytest.mark.slow
def test_the_activity_leads_through_changes_that_exceed_an_answer(node):
    for path in ("", "/tables/t"):
        node.send(node.admin, "PUT", f"/v1/ledgers/large{path}")
    for letter in "abcdef":
        node.send(node.admin, "PUT", "/v1/ledgers/large/tables/t/documents/k", {"text": letter * 900_000})
    found = followed(node, CHANGES, "/console/ledgers/large/activity")
    assert found == [f"k?version={version}" for version in reversed(range(6))]
