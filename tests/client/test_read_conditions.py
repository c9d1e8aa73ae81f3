"""`write` with `reads` and without `conditions` checks the documents that were read."""

import copy
import json
import pickle

import pytest

from stele.client import (
    BlockingClient,
    ConditionFailed,
    Invalid,
    NotFound,
    Put,
    TrustPolicy,
    Unchanged,
    UncheckedReadWarning,
    Write,
)
from stele.client.documents import read_conditions
from tests.client.accounts import credit, debit
from tests.client.conftest import url_of

pytestmark = pytest.mark.system

WRITES = [Put("cars", "total", {})]


def absence(ledger, key):
    with pytest.raises(NotFound) as raised:
        ledger.get("t", key)
    return raised.value


@pytest.mark.parametrize("verifies", [False, True])
@pytest.mark.parametrize(
    ("read", "key"),
    [
        (lambda ledger: [ledger.get("t", "a")], "a"),
        (lambda ledger: list(ledger.scan("t", prefix="a")), "a"),
        (lambda ledger: list(ledger.history("t", "a")), "a"),
        (lambda ledger: [absence(ledger, "c")], "c"),
    ],
)
def test_only_a_change_of_what_was_read_conflicts(single, accounts, read, key, verifies):
    with BlockingClient(url_of(single), trust=TrustPolicy.on_first_use() if verifies else None) as client:
        ledger = client.ledger(accounts)
        older = absence(ledger, "none")
        debit(ledger)
        ledger.put("t", "c", {})
        ledger.delete("t", "c")
        reads = read(ledger)
        credit(ledger)
        for each in (reads, [older, *reads]):
            ledger.write(WRITES, reads=iter(each))
        ledger.put("t", key, {})
        for each in (reads, [older, *reads], [ledger.get("t", key), *reads]):
            with pytest.raises(ConditionFailed):
                ledger.write(WRITES, reads=each)
        ledger.write(WRITES, reads=reads, conditions=[Unchanged("t", "none")])


def test_a_read_that_nothing_checks_is_refused(blocking_books):
    found = blocking_books.get("t", "a")
    rows = blocking_books.query("SELECT * FROM t")
    for options in (
        {"read_seq": found.read_seq},
        {"reads": [found, rows]},
        {"reads": iter([])},
        {"reads": [copy.copy(found)]},
        {"reads": [pickle.loads(pickle.dumps(found))]},  # noqa: S301
    ):
        with pytest.raises(Invalid) as raised:
            blocking_books.write(WRITES, **options)
        assert isinstance(raised.value, UncheckedReadWarning)
    with pytest.raises(Invalid):
        blocking_books.write_many([Write(WRITES), Write(WRITES, read_seq=found.read_seq)])
    assert [*blocking_books.scan("cars")] == []
    blocking_books.write(WRITES, reads=[rows], conditions=[Unchanged("t")])
    debit(blocking_books)
    with pytest.raises(ConditionFailed):
        blocking_books.write(WRITES, reads=[rows], conditions=[Unchanged("t")])


@pytest.mark.parametrize("members", [{}, {"conditions": []}])
def test_the_node_refuses_read_seq_alone(blocking_books, members):
    put = {"op": "put", "table": "cars", "key": "total", "data": {}}
    body = {"operations": [put], "read_seq": blocking_books.get("t", "a").read_seq}
    with pytest.raises(Invalid) as raised:
        blocking_books.write_json(json.dumps(body | members).encode())
    assert raised.value.problem.field == "conditions"
    blocking_books.write_json(json.dumps(body | {"conditions": [{"table": "t", "key": "a"}]}).encode())


def test_more_reads_than_conditions_check_the_table(blocking_books, monkeypatch):
    monkeypatch.setattr(read_conditions, "TRANSACTION_ROWS_MAX", 10)
    blocking_books.write([Put("t", str(n), {}) for n in range(9)])
    reads = list(blocking_books.scan("t"))
    blocking_books.write(WRITES, reads=reads)
    debit(blocking_books)
    with pytest.raises(ConditionFailed):
        blocking_books.write(WRITES, reads=reads)


async def test_an_origin_is_forgotten_with_its_result(books):
    found = await books.get("t", "a")
    number = id(found)
    del found
    assert number not in read_conditions._origins
