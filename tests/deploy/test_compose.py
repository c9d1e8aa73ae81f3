"""The compose file gives each node what its settings name, and no other key."""

import tomllib

import yaml

from tests.commands import steled
from tests.house.tree import ROOT


def test_a_node_gets_exactly_its_files(tmp_path):
    steled("init", "--out", tmp_path / "cluster", "n0,zone-a,n0", "n1,zone-b,n1", "n2,zone-c,n2")
    for name, service in yaml.safe_load((ROOT / "deploy/container/compose.yaml").read_text())[
        "services"
    ].items():
        mounts = dict(each.split(":")[:2] for each in service["volumes"] if each.startswith("./"))
        settings = tomllib.loads((tmp_path / f"cluster/{name}.toml").read_text())
        named = {value for setting, value in settings.items() if setting.endswith("_file")}
        assert set(mounts.values()) == {*named, service["command"][-1]}
        assert all((tmp_path / each).is_file() for each in mounts)
