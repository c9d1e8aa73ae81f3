"""When free disk space runs out, writes are refused before nodes stop, and reads and deletions go on."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus.config import MemberStatus, ReplicaStatus, Role
from node.upkeep import disk_space
from node.upkeep.disk_space import DISK_LOW_VALID_S, DiskReserveReached, DiskSpace
from storage.commands import (
    BuildIndex,
    Command,
    CreateLedger,
    DropLedger,
    Erase,
    Load,
    PlaceHold,
    ReleaseHold,
    RequestApproval,
    Seal,
    SetLedger,
    Transact,
)
from storage.database.engine import Engine
from tests.node.served import ServedNode

RESERVE_MIB = 512
PLENTY_MIB = 10_000

WRITE = Transact("books", b"", 0, "ann", ())
ERASURE = Erase("books", "cars", "k", None, "asked for", b"", 0, "ann")


class Machine:
    """One voter, its disk, and the way to the others."""

    def __init__(self, node_id: str, cluster: Cluster) -> None:
        self.id, self.cluster = node_id, cluster
        self.connected = True
        self.match_index = 10
        self.disk = DiskSpace(
            node_id, Path(node_id), RESERVE_MIB << 20, self, monotonic_s=lambda: cluster.now_s
        )

    def notify(self, peer_id: str | None, body: bytes) -> int:
        assert peer_id is None
        others = [each for each in self.cluster.machines if each is not self and each.connected]
        for each in others:
            each.disk.take(self.id, body)
        return len(others)

    def status(self) -> ReplicaStatus:
        members = [
            MemberStatus(each.id, "z", each.match_index, each.connected and each is not self)
            for each in self.cluster.machines
        ]
        return ReplicaStatus(self.id, Role.LEADER, 1, "n0", 1, 1, 1, 1, tuple(members))


class Cluster:
    """Three voters led by n0, with so many MiB free on their disks."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *free_mib: int) -> None:
        self.now_s = 0.0
        self.free_mib = {f"n{number}": free for number, free in enumerate(free_mib)}
        self.machines = [Machine(node_id, self) for node_id in self.free_mib]
        monkeypatch.setattr(disk_space, "free_size_bytes", lambda path: self.free_mib[path.name] << 20)
        self.check()

    def check(self) -> None:
        self.now_s += DISK_LOW_VALID_S
        for machine in reversed(self.machines):  # The leader last, so that it knows about the others.
            if machine.connected:
                machine.disk.check()

    def takes(self, command: Command) -> bool:
        try:
            self.machines[0].disk.admit(command)
        except DiskReserveReached:
            return False
        return True


@pytest.mark.parametrize(
    ("free_mib", "taken"),
    [
        ((RESERVE_MIB, PLENTY_MIB, PLENTY_MIB), True),
        ((RESERVE_MIB - 1, PLENTY_MIB, PLENTY_MIB), False),
        ((PLENTY_MIB, 0, PLENTY_MIB), True),
        ((PLENTY_MIB, RESERVE_MIB - 1, RESERVE_MIB - 1), False),
    ],
)
def test_writes_need_room_on_the_leader_and_on_a_majority(
    monkeypatch: pytest.MonkeyPatch, free_mib: tuple[int, ...], taken: bool
) -> None:
    cluster = Cluster(monkeypatch, *free_mib)
    assert cluster.takes(WRITE) == taken
    cluster.free_mib = dict.fromkeys(cluster.free_mib, PLENTY_MIB)
    cluster.check()
    assert cluster.takes(WRITE)


def test_with_a_node_down_both_others_need_room(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch, PLENTY_MIB, 300, PLENTY_MIB)
    assert cluster.takes(WRITE)
    cluster.machines[2].connected = False
    cluster.check()
    with pytest.raises(
        DiskReserveReached, match=r"the disk of n1 has 300 MiB free.*is 512 MiB.*enlarge the disk"
    ):
        cluster.machines[0].disk.admit(WRITE)


@pytest.mark.parametrize(
    ("command", "taken"),
    [
        (WRITE, False),
        (Load("books", b"", 0, "ann", ()), False),
        (CreateLedger("books", b"", b"", 0, "ann", False), True),
        (BuildIndex("books", "cars", 3), False),
        (RequestApproval("books", WRITE, 0), False),
        (RequestApproval("books", ERASURE, 0), True),
        (ERASURE, True),
        (SetLedger("books", False), True),
        (DropLedger("books"), True),
        (Seal("books", b"", b"", 0, "stele", 0, b""), True),
        (Transact("$access", b"", 0, "ann", ()), True),
    ],
    ids=lambda value: type(value).__name__,
)
def test_what_frees_space_or_revokes_access_is_still_taken(
    monkeypatch: pytest.MonkeyPatch, command: Command, taken: bool
) -> None:
    assert Cluster(monkeypatch, 300, 300, 300).takes(command) == taken


def test_only_a_node_without_room_should_not_lead(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch, RESERVE_MIB - 1, RESERVE_MIB + 1, PLENTY_MIB)
    assert [machine.disk.shortage() is None for machine in cluster.machines] == [False, True, True]


def test_there_is_an_alarm_before_writes_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch, 2 * RESERVE_MIB - 1, 2 * RESERVE_MIB, PLENTY_MIB)
    assert cluster.takes(WRITE)
    alarms = [machine.disk.alarm() for machine in cluster.machines]
    assert "1023 MiB are free" in (alarms[0] or "")
    assert alarms[1:] == [None, None]
    assert [len(machine.disk.warnings()) for machine in cluster.machines] == [1, 1, 1]


def test_nothing_that_clients_can_repeat_fills_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    hold = PlaceHold("books", "cars", None, None, "case", (), 0, b"", 0, "ann", b"")
    release = ReleaseHold("books", "cars", 1, (), b"", 0, "ann", b"")
    commands = WRITE, hold, release, ERASURE, DropLedger("books")
    admitted = []
    for free_mib in (400, 200, 100):
        cluster = Cluster(monkeypatch, free_mib, free_mib, free_mib)
        admitted.append([cluster.takes(each) for each in commands])
    assert admitted == [
        [False, True, True, True, True],
        [False, False, True, True, True],
        [False, False, False, False, True],
    ]


@pytest.mark.parametrize(("map_mib", "reserve_mib"), [(100, RESERVE_MIB), (400, 800), (9_000, 1_024)])
def test_the_reserve_has_room_for_a_compaction_of_the_state_maps(tmp_path, monkeypatch, map_mib, reserve_mib):
    with ServedNode(tmp_path, {"disk_reserve_mib": RESERVE_MIB}) as node:
        path = f"/v1/ledgers/{node.ledger('cars')}/tables/cars/documents/k"
        disk = node.node.services.disk_space
        monkeypatch.setattr(Engine, "map_size_bytes", map_mib << 20)
        monkeypatch.setattr(disk_space, "free_size_bytes", lambda _: reserve_mib - 1 << 20)
        node.advance_until(disk.shortage, 1)
        assert node.ask("PUT", path, {}).status == 503
        monkeypatch.setattr(disk_space, "free_size_bytes", lambda _: reserve_mib << 20)
        node.advance_until(lambda: not disk.shortage(), 1)
        assert node.ask("PUT", path, {}).status == 201
