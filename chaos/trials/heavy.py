"""Expensive requests: long histories, large documents, many conditions, slow readers.

Expected: they may take their time, but every node answers other requests, and keeps its leader.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from urllib.parse import urlsplit

import aiohttp

from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import TOKEN
from chaos.trials.trial import GaveUp, Nodes, nodes_at, until
from stele.client import BulkLine, Client, SteleError

_LEDGER = "trial-heavy"
_REVISIONS_A_LOAD = 5_000
_LOAD_PAUSE_S = 8.0
_DOCUMENTS = 9_000
_LARGE_DOCUMENTS = 24
_LARGE_SIZE_BYTES = 1_000_000
_CONDITIONS = 300
_AT_ONCE = 8
_READERS = 20
_PIPELINED = 20
_UNREAD_S = 3.0
_SILENCE_S_MAX = 2.0
_PROBE_PAUSE_S = 0.05


class Heavy:
    """Writes during the load, and sends the requests once the cluster is idle.

    Only they can then be the cause of a silent node.
    """

    name = "heavy requests"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._ready = False
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with Client(self._endpoints, token=TOKEN) as client:
            await until(stopped, self._prepare(client))
            while not stopped.is_set():
                with suppress(SteleError):
                    await until(stopped, self._load(client, "long", _revisions()))
                await until(stopped, asyncio.sleep(_LOAD_PAUSE_S))

    async def _prepare(self, client: Client) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await nodes.create(_LEDGER, "small", "large", "long")
        while not self._ready:
            with suppress(SteleError):
                small = (BulkLine(key=f"{number:05}", data={"n": number}) for number in range(_DOCUMENTS))
                await self._load(client, "small", small)
                text = "x" * _LARGE_SIZE_BYTES
                large = (BulkLine(key=f"{number:05}", data={"x": text}) for number in range(_LARGE_DOCUMENTS))
                await self._load(client, "large", large)
                self._ready = True

    async def _load(self, client: Client, table: str, lines: Iterator[BulkLine]) -> None:
        await client.ledger(_LEDGER).bulk(lines, table=table)

    async def judge(self) -> list[Anomaly]:
        async with Client(self._endpoints, token=TOKEN) as client:
            # In case the load did not leave time for it.
            await self._prepare(client)
            await self._load(client, "long", _revisions())
        requests: dict[str, Callable[[Nodes], Awaitable[None]]] = {
            "the first version of a long history": _first_version,
            "a page of large documents": _large_page,
            "a transaction with many conditions": _conditions,
            "answers that nobody reads": _unread,
        }
        found: list[Anomaly] = []
        async with nodes_at(self._endpoints, self._rng) as nodes:
            for what, ask in requests.items():
                silence_s, node = await self._silence(nodes, ask(nodes))
                self.judged += 1
                if silence_s > _SILENCE_S_MAX:
                    detail = f"{what} kept {node} from answering others for {silence_s:.1f} s"
                    found.append(Anomaly("no request stops a node", detail))
        return found

    async def _silence(self, nodes: Nodes, request: Awaitable[None]) -> tuple[float, str]:
        """The longest time in which a node did not answer, while `request` was under way, and which one."""
        ended = asyncio.Event()
        probes = [asyncio.create_task(_probe(nodes, endpoint, ended)) for endpoint in self._endpoints]
        with suppress(GaveUp):
            await request
        ended.set()
        return max(zip(await asyncio.gather(*probes), self._endpoints, strict=True))


async def _probe(nodes: Nodes, endpoint: str, ended: asyncio.Event) -> float:
    longest_s, answered_s = 0.0, time.monotonic()
    while not ended.is_set():
        with suppress(aiohttp.ClientError, TimeoutError, OSError):
            async with nodes.session.get(f"{endpoint}/livez") as answer:
                await answer.read()
            longest_s, answered_s = max(longest_s, time.monotonic() - answered_s), time.monotonic()
        await asyncio.sleep(_PROBE_PAUSE_S)
    return max(longest_s, time.monotonic() - answered_s)


async def _first_version(nodes: Nodes) -> None:
    path = f"{_LEDGER}/tables/long/documents/k?version=0"
    await asyncio.gather(*(nodes.ask("GET", path) for _ in range(_AT_ONCE)), return_exceptions=True)


async def _large_page(nodes: Nodes) -> None:
    path = f"{_LEDGER}/tables/large/documents?limit=1000"
    await asyncio.gather(*(nodes.ask("GET", path) for _ in range(_AT_ONCE)), return_exceptions=True)


async def _conditions(nodes: Nodes) -> None:
    read = await nodes.done("GET", f"{_LEDGER}/tables/small/documents?limit=1")
    # The conditions are only expensive if something has changed since the read.
    await nodes.done("PUT", f"{_LEDGER}/tables/small/documents/x", {})
    body = {
        "read_seq": read["seq"],
        "conditions": [{"table": "small", "prefix": "0"}] * _CONDITIONS,
        "operations": [{"op": "put", "table": "small", "key": "y", "data": {}}],
    }
    await nodes.ask("POST", f"{_LEDGER}/transactions", body)


async def _unread(nodes: Nodes) -> None:
    """Sends pipelined requests on connections that are never read."""
    document = f"/v1/ledgers/{_LEDGER}/tables/large/documents/00000"
    request = f"GET {document} HTTP/1.1\r\nHost: any\r\nAuthorization: Bearer {TOKEN}\r\n\r\n".encode()
    address = urlsplit(nodes.endpoints[0])
    writers = []
    for _ in range(_READERS):
        _, writer = await asyncio.open_connection(address.hostname, address.port, limit=1)
        writer.write(request * _PIPELINED)
        writers.append(writer)
    await asyncio.sleep(_UNREAD_S)
    for writer in writers:
        writer.close()


def _revisions() -> Iterator[BulkLine]:
    """Revisions of one document."""
    return (BulkLine(key="k", data={"n": number}) for number in range(_REVISIONS_A_LOAD))
