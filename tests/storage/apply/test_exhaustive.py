"""A command or condition without a branch in `apply` stops the node, and changes nothing."""

import msgspec
import pytest

from storage.apply import machine
from storage.commands import Condition, Group, SetLedger
from storage.errors import InvariantBroken
from storage.lifecycle import PERMITTED
from storage.store import Store
from tests.storage.driver import LEDGER, committed


class CloseLedger(msgspec.Struct):
    ledger: str
    ledger_id: bytes = b""


def apply_undecoded(driver, monkeypatch, command):
    """Apply a command as if the decoder knew it."""
    monkeypatch.setattr(machine, "decode_group", lambda _: Group(driver.now, [command]))
    monkeypatch.setitem(PERMITTED, "live", {*PERMITTED["live"], type(command)})
    driver.store.machine.apply(driver.store.machine.applied_index + 1, b"")


def test_a_command_without_a_branch_does_not_delete_its_ledger(driver, monkeypatch):
    driver.one(SetLedger(LEDGER, deletion_protection=False))
    size = driver.store.ledger(LEDGER).size
    with pytest.raises(InvariantBroken, match="CloseLedger"):
        apply_undecoded(driver, monkeypatch, CloseLedger(LEDGER))
    driver.store.close()
    driver.store = Store.open(driver.path)
    assert driver.store.ledger(LEDGER).size == size


def test_a_condition_without_a_branch_is_not_taken_for_a_version(driver, monkeypatch):
    committed(driver.one(driver.transact(driver.put("cars", "a", {"n": 1}))))
    condition = Condition("cars", "a", None, 0, "newer")
    command = driver.transact(driver.put("cars", "a", {"n": 2}), conditions=(condition,))
    with pytest.raises(InvariantBroken):
        apply_undecoded(driver, monkeypatch, command)
