"""An application that never retries serves concurrent users."""

import json

import pytest

from tests.drivers.applications.listed import APPLICATIONS, printed, secured_ledger

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def test_under_one_percent_of_the_requests_of_eight_users_of_redmine_fail(tmp_path):
    command = *APPLICATIONS["redmine"].install(tmp_path), "users"
    with secured_ledger(tmp_path / "nodes") as (dsn, _):
        outcomes = json.loads(printed(command, tmp_path / "redmine", dsn)[-1])
    print(outcomes)
    assert outcomes["done"] > 0.99 * sum(outcomes.values()), outcomes
