"""Advice on indexes, from what statements have read."""

from __future__ import annotations

from stele.query.plan.advice import advise
from stele.query.plan.observed import Observed
from stele.query.plan.statement import plan
from stele.query.syntax.schema import Index


def test_indexes_are_missing_unused_or_redundant() -> None:
    observed = [
        Observed("cars", "make=?", None, ("make",), 3, 30_000),
        Observed("cars", "make=? AND year>?", None, ("make", "year"), 2, 20_000),
        Observed("cars", "", None, ("owner.first name",), 1, 90_000),
        Observed("cars", "vin=?", "by_vin", (), 5, 5),
        # These are quick without an index, or have got one meanwhile.
        Observed("makers", "name=?", None, ("name",), 500, 5_000),
        Observed("cars", "vin LIKE ?", None, ("vin",), 1, 10_000),
    ]
    indexes = {
        "cars": [
            Index("by_vin", ("vin", "year")),
            Index("vin", ("vin",)),
            Index("one_plate", ("plate",), unique=True),
            Index("by-colour", ("colour",)),
        ]
    }
    found = [(each.kind, each.statement, each.reason) for each in advise(observed, indexes, "yesterday")]
    assert found == [
        (
            "missing",
            'CREATE INDEX ON cars (owner."first name")',
            "1 statement read 90,000 documents for their order",
        ),
        (
            "missing",
            "CREATE INDEX ON cars (make, year)",
            "5 statements read 50,000 documents for make=? AND year>?, make=?",
        ),
        ("redundant", "DROP INDEX vin ON cars", "by_vin (vin, year) begins with the same fields"),
        ("unused", 'DROP INDEX "by-colour" ON cars', "no statement has used it since yesterday"),
    ]


def test_an_index_for_one_side_of_an_or_is_not_unused() -> None:
    indexes = {"t": [Index("by_a", ("a",))]}
    (reading,) = plan("SELECT * FROM t WHERE a = 1 OR d = 2", ["t"], indexes=indexes).readings
    observed = Observed("t", reading.conditions, None, reading.wanted, 1, 5_000)
    assert [each.statement for each in advise([observed], indexes, "yesterday")] == ["CREATE INDEX ON t (d)"]
