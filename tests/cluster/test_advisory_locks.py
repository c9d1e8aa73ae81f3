"""An advisory lock outlasts its leader, and a connection that loses one cannot commit."""

import asyncio
from contextlib import closing

import aiohttp
import psycopg
import pytest

from stele.client import Client
from tests.cluster.cluster import leader_of
from tests.gateway.conftest import running_gateway

pytestmark = pytest.mark.extended

TRY = "SELECT pg_try_advisory_lock(%s)"


async def test_a_lock_outlasts_its_leader_but_not_its_lease(sound):
    urls = [each.http for each in sound.nodes()]
    async with Client(urls) as client, aiohttp.ClientSession() as session:
        await client.create_ledger("shop")
        await asyncio.to_thread(sound.settled)
        leader = await leader_of(session, sound)
    with (
        running_gateway(",".join(urls)) as gateway,
        running_gateway(leader.http) as cut_off,
        closing(psycopg.connect(gateway.database("shop").dsn, autocommit=True)) as holder,
        closing(psycopg.connect(gateway.database("shop").dsn, autocommit=True)) as other,
        closing(psycopg.connect(cut_off.database("shop").dsn, autocommit=True)) as loser,
    ):
        holder.execute("CREATE TABLE t (id int PRIMARY KEY)")
        holder.execute("SELECT pg_advisory_lock(1)")
        loser.execute("BEGIN; SELECT pg_advisory_lock(2); INSERT INTO t VALUES (1)")
        sound.kill(leader)
        assert other.execute(TRY, (2,)).fetchone() == (True,)
        assert other.execute(TRY, (1,)).fetchone() == (False,)
        assert holder.execute("SELECT pg_advisory_unlock(1)").fetchone() == (True,)
        with pytest.raises(psycopg.OperationalError):
            loser.execute("COMMIT")
        assert loser.broken
        assert other.execute("SELECT * FROM t").fetchall() == []
