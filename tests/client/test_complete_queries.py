"""Answers that are proved complete equal those of a table without indexes."""

# ruff: noqa: S608
import asyncio
import random
import threading
from datetime import UTC, date, datetime
from decimal import Decimal

import pytest

from stele.client import (
    BlockingClient,
    Client,
    Invalid,
    NotProvable,
    SteleError,
    TrustPolicy,
    Unavailable,
    VerificationFailed,
)
from stele.client.proofs.index_ranges import IndexProofs, ProvedRanges
from stele.client.queries.complete import answering
from stele.client.transport.http import Transport
from stele.verify.approvals import RequiredSigners
from tests.background_work import until_built
from tests.client.conftest import url_of
from tests.client.postings import VALUES, load, postings, refusal
from tests.client.test_signed_writes import EVE
from tests.waiting import eventually

pytestmark = pytest.mark.filterwarnings("ignore::stele.client.QueryWarning")

INDEXES = [("account", "day"), ("n", "account"), ("booked", "price"), ("flag", "rate"), ("price", "n")]
BY_ACCOUNT = "(account, day) SUM (amount)"
ODD = [
    *(
        None,
        True,
        1,
        1.0,
        0.5,
        2**53 + 1,
        -(10**30),
        "1",
        "x",
        "a" * 300,
        "2026",
        "2026-01-01T12:00Z",
        [1],
        {},
    ),
    *(Decimal("1.0005"), Decimal("0.1"), date(2026, 1, 2), datetime(2026, 1, 1, 23, tzinfo=UTC)),
]


@pytest.fixture(scope="module")
def books(single):
    with BlockingClient(url_of(single), trust=TrustPolicy(single.verifier_key)) as client:
        client.create_ledger("complete")
        ledger = client.ledger("complete")
        indexes = [f"({a}, {b}) SUM ({'units' if a == 'n' else 'amount'})" for a, b in INDEXES]
        load(ledger, "indexed", postings(130), *indexes)
        load(ledger, "plain", postings(130))
        load(ledger, "big", postings(1100), "(units) SUM (amount)")
        yield ledger


@pytest.fixture
def proved(monkeypatch):
    """The rows that arrive in proofs."""
    rows, next_rows = [], ProvedRanges.next_rows

    async def counted(self):
        found = await next_rows(self)
        rows.extend(found or ())
        return found

    monkeypatch.setattr(ProvedRanges, "next_rows", counted)
    return rows


def generated(chance):
    first, second = chance.choice(INDEXES)
    parameters = []

    def term(field, form=None):
        forms = ["= ?", "< ?", "<= ?", "> ?", ">= ?", "<> ?", "BETWEEN ? AND ?", "IN (?, ?, ?)", "IS NULL"]
        form = form or chance.choice([*forms, "IS MISSING", "IS NOT NULL", "LIKE '2%'"])
        for _ in range(form.count("?")):
            parameters.append(chance.choice(VALUES[field] if chance.random() < 0.7 else ODD))
        return f"{field} {form}"

    where = chance.choice(
        [
            lambda: "TRUE",
            lambda: term(first),
            lambda: f"{term(first, '= ?')} AND {term(second)}",
            lambda: f"{term(first)} AND {term(second)}",
            lambda: f"{term(first)} AND {term(first)}",
            lambda: f"{term(first)} OR {term(chance.choice([*VALUES]))}",
            lambda: f"{term(first)} AND memo = 3",
        ]
    )()
    way = chance.choice(["ASC", "DESC"])
    page = f"id {way} LIMIT {chance.randrange(9)} OFFSET {chance.choice([0, 2, 40])}"
    columns, rest = chance.choice(
        [
            ("COUNT(*), SUM(amount)", ""),
            ("COUNT(*)", ""),
            ("SUM(units), AVG(units)", ""),
            (f"MAX({second})", ""),
            ("*", ""),
            ("id, amount", f"ORDER BY {first} {way}, {second} {way}, {page}"),
            (f"id, {second}", f"ORDER BY {second} {way}, {page}"),
            ("id", f"ORDER BY {page}"),
            (f"{second}, SUM(amount)", f"GROUP BY {second}"),
            (f"{first}, COUNT(*), SUM(amount)", f"GROUP BY {first}"),
            (f"{first}, {second}, COUNT(*)", f"GROUP BY {second}, {first}"),
        ]
    )
    return f"SELECT {columns} FROM {{0}} AS t BY id WHERE {where} {rest}", parameters


