"""Runs immudb on the loopback interface, with synced writes, and without its other servers."""

import asyncio
import os
import secrets
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from bench import limits
from bench.common import processes
from bench.common.cluster import until
from bench.common.connection import BenchmarkError

_HOST = "127.0.0.1"
_SERVER = (
    "--synced=true --metrics-server=false --no-histograms --web-server=false --pgsql-server=false "
    "--session-timeout 1h --max-session-inactivity-time 1h"
)
_TUNED = "--max-commit-concurrency 64 --embedded-values --prealloc-files --sync-frequency"
_SYNC_WAIT = {1: "0ms", 3: "1ms"}
"""By the number of nodes. With the default of 20 ms, a write first waits for others that share its sync."""
_PRIMARY = "--replication-sync-enabled --replication-sync-acks 1"
_REPLICA = (
    f"--replication-sync-enabled --replication-is-replica --replication-primary-host {_HOST} "
    "--replication-primary-database shop --replication-primary-username immudb "
    "--replication-prefetch-tx-buffer-size 1000 --replication-commit-concurrency 100"
)


class Programs(NamedTuple):
    """What the caller has installed."""

    server: Path
    admin: Path
    python: Path

    @classmethod
    def checked(cls, server: Path, python: Path | None) -> "Programs":
        """Raises BenchmarkError if a program is missing."""
        admin = server.resolve().with_name("immuadmin")
        found = cls(server.resolve(), admin, (python or Path(sys.executable)).absolute())
        for each in found:
            if not each.is_file() or not os.access(each, os.X_OK):
                raise BenchmarkError(f"{each} is not a program")
        if subprocess.run([found.python, "-c", "import immudb"], capture_output=True, check=False).returncode:
            raise BenchmarkError(
                f"{found.python} cannot import immudb: install immudb-py in a virtual environment, "
                "and give its Python with --immudb-python"
            )
        return found

    def version(self) -> str:
        told = subprocess.run([self.server, "version"], capture_output=True, text=True, check=True)
        return " ".join((told.stdout + told.stderr).split()[:2])


class Immudb:
    """One server, or a primary whose commits wait for one of two replicas."""

    def __init__(self, programs: Programs, folder: Path, count: int) -> None:
        self._programs, self._folder, self._count = programs, folder, count
        self._port = processes.free_ports(*range(count))
        self._servers: list[subprocess.Popen[bytes]] = []
        self.address, self.password = f"{_HOST}:{self._port}", f"Bench-{secrets.token_hex(8)}-0"
        self.data = folder / "data0" / "shop"
        # So that no settings of the caller apply.
        self._settings = folder / "none.toml"
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith("IMMU")}

    async def start_all(self) -> None:
        self._settings.touch()
        self._servers = []
        for number in range(self._count):
            place = (
                "--dir",
                self._folder / f"data{number}",
                "--address",
                _HOST,
                "--port",
                self._port + number,
            )
            command = (self._programs.server, "--config", self._settings, *place, *_SERVER.split())
            log, variables = self._folder / f"{number}.log", {"IMMUDB_ADMIN_PASSWORD": self.password}
            self._servers.append(
                processes.start([*map(str, command)], log, environment=self._environment | variables)
            )
        await until(self._listens, f"immudb to start in {self._folder}", limits.WAIT_S, period_s=0.01)

    async def _listens(self) -> bool:
        if any(each.poll() is not None for each in self._servers):
            raise BenchmarkError(f"immudb has ended: see the logs in {self._folder}")
        with suppress(ConnectionRefusedError):
            for number in range(self._count):
                (await asyncio.open_connection(_HOST, self._port + number))[1].close()
            return True
        return False

    def create_database(self, *, is_tuned: bool) -> None:
        settings = [*_TUNED.split(), _SYNC_WAIT[self._count]] if is_tuned else []
        source = f"--replication-primary-port {self._port} --replication-primary-password {self.password}"
        for number in range(self._count):
            role = "" if self._count == 1 else f"{_REPLICA} {source}" if number else _PRIMARY
            self._administer(number, "login", "immudb")
            self._administer(number, "database", "create", "shop", *role.split(), *settings)

    def _administer(self, number: int, *words: str) -> None:
        place = ("-a", _HOST, "-p", self._port + number, "--tokenfile", self._folder / f"token{number}")
        command = map(str, (self._programs.admin, *words, "--config", self._settings, *place))
        done = subprocess.run(
            [*command],
            input=self.password,
            cwd=self._folder,
            env=self._environment,
            capture_output=True,
            text=True,
            check=False,
            timeout=limits.START_TIMEOUT_S,
        )
        if done.returncode:
            raise BenchmarkError(f"immuadmin {words[0]}: {(done.stdout + done.stderr)[-600:]}")

    def pids(self) -> Sequence[int]:
        return [each.pid for each in self._servers]

    def processor_s(self) -> float:
        return sum(map(processes.processor_s, self.pids()))

    def send(self, sent: signal.Signals) -> None:
        for each in self._servers:
            each.send_signal(sent)

    def kill(self) -> None:
        self.send(signal.SIGKILL)
        processes.stop(self._servers)


@asynccontextmanager
async def started(programs: Programs, folder: Path, count: int, *, is_tuned: bool) -> AsyncIterator[Immudb]:
    await asyncio.to_thread(folder.mkdir)
    system = Immudb(programs, folder, count)
    try:
        await system.start_all()
        await asyncio.to_thread(system.create_database, is_tuned=is_tuned)
        yield system
    finally:
        system.kill()
