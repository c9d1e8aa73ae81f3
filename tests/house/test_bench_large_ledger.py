"""The benchmark of a large ledger checks its answers, keeps only complete stores, and compares fairly."""

import subprocess
import sys

import pytest

from bench import tpch
from bench.__main__ import app
from bench.connection import BenchmarkError
from bench.large_ledger import events, run, stores
from bench.large_ledger.figures import FILTER, GROUPED_SUM, HISTORY, THIS, WORKER_MEMORY, Figures
from bench.large_ledger.nodes import CommandFailed
from bench.large_ledger.queries import QUERIES
from bench.large_ledger.timing import attempt
from tests.house.tree import ROOT


def cells(lines):
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines if line.startswith("| ")]


def test_the_table_has_ratios_and_the_aims_use_the_other_grouped_sum():
    figures = Figures([].append, "old")
    for case, value in {GROUPED_SUM: 2, FILTER: 5, HISTORY: 5, WORKER_MEMORY: 201}.items():
        figures.add(THIS, case, value)
    figures.add("old", GROUPED_SUM, 20)
    with attempt(figures, "old", FILTER):
        raise CommandFailed("create an index")
    with attempt(figures, "old", HISTORY):
        raise CommandFailed("the query took longer than 30 s")
    assert cells(figures.table())[1:4] == [
        [GROUPED_SUM, "2", "20", "0.1"],
        [FILTER, "5", "refused", ""],
        [HISTORY, "5", "timed out", ""],
    ]
    aims = [(each[2], each[4]) for each in cells(figures.aims())[1:]]
    assert aims == [("10", "yes"), ("4", "NO"), ("4", "yes"), ("201", "NO")]
    assert figures.failures == []


def test_a_wrong_answer_of_any_system_and_a_refusal_of_this_code_are_failures():
    figures = Figures([].append, "old")
    with attempt(figures, "old", FILTER):
        QUERIES["filter"].check([["0"]], events.answers(1_000))
    with attempt(figures, THIS, FILTER):
        raise CommandFailed("create an index")
    assert figures.failures == [f"old: {FILTER}", f"{THIS}: {FILTER}"]


@pytest.mark.parametrize(
    ("command", "step"),
    [
        ("memory --documents 2000", "load"),
        ("catchup --writes 2000 --seconds 1", "replace"),
        ("queries --documents 2000", "filter"),
        ("large-table --documents 2000", "verify"),
    ],
)
def test_a_replaced_command_runs_its_successor(command, step, monkeypatch, tmp_path):
    plans = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(run, "run", lambda plan, *_: plans.append(plan))
    app(command, result_action="return_value")
    assert [(each.events, step in each.steps) for each in plans] == [(2000, True)]


def test_an_unknown_step_is_refused():
    assert run.chosen("queries,index") == {*QUERIES, "index"}
    with pytest.raises(BenchmarkError, match="no step 'summ'"):
        run.chosen("load,summ")


def test_tpch_compares_only_queries_that_both_have_answered():
    lines = tpch.comparison({1: 1.0, 2: 1.0, 3: 3.0, 4: None}, {1: 4.0, 2: None, 3: 4.0, 4: 1.0}, "old")
    assert cells(lines)[-1] == ["these 2", "4.00", "8.00", "2.00"]


@pytest.mark.extended
def test_only_a_complete_store_is_kept_and_it_gives_the_right_answers(tmp_path, monkeypatch):
    def measured(only):
        lines = []
        run.run(run.Plan(1_000, run.chosen(only), None, 1), tmp_path, lines.append)
        return "\n".join(lines)

    def with_a_bad_time(count):
        yield next(events.events(count))._replace(happened="never")

    monkeypatch.setattr("bench.limits.REST_S", 0.25)
    with monkeypatch.context() as patch:
        patch.setattr(stores, "events", with_a_bad_time)
        with pytest.raises(BenchmarkError, match="1 events were refused"):
            measured("load")
    first = measured("load,queries")
    assert f"{THIS}: loading" in first
    times_s = {each[0]: each[1] for each in cells(first.splitlines()) if each[1]}
    assert all(f"{THIS}: {query.case}" in first and query.case in times_s for query in QUERIES.values())
    assert "loading" not in measured("load")


@pytest.mark.slow
def test_a_small_run_of_changes_succeeds(tmp_path):
    command = [
        sys.executable,
        "-m",
        "bench",
        "changes",
        "--revisions=3000",
        "--rows=2000",
        "--data",
        tmp_path,
    ]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "verifying 2,000 rows" in done.stdout


@pytest.mark.slow
def test_a_small_run_of_all_steps_succeeds(tmp_path):
    command = [sys.executable, "-m", "bench", "large-ledger", "--events=2000", "--only=all", "--against=HEAD"]
    done = subprocess.run(
        [*command, "--data", tmp_path], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.count("no put failed") == 2
