"""Members that have lost their data form no empty cluster unnoticed."""

import json
import re
import shutil
import tomllib

import pytest

from tests.cluster.members import LEDGER, Members
from tests.waiting import eventually

DOCUMENT = f"/v1/ledgers/{LEDGER}/tables/cars/documents/a"


@pytest.fixture
def members(tmp_path):
    """Three stopped nodes that have a document."""
    members = Members(tmp_path, start_wait_s=0)
    with members.running():
        write(members)
        members.settled()
        members.stop_everything()
        yield members


def write(members):
    members.create(leader := members.settled())
    assert members.ask(leader, "PUT", DOCUMENT, b'{"n":1}')[0] == 201


def has_document(members):
    return members.ask(members.settled(), "GET", DOCUMENT)[0] == 200


def change_settings(members, node_id, **changed):
    path = members.root / f"{node_id}.toml"
    kept = [each for each in path.read_text().splitlines() if each.partition(" = ")[0] not in changed]
    path.write_text("\n".join([*kept, *(f"{name} = {json.dumps(value)}" for name, value in changed.items())]))


def start_waiting(members):
    """Start all nodes, and check that none takes itself for a member of a new cluster."""
    members.start()
    for node_id in members.http:
        eventually(lambda each=node_id: members.ask(each, "GET", "/v1/cluster")[0] == 200, "it serves")
        assert members.ask(node_id, "GET", "/v1/cluster")[1]["members"] == []
        assert members.ask(node_id, "GET", "/readyz")[0] == 503
    assert "has lost its database" in members.ask("n0", "GET", DOCUMENT)[1]["detail"]


@pytest.mark.parametrize("remedy", ["move back", pytest.param("begin anew", marks=pytest.mark.extended)])
def test_members_without_their_stores_wait_at_every_start(members, remedy):
    for each in members.http:
        (members.root / each / "store").rename(members.root / f"moved-{each}")
    for _ in range(2):
        start_waiting(members)
        members.stop_everything()
    assert re.search("another, empty data_dir", members.log("n0"))

    for each in members.http:
        if remedy == "move back":
            shutil.rmtree(members.root / each / "store")
            (members.root / f"moved-{each}").rename(members.root / each / "store")
        else:
            change_settings(members, each, data_dir=str(members.root / f"new-{each}"))
    members.start()
    assert has_document(members) == (remedy == "move back")


def test_one_member_without_its_store_copies_the_data(members):
    shutil.rmtree(members.root / "n0" / "store")
    members.start()
    members.until_caught_up("n0", members.leader("n1", "n2"))
    members.until_whole()


def test_the_first_node_of_a_grown_cluster_raises_an_alarm_without_its_disk(members):
    settings = (members.root / "n0.toml").read_text()
    alone = tomllib.loads(settings)["peers"][:1]
    change_settings(members, "n0", peers=alone, data_dir=str(members.root / "unmounted"))
    members.start("n0")
    members.settled("n0")
    assert "alarm_codes" not in members.ask("n0", "GET", "/readyz")[1]
    members.start("n1", "n2")
    for each in members.http:
        eventually(
            lambda each=each: (
                "other-cluster" in (members.ask(each, "GET", "/readyz")[1] or {}).get("alarm_codes", ())
            ),
            f"{each} has the alarm",
        )
    assert "another cluster" in members.stele("cluster", "status").err

    members.stop("n0")
    (members.root / "n0.toml").write_text(settings)
    change_settings(members, "n0", join=True, data_dir=str(members.root / "empty"))
    members.start("n0")
    members.until_caught_up("n0", members.leader("n1", "n2"))
    assert "other-cluster" not in members.ask("n0", "GET", "/readyz")[1].get("alarm_codes", ())
