"""An advisory lock outlasts its leader, and a connection that loses one cannot commit."""

import asyncio
import signal
import sys
from contextlib import closing

import aiohttp
import psycopg
import pytest

from stele.client import Client
from tests.cluster.cluster import leader_of
from tests.forks import STELE
from tests.gateway.conftest import running_gateway

pytestmark = pytest.mark.extended

TRY = "SELECT pg_try_advisory_lock(%s)"


async def test_a_lock_outlasts_its_leader_but_not_its_lease(sound, monkeypatch):
    # A fork's launcher would not pass on SIGSTOP.
    monkeypatch.setattr("tests.gateway.conftest.stele_command", lambda: [sys.executable, "-m", STELE])
    urls = [each.http for each in sound.nodes()]
    async with Client(urls) as client, aiohttp.ClientSession() as session:
        await client.create_ledger("shop")
        await asyncio.to_thread(sound.settled)
        leader = await leader_of(session, sound)
    with (
        running_gateway(",".join(urls)) as gateway,
        running_gateway(",".join(urls)) as pausing,
        closing(psycopg.connect(gateway.database("shop").dsn, autocommit=True)) as holder,
        closing(psycopg.connect(gateway.database("shop").dsn, autocommit=True)) as other,
        closing(psycopg.connect(pausing.database("shop").dsn, autocommit=True)) as loser,
    ):
        holder.execute("CREATE TABLE t (id int PRIMARY KEY)")
        holder.execute("SELECT pg_advisory_lock(1)")
        sound.kill(leader)
        assert loser.execute(TRY, (2,)).fetchone() == (True,)
        assert other.execute(TRY, (1,)).fetchone() == (False,)
        assert holder.execute("SELECT pg_advisory_unlock(1)").fetchone() == (True,)

        loser.execute("BEGIN; INSERT INTO t VALUES (1)")
        pausing.process.send_signal(signal.SIGSTOP)
        other.execute("SELECT pg_advisory_lock(2)")
        loser.pgconn.send_query(b"COMMIT")
        pausing.process.send_signal(signal.SIGCONT)
        assert loser.pgconn.get_result().status == psycopg.pq.ExecStatus.FATAL_ERROR
        assert other.execute("SELECT * FROM t").fetchall() == []
