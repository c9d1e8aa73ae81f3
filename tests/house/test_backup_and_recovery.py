"""The pages on backups and recovery as written, on hosts that are lost one after the other."""

from __future__ import annotations

import json
import shutil

import pytest

from tests.house.hosts import Hosts, sections
from tests.waiting import eventually


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_backups_and_what_they_are_for(hosts: Hosts) -> None:
    hosts.found()
    parts = sections("operate/backup") | sections("runbooks/recovery")
    hosts.follow(parts["Back up"] + parts["Test a restore"] + parts["Prune"])
    if shutil.which("age"):
        encryption = sections("operate/encryption")
        hosts.follow(encryption["Make a key"] + encryption["Backups"] + encryption["Exports"])
    hosts.run("stele receipt get accounts balances ada -o ada.json")
    for node_id in ("n1", "n2"):
        hosts.crash(node_id)
    hosts.follow(parts["Recover from the loss of a majority"])
    hosts.run("stele document put accounts balances alan {}")
    for command in ("document get accounts balances alan --policy", "policy update"):
        assert "reports a recovery" in hosts.run(f"! stele {command} accounts.policy 2>&1")
    for node_id in ("n1", "n2"):
        hosts.boot(node_id)
    for node_id in ("n1", "n2"):
        eventually(lambda: "ended with status 70" in hosts.log(node_id), f"{node_id} stops")  # noqa: B023
    recorded = hosts.run("stele document get accounts balances ada -o json")
    hosts.crash("n0")
    hosts.follow(parts["Recover from the loss of all nodes"])
    assert json.loads(hosts.run("stele document get accounts balances ada -o json"))["tx"] in recorded
    hosts.run("stele verify ada.json --key $(sed -n 's/^log //p' accounts.policy)")
