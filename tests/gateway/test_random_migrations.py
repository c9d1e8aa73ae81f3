"""PostgreSQL judges random transactions of definitions, writes, savepoints and cascades."""

import random

import pytest

from tests.gateway.migration_judge import NOT_SUPPORTED, Judge
from tests.gateway.test_savepoints import connected
from tests.postgres_server import postgres, postgres_server  # noqa: F401

pytestmark = pytest.mark.system


@pytest.mark.extended
@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.slow) for each in range(1, 60))])
def test_random_migrations_are_those_of_postgres(database, stele_blocking_ledger, postgres, seed):  # noqa: F811
    with (
        connected(database.port, database.name) as ours,
        connected(postgres.port, postgres.database) as theirs,
    ):
        judge = Judge(ours, theirs, stele_blocking_ledger, random.Random(seed))
        for _ in range(20):
            judge.transaction()
        judge.check_past()
    assert judge.outcomes["done"] > 10 * judge.outcomes[NOT_SUPPORTED], "\n".join(judge.log)
