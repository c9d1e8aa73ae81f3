"""Commands that older nodes cannot apply are refused until all nodes are upgraded."""

from __future__ import annotations

from concurrent.futures import Future
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from consensus.wire.handshake import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from node.upkeep import upgrading
from node.upkeep.upgrading import UPGRADE_S_MAX, UpgradeIncomplete, Upgrading
from storage.commands import Command, RequireVersion, Transact, UndropTable
from storage.versions.command_versions import COMMAND_VERSIONS
from tests.node.served import ServedNode
from tests.waiting import eventually

OLD, NEW, DOWN = PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX + 1, 0
WRITE = Transact("books", b"", 0, "ann", ())
NEWER = UndropTable("books", "cars", "cars@1", b"", 0, "ann", b"")


@pytest.fixture(autouse=True)
def _next_release(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upgrading, "PROTOCOL_VERSION_MAX", NEW)
    monkeypatch.setitem(COMMAND_VERSIONS, UndropTable, NEW)


class Member:
    """A node's store and its links to n1 and n2."""

    def __init__(self, *links: int) -> None:
        self.members_version = self.required_version = 0
        self.told: list[bytes] = []
        self.submitted: list[Command] = []
        self.now_s = 0.0
        self.names = ["books"]
        self.connect(*links)
        self.upgrading = Upgrading(self, self, self.submit, lambda: self.now_s)

    def ledgers(self) -> list[str]:
        return self.names

    def alarms_after(self, seconds: float) -> str:
        self.now_s += seconds
        self.upgrading.check()
        return "".join(self.upgrading.alarms())

    def connect(self, *links: int) -> None:
        self._versions = {f"n{number}": version for number, version in enumerate(links, start=1)}

    def versions(self) -> dict[str, int]:
        return self._versions

    def notify(self, peer_id: str | None, body: bytes) -> int:
        self.told.append(body)
        return 1

    def submit(self, command: Command) -> Any:
        self.upgrading.admit(command)
        self.submitted.append(command)
        return Mock()  # A future.

    def restart(self) -> None:
        self.upgrading = Upgrading(self, self, self.submit)

    def accepts_newer(self) -> bool:
        self.upgrading.admit(WRITE)
        try:
            self.upgrading.admit(NEWER)
        except UpgradeIncomplete:
            return False
        return True


def test_newer_commands_wait_until_the_last_node_is_upgraded() -> None:
    member = Member(OLD, OLD)
    assert not member.accepts_newer()
    member.connect(NEW, OLD)
    assert not member.accepts_newer()
    member.connect(NEW, DOWN)
    assert not member.accepts_newer(), "n2 may come back with its old version"
    member.connect(NEW, NEW)
    assert member.accepts_newer()


def test_the_loss_of_an_upgraded_node_disables_nothing() -> None:
    member = Member(NEW, NEW)
    member.upgrading.check()
    member.connect(NEW, DOWN)
    assert member.accepts_newer()
    member.restart()
    assert member.accepts_newer(), "the version is stored"


def test_a_node_that_goes_back_to_its_old_version_counts() -> None:
    member = Member(NEW, NEW)
    assert member.accepts_newer()
    member.connect(NEW, OLD)
    member.upgrading.check()
    assert not member.accepts_newer()


def test_a_new_node_learns_the_version_from_the_others() -> None:
    """It may lead while a member is down that it never met."""
    known, new = Member(NEW, NEW), Member(NEW, DOWN)
    known.upgrading.check()
    assert not new.accepts_newer()
    for body in known.told[:1]:
        new.upgrading.take("n1", body)
    assert new.accepts_newer()
    new.connect(NEW, OLD)
    new.upgrading.check()
    assert not new.accepts_newer()
    new.upgrading.take("n1", known.told[0])
    assert not new.accepts_newer(), "it knows better"


def test_members_are_told_once_per_connection() -> None:
    member = Member(NEW, OLD)
    for _ in range(3):
        member.upgrading.check()
    assert len(member.told) == 1, "an older member does not know this notice"
    member.connect(DOWN, NEW)
    member.upgrading.check()
    member.connect(NEW, NEW)
    member.upgrading.check()
    assert len(member.told) == 4


