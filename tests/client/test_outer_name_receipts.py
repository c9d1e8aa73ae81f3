"""Proofs of statements in which the documents of a table decide what a name means."""

import json
from itertools import count

import pytest

from node import limits
from stele.client import BlockingClient, Invalid, NotProvable, Put, TrustPolicy, verify_query_receipt
from stele.verify.errors import InvalidProof
from tests.client.conftest import url_of

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore::stele.client.QueryWarning")]

QUERY = """SELECT VALUE no FROM people
    WHERE no = 1 AND EXISTS (SELECT buyer FROM orders WHERE buyer = no AND city = 'Bern')"""
_numbers = count()


@pytest.fixture
def policy(single):
    return TrustPolicy(single.verifier_key)


@pytest.fixture
def shop(single, policy):
    name = f"shop{next(_numbers)}"
    with BlockingClient(url_of(single), trust=policy) as client:
        client.create_ledger(name)
        ledger = client.ledger(name)
        ledger.create_table("people", ["no INT", "city STRING"])
        ledger.create_table("orders", ["buyer INT"])
        ledger.put("people", "1", {"no": 1, "city": "Bern"})
        ledger.put("orders", "own", {"buyer": 1})
        ledger.put("orders", "other", {"buyer": 2, "item": "of a stranger"})
        ledger.query("CREATE PROVABLE INDEX by_no ON people (no)")
        ledger.query("CREATE PROVABLE INDEX by_buyer ON orders (buyer)")
        yield ledger


def test_a_receipt_does_not_disclose_the_table_and_says_what_it_assumes(shop, policy):
    assert shop.query(QUERY) == shop.query(QUERY, complete=True) == [1]
    report = verify_query_receipt(shop.query_receipt(QUERY), policy)
    assert (report.rows, len(report.rows.warnings)) == ([1], 1)
    assert {row.key for each in report.proofs.ranges for row in each.rows} == {"1", "own"}


def test_a_document_outside_the_range_decides_the_answer_and_prevents_a_receipt(shop):
    shop.put("orders", "other", {"buyer": 2, "city": "Bern"})
    assert shop.query(QUERY) == shop.query(QUERY, complete=True) == []
    with pytest.raises(NotProvable):
        shop.query_receipt(QUERY)


def test_a_receipt_with_both_meanings_fails_with_its_likely_cause(shop, policy):
    shop.put("orders", "second", {"buyer": 1, "city": "Chur"})
    receipt = shop.query_receipt(QUERY)
    assert verify_query_receipt(receipt, policy).rows == []
    former = json.dumps(json.loads(receipt) | {"receipt": 2, "rows": [1]}).encode()
    with pytest.raises(InvalidProof, match=r"0\.3\.0"):
        verify_query_receipt(former, policy)


BY_KEY = QUERY.replace("FROM orders WHERE buyer = no", "FROM orders BY k WHERE k = 'own'")


def test_a_complete_answer_says_what_it_assumes_of_a_table_without_a_provable_index(shop):
    shop.drop_index("orders", "by_buyer")
    rows = shop.query(BY_KEY, complete=True)
    assert (rows, rows.complete, len(rows.warnings)) == ([1], True, 1)
    shop.put("orders", "other", {"buyer": 2, "city": "Bern"})
    assert shop.query(BY_KEY) == shop.query(BY_KEY, verify=True) == []
    with pytest.raises(NotProvable):
        shop.query(BY_KEY, complete=True)
    both = BY_KEY.replace("k = 'own'", "k IN ('own', 'other') AND buyer + 0 = 1")
    assert shop.query(both, complete=True) == shop.query(both) == []


@pytest.mark.parametrize(("stray", "expected"), [({}, [1]), ({"to": {"city": 1}}, [1]), ({"CITY": 1}, [])])
def test_the_search_for_the_field_adds_no_proofs_and_no_conflicts(shop, monkeypatch, stray, expected):
    monkeypatch.setattr(limits, "QUERY_READS_MAX", 5)
    shop.write([Put("orders", f"n{n:03}", {"buyer": 5}) for n in range(300)])
    seq = shop.put("orders", "z", stray).seq
    assert shop.query(BY_KEY, verify=True, as_of_seq=seq) == expected
    assert shop.query(BY_KEY.replace("orders BY", f"orders AS OF SEQ {seq} BY")) == expected
    with shop.begin() as transaction:
        assert transaction.query(BY_KEY) == expected
        shop.put("orders", "unrelated", {"buyer": 6})
        transaction.put("orders", "new", {"city": "Chur"})
        assert transaction.query(BY_KEY) == []
    assert shop.get("orders", "new").data == {"city": "Chur"}


def test_a_receipt_of_a_read_by_key_is_refused_without_advising_an_index(shop):
    shop.create_table("plain", ["n INT"])
    with pytest.raises(NotProvable) as refused:
        shop.query_receipt("SELECT n FROM plain BY id WHERE id = ?", "a")
    assert "CREATE PROVABLE INDEX" not in str(refused.value)


def test_a_receipt_keeps_permissive_rules_but_a_query_must_ask_for_them(shop, policy):
    text, hint = "SELECT VALUE COUNT(*) FROM orders WHERE buyer = '1'", "/*+ permissive */ "
    with pytest.raises(Invalid):
        shop.query_receipt(text)
    receipt = shop.query_receipt(hint + text)
    earlier = receipt.replace(hint.encode(), b"")  # As a release without the checks has made it.
    for each, warnings in ((receipt, 0), (earlier, 1)):
        rows = verify_query_receipt(each, policy).rows
        assert (rows, len(rows.warnings)) == ([0], warnings)
