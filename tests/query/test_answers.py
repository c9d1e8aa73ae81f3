"""Answers as JSON."""

from __future__ import annotations

import pytest

from stele.query.plan.statement import plan
from stele.query.values.answers import json_of


@pytest.mark.parametrize(
    ("expression", "result"),
    [
        ("9007199254740993 + 1", b"9007199254740994"),
        ("9223372036854775807 + 1", b"9223372036854775808"),
        ("(9223372036854775807 * 10 + 7) % 10", b"7"),
        ("COLL_SUM([9223372036854775807, 1, -9223372036854775807])", b"1"),
        ("9223372036854775807 * 10", b"92233720368547758070"),
        ("ROUND(20.6)", b"21"),
        ("{'a': CAST(7 AS DECIMAL), 'b': 7.5}", b'{"a":7,"b":7.5}'),
    ],
)
def test_numbers_are_exact_and_written_as_in_documents(expression: str, result: bytes) -> None:
    (row,) = plan(f"SELECT VALUE {expression}", []).rows({}, ())
    assert json_of(row) == result
