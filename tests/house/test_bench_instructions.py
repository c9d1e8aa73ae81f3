"""The benchmark of instructions attributes and compares valgrind's counts."""

import shutil

import pytest

from bench import instructions
from bench.connection import BenchmarkError
from bench.instructions import APPLY, CLIENT, HANDLING, LEADER
from tests.house.tree import ROOT


def dumped(folder, *totals):
    for number, total in enumerate(totals, 1):
        (folder / f"counts.{number}").write_text(f"events: Ir\nsummary: 1\n0 7\n\ntotals: {total}\n")


def test_spans_add_up_by_part_and_operation(tmp_path):
    dumped(tmp_path, 999_999, 8_000, 4_000, 2_000, 6_000)
    marks = [f"put\t{part}\t2" for part in ("", CLIENT, HANDLING, APPLY, HANDLING)]
    own = instructions.summed(marks, tmp_path)
    assert own == {"put": {CLIENT: 4_000, HANDLING: 5_000, APPLY: 1_000, LEADER: 6_000}}
    other = {"put": {CLIENT: 4_000, HANDLING: 10_000, APPLY: 0, LEADER: 10_000}}
    assert [*instructions.table(own, other)][
        1
    ] == "| put | 5,000 (0.50) | 1,000 | 6,000 (0.60) | 4,000 (1.00) |"


def test_a_stray_mark_is_an_error(tmp_path):
    dumped(tmp_path, 1, 2)
    with pytest.raises(BenchmarkError):
        instructions.summed([f"put\t{APPLY}\t1"], tmp_path)


def test_without_valgrind_the_error_names_it(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(BenchmarkError, match="valgrind"):
        instructions.run("", None, tmp_path, print)


@pytest.mark.timeout(300)
@pytest.mark.extended
@pytest.mark.skipif(shutil.which("valgrind") is None, reason="valgrind is not installed")
def test_a_write_is_applied_and_a_read_is_not(tmp_path):
    counts = instructions.counted([ROOT, ROOT / "sdk"], ["put", "select"], tmp_path / "counts")
    assert all(10_000 < counts["put"][part] < 10_000_000 for part in (HANDLING, APPLY, CLIENT))
    assert (counts["select"][APPLY], counts["select"][HANDLING] > 10_000) == (0, True)
