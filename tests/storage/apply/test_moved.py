"""A moved ledger erases under its own rules, which its later blocks do not prolong."""

from stele.rules.erasure import DAY_US
from storage.commands import DropLedger, MoveLedger, RequireVersion, SetLedger, SetRetention, SignedRelease
from storage.versions.command_versions import WHOLE_RECORD_VERSION
from tests.storage.apply.test_retention import erase, hold, stamped
from tests.storage.driver import LEDGER, Driver, committed, refused
from tests.storage.snapshot.test_erasure_snapshot import install
from tests.storage.snapshot.test_snapshot import made


def test_a_moved_ledger_erases_once_the_log_requires_it_and_is_kept_no_longer(tmp_path):
    leader, follower = Driver(tmp_path / "leader"), Driver(tmp_path / "follower")
    for driver in (leader, follower):
        driver.one(RequireVersion(WHOLE_RECORD_VERSION - 1))
        driver.create("cars")
        committed(driver.one(driver.transact(driver.put("cars", "a", {}))))
        committed(stamped(driver, SetRetention, 2, None))
        held = hold(driver, "a")
    size = committed(leader.one(leader.seal())).seq + 1
    leader.apply(*(MoveLedger(LEDGER, each, "other", size) for each in ("paused", "committed", "moved")))
    assert refused(erase(leader)).reason == "ledger-read-only"

    leader.apply(RequireVersion(WHOLE_RECORD_VERSION), SetLedger(LEDGER, False))
    assert refused(erase(leader)).reason == "held"
    leader.now += DAY_US
    committed(stamped(leader, SignedRelease, held, ()))
    assert refused(erase(leader)).reason == refused(leader.one(DropLedger(LEDGER))).reason == "retained"
    leader.now += DAY_US
    committed(erase(leader))
    committed(leader.one(leader.seal()))

    follower.store.close()
    follower.store, follower.now = install(*made(leader), follower.path), leader.now
    for driver in (leader, follower):
        assert driver.store.journal(LEDGER).departure.size == size
        driver.one(DropLedger(LEDGER))
        assert driver.store.ledger(LEDGER) is None
        driver.store.close()
