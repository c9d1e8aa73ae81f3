"""A table's filter, order, total and download: against a model, and for input that needs a message."""

import asyncio
import csv
import html
import io
import random
import re
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from functools import partial
from urllib.parse import urlencode

import pytest

from node.console.selection import Selection
from node.console.statements import Answer
from stele.common.time_spans import parse_span
from tests.node.served import ServedNode

pytestmark = pytest.mark.system

API = "/v1/ledgers/books"
TABLES = "/console/ledgers/books/tables"
KEYS = r'data-fact="key"><a[^>]*>([^<]*)'
FIELDS = ["amount DECIMAL(12,2)", "paid_at TIMESTAMP", "due DATE", "note STRING", "tags ARRAY", "done BOOL"]
AMOUNTS = [Decimal(each) for each in ("-20", "0", "9.5", "100", "1000.5", "1234567.25")]
MIDNIGHT = datetime(2026, 4, 1, tzinfo=UTC)
TIMES = [MIDNIGHT + timedelta(seconds=each) for each in (-86_401, -86_400, -7_200, -30, -1e-6, 0, 59, 60)]
DAYS = [date(2026, 3, 30), date(2026, 3, 31), date(2026, 4, 1)]
WORDS = ["void", "Void", "paid", "50%", "a_b"]
EAST = timezone(timedelta(hours=2))


def model_rows():
    rng, rows = random.Random(1), {}
    for number in range(30):
        row = {
            "amount": rng.choice(AMOUNTS),
            "paid_at": rng.choice(TIMES),
            "due": rng.choice(DAYS),
            "note": rng.choice(WORDS),
            "tags": rng.sample(WORDS, rng.randrange(3)),
            "done": rng.random() < 0.5,
        }
        kept = {name: value for name, value in row.items() if rng.random() < 0.8}
        rows[f"{'ab'[number % 2]}{number:02}"] = {
            name: rng.choice([value] * 9 + [None]) for name, value in kept.items()
        }
    return dict(sorted(rows.items()))


ROWS = model_rows()


def stored(value, rng):
    if isinstance(value, Decimal):
        return rng.choice([f"{value:.2f}", str(value), float(value)])
    if isinstance(value, datetime):
        return value.astimezone(rng.choice([UTC, EAST])).isoformat()
    return value.isoformat() if isinstance(value, date) else value


def write(node, method, path, body=None):
    answer = node.ask(method, API + path, body)
    assert answer.status < 300, answer.body


def fill(node, table, documents, **declaration):
    write(node, "PUT", f"/tables/{table}", declaration or None)
    puts = [{"op": "put", "table": table, "key": key, "data": data} for key, data in documents.items()]
    write(node, "POST", "/transactions", {"operations": puts})


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        served.ledger("books")
        rng = random.Random(2)
        documents = {
            key: {name: stored(each, rng) for name, each in row.items()} for key, row in ROWS.items()
        }
        fill(served, "declared", documents, fields=FIELDS)
        for each in documents.values():
            if each.get("done") is not None:
                each["done"] = rng.choice([each["done"], str(each["done"]), str(each["done"]).upper()])
        fill(served, "plain", documents)
        fill(
            served,
            "spelled",
            {
                "a": {"n": "+1000.50", "paid": "True"},
                "b": {"n": 1e-7, "paid": False},
                "c": {"n": "n/a", "ip": "192.168.100.200"},
                "d": {"n": "R7", "ip": 192168100200},
            },
        )
        odd = {
            "a": {"n": "9.50", "code": "0070", "lines": [{"lot": {"ids": ["L7"]}}], "at": "2026-03-31"},
            "b": {"n": "n/a", "code": 70, "lines": "l7", "at": "soon"},
            "c": {"n": "", "code": "1,000", "lines": [70], "at": ""},
        }
        fill(served, "odd", odd)
        fill(served, "texts", {"a": {"n": "100.00"}, "b": {"n": "9.50"}}, fields=["n STRING"], closed=True)
        fill(served, "timed", {"a": {"at": "2026-03-31T17:30:09Z"}, "b": {}}, fields=["at TIMESTAMP"])
        yield served


def get(node, path, status=200, **query):
    answer = node.ask("GET", f"{path}?{urlencode(query)}" if query else path)
    assert answer.status == status, (query, re.findall('class="problem".*', answer.body.decode()))
    return answer.body.decode()


