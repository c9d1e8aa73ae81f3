"""An operator's year: the manual's commands, each after its event, while a client writes."""

from __future__ import annotations

import json
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import pytest

from tests.house.hosts import ADDRESSES, Hosts, sections
from tests.house.tree import ROOT
from tests.waiting import eventually

# Each part runs on a cluster of its own: a page and a heading for each step.
PARTS = {
    "Planned work": [
        ("operate/install", "Check the cluster"),
        ("operate/monitor", "Daily check"),
        ("operate/restart", "Restart every node"),
        ("operate/restart", "Transfer leadership"),
        ("operate/members", "Add a node"),
        ("operate/members", "Move a node"),
        ("operate/members", "Remove a node"),
        ("operate/tls", "Renew the certificates"),
        ("operate/keys", "Rotate the keys"),
    ],
    "Disks and hosts": [
        ("runbooks/hosts", "A disk is full"),
        ("runbooks/damage", "The data of a node is damaged"),
        ("runbooks/hosts", "A disk is lost"),
        ("runbooks/hosts", "A host is lost"),
    ],
    "Zones and clocks": [
        ("runbooks/hosts", "A zone is lost"),
        ("runbooks/hosts", "The zone is back"),
        ("runbooks/clocks", "A clock is wrong"),
        ("runbooks/clocks", "All clocks were wrong"),
    ],
    "Witnesses and audits": [
        ("verify/witnesses", "Have checkpoints witnessed"),
        ("verify/audits", "The yearly audit"),
    ],
}
# Run by Hosts.found, test_backup_and_recovery.py, test_region.py, test_rehearsal.py and deploy/.
OTHER_PAGES = {
    "operate/install",
    "operate/backup",
    "runbooks/recovery",
    "runbooks/region",
    "runbooks/rehearsal",
    "runbooks/kubernetes",
}
NOTICED_WITHIN_S = 60.0


def change_an_address(hosts: Hosts) -> None:
    hosts.run("ssh n3 'systemctl stop steled@n3; ip addr flush dev eth0; ip addr add 10.0.1.16/24 dev eth0'")


def fill_the_disk(hosts: Hosts) -> None:
    """What repairs left takes the room, and the disk ends where its data does."""
    old = "/var/lib/stele/damaged-20260105T101500Z"
    hosts.run(f"ssh n1 'mkdir {old}; head -c 64M /dev/zero > {old}/000012.sst'")
    used = "$(df --output=used /var/lib | tail -n 1 | tr -d \\ )k"
    hosts.run(f"ssh n1 'until mount -o remount,size={used} /var/lib; do :; done'")
    eventually(
        lambda: "ended with status 74" in hosts.log("n1"), "the disk is full", within_s=NOTICED_WITHIN_S
    )


def damage_the_data(hosts: Hosts) -> None:
    hosts.run("ssh n1 mount -o remount,size=2g /var/lib")
    log = "$(ls -S /var/lib/stele/store/*.log | head -n 1)"
    # The end of a log may be torn: only damage before other entries is damage.
    hosts.run(f"ssh n1 'until [ $(stat -c %s {log}) -gt 20000 ]; do :; done'")
    hosts.crash("n1")
    half = f"$(($(stat -c %s {log}) / 2))"
    hosts.run(f"ssh n1 'printf damaged | dd of={log} bs=1 seek={half} conv=notrunc'")
    hosts.boot("n1")
    eventually(
        lambda: "ended with status 70" in hosts.log("n1"), "the damage is found", within_s=NOTICED_WITHIN_S
    )


def lose_host(hosts: Hosts, node_id: str) -> None:
    """Until the others know."""
    hosts.crash(node_id)
    ask = "curl -K cluster/curl.conf -sS 'https://10.0.1.11:7400/readyz?for=restart'"
    eventually(lambda: "no-margin" in hosts.run(ask), f"{node_id} is missed", within_s=NOTICED_WITHIN_S)


def lose_the_disk(hosts: Hosts) -> None:
    lose_host(hosts, "n1")
    hosts.run("ssh n1 'rm -r /var/lib/stele/*; ip link set eth0 up'")


def alarm(hosts: Hosts, words: str) -> None:
    """Wait until n1 raises it."""
    eventually(
        lambda: words in hosts.run("curl -K cluster/curl.conf -sS https://10.0.1.12:7400/readyz"),
        f"alarm: {words}",
        within_s=NOTICED_WITHIN_S,
    )


def set_one_clock_wrong(hosts: Hosts) -> None:
    hosts.clocks["n1"].set(3_600)
    alarm(hosts, "clock-off")


