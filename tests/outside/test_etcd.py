"""The benchmark drives the pinned release of etcd, and Stele beside it."""

import re

import pytest

from tests.benchmarks.running import bench, cells
from tests.house.tree import ROOT
from tests.outside.programs import program

pytestmark = pytest.mark.extended


@pytest.mark.timeout(600)
def test_both_peers_serve_every_case_and_come_back_after_a_kill(tmp_path):
    program("etcd")
    pinned = re.search(r"etcd/server/v3 v(\S+)", (ROOT / "tests/outside/go/etcd/go.mod").read_text())[1]
    options = ["--documents", "3000", "--seconds", "0.5", "--rounds", "1", "--data", tmp_path]
    printed = bench("peers", "--only", "etcd", *options)
    assert f"etcd {pinned}" in printed
    figures = {
        name: [float(each.replace(",", "")) for each in rest[:2]]
        for name, *rest in cells([printed])
        if rest[0] != "Stele"
    }
    assert len(figures) == 9
    assert min(map(min, figures.values())) > 0, printed
    assert min(figures["disk, MB"]) > 0.1
    assert min(figures["memory, MB"]) > 10
