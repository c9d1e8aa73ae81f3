"""A count that an ordinary index covers reads no documents, and equals a scan."""

# ruff: noqa: S608

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from node.ledger.transaction import Transaction
from node.query.messages import Postgres, Refusal
from node.stamps import Stamps
from storage.commands import BuildIndex
from storage.index import counting
from storage.outcomes import Committed
from tests.query.stored import declare, erase, run, write
from tests.query.test_long_reads import add_index
from tests.storage.driver import LEDGER, Driver, committed

WORDS = ["", "a", "ab", "a\0", "b", "é", "x" * 300, "x" * 300 + "y"]
UTC = ["2026-01-01T00:00:00Z", "2026-01-01T23:30:00Z", "2026-01-02T00:00:00Z", "2026-01-02T00:00:01Z"]
FRACTIONS = [*UTC, "2026-01-02T00:00:00.500Z", "2026-01-02T00:00:00.000Z"]
LOCAL = ["2026-01-02T00:30:00+01:00", "2026-01-02T01:00:00+01:00", "2026-01-02T01:00:00.25+01:00"]
DAYS = ["2026-01-01", "2026-01-02"]
NUMBERS = [-1, 0, 1, 2, 2.5, 0.1, 9, 10]
ANY = [*WORDS, *FRACTIONS, *LOCAL, *DAYS, *NUMBERS, "9", "10", "2026T", "2x", True, False, [1], {"a": 1}]
KINDS = [
    ("STRING", WORDS),
    ("STRING", [*UTC, "a"]),
    ("STRING", FRACTIONS),
    ("STRING", LOCAL),
    ("STRING", [*DAYS, *UTC]),
    ("STRING", ["9", "10", "2x", "-1"]),
    ("TIMESTAMP", [*FRACTIONS, *LOCAL]),
    ("DATE", DAYS),
    ("DECIMAL(9, 2)", [*NUMBERS, "2.50"]),
    ("FLOAT", NUMBERS),
    ("BOOL", [True, False]),
    ("", [*NUMBERS, *WORDS, True, [1], [1, 2], {"a": 1}]),
    ("", ANY),
]
TESTS = [
    *[f"x {each} ?" for each in ("=", "<", "<=", ">", ">=", "<>", "LIKE")],
    *["x >= ? AND x < ?", "x BETWEEN ? AND ?", "x IN (?, ?)", "(x < ? OR x = ?)", '"x" >= ?', "? > t.x"],
    *["x IS NULL", '"x" IS NULL', "x IS NOT NULL", "x IS MISSING", "NOT x", "x LIKE 'a%'", "other = 1"],
]
COUNTS = [*["COUNT(*)"] * 6, "COUNT(1) + 1, COUNT(*)", "COUNT(x)", "COUNT(*) AS x", "COUNT(DISTINCT p)"]


@pytest.fixture
def driver(tmp_path):
    driver = Driver(tmp_path / "store")
    driver.create("t")
    yield driver
    driver.store.close()


def change(driver, dice, values, count):
    for _ in range(count):
        key, document = str(dice.randrange(30)), {"p": dice.choice("aab"), "other": dice.randrange(2)}
        if dice.random() < 0.9:
            document[dice.choice("xxxX") if values is ANY else "x"] = dice.choice([*values, None])
        if values is ANY and dice.random() < 0.1:
            document |= {"x": "1.00000000000000000001", "$ion": {"x": "decimal"}}
        if dice.random() < 0.04:
            erase(driver, key, dice.choice([None, (0,)]))
        else:
            write(driver, (key, document if dice.random() < 0.9 else None))


def compare(driver, dice, values, *, postgres=False):
    """Compare the paths of a random count. Return whether it counted entries."""
    first = dice.choice(["p = 'a'", "p IN ('a', 'b', NULL)"])
    text = f"SELECT {dice.choice(COUNTS)} FROM t WHERE {first} AND {dice.choice(TESTS)}"
    pools = [values, values, [*FRACTIONS, *LOCAL, *DAYS], [*ANY, None, "x" * 5_000]]
    given = dice.choices(dice.choice(pools), k=text.count("?"))
    options = {"seq": driver.store.view(LEDGER).seq - dice.choice([0, dice.randrange(14)])}
    if postgres:
        text, given = text.replace("?", "$1", 1).replace("?", "$2"), [*map(str, given)]
        options["postgres"] = Postgres()
    else:
        options["strict"] = dice.random() < 0.1
    found = run(driver, text, *given, **options)
    if found.is_counted:
        assert found.documents == 0
        assert found.answer == run(driver, text, *given, path="documents", **options).answer, (text, given)
        if not options.get("strict"):  # A strict scan fails on documents that no index reads.
            assert found.answer == run(driver, text, *given, path="scan", **options).answer, (text, given)
    return found.is_counted


