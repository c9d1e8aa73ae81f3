"""What tables hold is counted with every write, and a quota limits it."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from storage.check import fsck
from storage.commands import Erase, RequireVersion, SetLedger
from storage.rows import TableUse
from storage.versions.command_versions import SHARED_RULES_VERSION
from tests.storage.driver import LEDGER, Driver, committed, refused

KEYS = st.sampled_from(("a", "b", "c"))
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("put"), KEYS, st.text(max_size=5)),
        st.tuples(st.just("delete"), KEYS),
        st.tuples(st.just("erase"), KEYS, st.none() | st.tuples(st.integers(0, 3))),
        st.tuples(st.just("replace table")),
        st.tuples(st.just("reopen")),
    ),
    max_size=25,
)


@pytest.mark.system
@settings(max_examples=30, deadline=None)
@given(STEPS)
def test_the_counts_are_those_of_a_recount(
    tmp_path_factory: pytest.TempPathFactory, steps: list[tuple[Any, ...]]
) -> None:
    driver = Driver(tmp_path_factory.mktemp("usage"))
    driver.create("cars")
    old_table = "cars"
    for kind, *rest in steps:
        match kind:
            case "put":
                driver.one(driver.transact(driver.put("cars", rest[0], {"text": rest[1]})))
            case "delete":
                driver.one(driver.transact(driver.delete("cars", rest[0])))
            case "erase":
                tx, at = driver.random_bytes(16), driver.tick()
                driver.one(Erase(LEDGER, old_table, rest[0], rest[1], "asked for", tx, at, "tester"))
            case "replace table":
                (table,) = (each for each in driver.store.view(LEDGER).tables()[0] if each.name == "cars")
                old_table = table.id
                driver.apply(driver.drop_table("cars"), driver.create_table("cars"))
            case "reopen":
                driver.reopen()
    shown = driver.store.view(LEDGER).scan("cars").revisions
    assert driver.store.usage(LEDGER).tables[-1].use.documents == len(shown)
    driver.store.close()
    report = fsck.check(driver.path)
    assert report.findings == []


def test_usage_survives_a_restart(driver: Driver) -> None:
    committed(
        driver.one(driver.transact(driver.put("cars", "a", {"n": 1}), driver.put("cars", "b", {"n": 22})))
    )
    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 2}))))
    used = driver.store.usage(LEDGER)
    cars = next(each.use for each in used.tables if each.name == "cars")
    assert cars == TableUse(cars.last_seq, documents=2, revisions=3, size_bytes=7 + 8 + 7)
    driver.reopen()
    assert driver.store.usage(LEDGER) == used


def test_a_quota_stops_new_contents_and_nothing_else(driver: Driver) -> None:
    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 1}))))
    used = driver.store.usage(LEDGER).content_size_bytes
    driver.one(SetLedger(LEDGER, None, quota_size_bytes=used + 7))
    outcome = refused(driver.one(driver.transact(driver.put("cars", "b", {"n": 22}))))
    assert outcome.reason == "quota-exceeded"
    committed(driver.one(driver.transact(driver.put("cars", "b", {"n": 2}))))
    committed(driver.one(driver.transact(driver.delete("cars", "a"))))
    erased = Erase(LEDGER, "cars", "a", None, "asked for", driver.random_bytes(16), driver.tick(), "tester")
    committed(driver.one(erased))
    committed(driver.one(driver.transact(driver.put("cars", "c", {"n": 3}))))
    assert refused(driver.one(driver.transact(driver.put("cars", "d", {"n": 4})))).reason == "quota-exceeded"
    driver.one(SetLedger(LEDGER, None, quota_size_bytes=0))
    committed(driver.one(driver.transact(driver.put("cars", "d", {"n": 4}))))
    (ledger,) = driver.store.ledgers()
    assert ledger.deletion_protection


def test_a_quota_counts_blocks_also_within_one_entry(driver):
    held = driver.store.machine.ledgers[LEDGER].size_bytes
    driver.apply(RequireVersion(SHARED_RULES_VERSION), SetLedger(LEDGER, None, quota_size_bytes=held + 4))
    first, second = driver.apply(*(driver.transact(driver.put("cars", key, {})) for key in "ab"))
    committed(first)
    assert refused(second).reason == "quota-exceeded"
