"""An operator converts the nodes of 0.6.0."""

import os

import pytest

from storage import keys
from storage.conversion.format_upgrade import FORMAT_15, format_of
from storage.database import directory
from tests.cluster.members import Members
from tests.commands import steled
from tests.releases import V0_6, python, tree_of, unpack
from tests.releases.record import CARS, WRITES
from tests.releases.test_conversion import damage
from tests.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(autouse=True)
def _own_memory(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "memory"))


def test_a_node_shows_its_conversion(tmp_path):
    members = Members(unpack(V0_6, tmp_path))
    os.mkfifo(tmp_path / "resume")
    try:
        members.start("n0", module="tests.releases.programs.paused_conversion")
        members.start("n1", "n2")
        eventually(lambda: "converting the data" in members.log("n0"), "the log shows the conversion")
        assert members.ask("n0", "GET", "/livez")[0] == 200
        members.settled("n1", "n2")
        assert "n0: the node is converting its data" in members.stele("cluster", "status").err
        (tmp_path / "resume").write_text("")
        members.until_whole()
        assert "converted the data" in members.log("n0")
        assert members.ask("n0", "GET", f"{CARS}/late")[1]["data"] == WRITES[-1][2]
    finally:
        members.stop_everything()


def test_a_node_with_a_damaged_old_bucket_is_repaired(tmp_path):
    members, path = Members(unpack(V0_6, tmp_path)), tmp_path / "n0"
    program = (
        "import pathlib, sys, storage.store; storage.store.Store.open(pathlib.Path(sys.argv[1])).close()"
    )
    python(tree_of(V0_6), "-c", program, path)  # A clean stop stores all buckets.
    damage(path, keys.OLD_BUCKETS, "flipped")
    with members.running():
        eventually(lambda: members.ended("n0") is not None, "the node refuses its store")
        assert members.ended("n0") == 70
        assert f"steled repair {path}" in members.log("n0")
        assert format_of(path / directory.STORE) == FORMAT_15
        steled("repair", path)
        members.start("n0")
        members.until_whole()
        assert members.ask("n0", "GET", f"{CARS}/late")[1]["data"] == WRITES[-1][2]
