"""The benchmark of queries notices wrong answers."""

import pytest

from bench.common.code import code_of
from bench.common.connection import BenchmarkError
from bench.queries import command, side, workload


@pytest.mark.extended
async def test_a_missing_pgbench_is_noted_and_a_wrong_answer_ends_the_run(tmp_path, monkeypatch):
    monkeypatch.setattr(workload, "pgbench", lambda: None)
    monkeypatch.setattr(side, "event", lambda number: workload.event(number + 1))
    code = code_of(None, tmp_path)
    lines = []
    with pytest.raises(BenchmarkError, match="WrongAnswer"):
        await command.run([code], tmp_path, command.Plan(["pgbench", "page"], 1000, 0.1, 1), lines.append)
    assert "pgbench is not installed" in lines[0]
