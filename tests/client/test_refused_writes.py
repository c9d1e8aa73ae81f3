"""A call that had a write refused fails, and so does a transaction whose input is used up."""

import io
import itertools
import pickle
from contextlib import nullcontext
from functools import partial

import pytest

from stele.client import (
    BulkLine,
    ConditionFailed,
    Invalid,
    NotFound,
    OwnWriteConflict,
    Put,
    SteleError,
    Update,
    Write,
)
from tests.client.accounts import balances, credit, debit, elsewhere

pytestmark = pytest.mark.system


def lines(middle):
    return [BulkLine(data={"n": 1}), middle, BulkLine(data={"n": 3})]


def numbers(ledger):
    return sorted(each.data["n"] for each in ledger.scan("cars"))


@pytest.mark.parametrize("bad", [BulkLine("a/b", {}), {"n": 2}, b"nonsense", BulkLine("none", op="delete")])
def test_a_load_raises_after_its_last_line_and_is_repeated(blocking_books, bad):
    with pytest.raises(SteleError) as raised:
        blocking_books.bulk(lines(bad), table="cars")
    error = pickle.loads(pickle.dumps(raised.value))  # noqa: S301
    assert (error.code, error.may_have_happened, error.retryable) == ("lines-refused", True, False)
    assert ([each.line for each in error.report.refusals], numbers(blocking_books)) == ([2], [1, 3])
    blocking_books.bulk(lines(BulkLine(data={"n": 2})), table="cars", idempotency_key=error.idempotency_key)
    assert numbers(blocking_books) == [1, 2, 3]


async def test_an_asynchronous_load_raises_too(books):
    with pytest.raises(SteleError) as raised:
        await books.bulk(lines(BulkLine(data={})), table="absent")
    assert (raised.value.report.refused, raised.value.may_have_happened) == (3, False)


async def test_a_batch_raises_and_its_failed_transactions_are_repeated(books):
    writes = [Write([Update("t", key, add={"n": 1})]) for key in "acb"]
    with pytest.raises(SteleError) as raised:
        await books.write_many(writes)
    error = raised.value
    assert (error.code, error.may_have_happened, error.retryable) == ("writes-failed", True, False)
    assert [isinstance(each, NotFound) for each in error.outcomes] == [False, True, False]
    await books.put("t", "c", {"n": 0})
    await books.write_many([writes[1]._replace(idempotency_key=error.outcomes[1].idempotency_key)])
    assert (await balances(books), (await books.get("t", "c")).data) == ([1001, 1], {"n": 1})


@pytest.mark.parametrize("iterator", [iter, lambda items: (each for each in items)])
def test_the_iterator_of_a_failed_call_is_refused(blocking_books, iterator):
    for call, items in (
        (partial(blocking_books.bulk, table="absent"), lines(b"")),
        (blocking_books.write_many, [Write([Put("absent", "a", {})])]),
    ):
        spent = iterator(items)
        with pytest.raises(SteleError):
            call(spent)
        with pytest.raises(Invalid, match="a new one"):
            call(spent)


async def conflict_once(books, transaction):
    if (await transaction.get("t", "b")).data["n"] == 0:
        await elsewhere(credit(books))


def in_closure(books, rows):
    async def work(transaction):
        await conflict_once(books, transaction)
        for row in rows:
            await transaction.put("cars", row.strip(), {})

    return work


def in_default(books, rows):
    return lambda transaction, rows=rows: in_closure(books, rows)(transaction)


def in_partial(books, rows):
    return partial(lambda rows, transaction: in_closure(books, rows)(transaction), rows)


def in_global_of_inner_function(books, rows):
    names = {"work": partial(in_closure, books), "rows": rows}
    return eval("lambda transaction: work((lambda: rows)())(transaction)", names)  # noqa: S307


@pytest.mark.parametrize(
    ("function", "source"),
    [
        (in_closure, iter),
        (in_closure, lambda rows: io.StringIO("\n".join(rows))),
        (in_default, iter),
        (in_partial, iter),
        (in_global_of_inner_function, iter),
    ],
)
async def test_a_function_with_an_iterator_does_not_run_again(books, function, source):
    with pytest.raises(ConditionFailed, match="into a list"):
        await books.transact(function(books, source("xyz")))
    assert [each async for each in books.scan("cars")] == []
    await books.put("t", "b", {"n": 0})
    await books.transact(function(books, list(source("xyz"))))
    assert [each.key async for each in books.scan("cars")] == [*"xyz"]


FEES = {
    "add": lambda books, key: books.add("cars", {}, idempotency_key=key),
    "statement": lambda books, key: books.query("INSERT INTO cars VALUE {}", idempotency_key=key),
    "batch": lambda books, key: books.write_many([Write([Put("cars", "fee", {})], idempotency_key=key)]),
    "load": lambda books, key: books.bulk([BulkLine(data={})], table="cars", idempotency_key=key),
    "nested": lambda books, key: books.transact(
        lambda inner: inner.put("cars", "fee", {}), idempotency_key=key
    ),
}


@pytest.mark.parametrize("key", [None, "fee"])
@pytest.mark.parametrize("fee", FEES.values(), ids=list(FEES))
async def test_a_rerun_does_not_repeat_a_write_outside_the_transaction(books, fee, key):
    async def work(transaction):
        await conflict_once(books, transaction)
        await fee(books, key)
        await debit(transaction)

    with nullcontext() if key else pytest.raises(OwnWriteConflict):
        await books.transact(work)
    assert [each.version async for each in books.scan("cars")] == [0]
    assert await balances(books) == [990 if key else 1000, 10]


async def test_a_counter_or_a_log_is_no_input(books, tmp_path):
    runs = itertools.count(1)
    with (tmp_path / "log").open("w") as log:

        async def work(transaction):
            print("running", file=log)
            await conflict_once(books, transaction)
            await debit(transaction)
            return next(runs)

        assert await books.transact(work) == 2