def link(text, pattern):
    found = re.search(pattern, text)
    return found and html.unescape(found[1])


def download_link(text):
    return link(text, r'href="([^"]*/csv\?[^"]*)"')


def file_at(node, path):
    return [*csv.DictReader(io.StringIO(get(node, path)[1:]))]


def keys_from(node, text):
    keys = re.findall(KEYS, text)
    while following := link(text, 'rel="next" href="([^"]+)"'):
        keys += re.findall(KEYS, text := get(node, following))
    return keys


def total(text):
    return link(text, r'class="total"[^>]*>[^<]*<strong>([^<]*)')


def random_value(rng, field):
    """What a person types, and the least and greatest value that it means."""
    if field == "amount":
        number = rng.choice(AMOUNTS)
        english = f"{number:,.2f}"
        forms = [
            f" {number} ",
            english,
            english.translate(str.maketrans(",.", ".,")),
            english.replace(",", " "),
        ]
        return rng.choice(forms), number, number
    if field == "paid_at":
        zone, name = rng.choice([(UTC, ""), (EAST, " Europe/Berlin")])
        local = rng.choice(TIMES).astimezone(zone)
        form, length = rng.choice([("%Y-%m-%d", timedelta(days=1)), ("%Y-%m-%d %H:%M", timedelta(minutes=1))])
        first = datetime.fromisoformat(local.strftime(form)).replace(tzinfo=zone)
        return local.strftime(form) + name, first, first + length - timedelta(microseconds=1)
    if field == "due":
        day = rng.choice(DAYS)
        return f"{day}{rng.choice(['', ' 17:00', ' Asia/Tokyo', ' America/Lima'])}", day, day
    value = rng.random() < 0.5 if field == "done" else rng.choice(WORDS)
    return str(value), value, value


def matches(value, comparison, least, greatest):
    values = value if isinstance(value, list) else [] if value is None else [value]
    if comparison.startswith("has"):
        return (value is None) == (comparison == "has no value")
    if comparison == "is not":
        return not matches(value, "is", least, greatest)
    if comparison == "contains":
        return any(least.lower() in each.lower() for each in values)
    return any(
        (comparison == "at most" or each >= least) and (comparison == "at least" or each <= greatest)
        for each in values
    )


@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.slow) for each in range(1, 12))])
@pytest.mark.parametrize("table", ["declared", pytest.param("plain", marks=pytest.mark.extended)])
def test_rows_total_and_file_equal_those_of_a_model(node, monkeypatch, table, seed):
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 16)
    monkeypatch.setattr("node.console.table_csv.CONSOLE_CSV_PART_KEYS", 20)
    monkeypatch.setattr("node.console.table_csv.CONSOLE_CSV_PART_DOCUMENTS", 20)
    rng, whole = random.Random(seed), {each["_key"]: each for each in file_at(node, f"{TABLES}/{table}/csv")}
    ordered, worded = ["is", "is not", "at least", "at most"], ["is", "is not", "contains"]
    comparisons = dict.fromkeys(("amount", "paid_at", "due"), ordered) | {"note": worded, "tags": worded}
    for field, comparison in [
        ("done", "is"),
        ("done", "is not"),
        ("tags", "has a value"),
        ("paid_at", "has no value"),
        *((name, each) for name in comparisons for each in comparisons[name]),
    ]:
        typed, least, greatest = random_value(rng, field)
        prefix, sort = rng.choice(["", "", "a"]), rng.choice(["", "amount", "paid_at", "due", "note"])
        order = rng.choice(["", "descending"])
        keys = [key for key in ROWS if key.startswith(prefix)]
        keys = [key for key in keys if matches(ROWS[key].get(field), comparison, least, greatest)]
        by = {key: ROWS[key].get(sort) if sort else key for key in keys}
        known = sorted((key for key in keys if by[key] is not None), key=by.get, reverse=bool(order))
        keys = known + [key for key in keys if by[key] is None]
        amounts = [ROWS[key]["amount"] for key in keys if ROWS[key].get("amount") is not None]

        form = {"field": field, "comparison": comparison, "value": typed, "sort": sort, "order": order}
        text = get(node, f"{TABLES}/{table}", prefix=prefix, total="amount", **form)
        assert keys_from(node, text) == keys, form
        assert Decimal(total(text)) == sum(amounts) if amounts else total(text) == "none", form
        assert 'role="alert"' not in text, form
        file = [
            {name: cell for name, cell in row.items() if cell} for row in file_at(node, download_link(text))
        ]
        assert file == [{name: cell for name, cell in whole[key].items() if cell} for key in keys], form


