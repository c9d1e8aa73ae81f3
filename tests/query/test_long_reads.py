"""A scan's shortcuts change no row, warning or error, and they save the work that they are for."""

# ruff: noqa: S608

from __future__ import annotations

import tracemalloc
from collections import Counter
from contextlib import ExitStack
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from node import limits
from node.query import execution, table_reader
from node.query.messages import Answer, Postgres, Rows, StatementRequest
from node.query.pages import ByKey, Scan
from node.service.revision_texts import RevisionTexts
from node.service.statement_reads import StatementReads
from stele.query.execute import grouping, sorting
from stele.query.plan import selection
from stele.query.plan.statement import plan
from stele.query.syntax.declarations import parse_declaration
from stele.query.syntax.tokens import PERMISSIVE
from stele.query.values import timestamps
from stele.query.values.model import Exact
from storage.commands import BuildIndex, Erase
from storage.database.cache_sizes import CacheSizes
from tests.query import random_queries
from tests.query.readers import ReaderOf
from tests.query.test_transactions import _CALL, _done, _slice
from tests.storage.driver import LEDGER, Driver, committed

DECLARED = ["kind STRING", "amount DECIMAL(12, 2)", "seen TIMESTAMP", "due DATE", "ratio FLOAT", "n INT"]
LOOSE = [0, 1, 7, -3, 0.1, 0.2, 1e15, 0.1 + 0.2, "9", "10", "x", None, True, [1], {"a": 1}]


def ask(driver, text, *, postgres=False, strict=False, requests=None):
    """The rows and warnings of a statement, or its refusal."""
    views = SimpleNamespace(reads=SimpleNamespace(slice=_slice), store=driver.store)
    reads, sent = StatementReads(_CALL, views, driver.store.view(LEDGER)), []
    dialect = Postgres() if postgres else None

    @ReaderOf
    def read(wanted):
        page = _done(reads.page(wanted))
        if requests is not None:
            requests.append((wanted, page))
        return page

    with reads.tables() as tables:
        asked = StatementRequest(text, [], tables, postgres=dialect, strict=strict, now=1, prefers_speed=True)
        try:
            sources = execution.sources_of(text, tables, "json", dialect)
            former = execution.former_declarations(asked, sources, read)
            prepared = execution.prepare(text, tables, "json", strict, dialect, former)
            found = execution.execute(
                asked, prepared, tables, execution.codec_named("json"), read, sent.append
            )
        except execution.REFUSED as error:
            return execution.refusal_of(error, asked)
    assert isinstance(found, Answer)
    lines = b"".join([each.lines for each in sent if isinstance(each, Rows)]) + found.lines
    return lines.splitlines(), found.warnings


def plainly(driver, text, **options):
    """As `ask`, with whole documents, all values of each group, and all rows in each sort."""
    with ExitStack() as stack:
        stack.enter_context(patch.object(selection, "used_fields", lambda *_: {}))
        stack.enter_context(patch.object(selection, "accumulator_of", lambda *_: None))
        stack.enter_context(patch.object(sorting, "_limits", lambda *_: {}))
        stack.enter_context(patch.object(sorting, "_TWO_PASSES_OFFSET_MIN", 1 << 30))
        stack.enter_context(patch.object(table_reader, "LONG_READ_DOCUMENTS", 1 << 30))
        return ask(driver, text, **options)


@pytest.fixture(autouse=True)
def _small_steps(monkeypatch):
    monkeypatch.setattr(table_reader, "QUERY_FIRST_PAGE_ROWS", 3)
    monkeypatch.setattr(table_reader, "LONG_READ_DOCUMENTS", 20)
    monkeypatch.setattr(table_reader, "LONG_READ_PAGE_ROWS", 11)
    monkeypatch.setattr(limits, "QUERY_PAGE_ROWS", 7)
    monkeypatch.setattr(grouping, "COLLECTED_ROWS_OF_GROUP_MAX", 2)
    monkeypatch.setattr(sorting, "_SORTED_AT_ONCE", 2)
    monkeypatch.setattr(sorting, "_TWO_PASSES_OFFSET_MIN", 1)


