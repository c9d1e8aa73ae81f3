"""Runs Stele nodes on the loopback interface, by default three, with `steled demo`."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from importlib.metadata import version
from pathlib import Path
from typing import Any

from bench import bulk, limits, processes
from bench.connection import Address, BenchmarkError, ask, request
from bench.documents import DOCUMENT, DOCUMENT_BYTES, key
from bench.peer import Load

NODES = 3
LEDGER = "/v1/ledgers/bench"
TABLE = f"{LEDGER}/tables/transfers"
# Bulk loads have their own ledger, because their speed depends on the number of keys in it.
BULK_LEDGER = "/v1/ledgers/bulk"
BULK_PATH = f"{BULK_LEDGER}/bulk?table=transfers"


class Stele:
    name = "stele"
    loads: Sequence[Load] = (
        *(Load("bulk load, new documents", streams) for streams in limits.BULK_STREAMS),
        Load("bulk load, documents again", 1, again=True),
    )

    def __init__(
        self,
        folder: Path,
        *,
        nodes: int = NODES,
        insecure: bool = False,
        seals: bool = True,
        python_path: str | None = None,
        commit: str | None = None,
    ) -> None:
        """`python_path` has the packages of another build, and `commit` names that build in reports."""
        self._python_path = python_path
        self.folder = folder
        self._nodes = nodes
        self._flags = ["--insecure"] if insecure else []
        self._flags += [] if seals else ["--seal-interval-s", "0"]
        # Node i serves HTTP on the base port plus i, and replicates on the port 100 above.
        self._port = processes.free_ports(*range(nodes), *range(100, 100 + nodes))
        self._ready_file = folder / "ready.json"
        self._demo: subprocess.Popen[bytes] | None = None
        self._loads = 0
        self.version = version("stele-server")
        if commit is not None:
            self.name, self.version = f"stele at {commit}", "from git"
        command = f"steled demo --nodes {nodes} --data … --port {self._port}"
        self.command = " ".join([command, *self._flags])

    async def start(self) -> None:
        steled = Path(sys.executable).with_name("steled")
        options = {"--nodes": self._nodes, "--data": self.folder / "data", "--port": self._port}
        arguments = [str(part) for option in options.items() for part in option] + self._flags
        self._demo = processes.start(
            [str(steled), "demo", *arguments, "--ready-file", str(self._ready_file)],
            self.folder / "demo.log",
            self._python_path,
        )
        deadline_s = time.monotonic() + limits.START_TIMEOUT_S
        while not self._ready_file.exists():
            if self._demo.poll() is not None or time.monotonic() > deadline_s:
                raise BenchmarkError(f"steled demo did not start; see {self.folder / 'demo.log'}")
            await asyncio.sleep(0.1)
        await self._create(LEDGER)
        await self._create(BULK_LEDGER)

    async def _create(self, ledger_path: str) -> None:
        leader = await self.leader()
        for path in (ledger_path, f"{ledger_path}/tables/transfers"):
            status, body = await ask(leader, request("PUT", path, b"{}"))
            if status not in (200, 201):
                raise BenchmarkError(f"PUT {path}: {status} {body[:300]!r}")

    def stop(self) -> None:
        if self._demo is not None:
            processes.stop([self._demo])

    def _ready(self) -> dict[str, Any]:
        told: dict[str, Any] = json.loads(self._ready_file.read_text())
        return told

    async def leader(self) -> Address:
        first = address_of(self._ready()["nodes"][0]["http"])
        deadline_s = time.monotonic() + limits.START_TIMEOUT_S
        while time.monotonic() < deadline_s:
            status, body = await ask(first, request("GET", "/v1/cluster"))
            cluster = json.loads(body) if status == 200 else {}
            for node in cluster.get("members", []):
                if node["id"] == cluster["leader"]:
                    return address_of(node["http"])
            await asyncio.sleep(0.1)
        raise BenchmarkError("no Stele node leads")

    async def follower(self) -> tuple[str, int]:
        """Id and process id of a follower, to which clients are not sent."""
        chosen = await self._follower()
        return chosen["id"], chosen["pid"]

    async def _follower(self) -> dict[str, Any]:
        leader = await self.leader()
        return next(each for each in reversed(self._ready()["nodes"]) if address_of(each["http"]) != leader)

    async def restart_follower(self) -> Address:
        """The demo starts the node again after a fifth of a second."""
        chosen = await self._follower()
        os.kill(chosen["pid"], signal.SIGKILL)
        return address_of(chosen["http"])

    async def has_applied(self, member: Address, number: int) -> bool:
        status, _ = await ask(member, request("GET", f"{TABLE}/documents/{key(number)}?consistency=snapshot"))
        return status == 200

    def data_folders(self) -> Sequence[Path]:
        return [self.folder / "data" / node["id"] for node in self._ready()["nodes"]]

    async def leader_pid(self) -> int:
        leader = await self.leader()
        pid: int = next(each["pid"] for each in self._ready()["nodes"] if address_of(each["http"]) == leader)
        return pid

    def pids(self) -> Sequence[int]:
        return [node["pid"] for node in self._ready()["nodes"]]

    def processor_s(self) -> float:
        """Of the demo with its gateway, nodes and workers."""
        return 0.0 if self._demo is None else processes.tree_processor_s(self._demo.pid)

    def dsn(self, ledger: str) -> str:
        """The address of a ledger at the demo's gateway, which starts at the first connection."""
        gateway = self._ready()["nodes"][0].get("postgres")
        if gateway is None:
            raise BenchmarkError("the demo has no gateway: install the extra `gateway`")
        return f"postgresql://bench@{gateway}/{ledger}"

    def replication_ports(self) -> Sequence[int]:
        return range(self._port + 100, self._port + 100 + self._nodes)

    def puts(self) -> Sequence[bytes]:
        return [self.put(number) for number in range(limits.KEYS)]

    @staticmethod
    def put(number: int) -> bytes:
        return request("PUT", f"{TABLE}/documents/{key(number)}", DOCUMENT_BYTES)

    def get(self, number: int) -> bytes:
        # Reads are linearizable by default.
        return request("GET", f"{TABLE}/documents/{key(number)}")

    async def write_batch(self, numbers: range) -> None:
        path, load_id = f"{LEDGER}/bulk?table=transfers", f"batch-{key(numbers.start)}"
        await bulk.load_stream(await self.leader(), path, load_id, numbers.start, len(numbers))

    async def load(self, load: Load, documents: int, seconds: float) -> bulk.Loaded:
        """New documents go to an empty ledger, so that all loads have the same start."""
        if not load.again:
            self._loads += 1
            await self._create(f"{BULK_LEDGER}{self._loads}")
        path = f"{BULK_LEDGER}{self._loads}/bulk?table=transfers"
        return await bulk.load(self.leader, path, streams=load.streams, documents=documents)

    async def check_document(self, number: int) -> None:
        status, body = await ask(await self.leader(), self.get(number))
        if status != 200 or json.loads(body)["data"] != DOCUMENT:
            raise BenchmarkError(f"Stele did not give back what was written: {status} {body[:300]!r}")


def address_of(http: str) -> Address:
    """The address in ``http://host:port`` or ``host:port``."""
    host, _, port = http.removeprefix("http://").rstrip("/").rpartition(":")
    return Address(host, int(port))
