"""A short run of the laboratory, in namespaces or else with proxies."""

import json
import subprocess
import sys

import pytest

from chaos.schedule import find
from chaos.trials.files import Files
from chaos.trials.keeping import Keeping

TRIALS = ("archive", "balances", "consumers", "files", "imports", "keeping", "moves")
"""None of them judges how fast a node responds."""


@pytest.mark.timeout(600)
@pytest.mark.slow
@pytest.mark.faults
def test_documents_files_and_contexts_survive_faults(tmp_path):
    out = tmp_path / "run"
    options = "--scenario=short", "--seed=0", "--operations=10000", "--disks=folders", f"--out={out}"
    trials = [f"--trial={each}" for each in TRIALS]
    subprocess.run([sys.executable, "-m", "chaos", "run", *options, *trials], check=True)
    verdict = json.loads((out / "verdict.json").read_text())
    assert verdict["faults"].keys() == {each.kind for each in find("short").faults}
    assert verdict["judged"][Files.name] > 0
    assert verdict["judged"][Keeping.name] > 0
    assert verdict["judged"]["restored blocks"] > 0
    assert verdict["judged"]["killed rehearsals"] > 0


@pytest.mark.timeout(600)
@pytest.mark.slow
@pytest.mark.faults
def test_erasures_complete_after_kills_in_backups_and_snapshots(tmp_path):
    out = tmp_path / "run"
    options = "--scenario=copies-interrupted", "--seed=0", "--operations=1000", "--disks=folders"
    subprocess.run(
        [sys.executable, "-m", "chaos", "run", *options, "--trial=keeping", f"--out={out}"], check=True
    )
    verdict = json.loads((out / "verdict.json").read_text())
    assert verdict["faults"].keys() == {each.kind for each in find("copies-interrupted").faults}
    assert verdict["judged"][Keeping.name] > 0


@pytest.mark.extended
@pytest.mark.timeout(300)
@pytest.mark.slow
@pytest.mark.faults
def test_a_standby_takes_over_from_a_lost_region(tmp_path):
    out = tmp_path / "run"
    options = "--seed=0", "--minutes=0.04", "--operations=6000", "--disks=folders", f"--out={out}"
    subprocess.run([sys.executable, "-m", "chaos", "run", "--scenario=region-lost", *options], check=True)
    outcome = json.loads((out / "region.json").read_text())
    assert min(outcome["kept_blocks"], outcome["lost_writes"], outcome["new_writes"]) > 0


@pytest.mark.slow
def test_a_node_that_lost_synced_data_refuses_and_is_repaired(tmp_path):
    out = tmp_path / "run"
    options = "--scenario=synced-data-lost", "--seed=0", "--operations=2000", "--trial=invoices"
    subprocess.run([sys.executable, "-m", "chaos", "run", *options, f"--out={out}"], check=True)
    faults = [json.loads(line) for line in (out / "faults.jsonl").read_text().splitlines()]
    assert [each["kind"] for each in faults] == [each.kind for each in find("synced-data-lost").faults]
    assert all("refused" in each["evidence"] for each in faults)