def event(dice, number):
    document = {
        "kind": f"k{dice.randrange(4)}",
        "amount": f"{dice.randrange(-500, 5_000) / 100:.2f}",
        "seen": f"2026-03-{1 + number % 28:02}T{dice.choice(('00:00:00.000000', '10:20:30.120000'))}Z",
        "due": f"2026-04-{dice.randint(1, 30):02}",
        "ratio": dice.random(),
        "n": number,
        dice.choice(("loose", "loose", "loose", "Loose")): dice.choice(LOOSE),
        "price": dice.choice((1, 0.1, 19.99, 0.1 + 0.2)),
        "inner": {"LOOSE": 1, "n": dice.randrange(3)},
    }
    if number % 40 == 39:
        document["$ion"] = {"price": f"{document['price']!r}e0"}
    return {name: value for name, value in document.items() if name == "n" or dice.randrange(12)}


def put_all(driver, table, documents):
    committed(driver.one(driver.transact(*[driver.put(table, *each) for each in documents.items()])))


def declare(driver, table):
    checked_seq = driver.store.view(LEDGER).seq
    committed(driver.one(driver.declare(table, parse_declaration(DECLARED), checked_seq=checked_seq)))


def add_index(driver, table, *fields):
    created = committed(driver.one(driver.create_index(table, f"by_{fields[0]}", *fields)))
    while any(each.state == "building" for each in driver.store.view(LEDGER).indexes(table)):
        driver.apply(BuildIndex(LEDGER, table, created.seq))


@pytest.fixture(scope="module")
def events(tmp_path_factory):
    """Table `e` was declared after its first documents. `u` has the same ones, and no declaration."""
    driver, dice = Driver(tmp_path_factory.mktemp("events") / "store"), Random(1)
    driver.create("e", "u")
    put_all(
        driver, "e", {f"{n:03}": {"n": n, "amount": n / 4, "due": "2026-04-02"} for n in range(0, 120, 9)}
    )
    declare(driver, "e")
    for table in "eu":
        put_all(driver, table, {f"{n:03}": event(Random(n), n) for n in range(120) if n % 18})
        for _ in range(12):
            put_all(driver, table, {f"{n:03}": event(dice, n) for n in {1, *dice.sample(range(120), 5)}})
        committed(driver.one(driver.transact(driver.delete(table, "002"), driver.delete(table, "119"))))
        origin = driver.random_bytes(16), driver.tick(), "tester"
        committed(driver.one(Erase(LEDGER, table, "003", (0,), "a request", *origin)))
    yield driver
    driver.store.close()