def set_all_clocks_wrong(hosts: Hosts) -> None:
    """Until a document is dated tomorrow."""
    for node_id in ("n0", "n1", "n2"):
        hosts.clocks[node_id].set(86_400)
    late = (datetime.now(UTC) + timedelta(hours=12)).isoformat()
    put = "stele document put accounts balances late '{}' -o json"
    eventually(
        lambda: json.loads(hosts.run(put)).get("at", "") > late,
        "the wrong time is believed",
        within_s=NOTICED_WITHIN_S,
    )
    alarm(hosts, "expiry-paused")
    # The leader raises the alarm before it has recorded the pause, which dates $system tomorrow too.
    pause = "stele document get '$system' expiry_pauses clock -o json 2>/dev/null || echo {}"
    eventually(
        lambda: json.loads(hosts.run(pause)).get("at", "") > late,
        "the pause is recorded",
        within_s=NOTICED_WITHIN_S,
    )


def run_a_witness(hosts: Hosts) -> None:
    """Elsewhere, by somebody else, who then tells its key."""
    hosts.run("scp accounts.policy w1:/etc/")
    witness = "stele witness --name witness.example/w1 --logs /etc/accounts.policy --data /var/lib/witness"
    output = hosts.start(f"ssh w1 {witness} --host {ADDRESSES['w1']}").stdout
    assert output is not None
    said = next(line for line in output if "witness.example/w1+" in line)
    key = next(word for word in said.split() if word.startswith("witness.example/w1+"))
    policy = f"witness w1 {key} http://{ADDRESSES['w1']}:7480\nquorum w1\n"
    (hosts.desk / "witnesses.policy").write_text(policy)


EVENTS: dict[str, Callable[[Hosts], None]] = {
    "Move a node": change_an_address,
    "A disk is full": fill_the_disk,
    "The data of a node is damaged": damage_the_data,
    "A disk is lost": lose_the_disk,
    "A host is lost": lambda hosts: lose_host(hosts, "n2"),
    "A zone is lost": lambda hosts: lose_host(hosts, "n2"),
    "The zone is back": lambda hosts: hosts.boot("n2"),
    "A clock is wrong": set_one_clock_wrong,
    "All clocks were wrong": set_all_clocks_wrong,
    "Have checkpoints witnessed": run_a_witness,
}


@pytest.mark.timeout(600)
@pytest.mark.extended
@pytest.mark.parametrize("part", PARTS)
def test_a_part_of_the_year(part: str, hosts: Hosts) -> None:
    if "clock" in part and not hosts.clocks:
        pytest.skip("the shim before the clocks needs gcc")
    hosts.found()
    hosts.follow(sections("operate/monitor")["Set up curl"])
    client = hosts.start("python -m tests.house.writing")
    hosts.run("stele ledger create scratch --no-deletion-protection")
    hosts.run("stele checkpoint save saved-checkpoints")
    for page, heading in PARTS[part]:
        if heading in EVENTS:
            EVENTS[heading](hosts)
        hosts.follow(sections(page)[heading])
        assert client.poll() is None, client.communicate()[0]
    hosts.run("stele cluster status --wait")
    hosts.run("stele checkpoint save saved-checkpoints")
    hosts.run("stele verify accounts --checkpoints saved-checkpoints")
    hosts.run("stele ledger delete scratch")
    acts = hosts.run("stele changes '$access' --table ledgers --unverified -o json 2>/dev/null")
    records = [each["after"] for each in json.loads(acts)]
    assert [each["act"] for each in records if each["ledger"] == "scratch"] == ["create", "delete"]
    look = "for node in ${STELE_ENDPOINTS//,/ }; do curl -K cluster/curl.conf -fsS $node/readyz; done"
    eventually(lambda: "alarms" not in hosts.run(look), "no node has an alarm", within_s=NOTICED_WITHIN_S)
    (hosts.desk / "stop").touch()
    said, _ = client.communicate(timeout=60)
    assert client.returncode == 0, said


def test_every_section_with_commands_for_hosts_is_followed() -> None:
    followed = {step for steps in PARTS.values() for step in steps}
    pages = {str(path.relative_to(ROOT / "docs").with_suffix("")) for path in (ROOT / "docs").rglob("*.md")}
    for page in pages - OTHER_PAGES:
        for heading, text in sections(page).items():
            if any(command in text for command in (" ssh ", " scp ")):
                assert (page, heading) in followed
    assert all("\n$ " in sections(page)[heading] for page, heading in followed)
    assert EVENTS.keys() <= {heading for _, heading in followed}