def outcome(ledger, statement, parameters, **options):
    try:
        rows = [*map(repr, ledger.query(statement, *parameters, **options))]
    except Invalid as error:
        return type(error)
    return rows if "ORDER BY" in statement else sorted(rows)


@pytest.mark.system
@pytest.mark.parametrize("seeds", [range(50), pytest.param(range(50, 3000), marks=pytest.mark.slow)])
def test_generated_statements(books, seeds):
    for seed in seeds:
        statement, parameters = generated(random.Random(seed))
        found = outcome(books, statement.format("indexed"), parameters, complete=True)
        assert found == outcome(books, statement.format("plain"), parameters), (seed, statement, parameters)


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT a.units, b.amount FROM {0} a JOIN {0} b ON a.n = b.n WHERE a.account = 'ada'",
        "SELECT COUNT(*) FROM {0} a, {0} b WHERE a.memo = b.memo",
        "SELECT a.units, b.n FROM {0} a LEFT JOIN big b ON a.units = b.units WHERE a.n = 1",
        "SELECT b.units FROM plain a BY id JOIN {0} b ON a.n = b.n WHERE id IN ('k1', 'k2', 'no')",
        "SELECT (SELECT SUM(b.amount) FROM {0} b WHERE b.account = a.account) FROM {0} a WHERE a.n = 1",
        "SELECT a.units FROM {0} a WHERE a.n = (SELECT MAX(b.n) FROM {0} b)",
        "SELECT a.units FROM {0} a WHERE NOT EXISTS (SELECT 1 FROM {0} b WHERE b.n = a.memo)",
        "SELECT units FROM {0} WHERE n = 1 UNION ALL SELECT COUNT(*) FROM {0} WHERE n > 1",
        "SELECT id FROM {0} BY id WHERE id > 'k8' ORDER BY id",
        "SELECT units FROM {0} WHERE 1 IN tags OR day > UTCNOW()",
        "SIZE({0})",
    ],
)
def test_several_reads(books, statement):
    expected = outcome(books, statement.format("plain"), ())
    assert isinstance(expected, list)
    assert outcome(books, statement.format("indexed"), (), complete=True) == expected != []


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT a.units FROM indexed a JOIN plain b ON a.units = b.units WHERE a.n = 1",
        "SELECT a.n FROM indexed a BY id WHERE id = 'k1' AND NOT EXISTS (SELECT 1 FROM plain b WHERE b.n=7)",
        "SELECT n FROM indexed WHERE n = 1 UNION SELECT n FROM plain WHERE n = 2",
        "SELECT n FROM plain BY id WHERE id > 'k98'",
    ],
)
def test_one_unproved_read_makes_the_answer_incomplete(books, statement):
    assert "ON plain" in refusal(books, statement).missing_index


def test_results_say_whether_they_are_complete(books):
    by_key, count = "SELECT n FROM plain BY id WHERE id = 'k1'", "SELECT COUNT(*) FROM big"
    rows = books.query(count, verify=True)
    assert (rows, rows.complete, rows.erased) == ([{"_1": 1100}], True, 0)
    assert not books.query(count).complete
    assert books.query(by_key, verify=True).complete
    assert not books.query("SELECT n FROM plain BY id WHERE id > 'k98'", verify=True).complete
    assert refusal(books, by_key, as_of_seq=rows.read_seq) is None
    assert refusal(books, count, as_of_seq=rows.read_seq).code == "past"
    assert books.query(count, complete=True, consistency="snapshot") == rows
    for wrong in (
        "FROM BIG",
        "FROM nothing",
        'FROM "a/b"',
        "FROM big WHERE EXISTS(plain)",
        "FROM big LIMIT -1",
    ):
        assert outcome(books, f"SELECT COUNT(*) {wrong}", (), complete=True) is Invalid