OF_DOCUMENTS = [
    "SELECT kind, COUNT(*), COUNT(amount), MIN(seen), MAX(due), MAX(amount) AS m FROM {} GROUP BY kind",
    "SELECT kind, SUM(amount), AVG(amount), SUM(n), AVG(n) FROM {} GROUP BY kind",
    "SELECT SUM(ratio), AVG(ratio), SUM(n * 0.1), EVERY(n < 119), ANY(n = 5), ANY(loose) FROM {}",
    "SELECT kind, SUM(price), AVG(price), MAX(price) FROM {} GROUP BY kind",
    "SELECT kind FROM {} GROUP BY kind HAVING MAX(n) > 100 AND MIN(amount) < 40",
    "SELECT SUM(loose) FROM {}",
    "SELECT kind, SUM(loose) FROM {} WHERE loose IS NOT STRING GROUP BY kind",
    "SELECT MIN(loose) FROM {} WHERE loose IS NOT BOOL",
    "SELECT MAX(loose) FROM {} WHERE loose IN ('9', '10', 7)",
    "SELECT MAX(loose) FROM {} WHERE loose IN ('9', 'x', 7)",
    "SELECT COUNT(DISTINCT loose), SUM(DISTINCT price), MAX(DISTINCT n) FROM {}",
    "SELECT loose, due, COUNT(*) FROM {} GROUP BY loose, due",
    'SELECT COUNT("loose"), COUNT("Loose"), COUNT(LOOSE), SUM(N), MAX(AMOUNT) FROM {}',
    "SELECT kind, g FROM {} AS t WHERE n < 9 GROUP BY kind GROUP AS g",
    "SELECT * FROM {} WHERE kind = 'k1'",
    "SELECT t.* FROM {} AS t WHERE amount > 40 AND seen >= '2026-03-10'",
    "SELECT * EXCLUDE t.seen FROM {} AS t LET n % 7 AS r WHERE r = 1 ORDER BY n LIMIT 3",
    "SELECT VALUE t FROM {} AS t WHERE t['kind'] = 'k2' AND t.inner.loose = 1",
    "SELECT VALUE [k, seen, due] FROM {} BY k WHERE loose = 9",
    "SELECT n AS m FROM {} WHERE m > 1",
    "SELECT amont FROM {} ORDER BY n LIMIT 2",
    "SELECT * FROM {} ORDER BY amount DESC LIMIT 5",
    "SELECT n, seen FROM {} ORDER BY ratio LIMIT 4 OFFSET 2",
    "SELECT n FROM {} ORDER BY price DESC NULLS LAST, loose LIMIT 3",
    "SELECT n FROM {} ORDER BY price, n DESC LIMIT 3",
    "SELECT n FROM {} ORDER BY loose LIMIT 30",
    "SELECT n FROM {} ORDER BY loose DESC, kind NULLS FIRST LIMIT 9 OFFSET 40",
    "SELECT n FROM {} ORDER BY kind LIMIT 3 OFFSET 500",
    "SELECT due AS d FROM {} ORDER BY d DESC, seen LIMIT 6",
    "SELECT 100 / (n - 77) FROM {} ORDER BY n LIMIT 2",
    "SELECT n, RANK() OVER (PARTITION BY kind ORDER BY seen) FROM {} WHERE n > 90",
    "SELECT n FROM {} WHERE kind LIKE '%1%' AND due < DATE '2026-04-01' + INTERVAL '9 days'",
    "SELECT a.n, b.seen FROM {0} AS a JOIN {0} AS b ON b.n = a.inner.n WHERE a.amount < 3",
    "SELECT * FROM {0} AS a WHERE EXISTS (SELECT * FROM {0} AS b WHERE b.due = a.due AND b.n > a.n + 80)",
    "SELECT * FROM (SELECT * FROM {} WHERE n > 100 ORDER BY due LIMIT 5) AS d WHERE d.amount > 1",
    "SELECT name FROM {} AS t, UNPIVOT t AS v AT name WHERE t.n = 5",
]
OF_REVISIONS = [
    "SELECT * FROM {} AS h WHERE h.data.kind = 'k1' AND h.data.n < 30",
    "SELECT * FROM {} AS h WHERE h.metadata.version >= 0",
    "SELECT h.hash, h.data.seen FROM {} AS h ORDER BY h.data.amount DESC LIMIT 4",
    "SELECT data.due, metadata.txTime FROM {} WHERE data.LOOSE = 1",
    "SELECT h.metadata FROM {} AS h WHERE h.data IS MISSING",
    "SELECT VALUE h.metadata.id FROM {} AS h WHERE EXISTS (SELECT 1 FROM << h.data >> AS d WHERE LOOSE = 1)",
    'SELECT VALUE (SELECT d.due, seen, "inner".n FROM << h.data >> AS d WHERE d.n < 9) FROM {} AS h',
    "SELECT VALUE (SELECT VALUE d FROM << h.data >> AS d) FROM {} AS h WHERE h.hash IS NOT MISSING",
    "SELECT VALUE (SELECT * FROM << h.metadata >> AS m) FROM {} AS h WHERE h.data.kind IS MISSING",
    "SELECT h.erased, h.blockAddress FROM {} AS h WHERE h.metadata.id <= '003'",
    "SELECT h.metadata.principal, MAX(h.metadata.TXID), MAX(h.data.amount) FROM {} AS h GROUP BY 1",
]
IN_POSTGRES = [
    "SELECT kind, count(*), sum(amount), avg(amount), sum(ratio), avg(ratio), min(seen) FROM e GROUP BY kind",
    "SELECT sum(ratio::real), sum(seen - due), max(amount), bool_and(n > 0) FROM e WHERE n > 3",
    "SELECT * FROM e ORDER BY amount DESC NULLS LAST LIMIT 5",
    "SELECT * FROM e ORDER BY kind DESC LIMIT 30 OFFSET 20",
    "SELECT * FROM e a JOIN e b ON b.n = a.n ORDER BY a.due, b.amount DESC LIMIT 30 OFFSET 100",
    "SELECT data ->> 'loose', count(*) FROM u GROUP BY 1",
    "SELECT data ->> 'inner', data ->> 'price' FROM u WHERE data ->> 'kind' = 'k1'",
    "SELECT data ->> 'n' FROM u GROUP BY data",
    "SELECT * FROM history(e) h WHERE h.data ->> 'due' = '2026-04-02'",
    "SELECT h.data ->> 'amount', h.metadata ->> 'txTime' FROM history(e) h WHERE h.metadata.version = 1",
]


