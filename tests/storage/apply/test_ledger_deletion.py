"""The time from which a retention lets its ledger be deleted."""

import pytest
from msgspec.structs import astuple, replace

from stele.rules.declaration import Declaration, Field
from stele.rules.erasure import DAY_US
from storage import keys, rows
from storage.check import fsck
from storage.commands import CorrectTime, CreateProvableIndex, RequireVersion
from storage.errors import InvariantBroken, RulesViolated
from storage.outcomes import LedgerChanged
from storage.versions.command_versions import COUNTERS_VERSION
from tests.storage.driver import LEDGER, Driver, committed, refused
from tests.storage.snapshot.test_protected import drop_ledger, erase, install, keep, leader_of


@pytest.fixture
def driver(tmp_path):
    """A table with a provable index, whose retention of 30 days begins now."""
    made = Driver(tmp_path / "follower")
    made.create("cars")
    committed(made.one(made.declare("cars", Declaration((Field("INT", "n"),)))))
    committed(made.one(CreateProvableIndex(*astuple(made.create_index("cars", "by_n", "n")))))
    committed(keep(made))
    committed(made.one(made.transact(made.put("cars", "a", {"n": 1}))))
    committed(made.one(made.seal()))
    yield made
    made.store.close()
    assert fsck.check(made.path).findings == []


def expire(driver):
    driver.now += 30 * DAY_US
    seq = committed(erase(driver)).seq
    journal = driver.store.journal(LEDGER)
    assert [journal.block(each).commit().kind for each in range(seq, journal.size)] == [
        "erasure",
        "tx",
        "seal",
    ]


def store_written_at(driver, at_us):
    key, engine = keys.journal_end(driver.store.ledger(LEDGER).number), driver.store.engine
    batch = engine.batch()
    batch.put(
        key, rows.encode_journal_end(replace(rows.decode_journal_end(engine.get(key)), written_at=at_us))
    )
    engine.write(batch)
    driver.reopen()


@pytest.mark.parametrize(
    "then",
    [lambda _: None, Driver.reopen, lambda each: store_written_at(each, None)],
    ids=["", "start", "upgrade"],
)
def test_erasures_and_the_roots_that_they_change_do_not_postpone_it(driver, then):
    expire(driver)
    then(driver)
    driver.one(RequireVersion(COUNTERS_VERSION - 1))
    assert "latest block" in refused(drop_ledger(driver)).detail
    driver.one(RequireVersion(COUNTERS_VERSION))
    assert isinstance(drop_ledger(driver), LedgerChanged)


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_a_write_postpones_it(driver, is_upgraded):
    driver.one(RequireVersion(COUNTERS_VERSION))
    expire(driver)
    committed(driver.one(driver.transact(driver.put("cars", "b", {"n": 2}))))
    driver.now += 29 * DAY_US
    committed(driver.one(driver.seal()))
    if is_upgraded:
        store_written_at(driver, None)
    assert "latest write" in refused(drop_ledger(driver)).detail
    driver.now += DAY_US + 1_000
    assert isinstance(drop_ledger(driver), LedgerChanged)


def test_a_write_after_a_correction_does_not_bring_it_forward(driver):
    driver.one(RequireVersion(COUNTERS_VERSION))
    now, driver.now = driver.now, 0
    committed(driver.one(CorrectTime(LEDGER, driver.random_bytes(16), "tester", "it is 1970")))
    committed(driver.one(driver.transact(driver.put("cars", "b", {"n": 2}))))
    driver.now = now + 29 * DAY_US
    assert refused(drop_ledger(driver)).reason == "retained"


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_a_snapshot_may_lack_the_ledger_once_all_nodes_are_upgraded(driver, tmp_path, is_upgraded):
    def check_time(at_us):
        if at_us > driver.now + 1_000:
            raise InvariantBroken("the time is yet to come")

    expire(driver)
    leader = leader_of(driver, tmp_path)
    driver.store.machine.check_time = check_time
    leader.one(RequireVersion(COUNTERS_VERSION - (not is_upgraded)))
    leader.now += 0 if is_upgraded else 31 * DAY_US
    assert isinstance(drop_ledger(leader), LedgerChanged)
    if is_upgraded:
        install(leader, driver)
    else:
        with pytest.raises(InvariantBroken, match="yet to come"):
            install(leader, driver)


def test_a_snapshot_must_have_the_time_of_the_latest_write(driver, tmp_path):
    leader = leader_of(driver, tmp_path)
    store_written_at(leader, 1)
    with pytest.raises(RulesViolated, match="latest write"):
        install(leader, driver)
