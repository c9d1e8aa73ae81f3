"""Decimals and times between a node and its clients."""

from datetime import UTC, date, datetime
from decimal import Decimal

import pytest
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import (
    BlockingClient,
    Invalid,
    SigningKey,
    SteleError,
    TrustPolicy,
    WriteOnceViolation,
)
from stele.qldb import tree
from stele.qldb.export.block import check_block
from stele.qldb.ion import read_text, write_text
from stele.qldb.ion_hash import ion_hash
from tests.node.qldb.driver import Driver, client

FIELDS = [
    "amount DECIMAL(38, 18) CHECK (amount >= 0)",
    "units DECIMAL(5, 0)",
    "due DATE",
    "booked TIMESTAMP",
    "legs ARRAY<OBJECT<part DECIMAL(9, 2)>>",
    "note STRING",
]
LONG = "12345678901234567890.123456789012345678"
TYPED = {
    "amount": Decimal(LONG),
    "units": Decimal("1E+2"),
    "due": date(2026, 3, 29),
    "booked": datetime(2026, 3, 29, 9, tzinfo=UTC),
    "legs": [{"part": Decimal("9.5")}, {"part": None}],
    "note": "9.50",
}
STORED = {
    "amount": LONG,
    "units": "100",
    "due": "2026-03-29",
    "booked": "2026-03-29T09:00:00.000000Z",
    "legs": [{"part": "9.50"}, {"part": None}],
    "note": "9.50",
}


@pytest.fixture
def books(node, ledger):
    """A ledger with the declared, closed table `books`."""
    assert (
        node.ask("PUT", f"/v1/ledgers/{ledger}/tables/books", {"fields": FIELDS, "closed": True}).status
        == 201
    )
    return ledger


@pytest.mark.parametrize("verifies", [False, True])
def test_documents_are_read_with_their_types(node, books, verifies):
    with BlockingClient(node.url, trust=TrustPolicy.on_first_use() if verifies else None) as connected:
        ledger = connected.ledger(books)
        ledger.put("books", "a", TYPED)
        ledger.put("books", "a", ledger.get("books", "a").data)
        found = [ledger.get("books", "a"), *ledger.history("books", "a"), *ledger.scan("books")]
        found += ledger.transact(lambda open_: [open_.get("books", "a"), *open_.scan("books")])
        assert [each.data for each in found] == [TYPED] * 6
    with BlockingClient(node.url, typed=False) as connected:
        assert connected.ledger(books).get("books", "a").data == STORED


def test_undeclared_documents_have_no_types(node, ledger):
    path = f"/v1/ledgers/{ledger}/tables/cars/documents"
    node.ask("PUT", f"{path}/a", STORED)
    assert not any("types" in node.ask("GET", path + each).json for each in ("", "/a", "/a/history"))


def test_parameters_keep_their_digits(node, ledger):
    body = '{"statement": "SELECT VALUE ? > ? FROM [1]", ' + f'"parameters": [{LONG}, {LONG[:-1]}7]}}'  # noqa: S608
    assert node.ask("POST", f"/v1/ledgers/{ledger}/query", body.encode()).json["rows"] == [True]
    with BlockingClient(node.url, trust=TrustPolicy.on_first_use()) as connected:
        query = connected.ledger(ledger).query
        for verify in (False, True):
            for other, is_in in ((LONG, True), (LONG[:-1], False)):
                found = query("SELECT VALUE ? IN ? FROM [1]", Decimal(LONG), [Decimal(other)], verify=verify)
                assert found == [is_in]
        for wrong in ("NaN", "1E+999999"):
            with pytest.raises(Invalid):
                query("SELECT VALUE ? FROM [1]", Decimal(wrong))


def test_drivers_write_the_stored_form_with_valid_hashes(node, books):
    driver, qldb = Driver(node.url, books), client("qldb", node.url)
    given = f'amount: {LONG}, units: 100, due: 2026-03-29, booked: 2026-03-29T11:00+02:00, note: "9.50"'
    (row,) = driver.run("INSERT INTO books ?", f"{{{given}, legs: [{{part: 9.5}}, {{part: null}}]}}")
    data = node.ask("GET", f"/v1/ledgers/{books}/tables/books/documents/{row['documentId']}").json["data"]
    assert {name: data[name] for name in STORED} == STORED
    (revision,) = driver.run("SELECT * FROM history(books)")
    assert write_text(revision["data"]["legs"][0]["part"]) == "9.50"
    assert type(revision["data"]["units"]) is Decimal
    assert revision["hash"] == tree.dot(ion_hash(revision["metadata"]), ion_hash(revision["data"]))
    address = {"IonText": write_text(revision["blockAddress"])}
    check_block(read_text(qldb.get_block(Name=books, BlockAddress=address)["Block"]["IonText"]))


