"""The benchmark drives the pinned release of etcd, and Stele beside it."""

import re
import subprocess
import sys

import pytest

from tests.house.tree import ROOT
from tests.outside.programs import program

pytestmark = pytest.mark.extended


@pytest.mark.timeout(600)
def test_both_peers_serve_every_case_and_come_back_after_a_kill(tmp_path):
    program("etcd")
    pinned = re.search(r"etcd/server/v3 v(\S+)", (ROOT / "tests/outside/go/etcd/go.mod").read_text())[1]
    options = ["--documents", "3000", "--seconds", "0.5", "--rounds", "1", "--data", tmp_path]
    command = [sys.executable, "-m", "bench", "sustained", *options]
    printed = subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout
    assert f"etcd {pinned}" in printed
    rows = [line.strip("| ").split(" | ") for line in printed.splitlines() if line.startswith("| ")]
    rates = [row for row in rows if row[0] in ("linearizable get", "put", "documents in bulk")]
    assert len(rates) == 5
    assert all(float(row[4]) > 0 for row in rates), printed
    figures = {row[0]: [float(each.replace(",", "")) for each in row[1:3]] for row in rows[-4:]}
    assert min(figures["disk, MB"]) > 0.1
    assert min(figures["memory, MB"]) > 10
    assert min(figures["restart after a kill, s"]) > 0
