"""`TABLE q` reads the stored table, and is refused if WITH has a query of that name."""

from contextlib import nullcontext

import pytest

from stele.query.errors import QueryError
from stele.query.plan.statement import plan
from stele.query.values.model import Bag

TABLES = {"q": Bag([{"x": 1}])}


@pytest.mark.parametrize(
    ("statement", "x", "is_refused"),
    [
        ("WITH q AS (SELECT 2 AS x) TABLE q", 1, True),
        ("WITH Q AS (SELECT 2 AS x) SELECT * FROM (TABLE q) AS s", 1, True),
        ("WITH q AS (SELECT 2 AS x) SELECT * FROM q", 2, False),
        ("WITH r AS (SELECT 2 AS x) TABLE q", 1, False),
        ("WITH q AS (TABLE q) SELECT * FROM q", 1, False),
    ],
)
def test_only_an_ignored_query_is_refused(statement, x, is_refused):
    assert list(plan(statement, TABLES, permissive=True).run(TABLES)) == [{"x": x}]
    with pytest.raises(QueryError, match="TABLE reads") if is_refused else nullcontext():
        plan(statement, TABLES).run(TABLES)
