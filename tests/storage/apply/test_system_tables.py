"""Only `Transact.system` writes a system table, and no command takes one away."""

import pytest
from msgspec.structs import astuple, replace

from stele.format.attachment import FileKeys, owner_part
from stele.rules.system import ATTACHMENTS_TABLE, CONTEXTS_TABLE
from storage.commands import CreateSystemTable, Erase, Load, Operation, SetRetention, Transact
from storage.outcomes import Committed
from tests.storage.driver import LEDGER, Driver, committed, refused


@pytest.fixture
def driver(tmp_path):
    made = Driver(tmp_path)
    made.create("cars")
    for table in (CONTEXTS_TABLE, ATTACHMENTS_TABLE):
        committed(made.one(CreateSystemTable(*astuple(made.create_table(table)))))
    yield made
    made.store.close()


def put(table, key="k"):
    return Operation("put", table, key, b'{"n":1}', bytes(32))


def write(driver, *operations, system=(), kind=Transact):
    return driver.one(
        kind(LEDGER, driver.random_bytes(16), driver.tick(), "tester", operations, system=system)
    )


def test_system_documents_share_the_block_and_are_written_once(driver):
    block = committed(write(driver, put("cars"), system=(put(CONTEXTS_TABLE),)))
    assert driver.store.view(LEDGER).get(CONTEXTS_TABLE, "k").seq == block.seq
    assert isinstance(write(driver, system=(put(ATTACHMENTS_TABLE),)), Committed)
    assert write(driver, put("cars"), system=(put(CONTEXTS_TABLE),)).reason == "write-once"
    assert driver.store.view(LEDGER).get("cars", "k").version == 0


def test_users_and_the_cluster_write_only_their_own_tables(driver):
    assert write(driver, put(CONTEXTS_TABLE)).reason == "rule-refused"
    assert write(driver, put(ATTACHMENTS_TABLE), kind=Load).reason == "rule-refused"
    assert write(driver, system=(put("cars"),)).reason == "table-unknown"
    assert write(driver, system=(put(CONTEXTS_TABLE),) * 2).reason == "malformed"


def test_only_contexts_take_a_retention_and_neither_is_dropped_or_indexed(driver):
    retention = SetRetention(LEDGER, CONTEXTS_TABLE, 0, 1, driver.random_bytes(16), 0, "tester", bytes(32))
    assert driver.one(replace(retention, table=ATTACHMENTS_TABLE)).reason == "rule-refused"
    committed(driver.one(retention))
    for table in (CONTEXTS_TABLE, ATTACHMENTS_TABLE):
        assert driver.one(driver.drop_table(table)).reason == "rule-refused"
        assert driver.one(driver.create_index(table, "by_n", "n")).reason == "rule-refused"


def test_a_chunk_of_an_unfinished_upload_is_erased_only_after_the_record(driver):
    file = FileKeys(owner_part(1, "a"), "0" * 32)
    committed(
        write(driver, system=(put(ATTACHMENTS_TABLE, file.record), put(ATTACHMENTS_TABLE, file.chunk(0))))
    )

    def erase(key):
        stamps = driver.random_bytes(16), driver.tick(), "tester"
        return driver.one(Erase(LEDGER, ATTACHMENTS_TABLE, key, None, "aborted", *stamps))

    assert refused(erase(file.chunk(0))).reason == "retained"
    committed(erase(file.record))
    committed(erase(file.chunk(0)))
