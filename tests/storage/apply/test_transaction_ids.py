"""A transaction id names one block, although clients can choose ids."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from stele.rules.erasure import DAY_US
from storage import keys
from storage.check import fsck
from storage.commands import RequestApprovalOnce, RequireVersion
from storage.versions.command_versions import UNIQUE_ID_VERSION
from tests.storage.apply.signing import rule, set_rules, signers
from tests.storage.driver import LEDGER, Driver, committed, refused


def test_no_block_gets_the_id_of_another_one(tmp_path: Path) -> None:
    driver = Driver(tmp_path)
    driver.create("cars")
    driver.one(RequireVersion(UNIQUE_ID_VERSION))
    first = driver.transact(driver.put("cars", "a", {}))
    again = replace(driver.transact(driver.put("cars", "b", {})), tx=first.tx)
    written, in_same_entry = driver.apply(first, again)
    later = driver.apply(again, replace(driver.create_table("vans"), tx=first.tx))
    assert {refused(each).reason for each in (in_same_entry, *later)} == {"transaction-id-used"}
    found = driver.store.transaction(LEDGER, first.tx)
    assert found is not None
    assert committed(found).seq == committed(written).seq
    driver.store.close()


def test_no_block_gets_the_id_of_a_waiting_request(tmp_path: Path) -> None:
    driver = Driver(tmp_path)
    driver.create("cars", "vans")
    set_rules(driver, rule("put", 1, signers("ada")))
    driver.one(RequireVersion(UNIQUE_ID_VERSION))
    wanted = driver.transact(driver.put("cars", "a", {}))
    driver.one(RequestApprovalOnce(LEDGER, wanted, driver.now + DAY_US))
    other = replace(driver.transact(driver.put("vans", "b", {})), tx=wanted.tx)
    assert refused(driver.one(other)).reason == "transaction-id-used"
    driver.store.close()


def test_blocks_with_one_id_from_an_earlier_version_are_no_damage(tmp_path: Path) -> None:
    driver = Driver(tmp_path)
    driver.create("cars")
    first = driver.transact(driver.put("cars", "a", {}))
    for each in driver.apply(first, replace(driver.transact(driver.put("cars", "b", {})), tx=first.tx)):
        committed(each)
    driver.store.close()
    assert fsck.check(tmp_path).findings == []


def test_fsck_finds_a_refusal_without_its_outcome(tmp_path: Path) -> None:
    driver = Driver(tmp_path)
    driver.create("cars")
    command = driver.transact(driver.put("boats", "a", {}))
    refused(driver.one(command))
    batch = driver.store.engine.batch()
    batch.delete(keys.unwritten(driver.store.machine.ledgers[LEDGER].number, command.tx))
    driver.store.engine.write(batch)
    driver.store.close()
    (finding,) = fsck.check(tmp_path).findings
    assert "is not kept" in str(finding)


def test_an_id_stays_used_after_a_restart(tmp_path: Path) -> None:
    driver = Driver(tmp_path)
    driver.create("cars")
    driver.one(RequireVersion(UNIQUE_ID_VERSION))
    command = driver.transact(driver.put("cars", "a", {}))
    committed(driver.one(command))
    driver.reopen()
    assert refused(driver.one(command)).reason == "transaction-id-used"
    driver.store.close()
