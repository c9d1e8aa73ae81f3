"""`steled init`: a folder from which each host gets all that its node needs."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from node.config import Config, Peer
from stele.format.api_token import token_hash
from tests.node.test_config import steled

THREE = ("n0,zone-a,10.0.1.11", "n1,zone-b,10.0.1.12", "n2,zone-c,n2.example.com")


def init(folder: Path, *nodes: str, cluster: str = "bank") -> int:
    return steled("init", "--cluster", cluster, "--out", str(folder), *nodes)


def settings(folder: Path, node_id: str) -> Config:
    found = tomllib.loads((folder / f"{node_id}.toml").read_text())
    found["peers"] = tuple(map(Peer.parse, found["peers"]))
    return Config(**found)


def test_each_node_has_settings_that_hold_and_only_its_owner_reads_secrets(tmp_path: Path) -> None:
    folder = tmp_path / "cluster"
    assert init(folder, *THREE) == 0
    first, second, third = (settings(folder, node_id) for node_id in ("n0", "n1", "n2"))
    assert first.peers == second.peers == third.peers
    assert (second.http_host, third.http_host) == ("10.0.1.12", "0.0.0.0")  # noqa: S104
    assert first.access_control
    assert not first.join
    token = (folder / "admin.token").read_text().strip()
    assert first.first_token.endswith(token_hash(token))
    assert token not in "".join(each.read_text() for each in folder.glob("*.toml"))
    secrets = [folder / "admin.token", folder / "log-key.pem", *folder.glob("*-key.pem")]
    assert {each.stat().st_mode & 0o777 for each in secrets} == {0o600}


def test_nodes_on_one_machine_have_their_own_data_directories(tmp_path: Path) -> None:
    assert init(tmp_path, "n0,zone-a,127.0.0.1", "n1,zone-b,127.0.0.2", "n2,zone-c,10.0.1.13") == 0
    assert init(tmp_path, "n3,zone-a,127.0.0.4") == 0
    found = [Path(settings(tmp_path, f"n{number}").data_dir).name for number in range(4)]
    assert found == ["stele", "stele-n1", "stele", "stele-n3"]


def test_further_nodes_join_and_what_is_there_stays(tmp_path: Path) -> None:
    init(tmp_path, *THREE)
    (tmp_path / "n0.toml").write_text((tmp_path / "n0.toml").read_text(), encoding="utf-8-sig")
    before = {each.name: each.read_bytes() for each in tmp_path.iterdir()}
    assert init(tmp_path, "n3,zone-a,10.0.1.14") == 0
    assert init(tmp_path, "n4,zone-a,10.0.1.15") == 0
    assert {name: (tmp_path / name).read_bytes() for name in before} == before
    added = settings(tmp_path, "n4")
    assert added.join
    assert [each.id for each in added.peers] == ["n0", "n1", "n2", "n3", "n4"]


def test_a_new_node_may_have_the_host_of_a_lost_one(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    init(tmp_path, *THREE)
    assert init(tmp_path, "n3,zone-b,10.0.1.12") == 2
    assert "delete its settings there" in capsys.readouterr().err
    (tmp_path / "n1.toml").unlink()
    assert init(tmp_path, "n3,zone-b,10.0.1.12") == 0
    assert [each.id for each in settings(tmp_path, "n3").peers] == ["n0", "n2", "n3"]


def test_a_log_key_without_settings_beside_it_is_not_replaced(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    init(tmp_path, *THREE)
    for each in tmp_path.glob("*.toml"):
        each.unlink()
    before = {each.name: each.read_bytes() for each in tmp_path.iterdir()}
    assert init(tmp_path, *THREE) == 2
    assert f"{tmp_path / 'log-key.pem'} belongs to another cluster" in capsys.readouterr().err
    assert {each.name: each.read_bytes() for each in tmp_path.iterdir()} == before


def test_with_the_key_of_a_former_cluster_no_new_one_is_made(tmp_path: Path) -> None:
    init(tmp_path / "former", *THREE)
    key = tmp_path / "former" / "log-key.pem"
    assert steled("init", "--out", str(tmp_path / "new"), "--log-key", str(key), "n3,zone-a,10.0.1.14") == 0
    assert settings(tmp_path / "new", "n3").is_restored
    assert (tmp_path / "new" / "log-key.pem").read_bytes() == key.read_bytes()


@pytest.mark.parametrize(
    ("nodes", "said"),
    [
        ((), "nodes: name at least one"),
        (("n0",), "id,zone,host"),
        (("n0,zone-a,10.0.1.1:7400",), "id,zone,host"),
        (("n0,zone-a,10.0.1.1,http://x",), "id,zone,host"),
        (("n 0,zone-a,10.0.1.1",), "nodes"),
        (("n0,zone-a,10.0.1.1", "n0,zone-b,10.0.1.2"), "two nodes of the cluster have the id n0"),
        (("n0,zone-a,10.0.1.1", "n1,zone-b,10.0.1.1"), "have the host 10.0.1.1"),
        (tuple(f"n{number},z,10.0.1.{number}" for number in range(1, 11)), "at most 9"),
    ],
)
def test_what_cannot_work_is_said_and_nothing_is_written(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], nodes: tuple[str, ...], said: str
) -> None:
    assert init(tmp_path / "cluster", *nodes) == 2
    assert said in capsys.readouterr().err
    assert not (tmp_path / "cluster").exists()


def test_nodes_that_the_cluster_has_are_not_created_again(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    init(tmp_path, *THREE)
    assert init(tmp_path, *THREE) == 2
    assert "has n0, n1, n2 already. Name only new nodes" in capsys.readouterr().err


def test_a_folder_with_the_keys_of_a_cluster_alone_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The new node would found a second cluster with the same name and authority."""
    init(tmp_path, *THREE)
    settings_of_n0 = (tmp_path / "n0.toml").read_bytes()
    for each in tmp_path.glob("*.toml"):
        each.unlink()
    before = sorted(tmp_path.iterdir())
    assert init(tmp_path, "n3,zone-a,10.0.1.14") == 2
    assert "copy the .toml file of one of its nodes" in capsys.readouterr().err
    assert sorted(tmp_path.iterdir()) == before
    (tmp_path / "n0.toml").write_bytes(settings_of_n0)
    assert init(tmp_path, "n3,zone-a,10.0.1.14") == 0
    assert settings(tmp_path, "n3").join