@pytest.mark.system
@pytest.mark.parametrize(
    ("document", "named"),
    [
        ("{amount: -1}", "amount"),
        ("{units: 1.5}", "units"),
        ("{amount: eur::1.5}", "amount"),
        ("{note: 2026T}", "note"),
        ("{due: 2026-03-29T09:00Z}", "due"),
        ("{booked: 2026-03-29T09:00:00.0000001Z}", "booked"),
        ("{legs: [x::{part: 1}]}", "legs"),
        ("{amont: 1}", "amont"),
    ],
)
def test_drivers_do_not_retry_a_violation(node, books, document, named):
    with pytest.raises(ClientError, match=f"BadRequestException.*{named}"):
        Driver(node.url, books).run("INSERT INTO books ?", document)


def test_queries_return_types_that_differ_by_row(node, books):
    statement = "SELECT VALUE b.amount + ? FROM books AS b"
    with BlockingClient(node.url, trust=TrustPolicy.on_first_use()) as connected:
        ledger = connected.ledger(books)
        for key, data in enumerate([TYPED, TYPED, {"amount": None}, {"amount": 0}]):
            ledger.put("books", str(key), data)
        small = Decimal("1E-18")
        expected = [Decimal(LONG[:-1] + "9")] * 2 + [None, small]
        assert ledger.query(statement, small, verify=True) == expected
        assert ledger.query("SELECT * FROM books", verify=True)[0] == TYPED
        assert ledger.query(statement, small) == expected
        assert [*ledger.rows(statement, small)] == expected
        assert ledger.transact(lambda open_: open_.query(statement, small)) == expected
        assert ledger.query("SELECT * FROM books WHERE booked = ?", TYPED["booked"]) == [TYPED] * 2


def test_signed_statements_write_the_stored_form(node, books):
    with BlockingClient(node.url, trust=TrustPolicy.on_first_use()) as connected:
        connected.ledger(books).put("books", "a", TYPED)
        ledger = connected.ledger(books, signer=SigningKey("ada", Ed25519PrivateKey.generate()))
        ledger.query("UPDATE books SET units = units + ?", Decimal("5.0"))
        assert ledger.get("books", "a").data == TYPED | {"units": 105}
        with pytest.raises(SteleError) as refused:
            ledger.query("UPDATE books SET units = 1.5")
        assert (refused.value.problem.field, refused.value.problem.rule) == ("units", "type")


def test_a_statement_names_the_field_that_it_violates(node, books):
    body = {"statement": "INSERT INTO books VALUE {'units': 1.5}"}
    found = node.ask("POST", f"/v1/ledgers/{books}/query", body)
    assert (found.status, found.json["field"], found.json["rule"]) == (422, "units", "type")


@pytest.mark.parametrize("verify", [False, True])
def test_a_wrong_type_reaches_the_caller_unless_the_query_is_permissive(node, ledger, verify):
    with BlockingClient(node.url, trust=TrustPolicy.on_first_use()) as connected:
        cars, text = connected.ledger(ledger), "SELECT * FROM cars WHERE price > 5"
        cars.put("cars", "a", {"price": "9.50"})
        for run in (
            lambda text: cars.query(text, verify=verify),
            lambda text: [*cars.rows(text, verify=verify)],
            lambda text: cars.transact(lambda transaction: transaction.query(text)),
        ):
            with pytest.raises(Invalid, match="document 'a'"):
                run(text)
            assert run(f"/*+ permissive */ {text}") == []
            assert run(text.replace("price", "CAST(price AS DECIMAL)")) == [{"price": "9.50"}]


def test_decimals_of_drivers_stay_decimals_for_other_clients(node, ledger):
    driver = Driver(node.url, ledger)
    driver.run("INSERT INTO cars ?", "[{n: 1, bal: 10.00}, {n: 2, bal: 75.123456789012345678}]")
    with BlockingClient(node.url) as connected:
        query = connected.ledger(ledger).query
        query("UPDATE cars SET bal = bal + 5 WHERE n = 1")
        assert query("SELECT VALUE n FROM cars WHERE bal > 50") == [2]
    assert [*map(str, driver.run("SELECT VALUE bal / 2 FROM cars WHERE n = 1"))] == ["7.50"]


