"""The benchmark of proofs measures what its cases say."""

import asyncio
import json
from collections import Counter

from bench.proofs.meter import metered
from bench.proofs.workload import Books
from tests.benchmarks.test_common import serving


def test_small_accounts_keep_ten_postings_while_the_table_grows():
    books = Books()
    lines = [json.loads(line) for size in (200, 2000) for line in books.grow(size)]
    assert len({each["key"] for each in lines}) == 2000
    assert sorted(Counter(each["data"]["account"] for each in lines).values()) == [10] * 100 + [1000]


async def test_the_meter_counts_only_responses():
    async def handle(reader, writer):
        writer.write(await reader.readexactly(3) * 50_000)
        writer.close()

    server, address = await serving(handle)
    async with server, metered(address) as meter:
        reader, writer = await asyncio.open_connection(address.host, meter.url.rpartition(":")[2])
        writer.write(b"abc")
        assert await reader.read() == b"abc" * 50_000
        writer.close()
        assert (meter.take_bytes(), meter.take_bytes()) == (150_000, 0)