@pytest.mark.parametrize("indexed", [None, "id", "n"])
def test_a_read_by_primary_key_is_complete(books, indexed):
    table = f"keyed_{indexed}"
    books.query(f"CREATE TABLE {table} (id INT PRIMARY KEY, n INT)")
    if indexed:
        books.query(f"CREATE PROVABLE INDEX ON {table} ({indexed})")
        until_built(books, table)
    books.query(f"INSERT INTO {table} << {{'id': 7, 'n': 8}}, {{'id': 8, 'n': 7}} >>")
    for condition, expected in (("id = 7", [8]), ("id = 9", []), ("id IN (7, 8, 9)", [7, 8])):
        statement = f"SELECT VALUE n FROM {table} WHERE {condition} ORDER BY n"
        rows = books.query(statement, complete=True)
        assert (rows, rows.complete) == (expected, True)
        assert list(books.rows(statement, complete=True)) == expected
        with pytest.raises(NotProvable) as no_receipt:
            books.query_receipt(statement)
        assert no_receipt.value.missing_index is None  # An index would not help.
    for condition in ("id > 7", "id = 7 OR n = 7"):
        refused = refusal(books, f"SELECT n FROM {table} WHERE {condition}")
        assert (refused and refused.code) == (None if indexed else "index-missing")


def test_a_repeated_sum_is_one_request_without_rows(books, proved, monkeypatch):
    statement = "SELECT SUM(amount) FROM indexed WHERE account = ? AND day < ?"
    books.query(statement, "ada", "2026-01-02", complete=True)
    requests, call = [], Transport.call
    monkeypatch.setattr(Transport, "call", lambda *given: requests.append(given) or call(*given))
    books.query(statement, "bob", date(2027, 1, 1), complete=True)
    assert (len(requests), proved) == (1, [])


@pytest.mark.parametrize(
    "rest",
    [
        "ORDER BY units DESC LIMIT 5 OFFSET 5",
        "WHERE memo = 1 ORDER BY units LIMIT 5",
        "WHERE units > 2e15 OR (units = 2e15 AND id > 'k') ORDER BY units, id LIMIT 5",
        "WHERE (units, id) > (2e15, 'k') ORDER BY units, id LIMIT 5",
    ],
)
def test_a_page_proves_few_rows(books, proved, rest):
    statement = f"SELECT id FROM big BY id {rest}"
    assert books.query(statement, complete=True) == books.query(statement)
    assert len(proved) < 250


def test_long_answers_are_streamed(books, proved, monkeypatch):
    monkeypatch.setattr(answering, "HELD_SIZE_BYTES_MAX", 100_000)
    statement = "SELECT amount FROM big WHERE units >= 0 ORDER BY units"
    rows = books.rows(statement, complete=True)
    next(rows)
    assert len(proved) < 600
    rows.close()
    eventually(lambda: all("stele query" not in each.name for each in threading.enumerate()), "it ends")
    assert [*books.rows(statement, verify=True)] == books.query(statement)
    assert refusal(books, "SELECT id FROM big BY id ORDER BY id").code == "too-large"


def test_a_broken_stream_repeats_no_rows(books, proved, monkeypatch):
    next_rows, breaks = ProvedRanges.next_rows, []

    async def breaking(self):
        if breaks and len(proved) > 500:
            raise breaks.pop()
        return await next_rows(self)

    monkeypatch.setattr(ProvedRanges, "next_rows", breaking)
    statement = "SELECT amount FROM big WHERE units >= 0"
    breaks.append(ConnectionResetError())
    assert len(books.query(statement, complete=True)) == 1100
    proved.clear()
    breaks.append(ConnectionResetError())
    with pytest.raises(Unavailable):
        list(books.rows(statement, complete=True))


def test_the_advised_index_works_until_it_is_dropped(books):
    load(books, "advised", postings(5))
    books.query("CREATE INDEX ON advised (account, day)")
    statement = "SELECT SUM(amount) FROM advised WHERE account = 'ada' AND memo = 1 AND day < '2027-01-01'"
    advice = refusal(books, statement).missing_index
    assert advice.endswith(BY_ACCOUNT)
    books.query(advice)
    eventually(lambda: refusal(books, statement) is None, "the index is built")
    books.erase("advised", "k1", "all", reason="asked")
    rows = books.query("SELECT COUNT(*) FROM advised", complete=True)
    assert (rows, rows.erased) == ([{"_1": 4}], 1)
    books.drop_index("advised", next(each.name for each in books.indexes("advised") if each.provable))
    assert not books.query(statement, verify=True).complete
    assert refusal(books, "SELECT * FROM advised WHERE memo = 1").code == "fields-undeclared"


