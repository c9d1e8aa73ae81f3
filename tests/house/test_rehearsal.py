"""The runbook's drill as written, beside a cluster that goes on working."""

import re

import pytest

from tests.house.hosts import Hosts, sections
from tests.house.tree import ROOT
from tests.waiting import eventually


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_a_drill_uses_the_rehearsal_and_leaves_production_alone(hosts: Hosts) -> None:
    hosts.found()
    bucket = str(hosts.desk / "bucket")
    parts = sections("operate/backup") | sections("runbooks/rehearsal")
    parts = {name: text.replace("s3://bucket/stele", bucket) for name, text in parts.items()}
    hosts.follow(parts["Archive every write"].partition("The unit runs")[0])
    eventually(
        lambda: "stored the base" in hosts.run("ssh n0 'cat $HOST/stele-archive.log'"), "a base is stored"
    )
    # These hosts have no timers. deploy/test_units.py runs the unit itself.
    hosts.follow(re.sub(r".*systemctl.*\n", "", parts["Set it up"]))
    unit = (ROOT / "deploy/systemd/stele-rehearsal.service").read_text().replace("\\\n", "")
    (command,) = re.findall("^ExecStart=/usr/local/bin/(.+)", unit, re.MULTILINE)
    command = command.replace("/var/cache/stele-rehearsal", "/var/lib/stele-rehearsal")
    hosts.run(f"ssh w1 'mkdir /var/lib/stele-rehearsal; . /etc/stele/rehearsal.env; {command}'")
    hosts.run("env | grep ^STELE_ > production.env")

    before, restore, after = re.split(r"\$ (ssh n5 runuser.*\n.*)\n", parts["A full drill"])
    hosts.follow(f"{before}```")
    said = hosts.run(restore.replace("\n> ", "\n"))
    assert "trusted the rehearsal" in said
    hosts.follow(f"```console\n{after}")
    hosts.run("stele document put accounts balances drill {}")
    hosts.run("stele document get accounts balances drill --policy drill/accounts.policy")

    production = "env -u STELE_STATE_DIR $(cat production.env) stele"
    hosts.run(f"{production} document put accounts balances later {{}}")
    hosts.run(f"{production} document get accounts balances later --policy accounts.policy")
