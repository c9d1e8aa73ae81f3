"""The benchmark of scans checks its answers, keeps only complete stores, and compares fairly."""

import pytest

from bench.common.code import THIS
from bench.common.connection import BenchmarkError
from bench.common.nodes import CommandFailed
from bench.scans import command, events, loading
from bench.scans.figures import Figures
from bench.scans.queries import QUERIES
from bench.scans.timing import attempt
from stele.client import LinesRefused
from tests.benchmarks.running import bench, cells

GROUPED_SUM, FILTER, HISTORY = (QUERIES[each].case for each in ("sum", "filter", "history"))


def test_the_table_has_ratios():
    figures = Figures([].append, "old")
    for case, value in {GROUPED_SUM: 2, FILTER: 5, HISTORY: 5}.items():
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
    assert figures.failures == []


def test_a_wrong_answer_of_any_system_and_a_refusal_of_this_code_are_failures():
    figures = Figures([].append, "old")
    with attempt(figures, "old", FILTER):
        QUERIES["filter"].check([["0"]], events.answers_of(1_000))
    with attempt(figures, THIS, FILTER):
        raise CommandFailed("create an index")
    assert figures.failures == [f"old: {FILTER}", f"{THIS}: {FILTER}"]


def test_an_unknown_step_is_refused():
    assert command.chosen("queries,index") == {*QUERIES, "index"}
    with pytest.raises(BenchmarkError, match="no part 'summ'"):
        command.chosen("load,summ")


@pytest.mark.extended
def test_only_a_complete_store_is_kept_and_it_gives_the_right_answers(tmp_path, monkeypatch):
    def measured(only):
        lines = []
        command.run(command.Plan(1_000, command.chosen(only), None, 1), tmp_path, lines.append)
        return "\n".join(lines)

    def with_a_bad_time(count):
        yield next(events.events(count))._replace(happened="never")

    monkeypatch.setattr("bench.limits.REST_S", 0.25)
    with monkeypatch.context() as patch:
        patch.setattr(loading, "events", with_a_bad_time)
        with pytest.raises(LinesRefused):
            measured("load")
    first = measured("load,queries")
    assert f"{THIS}: loading" in first
    times_s = {each[0]: each[1] for each in cells(first.splitlines()) if each[1]}
    assert all(f"{THIS}: {query.case}" in first and query.case in times_s for query in QUERIES.values())
    assert "loading" not in measured("load")


@pytest.mark.slow
def test_a_small_run_of_all_steps_succeeds(tmp_path):
    rows = cells([bench("scans", "--events=2000", "--only=all", "--against=HEAD", "--data", tmp_path)])
    assert all(all(row[1:3]) for row in rows)
    assert "first audit, s" in [row[0] for row in rows]
