"""The benchmark of transfers counts what was committed, and notices wrong books."""

import asyncio
from decimal import Decimal
from itertools import islice

import pytest

from bench import limits
from bench.common.connection import BenchmarkError
from bench.transfers.command import chosen
from bench.transfers.workload import BUSY_ACCOUNT, OPENING_BALANCE, Tellers, transfers


def test_only_busy_transfers_share_their_payee():
    busy, uniform = (list(islice(transfers(busy=each), 5000)) for each in (True, False))
    assert {each.payee for each in busy} == {BUSY_ACCOUNT}
    assert len({each.payee for each in uniform}) > 900
    assert all(each.payer != each.payee and each.amount > 0 for each in busy + uniform)


async def test_the_postings_of_all_clients_and_turns_are_counted():
    added = []

    async def call(client):
        await asyncio.sleep(0)
        added.append(client % 3)
        return client % 3

    tellers = Tellers(call)
    assert min([await tellers.turn(0.01), await tellers.turn(0.01)]) > 0
    assert tellers.postings == sum(added)


@pytest.mark.parametrize(("surplus", "postings"), [("0.01", 5), ("0", 4), ("0", 6)])
def test_wrong_books_end_the_run(surplus, postings):
    tellers, total = Tellers(None), OPENING_BALANCE * limits.BANK_ACCOUNTS
    tellers.postings = 5
    tellers.check_books(total, 5)
    with pytest.raises(BenchmarkError):
        tellers.check_books(total + Decimal(surplus), postings)


@pytest.mark.parametrize("pattern", ["(", "oracle"])
def test_a_pattern_without_cases_is_refused(pattern):
    with pytest.raises(BenchmarkError):
        chosen(pattern)
