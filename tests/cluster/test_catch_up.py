"""Nodes that are too far behind for the log come back by snapshot, by themselves."""

from __future__ import annotations

import json
import os
import shutil
import signal
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from storage.check import fsck
from tests.cluster.members import LEDGER, Members
from tests.waiting import eventually

STEPS = (
    "take",
    "own",
    "sync",
    "complete",
    "put the former away",
    "put the next in its place",
    "delete the former",
)


@pytest.fixture
def members(tmp_path: Path) -> Iterator[Members]:
    with Members(tmp_path, log_retained_mib=1).running() as made:
        yield made


def others(leader: str) -> list[str]:
    return [each for each in ("n0", "n1", "n2") if each != leader]


def outgrow(members: Members, absent: str, leader: str) -> None:
    """Writes until the log that the leader keeps no longer has what the absent node needs."""
    members.load(leader, f"first-without-{absent}", 0.01)
    status, cluster = members.ask(leader, "GET", "/v1/cluster")
    assert status == 200
    missed = cluster["commit_index"]
    members.load(leader, f"without-{absent}", 6)
    eventually(lambda: members.first_index(leader) > missed, "the log is cut")


def test_a_node_that_was_down_for_longer_than_the_log_is_kept(members: Members) -> None:
    leader = members.leader()
    members.create(leader)
    members.load(leader, "before", 0.1)
    down, witness = others(leader)
    members.until_caught_up(down, leader)
    members.kill(down)
    outgrow(members, down, leader)
    members.start(down)
    eventually(lambda: members.ask(down, "GET", "/livez")[0] == 200, "the node answers")
    kept = HTTPConnection("127.0.0.1", members.http[down], timeout=60)

    def answers_and_has_caught_up() -> bool:
        kept.request("GET", f"/v1/ledgers/{LEDGER}/export?consistency=snapshot")
        answer = kept.getresponse()
        assert (answer.status in (200, 503), answer.headers["Connection"]) == (True, None), answer.read()
        answer.read()
        return members.caught_up(down, leader)

    eventually(answers_and_has_caught_up, "the node has caught up")
    kept.close()
    assert "installing a snapshot" in members.log(down)
    members.load(leader, "after", 0.1)
    members.until_caught_up(down, leader)
    assert members.export(down) == members.export(leader)
    # It counts again: with it and one other there is a majority.
    members.kill(witness)
    members.load(leader, "majority", 0.1)
    members.stop_everything()
    for node_id in ("n0", "n1", "n2"):
        assert fsck.check(members.root / node_id).findings == []
    assert not (members.root / leader / "checkpoint").exists()


@pytest.mark.extended
def test_rules_that_changed_while_a_node_was_down(members: Members) -> None:
    """It compares what its own rules protect with the snapshot."""
    leader = members.leader()
    members.create(leader)
    table = f"/v1/ledgers/{LEDGER}/tables/kept"

    def ask(method: str, path: str, body: object = None) -> Any:
        status, answer = members.ask(leader, method, path, json.dumps(body).encode() if body else None)
        assert 200 <= status < 300, answer
        return answer

    ask("PUT", table)
    for key in ("a", "b"):
        ask("PUT", f"{table}/documents/{key}", {"n": 1})
    hold = ask("POST", f"{table}/holds", {"reason": "case 17", "key": "a"})["id"]
    ask("POST", f"{table}/holds", {"reason": "case 18", "key": "b"})
    down, _ = others(leader)
    members.until_caught_up(down, leader)
    members.kill(down)
    ask("POST", f"{table}/holds/{hold}/release")
    ask(
        "POST",
        f"/v1/ledgers/{LEDGER}/erasures",
        {"table": "kept", "key": "a", "versions": "all", "reason": "x"},
    )
    ask("PUT", f"{table}/retention", {"keep_days": 30})
    outgrow(members, down, leader)
    members.start(down)
    members.until_caught_up(down, leader)
    assert "installing a snapshot" in members.log(down)
    assert members.export(down) == members.export(leader)


@pytest.fixture
def slow_members(tmp_path: Path) -> Iterator[Members]:
    """A snapshot takes seconds, so that there is time to kill somebody meanwhile."""
    with Members(tmp_path, log_retained_mib=1, catch_up_rate_mib_s=1).running() as made:
        yield made


def begin_to_receive(members: Members) -> tuple[str, str, str]:
    """(leader, the node that receives a snapshot, the third), once a part of it has come."""
    leader = members.leader()
    members.create(leader)
    down, witness = others(leader)
    members.until_caught_up(down, leader)
    members.kill(down)
    outgrow(members, down, leader)
    members.load(leader, "more", 8)
    members.start(down)
    eventually(lambda: members.received_size_bytes(down) > 1 << 20, "a part of the snapshot has come")
    return leader, down, witness


