"""A leader builds indexes, and goes on where the last one was."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from consensus.errors import NotLeader
from node.ledger.indexing import Indexing
from node.ledger.pacing import Pacing
from storage import limits
from storage.commands import Command
from storage.outcomes import Outcome
from tests.storage.driver import LEDGER, Driver, committed

pytestmark = pytest.mark.virtual_time

DOCUMENTS = 10


class Cluster:
    """Commits at once, as long as this node leads."""

    def __init__(self, driver: Driver) -> None:
        self.driver = driver
        self.is_leader = False
        self.submitted = 0
        self.ready = asyncio.Event()

    def submit_ahead(self, command: Command) -> asyncio.Future[Outcome]:
        self.submitted += 1
        if self.submitted == 2:  # The leadership is lost for a moment.
            raise NotLeader(None)
        future = asyncio.get_running_loop().create_future()
        future.set_result(self.driver.one(command))
        if all(each.state == "ready" for each in self.driver.store.view(LEDGER).indexes("cars")):
            self.ready.set()
        return future


@pytest.fixture
def driver(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Driver]:
    monkeypatch.setattr(limits, "INDEX_BUILD_DOCUMENTS", 2)
    made = Driver(tmp_path / "store")
    made.create("cars", "people")
    for number in range(DOCUMENTS):
        committed(made.one(made.transact(made.put("cars", f"k{number}", {"n": -number}))))
    yield made
    made.store.close()


async def test_the_leader_builds_every_index(driver: Driver) -> None:
    for name, field in (("by_n", "n"), ("by_m", "m")):
        committed(driver.one(driver.create_index("cars", name, field)))
    cluster = Cluster(driver)
    building = asyncio.create_task(
        Indexing(driver.store, cluster, cluster, Pacing()).run(lambda: asyncio.sleep(1))
    )
    await asyncio.sleep(0)
    assert cluster.submitted == 0
    cluster.is_leader = True
    async with asyncio.timeout(30):
        await cluster.ready.wait()
    building.cancel()
    found = driver.store.view(LEDGER).index_range("cars", "by_n").revisions
    assert [each.key for each in found] == [f"k{number}" for number in reversed(range(DOCUMENTS))]
