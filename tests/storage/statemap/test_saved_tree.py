"""The tree that a clean stop saves: used only if it is right, and then erased."""

from __future__ import annotations

import pytest

from storage import keys
from storage.apply import seal as sealing
from storage.check import fsck
from storage.database.disk import Disk
from storage.errors import InvariantBroken
from storage.statemap.tree import StateTree
from storage.store import Store
from tests.storage.check.test_fsck import store_row
from tests.storage.driver import LEDGER, Driver, committed
from tests.storage.near import Replica, commands_of, near
from tests.storage.statemap.test_state_damage import (
    DAMAGES,
    Damage,
    damage_with,
    never_sealed_wrongly,
    served,
)
from tests.storage.statemap.test_state_store import fsck_is_clean, killed, load, root

Rows = dict[bytes, bytes]


def saved(disk: Disk, number: int) -> Rows:
    prefix = keys.of_ledger(keys.SAVED_TREES, number)
    return dict(disk.scan(prefix, keys.end_of(prefix)))


@pytest.fixture
def replica(monkeypatch: pytest.MonkeyPatch) -> Replica:
    """Stopped, with buckets at all levels."""
    monkeypatch.setattr(sealing, "_packed", near)
    made = Replica()
    for command in commands_of(made, [list(range(200))]):
        made.apply(command)
    made.stop()
    assert {keys.page_of(key)[0] for key in saved(made.disk, made.state.number)} == set(range(1, 10))
    return made


@pytest.fixture
def no_rebuilding(monkeypatch: pytest.MonkeyPatch) -> pytest.MonkeyPatch:
    monkeypatch.setattr(StateTree, "load", lambda *_: pytest.fail("the tree was rebuilt"))
    return monkeypatch


def test_a_start_after_a_clean_stop_reads_no_bucket(
    replica: Replica, no_rebuilding: pytest.MonkeyPatch
) -> None:
    before = replica.state.map.tree
    replica.restart()
    after = replica.state.map.tree
    assert after is not before
    assert (after.root, list(after.pages())) == (before.root, list(before.pages()))
    assert saved(replica.disk, replica.state.number) == {}
    replica.scrub()
    served(replica)


def test_a_start_leaves_no_tombstone_for_each_page(driver: Driver) -> None:
    load(driver, 10)
    driver.store.machine.finish()
    assert len(saved(driver.store.engine, driver.store.machine.ledgers[LEDGER].number)) > 1
    driver.reopen()
    assert driver.store.engine._database.property_int_value("rocksdb.num-deletes-active-mem-table") == 0


def test_a_store_goes_on_after_any_stop(driver: Driver) -> None:
    straight = Driver(driver.path.with_name("straight"))
    straight.create("cars", "people")
    for seed in range(6):
        for each in (driver, straight):
            load(each, 10, seed)
        assert root(driver) == root(straight)
        if seed % 2:
            driver.reopen()
        else:
            killed(driver)
            driver.store = Store.open(driver.path)
        assert root(driver) == root(straight)
    assert fsck_is_clean(driver)
    straight.store.close()


def test_the_tree_of_an_older_seal_is_not_used(driver: Driver) -> None:
    """An older version of Stele neither uses nor erases it."""
    load(driver, 10)
    number = driver.store.machine.ledgers[LEDGER].number
    driver.store.machine.finish()
    old = saved(driver.store.engine, number)
    assert old
    load(driver, 10, seed=4)
    before = root(driver)
    killed(driver)
    assert fsck.check(driver.path).findings == []
    driver.store = Store.open(driver.path)
    assert root(driver) == before
    assert saved(driver.store.engine, number) == {}


@pytest.mark.system
def test_a_damaged_or_incomplete_tree_is_rebuilt(replica: Replica) -> None:
    rows, expected = saved(replica.disk, replica.state.number), replica.state.map.root
    for number, (key, page) in enumerate(rows.items()):
        at = next(place for place in range(len(page)) if page[place])
        changed = page[:at] + bytes([page[at] ^ 1]) + page[at + 1 :]
        value = (changed, page[:at], b"", None)[number % 4]
        batch = replica.disk.batch()
        for each, right in rows.items():
            batch.put(each, right)
        batch.delete(key) if value is None else batch.put(key, value)
        replica.disk.write(batch)
        replica.restart()
        assert replica.state.map.root == expected
        assert saved(replica.disk, replica.state.number) == {}
        served(replica)


def test_fsck_names_a_damaged_page(driver: Driver) -> None:
    load(driver, 10)
    number = driver.store.machine.ledgers[LEDGER].number
    driver.store.machine.finish()
    key, page = next(iter(saved(driver.store.engine, number).items()))
    driver.store.close()
    store_row(driver.path, key, page[:5] + bytes([page[5] ^ 1]) + page[6:])
    (finding,) = fsck.check(driver.path).findings
    assert finding == (f"ledger {LEDGER!r} state map, level 1, page 0", f"byte 5 of {len(page)} is wrong")
    driver.store = Store.open(driver.path)
    committed(driver.one(driver.transact(driver.put("cars", "k1", {}))))


@pytest.mark.system
@pytest.mark.parametrize("damage", DAMAGES.values(), ids=DAMAGES)
def test_a_row_that_was_damaged_meanwhile_is_neither_served_nor_sealed(
    replica: Replica, damage: Damage
) -> None:
    """A start with a saved tree reads no row, so the first read finds the damage."""
    damage_with(replica.disk, damage)
    replica.restart()
    served(replica)
    with pytest.raises(InvariantBroken, match="state map node"):
        replica.scrub()
    never_sealed_wrongly(replica)
