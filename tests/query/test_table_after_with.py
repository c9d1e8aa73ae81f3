"""`TABLE q` keeps its released meaning, and warns if WITH has a query of that name."""

import pytest

from stele.query.plan.statement import plan
from stele.query.values.model import Bag

TABLES = {"q": Bag([{"x": 1}])}


@pytest.mark.parametrize(
    ("statement", "x", "count"),
    [
        ("WITH q AS (SELECT 2 AS x) TABLE q", 1, 1),
        ("WITH Q AS (SELECT 2 AS x) SELECT * FROM (TABLE q) AS s", 1, 1),
        ("WITH q AS (SELECT 2 AS x) SELECT * FROM q", 2, 0),
        ("WITH r AS (SELECT 2 AS x) TABLE q", 1, 0),
        ("WITH q AS (TABLE q) SELECT * FROM q", 1, 0),
    ],
)
def test_only_an_ignored_query_gets_a_warning(statement, x, count):
    planned, warnings = plan(statement, TABLES), []
    planned.mistakes.report((), warnings.append)
    assert (list(planned.run(TABLES)), len(warnings)) == ([{"x": x}], count)
