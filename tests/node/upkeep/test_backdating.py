"""A leader cannot shorten a retention by dating blocks back, and late entries stop no replica."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from node.upkeep.backdating import Backdating
from storage.commands import CorrectTime, CreateLedger
from storage.erasure.retention import DAY_US
from storage.errors import BlockBackdated
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.snapshot.test_protected import install, leader_of

YEAR_US = 365 * DAY_US


def watch(driver: Driver, now_us: int) -> None:
    """Start the node with a clock that shows this time."""
    driver.store.machine.earliest_at = Backdating(driver.store, None, lambda: now_us * 1000).earliest_us


def write(driver: Driver, after_us: int = 0) -> None:
    driver.now += after_us
    committed(driver.one(driver.transact(driver.put("cars", "a", {}))))


def correct(driver: Driver, back_us: int) -> None:
    driver.now -= back_us
    committed(driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "mallory", "it is earlier")))


def create(driver: Driver, back_us: int = 0) -> None:
    driver.now -= back_us
    driver.one(CreateLedger("other", b"o" * 16, b"t" * 16, driver.tick(), "mallory", True))


def in_steps(driver: Driver) -> None:
    for _ in range(10):
        correct(driver, DAY_US)


def by_way_of_the_future(driver: Driver) -> None:
    write(driver, 20 * YEAR_US)
    correct(driver, 21 * YEAR_US)


ATTACKS: dict[str, Callable[[Driver], None]] = {
    "correction": lambda driver: correct(driver, YEAR_US),
    "in steps": in_steps,
    "by way of the future": by_way_of_the_future,
    "new ledger": lambda driver: create(driver, YEAR_US),
}


@pytest.fixture
def follower(tmp_path: Path) -> Driver:
    driver = Driver(tmp_path / "follower")
    driver.create("cars")
    watch(driver, driver.now)
    write(driver)
    return driver


@pytest.mark.parametrize("attack", ATTACKS)
def test_a_replica_stops_at_a_backdated_block(follower: Driver, attack: str) -> None:
    follower.reopen()
    watch(follower, follower.now)
    with pytest.raises(BlockBackdated, match="accept_blocks_from"):
        ATTACKS[attack](follower)


@pytest.mark.parametrize("attack", ATTACKS)
def test_a_snapshot_has_no_backdated_block(follower: Driver, tmp_path: Path, attack: str) -> None:
    leader = leader_of(follower, tmp_path)
    watch(follower, follower.now)
    ATTACKS[attack](leader)
    write(leader, 2 * YEAR_US)
    with pytest.raises(BlockBackdated):
        install(leader, follower)


def test_a_ledger_that_was_idle_is_not_continued_in_the_past(follower: Driver) -> None:
    follower.now += YEAR_US
    watch(follower, follower.now)
    create(follower)
    with pytest.raises(BlockBackdated):
        write(follower, -YEAR_US)


def test_a_node_that_has_applied_nothing_yet_goes_by_its_blocks(tmp_path: Path) -> None:
    upgraded = Driver(tmp_path)
    upgraded.create("cars")
    watch(upgraded, upgraded.now)
    with pytest.raises(BlockBackdated):
        correct(upgraded, YEAR_US)


def test_entries_are_applied_however_late_they_arrive(follower: Driver) -> None:
    watch(follower, follower.now + YEAR_US)
    write(follower, DAY_US)
    write(follower, 10 * YEAR_US)
    correct(follower, 10 * YEAR_US)
    write(follower, 30 * DAY_US)


def test_a_replica_whose_clock_was_ahead_too_accepts_the_correction(follower: Driver) -> None:
    watch(follower, follower.now + 30 * DAY_US)
    write(follower, 30 * DAY_US)
    watch(follower, follower.now - 30 * DAY_US)
    correct(follower, 30 * DAY_US)
    watch(follower, follower.now + YEAR_US)
    write(follower, DAY_US)
