"""What a node remembers of statements."""

from __future__ import annotations

import pytest

from node.query import statistics as query_statistics
from node.query.statistics import QueryStatistics
from stele.query.plan.observed import Observed


def test_the_way_that_was_used_the_longest_time_ago_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(query_statistics, "QUERY_WAYS_KEPT", 2)
    statistics = QueryStatistics()
    began_us = statistics.since_us
    for name in ("a", "b", "a", "c"):
        statistics.add(b"ledger", [Observed("cars", f"{name}=?", None, (name,), 1, 10)])
    statistics.add(b"other", [])
    found = [(each.conditions, each.statements, each.documents) for each in statistics.of(b"ledger")]
    assert found == [("a=?", 2, 20), ("c=?", 1, 10)]
    assert statistics.since_us > began_us


def test_long_names_are_not_kept_but_their_index_counts_as_used() -> None:
    statistics = QueryStatistics()
    for name in ("a" * 60_000, "b" * 60_000):
        statistics.add(b"ledger", [Observed("cars", f"make=? AND {name}=?", "make", ("make", name), 1, 10)])
    assert statistics.of(b"ledger") == [Observed("cars", "", "make", (), 2, 20)]
