"""Files that are attached, interrupted, downloaded and erased.

Expected: acknowledged files come back whole, and a complete erasure has left no part of a file on any node.
"""

from __future__ import annotations

import asyncio
import io
import itertools
import random
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import TOKEN
from chaos.trials.trial import Nodes, again_and_again, journal_of, nodes_at, until
from stele.client import Client, Ledger, NotFound, SteleError, Unavailable, VerificationFailed
from stele.format.attachment import CHUNK_SIZE_BYTES, FileKeys, owner_part
from stele.format.names import table_number

_LEDGER, _TABLE, _NAME = "trial-files", "records", "scan.bin"
_WORKERS = 2
_PAUSE_S = 1.5
_KEPT_MAX = 10
"""Later files are all erased, so that a long run does not fill the disks."""
_ERASED_WITHIN_S = 120.0
_FOUND_MAX = 20


class Files:
    """Each worker attaches a file to a new document, reads it back, and may erase the document."""

    name = "attachments"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._numbers = itertools.count()
        self._kept: list[str] = []
        self._erasures: dict[str, int] = {}
        """By key, the blocks of acknowledged erasures."""
        self._found: list[Anomaly] = []
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await until(stopped, nodes.create(_LEDGER, _TABLE))
        async with Client(self._endpoints, token=TOKEN) as client, asyncio.TaskGroup() as tasks:
            for _ in range(_WORKERS):
                work = partial(self._one, client.ledger(_LEDGER))
                tasks.create_task(again_and_again(stopped, work, _PAUSE_S, self._rng))

    async def _one(self, ledger: Ledger) -> None:
        key = f"record-{next(self._numbers)}"
        writer = ledger.with_context({"for": key})
        attach = partial(writer.attach, _TABLE, key, _content(key), data={}, idempotency_key=key)
        with suppress(SteleError):  # The fate of this document is unknown.
            await self._interrupted(asyncio.create_task(attach(name=_NAME)))
            await attach(name=_NAME)
            await self._read(ledger, key)
            if len(self._kept) < _KEPT_MAX and self._rng.random() < 0.3:
                self._kept.append(key)
                return
            self._erasures[key] = (await ledger.erase(_TABLE, key, "all", reason="a trial")).seq

    async def _interrupted(self, work: asyncio.Task[object]) -> None:
        try:
            await asyncio.wait([work], timeout=self._rng.uniform(0, 0.1))
        finally:
            work.cancel()
            await asyncio.gather(work, return_exceptions=True)

    async def _read(self, ledger: Ledger, key: str) -> None:
        """Raises SteleError if the cluster does not answer."""
        copy, wrong = io.BytesIO(), "it has other content"
        try:
            await ledger.download(_TABLE, key, _NAME, copy)
            contexts = [each.context async for each in ledger.history(_TABLE, key)]
            if contexts != [{"for": key}]:
                self._found.append(Anomaly("a write has its context", f"document {key} has {contexts}"))
        except (NotFound, VerificationFailed) as error:
            wrong = str(error)
        self.judged += 1
        if copy.getvalue() != _content(key):
            self._found.append(Anomaly("an attached file comes back", f"document {key}: {wrong}"))

    async def judge(self) -> list[Anomaly]:
        if not self.judged:
            return []
        async with Client(self._endpoints, token=TOKEN) as client:
            for key in self._kept:
                try:
                    await self._read(client.ledger(_LEDGER), key)
                except Unavailable as error:
                    self._found.append(Anomaly("an attached file comes back", f"document {key}: {error}"))
        async with nodes_at(self._endpoints, self._rng) as nodes, asyncio.timeout(_ERASED_WITHIN_S):
            await self._check_erased(nodes)
        return self._found[:_FOUND_MAX]

    async def _check_erased(self, nodes: Nodes) -> None:
        number = table_number((await nodes.insist("GET", f"{_LEDGER}/tables/{_TABLE}"))["id"])
        owners = {owner_part(number, key): key for key in self._erasures}
        for seq in self._erasures.values():
            await nodes.until(f"{_LEDGER}/erasures/{seq}", "complete", True)
        for endpoint in self._endpoints:
            async for block in journal_of(endpoint, _LEDGER):
                for each in block["revisions"]:
                    file = FileKeys.of(each["leaf"]["key"])
                    if file is not None and file.owner in owners and "data" in each:
                        what = f"{endpoint} still has a part of a file of document {owners[file.owner]}"
                        self._found.append(Anomaly("what was erased is gone", what))


def _content(key: str) -> bytes:
    some = random.Random(key)
    return some.randbytes(some.randrange(1, 3 * CHUNK_SIZE_BYTES))
