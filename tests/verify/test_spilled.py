"""The tests of other folders that replay journals also pass with every page spilled."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from stele.journal.spilled_store import BUDGET_VARIABLE

TESTS = Path(__file__).parents[1]
REPLAYS = re.compile(
    r'Chain|Export|verify[_-](export|journal)|tamper|check.backup|"(verify|audit|report|import)"'
)
SLOW_FOLDERS = ["cli", "client", "journal", "node", "period", "releases", "storage"]


@pytest.mark.extended
@pytest.mark.parametrize(
    "folder",
    [
        "rules",
        *(pytest.param(each, marks=[pytest.mark.slow, pytest.mark.timeout(3600)]) for each in SLOW_FOLDERS),
    ],
)
def test_a_folder_passes_when_spilled(folder):
    files = [path for path in sorted((TESTS / folder).rglob("test_*.py")) if REPLAYS.search(path.read_text())]
    assert files
    command = [sys.executable, "-m", "pytest", "-q", "--timeout=0", "-m", "not extended and not slow", *files]
    subprocess.run(command, env={**os.environ, BUDGET_VARIABLE: "0"}, cwd=TESTS.parent, check=True)
