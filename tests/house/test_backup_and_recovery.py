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
    parts = {
        name: text.replace("s3://bucket/stele", str(hosts.desk / "bucket")) for name, text in parts.items()
    }
    set_up, _, checks = parts["Archive every write"].partition("The unit runs")
    hosts.follow(set_up)
    eventually(
        lambda: "stored the base" in hosts.run("ssh n0 'cat $HOST/stele-archive.log'"), "a base is stored"
    )
    hosts.follow(checks + parts["Test a restore"] + parts["Prune"] + parts["Every night"])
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
    eventually(
        lambda: hosts.run("ssh n0 'cat $HOST/stele-archive.log'").count("stored the base") == 2, "a new base"
    )
    hosts.run("cp accounts.policy first.policy; stele policy make accounts -o accounts.policy")
    hosts.crash("n0")
    hosts.follow(parts["Recover from the loss of all nodes"])
    assert json.loads(hosts.run("stele document get accounts balances ada -o json"))["tx"] in recorded
    hosts.run("stele document get accounts balances alan")
    hosts.run("stele verify ada.json --key $(sed -n 's/^log //p' first.policy)")
