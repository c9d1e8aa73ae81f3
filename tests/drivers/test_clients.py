"""Real clients each run the same transfers, and print the same lines as they do with PostgreSQL.

A client moves 0.10 seven times, because some drivers prepare a statement after five runs. It then prints the
SQLSTATEs of an overdraft and of a repeated transfer, the accounts, and the last transfer.
"""

import os
import shutil
import sys
from pathlib import Path

import psycopg
import pytest

from tests.drivers.programs import CLIENTS, environment_of, java_source, needs, node_script, psql_script, run
from tests.gateway.conftest import database, gateway  # noqa: F401
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

GO_PACKAGES = Path("/usr/share/gocode")
DEBIAN_PYTHON = "/usr/bin/python3"
TABLES = (
    """CREATE TABLE accounts (
        id int PRIMARY KEY, owner text NOT NULL, balance numeric(20, 2) NOT NULL CHECK (balance >= 0))""",
    """CREATE TABLE transfers (id bigint PRIMARY KEY, source int REFERENCES accounts,
        target int REFERENCES accounts, amount numeric(20, 2), booked timestamptz, due date)""",
    "INSERT INTO accounts VALUES (1, 'Ada', 123456789012345678.91), (2, 'Zoë', 0.10)",
)
PRINTED = """\
23514
23505
1|Ada|123456789012345678.21
2|Zoë|0.80
0.10|2026-03-29 01:30:00.123456+00|2026-04-01
"""


def psql(_folder):
    return psql_script("transfer.psql")


def psycopg3(_folder):
    return sys.executable, CLIENTS / "with_psycopg.py"


def asyncpg(_folder):
    return sys.executable, CLIENTS / "with_asyncpg.py"


def node_postgres(folder):
    return node_script("transfer.mjs", folder)


def jdbc(_folder):
    return java_source("Transfer.java", "Europe/Berlin")


def odbc(_folder):
    libraries = Path("/usr/lib")
    found = [*libraries.glob("*/odbc/psqlodbcw.so")] and [*libraries.glob("python3/dist-packages/pyodbc*")]
    needs(found, "odbc-postgresql and python3-pyodbc")
    return DEBIAN_PYTHON, "-I", CLIENTS / "with_odbc.py"


def pgx(folder, name="transfer"):
    found = shutil.which("go") and (GO_PACKAGES / "src/github.com/jackc/pgx/v4").exists()
    needs(found, "golang-go and golang-github-jackc-pgx-v4-dev")
    settings = {"GOPATH": str(GO_PACKAGES), "GO111MODULE": "off", "GOFLAGS": "", "CGO_ENABLED": "0"}
    run("go", "build", "-o", folder / name, CLIENTS / f"{name}.go", env=os.environ | settings)
    return (folder / name,)


@pytest.mark.parametrize(
    "client",
    [
        psql,
        psycopg3,
        pytest.param(asyncpg, marks=pytest.mark.extended),
        pytest.param(jdbc, marks=pytest.mark.extended),
        *(pytest.param(each, marks=pytest.mark.extended) for each in (node_postgres, odbc, pgx)),
    ],
)
@pytest.mark.parametrize("server", ["database", pytest.param("postgres", marks=pytest.mark.slow)])
def test_a_client_transfers_and_reads_exact_values(client, server, request, tmp_path):
    command, dsn = client(tmp_path), request.getfixturevalue(server).dsn
    with psycopg.connect(dsn, autocommit=True) as connection:
        for statement in TABLES:
            connection.execute(statement)
    done = run(*command, env=environment_of(dsn))
    assert done.stdout == PRINTED, done.stderr
