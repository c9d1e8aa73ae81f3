"""Client of the demo cluster's Unix socket, through which nodes are damaged."""

from __future__ import annotations

import asyncio
from ipaddress import ip_address
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

import msgspec

from stele.cli.process.exits import InputError

T = TypeVar("T")

SOCKET = "drill.sock"
ANSWER_SIZE_BYTES_MAX = 1 << 20


class DemoNode(msgspec.Struct):
    """A node of the demo."""

    id: str
    http: str


class Demo(msgspec.Struct):
    """The demo cluster's nodes and trust policy, as reported over its control socket."""

    nodes: list[DemoNode]
    policy: str


class Altered(msgspec.Struct):
    """Location and old and new value of the byte that a tamper drill changed in a demo node's database."""

    kind: str
    where: str
    row: str
    byte: int
    size_bytes: int
    before: int
    after: int


class NodeOutcome(msgspec.Struct):
    """How the damaged node's processes ended, and their last output."""

    ends: list[int]
    said: list[str]


class DemoClient:
    """A connection to a demo cluster's control socket, for one `stele drill tamper`.

    The demo restores the damaged node when the connection closes.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @classmethod
    async def open(cls, demo: Path) -> DemoClient:
        """Connect to the demo cluster in the directory `demo`. Raises InputError if none runs."""
        try:
            streams = await asyncio.open_unix_connection(demo / SOCKET, limit=ANSWER_SIZE_BYTES_MAX)
        except OSError as error:
            raise InputError(
                f"{demo} is not the data directory of a running demo cluster, and drills run on no other: "
                f"{error.strerror or error}"
            ) from error
        return cls(*streams)

    async def describe(self) -> Demo:
        """Fetch the demo cluster's description. Raises InputError, also if a node is not on loopback."""
        demo = await self._ask("describe", Demo)
        for node in demo.nodes:
            if not ip_address(urlsplit(node.http).hostname or "::").is_loopback:
                raise InputError(f"{node.http} is not a loopback address: this is not a demo cluster")
        return demo

    async def alter(self, node: str, **target: Any) -> Altered:
        """Stop a node, alter a stored byte, and restart it without its background integrity check.

        Raises InputError.
        """
        return await self._ask("alter", Altered, node=node, **target)

    async def scrub(self) -> None:
        """Restart the damaged node with its background integrity check (scrub) enabled."""
        await self._ask("scrub", dict[str, Any])

    async def look(self) -> NodeOutcome:
        return await self._ask("look", NodeOutcome)

    async def heal(self) -> None:
        """Discard the node's data, and restore it from the others. Raises InputError."""
        await self._ask("heal", dict[str, Any])

    def close(self) -> None:
        self._writer.close()

    async def _ask(self, do: str, shape: type[T], **members: Any) -> T:
        self._writer.write(msgspec.json.encode({"do": do, **members}) + b"\n")
        try:
            await self._writer.drain()
            answer = msgspec.json.decode(await self._reader.readline(), type=dict[str, Any])
            if "refused" in answer:
                raise InputError(f"the demo refuses: {answer['refused']}")
            return msgspec.convert(answer, shape)
        except (OSError, ValueError, msgspec.DecodeError) as error:
            raise InputError(f"the demo does not answer: {error}") from error
