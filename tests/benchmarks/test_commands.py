"""Each subject runs, and the commands of release 0.7.0's manual lead to a subject."""

import pytest

from bench.__main__ import SUBJECTS, app
from bench.common import postgres
from bench.former_names import translated
from tests.benchmarks.running import bench, cells
from tests.required import lacking


@pytest.mark.parametrize(
    ("former", "subject", "options"),
    [
        ("", "peers", {}),
        ("--quick", "peers", {"quick": True}),
        ("sustained --documents 10000000 --seconds 10 --rounds 4", "peers", {"documents": 10**7}),
        ("archive --seconds 3", "recovery", {"only": "archiver", "seconds": 3}),
        ("balance --documents 200000", "proofs", {"documents": 200_000}),
        ("bank --seconds 3", "transfers", {"seconds": 3}),
        ("bank --provable", "transfers", {"provable": True}),
        ("changes-by --blocks 227000 --against HEAD", "scans", {"events": 227_000, "only": "changes"}),
        ("large-ledger --events 5000000 --only verify,audit,changes,fsck", "scans", {"events": 5_000_000}),
        ("large-ledger --data d --only queries,erase --against HEAD", "scans", {"against": "HEAD"}),
        ("large-ledger --payments 3000000 --data d", "size", {"payments": 3_000_000}),
        ("large-ledger --data d --payments=3000000", "size", {"payments": 3_000_000}),
        ("size --documents 30000000 --seconds 40 --data d", "size", {"documents": 30_000_000}),
        (
            "maintenance --rate-per-s 200 --only away,snapshot --commit HEAD",
            "maintenance",
            {"commit": "HEAD"},
        ),
        ("cost", "writes", {"only": "cost"}),
        ("disk", "writes", {"only": "disk"}),
        ("standby", "writes", {"only": "standby"}),
        ("security --seconds 1", "writes", {"only": "security"}),
        ("source --rows 100000", "integrations", {"only": "source", "rows": 100_000}),
        ("gateway --rows 100000", "integrations", {"only": "gateway", "rows": 100_000}),
        ("logs --records=100000", "integrations", {"only": "logs", "rows": 100_000}),
        ("sink --documents 200000 --seconds 1", "integrations", {"only": "sink", "rows": 200_000}),
        ("move", "integrations", {"only": "move"}),
        ("soak --documents 5000 --minutes 3 --rate-per-s 50 --output d/soak.md", "soak", {"minutes": 3}),
    ],
)
@pytest.mark.system
def test_a_command_of_the_former_manual_leads_to_its_subject(former, subject, options):
    command, bound, _ = app.parse_args(translated(former.split()), exit_on_error=False)
    assert command.__name__ == subject
    assert options.items() <= bound.arguments.items()


@pytest.mark.system
@pytest.mark.parametrize("flag", ["--help", "-h"])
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
        ("queries --rows=1000 --seconds=0.1 --rounds=1", 13),
        ("proofs --documents=2000 --samples=3", 21),
        ("recovery --documents=2000 --puts=1000 --seconds=0.3 --rounds=1 --against=HEAD", 8),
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