def test_the_folder_of_another_cluster_stays_as_it_is(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    init(tmp_path, *THREE)
    before = sorted(tmp_path.iterdir())
    assert init(tmp_path, "n3,zone-a,10.0.1.14", cluster="shop") == 2
    assert "is of cluster 'bank', not of 'shop'" in capsys.readouterr().err
    assert init(tmp_path, THREE[0]) == 2
    (tmp_path / "n0.toml").write_text("{")
    assert init(tmp_path, "n3,zone-a,10.0.1.14") == 2
    assert sorted(tmp_path.iterdir()) == before


def test_relative_folders_become_paths_that_work_from_anywhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert steled("init", "--out", "here", "--config-dir", "here", "--data-dir", "data", THREE[0]) == 0
    printed = capsys.readouterr()
    assert all(Path(line).is_file() for line in printed.out.splitlines())
    assert f"steled serve --config {tmp_path}/here/n0.toml" in printed.err
    assert f"STELE_TOKEN_FILE={tmp_path}/here/admin.token" in printed.err
    monkeypatch.chdir("/")
    found = tomllib.loads((tmp_path / "here" / "n0.toml").read_text())
    assert found["data_dir"] == str(tmp_path / "data")
    assert {Path(value).is_file() for name, value in found.items() if name.endswith("_file")} == {True}


def test_a_cluster_of_one_gets_the_settings_for_its_first_node_when_it_grows(tmp_path, capsys):
    init(tmp_path, THREE[0])
    assert "join = true" not in capsys.readouterr().err
    init(tmp_path, *THREE[1:])
    said = capsys.readouterr().err
    peers = tomllib.loads((tmp_path / "n2.toml").read_text())["peers"]
    assert tomllib.loads(said[said.index("join = true") :]) == {"join": True, "peers": peers}


def test_the_next_step_depends_on_what_was_created(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    init(tmp_path / "former", *THREE)
    assert "steled serve --config /etc/stele/n2.toml" in capsys.readouterr().err
    init(tmp_path / "former", "n3,zone-a,10.0.1.14")
    assert "stele cluster add" in capsys.readouterr().err
    init(tmp_path / "new", "--log-key", str(tmp_path / "former" / "log-key.pem"), "n4,zone-a,10.0.1.15")
    said = capsys.readouterr().err
    assert "steled recover" in said
    assert "admin.token is NOT valid" in said
    assert str(tmp_path / "new" / "admin.token") not in said


def test_a_restore_is_advised_on_one_of_three_nodes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    init(tmp_path / "former", "old,zone-a,10.0.1.10")
    assert init(tmp_path / "new", "--log-key", str(tmp_path / "former" / "log-key.pem"), *THREE) == 0
    said = capsys.readouterr().err
    assert said.count("steled restore") == 1
    assert "--add-peers" in said
    assert "--voters 3" in said
    assert all(settings(tmp_path / "new", node_id).join for node_id in ("n0", "n1", "n2"))


def test_a_survivor_keeps_its_settings_and_gets_new_peers(tmp_path: Path) -> None:
    init(tmp_path, *THREE)
    with (tmp_path / "n1.toml").open("a") as file:
        file.write("cache_mib = 512\n")
    before = {each.name: each.read_bytes() for each in tmp_path.glob("*.toml")}
    new = ("n3,zone-a,10.0.1.11", "n4,zone-c,10.0.1.15")
    assert init(tmp_path, "--survivor", "n9", *new) == 2
    assert init(tmp_path, "--survivor", "n1", "n0,zone-a,10.0.1.14") == 2
    assert init(tmp_path, "--survivor", "n1", *new) == 0
    assert sorted(each.stem for each in tmp_path.glob("*.toml")) == ["n1", "n3", "n4"]
    for node_id in ("n1", "n3", "n4"):
        found = settings(tmp_path, node_id)
        assert (found.join, [each.id for each in found.peers]) == (True, ["n1", "n3", "n4"])
    assert settings(tmp_path, "n1").cache_mib == 512
    assert {each.stem: each.read_bytes() for each in tmp_path.glob("*.former")} == before