@pytest.mark.parametrize(
    ("table", "field", "comparison", "value", "keys"),
    [
        ("odd", "code", "is", "70", "b"),
        ("odd", "code", "is", "0070", "a"),
        ("odd", "code", "is", '"1,000"', "c"),
        ("odd", "n", "is", '""', "c"),
        ("odd", "n", "is not", "9,5", "bc"),
        ("odd", "lines", "contains", "L7", "ab"),
        ("odd", "lines", "is", "70", "c"),
        ("odd", "at", "is", "31 March 2026", "a"),
        ("odd", "n", "at least", '"9"', "ab"),
        ("odd", "_written_at", "at least", "520w", "abc"),
        ("texts", "n", "at least", "€ 20", "a"),
        ("texts", "n", "is", "9.5", "b"),
        ("odd", "n", "has no value", "", "c"),
        ("declared", "_version", "at least", "1", ""),
        ("spelled", "n", "is", "1000.5", "a"),
        ("spelled", "n", "is", "1e-7", "b"),
        ("spelled", "paid", "is not", "true", "bcd"),
        ("spelled", "ip", "is", "192.168.100.200", "c"),
        ("plain", "paid_at", "at most", "5200w", ""),
        ("texts", "_key", "at least", "2026-03-31", "ab"),
        ("timed", "at", "contains", "2026-03-31 17:30", "a"),
    ],
)
def test_values_of_several_kinds(node, table, field, comparison, value, keys):
    text = get(node, f"{TABLES}/{table}", field=field, comparison=comparison, value=value)
    assert re.findall(KEYS, text) == [each["_key"] for each in file_at(node, download_link(text))] == [*keys]


UNREADABLE = {
    "2026-03-31": [1775001599999, "03/31/2026", "Tue, 31 Mar 2026 10:00:00 GMT", ["31.3.26"]],
    "1250": ["1,250", "1250,00", "$1250.00", "1 250 EUR", ["1.250,00"]],
    "true": [1, "yes", "t"],
    "1": [True],
}


@pytest.mark.parametrize("typed", UNREADABLE)
def test_a_value_that_may_be_equal_is_never_skipped(node, typed):
    table = f"unreadable{[*UNREADABLE].index(typed)}"
    fill(node, table, {f"k{n}": {"v": each} for n, each in enumerate(UNREADABLE[typed])})
    for n in range(len(UNREADABLE[typed])):
        for comparison in ("is", "is not"):
            form = {"field": "v", "comparison": comparison, "value": typed, "prefix": f"k{n}"}
            message = link(get(node, f"{TABLES}/{table}", 422, **form), 'role="alert">([^<]*)')
            assert (f"“k{n}”" in message, "quotes" in message) == (True, False), form


def test_events_understand_or_refuse_a_value_as_a_table_does(node):
    days = {"29": {"s": "-", "ok": "True"}, "30": {"s": True}, "31": {"s": "1,404"}}
    logged = {f"2026-03-{day}T00:00:00.000000Z": data for day, data in days.items()}
    fill(node, "log", logged | {"2026-04-01T00:00:00.000000Z": {"s": "1404"}})
    path = f"{TABLES}/log/events"
    for comparison, day in (("at least", "29"), ("at most", "30"), ("is", "31"), ("is not", "31")):
        form = {"field": "s", "comparison": comparison, "value": "1404", "since": f"2026-03-{day}"}
        for each in (path, f"{path}/csv"):
            assert f"“2026-03-{day}T" in get(node, each, 422, **form)
    for form, days in (
        ({"field": "s", "value": "1404", "since": "2026-04-01"}, ["01"]),
        ({"field": "ok", "value": "true"}, ["29"]),
        ({"field": "ok", "comparison": "has no value"}, ["01", "31", "30"]),
    ):
        assert [each["_key"][8:10] for each in file_at(node, f"{path}/csv?{urlencode(form)}")] == days


