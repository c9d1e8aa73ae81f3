"""Generated queries over declared tables have PostgreSQL's answers, and values of the inferred types."""

import pytest

from bench.common import postgres
from tests.query.postgres_judge import STATEMENTS_PER_DATABASE, judge
from tests.query.report_queries import QUERIES
from tests.required import lacking


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(200), marks=[pytest.mark.system, pytest.mark.timeout(300)], id="quick"),
        pytest.param(range(200, 1_500), marks=[pytest.mark.extended, pytest.mark.timeout(300)], id="more"),
        pytest.param(range(1_500, 41_500), marks=[pytest.mark.slow, pytest.mark.timeout(1800)], id="long"),
    ],
)
async def test_postgres_gives_the_same_answers(seeds):
    if postgres.programs() is None:
        lacking("needs PostgreSQL")
    verdict = await judge(seeds)
    assert verdict.left_out < 0.03 * len(seeds)
    assert verdict.with_rows > 0.6 * len(seeds)
    if verdict.disagreements:
        pytest.fail(verdict.shortest(), pytrace=False)


@pytest.mark.system
async def test_postgres_gives_the_same_reports():
    if postgres.programs() is None:
        lacking("needs PostgreSQL")
    verdict = await judge(range(0, 8 * STATEMENTS_PER_DATABASE, STATEMENTS_PER_DATABASE), QUERIES)
    assert not verdict.left_out
    if verdict.disagreements:
        pytest.fail(verdict.shortest(), pytrace=False)
