"""An application that never retries serves concurrent users."""

import json

import pytest

from tests.drivers.applications.listed import APPLICATIONS, printed, secured_ledger
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def test_under_one_percent_of_the_requests_of_eight_users_of_redmine_fail(postgres, tmp_path):  # noqa: F811
    command = *APPLICATIONS["redmine"].install(tmp_path), "users"
    with secured_ledger(tmp_path / "nodes") as (dsn, _):
        outcomes = json.loads(printed(command, tmp_path / "redmine", dsn)[-1])
    print("Stele:", outcomes, "PostgreSQL:", printed(command, tmp_path / "theirs", postgres.dsn)[-1])
    # Redmine itself shows this page if two users save one issue at once, also with PostgreSQL.
    conflicts = outcomes.get("note: edit conflict", 0)
    assert outcomes["done"] + conflicts > 0.99 * sum(outcomes.values()), outcomes