def test_quotes_are_advised_for_codes_and_not_for_dates(node):
    fill(node, "codes", {"a": {"zip": "10115"}, "b": {"zip": "10115-77"}}, fields=["zip STRING"])
    assert "double quotes" in get(node, f"{TABLES}/codes", 422, field="zip", value="10115")
    assert re.findall(KEYS, get(node, f"{TABLES}/codes", field="zip", value='"10115"')) == ["a"]
    form = {"field": "paid_at", "comparison": "at most", "value": "31.03.2026"}
    assert "double quotes" not in get(node, f"{TABLES}/plain", 400, **form)


def test_amounts_in_a_declared_text_are_sorted_by_value(node):
    assert re.findall(KEYS, get(node, f"{TABLES}/texts", sort="n")) == ["b", "a"]


@pytest.mark.parametrize(
    ("table", "form", "named", "advised"),
    [
        ("plain", {"field": "Note", "value": "void"}, "mean note?", {"field": "note"}),
        ("declared", {"sort": "amout"}, "mean amount?", {"sort": "amount"}),
        ("texts", {"total": "N"}, "mean n?", {"total": "n"}),
        ("plain", {"total": "zzz"}, "amount", {"total": "amount"}),
        ("plain", {"value": "void"}, "void", {"field": "note"}),
        ("plain", {"field": "note"}, '""', {"value": '"void"'}),
        ("plain", {"field": "due", "value": "null"}, "has no value", {"comparison": "has no value"}),
        ("odd", {"field": "code", "value": "1,000"}, "quotes", {"value": '"1,000"'}),
        ("spelled", {"field": "n", "comparison": "is not", "value": "7"}, "“d”", {"prefix": "a"}),
        ("texts", {"field": "n", "value": "true"}, "“a”", {"value": "100"}),
        ("plain", {"field": "amount", "value": "9,500"}, "9.5 ", {"value": "9.5"}),
        (
            "declared",
            {"field": "amount", "comparison": "at most", "value": "1.234"},
            "1.2340",
            {"value": "1.2340"},
        ),
        ("declared", {"field": "amount", "value": "many"}, "1000.50", {"value": "1000.50"}),
        (
            "plain",
            {"field": "due", "comparison": "at most", "value": "31.03.2026"},
            "2026-03-31",
            {"value": "2026-03-31"},
        ),
        ("odd", {"field": "n", "comparison": "at least", "value": "1"}, "“b”", {"prefix": "a"}),
        ("odd", {"field": "at", "comparison": "at most", "value": "2026-03-31"}, "“b”", {"prefix": "a"}),
        ("odd", {"field": "code", "comparison": "at most", "value": "z"}, "“b”", {"prefix": "a"}),
        ("odd", {"total": "n"}, "“b”", {"field": "n", "comparison": "is not", "value": "n/a"}),
    ],
)
def test_a_doubtful_form_gets_a_message_whose_advice_works(node, table, form, named, advised):
    answer = node.ask("GET", f"{TABLES}/{table}?{urlencode(form)}")
    text = answer.body.decode()
    assert named in link(text, 'class="problem" role="alert">([^<]*)')
    assert (answer.status in (400, 422), re.findall(KEYS, text), total(text)) == (True, [], None)
    if "total" not in form:
        assert get(node, f"{TABLES}/{table}/csv", answer.status, **form)
    assert re.findall(KEYS, get(node, f"{TABLES}/{table}", **form | advised))


def test_later_pages_and_the_file_keep_the_block_and_the_first_page_does_not(node, monkeypatch):
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 1)
    fill(node, "growing", {key: {"n": n} for n, key in enumerate("bcd", 1)})
    first = get(node, f"{TABLES}/growing", sort="n")
    write(node, "PUT", "/tables/growing/documents/a", {"n": 0})
    assert (
        keys_from(node, first) == [each["_key"] for each in file_at(node, download_link(first))] == [*"bcd"]
    )
    second = get(node, link(first, 'rel="next" href="([^"]+)"'))
    assert keys_from(node, get(node, link(second, 'rel="first" href="([^"]+)"'))) == [*"abcd"]


def test_later_pages_and_the_file_keep_the_time_that_an_age_meant(node, monkeypatch):
    monkeypatch.setattr("node.limits.CONSOLE_PAGE_ROWS", 1)
    text = get(node, f"{TABLES}/timed", field="_written_at", comparison="at least", value="1d")
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    monkeypatch.setattr("node.console.filters.parse_span", partial(parse_span, now=tomorrow))
    assert keys_from(node, text) == [each["_key"] for each in file_at(node, download_link(text))] == [*"ab"]


