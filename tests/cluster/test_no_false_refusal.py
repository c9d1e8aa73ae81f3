"""No kill or power cut makes a node refuse its store. TEST_CRASHES sets their number."""

import json
import os
import random
import signal
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import count, cycle

import pytest

from chaos.lab import shim
from storage.check import fsck
from storage.database import directory
from tests.cluster.members import LEDGER
from tests.cluster.powered import Powered
from tests.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

CRASHES = int(os.environ.get("TEST_CRASHES", "500"))
DOCUMENTS = f"/v1/ledgers/{LEDGER}/tables/cars/documents"
PADDING = json.dumps({"text": "x" * 100_000}).encode()
WRITE_PAUSE_S = 0.02
SLOW_DISK_S = 0.002
SNAPSHOT_STAGES = (directory.RECEIVED, directory.COMPLETING, directory.NEXT, directory.FORMER)


class Crashes:
    """Each public method is a round that begins and ends with three running nodes."""

    def __init__(self, members):
        self.members = members
        self.counts = Counter()
        self.lost_bytes = 0
        self._rng = random.Random(random.random())
        self._stages = cycle(reversed(SNAPSHOT_STAGES))

    def of_one(self, node_id):
        self._crash("under writes", node_id)
        self._restart(node_id)

    def of_all(self, _node_id):
        self._crash("of all nodes", *self.members.http)
        self._restart(*self.members.http)

    def during_start(self, node_id):
        self._crash("under writes", node_id)
        store = self.members.root / node_id / directory.STORE
        before = set(store.iterdir())
        self.members.start(node_id)
        self._until(lambda: set(store.iterdir()) != before, "the store is being opened")
        self._crash("during a start", node_id)
        self._restart(node_id)

    def during_snapshot(self, node_id):
        self._crash("under writes", node_id)
        self._outgrow(node_id)
        stage, size = self.members.root / node_id / next(self._stages), self._size()
        self.members.disks[node_id].set("slow", delay_s=SLOW_DISK_S)
        self.members.start(node_id)
        # Some stages last milliseconds, and a request to the node can take longer.
        with ThreadPoolExecutor(1) as thread:
            installed = thread.submit(self._until_larger, size, node_id)
            while not (is_caught := stage.exists()) and not installed.done():
                time.sleep(0.0005)
            self._kill("during a snapshot" if is_caught else "after a snapshot", node_id)
            self._restart(node_id)
            installed.result()

    def _crash(self, when, *node_ids):
        """A slow disk makes it likely that the crash falls between a write and its sync."""
        for node_id in node_ids:
            self.members.disks[node_id].set("slow", delay_s=SLOW_DISK_S)
        time.sleep(self._rng.uniform(0, 0.05))
        self._kill(when, *node_ids)

    def _kill(self, when, *node_ids):
        self._check_running(*node_ids)
        for node_id in node_ids:
            os.kill(self.members.pid(node_id), signal.SIGSTOP)
        how = self._rng.choice(("kill", "power cut", "torn write"))
        for node_id in node_ids:
            self.members.kill(node_id)
            assert self.members.ended(node_id) == -signal.SIGKILL, self.members.log(node_id)[-4000:]
            disk = self.members.disks[node_id]
            disk.set("none")
            if how == "torn write":
                disk.tear(self._rng)
            if how != "kill":
                self.lost_bytes += disk.lose_power(self._rng)
            self.counts[when] += 1

    def _restart(self, *node_ids):
        """Start the nodes, and wait until they have applied a new write."""
        self.members.start(*node_ids)
        self._until(lambda: all(self.members.size(each) > 0 for each in node_ids), "the stores are open")
        size = self._size()
        self._until(lambda: all(self.members.size(each) > size for each in node_ids), "the nodes follow")

    def _until_larger(self, size, node_id):
        eventually(lambda: self.members.size(node_id) >= size, f"{node_id} has the snapshot")

    def _size(self):
        return max(map(self.members.size, self.members.http))

    def _outgrow(self, absent):
        """Write until no other node has the log entries that a stopped node needs."""
        members = self.members
        others = [each for each in members.http if each != absent]

        def put():
            return members.ask(others[0], "PUT", f"{DOCUMENTS}/padding", PADDING)[0] in (200, 201)

        eventually(put, "the others accept a write")
        missed = max(members.ask(each, "GET", "/v1/cluster")[1]["commit_index"] for each in others)
        eventually(lambda: put() and min(map(members.first_index, others)) > missed, "the logs are compacted")

    def _until(self, condition, what):
        def holds():
            self._check_running(*self.members.http)
            return condition()

        eventually(holds, what)

    def _check_running(self, *node_ids):
        for node_id in node_ids:
            assert self.members.ended(node_id) is None, self.members.log(node_id)[-4000:]


@contextmanager
def writing(members):
    """Write through each node, and yield the list of acknowledged keys."""
    acknowledged, stopped = [], threading.Event()

    def write(node_id):
        numbers = count()
        while not stopped.wait(WRITE_PAUSE_S * len(members.http)):
            key = f"{node_id}-{next(numbers)}"
            if members.ask(node_id, "PUT", f"{DOCUMENTS}/{key}", b"{}")[0] in (200, 201):
                acknowledged.append(key)

    with ThreadPoolExecutor() as threads:
        writers = list(map(partial(threads.submit, write), members.http))
        try:
            yield acknowledged
        finally:
            stopped.set()
    for writer in writers:
        writer.result()


def test_no_crash_makes_a_node_refuse_its_store(tmp_path, monkeypatch):
    monkeypatch.delenv("STELED_START_WAIT_S", raising=False)
    library = shim.build(tmp_path)
    if library is None:
        pytest.skip("the shim before the disks needs gcc")
    members = Powered(tmp_path, library, log_retained_mib=1)
    if not members.disks["n0"].remembers:
        pytest.skip("power cuts need extended attributes")
    crashes = Crashes(members)
    plain = [crashes.of_one, crashes.during_start, crashes.of_all]
    rounds = cycle([crashes.during_snapshot, *plain * 3])
    with members.running():
        members.create(members.settled())
        with writing(members) as acknowledged:
            while crashes.counts.total() < CRASHES:
                next(rounds)(random.choice(list(members.http)))
        blocks = map(json.loads, members.export(members.settled()))
        stored = {each["leaf"]["key"] for block in blocks for each in block.get("revisions", ())}
    print(f"{dict(crashes.counts)}; {len(acknowledged)} writes; {crashes.lost_bytes} unsynced bytes lost")
    assert acknowledged
    assert set(acknowledged) <= stored
    assert crashes.counts["during a snapshot"]
    assert crashes.lost_bytes
    for node_id in members.http:
        assert fsck.check(tmp_path / node_id).findings == []
