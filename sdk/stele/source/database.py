"""Connections to PostgreSQL, their errors, and blocking calls on them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, TypeVar

import psycopg2
from psycopg2.extensions import connection as Connection
from psycopg2.extensions import make_dsn, parse_dsn
from psycopg2.extras import LogicalReplicationConnection

from stele.client import Forbidden, Unauthenticated
from stele.common.errors import InputError, UsageError
from stele.runner.retries import DatabaseDown
from stele.source.texts import configure

T = TypeVar("T")

_DEFAULTS = {
    "connect_timeout": "10",
    "fallback_application_name": "stele source",
    "keepalives_idle": "10",
    "keepalives_interval": "5",
    "keepalives_count": "4",
    "target_session_attrs": "primary",
}
_VARIABLES = {"connect_timeout": "PGCONNECT_TIMEOUT", "target_session_attrs": "PGTARGETSESSIONATTRS"}
# The server must notice a vanished source, which would otherwise keep its lock and its slot. A commit must
# not hold its locks while it waits for a standby.
_SESSION = (
    "SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 5; SET tcp_keepalives_count = 4; "
    "SET default_transaction_read_only = off; SET lock_timeout = 0; SET jit = off; "
    "SET synchronous_commit = local"
)
_LOGIN_FAILURES = ("authentication failed", "no password supplied", "pg_hba.conf", "not permitted to log in")
_TEMPORARY_CODES = ("08", "40", "53", "55", "57", "58", "42P01", "42703")
"""SQLSTATE prefixes to retry. A table or column can vanish between reading the catalogue and using it."""


def checked_dsn(dsn: str) -> str:
    """Validate a DSN and add the defaults. Raises UsageError, which never quotes the DSN."""
    try:
        given = parse_dsn(dsn)
    except (psycopg2.Error, ValueError):
        given = None
    # An unescaped @ or / moves part of a password into a member that libpq's errors quote.
    if (
        given is None
        or any("@" in host[1:] for host in given.get("host", "").split(",") if not host.startswith("/"))
        or ("://" in dsn and "@" in given.get("dbname", "") and "user" not in given)
        or not all(port.isdecimal() for port in given.get("port", "").split(",") if port)
    ):
        raise UsageError(
            "the DSN is not like postgresql://user@host:5432/database or 'host=… dbname=…'; "
            "give the password in PGPASSWORD or ~/.pgpass"
        )
    defaults = {
        name: value for name, value in _DEFAULTS.items() if _VARIABLES.get(name, "") not in os.environ
    }
    return str(make_dsn(**defaults | given))


def connect(dsn: str, *, replication: bool = False) -> Connection:
    """Open a configured autocommit connection. `database_errors` translates its errors."""
    with database_errors():
        factory = LogicalReplicationConnection if replication else None
        connection = psycopg2.connect(checked_dsn(dsn), connection_factory=factory)
        try:
            if not replication:
                connection.autocommit = True
            configure(connection)
            query(connection, _SESSION)
        except BaseException:
            connection.close()
            raise
    return connection


def same_server(dsn: str, connection: Connection) -> str:
    """The DSN with only the host of this connection, if it lists several."""
    if "," not in parse_dsn(dsn).get("host", ""):
        return dsn
    return str(make_dsn(dsn, host=connection.info.host, port=connection.info.port))


@contextmanager
def database_errors() -> Iterator[None]:
    """Map driver errors to DatabaseDown if temporary, else Unauthenticated, Forbidden or InputError."""
    try:
        yield
    except psycopg2.Error as error:
        text = "PostgreSQL: " + " ".join((error.diag.message_primary or str(error)).split())
        code = error.pgcode
        if code is None and any(each in text for each in _LOGIN_FAILURES):
            raise Unauthenticated(f"{text}; check the user, and PGPASSWORD or ~/.pgpass") from None
        if code == "42501":
            raise Forbidden(text) from None
        is_temporary = "does not exist" not in text if code is None else code.startswith(_TEMPORARY_CODES)
        raise (DatabaseDown if is_temporary else InputError)(text) from None


def query(connection: Connection, text: str, *parameters: object) -> list[Any]:
    """Run a statement and return its rows."""
    with connection.cursor() as cursor:
        cursor.execute(text, parameters or None)
        return cursor.fetchall() if cursor.description else []


async def blocking(connection: Connection, call: Callable[..., T], *arguments: Any) -> T:
    """Run `call(connection, …)` in a thread. Cancelling also cancels its statement."""

    def cancel() -> None:
        with suppress(psycopg2.Error):  # The statement then fails by itself.
            connection.cancel()

    return await in_thread(partial(call, connection, *arguments), cancel)


async def in_thread(call: Callable[[], T], interrupt: Callable[[], None]) -> T:
    """Run `call` in a thread. Cancelling interrupts it, and waits for its end.

    Closing a connection that a thread still uses can crash the process.
    """
    running = asyncio.ensure_future(asyncio.to_thread(call))
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        while not running.done():
            with suppress(asyncio.CancelledError):  # The first cancellation is raised below.
                if not (await asyncio.wait([running], timeout=0.1))[0]:
                    interrupt()
        running.exception()
        raise
