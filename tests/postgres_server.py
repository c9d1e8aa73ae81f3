"""A real PostgreSQL on a loopback port, with logical replication.

    from tests.postgres_server import postgres, postgres_server  # fixtures: a new database; a shared server

    with running("max_slot_wal_keep_size='1GB'") as server:      # a server to restart or promote
        server.sql("CREATE TABLE t (id int PRIMARY KEY)")

STELE_TEST_POSTGRES_BIN names the folder of the server's programs. The superuser `postgres` needs no
password; every other role does, unless the server is told to `trust` it.
"""

import atexit
import itertools
import socket
import subprocess
import tempfile
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

import pytest

from bench.common.postgres import COMMAND_TIMEOUT_S, Folder, programs
from tests.required import lacking

HOST = "127.0.0.1"
_SETTINGS = (
    f"listen_addresses='{HOST}'",
    "unix_socket_directories=''",
    "wal_level=logical",
    "fsync=off",
    "shared_buffers=32MB",
    "max_replication_slots=32",
    "max_wal_senders=32",
)
_ACCESS = f"""\
host all,replication postgres {HOST}/32 trust
host all,replication all {HOST}/32 scram-sha-256
"""
_numbers = itertools.count(1)


@dataclass(frozen=True)
class Server:
    """A server, and the database to which `dsn`, `connect` and `sql` refer."""

    folder: Folder
    port: int
    stack: ExitStack
    database: str = "postgres"

    @property
    def dsn(self):
        return self.dsn_of("postgres")

    def dsn_of(self, user):
        return f"postgresql://{user}@{HOST}:{self.port}/{self.database}"

    @property
    def version(self):
        """The major version."""
        return int((self.folder.path / "PG_VERSION").read_text())

    def program(self, name):
        """The path of a program such as psql or pgbench."""
        return str(self.folder.programs / name)

    def log(self):
        return self.folder.log.read_text()

    def connect(self, *, autocommit=True):
        import psycopg2

        connection = psycopg2.connect(self.dsn)
        connection.autocommit = autocommit
        return connection

    def sql(self, text, parameters=None):
        """Run statements as one transaction of the superuser, and return the rows of the last."""
        with closing(self.connect()) as connection, connection.cursor() as cursor:
            cursor.execute(text, parameters)
            return cursor.fetchall() if cursor.description else []

    def trust(self, role):
        """Let a role connect without a password, which saves the time of its hashing."""
        access = self.folder.path / "pg_hba.conf"
        access.write_text(f"host all,replication {role} {HOST}/32 trust\n{access.read_text()}")
        self.sql("SELECT pg_reload_conf()")

    @contextmanager
    def new_database(self):
        """This server with an empty database, which is dropped with its slots afterwards."""
        name = f"test{next(_numbers)}"
        self.sql(f"CREATE DATABASE {name}")
        try:
            yield replace(self, database=name)
        finally:
            self.sql(
                "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE datname = %s", [name]
            )
            self.sql(f"DROP DATABASE {name} WITH (FORCE)")

    def start(self, *settings):
        self.folder.start(*settings)

    def stop(self, mode="fast"):
        """The mode "immediate" is a crash."""
        self.folder.stop(mode)

    def restart(self, *settings, mode="fast"):
        self.stop(mode)
        self.start(*settings)

    def standby(self, *settings, slot=None):
        """Start a streaming standby, with a new physical `slot`. It ends with this server's `running`."""
        folder = replace(self.folder, name=f"standby{next(_numbers)}")
        with_slot = ("--create-slot", "--slot", slot) if slot else ()
        folder.copy_from(self.dsn, "--no-sync", *with_slot)
        return _started(folder, self.stack, settings, self.database)

    def promote(self):
        self.folder.run("pg_ctl", "--wait", "promote")


def _started(folder, stack, settings, database="postgres"):
    with socket.create_server((HOST, 0)) as probe:
        port = probe.getsockname()[1]
    stack.callback(folder.stop, "immediate")
    try:
        folder.start(*settings, f"port={port}")
    except subprocess.CalledProcessError:
        pytest.fail(f"PostgreSQL did not start within {COMMAND_TIMEOUT_S} s:\n{folder.log.read_text()}")
    return Server(folder, port, stack, database)


@cache
def _initialized():
    """A data folder on which no server has run. It ends with this process."""
    root = tempfile.TemporaryDirectory(prefix="postgres-")
    atexit.register(root.cleanup)
    return Folder.created(Path(root.name)).path


def _copied(root):
    """Five times cheaper than initdb, but all copies have the same system identifier."""
    return Folder.copied(root, _initialized())


@contextmanager
def running(*settings, make_folder=Folder.created):
    """A new server with settings such as "wal_level=replica". Skips the test without PostgreSQL."""
    if programs() is None:
        lacking("needs PostgreSQL")
    with ExitStack() as stack:
        folder = make_folder(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="postgres-"))))
        (folder.path / "pg_hba.conf").write_text(_ACCESS)
        yield _started(folder, stack, (*_SETTINGS, *settings))


@pytest.fixture(scope="module")
def postgres_server():
    with running(make_folder=_copied) as server:
        yield server


@pytest.fixture
def postgres(postgres_server):
    with postgres_server.new_database() as database:
        yield database