@pytest.mark.parametrize("signs", [False, True])
def test_returning_shows_what_was_stored(node, books, signs):
    signer = SigningKey("ada", Ed25519PrivateKey.generate()) if signs else None
    with BlockingClient(node.url) as opened:
        ledger = opened.ledger(books, signer=signer)
        (row,) = ledger.query(
            "INSERT INTO books VALUE {'legs': [{'part': 9.5}], 'due': '2026-03-29'} RETURNING *"
        )
        assert (str(row["legs"][0]["part"]), row["due"]) == ("9.50", date(2026, 3, 29))
        (row,) = ledger.query("UPDATE books SET units = '7' RETURNING units + 1 AS n")
        assert row == {"n": Decimal(8)}


def test_a_limited_write_takes_times_in_the_order_of_a_query(node, ledger):
    with BlockingClient(node.url) as opened:
        found = opened.ledger(ledger)
        found.put("cars", "later", {"seen": "2026-03-29T09:00:00Z"})
        found.put("cars", "first", {"seen": "2026-03-29T10:00:00+02:00"})
        assert found.query("DELETE FROM cars ORDER BY seen LIMIT 1") == [{"documentId": "first"}]


def test_drivers_cannot_alter_a_table(node, books):
    with pytest.raises(ClientError, match="BadRequestException"):
        Driver(node.url, books).run("ALTER TABLE books ADD other INT")


@pytest.mark.parametrize("is_indexed", [False, True])
def test_a_text_that_does_not_fit_a_declared_field_is_reported(node, books, is_indexed):
    with BlockingClient(node.url) as opened:
        ledger = opened.ledger(books)
        ledger.put("books", "a", TYPED)
        for field in ("booked", "units") if is_indexed else ():
            ledger.create_index("books", field, [field])
        for condition, *given in [
            ("booked < '30.01.2027'",),
            ("units > '1,50'",),
            ("booked = ?", "today"),
            ("booked > 20250101",),
        ]:
            with pytest.raises(Invalid):
                ledger.query("SELECT * FROM books WHERE " + condition, *given)  # noqa: S608
            with pytest.raises(Invalid):
                ledger.query("DELETE FROM books WHERE " + condition, *given)  # noqa: S608
        assert not ledger.query("SELECT * FROM books WHERE booked < '2027-02-28' AND note <> 'x'").warnings


def test_a_closed_table_refuses_a_misspelt_field(node, books):
    with BlockingClient(node.url) as opened:
        ledger = opened.ledger(books)
        ledger.put("books", "a", TYPED)
        for wrong in ("SELECT SUM(amont) FROM books", "SELECT b.note FROM books b WHERE b.amont > 0"):
            with pytest.raises(Invalid, match="did you mean amount"):
                ledger.query(wrong)
        for right in (
            "SELECT id, Units AS n, l.part FROM books BY id, books.legs l ORDER BY n",
            "SELECT note, SUM(units) AS n FROM books GROUP BY note HAVING n > 0",
            "SELECT h.data.note, h.metadata.version FROM history(books) h",
            "SELECT b.note, other FROM books b LEFT JOIN cars c ON b.note = c.note",
            "WITH x AS (SELECT units AS n FROM books) SELECT n FROM x",
            "SELECT twice FROM books LET units * 2 AS twice",
            "SELECT metadata.id FROM _ql_committed_books",
        ):
            assert ledger.query(right)


def test_a_transaction_writes_a_write_once_key_once(node, ledger):
    with BlockingClient(node.url) as opened:
        found = opened.ledger(ledger)
        found.create_table("once", write_once=True)
        with pytest.raises(WriteOnceViolation):
            found.transact(lambda transaction: [transaction.put("once", "k", {"n": n}) for n in (1, 2)])
        found.transact(lambda transaction: [transaction.put("once", "k", {"n": n}) for n in (3, 3)])
        assert [each.data for each in found.history("once", "k")] == [{"n": 3}]


@pytest.mark.parametrize("field", ["amount", "note"])
def test_a_number_beyond_all_floats_is_refused(node, books, field):
    body = b'{"%b": 1e999}' % field.encode()
    assert node.ask("PUT", f"/v1/ledgers/{books}/tables/books/documents/a", body).status in (400, 422)


def test_literals_keep_their_decimals_beside_a_declared_table(node, books):
    with BlockingClient(node.url) as opened:
        ledger = opened.ledger(books)
        ledger.query("INSERT INTO books VALUE {'amount': 5/2}")
        assert ledger.query("UPDATE books SET amount = amount * (1 + 19/100) RETURNING amount") == [
            {"amount": Decimal("2.975")}
        ]
        assert ledger.query("SELECT VALUE 5/2") == [2.5]
