"""Django's own tests, from its source package, with its stock backend. PostgreSQL says which ones count.

`pytest -s -m slow tests/drivers/django_suite` prints the counts of each module and the refusals by kind.
"""

import json
import re
import shutil
import sys
from collections import Counter
from importlib.metadata import version
from pathlib import Path

import pytest

from stele.client import BlockingClient
from tests.drivers.programs import environment_of, run
from tests.gateway.conftest import gateway  # noqa: F401
from tests.postgres_server import postgres_server  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.timeout(7200)]

MODULES = (
    *("basic", "lookup", "aggregation", "update", "delete", "get_or_create", "transactions", "many_to_many"),
    *("db_functions", "schema", "model_fields", "expressions", "queries", "constraints", "indexes"),
    *("introspection", "bulk_create", "select_for_update", "ordering", "annotations"),
)
PASSING_SHARE_MIN = 0.95
LEDGERS = ("default", "other")
RUN_TIMEOUT_S = 1800
REFUSALS = ("0A000", "42883", "54000")
"""The SQLSTATEs that say that Stele lacks a feature or has a limit. Other failures are wrong answers."""

EXPLAINED = {
    "test_creation_in_transaction": "needs read committed, to see both no row and the new row",
    "test_deep_distinct": "expects an order without ORDER BY",
    "test_skip_locked_skips_locked_rows": "catches the refusal of SKIP LOCKED in a thread",
}
"""Tests whose assertions fail without a wrong answer. They count against the share."""


@pytest.fixture
def suite(tmp_path):
    """The folder of the tests of the installed Django."""
    wanted = f"django=={version('django')}"
    download = sys.executable, "-m", "pip", "download", "--no-deps", "--no-binary=django", wanted
    run(*download, cwd=tmp_path, timeout_s=RUN_TIMEOUT_S)
    (archive,) = tmp_path.glob("*.tar.gz")
    shutil.unpack_archive(archive, tmp_path)
    (found,) = tmp_path.glob("*/tests")
    return found


def outcomes(suite, labels, dsns):
    """Run tests on two empty databases. Returns each test's first failure, or None if it has passed."""
    (file := suite / "outcomes.jsonl").write_text("")
    environment = environment_of(dsns[0]) | {
        "DATABASES": " ".join(each.rpartition("/")[2] for each in dsns),
        "OUTCOMES": str(file),
        "PYTHONPATH": str(Path(__file__).parent),
    }
    options = "--settings=suite_settings", "--keepdb", "--noinput", "--parallel=1"
    run(
        sys.executable,
        "runtests.py",
        *options,
        *labels,
        cwd=suite,
        env=environment,
        timeout_s=RUN_TIMEOUT_S,
    )
    return first_failures(file)


def first_failures(file):
    found = {}
    for each in map(json.loads, file.read_text().splitlines()):
        found.setdefault(each["test"], each if "message" in each else None)
    return found


def failures_among(wanted, found):
    """The failure of each test that only PostgreSQL passes. A failed setUpClass counts for its tests."""
    failures = {}
    for test in [name for name, failure in wanted.items() if failure is None]:
        skipped = {"sqlstate": None, "message": "did not run", "trace": ""}
        failures[test] = found.get(test, found.get(f"setUpClass ({test.rpartition('.')[0]})", skipped))
    return {test: each for test, each in failures.items() if each is not None}


def outcomes_in_stele(suite, module, gateway):  # noqa: F811
    """A failed test can leave a transaction open or a model changed.

    So the tests that fail after it, other than by a refusal, run again in a new process.
    """
    found, labels = {}, [module]
    with BlockingClient(gateway.endpoint) as client:
        while labels:
            for name in LEDGERS:
                client.create_ledger(name, deletion_protection=False)
            found |= (last := outcomes(suite, labels, [gateway.database(each).dsn for each in LEDGERS]))
            for name in LEDGERS:
                client.delete_ledger(name)
            later = [each for each in last.values() if each is not None][1:]
            labels = [each["test"] for each in later if each["sqlstate"] not in REFUSALS]
            labels = [each for each in labels if not each.startswith("setUpClass")]
    return found


def test_django_passes_its_tests(suite, gateway, postgres_server):  # noqa: F811
    total, failures = 0, {}
    for module in MODULES:
        with postgres_server.new_database() as first, postgres_server.new_database() as second:
            wanted = outcomes(suite, [module], [first.dsn, second.dsn])
        found = outcomes_in_stele(suite, module, gateway)
        count, failed = [*wanted.values()].count(None), failures_among(wanted, found)
        assert count, module
        print(f"{module}: {count - len(failed)} of {count}")
        total, failures = total + count, failures | failed

    refused = {test: each for test, each in failures.items() if each["sqlstate"] in REFUSALS}
    kinds = Counter(re.sub(r'"[^"]*"', "…", each["message"]) for each in refused.values())
    print(*[f"{count:5} {kind}" for kind, count in kinds.most_common()], sep="\n")
    wrong = [each for each in failures if each not in refused and each.rpartition(".")[2] not in EXPLAINED]
    assert not wrong, "\n".join(
        f"{test}: {failures[test]['message']}\n{failures[test]['trace']}" for test in wrong
    )
    assert 1 - len(failures) / total >= PASSING_SHARE_MIN
