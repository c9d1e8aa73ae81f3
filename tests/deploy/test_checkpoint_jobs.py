"""The commands of the unit and the CronJob save checkpoints, with the credentials that the guides create."""

import asyncio
import re
from pathlib import Path

import pytest

from stele.cli.cluster.diagnostics import gather_diagnostics
from stele.cli.main import run
from tests.cli.test_cluster_check import flags, installed
from tests.deploy.test_chart import CHECKPOINTS, checkpoints_pod, helm, programs, render
from tests.house.hosts import sections
from tests.house.tree import ROOT

__all__ = ["helm", "installed", "programs"]

pytestmark = pytest.mark.system


def reported_s(admin):
    with admin.open() as client:
        found = asyncio.run(gather_diagnostics(admin, client.cluster()))
    samples = [sample for node in found.nodes.values() for sample in node.metrics]
    return max(each.value for each in samples if each.labels == {"kind": "checkpoints"})


@pytest.fixture
def follow(installed, tmp_path, monkeypatch):
    """Runs a guide's `stele` commands and then its job, whose root folder is `tmp_path`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "desk"))

    def run_guide_and_job(guide, ledger, command, variables):
        for words in (f"ledger create {ledger}", *re.findall(r"^\$ stele (.+)", guide, re.MULTILINE)):
            own_principal = words.replace(" checkpoints ", f" {ledger}-checkpoints ")
            assert run([*own_principal.split(), *flags(installed)]) == 0, words
        files = {
            "STELE_TOKEN_FILE": tmp_path / "checkpoints.token",
            "STELE_POLICY": tmp_path / "checkpoints.policy",
            "STELE_CA_FILE": installed.ca_file,
            "STELE_STATE_DIR": tmp_path / "state",
        }
        assert files.keys() <= set(variables)
        for name, value in (files | {"STELE_ENDPOINTS": installed.endpoints}).items():
            monkeypatch.setenv(name, str(value))
        place = Path(f"{tmp_path}{command[-1]}")
        place.parent.mkdir(parents=True)
        for table in ("first", "second"):
            assert run(["table", "create", ledger, table, *flags(installed)]) == 0
            before_s = reported_s(installed)
            assert run([*command[1:-1], str(place)]) == 0
            assert reported_s(installed) > before_s
        assert run(["verify", ledger, f"--checkpoints={place}", *flags(installed)]) == 0

    return run_guide_and_job


def test_the_unit_saves_and_reports(follow):
    guide = sections("operate/install")["Keep checkpoints elsewhere"]
    unit = (ROOT / "deploy/systemd/stele-checkpoints.service").read_text()
    (command,) = re.findall("^ExecStart=(.+)", unit, re.MULTILINE)
    (place,) = re.findall(r"PLACE=(/\S+)", guide)
    follow(guide, "accounts", command.replace("${PLACE}", place).split(), re.findall(r"(STELE_\w+)=", unit))


@pytest.mark.extended
def test_the_cronjob_saves_and_reports(follow, helm):
    guide = sections("operate/kubernetes")["Saved checkpoints"]
    (job,) = checkpoints_pod(render(helm, *CHECKPOINTS))["spec"]["containers"]
    follow(guide, "books", job["command"] + job["args"], [each["name"] for each in job["env"]])
