"""The Containerfile fits the checkout and `steled`. test_container.py builds and runs the image."""

import json
import re
import tomllib
from fnmatch import fnmatch

import pytest

from node.cli.main import COMMANDS
from node.config import Config
from tests.house.tree import ROOT, relative, repository_files

TEXT = (ROOT / "deploy/container/Containerfile").read_text()
IGNORED = [line for line in (ROOT / ".containerignore").read_text().splitlines() if not line.startswith("#")]


def instruction(name):
    return re.findall(rf"^{name} (.+)", TEXT, re.MULTILINE)[-1]


def is_copied(path):
    """Whether `COPY . .` takes a file. A pattern also excludes the files in a folder that it matches."""
    prefixes = ["/".join(path.split("/")[: count + 1]) for count in range(path.count("/") + 1)]
    patterns = [each for pattern in IGNORED for each in (pattern, pattern.removeprefix("**/"))]
    return not any(fnmatch(prefix, pattern) for prefix in prefixes for pattern in patterns)


def test_the_build_gets_its_lock_and_all_files_of_the_packages():
    lock = f"deploy/container/{instruction('ARG').removeprefix('LOCK=')}"
    files = [*map(relative, repository_files())]
    packaged = [each for each in files if each.startswith(("node/", "consensus/", "storage/", "sdk/stele/"))]
    assert lock in files
    assert [each for each in (lock, "pyproject.toml", "README.md", *packaged) if not is_copied(each)] == []


@pytest.mark.parametrize("path", ["cluster/n0.toml", "log-key.pem", "a/admin.token", "var/demo/ready.json"])
def test_the_build_gets_no_keys_and_no_data(path):
    assert not is_copied(path)


def test_the_image_runs_a_command_of_steled_and_exposes_its_ports():
    (program,) = json.loads(instruction("ENTRYPOINT"))
    assert program in tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    assert json.loads(instruction("CMD"))[0] in COMMANDS
    assert {Config.http_port, Config.raft_port} <= {*map(int, instruction("EXPOSE").split())}
