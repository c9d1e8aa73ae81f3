"""The calls of libpq on psycopg2's connection work with the installed psycopg2."""

# ruff: noqa: F811

from contextlib import closing

import pytest

from stele.runner.retries import DatabaseDown
from stele.source import pgoutput
from stele.source.database import connect
from stele.source.errors import Gap
from stele.source.replication import Keepalive, Replication
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture
def stream(postgres):
    postgres.sql("CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t")
    postgres.sql("SELECT pg_create_logical_replication_slot(current_database(), 'pgoutput')")
    with closing(connect(postgres.dsn, replication=True)) as connection:
        yield Replication(connection, postgres.database, ["p"], 0)


def read_until(stream, kind):
    def arrived():
        while (message := stream.read()) is not None:
            message = message if isinstance(message, Keepalive) else pgoutput.decode(message)
            if isinstance(message, kind):
                return message
        return None

    return eventually(arrived, f"a message {kind.__name__} arrives")


def test_reads_and_acknowledges_until_the_server_ends_the_stream(postgres, stream):
    postgres.sql("INSERT INTO t VALUES (7)")
    assert read_until(stream, pgoutput.Insert).new == ["7"]
    lsn = read_until(stream, pgoutput.Commit).end_lsn
    stream.resume(lsn)
    assert read_until(stream, Keepalive).lsn >= lsn
    slot = "FROM pg_replication_slots WHERE slot_name = current_database()"
    position = f"SELECT confirmed_flush_lsn::text {slot}"
    eventually(lambda: postgres.sql(position) == [(pgoutput.lsn_text(lsn),)], "the slot advances")
    postgres.sql(f"SELECT pg_terminate_backend(active_pid) {slot}")
    with pytest.raises(DatabaseDown):
        read_until(stream, pgoutput.Insert)


def test_reads_the_code_of_an_error(postgres, stream):
    if int(postgres.sql("SHOW server_version_num")[0][0]) >= 180_000:
        pytest.skip("from PostgreSQL 18, a missing publication is only a warning")
    postgres.sql("DROP PUBLICATION p; INSERT INTO t VALUES (7)")
    with pytest.raises(Gap, match='"p"'):
        read_until(stream, pgoutput.Insert)
