"""The commands of the systemd units parse. Unlike test_units.py, this needs no systemd."""

import re

import pytest

from tests.deploy.commands import parsed
from tests.house.tree import ROOT


@pytest.mark.parametrize(
    ("unit", "variable", "words", "first_parameter"),
    [
        ("stele-receiver@", "RECEIVER", "audit --series", "ledger"),
        ("stele-rotate@", "ROTATE", "audit --by day --export-to /var/lib/stele-exports/audit", "series"),
        ("stele-sink@", "SINK", "delta audit s3://bucket/audit --series", "ledger"),
    ],
)
def test_a_unit_passes_on_its_arguments(unit, variable, words, first_parameter):
    text = (ROOT / "deploy" / "systemd" / f"{unit}.service").read_text()
    (command,) = re.findall("^ExecStart=(.+)", text, re.MULTILINE)
    settings = " ".join(re.findall("^Environment=(.+)", text, re.MULTILINE)).split()
    variables = dict(setting.split("=") for setting in settings)
    assert parsed(command.replace(f"${variable}", words).split(), variables)[first_parameter] == "audit"


def test_the_archiver_has_the_settings_of_the_nightly_backup():
    archiver, nightly = (
        (ROOT / "deploy" / "systemd" / f"stele-{name}.service").read_text() for name in ("archive", "backup")
    )
    settings = re.compile(r"^(?!Description|Type|ExecStart)\w+=.*", re.MULTILINE)
    assert set(settings.findall(nightly)) <= set(settings.findall(archiver))


def test_the_command_of_the_archiver_parses():
    text = (ROOT / "deploy" / "systemd" / "stele-archive.service").read_text()
    (command,) = re.findall("^ExecStart=(.+)", text, re.MULTILINE)
    assert (
        "s3://bucket/stele" in parsed(command.replace("${PLACE}", "s3://bucket/stele").split(), {}).values()
    )


def test_no_unit_restarts_in_a_tight_loop():
    """Before version 254, systemd ignores RestartSteps."""
    texts = [each.read_text() for each in (ROOT / "deploy" / "systemd").glob("*.service")]
    restarting = [each for each in texts if re.search("^Restart=", each, re.MULTILINE)]
    pauses_s = [int(re.search(r"^RestartSec=(\d+)$", each, re.MULTILINE)[1]) for each in restarting]
    assert min(pauses_s) >= 5