@pytest.mark.parametrize("seed", range(len(KINDS)))
def test_a_count_of_entries_equals_a_scan(driver, monkeypatch, seed):
    monkeypatch.setattr(counting, "ENTRIES_AT_ONCE", 2)
    dice, (declared, values) = Random(seed), KINDS[seed]
    change(driver, dice, values, 30)
    add_index(driver, "t", "p", "x")
    change(driver, dice, values, 12)
    assert sum(compare(driver, dice, values) for _ in range(60))
    if declared:
        declare(driver, "p STRING NOT NULL", f"x {declared}", "other INT")
        while (index := driver.store.view(LEDGER).indexes("t")[0]).state == "building":
            assert not run(driver, "SELECT COUNT(*) FROM t WHERE p = 'a'").is_counted
            driver.apply(BuildIndex(LEDGER, "t", index.created_seq))
        change(driver, dice, values, 12)
        assert sum(compare(driver, dice, values, postgres=turn % 2) for turn in range(60))


@pytest.mark.parametrize("declared", ["", "STRING", "TIMESTAMP"])
@pytest.mark.parametrize("size", [20, 200])
def test_a_covered_count_reads_no_documents(driver, size, declared):
    committed(write(driver, *[(str(n), {"p": "a", "n": 1, "x": UTC[n % 4]}) for n in range(size)]))
    if declared:
        declare(driver, "p STRING", "n INT", f"x {declared}")
    add_index(driver, "t", "p", "n", "x")
    text = "SELECT COUNT(*) AS c FROM t WHERE p = {} AND n = 1 AND x >= {}"
    found = run(driver, text.format("?", "?"), "a", DAYS[1])
    assert found == (([b'{"c":%d}' % (size // 2)], ()), 0, True)
    if declared:
        found = run(driver, text.format("$1", "$2"), "a", DAYS[1], postgres=Postgres())
        assert (found.answer[0][-1], found.documents) == (b'["%d"]' % (size // 2), 0)


@pytest.mark.parametrize(
    ("inner", "outer", "count", "reads_documents"),
    [
        ("SELECT t.p AS t_p, t.j AS t_j FROM t WHERE t.p >= 'b'", "", 4, False),
        ("SELECT * FROM t WHERE p = 'a' ORDER BY n DESC", "", 2, False),
        ("SELECT p, n FROM t", "", 6, False),
        ("SELECT DISTINCT p FROM t", "", 3, True),
        ("SELECT p FROM t GROUP BY p", "", 3, True),
        ("SELECT MAX(n) FROM t", "", 1, True),
        ("SELECT p FROM t LIMIT 5", "", 5, True),
        ("SELECT p FROM t OFFSET 5", "", 1, True),
        ("SELECT p, n FROM t WHERE p = 'a'", "WHERE anon.n > 0", 1, True),
    ],
)
def test_a_count_around_a_plain_subquery_reads_no_documents(driver, inner, outer, count, reads_documents):
    declare(driver, "p STRING", "n INT", "j OBJECT")
    committed(write(driver, *[(str(n), {"p": "abc"[n % 3], "n": n, "j": {}}) for n in range(6)]))
    add_index(driver, "t", "p")
    found = run(driver, f"SELECT count(*) AS count_1 FROM ({inner}) AS anon {outer}", postgres=Postgres())
    assert (found.answer[0][-1], found.documents > 0) == (b'["%d"]' % count, reads_documents)


@pytest.mark.parametrize(
    ("document", "field", "text"),
    [
        ({"x": "1"}, "x", "SELECT COUNT(*) FROM t WHERE x = 1"),
        ({"y": 1}, "x", "SELECT COUNT(*) AS x FROM t WHERE x = 1"),
        ({"a.b": 1}, "a.b", "SELECT COUNT(*) FROM t WHERE a.b IS NULL"),
    ],
)
def test_a_count_keeps_its_warnings_and_errors(driver, document, field, text):
    created = committed(driver.one(driver.create_index("t", "i", field)))
    driver.apply(BuildIndex(LEDGER, "t", created.seq))
    write(driver, ("k", document))
    found = run(driver, text).answer
    assert len(found[1]) == 1 if field == "a.b" else isinstance(found, Refusal)


@pytest.mark.parametrize(
    ("key", "document", "commits"),
    [("new", {"x": 7}, False), ("k", None, False), ("new", {"x": "7"}, False), ("new", {"x": 1}, True)],
)
def test_a_count_in_a_transaction_sees_its_writes_and_conflicts(driver, key, document, commits):
    add_index(driver, "t", "x")
    write(driver, ("k", {"x": 6}))
    text = "SELECT VALUE COUNT(*) FROM t WHERE x > 5"
    counter, writer = (Transaction(driver.store.view(LEDGER)) for _ in range(2))
    assert run(driver, text, transaction=counter) == (([b"1"], ()), 0, True)
    committed(write(driver, (key, document)))
    for each in (counter, writer):
        each.write("t", "own", b'{"x":9}')
    assert run(driver, text, transaction=writer).answer[0] == [b"2"]
    command = replace(counter.draft("tester", Stamps()), tx=driver.random_bytes(16), at=driver.tick())
    assert isinstance(driver.one(command), Committed) == commits


def test_a_count_keeps_a_document_whose_later_revision_is_erased(driver):
    add_index(driver, "t", "x")
    seq = write(driver, ("k", {"x": 1})).seq
    write(driver, ("k", {"x": 2}))
    committed(erase(driver, "k", (1,)))
    assert run(driver, "SELECT VALUE COUNT(*) FROM t WHERE x = 1", seq=seq).answer[0] == [b"1"]
