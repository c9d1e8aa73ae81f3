"""Clients from their own registries define tables and work, and print what they do with PostgreSQL."""

import os
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from tests.drivers.programs import CLIENTS, environment_of, node_package, run
from tests.gateway.conftest import database, gateway  # noqa: F401
from tests.postgres_server import postgres, postgres_server  # noqa: F401
from tests.required import lacking

HERE = Path(__file__).parent
BUILD_TIMEOUT_S = 600

pytestmark = pytest.mark.timeout(900)


def pg8000(folder):
    run(sys.executable, "-m", "pip", "install", "--quiet", "--target", folder, "pg8000==1.31.8")
    return sys.executable, shutil.copy(CLIENTS / "with_pg8000.py", folder)


def sqlx(folder):
    if not shutil.which("cargo"):
        lacking("needs cargo")
    source = HERE / "with_sqlx"
    cargo = "env", "-u", "SSL_CERT_FILE", "-u", "SSL_CERT_DIR", "cargo"  # In tests, these name no authority.
    run(*cargo, "build", "--locked", "--target-dir", folder, cwd=source, timeout_s=BUILD_TIMEOUT_S)
    return folder / "debug" / "with_sqlx", source / "migrations"


def prisma(version, folder):
    source = HERE / "with_prisma"
    package = node_package(source / f"v{version}", folder)
    for each in source.glob("*.mjs"):
        shutil.copy(each, package)
    schema = (source / "schema.prisma").read_text()
    if version == 6:
        schema = schema.replace('"postgresql"', '"postgresql"\n  url = env("DATABASE_URL")')
    (package / "schema.prisma").write_text(schema)
    # Prisma then neither looks for updates nor downloads its native engines.
    engines = dict.fromkeys(("PRISMA_SCHEMA_ENGINE_BINARY", "PRISMA_QUERY_ENGINE_LIBRARY"), "/bin/false")
    offline = os.environ | engines | {"CHECKPOINT_DISABLE": "1"}
    run("node_modules/.bin/prisma", "generate", cwd=package, env=offline)
    return "node", package / "main.mjs"


@pytest.mark.parametrize(
    "install",
    [
        pytest.param(pg8000, marks=pytest.mark.extended),
        pytest.param(sqlx, marks=pytest.mark.slow),
        pytest.param(partial(prisma, 6), marks=pytest.mark.extended, id="prisma6"),
        pytest.param(partial(prisma, 7), marks=pytest.mark.slow, id="prisma7"),
    ],
)
def test_a_client_migrates_and_works_as_with_postgres(install, database, postgres, tmp_path):  # noqa: F811
    command = install(tmp_path)
    with ThreadPoolExecutor() as pool:
        dsns = postgres.dsn, database.dsn
        wanted, found = pool.map(lambda dsn: run(*command, env=environment_of(dsn)).stdout.splitlines(), dsns)
    assert wanted
    assert found == wanted
