"""The new nodes of a recovered cluster, which become voters by themselves."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.members import Members
from tests.commands import Finished, stele
from tests.forks import start_steled
from tests.waiting import HANG_S, eventually

pytestmark = pytest.mark.system


class Recovered(Members):
    """New nodes, and the data of a lost cluster with the ledger `books`."""

    def __init__(self, root: Path, *ids: str) -> None:
        lost = Members(root, ["n0"])
        with lost.running():
            assert stele("cluster", "status", "--wait", "--endpoints", lost.url("n0")).code == 0
            assert stele("ledger", "create", "books", "--endpoints", lost.url("n0")).code == 0
        super().__init__(root, ids, join=True)

    def recover(self, node_id: str, options: tuple[str, ...] = ("--add-peers",)) -> str:
        shutil.copytree(self.root / "n0" / "store", self.root / node_id / "store")
        arguments = ["recover", f"--config={self.root / node_id}.toml", "--reason=fire", *options]
        log = self.root / "recover.log"
        assert start_steled(arguments, log, ()).wait(HANG_S) == 0, log.read_text()
        return log.read_text()

    def cluster(self, *arguments: str, at: str = "n3") -> Finished:
        return stele("cluster", *arguments, "--endpoints", self.url(at), "-o", "json")

    def roles(self, *options: str, at: str = "n3") -> dict[str, str]:
        """By member, whether it is a voter, a learner or a standby, once the cluster is whole."""
        done = self.cluster("status", "--wait", "--wait-s=60", *options, at=at)
        assert done.code == 0, done.err
        members = json.loads(done.out)["members"]
        return {each["id"]: "voter" if each["voter"] else each["role"] for each in members}

    def add(self, node_id: str, option: str) -> None:
        settings = (self.root / f"{node_id}.toml").read_text()
        zone, raft, http = settings.partition(f'"{node_id},')[2].partition('"')[0].split(",")
        done = self.cluster("add", node_id, f"--zone={zone}", f"--raft={raft}", f"--http={http}", option)
        assert done.code == 0, done.err

    def lose_disk(self, node_id: str) -> None:
        self.kill(node_id)
        shutil.rmtree(self.root / node_id)


THREE_VOTERS = {"n3": "voter", "n4": "voter", "n5": "voter"}
WAITS = "waits for its cluster"


@pytest.fixture
def nodes(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Recovered]:
    made = Recovered(tmp_path, *getattr(request, "param", THREE_VOTERS))
    try:
        yield made
    finally:
        made.stop_everything()


def test_no_start_and_no_lost_disk_begins_an_empty_cluster(nodes: Recovered) -> None:
    nodes.recover("n3")
    nodes.start("n3")
    assert nodes.roles() == {"n3": "voter"}
    nodes.lose_disk("n3")
    nodes.start()
    for node_id in THREE_VOTERS:
        eventually(lambda: WAITS in nodes.log(node_id), f"{node_id} waits")  # noqa: B023
    assert nodes.cluster("status", "--wait", "--wait-s=2").code == 5

    nodes.lose_disk("n3")
    assert "n4 and n5, which join by themselves" in nodes.recover("n3")
    nodes.start("n3")
    assert nodes.roles("--voters=3") == THREE_VOTERS

    nodes.lose_disk("n3")
    nodes.start("n3")
    assert nodes.roles("--voters=3", "--allow-lost-keys", at="n4") == THREE_VOTERS
    assert "books" in stele("ledger", "list", "--endpoints", nodes.url("n3")).out


def test_absent_nodes_are_no_members_and_any_leader_admits_them(nodes: Recovered) -> None:
    nodes.recover("n3")
    nodes.start("n3")
    assert nodes.roles() == {"n3": "voter"}
    assert "1 of 3 voters" in nodes.cluster("status", "--wait", "--voters=3", "--wait-s=1").err
    checked = nodes.cluster("check")
    for command in ("steled@n4", "steled@n5", "backup follow", "policy make", "retention resume"):
        assert command in checked.err
    assert "to do" not in checked.out

    nodes.start("n4")
    nodes.add("n4", "--promote")
    assert nodes.cluster("transfer", "n4").code == 0
    nodes.start("n5")
    assert nodes.roles("--voters=3") == THREE_VOTERS
    assert stele("retention", "resume", "--endpoints", nodes.url("n3")).code == 0
    assert "to do" not in nodes.cluster("check").err


@pytest.mark.extended
@pytest.mark.parametrize("nodes", [("n3", "n4", "n5", "n6", "n7")], indirect=True)
def test_five_nodes_become_voters(nodes: Recovered) -> None:
    nodes.recover("n3")
    nodes.start("n3", "n4", "n5", "n6")
    nodes.roles("--voters=4")
    assert "steled@n7" in nodes.cluster("check").err
    nodes.start("n7")
    assert list(nodes.roles("--voters=5").values()) == ["voter"] * 5


@pytest.mark.extended
def test_a_standby_stays_one(nodes: Recovered) -> None:
    nodes.recover("n3")
    nodes.start("n3")
    nodes.roles()
    nodes.add("n5", "--standby")
    nodes.start("n4", "n5")
    assert nodes.roles("--voters=2") == {"n3": "voter", "n4": "voter", "n5": "standby"}


@pytest.mark.extended
@pytest.mark.parametrize(
    ("nodes", "options"),
    [(("n3", "n4", "n5", "n6"), ("--add-peers",)), (("n3", "n4", "n6"), ())],
    indirect=["nodes"],
)
def test_none_joins_by_itself_of_four_nodes_or_unasked(nodes: Recovered, options: tuple[str, ...]) -> None:
    assert "start it and add nodes" in nodes.recover("n3", options)
    nodes.start()
    nodes.roles()
    nodes.add("n4", "--promote")
    nodes.add("n6", "--standby")
    assert nodes.roles() == {"n3": "voter", "n4": "voter", "n6": "standby"}


@pytest.mark.extended
def test_two_recovered_nodes_raise_an_alarm_until_one_starts_empty(nodes: Recovered) -> None:
    for node_id in ("n3", "n4"):
        nodes.recover(node_id)
    nodes.start("n3", "n4")
    for node_id in ("n3", "n4"):
        eventually(lambda: "other-cluster" in nodes.cluster("check", at=node_id).out, "an alarm")  # noqa: B023
    nodes.start("n5")
    eventually(lambda: WAITS in nodes.log("n5"), "n5 waits")
    assert nodes.roles() == {"n3": "voter"}
    nodes.lose_disk("n4")
    nodes.start("n4")
    assert nodes.roles("--voters=3") == THREE_VOTERS


@pytest.mark.extended
def test_a_repeated_recovery_names_the_nodes_that_it_has_recorded(nodes: Recovered) -> None:
    settings, log = nodes.root / "n3.toml", nodes.root / "again.log"
    assert "n4 and n5" in nodes.recover("n3")
    settings.write_text(settings.read_text().replace('"n5,', '"n6,'))
    assert start_steled(["recover", f"--config={settings}", "--reason=fire"], log, ()).wait(HANG_S) == 0
    assert "n4 and n5" in log.read_text()
