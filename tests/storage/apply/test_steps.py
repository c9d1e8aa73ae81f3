"""The steps of a transaction commit together, or leave nothing."""

from __future__ import annotations

import pytest
from msgspec.structs import astuple, replace

from stele.format.block import parse_header
from stele.rules.declaration import Declaration, Field
from stele.rules.system import counter_key
from storage import limits
from storage.commands import (
    BuildIndex,
    Condition,
    CreateProvableIndex,
    PlaceHold,
    StartCounter,
)
from storage.outcomes import StepRefused
from tests.storage.driver import LEDGER, Driver, committed, refused
from tests.storage.runs import migration, steps

MANY = limits.INDEX_BUILD_DOCUMENTS + 10
DECLARED = Declaration((Field("INT", "n"),))


def headers(driver: Driver, first: int):
    journal = driver.store.journal(LEDGER)
    return [parse_header(journal.header(seq)) for seq in range(first, journal.size)]


def size(driver: Driver) -> int:
    return driver.store.journal(LEDGER).size


def fill(driver: Driver, table: str, count: int) -> None:
    committed(driver.one(driver.transact(*[driver.put(table, f"k{n:04}", {"n": n}) for n in range(count)])))


def test_the_blocks_of_a_run_share_an_id_and_a_time(driver: Driver) -> None:
    driver.create()
    first, command = size(driver), migration(driver)
    outcome = committed(driver.one(command))
    assert [(each.tx, each.at_us) for each in headers(driver, first)] == [(command.tx.hex(), outcome.at)] * 4
    driver.reopen()
    store = driver.store
    assert store.transaction(LEDGER, command.tx).seq == outcome.seq == store.seq_at(LEDGER, outcome.at)
    assert store.seq_at(LEDGER, outcome.at - 1) + 1 == first == store.journal(LEDGER).run_start(outcome.seq)
    taken = driver.transact(driver.put("orders", "d", {"n": 3}))
    assert refused(driver.one(taken)).reason == "unique-violation"


@pytest.mark.parametrize("place", range(4))
def test_a_refused_step_leaves_nothing(driver: Driver, place: int) -> None:
    driver.create("old")
    fill(driver, "old", 3)
    good, first = migration(driver), size(driver)
    listed = [driver.drop_table("old"), *good.steps]
    listed.insert(place + 1, driver.drop_table("missing"))
    outcome = driver.one(bad := replace(good, steps=tuple(listed)))
    assert isinstance(outcome, StepRefused)
    assert (outcome.reason, outcome.step, outcome.table) == ("table-unknown", place + 1, "missing")
    assert driver.store.transaction(LEDGER, bad.tx) == outcome.stored()
    view = driver.store.view(LEDGER)
    assert (size(driver), view.table("orders"), view.table("old").state) == (first, None, "active")
    committed(driver.one(migration(driver)))


def test_steps_must_begin_their_entry_but_a_plain_write_need_not(driver: Driver) -> None:
    driver.create("old")
    plain = [steps(driver, then=(driver.put("old", key, {}),)) for key in "ab"]
    first, late, second = driver.apply(plain[0], migration(driver), plain[1])
    assert (refused(late).reason, committed(second).seq) == ("malformed", committed(first).seq + 1)


def test_conditions_and_validations_are_checked_before_the_first_step(driver: Driver) -> None:
    driver.create("old")
    read = {"conditions": [Condition("old", None, None, None, "unchanged")], "read_seq": size(driver) - 1}

    def run(**options):
        write = driver.transact(driver.put("old", "a", {}))
        return steps(driver, write, then=(driver.put("old", "b", {}),), **options)

    first, by_condition, by_validation = run(checked=["old"], **read), run(**read), run(checked=["old"])
    committed(driver.one(first))
    assert refused(driver.one(by_condition)).condition == 0
    assert refused(driver.one(by_validation)).reason == "condition-failed"


def test_one_block_after_a_validation_refuses_the_run(driver: Driver) -> None:
    driver.create("old")
    run = steps(driver, driver.create_index("old", "by_n", "n", unique=True), checked=["old"])
    assert committed(driver.one(driver.transact(driver.put("old", "a", {})))).seq == run.checked_seq + 1
    assert refused(driver.one(run)).reason == "condition-failed"


@pytest.mark.parametrize("ends_with_write", [True, False])
def test_a_repeated_run_gets_its_first_outcome(driver: Driver, ends_with_write: bool) -> None:
    driver.create()
    commands = [migration(driver, idempotency_key="once", digest=b"same") for _ in range(2)]
    first, again = [
        committed(driver.one(each if ends_with_write else replace(each, operations=()))) for each in commands
    ]
    assert (again.seq, again.tx, again.repeated) == (size(driver) - 1, first.tx, True)


