"""A statement gets only the tables that it may use, and answers as if it had got all."""

from unittest.mock import patch

import pytest

from node.query.in_node import InNode
from node.service import statement_tables
from stele.client import BlockingClient
from tests.node.guarded import Guarded

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    made = Guarded(tmp_path_factory.mktemp("tables"), {"access_control": True})
    made.begin()
    made.until_ready()
    with BlockingClient(made.url, token=made.admin) as client:
        client.create_ledger("books")
        for each in ('CREATE TABLE "day-book"', "CREATE TABLE Notes"):
            client.ledger("books").query(each)
    for each in (
        "CREATE TABLE accounts (id int PRIMARY KEY)",
        "CREATE TABLE payments (id int PRIMARY KEY, account int REFERENCES accounts)",
        "CREATE TABLE others (id int PRIMARY KEY)",
        "INSERT INTO accounts VALUES (1)",
    ):
        assert send(made, {"statement": each, "dialect": "postgres"})[0] == 200
    yield made
    made.stop()


def send(node, body, token=None, accept="*/*"):
    headers = {"Accept": accept, "X-Request-Id": "r"}
    response = node.send(token or node.admin, "POST", "/v1/ledgers/books/query", body, **headers)
    return response.status, response.body


def compared(node, body, **options):
    """The names of the statement's tables, and the response, which must be the one with all tables."""
    with patch.object(statement_tables, "_used_by", return_value=None):
        expected = send(node, body, **options)
    with patch.object(InNode, "attempt", autospec=True, side_effect=InNode.attempt) as run:
        assert send(node, body, **options) == expected
    return [each.name for each in run.call_args.args[1].tables], expected[1]


@pytest.mark.parametrize("dialect", [{}, {"dialect": "postgres"}])
@pytest.mark.parametrize(
    ("statement", "tables"),
    [
        ("SELECT * FROM PAYMENTS", ["payments"]),
        ('SELECT COUNT(*) FROM "day-book", others', ["day-book", "others"]),
        ("UPDATE payments SET account = 1", ["accounts", "payments"]),
        ("DELETE FROM accounts WHERE id > 5", ["accounts", "payments"]),
    ],
)
def test_a_statement_gets_its_tables_and_a_write_those_linked_to_them(node, dialect, statement, tables):
    assert compared(node, {"statement": statement, **dialect})[0] == tables


@pytest.mark.parametrize("accept", ["*/*", "application/x-ndjson"])
@pytest.mark.parametrize("dialect", [{}, {"dialect": "postgres"}])
@pytest.mark.parametrize("statement", ["SELECT * FROM paymnts", "INSERT INTO others SELECT * FROM paymnts"])
def test_an_error_suggests_a_table_that_the_statement_does_not_name(node, accept, dialect, statement):
    assert b"payments" in compared(node, {"statement": statement, **dialect}, accept=accept)[1]


def test_a_statement_gets_a_declared_table_if_the_client_has_one(node):
    """Only then is the answer searched for types."""
    body = {"statement": "SELECT * FROM notes"}
    assert compared(node, body)[0] == ["Notes", "accounts"]
    token = node.token("ann", "reader", ledger="books", table="Notes")
    assert compared(node, body, token=token)[0] == ["Notes"]
    token = node.token("ann", "reader", ledger="books", table="payments")
    assert compared(node, body, token=token)[0] == ["Notes", "payments"]
