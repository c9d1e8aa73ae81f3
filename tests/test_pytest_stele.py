"""The fixtures that the server ships work in another project, and disturb none."""

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

import pytest_stele

pytestmark = pytest.mark.system

PROJECT = """
import sys
from pathlib import Path

import pytest

import node

names = []


def test_the_plugin_imports_nothing_of_stele():
    assert node.OWN
    assert not {"stele", "storage", "consensus", "aiohttp"} & sys.modules.keys()


def test_blocking(stele_blocking_ledger, stele_endpoint, stele_ledger_name):
    Path("endpoint").write_text(stele_endpoint)
    names.append(stele_ledger_name)
    stele_blocking_ledger.create_table("t")
    stele_blocking_ledger.put("t", "k", {"n": 1})
    assert stele_blocking_ledger.get("t", "k").proof


def test_a_test_may_protect_its_ledger(stele_endpoint, stele_ledger_name):
    from stele.client import BlockingClient

    with BlockingClient(stele_endpoint) as client:
        assert [each.name for each in client.ledgers()] == [stele_ledger_name] != names
        client.create_ledger(stele_ledger_name, deletion_protection=True)


@pytest.mark.asyncio
async def test_async(stele_ledger):
    await stele_ledger.create_table("t")
    assert await stele_ledger.query("SELECT * FROM t") == []
"""


def test_another_project_gets_empty_ledgers_and_nothing_is_left(tmp_path):
    (tmp_path / "node.py").write_text("OWN = True\n")
    (tmp_path / "test_project.py").write_text(PROJECT)
    (temporary := tmp_path / "temporary").mkdir()
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:schemathesis", "-p", "no:hypothesispytest"],
        cwd=tmp_path,
        env={**os.environ, "TMPDIR": str(temporary), "STELED_HTTP_PORT": "0", "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "4 passed" in done.stdout
    assert list(temporary.glob("stele-*")) == []
    port = int((tmp_path / "endpoint").read_text().rpartition(":")[2])
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port))


@pytest.mark.extended
@pytest.mark.real_starts
def test_a_node_that_does_not_start_shows_its_log(tmp_path: Path):
    failure = pytest.raises(pytest.fail.Exception, match=r"(?s)exited with code \d.*oidc_issuer")
    with failure, pytest_stele._running_cluster(tmp_path, 1, {"oidc_issuer": "nonsense"}):
        pass
