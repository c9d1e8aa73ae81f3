"""The batches of real clients share requests to the node."""

import asyncio

import pytest

from tests.drivers.programs import environment_of, java_source, run
from tests.drivers.test_clients import pgx
from tests.gateway.conftest import database, gateway  # noqa: F401
from tests.gateway.test_pipelines import dsn_of
from tests.gateway.test_savepoints import watched  # noqa: F401

pytestmark = [pytest.mark.system, pytest.mark.extended]


@pytest.mark.parametrize("client", ["jdbc", "pgx"])
async def test_a_batch_shares_requests(client, watched, database, tmp_path):  # noqa: F811
    connection, sent = watched
    command = java_source("Batch.java", "UTC") if client == "jdbc" else pgx(tmp_path, "batch")
    done = await asyncio.to_thread(run, *command, env=environment_of(dsn_of(connection, database)))
    assert done.stdout.split() == ["100", "100"]
    assert len(sent) < 50
    assert await connection.fetchval("SELECT count(*) FROM t") == 200
