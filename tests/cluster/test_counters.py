"""No number of a serial column is given twice, through two gateways and killed leaders."""

import asyncio
import random
from contextlib import suppress

import aiohttp
import psycopg
import pytest

from stele.client import Client
from tests.cluster.cluster import leader_of
from tests.gateway.conftest import running_gateway

NUMBERS_PER_LEADER = 40
TIMEOUT_S = 120


async def insert_until_cancelled(dsn, seen, dice):
    async with await psycopg.AsyncConnection.connect(dsn) as connection:
        while True:
            with suppress(psycopg.OperationalError, psycopg.errors.InFailedSqlTransaction):
                values = ", ".join(["(DEFAULT)"] * dice.randint(1, 4))
                cursor = await connection.execute(f"INSERT INTO t VALUES {values} RETURNING id")  # noqa: S608
                seen += [each for (each,) in await cursor.fetchall()]
                if dice.random() < 0.5:
                    await connection.commit()
            await connection.rollback()


@pytest.mark.parametrize("kills", [1, pytest.param(20, marks=pytest.mark.slow)])
async def test_no_number_is_given_twice(sound, kills):
    urls = [each.http for each in sound.nodes()]
    async with Client(urls) as client:
        await client.create_ledger("shop")
    with running_gateway(",".join(urls)) as first, running_gateway(",".join(urls[::-1])) as second:
        dsns = [each.database("shop").dsn for each in (first, second)]
        with psycopg.connect(dsns[0], autocommit=True) as connection:
            connection.execute("CREATE TABLE t (id serial PRIMARY KEY)")
        seen = [[], []]
        async with aiohttp.ClientSession() as session, asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(insert_until_cancelled(dsns[n % 2], seen[n % 2], random.Random(n)))
                for n in range(4)
            ]
            for left in range(kills, -1, -1):
                wanted = [len(each) + NUMBERS_PER_LEADER for each in seen]
                async with asyncio.timeout(TIMEOUT_S):
                    while any(len(each) < least for each, least in zip(seen, wanted, strict=True)):  # noqa: ASYNC110
                        await asyncio.sleep(0.02)
                if left:
                    await asyncio.to_thread(sound.settled)
                    sound.kill(await leader_of(session, sound))
            for each in tasks:
                each.cancel()
    numbers = seen[0] + seen[1]
    assert len(set(numbers)) == len(numbers)