@pytest.mark.system
@pytest.mark.parametrize(
    ("statements", "sources"),
    [
        (OF_DOCUMENTS, ["e", "u", "e AS OF SEQ 9"]),
        (OF_REVISIONS, ["history(e)", "history(e, 8, 12)", "history(u)", "_ql_committed_e"]),
    ],
    ids=["documents", "revisions"],
)
def test_shortcuts_change_no_answer(events, statements, sources):
    outcomes = Counter()
    for template in statements:
        found = []
        for text, strict in [(template.format(each), strict) for each in sources for strict in (False, True)]:
            found.append(ask(events, text, strict=strict))
            assert found[-1] == plainly(events, text, strict=strict), text
            outcomes[type(found[-1])] += 1
        assert any(isinstance(each, tuple) or each.rule == "value" for each in found), found[0]
    assert outcomes[tuple] > outcomes.total() / 3


@pytest.mark.parametrize("text", IN_POSTGRES)
def test_shortcuts_change_no_answer_in_the_dialect_of_postgres(events, text):
    with patch("stele.query.postgres.compiler.shortcut_of", lambda node: None):
        expected = plainly(events, text, postgres=True)
    assert ask(events, text, postgres=True) == expected
    assert len(expected[0]) > 1


@pytest.mark.system
@pytest.mark.parametrize(
    "seed", [each if each == 0 else pytest.param(each, marks=pytest.mark.extended) for each in range(4)]
)
def test_shortcuts_change_no_answer_of_a_generated_query(tmp_path, seed):
    driver, dice = Driver(tmp_path / "store"), Random(seed)
    driver.create("a", "b")
    for table in "abab":
        put_all(driver, table, random_queries.documents(dice) or {"a": {}})
    for _ in range(60):
        text, _ = random_queries.Queries(dice, ("a", "b", "history(b)", "_ql_committed_a")).one()
        text = text.replace("?", "1")
        assert ask(driver, text) == plainly(driver, text), text
    driver.store.close()


def calls_of(monkeypatch, owner, name):
    calls, original = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *given: calls.append(given) or original(*given))
    return calls


def test_a_history_gets_hashes_only_near_the_rows_of_the_answer(events, monkeypatch):
    hashed = calls_of(monkeypatch, RevisionTexts, "_hash")
    rows, _ = ask(events, "SELECT * FROM history(e) AS h WHERE h.data.n = 5")
    assert 0 < len(rows) <= len(hashed) < 30
    requests = []
    rows, _ = ask(events, "SELECT * FROM history(e) AS h WHERE h.data.n <> 5", requests=requests)
    assert sum(isinstance(wanted, ByKey) and wanted.version is not None for wanted, _ in requests) < 10
    assert len(rows) > 150


@pytest.mark.parametrize(
    ("text", "converted"),
    [
        ("SELECT SUM(amount) FROM e", 0),
        ("SELECT * FROM e WHERE n = 5", 1),
        ("SELECT * FROM e WHERE seen IS NOT NULL AND n = 5", None),
        ("SELECT * FROM e ORDER BY n LIMIT 1 OFFSET 1", 1),
    ],
)
def test_only_the_times_that_a_query_uses_are_converted(events, text, converted):
    with patch.object(timestamps, "datetime", Mock(wraps=timestamps.datetime)) as parser:
        ask(events, text)
    made = [each for each in parser.fromisoformat.call_args_list if "T" in each.args[0]]
    assert len(made) > 50 if converted is None else len(made) == converted


def test_a_group_does_not_keep_its_values(monkeypatch):
    monkeypatch.setattr(grouping, "COLLECTED_ROWS_OF_GROUP_MAX", 64)
    documents = [{"g": n % 3, "v": n} for n in range(20_000)]
    planned = plan("SELECT g, SUM(v + 1), AVG(v + 1), MAX(v + 1), COUNT(v + 1) FROM t GROUP BY g", ["t"])
    tracemalloc.start()
    rows = [*planned.rows({"t": documents})]
    _, peak_size_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert sum(each["_1"] for each in rows) == sum(range(20_001))
    assert peak_size_bytes < 200_000


def test_a_late_page_does_not_keep_the_skipped_rows():
    class Documents(list):
        def __iter__(self):
            return ({"n": n, "text": f"{n:10000}"} for n in range(2_000))

    planned = plan("SELECT n, text FROM t ORDER BY n DESC LIMIT 2 OFFSET 1997", ["t"])
    tracemalloc.start()
    rows = [*planned.rows({"t": Documents()})]
    _, peak_size_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert [each["n"] for each in rows] == [2, 1]
    assert peak_size_bytes < 2_000_000


