"""A rolling restart, as docs/operate/restart.md describes it, while clients write."""

from __future__ import annotations

import asyncio
import itertools
import shutil
import time

import pytest

from stele.client import Client, SteleError
from tests.cluster.members import LEDGER, Members
from tests.commands import steled
from tests.waiting import eventually

GAP_S_MAX = 2.0
WRITERS = 4


class Load:
    """Writers that never stop, each its next document once the one before is acknowledged."""

    def __init__(self, members: Members) -> None:
        self.endpoints = [f"http://127.0.0.1:{port}" for port in members.http.values()]
        self.acknowledged_at: list[float] = []
        self.failed: list[str] = []
        self.keys: list[str] = []
        self.stopped = False

    async def run(self) -> None:
        async with Client(self.endpoints) as client:
            await asyncio.gather(*(self._write(client, number) for number in range(WRITERS)))

    async def _write(self, client: Client, writer: int) -> None:
        ledger, number = client.ledger(LEDGER), 0
        while not self.stopped:
            number += 1
            key = f"w{writer}-{number}"
            try:
                await ledger.put("cars", key, {"n": number})
            except SteleError as error:
                self.failed.append(f"{key}: {error}")
            else:
                self.keys.append(key)
                self.acknowledged_at.append(time.monotonic())

    @property
    def longest_gap_s(self) -> float:
        at = self.acknowledged_at
        return max(after - before for before, after in itertools.pairwise(at))


@pytest.mark.slow
@pytest.mark.faults
async def test_writes_hardly_pause_while_every_node_is_restarted(members: Members) -> None:
    members.create(members.leader())
    load = Load(members)
    loading = asyncio.create_task(load.run())
    gaps: list[tuple[str, float]] = []
    for node_id in members.http:
        before = len(load.acknowledged_at)
        await asyncio.to_thread(members.stop, node_id)
        members.start(node_id)
        await asyncio.to_thread(members.until_whole)
        at = load.acknowledged_at[max(before - 1, 0) :]
        gaps.append((node_id, max(b - a for a, b in itertools.pairwise(at))))
    load.stopped = True
    await loading
    assert load.failed == []
    assert load.longest_gap_s < GAP_S_MAX, gaps


def test_the_checks_wait_until_a_voter_on_a_new_disk_cosigns(members: Members) -> None:
    emptied, intact = sorted(members.http.keys() - {members.leader()})
    members.kill(emptied)
    shutil.rmtree(members.root / emptied)
    members.start(emptied)
    cure = f"retire-replica {emptied}"
    for node_id, path in (
        (emptied, "/readyz?for=majority"),
        (intact, "/readyz?for=restart"),
        (intact, "/v1/cluster?consistency=strong"),
    ):

        def is_refused(node_id: str = node_id, path: str = path) -> bool:
            answer = members.ask(node_id, "GET", path)[1] or {}
            return cure in str(answer.get("detail") or answer.get("missing"))

        eventually(is_refused, f"{path} names the cure")
    assert members.stele("cluster", "status", "--wait", "--wait-s", "0.1").code == 5
    eventually(lambda: members.ask(intact, "GET", "/readyz?for=majority")[0] == 200, "the others are ready")
    assert members.stele("cluster", "status", "--wait", "--allow-lost-keys", "--wait-s", "90").code == 0
    assert "--allow-lost-keys" in members.stele("cluster", "status", "--wait", "--wait-s", "0.1").err
    steled("keys", "retire-replica", emptied, "--config", members.root / f"{emptied}.toml")
    members.until_whole()
    eventually(lambda: members.ask(emptied, "GET", "/readyz?for=restart")[0] == 200, "the next may restart")


def test_a_node_that_the_majority_needs_says_so_when_it_is_stopped(members: Members) -> None:
    members.leader()
    members.until_whole()
    for node_id in members.http:
        assert members.ask(node_id, "GET", "/readyz?for=restart")[0] == 200
    members.kill("n2")
    left = members.leader("n0", "n1")
    for node_id in ("n0", "n1"):
        eventually(
            lambda n=node_id: members.ask(n, "GET", "/readyz?for=restart")[0] == 503,
            "it knows that it is needed",
        )
        status, problem = members.ask(node_id, "GET", "/readyz?for=restart")
        assert (status, problem["type"]) == (503, "urn:stele:problem:no-margin"), problem
        for path in ("/readyz", "/readyz?for=majority"):
            assert members.ask(node_id, "GET", path)[0] == 200
    waited = members.stele("cluster", "status", "--wait", "--wait-s", "0.5")
    assert (waited.code, "n2 is not connected" in waited.err) == (5, True), waited.err
    follower = "n1" if left == "n0" else "n0"
    members.stop(follower)
    assert "1 of 3 voters are left, and 2 are needed" in members.log(follower)
