"""An operator converts the nodes of 0.6.0, and returns with `steled downgrade`."""

import os
from contextlib import closing
from unittest.mock import Mock

import pytest

import stele
from node.cli.main import app
from storage import keys
from storage.conversion.format_upgrade import FORMAT_15, STORE_FORMAT, format_of
from storage.database import directory
from storage.store import Store
from tests.cluster.members import NODE_MODULE, Members
from tests.commands import steled
from tests.local.processes import wait_for_end
from tests.releases import V0_6, python, tree_of, unpack
from tests.releases.record import CARS, WRITES
from tests.releases.test_conversion import damage
from tests.waiting import eventually

pytestmark = pytest.mark.system

NOBODY = 65534


@pytest.fixture(autouse=True)
def _own_memory_and_umask(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "memory"))
    umask = os.umask(0o022)
    yield
    os.umask(umask)


@pytest.fixture
def data_dir(tmp_path):
    """The converted data directory of a stopped node."""
    path = unpack(V0_6, tmp_path) / "n0"
    Store.open(path).close()
    return path


def downgrade(path):
    return app(["downgrade", str(path)])


def check_with_release(path):
    python(tree_of(V0_6), "-m", NODE_MODULE, "fsck", path)


def test_a_downgrade_can_be_repeated(data_dir, capsys):
    for said in ("now has the format", "has a format that"):
        assert downgrade(data_dir) == 0
        assert said in capsys.readouterr().out
    check_with_release(data_dir)


def test_a_store_in_use_is_refused(data_dir, capsys):
    with closing(Store.open(data_dir)):
        assert downgrade(data_dir) == 2
    assert "stop the node first" in capsys.readouterr().err
    assert format_of(data_dir / directory.STORE) == STORE_FORMAT


def test_a_folder_without_a_store_is_refused_and_stays_empty(tmp_path):
    assert downgrade(tmp_path) == downgrade(tmp_path / "missing") == 2
    assert not [*tmp_path.iterdir()]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_is_refused_in_the_folder_of_another_user(data_dir):
    for each in (data_dir, *data_dir.rglob("*")):
        os.chown(each, NOBODY, NOBODY)
    assert downgrade(data_dir) == 2
    assert {each.stat().st_uid for each in data_dir.rglob("*")} == {NOBODY}
    assert format_of(data_dir / directory.STORE) == STORE_FORMAT


def test_a_downgrade_is_repeated_once_the_disk_has_room(data_dir, monkeypatch, capsys):
    with monkeypatch.context() as full:
        full.setattr(directory, "free_size_bytes", lambda _: 0)
        assert downgrade(data_dir) == 74
    assert "repeat the command" in capsys.readouterr().err
    assert downgrade(data_dir) == 0
    check_with_release(data_dir)


def test_a_downgrade_is_repeated_after_an_interruption(data_dir, monkeypatch, capsys):
    with monkeypatch.context() as patch:
        patch.setattr("storage.database.engine.Engine.drop_map_family", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(SystemExit, match="130"):
            downgrade(data_dir)
    assert "repeat the command" in capsys.readouterr().err
    assert downgrade(data_dir) == 0
    check_with_release(data_dir)


def test_a_local_ledger_returns_to_the_release_and_is_converted_again(tmp_path, monkeypatch):
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    folder = tmp_path / "books"
    with stele.open(folder) as ledger:
        ledger.create_table("cars")
        ledger.put("cars", "a", {"n": 1})
        assert downgrade(folder) == 2
    wait_for_end(folder)
    assert downgrade(folder) == 0
    program = (
        "import stele, sys\n"
        "with stele.open(sys.argv[1]) as ledger:\n"
        "    ledger.put('cars', 'a', {'n': int(ledger.get('cars', 'a').data['n']) + 1})"
    )
    python(tree_of(V0_6), "-c", program, folder)
    wait_for_end(folder)
    with stele.open(folder) as ledger:
        assert ledger.get("cars", "a").data == {"n": 2}
    wait_for_end(folder)


def test_a_node_shows_its_conversion_and_returns_with_all_its_files(tmp_path):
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
        assert downgrade(tmp_path / "n0") == 2

        members.stop("n0")
        assert (tmp_path / "n0/scrub.json").exists()
        assert downgrade(tmp_path / "n0") == 0
        members.trees["n0"] = tree_of(V0_6)
        members.start("n0")
        members.until_whole()
        assert members.ask("n0", "GET", f"{CARS}/late")[1]["data"] == WRITES[-1][2]
        members.stop("n0")
    finally:
        members.stop_everything()
    check_with_release(tmp_path / "n0")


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
