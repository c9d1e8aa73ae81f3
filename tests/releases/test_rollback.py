"""A cluster moves from the last release halfway to this code, back, and all the way, under writes.

A tree is the folder with a release's code, or None for this checkout.

In each direction, a node installs a snapshot from the other version. After the whole upgrade, the way back is
the backup from before it. The test uses plain documents, without TLS or access control.
"""

import json
import random
import shutil
from pathlib import Path
from typing import NamedTuple

import pytest

from stele.client import BlockingClient
from storage.check import fsck
from storage.versions.command_versions import LATEST_VERSION
from tests import commands
from tests.cluster.members import LEDGER, NODE_MODULE, Members
from tests.releases import PREVIOUS, python, tree_of
from tests.releases.writing import stored_writes, writing
from tests.waiting import eventually

pytestmark = pytest.mark.extended

INSTALLING = "installing a snapshot"
OPEN = "import pathlib, sys; from storage.store import Store; Store.open(pathlib.Path(sys.argv[1]))"
PADDING = {"text": random.Random(1).randbytes(50_000).hex()}


class Backup(NamedTuple):
    place: Path
    writes: int
    """How many writes were acknowledged before it began."""


def stele(tree, *arguments):
    return python(tree, "-m", "stele.cli", *arguments)


def steled(tree, *arguments):
    return python(tree, "-m", NODE_MODULE, *arguments)


def outgrow(members, absent):
    """Write until no other node has the log entries that a stopped node needs."""
    others = [each for each in members.http if each != absent]
    with BlockingClient([*map(members.url, others)]) as client:
        ledger = client.ledger(LEDGER)
        ledger.put("padding", "p", PADDING)
        missed = client.cluster(consistency="strong").commit_index

        def is_compacted():
            ledger.put("padding", "p", PADDING)
            return all(members.first_index(each) > missed for each in others)

        eventually(is_compacted, "the logs are compacted")


def lead(members, node_id):
    def leads():
        members.ask(node_id, "POST", "/v1/cluster/transfer", json.dumps({"target": node_id}).encode())
        return members.leader() == node_id

    eventually(leads, f"{node_id} leads")


def start(members, node_id, tree):
    """Start a stopped node with the code in `tree`."""
    if tree is not None:
        steled(tree, "fsck", members.root / node_id)
    members.trees[node_id] = tree
    members.start(node_id)


def catch_up_by_snapshot(members, node_id, tree):
    """Start a stopped node that needs a snapshot with the code in `tree`, and stop it again."""
    installed = members.log(node_id).count(INSTALLING)
    start(members, node_id, tree)
    members.until_whole()
    assert members.log(node_id).count(INSTALLING) > installed
    members.stop(node_id)


def move(members, writer, tree, order, *, is_emptied=False):
    """Restart each node with the code in `tree`, and let it follow and lead.

    The first node needs a snapshot, which only nodes of the other version can send.
    """
    for node_id in order:
        members.stop(node_id)
        if node_id == order[0]:
            outgrow(members, node_id)
            if is_emptied:
                commands.steled("repair", members.root / node_id, "--force")
            catch_up_by_snapshot(members, node_id, tree)
        start(members, node_id, tree)
        members.until_whole()
        writer.write_more()
        lead(members, node_id)
        writer.write_more()


def back_up(members, writer, name):
    """Add a backup to the destination that both versions share, and copy it."""
    writes, place = len(writer.acknowledged()), members.root / "backups"
    stele(members.trees["n2"], "backup", "create", place, "--node", "n2", "--endpoints", members.url("n2"))
    folder = members.root / name
    shutil.copytree(place, folder / "backups")
    shutil.copy(members.root / "log-key.pem", folder)
    return Backup(folder / "backups", writes)


def check_restore(backup, tree, writer, policy):
    """Make a cluster of a backup with the code in `tree`, and write to it."""
    folder = backup.place.parent
    restored = Members(folder, ids=["n3"])
    restored.trees["n3"] = tree
    steled(tree, "check-backup", backup.place, "--policy", policy)
    stele(tree, "backup", "restore", backup.place, folder / "n3")
    if tree is not None:
        steled(tree, "fsck", folder / "n3")
    steled(tree, "recover", "--config", folder / "n3.toml", "--reason", "a fire")
    with restored.running(), BlockingClient(restored.url(restored.settled())) as client:
        ledger = client.ledger(LEDGER)
        stored = stored_writes(ledger)
        assert len(stored) >= backup.writes
        assert stored == writer.acknowledged()[: len(stored)]
        ledger.put("cars", "restored", {"n": 1})
        assert ledger.get("cars", "restored").data == {"n": 1}


@pytest.mark.timeout(600)
def test_a_cluster_moves_forward_back_and_forward_under_writes(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "memory"))
    old, new, policy = tree_of(PREVIOUS), None, tmp_path / "policy"
    members = Members(tmp_path, log_retained_mib=1)
    members.trees = dict.fromkeys(members.http, old)
    urls = [*map(members.url, members.http)]
    with members.running():
        members.create(members.settled())
        assert members.stele("table", "create", LEDGER, "padding").code == 0
        stele(old, "policy", "make", LEDGER, "-o", policy, "--endpoints", urls[0])
        with writing(old, policy, urls) as writer:
            old_backup = back_up(members, writer, "of-old")
            shutil.copytree(old_backup.place.parent, tmp_path / "way-back")
            # n1 needs no snapshot, so each version keeps working on the files of the other.
            move(members, writer, new, ["n0", "n1"])
            move(members, writer, old, ["n0", "n1"])
            move(members, writer, new, ["n0", "n2", "n1"], is_emptied=True)
            new_backup = back_up(members, writer, "of-new")
        with BlockingClient(urls) as client:
            assert stored_writes(client.ledger(LEDGER)) == writer.acknowledged()
        for tree in (old, new):
            stele(tree, "verify", LEDGER, "--policy", policy, "--endpoints", urls[0])
        eventually(
            lambda: members.export("n0") == members.export("n1") == members.export("n2"),
            "the nodes have the same journal",
        )
    for node_id in members.http:
        assert fsck.check(tmp_path / node_id).findings == []
    check_restore(old_backup, new, writer, policy)
    check_restore(new_backup, new, writer, policy)
    with pytest.raises(AssertionError, match=f"requires version {LATEST_VERSION}"):
        python(old, "-c", OPEN, tmp_path / "n0")
    check_restore(old_backup._replace(place=tmp_path / "way-back" / "backups"), old, writer, policy)
