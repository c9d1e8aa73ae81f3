"""Clusters of one real node, and the commands of their operator.

Nodes are forked from a process that has imported the server, and commands run in this process, because
imports would otherwise take most of a seed's time.
"""

from __future__ import annotations

import gc
import io
import json
import math
import multiprocessing
import os
import signal
import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, redirect_stderr, redirect_stdout
from functools import partial
from http.client import HTTPConnection
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from chaos.lab.access import TOKEN
from chaos.model.exchange import Answer, Wrong
from node.cli import main as server
from stele.cli import main as command_line
from stele.client import BlockingClient, TrustPolicy
from stele.format.api_token import key_id_of, token_hash

TIMEOUT_S = 30.0
_POLL_S = 0.05
_HOST = "127.0.0.1"
_EXPIRY_MODULE = "node.upkeep.retention_expiry"
_EXPIRY_INTERVAL_S = 0.1
"""Setting the wall clock does not shorten the pause between two searches for expired contents."""
_STEPS_MODULE = "node.upkeep.clock_steps"
_ARCHIVER_POLL_S = 0.1
"""Each erasure waits for the archiver."""

_forks = multiprocessing.get_context("forkserver")
_forks.set_forkserver_preload([__name__, "node.app", "node.cli.serve_command"])


class Finished(NamedTuple):
    """A command that has ended."""

    code: int
    output: str
    errors: str


