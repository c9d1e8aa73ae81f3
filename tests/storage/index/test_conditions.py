"""Transactions that have read a range of an index conflict with changes in that range, and no others."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stele.format.index_keys import Range, between, encode, equal
from storage import limits
from storage.commands import Condition
from storage.outcomes import Committed, Refused
from tests.storage.index.replica import TABLE, Replica

WRITES = st.lists(
    st.lists(st.tuples(st.sampled_from("abcd"), st.none() | st.integers(0, 5)), min_size=1, max_size=3),
    min_size=1,
    max_size=6,
)


def reason(replica: Replica, wanted: Range, read_seq: int, index: str = "by_n") -> str:
    """Why a transaction that read a range is refused, empty when it is committed."""
    return reasons(replica, wanted, [read_seq], index)[0]


def reasons(replica: Replica, wanted: Range, read_seqs: list[int], index: str = "by_n") -> list[str]:
    """As `reason`, for several transactions in one Raft entry. Each writes a text."""
    condition = Condition(TABLE, None, None, None, "unchanged", index=index, low=wanted.low, high=wanted.high)
    command = replica.write(("other", {"n": "none of these"}))
    outcomes = replica.apply(
        *(
            msgspec.structs.replace(command, conditions=(condition,), read_seq=read_seq)
            for read_seq in read_seqs
        )
    )
    return [outcome.reason if isinstance(outcome, Refused) else "" for outcome in outcomes]


@settings(max_examples=60)
@given(WRITES, WRITES, st.integers(0, 5), st.integers(0, 5), st.booleans())
def test_a_condition_is_as_precise_as_its_range(
    before: list[Any], after: list[Any], low: int, high: int, restarts: bool
) -> None:
    replica = Replica()
    replica.apply(replica.create_index("by_n", "n"))
    held: dict[str, int | None] = {}
    touched: set[int | None] = set()
    read_seq = 0
    for at, writes in enumerate([*before, *after]):
        if at == len(before):
            read_seq = replica.state.size - 1
            touched = set()
        documents = {key: number for key, number in writes if number is not None or held.get(key) is not None}
        touched |= {held.get(key) for key in documents} | set(documents.values())
        held |= documents
        replica.apply(
            replica.write(
                *((key, None if number is None else {"n": number}) for key, number in documents.items())
            )
        )
    if restarts:
        replica.restart()
    has_changed = any(number is not None and low <= number <= high for number in touched)
    assert reason(replica, between([], low, high), read_seq) == ("condition-failed" if has_changed else "")


def test_a_change_of_another_field_counts() -> None:
    replica = Replica()
    replica.apply(replica.create_index("by_n", "n"), replica.write(("a", {"n": 1}), ("b", {"n": 2})))
    read_seq = replica.state.size - 1
    replica.apply(replica.write(("a", {"n": 1, "m": 1})))
    assert reason(replica, equal([1]), read_seq) == "condition-failed"
    assert reason(replica, equal([2]), read_seq) == ""
    assert reason(replica, Range(encode([2]), encode([3])), read_seq) == ""


def test_what_cannot_be_told_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "INDEX_CHANGES_KEPT", 4)
    replica = Replica()
    replica.apply(replica.create_index("by_n", "n"))
    read_seq = replica.state.size - 1
    for number in range(20):
        assert isinstance(replica.apply(replica.write(("a", {"n": number})))[0], Committed)
        expected = "" if number < 4 else "read-too-old"
        if number > 8:
            assert reason(replica, equal([-1]), read_seq) == expected
    assert reason(replica, equal([-1]), replica.state.size - 3) == ""
    assert replica.view(read_seq).indexes(TABLE)[0].state == "past"
    replica.apply(replica.drop_index("by_n"))
    assert reason(replica, equal([-1]), replica.state.size - 3) == "condition-failed"


def test_a_transaction_that_read_long_ago_does_not_use_up_what_others_may_read(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "INDEX_CONDITION_CHANGES_MAX", 10)
    replica = Replica()
    replica.apply(replica.create_index("by_n", "n"))
    for number in range(20):
        replica.apply(replica.write(("a", {"n": number})))
    newest = replica.state.size - 1
    assert reasons(replica, equal([-1]), [newest - 19, newest - 3]) == ["read-too-old", ""]
