"""Each subject runs."""

import pytest

from bench.__main__ import SUBJECTS, app
from bench.common import postgres
from tests.benchmarks.running import bench, cells
from tests.required import lacking


@pytest.mark.system
@pytest.mark.parametrize("flag", ["--help", pytest.param("-h", marks=pytest.mark.extended)])
def test_the_help_describes_each_subject(flag):
    printed = " ".join(bench(flag).split())
    for subject in SUBJECTS:
        assert " ".join([subject, *app[subject].help.split()[:3]]) in printed


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "rows"),
    [
        ("writes --seconds=0.3 --rounds=1 --documents=1000", 26),
        ("transfers --seconds=0.3 --rounds=1", 7),
        ("transfers --seconds=0.3 --rounds=1 --only=write, --provable --against=HEAD", 3),
        ("queries --rows=1000 --orders 1000 2000 --seconds=0.1 --rounds=1", 46),
        ("migrations --rows=1000 --rounds=1", 7),
        ("proofs --documents=2000 --samples=3", 21),
        ("recovery --documents=2000 --puts=2000 --interval=1000 --seconds=0.3 --rounds=1", 17),
        ("integrations --rows=2000 --seconds=0.3", 10),
        ("--quick --only=stele --documents=3000", 11),
    ],
)
def test_a_small_run_prints_all_rows(command, rows, tmp_path):
    if postgres.programs() is None:
        lacking("needs PostgreSQL")
    printed = bench(*command.split(), "--data", tmp_path)
    assert len(cells([printed])) == rows, printed
    assert all(row[-1] for row in cells([printed])), printed
