"""Savepoints of interactive transactions over HTTP."""

import random

import pytest

from node import limits
from node.ledger import sessions
from node.ledger.savepoints import Savepoints
from tests.node.api.test_sessions import Open, get, put


def save(transaction, number):
    return transaction.ask("POST", "/query", {"statement": "SELECT 1", "savepoint": number})


def roll_back(transaction, number):
    return transaction.ask("POST", "/rollback", {"savepoint": number})


def contents(transaction):
    page = transaction.ask("GET", "/tables/cars/documents").json["documents"]
    return {each["key"]: each["data"]["n"] for each in page}


def test_a_rollback_restores_the_documents_of_its_savepoint(node, ledger):
    dice, state, saved = random.Random(1), {"a": 0, "b": 0}, {}
    for key, n in state.items():
        put(node, ledger, key, n)
    transaction = Open(node, ledger)
    for n in range(1, 200):
        key, number, kind = dice.choice("abcd"), dice.randrange(4), dice.randrange(6)
        if kind < 2:
            transaction.document("PUT", key, n)
            state = state | {key: n}
        elif kind == 2:
            transaction.document("DELETE", key)
            state = {each: value for each, value in state.items() if each != key}
        elif kind < 5:
            assert save(transaction, number).status == 200
            saved = {each: value for each, value in saved.items() if each < number} | {number: state}
        elif number in saved:
            assert roll_back(transaction, number).status == 204
            state, saved = saved[number], {each: value for each, value in saved.items() if each < number}
        else:
            assert roll_back(transaction, number).slug == "not-found"
        assert contents(transaction) == state
    assert transaction.commit().status == 200
    assert contents(Open(node, ledger)) == state


def test_what_was_read_after_a_savepoint_still_conflicts(node, ledger):
    put(node, ledger, "a", 0)
    transaction = Open(node, ledger)
    save(transaction, 0)
    transaction.document("GET", "a")
    roll_back(transaction, 0)
    transaction.document("PUT", "b", 1)
    put(node, ledger, "a", 1)
    assert transaction.commit().slug == "condition-failed"


def test_a_table_whose_writes_were_undone_may_be_dropped(node, ledger):
    table = f"/v1/ledgers/{ledger}/tables/other"
    node.ask("PUT", table)
    transaction = Open(node, ledger)
    transaction.document("PUT", "a", 1)
    save(transaction, 0)
    assert transaction.ask("PUT", "/tables/other/documents/a", {}).status == 204
    roll_back(transaction, 0)
    assert node.ask("DELETE", table).status < 300
    assert transaction.commit().status == 200
    assert get(node, ledger, "a").status == 200


def test_an_undone_overwrite_does_not_break_a_write_once_table(node, ledger):
    assert node.ask("PUT", f"/v1/ledgers/{ledger}/tables/once", {"write_once": True}).status == 201
    transaction = Open(node, ledger)
    transaction.ask("PUT", "/tables/once/documents/a", {"n": 1})
    save(transaction, 0)
    transaction.ask("PUT", "/tables/once/documents/a", {"n": 2})
    roll_back(transaction, 0)
    assert transaction.commit().status == 200
    assert node.ask("GET", f"/v1/ledgers/{ledger}/tables/once/documents/a").json["data"] == {"n": 1}


def test_a_lack_of_memory_costs_old_savepoints_and_no_transaction(node, ledger, monkeypatch):
    monkeypatch.setattr(sessions, "SESSIONS_SIZE_BYTES_MAX", 200_000)
    transactions = [Open(node, ledger) for _ in range(3)]
    for key, each in enumerate(transactions):
        for number in range(10):
            save(each, number)
            assert each.ask("PUT", f"/tables/cars/documents/{key}", {"n": "x" * 10_000}).status == 204
    for each in transactions:
        assert (roll_back(each, 0).slug, roll_back(each, 9).status) == ("not-found", 204)
        assert each.commit().status == 200


@pytest.mark.parametrize("number", [-1, limits.SAVEPOINTS_MAX, "a"])
def test_savepoints_have_bounded_numbers(node, ledger, number):
    transaction = Open(node, ledger)
    assert save(transaction, number).slug == roll_back(transaction, number).slug == "invalid-field"


def test_the_memory_of_savepoints_is_bounded_and_given_back():
    savepoints, document = Savepoints(), bytes(1 << 20)
    for number in range(20):
        savepoints.set(number, None)
        savepoints.note("t", "k", document)
        assert len(document) < savepoints.size_bytes <= limits.SAVEPOINTS_SIZE_BYTES_MAX
    assert savepoints.take(0) is None
    assert savepoints.take(15).earlier == {("t", "k"): document}
    savepoints.release(0)
    assert savepoints.size_bytes == 0
