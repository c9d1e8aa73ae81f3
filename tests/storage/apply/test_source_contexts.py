"""The position of a source does not keep a context, once every node has that rule."""

import pytest
from msgspec.structs import astuple, replace

from stele.rules.contexts import SOURCE_POSITION, SOURCE_TABLE
from stele.rules.erasure import DAY_US
from stele.rules.system import CONTEXTS_TABLE
from storage.commands import CreateSystemTable, Erase, Expiry, RequireVersion, SetRetention
from storage.versions.command_versions import COUNTERS_VERSION
from tests.storage.driver import LEDGER, Driver, committed


@pytest.fixture
def driver(tmp_path):
    made = Driver(tmp_path)
    made.create("cars", SOURCE_TABLE)
    committed(made.one(CreateSystemTable(*astuple(made.create_table(CONTEXTS_TABLE)))))
    yield made
    made.store.close()


def retain(driver, table, keep_days, erase_days):
    stamps = driver.random_bytes(16), driver.tick(), "tester", bytes(32)
    committed(driver.one(SetRetention(LEDGER, table, keep_days, erase_days, *stamps)))


def is_context_erased(driver, table, key, expiry=None):
    """After a day, erase a car that was written together with another document."""
    write = driver.transact(driver.put("cars", "a", {}), driver.put(table, key, {}))
    committed(driver.one(replace(write, system=(driver.put(CONTEXTS_TABLE, write.tx.hex(), {}),))))
    driver.now += DAY_US
    stamps = driver.random_bytes(16), driver.tick(), "tester"
    committed(driver.one(Erase(LEDGER, "cars", "a", None, "asked", *stamps, expiry=expiry)))
    return driver.store.view(LEDGER).get(CONTEXTS_TABLE, write.tx.hex()).erased_by is not None


@pytest.mark.parametrize("expiry", [None, Expiry(1, 0)])
@pytest.mark.parametrize("is_upgraded", [False, True])
def test_an_erasure_or_expiry_ends_the_context(driver, is_upgraded, expiry):
    driver.one(RequireVersion(COUNTERS_VERSION - (not is_upgraded)))
    retain(driver, "cars", 0, 1)
    assert is_context_erased(driver, SOURCE_TABLE, SOURCE_POSITION, expiry) == is_upgraded


@pytest.mark.parametrize(("table", "key"), [("cars", SOURCE_POSITION), (SOURCE_TABLE, "other")])
def test_other_documents_keep_it(driver, table, key):
    driver.one(RequireVersion(COUNTERS_VERSION))
    assert not is_context_erased(driver, table, key)


def test_a_retention_of_the_position_keeps_it(driver):
    """Released verifiers refuse a journal that erases such a context."""
    driver.one(RequireVersion(COUNTERS_VERSION))
    retain(driver, SOURCE_TABLE, 10, None)
    assert not is_context_erased(driver, SOURCE_TABLE, SOURCE_POSITION)
