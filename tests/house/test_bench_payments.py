"""The benchmark of payments continues an interrupted fill, checks its answers, and judges its aims."""

import pytest

from bench.connection import BenchmarkError
from bench.large_ledger.figures import THIS
from bench.payments import costs, fill, run
from bench.payments.costs import Case, Cost, Costs
from tests.house.test_bench_large_ledger import cells


def test_each_aim_has_its_own_measure_and_base():
    found = {
        Case(THIS, 1, costs.FSCK): [Cost(1, 1, 100, 0)],
        Case(THIS, 10, costs.FSCK): [Cost(10, 10, 110, 0)],
        Case(THIS, 10, costs.FULL_BACKUP): [Cost(2, 9, 9, 0)],
        Case(THIS, 10, costs.NEW_MEMBER): [Cost(5, 9, 9, 0)],
        Case("old", 1, costs.COUNT): [Cost(1, 20, 1, 0)],
        Case(THIS, 1, costs.COUNT): [Cost(1, 1, 1, 0)],
    }
    aims = cells(Costs([].append, found).aims(1, 10, "old"))[1:]
    assert [(each[2], each[4]) for each in aims] == [("1.10", "yes"), ("2.50", "NO"), ("0.05", "yes")]


def test_steps_keep_their_order_and_an_unknown_one_is_refused():
    assert run.chosen("fsck,load,poll") == ["poll", "fsck"]
    with pytest.raises(BenchmarkError, match="no step 'sum'"):
        run.chosen("sum")


@pytest.mark.slow
def test_an_interrupted_fill_continues_and_all_steps_get_the_right_answers(tmp_path, monkeypatch):
    pay, sent, lines = fill.pay, [], []

    async def interrupted_once(node, numbers):
        await pay(node, numbers)
        sent.append(numbers.start)
        if len(sent) == 2:
            raise BenchmarkError("interrupted")

    monkeypatch.setattr(fill, "pay", interrupted_once)
    monkeypatch.setattr("bench.limits.REST_S", 0.25)
    monkeypatch.setattr("bench.limits.PAYMENTS_MIN", 2_000)
    monkeypatch.setattr("bench.limits.PAYMENTS_MANIFEST_FILES", 1)
    with pytest.raises(BenchmarkError, match="interrupted"):
        run.run(12_000, "load", None, tmp_path, lines.append, [].append)
    run.run(12_000, "all", None, tmp_path, lines.append, [].append)
    assert sent[:3] == [0, 120, 120]
    assert [each[1] for each in cells(lines) if each[2] == costs.FSCK] == ["1,200", "12,000"]
