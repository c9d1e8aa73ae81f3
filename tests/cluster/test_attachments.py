"""Files on three real nodes, whose leader is killed at the worst moments."""

import asyncio
import base64
import io
import random

import aiohttp
import pytest

from stele.client import Client
from stele.format.attachment import CHUNK_SIZE_BYTES
from tests.cluster.cluster import leader_of
from tests.cluster.files import holding
from tests.waiting import eventually_async


@pytest.mark.slow
async def test_upload_download_and_erasure_outlast_their_leaders(sound):
    content = random.Random(1).randbytes(48 * CHUNK_SIZE_BYTES)
    traces = [base64.b64encode(content[each * CHUNK_SIZE_BYTES :][:48]) for each in (0, 47)]
    endpoints = [node.http for node in sound.nodes()]
    async with aiohttp.ClientSession() as session, Client(endpoints, timeout_s=120) as client:

        async def killer():
            """A progress callback that kills the present leader at a quarter of the file."""
            await asyncio.to_thread(sound.settled)
            left = [await leader_of(session, sound)]
            return lambda done, total: left and done > total // 4 and sound.kill(left.pop())

        await client.create_ledger("files")
        ledger, copy = client.ledger("files"), io.BytesIO()
        await ledger.create_table("t")
        await ledger.attach("t", "p", content, name="a", data={}, progress=await killer())
        await ledger.download("t", "p", "a", copy, progress=await killer())
        assert copy.getvalue() == content
        assert all(holding(sound.data, each) for each in traces)

        kill = await killer()
        erasure = await ledger.erase("t", "p", "all", reason="asked")
        kill(1, 1)

        async def complete():
            return (await ledger.erasure(erasure.seq)).complete

        await eventually_async(complete, "the erasure is complete", within_s=180)
        assert [holding(sound.data, each) for each in traces] == [{}, {}]
