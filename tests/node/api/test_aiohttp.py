"""A node starts only with an aiohttp that works, and otherwise says how to get one."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import aiohttp
import pytest
from packaging.requirements import Requirement

import stele
from node.api.edge.aiohttp_check import TESTED_VERSION, lacking_fixes
from node.trust.keys.signing_keys import create_log_key
from stele.client import FolderUnusable
from tests.local.processes import end_node
from tests.ports import free_port
from tests.waiting import HANG_S

pytestmark = pytest.mark.system

ROOT = Path(__file__).parents[3]

CHANGES = {
    "a module fails": "import sys; sys.modules['aiohttp.web'] = None",
    "a name is gone": "import aiohttp.web_protocol as module; del module.ERROR",
    "a class is gone": "from aiohttp import web; del web.BaseSite",
    "a signature differs": "import aiohttp; aiohttp.base_protocol.BaseProtocol.__init__ = lambda self: None",
    "a callback fails": "import aiohttp.web; del aiohttp.base_protocol.tcp_nodelay",
    "parsing fails": "import aiohttp.web; del aiohttp.StreamReader.feed_data",
    "a request needs more": (
        "from aiohttp import web; web.BaseRequest.version = property(lambda self: self.protocol.new)"
    ),
    "reading never resumes": ("import aiohttp; aiohttp.StreamReader.read = lambda self: self.wait_eof()"),
    "bodies are wrong": (
        "import aiohttp; feed = aiohttp.StreamReader.feed_data\n"
        "aiohttp.StreamReader.feed_data = lambda self, data, size=0: feed(self, data.upper())"
    ),
}


def change_python(folder: Path, monkeypatch: pytest.MonkeyPatch, code: str) -> None:
    """Make each new Python process run `code` first."""
    (folder / "sitecustomize.py").write_text(code)
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(folder), *filter(None, sys.path)]))


def serve(folder: Path) -> subprocess.CompletedProcess[str]:
    create_log_key(folder / "key.pem")
    command = [
        sys.executable,
        "-m",
        "node.cli.main",
        "serve",
        "--insecure",
        "--node-id=n0",
        "--data-dir=data",
    ]
    command += ["--log-key-file=key.pem", f"--http-port={free_port()}", f"--raft-port={free_port()}"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=HANG_S, check=False)


def is_explained(message: str) -> bool:
    return (
        f"aiohttp {aiohttp.__version__}" in message
        and f"aiohttp=={TESTED_VERSION} --force-reinstall" in message
    )


@pytest.mark.parametrize("change", CHANGES)
def test_a_node_refuses_an_unsuitable_aiohttp(tmp_path, monkeypatch, change):
    change_python(tmp_path, monkeypatch, CHANGES[change])
    ended = serve(tmp_path)
    assert ended.returncode == 2, ended.stderr
    assert is_explained(ended.stderr.splitlines()[-1])
    assert not (tmp_path / "data").exists()


def test_aiohttp_is_not_blamed_for_another_package(tmp_path, monkeypatch):
    change_python(tmp_path, monkeypatch, "import sys; sys.modules['jinja2'] = None")
    last_line = serve(tmp_path).stderr.splitlines()[-1]
    assert "jinja2" in last_line
    assert "aiohttp" not in last_line


@pytest.mark.parametrize("change", ["a module fails", "a name is gone", "parsing fails"])
def test_a_local_ledger_shows_the_refusal(tmp_path, monkeypatch, change):
    change_python(tmp_path, monkeypatch, CHANGES[change])
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    with tempfile.TemporaryDirectory() as sockets:
        monkeypatch.setenv("STELE_SOCKET_DIR", sockets)
        try:
            with pytest.raises(FolderUnusable) as refusal:
                stele.open(tmp_path / "books")
        finally:
            end_node(tmp_path)
    assert is_explained(str(refusal.value))
    assert list((tmp_path / "books").iterdir()) == []


def test_the_advised_version_is_locked_and_its_patch_releases_are_allowed():
    assert re.findall(r"(?m)^aiohttp==(\S+)", (ROOT / "requirements.lock").read_text()) == [TESTED_VERSION]
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    (allowed,) = (each.specifier for each in map(Requirement, declared) if each.name == "aiohttp")
    assert TESTED_VERSION in allowed
    assert f"{TESTED_VERSION.rpartition('.')[0]}.99" in allowed
    for version in ("3.13.9", "3.14.0", "3.14.3", "3.14.4", "3.14.10", "3.14.10.dev0"):
        assert (lacking_fixes(version) is None) == allowed.contains(version, prereleases=True)
