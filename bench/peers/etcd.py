"""etcd with three members on the loopback, over its JSON gateway.

The gateway requires keys and values in base64:
https://etcd.io/docs/v3.6/dev-guide/api_grpc_gateway/
"""

import asyncio
import json
import shutil
import subprocess
from base64 import b64encode
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from bench import limits
from bench.common import processes
from bench.common.cluster import until
from bench.common.code import ROOT
from bench.common.connection import Address, BenchmarkError, ask, ask_in_turn, request
from bench.common.documents import DOCUMENT_BYTES, key

MEMBERS = 3
HOW_TO_BUILD = "make programs PROGRAMS=etcd"
_BUILT = ROOT / "var" / "programs" / "etcd"
_VALUE = b64encode(DOCUMENT_BYTES)


def program() -> str | None:
    """The release that `HOW_TO_BUILD` has built, or else the one on the PATH."""
    return shutil.which("etcd", path=_BUILT) or shutil.which("etcd")


class Etcd:
    """Implements `bench.peers.peer.Peer`."""

    def __init__(self, program: str, folder: Path) -> None:
        self._program, self._folder = program, folder
        self._port = processes.free_ports(*range(2 * MEMBERS))
        self._members: list[subprocess.Popen[bytes]] = []
        told = subprocess.run([program, "--version"], capture_output=True, text=True, check=True)
        self.name = f"etcd {told.stdout.splitlines()[0].removeprefix('etcd Version: ')}"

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
        await until(self._has_leader, f"etcd to start in {self._folder}", limits.START_TIMEOUT_S)

    async def _has_leader(self) -> bool:
        with suppress(OSError, BenchmarkError):
            return bool(await self.leader())
        return False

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

    def processor_s(self) -> float:
        return sum(map(processes.processor_s, self.pids()))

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

    async def check_document(self, number: int) -> None:
        status, body = await ask(await self.leader(), self.get(number))
        if status != 200 or _VALUE not in body:
            raise BenchmarkError(f"etcd did not give back what was written: {status} {body[:300]!r}")


@asynccontextmanager
async def started(program: str, folder: Path) -> AsyncIterator[Etcd]:
    await asyncio.to_thread(folder.mkdir)
    members = Etcd(program, folder)
    try:
        await members.start()
        yield members
    finally:
        members.stop()


def encoded_key(number: int) -> bytes:
    return b64encode(key(number).encode())


def put_body(number: int) -> bytes:
    return b'{"key":"%b","value":"%b"}' % (encoded_key(number), _VALUE)


def transaction_body(numbers: range) -> bytes:
    puts = (b'{"requestPut":%b}' % put_body(number) for number in numbers)
    return b'{"success":[%b]}' % b",".join(puts)
