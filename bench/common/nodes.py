"""Runs single nodes and commands with the code of any commit, and reads what a node uses."""

import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import Self

from bench import limits
from bench.common import processes
from bench.common.code import Code
from bench.common.connection import Address, BenchmarkError, ask, request
from bench.common.rounds import came_to_rest
from stele.client import Client, Ledger, TrustPolicy

UNLIMITED_MIB_S = 10_000
"""As `catch_up_rate_mib_s`, it lets snapshots and backups run at full speed."""

_HOST = "127.0.0.1"
# Releases search for expired contents only every ten minutes, and have no setting for that.
_SERVE_AND_EXPIRE = (
    "import runpy, node.upkeep.retention_expiry as expiry; expiry.EXPIRY_INTERVAL_S = 0.5; "
    "runpy.run_module('node.cli.main', run_name='__main__')"
)


class CommandFailed(BenchmarkError):
    """A command of `stele` has ended with an error."""


class Node:
    """A node on loopback, whose `folder` has or gets its data. Leaving the context kills it."""

    def __init__(
        self,
        code: Code,
        folder: Path,
        log_key_file: Path,
        node_id: str = "n0",
        ports: tuple[int, int] = (0, 0),
        *,
        host: str = _HOST,
        ends_with_parent: bool = False,
    ) -> None:
        """`ports` are for HTTP and replication; 0 takes a free port.

        With `ends_with_parent`, the kernel kills the node when the thread that started it ends.
        """
        self._wrapper = ("setpriv", "--pdeathsig", "KILL") if ends_with_parent else ()
        self.code, self.folder, self.log_key_file, self.id = code, folder, log_key_file, node_id
        self.data, self.log = folder / "data", folder / "node.log"
        self._ports = [_reserved_port(host, each) for each in ports]
        self.http, self.raft = (Address(host, each.getsockname()[1]) for each in self._ports)
        self._process: subprocess.Popen[bytes] | None = None
        self._memory_bytes = 0
        self.command_memory_bytes = 0
        """The highest resident memory of the last command, without its workers."""
        folder.mkdir(parents=True, exist_ok=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop(signal.SIGKILL)
        for each in self._ports:
            each.close()

    @property
    def peer(self) -> str:
        return f"{self.id},zone-{self.id},{self.raft.host}:{self.raft.port},{self.http.url}"

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    @property
    def exit_status(self) -> int | None:
        """The status with which the node last ended, negative for a signal. None while it runs."""
        return None if self._process is None else self._process.poll()

    @property
    def pid(self) -> int:
        if self._process is None or self._process.poll() is not None:
            raise BenchmarkError(f"node {self.id} does not run: {self.log.read_text()[-1000:]}")
        return self._process.pid

    async def start(self, *, clock: Mapping[str, str] | None = None, **settings: object) -> None:
        """Wait until the node serves. With the environment of a `clock`, it also expires contents at once."""
        self.launch(clock=clock, **settings)
        deadline_s = monotonic() + limits.WAIT_S
        while not await self.is_ready(joins="join" in settings):
            if monotonic() > deadline_s:
                raise BenchmarkError(f"node {self.id} did not start: {self.log.read_text()[-1000:]}")
            await asyncio.sleep(0.05)

    def settings(self) -> dict[str, object]:
        return {
            "node_id": self.id,
            "data_dir": str(self.data),
            "log_key_file": str(self.log_key_file),
            "http_port": self.http.port,
            "raft_port": self.raft.port,
            "peers": [self.peer],
            "insecure": True,
        }

    def write_settings(self, **settings: object) -> Path:
        file, settings = self.folder / "steled.toml", self.settings() | settings
        file.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()))
        return file

    def launch(self, *, clock: Mapping[str, str] | None = None, **settings: object) -> None:
        """Like `start`, without waiting."""
        file = self.write_settings(**settings)
        program = ("-m", "node.cli.main") if clock is None else ("-c", _SERVE_AND_EXPIRE)
        command = [*self._wrapper, sys.executable, "-P", *program, "serve", "--config", str(file)]
        self._process = processes.start(
            command, self.log, environment=self.environment(self.code) | {**(clock or {})}
        )

    async def get(self, path: str) -> tuple[int, bytes]:
        return await ask(self.http, request("GET", path))

    async def is_ready(self, *, joins: bool = False) -> bool:
        """A node that `joins` need only respond. Raises BenchmarkError if the node has ended."""
        self.memory_bytes()
        try:
            status, _ = await self.get("/readyz")
        except (ConnectionError, TimeoutError, BenchmarkError):
            return False
        return joins or status == 200

    def stop(self, by: signal.Signals = signal.SIGTERM) -> None:
        if self._process is not None and self._process.poll() is None:
            self.memory_bytes()
            self._process.send_signal(by)
            processes.stop([self._process])

    def client(self, trust: TrustPolicy | None = None) -> Client:
        url, token, tls = self.http.url, self.http.token, self.http.tls
        return Client(url, token=token, tls=tls, timeout_s=limits.WAIT_S, only_these=True, trust=trust)

    async def stele(self, *arguments: object, timeout_s: float = limits.WAIT_S) -> str:
        """The output of a command. Raises CommandFailed, and TimeoutError."""
        options = ("--endpoints", self.http.url, "--timeout-s", limits.WAIT_S)
        return await self.command("stele.cli", *arguments, *options, timeout_s=timeout_s)

    async def steled(self, *arguments: object) -> str:
        """Like `stele`, for the commands that work on a whole store."""
        return await self.command("node.cli.main", *arguments, timeout_s=limits.WHOLE_STORE_WAIT_S)

    async def _watch_memory(self, process: asyncio.subprocess.Process) -> None:
        self.command_memory_bytes = 0
        while process.returncode is None:
            with suppress(OSError, KeyError):  # It has just ended.
                self.command_memory_bytes = processes.memory_bytes(process.pid)[1]
            await asyncio.sleep(0.02)

    async def command(
        self,
        module: str,
        *arguments: object,
        code: Code | None = None,
        timeout_s: float = limits.WAIT_S,
    ) -> str:
        """Like `stele`, for any program of the node's commit, or of `code`."""
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", module, *map(str, arguments)),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=self.environment(code or self.code),
        )
        watching = asyncio.create_task(self._watch_memory(process))
        try:
            async with asyncio.timeout(timeout_s):
                output, errors = await process.communicate()
        finally:
            watching.cancel()
            if process.returncode is None:
                process.kill()
                await process.wait()
        if process.returncode:
            raise CommandFailed(f"{errors.decode()} (exit code {process.returncode})")
        return output.decode()

    def environment(self, code: Code) -> dict[str, str]:
        """The caller's settings could name another cluster or data directory."""
        kept = {name: value for name, value in os.environ.items() if not name.startswith("STELE")}
        return kept | {"PYTHONPATH": code.python_path, "STELE_STATE_DIR": str(self.folder / "state")}

    def processor_s(self) -> float:
        """Of the node and its workers, including those that have ended."""
        return processes.tree_processor_s(self.pid)

    def memory_bytes(self) -> int:
        """The highest resident memory of the node without its workers, over all its starts."""
        with suppress(KeyError):  # It is just ending.
            self._memory_bytes = max(self._memory_bytes, processes.memory_bytes(self.pid)[1])
        return self._memory_bytes

    def reset_memory(self) -> None:
        """Forget the highest resident memory of the node and its workers."""
        self._memory_bytes = 0
        if self.is_running:
            processes.reset_highest_memory(self.pid)
            for worker in processes.children(self.pid):
                with suppress(OSError):  # It has just ended.
                    processes.reset_highest_memory(worker)

    def snapshots(self) -> int:
        """The number of snapshots that the node has begun to install, over all its starts."""
        return self.log.read_text().count('"event": "installing a snapshot"')

    def worker_memory_bytes(self) -> int:
        """The highest resident memory of any running worker."""
        highest = 0
        for worker in processes.children(self.pid):
            with suppress(OSError, KeyError):  # It has just ended.
                highest = max(highest, processes.memory_bytes(worker)[1])
        return highest

    async def settle(self) -> None:
        """Wait until the node has finished its seals and compactions."""
        if not await came_to_rest([self], limits.WAIT_S, limits.SETTLED_CORES_MAX):
            raise BenchmarkError(f"node {self.id} was still busy after {limits.WAIT_S:g} s")


async def documents_in(ledger: Ledger, table: str) -> int:
    return next(each.documents for each in (await ledger.usage()).tables if each.table == table)


def _reserved_port(host: str, port: int) -> socket.socket:
    """A socket that does not listen. The node can bind its port, but the kernel does not assign it again."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind((host, port))
    return reserved
