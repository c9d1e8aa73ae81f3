"""An index of a real cluster becomes ready though the leader is killed, and every node has it."""

from __future__ import annotations

import asyncio

import aiohttp

from stele.client import BulkLine, Client
from tests.cluster.cluster import Cluster, converged, leader_of

LEDGER, TABLE = "indexing", "cars"
DOCUMENTS = 12_000
READY_WITHIN_S = 60.0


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
        async with asyncio.timeout(READY_WITHIN_S):
            while True:
                made = await ledger.index(TABLE, "by_n")
                if made.state == "ready":
                    break
                await asyncio.sleep(0.05)
        assert made.documents_done == DOCUMENTS + 1
        await converged(session, sound, LEDGER)
