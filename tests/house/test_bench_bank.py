"""The bank benchmark counts what was committed, and notices wrong books."""

import asyncio
from array import array
from decimal import Decimal
from itertools import islice

import pytest

from bench import bank, bank_load, bank_provable, limits
from bench.bank_load import BUSY_ACCOUNT, Case, GaveUp, Result
from bench.connection import BenchmarkError, Measurement


def test_only_busy_transfers_share_their_payee():
    busy, uniform = (list(islice(bank_load.transfers(busy=each), 5000)) for each in (True, False))
    assert {each.payee for each in busy} == {BUSY_ACCOUNT}
    assert len({each.payee for each in uniform}) > 900
    assert all(each.payer != each.payee and each.amount > 0 for each in busy + uniform)


async def test_postings_of_all_clients_and_of_the_warm_up_are_counted():
    outcomes = []

    async def call(client):
        await asyncio.sleep(0)
        outcomes.append(client > 0)
        if client == 0:
            raise GaveUp
        return 3

    result = await bank_load.drive(call, 4, 0.02)
    assert (result.postings, result.given_up) == (3 * outcomes.count(True), outcomes.count(False))
    assert len(result.measured.latencies_s) <= outcomes.count(True)


@pytest.mark.parametrize(("surplus", "postings"), [("0.01", 5), ("0", 4), ("0", 6)])
def test_wrong_books_end_the_run(surplus, postings):
    case, total = Case("stele", "update"), bank_load.OPENING_BALANCE * limits.BANK_ACCOUNTS
    bank_load.check_books(case, Result(postings=5), total, 5)
    with pytest.raises(BenchmarkError):
        bank_load.check_books(case, Result(postings=5), total + Decimal(surplus), postings)


def test_every_aim_names_cases_that_exist():
    names = {case.name for case in bank.CASES}
    assert len(names) == len(bank.CASES)
    assert {name for aim in bank.RATE_AIMS for name in aim[:2]} <= names


def test_an_aim_compares_transfers_and_not_requests():
    def result(calls, transfers_a_call):
        return Result(Measurement(1.0, array("d", [0.1] * calls)), transfers_a_call)

    results = {"stele write_many busy": result(4, 100), "postgres statements chained busy": result(100, 1)}
    rate, memory = bank.aims(results, 100_000_000)
    assert "| 4.00 |" in rate
    assert rate.endswith("| NO |")
    assert memory.endswith("| yes |")


def test_an_index_is_compared_with_none_and_that_with_the_other_commit():
    rates = {
        bank_provable.PLAIN: [90, 110],
        bank_provable.PROVABLE: [80, 80],
        bank_provable.OTHER: [125, 125],
    }
    indexed, plain = bank_provable.aims(Case("stele", "update"), rates)
    assert indexed.endswith("| 0.80 | at least 0.75 | yes |")
    assert plain.endswith("| 0.80 | at least 0.97 | NO |")


@pytest.mark.parametrize("pattern", ["(", "oracle"])
def test_a_pattern_without_cases_is_refused(pattern):
    with pytest.raises(BenchmarkError):
        bank.chosen(pattern)
