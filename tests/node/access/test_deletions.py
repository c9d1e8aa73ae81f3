"""Deleting a ledger that had signed rules waits until every member has applied their end."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, cast

import pytest

from consensus.config import MemberStatus, ReplicaStatus, Role
from node.access.deletions import Deletions, MembersBehind
from storage.commands import DropLedger, SetLedger
from storage.outcomes import Outcome, Refused
from tests.storage.apply.signing import rule, set_rules, signers
from tests.storage.driver import LEDGER, Driver, committed

pytestmark = pytest.mark.virtual_time

ADA = signers("ada")


class Leader:
    """A leader with one healthy follower, which lacks `unapplied` entries and `unwritten` in its log."""

    def __init__(self, driver: Driver) -> None:
        self.driver = driver
        self.unapplied = self.unwritten = 0
        self.name = "n1"
        self.on_asked: list[Callable[[], object]] = []
        self.submitted: list[DropLedger] = []

    def require(self) -> None:
        self.since = committed(set_rules(self.driver, rule("put", 1, ADA))).seq

    def unrequire(self) -> None:
        committed(set_rules(self.driver, keys=ADA, since=self.since))

    async def delete(self) -> Outcome:
        deletions = Deletions(self.driver.store, cast(Any, self), cast(Any, self), self.status, self.get)
        return await deletions.submit(DropLedger(LEDGER), cast(Any, self), "ada")

    def status(self) -> ReplicaStatus:
        index = self.driver.store.machine.applied_index
        member = MemberStatus("n1", "b", index - self.unwritten, True, caught_up=True, last_heard_s=0.0)
        return ReplicaStatus("n0", Role.LEADER, 1, "n0", index, index, 1, index, (member,))

    async def get(self, _node_id: str, _path: str, _timeout_s: float) -> bytes:
        index = self.status().applied_index - self.unapplied
        if self.on_asked:
            self.on_asked.pop()()
        return b'{"node":"%b","applied_index":%d}' % (self.name.encode(), index)

    async def strong(self) -> None:
        pass

    async def settle(self) -> None:
        self.driver.apply()

    async def submit(self, command: DropLedger, _by: str) -> Outcome:
        self.submitted.append(command)
        return self.driver.one(command)


@pytest.fixture
def leader(tmp_path: Path) -> Iterator[Leader]:
    driver = Driver(tmp_path)
    driver.create("cars")
    driver.one(SetLedger(LEDGER, False))
    made = Leader(driver)
    made.require()
    yield made
    driver.store.close()


@pytest.mark.parametrize(("fault", "value"), [("unapplied", 1), ("unwritten", 1), ("name", "n2")])
async def test_a_member_that_was_just_heard_can_prevent_the_deletion(
    leader: Leader, fault: str, value: object
) -> None:
    leader.unrequire()
    setattr(leader, fault, value)
    with pytest.raises(MembersBehind, match="n1"):
        await leader.delete()
    assert leader.submitted == []


async def test_the_wait_ends_if_a_request_swallows_its_cancellation(
    leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    """aiohttp reports it as a timeout if the request's own one ends at the same moment."""
    asked: list[str] = []

    async def get(node_id: str, _path: str, _timeout_s: float) -> None:
        asked.append(node_id)
        assert len(asked) == 1
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    monkeypatch.setattr(leader, "get", get)
    leader.unrequire()
    with pytest.raises(MembersBehind, match="n1"):
        await leader.delete()
    assert asked == ["n1"]


async def test_the_deletion_waits_for_a_member_that_catches_up(leader: Leader) -> None:
    leader.unrequire()
    leader.unapplied = 1
    leader.on_asked.append(lambda: setattr(leader, "unapplied", 0))
    await leader.delete()
    assert leader.driver.store.ledger(LEDGER) is None


async def test_a_deletion_cannot_follow_a_removal_that_is_in_progress(leader: Leader) -> None:
    refused = await leader.delete()
    assert isinstance(refused, Refused)
    assert (refused.reason, leader.submitted) == ("approval-required", [])


async def test_rules_that_begin_during_the_wait_count(leader: Leader) -> None:
    leader.unrequire()
    leader.on_asked.append(leader.require)
    assert isinstance(await leader.delete(), Refused)
    assert leader.submitted == []
