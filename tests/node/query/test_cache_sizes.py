"""The caches of plans and patterns hold a bounded number of bytes, whatever the constants."""

import gc
import tracemalloc

import pytest

from node.query import worker
from node.query.execution import prepare
from node.query.messages import Postgres, StatementRequest
from stele.common.sized_cache import ENTRY_SIZE_BYTES, SizedCache, size_of
from stele.query.syntax.schema import Table
from stele.query.values import like

(STEP,) = prepare("CREATE TABLE t (s text)", [], "json", False, Postgres()).plan.schema_change.steps
TABLES = [Table.new("t", STEP.declaration)]


def kept_bytes(work, count):
    work(-1)  # For imports.
    tracemalloc.start()
    try:
        for number in range(count):
            work(number)
        gc.collect()
        return tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    "form",
    [
        "SELECT s FROM t WHERE s <> repeat('x', {})",
        "SELECT jsonb_build_object(repeat('x', {}), 1) FROM t",
        "UPDATE t SET s = repeat('x', {})",
    ],
)
def test_a_worker_keeps_few_folded_constants(form):
    plans = worker._Plans()

    def plan(number):
        plans.find(StatementRequest(form.format(4_000_000 + number), [], TABLES, postgres=Postgres()), None)

    assert kept_bytes(plan, 12) < worker.PLANS_SIZE_BYTES_MAX


def test_long_patterns_are_not_all_kept(monkeypatch):
    cache = next(
        each.cell_contents for each in like.matcher.__closure__ if type(each.cell_contents) is SizedCache
    )
    monkeypatch.setattr(cache, "_size_bytes_max", 50_000)
    assert kept_bytes(lambda number: like.matcher(f"{number}{'x' * 1_500}_"), 20) < 100_000


def test_the_oldest_entries_go_and_the_newest_stays():
    cache = SizedCache(3 * (ENTRY_SIZE_BYTES + 100))
    for key in "abcbd":
        cache.put(key, key.upper(), 100)
    assert [*map(cache.get, "abcd")] == [None, "B", "C", "D"]
    cache.put("e", large := "x" * 10_000)
    assert [*map(cache.get, "bcde")] == [None, None, None, large]
    assert cache.size_bytes == ENTRY_SIZE_BYTES + size_of("e", large)
    cache.discard("e")
    assert cache.size_bytes == 0
