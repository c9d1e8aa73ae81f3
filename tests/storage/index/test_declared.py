"""Keys of declared decimals and times, and the rebuild that a declaration causes."""

from __future__ import annotations

from decimal import Decimal
from random import Random

import pytest
from msgspec.structs import replace

from stele.format.index_keys import encode
from stele.rules.declaration import Declaration, Field
from stele.rules.index_layout import is_rekeyed, key_of
from storage import limits
from storage.commands import Condition, Import, Transact
from storage.outcomes import Committed, Refused
from tests.storage.index.replica import LEDGER, TABLE, Replica, read

AMOUNT = Field("DECIMAL", "n", precision=10, scale=2)


@pytest.fixture
def replica():
    made = Replica()
    made.apply(
        made.write(*[(f"k{at}", {"n": n, "s": "x"}) for at, n in enumerate(("100", 9.5, "-3", "25.10", 7))])
    )
    return made


def states(replica, seq=None):
    return {each.name: each.state for each in replica.view(seq).indexes(TABLE)}


def test_decimals_sort_by_value():
    dice = Random(1)
    numbers = [
        Decimal(f"{dice.randint(-(size := 10 ** dice.randint(0, 38)), size)}e{dice.randint(-38, 0)}")
        for _ in range(2_000)
    ]
    numbers += [Decimal("1e999"), Decimal("-1e999"), Decimal("1e-999"), Decimal("-0.0")]
    assert sorted(numbers, key=lambda each: encode([each, "z"])) == sorted(numbers)


@pytest.mark.parametrize(
    ("field", "path", "one", "other"),
    [
        (AMOUNT, "N", "9.5", '"9.50"'),
        (Field("TIMESTAMP", "n"), "n", '"2026-03-29T11:00:00+02:00"', '"2026-03-29T09:00:00.000000Z"'),
        (Field("OBJECT", "n", fields=(AMOUNT,)), "n.n", '{"n":"9.5"}', '{"n":9.5}'),
        (Field("OBJECT", "n", fields=(AMOUNT,)), "n", '{"n":"9.5"}', '{"n":9.5}'),
        (Field("ARRAY", "n", items=Field("DECIMAL", precision=5, scale=1)), "n", '["1",null]', "[1,null]"),
    ],
)
def test_equal_values_have_one_key(field, path, one, other):
    payloads = [f'{{"n":{each}}}'.encode() for each in (one, other)]
    assert len({key_of((path,), each, Declaration((field,))) for each in payloads}) == 1
    assert len({key_of((path,), each) for each in payloads}) == 2
    assert is_rekeyed((path,), None, Declaration((field,)))


def test_only_indexes_with_other_keys_are_rebuilt(replica, monkeypatch):
    replica.apply(replica.create_index("by_n", "n"), replica.create_index("by_s", "s"))
    held = replica.view()
    held.hold_indexes(TABLE)
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 2)
    replica.apply(replica.declare(AMOUNT, Field("STRING", "s")))
    assert states(replica) == {"by_n": "building", "by_s": "ready"}
    assert read(held, "by_n") == ["k4", "k1", "k2", "k0", "k3"]
    replica.apply(replica.write(("k4", {"n": "30.00"})), replica.build("by_n"))
    replica.restart()
    replica.apply(replica.build("by_n"))
    assert read(replica.view(), "by_n") == ["k2", "k1", "k3", "k4", "k0"]
    assert states(replica, held.seq) == {"by_n": "past", "by_s": "ready"}
    replica.apply(replica.declare(Field("DECIMAL", "n", precision=20, scale=4)))
    assert states(replica) == {"by_n": "ready", "by_s": "ready"}
    replica.check()


def test_a_unique_index_holds_throughout(replica, monkeypatch):
    replica.apply(replica.create_index("by_n", "n", unique=True))
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 3)
    replica.apply(replica.declare(AMOUNT))
    replica.restart()
    codes = []
    for _ in range(2):
        codes.append(replica.apply(replica.write(("new", {"n": "7.00"})), replica.build("by_n"))[0].reason)
    assert codes == ["overloaded", "unique-violation"]


def test_former_keys_of_the_same_step_hold_no_value(replica):
    replica.apply(replica.declare(AMOUNT), replica.create_index("by_n", "n", unique=True))
    removal, again = replica.declare(), replica.declare(AMOUNT)
    again = replace(again, replaced=None)
    outcomes = replica.apply(removal, replica.write(("k4", None)), again, replica.write(("z", {"n": "7.00"})))
    assert [type(each) for each in outcomes] == [Committed] * 4
    replica.check()


def test_a_range_of_former_keys_is_not_compared(replica):
    replica.apply(replica.create_index("by_n", "n"))
    seq, low = replica.view().seq, encode([8])
    replica.apply(replica.declare(AMOUNT), replica.write(("new", {"n": "8.00"})))
    read_set = (Condition(TABLE, None, None, None, "unchanged", index="by_n", low=low, high=encode([9])),)
    write = replica.write(("other", {}))
    command = Transact(write.ledger, write.tx, write.at, write.by, write.operations, read_set, seq)
    assert isinstance(replica.apply(command)[0], Refused)


def test_an_import_builds_declared_keys(replica):
    replica.apply(replica.create_index("by_n", "n"), replica.declare(AMOUNT))
    copy = Replica(2, replica)
    copy.apply(Import(LEDGER, (), finish=True))
    copy.apply(copy.build("by_n"))
    assert read(copy.view(), "by_n") == ["k2", "k4", "k1", "k3", "k0"]
