"""Clients that evaluate a statement themselves bind it as a node does."""

from decimal import Decimal

import pytest

from stele.client import BlockingClient, QueryWarning, TrustPolicy


@pytest.fixture
def books(node, ledger):
    with BlockingClient(node.url, trust=TrustPolicy.on_first_use()) as connected:
        found = connected.ledger(ledger)
        for statement in (
            "CREATE TABLE a (no INT, cap DECIMAL(9, 2))",
            "CREATE TABLE p (acct INT, amt DECIMAL(9, 2), day DATE)",
            "CREATE PROVABLE INDEX ON a (no)",
            "CREATE PROVABLE INDEX ON p (acct)",
            "INSERT INTO a (no, cap) VALUES (1, 5)",
            "INSERT INTO p (acct, amt, day) VALUES (1, 10, '2026-01-31'), (1, 7, NULL)",
        ):
            found.query(statement)
        yield found


@pytest.mark.system
@pytest.mark.parametrize("options", [{"verify": False}, {"verify": True}, {"complete": True}])
def test_proved_answers_resolve_names_and_types(books, options):
    for statement, expected in {
        "SELECT VALUE SUM(amt) FROM p WHERE acct = 1 GROUP BY COALESCE(day, '2026-01-31')": "17.00",
        "SELECT VALUE (SELECT SUM(amt - cap) FROM p WHERE acct = no) FROM a WHERE no = 1": "7.00",
        "SELECT VALUE MAX(amt + cap) FROM a JOIN p ON no = acct WHERE no = 1": "15.00",
    }.items():
        assert books.query(statement, **options) == [Decimal(expected)]
    with pytest.warns(QueryWarning, match="acount"):
        assert books.query("SELECT VALUE COUNT(*) FROM p WHERE acct = 1 AND acount = 1", **options) == [0]


def test_a_write_returns_its_warnings(books):
    with pytest.warns(QueryWarning, match="acount"):
        assert books.query("DELETE FROM p WHERE acount = 1") == []
    with pytest.warns(QueryWarning, match="acount"):
        assert len(books.query("UPDATE p SET amt = 0 WHERE acount IS NULL")) == 2
