"""What one Raft entry may cost: every node applies it at once, and does nothing else meanwhile."""

from __future__ import annotations

import random

import pytest

from storage import limits
from storage.apply.machine import LedgerMachine
from storage.commands import Condition, Erase
from storage.outcomes import Committed
from tests.storage.counted import CountedReads
from tests.storage.driver import LEDGER, Driver, committed, refused


def unchanged(prefix: str) -> Condition:
    return Condition("cars", None, prefix, None, "unchanged")


def fill(driver: Driver, count: int) -> None:
    for start in range(0, count, 500):
        puts = [driver.put("cars", f"k{n:06}", {}) for n in range(start, min(start + 500, count))]
        committed(driver.one(driver.transact(*puts)))


def last_seq(driver: Driver) -> int:
    return driver.store.journal(LEDGER).size - 1


def test_prefix_conditions_cost_what_changed_since_and_not_what_is_stored(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(driver, 9_000)
    seen = last_seq(driver)
    committed(driver.one(driver.transact(driver.put("cars", "other", {}))))
    counted = CountedReads(driver.store.engine, monkeypatch)
    # As a client would send it: 9 KB, and each condition names every document.
    command = driver.transact(
        driver.put("people", "a", {}), conditions=[unchanged("k") for _ in range(300)], read_seq=seen
    )
    committed(driver.one(command))
    assert counted.rows < 50


def test_all_commands_of_an_entry_share_one_bound(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONDITION_CHANGES_MAX", 100)
    monkeypatch.setattr(limits, "CONDITION_SCAN_ROWS_MAX", 100)
    fill(driver, 1_000)
    seen = last_seq(driver)
    for n in range(150):
        committed(driver.one(driver.transact(driver.put("cars", "other", {"n": n}))))
    counted = CountedReads(driver.store.engine, monkeypatch)
    commands = [
        driver.transact(driver.put("people", f"p{n}", {}), conditions=[unchanged("k")], read_seq=seen - n % 2)
        for n in range(50)
    ]
    outcomes = driver.apply(*commands)
    assert counted.rows < 400
    assert {refused(outcome).reason for outcome in outcomes} == {"read-too-old"}
    assert "read again" in refused(outcomes[0]).detail
    narrow = driver.transact(driver.put("people", "q", {}), conditions=[unchanged("k00001")], read_seq=seen)
    committed(driver.one(narrow))
    recent = driver.transact(
        driver.put("people", "q", {}), conditions=[unchanged("k")], read_seq=last_seq(driver)
    )
    committed(driver.one(recent))


def test_prefix_conditions_hold_exactly_when_nothing_changed(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    chance = random.Random(16)
    changed: dict[str, int] = {}
    outcomes = set[bool]()
    names = [f"{a}{b}{c}" for a in "ab" for b in "ab" for c in "abcdé"]
    for round_ in range(250):
        entry = []
        for n in range(chance.randint(1, 4)):
            written = [
                driver.put("cars", chance.choice(names), {"n": n}) for _ in range(chance.randint(1, 3))
            ]
            prefix = chance.choice(["a", "b", "ab", "aa", "bbé", "c", *names])
            read_seq = max(2, last_seq(driver) - chance.randint(0, 12))
            entry.append((written, prefix, read_seq))
        if round_ % 2:
            monkeypatch.setattr(limits, "CONDITION_CHANGES_MAX", chance.choice([1, 10, 4_096]))
        commands = [
            driver.transact(*written, conditions=[unchanged(prefix)], read_seq=read_seq)
            for written, prefix, read_seq in entry
        ]
        for (written, prefix, read_seq), outcome in zip(entry, driver.apply(*commands), strict=True):
            holds = all(seq <= read_seq for key, seq in changed.items() if key.startswith(prefix))
            assert isinstance(outcome, Committed) == holds, (round_, prefix, read_seq, outcome)
            outcomes.add(holds)
            if isinstance(outcome, Committed):
                changed |= {operation.key: outcome.seq for operation in written}
    assert outcomes == {True, False}


def test_transactions_of_an_entry_share_the_number_of_conditions(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CONDITIONS_PER_ENTRY_MAX", 250)
    conditions = [Condition("cars", f"k{n}", None, None, "absent") for n in range(100)]
    commands = [driver.transact(driver.put("people", f"p{n}", {}), conditions=conditions) for n in range(4)]
    outcomes = driver.apply(*commands, driver.transact(driver.put("people", "q", {})))
    assert [isinstance(outcome, Committed) for outcome in outcomes] == [True, True, False, False, True]
    assert refused(outcomes[2]).reason == "overloaded"
    committed(driver.one(commands[2]))


def test_a_name_may_be_reused_by_thousands_of_tables(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    """As for a table that is filled, used and dropped each night."""
    ids = []
    for n in range(150):
        ids.append(driver.store.machine.ledgers[LEDGER].tables["cars"].id)
        driver.apply(
            driver.transact(driver.put("cars", "a", {"n": n})),
            driver.drop_table("cars"),
            driver.create_table("cars"),
        )
    counted = CountedReads(driver.store.engine, monkeypatch)
    LedgerMachine(driver.store.engine)  # As a start does.
    assert counted.rows < 6_000
    for table in (ids[0], ids[70], ids[-1]):
        counted.reset()
        tx, at = driver.random_bytes(16), driver.tick()
        committed(driver.one(Erase(LEDGER, table, "a", None, "x", tx, at, "tester")))
        assert counted.rows < 50


def test_a_block_costs_one_change_and_one_more_for_each_revision(driver, monkeypatch):
    monkeypatch.setattr(limits, "CONDITION_SCAN_ROWS_MAX", 1)
    fill(driver, 10)
    seen = last_seq(driver)
    for _ in range(2):
        committed(driver.one(driver.transact(*[driver.put("cars", f"other{n}", {}) for n in range(5)])))
    for allowed in (6, 7):
        monkeypatch.setattr(limits, "CONDITION_CHANGES_MAX", allowed)
        write = driver.transact(driver.put("people", "a", {}), conditions=[unchanged("k")], read_seq=seen)
        assert isinstance(driver.one(write), Committed) == (allowed == 7)
