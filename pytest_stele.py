"""pytest fixtures that give each test an empty ledger on a real node.

pytest loads this plugin in every project of the environment. So it imports the client only when a fixture
is used, and it is not part of `node`, whose import would hide a project's own module of that name.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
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
_LOG_FILE = "steled.log"
_START_TIMEOUT_S = 60.0
_START_POLL_S = 0.02
_LOG_SHOWN_CHARACTERS = 4_000


@dataclass(frozen=True)
class Cluster:
    """Running nodes on the loopback. Each list has an item for each node."""

    endpoints: list[str]
    folders: list[Path]
    """Each is a node's working directory, with all its files."""
    token: str | None = field(repr=False)
    """An administrator's API token; None without access control."""

    @property
    def data_dirs(self) -> list[Path]:
        return [each / "data" for each in self.folders]

    @property
    def log_files(self) -> list[Path]:
        return [each / _LOG_FILE for each in self.folders]


@pytest.fixture(scope="session")
def stele_start() -> Iterator[Callable[..., Cluster]]:
    """A function `(nodes=1, **settings)` that starts a Cluster with these settings of `steled serve`.

    The nodes run until the end of the session, when their data is removed.
    """
    with ExitStack() as stack:

        def start(nodes: int = 1, **settings: object) -> Cluster:
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="stele-"))
            return stack.enter_context(_running_cluster(Path(folder), nodes, settings))

        yield start


@pytest.fixture(scope="session")
def stele_endpoint(stele_start: Callable[..., Cluster]) -> str:
    """The URL of a Stele node on the loopback. Its data is removed after the session."""
    return stele_start().endpoints[0]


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
def _running_cluster(folder: Path, nodes: int, settings: Mapping[str, object]) -> Iterator[Cluster]:
    from stele.common.system import IS_UNIX, needs_unix
    from stele.format.api_token import key_id_of, new_token, token_hash

    if not IS_UNIX:
        pytest.fail(needs_unix("the node of Stele's fixtures"), pytrace=False)
    if nodes < 1:
        raise ValueError(f"nodes: must be at least 1, got {nodes}")
    ports = _free_ports(2 * nodes)
    http_ports, raft_ports = ports[:nodes], ports[nodes:]
    names = ["test"] if nodes == 1 else [f"test{number}" for number in range(nodes)]
    token = new_token() if settings.get("access_control") else None
    cluster = Cluster([f"http://{_HOST}:{each}" for each in http_ports], [folder / n for n in names], token)
    _write_log_key(folder / "log-key.pem")
    shared = {
        "data_dir": "data",
        "log_key_file": folder / "log-key.pem",
        "insecure": True,
        "disk_reserve_mib": 64,
        "first_token": "" if token is None else f"{key_id_of(token)}:{token_hash(token)}",
        "peers": [
            f"{name},zone-{name},{_HOST}:{port},{url}"
            for name, port, url in zip(names, raft_ports, cluster.endpoints, strict=True)
        ],
        **settings,
    }
    with ExitStack() as stack:
        processes = []
        for name, http_port, raft_port in zip(names, http_ports, raft_ports, strict=True):
            own = {"node_id": name, "http_port": http_port, "raft_port": raft_port}
            processes.append(stack.enter_context(_running_node(folder / name, shared | own)))
        if failure := _wait_until_ready(processes, http_ports, token):
            number, why = failure
            logged = cluster.log_files[number].read_text(errors="replace")[-_LOG_SHOWN_CHARACTERS:]
            pytest.fail(f"the Stele node did not start: {why}. Its log ends:\n{logged}", pytrace=False)
        yield cluster


@contextmanager
def _running_node(folder: Path, settings: Mapping[str, object]) -> Iterator[subprocess.Popen[bytes]]:
    folder.mkdir()
    config_file, log_file = folder / "steled.toml", folder / _LOG_FILE
    # JSON's strings, numbers, booleans and arrays are also TOML's.
    lines = [
        f"{name} = {json.dumps(value, ensure_ascii=False, default=os.path.abspath)}\n"
        for name, value in settings.items()
        if value is not None
    ]
    config_file.write_text("".join(lines), encoding="utf-8")
    process = _start_node(config_file, log_file)
    try:
        yield process
    finally:
        # The data is thrown away, so nothing needs an orderly stop. The group includes the node's workers.
        if sys.platform != "win32" and process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def _start_node(config_file: Path, log_file: Path) -> subprocess.Popen[bytes]:
    from stele.common.tied_process import tied_command

    command, tie = tied_command("node.cli.main", "serve", "--config", str(config_file))
    with log_file.open("wb") as log:
        return subprocess.Popen(  # noqa: S603
            command,
            cwd=config_file.parent,
            env=_environment(),
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            # Ctrl-C, as in a debugger, must not stop the node; it ends with pytest, even after kill -9.
            start_new_session=True,
            preexec_fn=tie,
        )


def _environment() -> dict[str, str]:
    """The node's environment, without the settings and import paths of the project under test."""
    foreign = ("STELED_", "OTEL_", "PYTHONPATH")
    return {name: value for name, value in os.environ.items() if not name.startswith(foreign)}


def _free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((_HOST, 0))).getsockname()[1] for _ in range(count)]


def _write_log_key(path: Path) -> None:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    key = Ed25519PrivateKey.generate()
    path.touch(mode=0o600)
    path.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


def _wait_until_ready(
    processes: list[subprocess.Popen[bytes]], ports: list[int], token: str | None
) -> tuple[int, str] | None:
    """Return None once all nodes serve, or else the number of one that does not, and why."""
    deadline_s = time.monotonic() + _START_TIMEOUT_S
    for number, port in enumerate(ports):
        while not _is_ready(port, len(ports), token):
            for ended, process in enumerate(processes):
                if process.poll() is not None:
                    return ended, f"steled exited with code {process.returncode}"
            if time.monotonic() >= deadline_s:
                return number, f"steled was not ready after {_START_TIMEOUT_S:.0f} s"
            time.sleep(_START_POLL_S)
    return None


def _is_ready(port: int, nodes: int, token: str | None) -> bool:
    """Whether the node serves, knows the token, and has the keys of all nodes, which policies name."""
    headers = {} if token is None else {"Authorization": f"Bearer {token}"}
    try:
        with closing(HTTPConnection(_HOST, port, timeout=5)) as connection:
            for path in ("/readyz", "/v1/access/whoami", "/v1/cluster/keys"):
                connection.request("GET", path, headers=headers)
                response = connection.getresponse()
                body = response.read()
                if response.status != 200:
                    return False
    except (OSError, HTTPException):
        return False
    return len(json.loads(body)["replicas"]) == nodes