def test_a_selected_file_is_complete_or_refused(node, monkeypatch):
    fill(node, "large", {f"k{n}": {"n": n} for n in range(11)})
    monkeypatch.setattr("node.console.table_csv.CONSOLE_CSV_SELECTED_MAX", 11)
    assert len(file_at(node, f"{TABLES}/large/csv?sort=n")) == 11
    monkeypatch.setattr("node.console.table_csv.CONSOLE_CSV_SELECTED_MAX", 10)
    get(node, f"{TABLES}/large/csv", 422, sort="n")
    assert len(file_at(node, f"{TABLES}/large/csv")) == 11


@pytest.mark.slow
def test_a_sorted_file_has_documents_that_exceed_one_answer(node):
    write(node, "PUT", "/tables/heavy")
    for n in range(10):
        write(
            node,
            "PUT",
            f"/tables/heavy/documents/k{n}",
            {"n": -n, **dict.fromkeys("abcdefghi", "x" * 100_000)},
        )
    assert [each["n"] for each in file_at(node, f"{TABLES}/heavy/csv?sort=n")] == [*map(str, range(-9, 1))]


def test_an_erasure_fails_a_download_and_the_next_is_whole(node, monkeypatch):
    fill(node, "people", {"a": {"n": 2}, "b": {"n": 1}})
    path, page = download_link(get(node, f"{TABLES}/people", sort="n")), Selection.page

    async def then_erase(*arguments):
        found = await page(*arguments)
        erasure = {"table": "people", "key": "b", "versions": "all", "reason": "asked for"}
        await asyncio.to_thread(write, node, "POST", "/erasures", erasure)
        return found

    with monkeypatch.context() as patched:
        patched.setattr(Selection, "page", then_erase)
        get(node, path, 410)
    assert [each["_key"] for each in file_at(node, path)] == ["a", ""]


def test_a_file_says_that_a_row_was_erased_since_its_block(node):
    fill(node, "clients", {"a": {"n": 1}, "b": {"n": 2}})
    paths = [download_link(get(node, f"{TABLES}/clients", **form)) for form in ({}, {"sort": "n"})]
    assert "_note" not in get(node, paths[0])
    erasure = {"table": "clients", "key": "a", "versions": "all", "reason": "asked for"}
    write(node, "POST", "/erasures", erasure)
    form = {"statement": "SELECT n FROM clients", "csv": "yes", "as_of": link(paths[0], "block=([0-9]+)")}
    headers = {"Origin": node.url, "Content-Type": "application/x-www-form-urlencoded"}
    answer = node.ask("POST", "/console/ledgers/books/query", urlencode(form).encode(), headers)
    for text in (*(get(node, each) for each in paths), answer.body.decode()):
        rows = csv.DictReader(io.StringIO(text[1:]))
        assert [(row["n"], bool(row["_note"])) for row in rows] == [("2", False), ("", True)]


def test_an_empty_result_has_a_header(node):
    assert "amount" in get(node, f"{TABLES}/declared/csv", field="note", value="none")
    for columns, header in (("n, 1 AS one", "n,one"), ("*", "n")):
        form = urlencode({"statement": f"SELECT {columns} FROM texts WHERE n = 'x'", "csv": "yes"})  # noqa: S608
        headers = {"Origin": node.url, "Content-Type": "application/x-www-form-urlencoded"}
        answer = node.ask("POST", "/console/ledgers/books/query", form.encode(), headers)
        assert answer.body.decode() == f"\ufeff{header}\n"


def test_a_dropped_table_links_to_its_history(node):
    fill(node, "former", {"kept": {}})
    write(node, "POST", "/query", {"statement": "DROP TABLE former"})
    text = get(node, f"{TABLES}/former", 410)
    assert ">kept<" in get(node, link(text, 'role="alert">[^<]*<a href="([^"]+)"'))


def test_a_warning_of_the_api_is_shown_without_its_position():
    answer = Answer([], read_seq=0, warnings=["line 1, column 9: slow"], notices=["late"])
    assert answer.notes == ["slow", "late"]
