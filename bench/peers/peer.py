"""The interface of a database that gets plain HTTP requests, and Stele behind it."""

import asyncio
import json
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from bench.common import bulk
from bench.common.cluster import Cluster
from bench.common.code import THIS
from bench.common.connection import Address, BenchmarkError, ask, request
from bench.common.documents import BULK_PATH, DOCUMENT, TABLE_PATH, key, put
from bench.common.rounds import Running
from stele.client import SteleError


class Peer(Running, Protocol):
    """A running cluster of three nodes on the loopback interface."""

    name: str

    async def leader(self) -> Address:
        """The HTTP address of the current leader. Raises BenchmarkError."""
        ...

    def pids(self) -> Sequence[int]:
        """The process ids of the nodes."""
        ...

    def data_folders(self) -> Sequence[Path]:
        """The data directory of each node."""
        ...

    async def restart_follower(self) -> Address:
        """Kill a follower and start it again, without waiting for that. Returns its HTTP address."""
        ...

    async def has_applied(self, member: Address, number: int) -> bool:
        """Whether the node has this document in its own store. Raises OSError while it does not listen."""
        ...

    def put(self, number: int) -> bytes:
        """The request that writes the document with this number."""
        ...

    def get(self, number: int) -> bytes:
        """The request for a linearizable read of the document with this number."""
        ...

    async def write_batch(self, numbers: range) -> None:
        """Write documents for `get` in the fastest way. Repeat it after BenchmarkError or OSError."""
        ...

    async def check_document(self, number: int) -> None:
        """Read a document back; raises BenchmarkError if it is missing or differs."""
        ...


class Stele:
    """Implements `Peer`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, code = cluster, cluster.nodes[0].code
        self.name = "Stele" if code.name == THIS else f"Stele at {code.name}"

    async def leader(self) -> Address:
        try:
            return await self._cluster.leader()
        except SteleError as error:
            raise BenchmarkError(f"no node of {self.name} leads: {error}") from error

    def pids(self) -> Sequence[int]:
        return [each.pid for each in self._cluster.nodes]

    def processor_s(self) -> float:
        return self._cluster.processor_s()

    def data_folders(self) -> Sequence[Path]:
        return [each.data for each in self._cluster.nodes]

    async def restart_follower(self) -> Address:
        follower = (await self._cluster.by_role())[-1]
        await asyncio.to_thread(follower.stop, signal.SIGKILL)
        self._cluster.launch(follower)
        return follower.http

    async def has_applied(self, member: Address, number: int) -> bool:
        path = f"{TABLE_PATH}/documents/{key(number)}?consistency=snapshot"
        return (await ask(member, request("GET", path)))[0] == 200

    def put(self, number: int) -> bytes:
        return put(number)

    def get(self, number: int) -> bytes:
        # Reads are linearizable by default.
        return request("GET", f"{TABLE_PATH}/documents/{key(number)}")

    async def write_batch(self, numbers: range) -> None:
        load_id = f"batch-{key(numbers.start)}"
        await bulk.load_stream(await self.leader(), BULK_PATH, load_id, numbers.start, len(numbers))

    async def check_document(self, number: int) -> None:
        status, body = await ask(await self.leader(), self.get(number))
        if status != 200 or json.loads(body)["data"] != DOCUMENT:
            raise BenchmarkError(f"Stele did not give back what was written: {status} {body[:300]!r}")
