"""pytest fixtures that give each test an empty ledger on a real node.

pytest loads this plugin in every project of the environment. So it imports the client only when a fixture
is used, and it is not part of `node`, whose import would hide a project's own module of that name.
"""

from __future__ import annotations

import ctypes
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from stele.client import BlockingLedger, Ledger

if TYPE_CHECKING or find_spec("pytest_asyncio"):
    from pytest_asyncio import fixture as _async_fixture
else:
    _async_fixture = pytest.fixture

_HOST = "127.0.0.1"
_START_TIMEOUT_S = 60.0
_START_POLL_S = 0.02
_LOG_SHOWN_CHARACTERS = 4_000
_PR_SET_PDEATHSIG = 1


@pytest.fixture(scope="session")
def stele_endpoint() -> Iterator[str]:
    """The URL of a Stele node on the loopback. Its data is removed after the session."""
    with tempfile.TemporaryDirectory(prefix="stele-") as folder, _running_node(Path(folder)) as endpoint:
        yield endpoint


@pytest.fixture
def stele_ledger_name(stele_endpoint: str) -> Iterator[str]:
    """The name of an empty ledger at `stele_endpoint`, which is deleted after the test."""
    from stele.client import BlockingClient, Conflict, Forbidden, NotFound

    name = f"test-{uuid.uuid4().hex[:16]}"
    with BlockingClient(stele_endpoint) as client:
        client.create_ledger(name, deletion_protection=False)
        yield name
        try:
            client.delete_ledger(name)
        except (NotFound, Conflict, Forbidden):
            return  # The test deleted or protected it. It ends with the node at the latest.


@pytest.fixture
def stele_policy(stele_endpoint: str, stele_ledger_name: str) -> str:
    """The text of a trust policy for the test's ledger: its log key and the node's key."""
    from stele.client import BlockingClient

    with BlockingClient(stele_endpoint) as client:
        log_key = client.ledger(stele_ledger_name).info().verifier_key
        node_key = client.keys().replicas[0].verifier_keys[0]
    return f"log {log_key}\nwitness test {node_key}\nquorum test\n"


@pytest.fixture
def stele_blocking_ledger(
    stele_endpoint: str, stele_ledger_name: str, stele_policy: str
) -> Iterator[BlockingLedger]:
    """The test's ledger as a BlockingLedger that verifies its reads."""
    from stele.client import BlockingClient, TrustPolicy

    with BlockingClient(stele_endpoint, trust=TrustPolicy.parse(stele_policy)) as client:
        yield client.ledger(stele_ledger_name)


@_async_fixture
async def stele_ledger(
    stele_endpoint: str, stele_ledger_name: str, stele_policy: str
) -> AsyncIterator[Ledger]:
    """The test's ledger as a Ledger that verifies its reads. Needs pytest-asyncio."""
    from stele.client import Client, TrustPolicy

    async with Client(stele_endpoint, trust=TrustPolicy.parse(stele_policy)) as client:
        yield client.ledger(stele_ledger_name)


@contextmanager
def _running_node(folder: Path) -> Iterator[str]:
    http_port, raft_port = _free_ports()
    config_file, log_file = folder / "steled.toml", folder / "steled.log"
    _write_log_key(folder / "log-key.pem")
    config_file.write_text(
        'node_id = "test"\ndata_dir = "data"\nlog_key_file = "log-key.pem"\ninsecure = true\n'
        f'http_host = "{_HOST}"\nhttp_port = {http_port}\nraft_host = "{_HOST}"\nraft_port = {raft_port}\n'
        "disk_reserve_mib = 64\n"
    )
    libc = ctypes.CDLL(None)
    with log_file.open("wb") as log:
        process = subprocess.Popen(  # noqa: S603
            [sys.executable, "-P", "-m", "node.cli.main", "serve", "--config", config_file],
            cwd=folder,
            env=_environment(),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            # Ctrl-C, as in a debugger, must not stop the node; it ends with pytest, even after kill -9.
            start_new_session=True,
            preexec_fn=lambda: libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0),
        )
    try:
        if failure := _wait_until_ready(process, http_port):
            logged = log_file.read_text(errors="replace")[-_LOG_SHOWN_CHARACTERS:]
            pytest.fail(f"the Stele node did not start: {failure}. Its log ends:\n{logged}", pytrace=False)
        yield f"http://{_HOST}:{http_port}"
    finally:
        # The data is thrown away, so nothing needs an orderly stop. The group includes the node's workers.
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def _environment() -> dict[str, str]:
    """The node's environment, without the settings and import paths of the project under test."""
    foreign = ("STELED_", "OTEL_", "PYTHONPATH")
    return {name: value for name, value in os.environ.items() if not name.startswith(foreign)}


def _free_ports() -> tuple[int, int]:
    with socket.create_server((_HOST, 0)) as first, socket.create_server((_HOST, 0)) as second:
        return first.getsockname()[1], second.getsockname()[1]


def _write_log_key(path: Path) -> None:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    key = Ed25519PrivateKey.generate()
    path.touch(mode=0o600)
    path.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


def _wait_until_ready(process: subprocess.Popen[bytes], port: int) -> str | None:
    """Return None once the node serves, or else why it does not."""
    deadline_s = time.monotonic() + _START_TIMEOUT_S
    while time.monotonic() < deadline_s:
        if process.poll() is not None:
            return f"steled exited with code {process.returncode}"
        if _is_ready(port):
            return None
        time.sleep(_START_POLL_S)
    return f"steled was not ready after {_START_TIMEOUT_S:.0f} s"


def _is_ready(port: int) -> bool:
    """Whether the node serves and has recorded its key, which policies name."""
    try:
        with closing(HTTPConnection(_HOST, port, timeout=5)) as connection:
            connection.request("GET", "/v1/cluster/keys")
            response = connection.getresponse()
            return response.status == 200 and bool(json.load(response)["replicas"])
    except (OSError, HTTPException):
        return False