@pytest.mark.extended
def test_kill_9_while_a_snapshot_comes(slow_members: Members) -> None:
    members = slow_members
    leader, down, _ = begin_to_receive(members)
    members.kill(down)
    came = members.received_size_bytes(down)
    members.start(down)
    eventually(lambda: members.received_size_bytes(down) > came, "more of the snapshot comes")
    members.until_caught_up(down, leader)
    assert members.export(down) == members.export(leader)
    # One snapshot was taken, and the second life of the node went on where the first had ended.
    assert members.log(leader).count("snapshot of entry") == 1
    assert members.log(down).count("snapshot received") == 1


def test_kill_9_of_the_leader_while_it_sends_a_snapshot(slow_members: Members) -> None:
    """Another leader's snapshot is another one; with the third node gone, both that are left are needed."""
    members = slow_members
    leader, down, witness = begin_to_receive(members)
    members.kill(leader)
    eventually(lambda: members.leader(down, witness) == witness, "the third node leads")
    eventually(lambda: members.size(down) == members.size(witness) > 0, "the node has caught up")
    members.load(witness, "after", 0.1)
    members.start(leader)
    members.until_caught_up(leader, witness)
    assert members.export(down) == members.export(leader) == members.export(witness)


@pytest.mark.extended
def test_a_node_whose_data_directory_was_wiped(members: Members) -> None:
    leader = members.leader()
    members.create(leader)
    wiped, witness = others(leader)
    members.load(leader, "before", 0.1)
    members.kill(wiped)
    outgrow(members, wiped, leader)
    shutil.rmtree(members.root / wiped)
    members.start(wiped)
    members.until_caught_up(wiped, leader)
    assert members.export(wiped) == members.export(leader)
    # It votes again, by itself: with it and one other there is a majority.
    members.kill(witness)
    members.load(leader, "majority", 0.1)


def install_and_die(members: Members, leader: str, step: str) -> None:
    """A node gets a snapshot, dies before the step, and comes back."""
    down, _ = others(leader)
    members.kill(down)
    outgrow(members, f"{down}-{step.replace(' ', '-')}", leader)
    members.start(down, module="tests.cluster.dying_node")
    eventually(lambda: members.ended(down) is not None, f"the node dies before: {step}")
    assert members.ended(down) == -signal.SIGKILL, members.log(down)[-2000:]
    members.start(down)
    members.until_caught_up(down, leader)


@pytest.mark.extended
@pytest.mark.timeout(300)
def test_kill_9_at_every_step_of_an_installation(members: Members, monkeypatch: pytest.MonkeyPatch) -> None:
    leader = members.leader()
    members.create(leader)
    for step in STEPS:
        monkeypatch.setenv("DIE_AT", step)
        install_and_die(members, leader, step)
    down, _ = others(leader)
    assert members.export(down) == members.export(leader)
    members.stop_everything()
    for node_id in members.http:
        assert fsck.check(members.root / node_id).findings == []


def erase(members: Members, leader: str, key: str) -> str:
    """Returns the path of the erasure."""
    body = json.dumps({"table": "cars", "key": key, "versions": "all", "reason": "asked"}).encode()
    status, erasure = members.ask(leader, "POST", f"/v1/ledgers/{LEDGER}/erasures", body)
    assert status == 202, erasure
    return f"/v1/ledgers/{LEDGER}/erasures/{erasure['seq']}"


def test_erasures_wait_for_a_node_and_one_slow_installation_is_enough(members: Members) -> None:
    leader = members.leader()
    members.create(leader)
    members.load(leader, "first", 0.01)
    down, up = others(leader)
    members.until_caught_up(down, leader)
    members.kill(down)
    erasure = erase(members, leader, "first-0")

    def waits() -> dict[str, Any]:
        replicas = members.ask(leader, "GET", erasure)[1]["replicas"]
        return {each["id"]: (each.get("waiting_for"), each.get("awaited_members")) for each in replicas}

    def progress(at: str) -> str:
        seen = {each["id"]: each for each in members.ask(at, "GET", "/v1/cluster")[1]["members"]}
        return seen[down].get("snapshot_progress", "")

    expected = {leader: ("log", [down]), up: ("log", [down]), down: ("answer", None)}
    eventually(lambda: waits() == expected, "the erasure names the absent node")
    outgrow(members, down, leader)
    members.start(down, module="tests.cluster.slowly_installing_node")
    eventually(lambda: "1,234 of 5,000" in progress(leader), "the leader shows the installation")
    assert "secret" not in progress(leader)
    erasure = erase(members, leader, "first-1")
    members.load(leader, "meanwhile", 10)
    assert members.ask(leader, "POST", "/v1/cluster/transfer", json.dumps({"target": up}).encode())[0] == 200
    eventually(lambda: "1,234 of 5,000" in progress(up), "the new leader shows the installation")
    os.kill(members.pid(down), signal.SIGUSR1)
    members.until_caught_up(down, up)
    assert members.log(down).count('"snapshot received"') == 1
    eventually(lambda: members.ask(up, "GET", erasure)[1]["complete"], "the erasure is complete")