def wait_until(is_done: Callable[[], object], what: str) -> None:
    """Raises Wrong after TIMEOUT_S."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while not is_done():
        if time.monotonic() > deadline_s:
            raise Wrong(f"timed out waiting until {what}")
        time.sleep(_POLL_S)


def stele(*arguments: object) -> str:
    """The output of a command. Raises Wrong if it fails."""
    return _output(command_line.run, arguments)


def steled(*arguments: object) -> str:
    """Like `stele`."""
    return _output(partial(server.app, exit_on_error=False), arguments)


def _output(run: Callable[[list[str]], int | None], arguments: Sequence[object]) -> str:
    code, output, errors = _finish(run, arguments)
    if code:
        raise Wrong(f"`{arguments[0]} {arguments[1]}` exits with {code}: {errors}")
    return output


def _finish(run: Callable[[list[str]], int | None], arguments: Sequence[object]) -> Finished:
    out, errors = (io.TextIOWrapper(io.BytesIO(), "utf-8") for _ in range(2))
    with redirect_stdout(out), redirect_stderr(errors):
        code = run([*map(str, arguments)])
    out.seek(0)
    errors.seek(0)
    return Finished(code or 0, out.read(), errors.read())


class Node:
    """A cluster of one node with access control, whose id is the name of its folder."""

    def __init__(self, folder: Path, cluster: str, log_key: bytes | None = None) -> None:
        self.folder, self.cluster = folder, cluster
        self.data, self.log_key_file = folder / "data", folder / "log-key.pem"
        self._running = ExitStack()
        self._sockets = [_reserved_port(), _reserved_port()]
        self._port, raft_port = (each.getsockname()[1] for each in self._sockets)
        self._url = f"http://{_HOST}:{self._port}"
        self._options = ("--endpoints", self._url, "--token-file", folder / "token")
        settings = {
            "node_id": folder.name,
            "cluster": cluster,
            "data_dir": str(self.data),
            "log_key_file": str(self.log_key_file),
            "http_port": self._port,
            "raft_port": raft_port,
            "peers": [f"{folder.name},zone-a,{_HOST}:{raft_port},{self._url}"],
            "insecure": True,
            "access_control": True,
            "first_token": f"{key_id_of(TOKEN)}:{token_hash(TOKEN)}",
            "disk_reserve_mib": 64,
        }
        folder.mkdir()
        for name, content in {
            "steled.toml": "".join(
                f"{key} = {json.dumps(each)}\n" for key, each in settings.items()
            ).encode(),
            "log-key.pem": log_key or _new_key(),
            "token": TOKEN.encode(),
        }.items():
            (folder / name).touch(0o600)
            (folder / name).write_bytes(content)

    def start(self, prepare: Callable[[Path], None] | None = None) -> None:
        """The node's process first calls `prepare` with its folder."""
        process = _forks.Process(target=_serve, args=(self.folder, prepare))
        process.start()
        self._running.callback(process.join)
        self._running.callback(process.kill)

        def is_ready() -> bool:
            if not process.is_alive():
                raise Wrong(f"the node has ended: {(self.folder / 'log').read_text()[-1_000:]}")
            try:
                return all(self.ask("GET", each).status == 200 for each in ("/readyz", "/v1/ledgers/$system"))
            except ConnectionError:
                return False

        wait_until(is_ready, "the node is ready")

    def follow(self, *arguments: object) -> None:
        """Starts `stele backup follow`."""
        command = [*map(str, ("backup", "follow", *arguments, *self._options))]
        process = _forks.Process(target=_follow, args=(self.folder, command))
        process.start()
        self._running.callback(process.join)
        self._running.callback(process.kill)

    def kill(self) -> None:
        """Closes the node's clients, and kills the node and its archiver."""
        self._running.close()

    def close(self) -> None:
        self.kill()
        for each in self._sockets:
            each.close()

    def client(self, policy: str, token: str = TOKEN) -> BlockingClient:
        client = BlockingClient(self._url, token=token, trust=TrustPolicy.parse(policy), timeout_s=TIMEOUT_S)
        return self._running.enter_context(client)

    def ask(self, method: str, path: str, body: bytes | None = None) -> Answer:
        """Sends a request for which the client has no method."""
        with closing(HTTPConnection(_HOST, self._port, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, body, {"Authorization": f"Bearer {TOKEN}"})
            response = connection.getresponse()
            return Answer(response.status, {}, response.read())

    def stele(self, *arguments: object) -> str:
        return stele(*arguments, *self._options)

    def try_stele(self, *arguments: object) -> Finished:
        """Runs a command that may fail."""
        return _finish(command_line.run, (*arguments, *self._options))

    def steled(self, *arguments: object) -> str:
        return steled(*arguments, "--config", self.folder / "steled.toml")


def _reserved_port() -> socket.socket:
    """A socket that does not listen. The node can bind its port, but the kernel gives it to nobody else."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind((_HOST, 0))
    return reserved


def _begin_process(log_file: Path) -> None:
    with log_file.open("ab") as log:
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    gc.freeze()  # A collection would copy all inherited pages.
    threading.Thread(target=_end_with_parent, daemon=True).start()


def _follow(folder: Path, command: list[str]) -> None:
    _begin_process(folder / "archiver.log")
    os.environ["STELE_STATE_DIR"] = str(folder / "archiver-state")
    vars(import_module("stele.backup.follow"))["POLL_S"] = _ARCHIVER_POLL_S
    command_line.run(command)


def _serve(folder: Path, prepare: Callable[[Path], None] | None) -> None:
    _begin_process(folder / "log")
    # Each node starts a query worker, which would otherwise compile its modules again.
    if os.environ.pop("PYTHONDONTWRITEBYTECODE", None):
        os.environ["PYTHONPYCACHEPREFIX"] = str(Path.cwd() / "bytecode")
    if find_spec(_EXPIRY_MODULE):  # A release may be under test.
        vars(import_module(_EXPIRY_MODULE))["EXPIRY_INTERVAL_S"] = _EXPIRY_INTERVAL_S
    if find_spec(_STEPS_MODULE):  # Here a step of the clock stands for days that pass.
        vars(import_module(_STEPS_MODULE))["STEP_S_MAX"] = math.inf
    if prepare is not None:
        prepare(folder)
    server.main(["serve", "--config", str(folder / "steled.toml")])


def _new_key() -> bytes:
    return Ed25519PrivateKey.generate().private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _end_with_parent() -> None:
    if parent := multiprocessing.parent_process():
        parent.join()
        signal.raise_signal(signal.SIGKILL)
