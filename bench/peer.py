"""The interface of a database that can be measured."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple, Protocol

from bench.bulk import Loaded
from bench.connection import Address


class Load(NamedTuple):
    """A way to write many documents. `again` overwrites the first documents of earlier loads."""

    name: str
    streams: int
    again: bool = False


class Running(Protocol):
    """Nodes whose processor time can be read."""

    def pids(self) -> Sequence[int]:
        """The process ids of the nodes."""
        ...


class Peer(Running, Protocol):
    """A cluster of three nodes on the loopback interface."""

    name: str
    version: str
    command: str
    loads: Sequence[Load]

    async def start(self) -> None:
        """Start the cluster and wait until it serves; raises BenchmarkError if it does not."""
        ...

    def stop(self) -> None:
        """End every process that was started."""
        ...

    async def leader(self) -> Address:
        """The HTTP address of the current leader."""
        ...

    def data_folders(self) -> Sequence[Path]:
        """The data directory of each node."""
        ...

    async def restart_follower(self) -> Address:
        """Kill a follower and have it start again, without waiting for that. Returns its HTTP address."""
        ...

    async def has_applied(self, member: Address, number: int) -> bool:
        """Whether the node has this document in its own store. Raises OSError while it does not listen."""
        ...

    def puts(self) -> Sequence[bytes]:
        """One request per key that writes the document."""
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

    async def load(self, load: Load, documents: int, seconds: float) -> Loaded:
        """Write many documents in the peer's fastest way.

        A peer without a streaming API writes for ``seconds`` instead of a number of documents.
        """
        ...

    async def check_document(self, number: int) -> None:
        """Read a document back; raises BenchmarkError if it is missing or differs."""
        ...