def test_a_failed_index_proves_nothing(books):
    books.query("CREATE TABLE unbuilt (a INT, b INT)")
    books.put("unbuilt", "k", {"a": 1})
    with pytest.raises(SteleError):  # The build fails, because b is missing.
        books.create_index("unbuilt", "i", ["a"], provable=True, sum="b")
    assert refusal(books, "SELECT a FROM unbuilt").code == "index-missing"
    assert books.query("SELECT a FROM unbuilt", verify=True) == [{"a": 1}]


def test_a_snapshot_read_makes_no_strong_request(books, monkeypatch):
    requests, call = [], Transport.call
    monkeypatch.setattr(Transport, "call", lambda *given: requests.append(given[1]) or call(*given))
    books.query("SELECT n FROM plain LIMIT 1", verify=True, consistency="snapshot")
    assert {each.query["consistency"] for each in requests if "/proofs/state" in each.path} == {"snapshot"}


def test_an_ordinary_index_spares_a_scan_unless_completeness_is_demanded(books):
    load(books, "mixed", postings(9), BY_ACCOUNT)
    books.query("CREATE INDEX ON mixed (memo)")
    statement = "SELECT units FROM mixed WHERE memo = 1"
    rows = books.query(statement, verify=True)
    assert not rows.complete
    assert books.query(statement, complete=True) == rows


async def test_all_parts_have_one_checkpoint(single, books, monkeypatch):
    for table in ("debits", "credits"):
        load(books, table, postings(1), BY_ACCOUNT)
    read_ranges, in_turn, writes = IndexProofs.read_ranges, asyncio.Lock(), ["debits", "credits"]

    async def then_write(self, *given, **options):
        async with in_turn:
            found = await read_ranges(self, *given, **options)
            while writes:
                await client.ledger("complete").put(writes.pop(), "new", {"amount": 1, "units": 1})
            return found

    monkeypatch.setattr(IndexProofs, "read_ranges", then_write)
    async with Client(url_of(single), trust=TrustPolicy(single.verifier_key)) as client:
        statement = "SELECT COUNT(*) FROM debits UNION ALL SELECT COUNT(*) FROM credits"
        assert await client.ledger("complete").query(statement, complete=True) == [{"_1": 2}] * 2


def test_totals_need_the_signatures_that_the_reader_demands(single, books):
    load(books, "signed", [], BY_ACCOUNT)
    trust = TrustPolicy(single.verifier_key).requiring(RequiredSigners("signed", (EVE.verifier_key(),)))
    with BlockingClient(url_of(single), trust=trust) as client:
        ledger, statement = client.ledger("complete", signer=EVE), "SELECT SUM(amount) AS s FROM signed"
        ledger.put("signed", "a", {"amount": 1, "units": 1})
        assert ledger.query(statement, complete=True) == [{"s": 1}]
        books.put("signed", "b", {"amount": 1, "units": 1})
        with pytest.raises(VerificationFailed):
            ledger.query(statement, complete=True)


@pytest.mark.parametrize(
    ("condition", "wrong", "right"),
    [
        ("account = ?", 1000, "1000"),
        ("account IN ('a', ?)", 1.5, None),
        ("? = n", "0099", 99),
        ("n BETWEEN 0 AND ?", "5", Decimal("5.5")),
        ("n = 77 AND (account = ? OR account = 'a')", True, "b"),
        ("flag = ?", "true", True),
        ("flag AND rate > ?", "x", 1),
    ],
)
def test_a_value_of_another_type_is_no_silent_empty_balance(books, condition, wrong, right):
    for table, complete in (("plain", False), ("indexed", False), ("indexed", True)):
        statement = f"SELECT COUNT(*) FROM {table} WHERE {condition}"
        assert not books.query(statement, right, complete=complete).warnings
        with pytest.raises(Invalid):
            books.query(statement, wrong, complete=complete)


def test_the_proof_of_a_whole_large_table_names_the_missing_index(books):
    (warning,) = books.query("SELECT SUM(amount) FROM big WHERE account = 'a'", complete=True).warnings
    assert warning.endswith("CREATE PROVABLE INDEX ON big (account) SUM (amount)")
