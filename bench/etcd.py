"""etcd with three members on the loopback, over its JSON gateway.

The gateway requires keys and values in base64:
https://etcd.io/docs/v3.6/dev-guide/api_grpc_gateway/
"""

import asyncio
import json
import shutil
import subprocess
import time
from base64 import b64encode
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from bench import limits, processes
from bench.bulk import Loaded
from bench.connection import Address, BenchmarkError, ask, ask_in_turn, measure, request
from bench.documents import DOCUMENT_BYTES, key
from bench.peer import Load

MEMBERS = 3
HOW_TO_BUILD = "make programs PROGRAMS=etcd"
_BUILT = Path(__file__).resolve().parents[1] / "var" / "programs" / "etcd"
_VALUE = b64encode(DOCUMENT_BYTES)


def program() -> str | None:
    """The release that `HOW_TO_BUILD` has built, or else the one on the PATH."""
    return shutil.which("etcd", path=_BUILT) or shutil.which("etcd")


class Etcd:
    name = "etcd"
    loads: Sequence[Load] = tuple(
        Load("transactions of 128 puts", streams) for streams in limits.BULK_STREAMS
    )

    def __init__(self, program: str, folder: Path) -> None:
        self._program, self._folder = program, folder
        self._port = processes.free_ports(*range(2 * MEMBERS))
        self._members: list[subprocess.Popen[bytes]] = []
        told = subprocess.run([program, "--version"], capture_output=True, text=True, check=True)
        self.version = told.stdout.splitlines()[0].removeprefix("etcd Version: ")
        self.command = f"three times: etcd --quota-backend-bytes {limits.ETCD_QUOTA_BYTES} …, JSON gateway"

    def _client_port(self, number: int) -> int:
        return self._port + number

    def _peer_url(self, number: int) -> str:
        return f"http://127.0.0.1:{self._port + MEMBERS + number}"

    def _launch(self, number: int) -> subprocess.Popen[bytes]:
        client_url = f"http://127.0.0.1:{self._client_port(number)}"
        options = {
            "name": f"m{number}",
            "data-dir": str(self.data_folders()[number]),
            "listen-client-urls": client_url,
            "advertise-client-urls": client_url,
            "listen-peer-urls": self._peer_url(number),
            "initial-advertise-peer-urls": self._peer_url(number),
            "initial-cluster": ",".join(f"m{each}={self._peer_url(each)}" for each in range(MEMBERS)),
            "initial-cluster-state": "new",
            "log-level": "error",
            "quota-backend-bytes": str(limits.ETCD_QUOTA_BYTES),
        }
        command = [self._program, *(f"--{name}={value}" for name, value in options.items())]
        return processes.start(command, self._folder / f"m{number}.log")

    async def start(self) -> None:
        for number in range(MEMBERS):
            self._members.append(self._launch(number))
        deadline_s = time.monotonic() + limits.START_TIMEOUT_S
        while time.monotonic() < deadline_s:
            try:
                await self.leader()
                return
            except (OSError, BenchmarkError):
                await asyncio.sleep(0.1)
        raise BenchmarkError(f"etcd did not start; see {self._folder}")

    def stop(self) -> None:
        processes.stop(self._members)

    async def leader(self) -> Address:
        for number in range(MEMBERS):
            address = Address("127.0.0.1", self._client_port(number))
            try:
                status, body = await ask(address, request("POST", "/v3/maintenance/status", b"{}"))
            except ConnectionRefusedError:  # The member is starting.
                continue
            told: dict[str, Any] = json.loads(body) if status == 200 else {}
            if told and told.get("leader", "0") == told["header"]["member_id"]:
                return address
        raise BenchmarkError("no etcd member leads")

    def pids(self) -> Sequence[int]:
        return [member.pid for member in self._members]

    def data_folders(self) -> Sequence[Path]:
        return [self._folder / f"m{number}" for number in range(MEMBERS)]

    async def restart_follower(self) -> Address:
        leader = await self.leader()
        number = max(each for each in range(MEMBERS) if self._client_port(each) != leader.port)
        self._members[number].kill()
        self._members[number].wait()
        self._members[number] = self._launch(number)
        return Address(leader.host, self._client_port(number))

    async def has_applied(self, member: Address, number: int) -> bool:
        asked = b'{"key":"%b","serializable":true}' % encoded_key(number)
        status, body = await ask(member, request("POST", "/v3/kv/range", asked))
        return status == 200 and _VALUE in body

    def puts(self) -> Sequence[bytes]:
        return [self.put(number) for number in range(limits.KEYS)]

    def put(self, number: int) -> bytes:
        return request("POST", "/v3/kv/put", put_body(number))

    def get(self, number: int) -> bytes:
        # Reads are linearizable unless "serializable" is set.
        return request("POST", "/v3/kv/range", b'{"key":"%b"}' % encoded_key(number))

    async def write_batch(self, numbers: range) -> None:
        leader, size = await self.leader(), limits.ETCD_TRANSACTION_OPERATIONS
        bodies = (transaction_body(numbers[at : at + size]) for at in range(0, len(numbers), size))
        for status, body in await ask_in_turn(
            leader, (request("POST", "/v3/kv/txn", each) for each in bodies)
        ):
            if status != 200:
                raise BenchmarkError(f"etcd refused a transaction: {status} {body[:300]!r}")

    async def load(self, load: Load, documents: int, seconds: float) -> Loaded:
        """etcd has no bulk load: use the largest allowed transactions over parallel connections."""
        size = limits.ETCD_TRANSACTION_OPERATIONS
        bodies = (
            transaction_body(range(first, first + size)) for first in range(0, limits.KEYS - size, size)
        )
        requests = [request("POST", "/v3/kv/txn", body) for body in bodies]
        result = await measure(await self.leader(), requests, connections=load.streams, seconds=seconds)
        if result.refused:
            raise BenchmarkError(f"etcd refused a transaction: {result.first_refusal}")
        return Loaded(size * len(result.latencies_s), result.elapsed_s)

    async def check_document(self, number: int) -> None:
        status, body = await ask(await self.leader(), self.get(number))
        if status != 200 or _VALUE not in body:
            raise BenchmarkError(f"etcd did not give back what was written: {status} {body[:300]!r}")


def encoded_key(number: int) -> bytes:
    return b64encode(key(number).encode())


def put_body(number: int) -> bytes:
    return b'{"key":"%b","value":"%b"}' % (encoded_key(number), _VALUE)


def transaction_body(numbers: range) -> bytes:
    puts = (b'{"requestPut":%b}' % put_body(number) for number in numbers)
    return b'{"success":[%b]}' % b",".join(puts)
