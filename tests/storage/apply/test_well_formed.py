"""Replicas refuse commands that only a compromised leader proposes."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from storage import limits
from storage.commands import (
    ChangeApprovals,
    CloseTime,
    Command,
    CreateLedger,
    DropLedger,
    Erase,
    Load,
    RequestApprovalOnce,
    SetLedger,
    StreamPart,
    Transact,
    Updating,
)
from storage.errors import InvariantBroken
from storage.outcomes import LedgerChanged
from tests.storage.driver import LEDGER, Driver, committed, refused


def without_rules(driver: Driver) -> Transact:
    entry = {"name": "cars", "state": "active", "indexes": [], "created_seq": 1}
    return driver.transact(driver.put("$tables", "cars", entry))


def ledger(driver: Driver, name: str, ledger_id: bytes) -> CreateLedger:
    return CreateLedger(name, ledger_id, driver.random_bytes(16), driver.tick(), "tester", False)


def own_id(driver: Driver) -> bytes:
    return driver.store.machine.ledgers[LEDGER].row.id


FORGED: dict[str, Callable[[Driver], Command]] = {
    "write to the catalogue": without_rules,
    "load into the catalogue": lambda d: Load(LEDGER, bytes(16), d.tick(), "x", without_rules(d).operations),
    "request for the catalogue": lambda d: RequestApprovalOnce(LEDGER, without_rules(d), d.now + 10**9),
    "drop of the catalogue": lambda d: d.drop_table("$tables"),
    "table named like an id": lambda d: d.create_table("cars@1"),
    "key with a zero byte": lambda d: d.transact(d.put("cars", "a\0b", {})),
    "erasure with a zero byte": lambda d: Erase(LEDGER, "cars", "a\0", None, "why", bytes(16), d.tick(), "x"),
    "short salt": lambda d: d.transact(replace(d.put("cars", "a", {}), salt=b"")),
    "put without content": lambda d: d.transact(replace(d.put("cars", "a", {}), payload=b"")),
    "content that adds members to answers": lambda d: d.transact(
        replace(d.put("cars", "a", {}), payload=b'{"pay":1},"signers":["ada"]')
    ),
    "signed lines outside a load": lambda d: replace(
        d.transact(d.put("cars", "a", {})), signed=(None,), stream=StreamPart(0, b""), idempotency_key="k"
    ),
    "updates in a stream": lambda d: Updating(
        LEDGER, bytes(16), d.tick(), "x", (d.put("cars", "a", {}),), idempotency_key="k", stream=StreamPart(0)
    ),
    "ledger named like an origin": lambda d: ledger(d, f"{LEDGER}.{own_id(d).hex()}", bytes(16)),
    "ledger with a used id": lambda d: ledger(d, "other", own_id(d)),
    "deletion of the cluster's ledger": lambda d: DropLedger("$system"),
    "quota on tokens": lambda d: SetLedger("$access", None, quota_size_bytes=1),
    "rules on tokens": lambda d: ChangeApprovals("$access", "tokens", (), None, bytes(16), 0, "x", bytes(32)),
    "end of time": lambda d: CloseTime(LEDGER, 1 << 62),
}


@pytest.mark.parametrize("forged", FORGED)
def test_a_malformed_command_changes_nothing(driver: Driver, forged: str) -> None:
    size = driver.store.journal(LEDGER).size
    assert refused(driver.one(FORGED[forged](driver))).reason == "malformed"
    assert (list(driver.store.machine.ledgers), driver.store.journal(LEDGER).size) == ([LEDGER], size)


def test_no_new_ledger_has_the_id_of_a_deleted_one(driver: Driver) -> None:
    again = ledger(driver, LEDGER, own_id(driver))
    driver.apply(SetLedger(LEDGER, False), DropLedger(LEDGER))
    assert refused(driver.one(again)).reason == "malformed"
    assert driver.one(replace(again, id=bytes(16))) == LedgerChanged(created=True)


def test_an_entry_at_the_end_of_time_is_not_applied(driver: Driver) -> None:
    """So a recovery can discard it."""
    command, now = driver.transact(driver.put("cars", "a", {})), driver.now
    driver.now = 253_402_300_799_000_000
    with pytest.raises(InvariantBroken, match="is dated after"):
        driver.one(command)
    driver.now = now
    assert committed(driver.one(command)).at < now + 10**9


def test_the_time_may_be_closed_exactly_up_to_its_limit(driver):
    assert refused(driver.one(CloseTime(LEDGER, limits.IMPORTED_TIME_US_MAX + 1))).reason == "malformed"
    assert isinstance(driver.one(CloseTime(LEDGER, limits.IMPORTED_TIME_US_MAX)), LedgerChanged)