def test_a_duplicate_refuses_a_unique_index_of_a_small_table(driver: Driver) -> None:
    driver.create("old")
    fill(driver, "old", 3)
    twin = driver.transact(driver.put("old", "twin", {"n": 1}))
    outcome = driver.one(steps(driver, twin, driver.create_index("old", "by_n", "n", unique=True)))
    assert (outcome.reason, outcome.step, outcome.table) == ("unique-violation", 1, "old")
    assert outcome.constraint == "by_n"


def test_an_unfinished_unique_index_admits_only_the_writes_of_its_run(driver: Driver) -> None:
    driver.create("old")
    fill(driver, "old", MANY)

    def run(n: int, checked: list[str]):
        index = driver.create_index("old", "by_n", "n", unique=True)
        return driver.one(steps(driver, index, then=(driver.put("old", "own", {"n": n}),), checked=checked))

    def other(n: int):
        return driver.one(driver.transact(driver.put("old", "other", {"n": n})))

    assert refused(run(-1, [])).reason == "malformed"
    taken = run(0, ["old"])
    assert (taken.reason, taken.step, taken.table, taken.constraint) == ("unique-violation", 1, "old", "by_n")
    created_seq = committed(run(-1, ["old"])).seq - 1
    driver.reopen()
    assert refused(other(MANY - 1)).reason == "overloaded"
    later = steps(driver, driver.create_table("new"), then=(driver.put("old", "x", {}),), checked=["old"])
    assert refused(driver.one(later)).reason == "overloaded"
    driver.one(BuildIndex(LEDGER, "old", created_seq))
    assert [refused(other(n)).reason for n in (MANY - 1, -1)] == ["unique-violation"] * 2
    committed(other(MANY))


def test_a_run_creates_the_system_tables_that_it_needs(driver: Driver) -> None:
    driver.create()
    first = size(driver)
    provable = CreateProvableIndex(*astuple(driver.create_index("orders", "by_n", "n")))
    counter = StartCounter("orders", "id", 7, driver.random_bytes(32))
    declared = driver.declare("orders", DECLARED)
    committed(driver.one(steps(driver, driver.create_table("orders"), declared, provable, counter)))
    assert len({(each.tx, each.at_us) for each in headers(driver, first)}) == 1
    view = driver.store.view(LEDGER)
    stored = view.get(driver.store.counters_name(LEDGER), counter_key(view.table("orders").id, "id"))
    assert stored.payload == b'{"next":"7"}'
    lower = steps(driver, replace(counter, next=1))
    assert refused(driver.one(lower)).reason == "condition-failed"
    committed(driver.one(steps(driver, replace(counter, next=1, replaces=True))))


def test_a_run_leaves_the_rest_of_its_builds_to_the_background(driver: Driver, monkeypatch) -> None:
    monkeypatch.setattr(limits, "RUN_BUILD_DOCUMENTS", 3)
    fill(driver, "cars", 3)
    indexes = [driver.create_index("cars", name, name, unique=True) for name in "mn"]
    created_seq = committed(driver.one(steps(driver, *indexes, checked=["cars"]))).seq
    driver.reopen()
    assert refused(driver.one(driver.transact(driver.put("cars", "x", {"n": 1})))).reason == "overloaded"
    driver.one(BuildIndex(LEDGER, "cars", created_seq))
    assert [each.state for each in driver.store.view(LEDGER).indexes("cars")] == ["ready"] * 2


def test_a_run_that_stores_too_much_is_split(driver: Driver, monkeypatch) -> None:
    monkeypatch.setattr(limits, "RUN_SIZE_BYTES_MAX", 400)
    tables = [driver.create_table(f"t{number}") for number in range(12)]
    assert refused(driver.one(steps(driver, *tables))).reason == "rule-refused"
    for part in (tables[:6], tables[6:]):
        committed(driver.one(steps(driver, *part)))


def test_a_run_does_not_get_around_the_rules_of_a_table(driver: Driver) -> None:
    driver.create("held", "once")
    fill(driver, "once", 1)
    committed(driver.one(driver.declare("once", None, write_once=True)))
    origin = driver.random_bytes(16), driver.tick(), "tester", driver.random_bytes(32)
    committed(driver.one(PlaceHold(LEDGER, "held", None, None, "a case", (), 0, *origin)))
    rewrite = (driver.put("once", "k0000", {}),)
    for command in (
        steps(driver, driver.drop_table("held"), driver.create_table("held")),
        steps(driver, driver.declare("once", None), then=rewrite),
        steps(driver, driver.drop_table("once"), driver.create_table("once"), then=rewrite),
        steps(driver, driver.transact(driver.put("$tables", "held", {}))),
    ):
        first = size(driver)
        refused(driver.one(command))
        assert size(driver) == first