def test_older_nodes_that_join_later_are_excluded_before_the_first_newer_command() -> None:
    member, excluding = Member(NEW, OLD), RequireVersion(NEW)
    member.upgrading.admit(WRITE)
    assert member.submitted == [RequireVersion(OLD)]
    member.connect(NEW, NEW)
    for _ in range(2):
        assert member.accepts_newer()
        assert member.submitted == [RequireVersion(OLD), excluding]
    member.upgrading.leadership(True)  # What an earlier leader submitted may be lost.
    assert member.accepts_newer()
    assert len(member.submitted) == 3


def test_a_requirement_that_was_not_committed_is_proposed_again() -> None:
    member, refused = Member(NEW, DOWN), Future[None]()
    refused.set_exception(TimeoutError())
    submit = Mock(side_effect=[refused, Future()])
    leader = Upgrading(member, member, submit)
    for _ in range(3):
        leader.admit(WRITE)
    assert [each.args for each in submit.call_args_list] == [(RequireVersion(OLD),)] * 2


def test_a_version_that_the_log_requires_is_spoken_by_all() -> None:
    """Even if this node leads before it has met all members."""
    member = Member(NEW, DOWN)
    assert not member.accepts_newer()
    member.required_version = NEW
    assert member.accepts_newer()


def test_a_cluster_of_one_needs_nobody() -> None:
    assert Member().accepts_newer()


def test_the_refusal_names_the_nodes_to_upgrade() -> None:
    member = Member(OLD, DOWN)
    with pytest.raises(
        UpgradeIncomplete, match=rf"n1 has version {OLD} and n2 is not connected.*Upgrade all nodes first"
    ):
        member.upgrading.admit(NEWER)


@pytest.mark.parametrize("stored", [0, OLD - 2])
def test_the_minimum_is_required_ahead_of_the_first_command_while_a_member_is_down(stored: int) -> None:
    member = Member(NEW, DOWN)
    member.members_version = member.required_version = stored
    member.restart()
    member.submit(WRITE)
    assert member.submitted == [RequireVersion(OLD), WRITE]


@pytest.mark.parametrize(("link", "named"), [(NEW - 1, f"has version {NEW - 1}"), (DOWN, "is not connected")])
def test_a_member_that_holds_back_the_checks_is_named_in_an_alarm(link: int, named: str) -> None:
    member = Member(NEW, link)
    assert not member.alarms_after(UPGRADE_S_MAX - 1)
    assert f": n2 {named}." in member.alarms_after(1)
    member.names = []
    assert not member.alarms_after(0), "there is nothing to protect"
    member.names, member.required_version = ["books"], NEW
    assert not member.alarms_after(0)


@pytest.mark.parametrize("takes_s", [60, 2 * UPGRADE_S_MAX])
def test_a_cluster_that_is_idle_after_its_upgrade_has_no_alarm(takes_s: float) -> None:
    member = Member(NEW, NEW - 1)
    member.alarms_after(takes_s)
    member.upgrading.written()
    member.connect(NEW, NEW)
    assert not member.alarms_after(UPGRADE_S_MAX)
    member.connect(NEW, DOWN)
    assert not member.alarms_after(UPGRADE_S_MAX)


def test_a_leader_that_writes_without_requiring_the_version_is_an_alarm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upgrading, "PROTOCOL_VERSION_MAX", PROTOCOL_VERSION_MAX)
    monkeypatch.setattr(upgrading, "UPGRADE_S_MAX", 0.0)
    node = None
    try:
        with monkeypatch.context() as compromised:
            compromised.setattr(Upgrading, "admit", Mock())
            node = ServedNode(tmp_path, {}).start()
            node.ledger("books")
            ready = node.ask("GET", "/readyz")
            assert (ready.status, b"without requiring it" in ready.body) == (200, True)
            assert "upgrade-overdue" in node.alarms()
            assert b"stele_alarms 0" not in node.ask("GET", "/metrics").body
        node.ledger("more")
        assert b"without requiring it" not in node.ask("GET", "/readyz").body
    finally:
        if node is not None:
            node.stop()


def test_a_node_checks_the_versions_when_a_link_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upgrading, "PROTOCOL_VERSION_MAX", PROTOCOL_VERSION_MAX)
    with ServedNode(tmp_path) as node:
        services = node.node.services
        for changed in (services.replica.link_up, services.replica.link_down):
            services.upgrading.check = Mock()
            node.loop.call_soon_threadsafe(changed, "n1")
            eventually(lambda: services.upgrading.check.called, "the versions are checked")
