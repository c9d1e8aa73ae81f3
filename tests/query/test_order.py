"""Comparisons, ORDER BY, MIN and MAX, grouping and ranges agree on one order."""

from decimal import Decimal
from itertools import product
from operator import eq, ge, gt, le, lt

import pytest

from stele.query.plan.statement import plan
from stele.query.values import ranges
from stele.query.values.model import Double
from stele.query.values.order import ION_COMPARISONS, JSON_COMPARISONS, order_key
from stele.query.values.timestamps import Timestamp

ASCENDING = [
    [False, True],
    [-1, 0.5, Decimal("9.50"), Double.of(25.1), 100],
    [Timestamp.parse("2024-01-01T09:00:00+05:00"), Timestamp.parse("2024-01-01T08:00:00Z")],
    ["", "100", "9", "a"],
]
OPERATORS = {"<": lt, "<=": le, "=": eq, ">=": ge, ">": gt}


@pytest.mark.parametrize("values", ASCENDING)
@pytest.mark.parametrize("operator", OPERATORS)
def test_comparisons_and_ranges_follow_the_order(values, operator):
    for (place, left), (other, right) in product(enumerate(values), repeat=2):
        expected = OPERATORS[operator](place, other)
        low, high = ranges.exactly(right) if operator == "=" else ranges.compared(operator, right)
        assert JSON_COMPARISONS[operator](left, right) is expected
        assert ION_COMPARISONS[operator](left, right) is expected
        assert (low <= order_key(left) < high) is expected


@pytest.mark.parametrize("values", ASCENDING)
def test_clauses_follow_the_order(values):
    def answer(text):
        return plan(text, (), permissive=True).run({}, [values[::-1] * 2])

    assert answer("SELECT VALUE k FROM ? AS v GROUP BY v AS k ORDER BY k") == values
    assert answer("SELECT VALUE [MIN(v), MAX(v)] FROM ? AS v") == [[values[0], values[-1]]]
