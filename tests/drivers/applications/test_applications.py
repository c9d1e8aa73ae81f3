"""Published applications migrate and work with no option of Stele, and print what they do with PostgreSQL.

Each folder has a program that drives one application, which is installed by its name. The program takes its
database from PGHOST and its like, writes files only into its working directory, and prints no generated id.
"""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest
from psycopg.sql import SQL, Identifier

from tests.drivers.programs import environment_of, node_package, run
from tests.gateway.conftest import database, gateway  # noqa: F401
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = [pytest.mark.extended, pytest.mark.timeout(900)]

HERE = Path(__file__).parent
RUN_TIMEOUT_S = 600
APPLICATIONS = {
    "django_contrib": lambda folder: (sys.executable, HERE / "django_contrib" / "main.py"),
    "vendure": lambda folder: ("node", node_package(HERE / "vendure", folder) / "main.cjs"),
}
"""For each application, a function that installs it into a folder and returns its command."""

CATALOGUE = (
    """SELECT table_name, column_name, data_type, character_maximum_length, is_nullable
    FROM information_schema.columns WHERE table_schema = 'public'""",
    # A check's text has fewer parentheses than in PostgreSQL.
    """SELECT conname, CASE WHEN contype <> 'c' THEN pg_get_constraintdef(oid) END
    FROM pg_constraint WHERE connamespace = 'public'::regnamespace""",
    "SELECT tablename, indexname FROM pg_indexes WHERE schemaname = 'public'",
)


def stored(dsn):
    """The tables' definitions and their numbers of rows."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        found = {row for each in CATALOGUE for row in connection.execute(each)}
        for (table,) in connection.execute("SELECT tablename FROM pg_tables WHERE schemaname = 'public'"):
            found.add((table, *connection.execute(SQL("SELECT count(*) FROM {}").format(Identifier(table)))))
        return found


@pytest.mark.parametrize("name", APPLICATIONS)
def test_an_application_migrates_and_works_as_with_postgres(name, database, postgres, tmp_path):  # noqa: F811
    command = APPLICATIONS[name](tmp_path)

    def printed(side, dsn):
        (folder := tmp_path / side).mkdir()
        return run(*command, cwd=folder, env=environment_of(dsn), timeout_s=RUN_TIMEOUT_S).stdout.splitlines()

    with ThreadPoolExecutor() as pool:
        wanted, found = pool.map(printed, ("theirs", "ours"), (postgres.dsn, database.dsn))
    assert wanted
    assert found == wanted
    assert stored(database.dsn) == stored(postgres.dsn)
