"""The soak hides no lost write, repeated write, long pause or failed step."""

from xml.etree import ElementTree

import pytest

from bench import limits
from bench.connection import BenchmarkError
from bench.documents import key
from bench.soak import judge, page, run, steps
from bench.soak.record import Plan, Record, Usage
from chaos.checkers.journal import Revision
from chaos.checkers.leaks import Sample
from chaos.history import Operation, Write
from tests.releases import RELEASES


def put(second, outcome="ok"):
    writes, at_ns = (Write("t", key(second), {"n": second}),), second * 10**9
    return Operation(
        client=0,
        kind="put",
        ledger="l",
        writes=writes,
        invoked_ns=at_ns - 1,
        completed_ns=at_ns,
        outcome=outcome,
        seq=second,
    )


def stored(second):
    return Revision(second, "t", key(second), 0, {"n": second})


def promises(anomalies):
    return [each.promise for each in anomalies]


def tiny(folder):
    return Plan(1_000, 0.5, 20, limits.SOAK_PREVIOUS_RELEASE, folder / "soak.md", None, wait_s=120)


@pytest.mark.parametrize(
    ("journal", "broken"),
    [
        ([stored(1), stored(2)], []),
        ([stored(1)], ["an acknowledged write is never lost"]),
        ([stored(1), stored(2), stored(2)._replace(seq=3, version=1)], ["a write happens once"]),
    ],
)
def test_each_put_must_be_in_the_journal_once(journal, broken):
    assert promises(judge.check_writes([put(1), put(2)], journal)) == broken


@pytest.mark.parametrize(("numbers", "failures"), [([0, 2], 0), ([0], 1), ([0, 2, 2], 1), ([0, 1, 2], 1)])
def test_filled_documents_stay_unless_they_are_erased(numbers, failures):
    assert len(judge.check_filled(map(stored, numbers), 3, {key(1)})) == failures


@pytest.mark.parametrize(("seconds", "pauses"), [([5], 0), ([2, 8], 1), ([6], 1), ([4], 1), ([], 1)])
def test_a_long_pause_is_found_anywhere_in_the_run(seconds, pauses):
    found = judge.check_service([*map(put, seconds)], Record(began_ns=0, elapsed_s=10, verified_reads=1))
    assert promises(found) == ["writes pause only briefly"] * pauses


def test_a_failed_put_does_not_end_a_pause():
    found = judge.check_service([put(5, "unknown")], Record(began_ns=0, elapsed_s=10))
    assert promises(found) == ["writes pause only briefly", "every put succeeds", "reads are verified"]


def test_growing_descriptors_do_not_level_off():
    usage = [Usage(each, Sample("n0", 1, 9, 10**8), 50 + each, 5, 10**6) for each in range(100)]
    growing = [each for each in page.growth(usage) if each.endswith("| no |")]
    assert ["descriptors" in each.lower() for each in growing] == [True, True]


def test_a_run_that_never_began_has_a_page_with_its_failure(tmp_path):
    record, plan = Record(), tiny(tmp_path)
    with record.attempt("the fill"):
        raise OSError("planted")
    page.write(plan, [], record, [])
    assert "planted" in plan.output.read_text()
    assert len([*map(ElementTree.parse, tmp_path.glob("*.svg"))]) == 4


def test_the_soak_begins_with_the_newest_release():
    assert RELEASES[-1] == limits.SOAK_PREVIOUS_RELEASE


@pytest.mark.slow
async def test_a_whole_run_continues_after_a_failed_step_and_reports_only_that(tmp_path, monkeypatch):
    async def broken(soak):
        raise OSError("planted")

    monkeypatch.setattr(run, "SCHEDULE", ((0, broken), *steps.SCHEDULE))
    monkeypatch.setattr(limits, "SOAK_PAUSE_S_MAX", float("inf"))
    plan = tiny(tmp_path)
    with pytest.raises(BenchmarkError):
        await run.run(plan, tmp_path, print)
    text = plan.output.read_text()
    (failure,) = (each for each in text.splitlines() if each.startswith("- `"))
    assert "planted" in failure
    assert text.count("| killed leader |") == 2
