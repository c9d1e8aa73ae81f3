"""The laboratory can see: each planted bug is found within five minutes, and nothing without one."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from chaos.folder import HISTORY
from chaos.lab import namespaces
from tests.chaos.planted_bugs import BUGS, SINGLE_KEY_BUGS, run
from tests.outside.porcupine import violations

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(namespaces.available() is not None, reason="no network namespaces here"),
]


@pytest.fixture(scope="module", params=BUGS)
def planted(request, tmp_path_factory):
    """A bug, the violations that its run reported, and the run's history."""
    bug, folder = request.param, tmp_path_factory.mktemp("planted") / "run"
    return bug, run(bug, folder, BUGS[bug][0], 30), folder / HISTORY


def test_a_planted_bug_is_found(planted) -> None:
    bug, found, _ = planted
    assert any(line.startswith(promise) for line in found for promise in BUGS[bug][1]), found


def test_porcupine_agrees(planted) -> None:
    bug, _, history = planted
    keys = violations(history)
    if bug in SINGLE_KEY_BUGS:
        assert any(SINGLE_KEY_BUGS[bug] in key for key in keys), keys


@pytest.fixture(scope="module")
def genuine(tmp_path_factory):
    folder = tmp_path_factory.mktemp("genuine") / "run"
    return run("none", folder, "isolate;power loss of all;kill", 30), folder / HISTORY


def test_without_a_bug_nothing_is_found(genuine) -> None:
    assert genuine[0] == []


def test_without_a_bug_porcupine_finds_nothing(genuine) -> None:
    assert violations(genuine[1]) == set()


@pytest.mark.skipif(shutil.which("gcc") is None, reason="the shim needs gcc")
def test_every_fault_of_disks_and_operators_takes_effect(tmp_path: Path) -> None:
    disks = "disk full;disk write fails;disk sync fails;disk slow;disk wiped;bit flip;power loss"
    operators = "membership change;leadership transfer;rolling restart;certificate rotation"
    left = f"{disks};{operators}".split(";")
    while left:  # A slow machine gets through fewer kinds in one run.
        folder = tmp_path / f"run-{len(left)}"
        assert run("none", folder, ";".join(left), 8 * len(left)) == []
        happened = (folder / "faults.jsonl").read_text()
        wanted, left = left, [kind for kind in left if f'"{kind}"' not in happened]
        assert left != wanted