@pytest.mark.parametrize(
    ("field", "below", "scans"),
    [("shuffled", 30, False), ("shuffled", 100, True), ("rising", 100, False), ("rising", 400, True)],
)
@pytest.mark.parametrize("source", ["t", "t AS OF SEQ {}"])
def test_a_wide_range_of_an_index_becomes_a_scan(tmp_path, monkeypatch, field, below, scans, source):
    monkeypatch.setattr(CacheSizes, "blocks_size_bytes", 1 << 10)
    driver = Driver(tmp_path / "store")
    driver.create("t")
    order = Random(1).sample(range(500), 500)
    put_all(driver, "t", {f"{n:03}": {"rising": n, "shuffled": each} for n, each in enumerate(order)})
    add_index(driver, "t", field)
    source, requests = source.format(driver.store.view(LEDGER).seq), []
    rows, _ = ask(driver, f"SELECT VALUE {field} FROM {source} WHERE {field} < {below}", requests=requests)
    assert sorted(map(int, rows)) == [*range(below)]
    assert any(isinstance(wanted, Scan) and page.documents for wanted, page in requests) == scans
    others_fail = f"SELECT VALUE COUNT(*) FROM {source} LET 1 / ({field} - 499) AS r WHERE {field} < {below}"
    assert ask(driver, others_fail) == ([b"%d" % below], ())
    rows, _ = ask(driver, f"SELECT VALUE {field} FROM {source} WHERE {field} < {below} ORDER BY {field}")
    assert [*map(int, rows)] == [*range(below)]
    driver.store.close()


@pytest.mark.parametrize(
    "condition",
    [
        "kind = 'k1' OR kind = 'k2' OR kind IS NULL",
        "kind >= 'k1'",
        "kind IN ('k0', 'k1', 'k3') AND amount > 1",
        "kind IN ('k0', 'k2', 'k3') AND amount BETWEEN 0 AND 49.5",
        "loose >= 0",
        "loose > ''",
        "seen >= '2026-03-05'",
    ],
)
def test_a_scan_in_place_of_an_index_reads_the_same_documents(tmp_path, monkeypatch, condition):
    driver, dice, requests = Driver(tmp_path / "store"), Random(2), []
    driver.create("t")
    declare(driver, "t")
    put_all(driver, "t", {f"{n:03}": event(dice, n) for n in range(300)})
    for fields in (("kind", "amount"), ("loose",), ("seen", "n")):
        add_index(driver, "t", *fields)
    monkeypatch.setattr("node.service.scan_choice.LOOKUP_COST", 1_000)
    decoded = calls_of(monkeypatch, table_reader, "read_page")
    text = f"{PERMISSIVE} SELECT VALUE n FROM t WHERE {condition}"
    rows, warnings = ask(driver, text, requests=requests)
    by_scan = sorted(each for payloads, *_ in decoded for each in payloads)
    assert any(isinstance(wanted, Scan) and page.documents for wanted, page in requests)
    decoded.clear()
    monkeypatch.setattr(table_reader, "LONG_READ_DOCUMENTS", 1 << 30)
    expected, expected_warnings = ask(driver, text)
    assert (sorted(rows), warnings) == (sorted(expected), expected_warnings)
    assert by_scan == sorted(each for payloads, *_ in decoded for each in payloads)
    driver.store.close()


def test_a_symbol_of_ion_is_grouped_with_its_text():
    values = ["x", Exact("x", "a symbol"), "x"]
    planned = plan("SELECT VALUE COUNT(*) FROM t GROUP BY a", ["t"])
    assert [*planned.rows({"t": [{"a": each} for each in values]})] == [3]
    planned = plan("SELECT VALUE COUNT(*) FROM t GROUP BY a, b", ["t"])
    assert [*planned.rows({"t": [{"a": each, "b": 1} for each in values]})] == [3]


@pytest.mark.parametrize(
    "name", ["größe", "名前", "\U0001f600", 'a"b', "a\\b", "a\nb", "a\x7f", "a\x1f", "a b"]
)
@pytest.mark.parametrize(("source", "path"), [("t AS d", "d"), ("history(t) AS h", "h.data")])
def test_the_first_page_of_a_scan_has_a_field_of_any_name(tmp_path, name, source, path):
    driver = Driver(tmp_path / "store")
    driver.create("t")
    name += str(len(source))
    put_all(driver, "t", {"a": {name: 1}, "b": {name: 2}, "c": {name.replace("a", "A"): 4}})
    field = '"{}"'.format(name.replace('"', '""'))
    rows, _ = ask(driver, f"SELECT VALUE SUM({path}.{field}) FROM {source}")
    assert rows == [b"3" if "a" in name else b"7"]
    driver.store.close()
