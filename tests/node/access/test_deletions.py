"""Deleting a ledger that had signed rules waits for members that hang."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus.config import MemberStatus, ReplicaStatus, Role
from node.access.deletions import Deletions, MembersBehind
from storage.commands import DropLedger
from tests.storage.apply.signing import rule, set_rules, signers
from tests.storage.driver import LEDGER, Driver


def test_a_connected_member_that_is_silent_delays_the_deletion(tmp_path: Path) -> None:
    driver = Driver(tmp_path)
    driver.create("cars")
    set_rules(driver, rule("put", 1, signers("ada")))

    def admit(silent_s: float) -> None:
        members = (MemberStatus("n1", "b", 9, connected=True, caught_up=True, last_heard_s=silent_s),)
        status = ReplicaStatus("n0", Role.LEADER, 1, "n0", 9, 9, 1, 9, members)
        Deletions(driver.store, lambda: status).admit(DropLedger(LEDGER))

    admit(0.05)
    with pytest.raises(MembersBehind, match="n1"):
        admit(20.0)
    driver.store.close()
