"""Data tools print the same through the gateway, under access control, as with PostgreSQL."""

import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

from stele.client import BlockingClient
from tests.drivers.programs import (
    CLIENTS,
    environment_of,
    java_source,
    node_script,
    psql_script,
    ruby_script,
    run,
)
from tests.gateway.conftest import running_gateway
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system

PARCELS = 'label,weight,sent\n"two\nlines, ""quoted""",,\n"",1e2,2026-10-25 02:30\n' + "".join(
    f"Zoë\\{n},{n / 7},2026-03-29 {n % 24}:30\n" for n in range(1_500)
)
ACTIVE_RECORD = "/usr/share/rubygems-integration/all/gems/activerecord-*"
TOOLS = {
    "psql": lambda folder: psql_script("copy.psql"),
    "pandas": lambda folder: (sys.executable, CLIENTS / "with_pandas.py"),
    "alembic": lambda folder: (sys.executable, CLIENTS / "with_alembic.py"),
    "knex": lambda folder: node_script("with_knex.mjs", folder),
    "rails": lambda folder: ruby_script(
        CLIENTS / "with_rails.rb", ACTIVE_RECORD, "ruby-activerecord and ruby-pg"
    ),
    "jdbc": lambda folder: java_source("NewYork.java", "America/New_York"),
}


@pytest.fixture(scope="module")
def guarded(start_for_module):
    cluster = start_for_module(access_control=True)
    with (
        BlockingClient(cluster.endpoints, token=cluster.token) as admin,
        running_gateway(cluster.endpoints[0]) as gateway,
    ):
        yield admin, gateway
        assert "Traceback" not in gateway.log()


@pytest.mark.parametrize(
    "tool", [each if each == "psql" else pytest.param(each, marks=pytest.mark.extended) for each in TOOLS]
)
def test_a_tool_prints_what_it_prints_with_postgres(tool, guarded, postgres, tmp_path):  # noqa: F811
    admin, gateway = guarded
    admin.create_ledger(tool)
    admin.add_grant(tool, "admin", ledger=tool)
    token = admin.create_token(tool, datetime.now(UTC) + timedelta(hours=1))
    command = TOOLS[tool](tmp_path)

    def printed(name, dsn):
        (folder := tmp_path / name).mkdir()
        (folder / "parcels.csv").write_text(PARCELS)
        return run(*command, cwd=folder, env=environment_of(dsn) | {"PGPASSWORD": token}).stdout.splitlines()

    with ThreadPoolExecutor() as pool:
        wanted, found = pool.map(printed, ("theirs", "ours"), (postgres.dsn, gateway.database(tool).dsn))
    assert wanted
    assert found == wanted
