"""The pages on backups and recovery as written, on hosts that are lost one after the other."""

from __future__ import annotations

import json
import re
import shutil

import pytest

from tests.house.hosts import Hosts, sections
from tests.waiting import eventually

ALL_NODES = "Recover from the loss of all nodes"
TO_DO = "to do after the recovery"


def pages(hosts: Hosts) -> dict[str, str]:
    parts = sections("operate/backup") | sections("runbooks/recovery")
    bucket = str(hosts.desk / "bucket")
    return {name: text.replace("s3://bucket/stele", bucket) for name, text in parts.items()}


def on_further_hosts(text: str) -> str:
    """The text with n6 to n8 in place of n3 to n5, and with another folder."""
    text = re.sub(r"\bn([345])\b", lambda found: f"n{int(found[1]) + 3}", text)
    text = re.sub(r"10\.0\.1\.(1[456])", lambda found: f"10.0.1.{int(found[1]) + 3}", text)
    return text.replace("restored", "restored2")


def wait_for_bases(hosts: Hosts, host: str, count: int) -> None:
    log = f"ssh {host} 'cat $HOST/stele-archive.log'"
    eventually(lambda: hosts.run(log).count("stored the base") == count, "a base is stored")


def rehearse(hosts: Hosts, policies: str = "--policy accounts.policy") -> None:
    hosts.run(f"steled check-backup {hosts.desk / 'bucket'} {policies} --rehearsals rehearsals")


def write_and_archive(hosts: Hosts, key: str) -> None:
    """Write a document. An erasure completes only when it is archived, and so are all earlier writes."""
    hosts.run(f"stele document put accounts balances {key} {{}}")
    hosts.run(f"stele document put accounts balances erased-{key} {{}}")
    hosts.run(f"stele erasure create accounts balances erased-{key} --all --reason test")


def voters(hosts: Hosts) -> list[str]:
    status = json.loads(hosts.run("stele cluster status -o json 2>/dev/null"))
    return [each["id"] for each in status["members"] if each["voter"]]


def lose(hosts: Hosts, *node_ids: str) -> None:
    """Lose hosts, of which the first has the archiver."""
    for node_id in node_ids:
        hosts.crash(node_id)
    hosts.run(f"ssh {node_ids[0]} systemctl stop stele-archive")


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_everything_is_lost_twice(hosts: Hosts) -> None:
    hosts.found()
    parts = pages(hosts)
    hosts.follow(parts["Archive every write"].partition("The unit runs")[0])
    wait_for_bases(hosts, "n0", 1)
    rehearse(hosts)
    write_and_archive(hosts, "first")
    lose(hosts, "n0", "n1", "n2")

    hosts.follow(parts[ALL_NODES])
    assert voters(hosts) == ["n3", "n4", "n5"]
    eventually(
        lambda: "exit 0" in hosts.run("stele cluster check && echo exit 0 || true"), "the check passes"
    )
    left = hosts.run("stele cluster check")
    assert left.count(TO_DO) == 2
    assert "stele policy make" in left
    assert "stele retention resume" in left
    hosts.follow(parts["Afterwards"])
    assert TO_DO not in hosts.run("stele cluster check")
    write_and_archive(hosts, "second")
    lose(hosts, "n3", "n4", "n5")

    hosts.follow(on_further_hosts(parts[ALL_NODES]) + parts["Afterwards"])
    assert voters(hosts) == ["n6", "n7", "n8"]
    write_and_archive(hosts, "third")
    for key in ("ada", "first", "second", "third"):
        hosts.run(f"stele document get accounts balances {key} --policy accounts.policy")


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_backups_and_what_they_are_for(hosts: Hosts) -> None:
    hosts.found()
    parts = pages(hosts)
    set_up, _, checks = parts["Archive every write"].partition("The unit runs")
    hosts.follow(set_up)
    wait_for_bases(hosts, "n0", 1)
    hosts.follow(checks + parts["Test a restore"] + parts["Prune"] + parts["Every night"])
    if shutil.which("age"):
        encryption = sections("operate/encryption")
        hosts.follow(encryption["Make a key"] + encryption["Backups"] + encryption["Exports"])
    hosts.run("stele receipt get accounts balances ada -o ada.json")
    for node_id in ("n1", "n2"):
        hosts.crash(node_id)
    hosts.follow(parts["Recover from the loss of a majority"])
    assert voters(hosts) == ["n0", "n3", "n4"]
    hosts.run("stele document put accounts balances alan {}")
    for command in ("document get accounts balances alan --policy", "policy update"):
        assert "reports a recovery" in hosts.run(f"! stele {command} accounts.policy 2>&1")
    for node_id in ("n1", "n2"):
        hosts.boot(node_id)
    for node_id in ("n1", "n2"):
        eventually(lambda: "ended with status 70" in hosts.log(node_id), f"{node_id} stops")  # noqa: B023
    recorded = hosts.run("stele document get accounts balances ada -o json")
    wait_for_bases(hosts, "n0", 2)
    hosts.follow(parts["Afterwards"])
    write_and_archive(hosts, "later")
    rehearse(hosts, "--policy accounts.policy --policy old.policy")
    lose(hosts, "n0", "n3", "n4")
    hosts.follow(on_further_hosts(parts[ALL_NODES]))
    assert json.loads(hosts.run("stele document get accounts balances ada -o json"))["tx"] in recorded
    hosts.run("stele document get accounts balances alan")
    hosts.run("stele verify ada.json --key $(sed -n 's/^log //p' old.policy)")
