"""Reads see a transaction's writes through overlays, which follow writes, steps and rollbacks."""

import random
import sys
from functools import partial

import pytest

from node.ledger.buffered_writes import BufferedWrites
from node.ledger.savepoints import Savepoints
from node.ledger.transaction import Transaction
from stele.format.index_keys import between
from stele.query.values.key_ranges import KeyRange
from storage.index.reading import IndexRange
from storage.index.survey import Survey
from storage.key_survey import KeySurvey
from tests.storage.index.replica import TABLE, Replica


def begin(stored):
    replica = Replica()
    replica.apply(replica.create_index("by_n", "n"))
    replica.apply(replica.write(*((key, {"n": n}) for key, n in stored.items())))
    return Transaction(replica.view())


def by_index(transaction, low, high, limit, descending):
    wanted, found, after = between([], low, high), [], b""
    while after is not None:
        span = IndexRange(wanted.low, wanted.high, after, descending)
        documents, after = transaction.index_range(TABLE, "by_n", span, limit)
        found += [each.key for each in documents]
    return found


def by_key(transaction, wanted, limit):
    found, after = [], ""
    while after is not None:
        page, after, _ = transaction.between(TABLE, wanted, after, limit, 1 << 20)
        found += [key for key, _ in page]
    return found


@pytest.mark.parametrize("seed", range(3))
def test_reads_follow_writes_and_rollbacks(seed):
    dice, saved = random.Random(seed), {}
    state = {str(key): dice.randrange(6) for key in dice.sample(range(30), 12)}
    transaction = begin(state)
    for _ in range(200):
        key, number, kind = str(dice.randrange(30)), dice.randrange(3), dice.randrange(8)
        if kind < 4:
            state[key] = dice.randrange(6)
            transaction.write(TABLE, key, b'{"n":%d}' % state[key])
        elif kind < 6:
            state.pop(key, None)
            transaction.write(TABLE, key, None)
        elif kind == 6:
            transaction.set_savepoint(number)
            saved = {n: each for n, each in saved.items() if n < number} | {number: dict(state)}
        elif number in saved:
            assert transaction.roll_back_to(number)
            state, saved = saved[number], {n: each for n, each in saved.items() if n < number}
        if dice.randrange(2):
            continue
        limit, descending = dice.randint(1, 5), bool(dice.randrange(2))
        low, high = sorted(dice.choices(range(6), k=2))
        expected = sorted(((n, key) for key, n in state.items() if low <= n <= high), reverse=descending)
        assert by_index(transaction, low, high, limit, descending) == [key for _, key in expected]
        wanted = KeyRange(dice.choice(["", "12"]), dice.choice(["", "25"]), 1, dice.randint(1, 2), descending)
        assert by_key(transaction, wanted, limit) == sorted(filter(wanted.has, state), reverse=descending)


def calls_of(function):
    calls = []
    sys.setprofile(lambda *_: calls.append(None))
    try:
        function()
    finally:
        sys.setprofile(None)
    return len(calls)


@pytest.mark.parametrize(
    "read",
    [
        lambda transaction: by_index(transaction, 0, 0, 10, False),
        lambda transaction: by_key(transaction, KeyRange("a", "b"), 10),
        lambda transaction: transaction.scan(TABLE, limit=2),
        lambda transaction: transaction.with_writes(TABLE, "by_n", Survey(1)),
        lambda transaction: transaction.with_keys(TABLE, KeySurvey(None)),
    ],
    ids=["index", "range", "scan", "values", "keys"],
)
def test_a_read_does_not_walk_the_earlier_writes(read):
    def write_and_read(transaction, key):
        transaction.write(TABLE, key, b'{"n":1}')
        read(transaction)

    calls = []
    for count in (10, 300):
        transaction = begin({"a": 0})
        for n in range(count):
            transaction.write(TABLE, f"k{n}", b'{"n":1}')
        read(transaction)
        calls.append(calls_of(partial(write_and_read, transaction, "z")))
    assert calls[1] <= calls[0]


def test_steps_keep_their_own_writes_and_a_rollback_brings_a_forgotten_table_back():
    savepoints = Savepoints()
    writes = BufferedWrites(savepoints)
    writes.add("t", "a", b"1")
    mark = writes.mark()
    savepoints.set(0, None)
    writes.add("t", "b", b"2")
    first = writes.end_step()
    writes.add("t", "a", b"3")
    writes.add("t", "b", b"4")
    writes.discard("t", "b")
    assert writes.payloads("t") == {"a": b"3", "b": b"2"}
    second = writes.end_step()
    writes.forget("t")
    assert "t" not in writes
    writes.add("t", "c", b"5")
    assert writes.payloads("t") == {"c": b"5"}
    assert [[*writes.of_step(each)] for each in (first, second, writes.step)] == [
        [("t", "a", b"1"), ("t", "b", b"2")],
        [("t", "a", b"3")],
        [("t", "c", b"5")],
    ]
    writes.roll_back(mark, savepoints.take(0).earlier)
    assert (writes.payloads("t"), writes.mark()) == ({"a": b"1"}, mark)
    assert [[*writes.of_step(each)] for each in (first, second)] == [[("t", "a", b"1")], []]
