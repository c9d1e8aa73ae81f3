"""An index of a real cluster becomes ready though the leader is killed, and every node has it."""

from __future__ import annotations

import aiohttp
import pytest

from stele.client import BulkLine, Client
from tests.cluster.cluster import Cluster, converged, leader_of
from tests.waiting import eventually_async

LEDGER, TABLE = "indexing", "cars"
DOCUMENTS = 12_000


@pytest.mark.extended
async def test_a_new_leader_goes_on_building(sound: Cluster) -> None:
    endpoints = [node.http for node in sound.nodes()]
    async with Client(endpoints) as client, aiohttp.ClientSession() as session:
        await client.create_ledger(LEDGER)
        ledger = client.ledger(LEDGER)
        await ledger.create_table(TABLE)
        lines = [BulkLine(f"k{number}", {"n": number % 100}) for number in range(DOCUMENTS)]
        assert (await ledger.bulk(lines, table=TABLE)).accepted == DOCUMENTS
        leader = await leader_of(session, sound)
        made = await ledger.create_index(TABLE, "by_n", ["n"])
        assert made.state == "building"
        sound.kill(leader)
        await ledger.put(TABLE, "later", {"n": -1})

        async def ready():
            index = await ledger.index(TABLE, "by_n")
            return index.state == "ready" and index

        made = await eventually_async(ready, "the index is built", progress=lambda: ledger.indexes(TABLE))
        assert made.documents_done == DOCUMENTS + 1
        await converged(session, sound, LEDGER)
