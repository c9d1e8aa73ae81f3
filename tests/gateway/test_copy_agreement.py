"""COPY gives PostgreSQL's bytes, rows, SQLSTATEs and lines.

STELE_TEST_COPY_STATEMENTS sets the number of statements of the slow test.
"""

import os

import pytest

from tests import postgres_server
from tests.gateway.copy_judge import judge

_LONG = int(os.environ.get("STELE_TEST_COPY_STATEMENTS", "4000"))


@pytest.mark.parametrize(
    ("statements", "first_seed"),
    [
        pytest.param(100, 0, marks=pytest.mark.system, id="quick"),
        pytest.param(_LONG, 100, marks=[pytest.mark.slow, pytest.mark.timeout(3600)], id="long"),
    ],
)
def test_generated_copies_agree_with_postgres(database, statements, first_seed):
    with postgres_server.running("timezone=UTC") as server:
        verdict = judge(database.dsn, server.dsn, statements, first_seed)
    print(dict(verdict.counts))
    if verdict.differences:
        pytest.fail("\n".join(sorted(verdict.differences, key=len)[:20]), pytrace=False)
    assert verdict.counts["same rows"] > 0.3 * statements
    assert verdict.counts["same error"] > 0.1 * statements
    assert verdict.counts["refused"] < 0.05 * statements
