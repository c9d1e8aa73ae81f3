"""Connections that take locks or hold snapshots, and give way to the application."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from threading import Event

import psycopg2
from psycopg2.extensions import connection as Connection

from stele.runner.retries import DatabaseDown
from stele.source.database import connect

_POLL_S = 0.15
"""How often to check whether the source's locks block another session.

Far below PostgreSQL's deadlock_timeout, so that the application is never a deadlock's victim.
"""

# A cancel would not do: a backend that waits for us to read its rows ignores it.
_YIELD = """
SELECT pid, pg_terminate_backend(%(own)s) FROM (
    SELECT pid FROM pg_locks WHERE NOT granted AND %(own)s = ANY (pg_blocking_pids(pid)) LIMIT 1
) waiting
"""


class Yielded(DatabaseDown):
    """The source ended its database session because another session was waiting for its lock."""


@contextmanager
def yielding(dsn: str) -> Iterator[Connection]:
    """Open a connection that is terminated as soon as it blocks another PostgreSQL session.

    The `with` block then fails with Yielded when it uses the connection.
    """
    is_over = Event()
    with closing(connect(dsn)) as connection, closing(connect(dsn)) as other, ThreadPoolExecutor(1) as pool:
        guard = pool.submit(_guard, other, connection, is_over)
        try:
            yield connection
        except psycopg2.Error:
            is_over.set()
            if (pid := guard.result()) is not None:
                raise Yielded(f"gave way to the session with pid {pid}") from None
            raise
        finally:
            is_over.set()


def _guard(other: Connection, connection: Connection, is_over: Event) -> int | None:
    """Terminate `connection` when it blocks another session, and return that session's pid.

    Runs in a thread, so that the event loop cannot delay it.
    """
    own = {"own": connection.get_backend_pid()}
    try:
        while not is_over.wait(_POLL_S):
            with other.cursor() as cursor:
                cursor.execute(_YIELD, own)
                for pid, _ in cursor.fetchall():
                    return int(pid)
    except psycopg2.Error:
        # Without a guard, the connection must not go on.
        with socket.socket(fileno=os.dup(connection.fileno())) as duplicate:
            duplicate.shutdown(socket.SHUT_RDWR)
        raise
    return None
