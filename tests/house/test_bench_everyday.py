"""The benchmark of everyday statements measures all rows, and notices wrong answers."""

import subprocess
import sys

import pytest

from bench import everyday, everyday_load
from bench.connection import BenchmarkError
from bench.large_ledger.run import code_of
from tests.house.tree import ROOT


def test_only_selects_rows_in_the_order_of_the_table():
    assert everyday.chosen("get,newest") == ["newest", "get"]
    assert everyday.chosen("") == list(everyday.ROWS)
    with pytest.raises(BenchmarkError, match="no row 'pages'"):
        everyday.chosen("get,pages")


@pytest.mark.extended
@pytest.mark.timeout(300)
def test_a_small_run_has_all_rows(tmp_path):
    options = ["--rows=1000", "--seconds=0.1", "--rounds=1", "--data", tmp_path]
    command = [sys.executable, "-m", "bench", "everyday", *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    rows = [line for line in done.stdout.splitlines() if line.startswith("| ")][1:]
    assert len(rows) == len(everyday.ROWS) - (everyday_load.pgbench() is None)


@pytest.mark.system
async def test_a_missing_pgbench_is_noted_and_a_wrong_answer_ends_the_run(tmp_path, monkeypatch):
    monkeypatch.setattr(everyday_load, "pgbench", lambda: None)
    monkeypatch.setattr(everyday, "event", lambda number: everyday_load.event(number + 1))
    code, _ = code_of(None, tmp_path, tmp_path)
    lines = []
    with pytest.raises(BenchmarkError, match="WrongAnswer"):
        await everyday.run([code], tmp_path, everyday.Plan(["pgbench", "page"], 1000, 0.1, 1), lines.append)
    assert "pgbench is not installed" in lines[0]
