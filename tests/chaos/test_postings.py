"""The checker of accounts and postings finds each way in which books can be wrong."""

from __future__ import annotations

import pytest

from chaos.checkers import postings
from chaos.checkers.journal import Journal, Revision

LARGE = 10**30
POSTING = {"payer": "a", "payee": "b", "amount": "0.01"}


def balances(seq, a, b):
    return [Revision(seq, "accounts", key, seq, {"balance": each}) for key, each in (("a", a), ("b", b))]


def posted(seq, key="p", data=POSTING):
    return [Revision(seq, "postings", key, 0, data)]


MOVED = balances(1, "0.00", f"{LARGE}.01")
SOUND = MOVED + posted(1)


@pytest.mark.parametrize(
    ("revisions", "promise"),
    [
        (SOUND, None),
        ([], "an acknowledged posting is kept as it was sent"),
        (
            MOVED + posted(1, data=POSTING | {"amount": "0.02"}),
            "an acknowledged posting is kept as it was sent",
        ),
        (SOUND + posted(2, data=None), "a write-once key has one revision"),
        (SOUND + posted(2, "refused"), "a refused transfer has no effect"),
        (SOUND + posted(2, "q", POSTING | {"amont": "lots"}), "every document obeys its declaration"),
        (SOUND + balances(2, 0, f"{LARGE}.01"), "every document obeys its declaration"),
        (SOUND + balances(2, "-0.01", f"{LARGE}.02") + posted(2, "q"), "no balance is negative"),
        (balances(1, "0.00", f"{LARGE}.00") + posted(1), "money is neither made nor lost"),
        (SOUND + balances(2, "0.01", f"{LARGE}.00"), "a transfer happens once, with its posting"),
    ],
)
def test_wrong_books_are_found(revisions, promise):
    journal = Journal(balances(0, "0.01", f"{LARGE}.00") + revisions)
    found = postings.check(journal, {"a": 1, "b": LARGE * 100}, {"p": POSTING}, {"refused"})
    assert next((each.promise for each in found), None) == promise


@pytest.mark.parametrize(
    ("seq", "account", "balance", "count"),
    [(1, "a", "0.00", 0), (1, "a", "0.01", 1), (1, "b", "0.00", 1), (2, "a", "0.00", 1)],
)
def test_a_returned_balance_must_be_that_of_its_block(seq, account, balance, count):
    returned = postings.Returned(seq, account, balance)
    assert len([*postings.check_returned(Journal(SOUND), [returned])]) == count
