"""Writes a ledger's history into an archive, and rehearses it on the way."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from time import perf_counter
from typing import NamedTuple

from bench import limits
from bench.common.cluster import Cluster, until
from bench.common.code import Code
from bench.common.connection import ask_in_turn, expect, request
from bench.common.documents import LEDGER, TABLE, random_document
from bench.common.rounds import rest
from bench.common.stores import size_bytes
from chaos.lab.archive import restorable_index

_PUT = b'{"idempotency_key":"%b","operations":[{"op":"put","table":"%b","key":"%b","data":%b}]}'


class Rehearsed(NamedTuple):
    """What a rehearsal has cost, and the sizes after it. Bases stay for an hour, so here nearly all do."""

    writes: int
    elapsed_s: float
    uploaded_mb: float
    bases_mb: float
    copy_mb: float


@dataclass
class History:
    """The node of `cluster` has `documents` from a bulk load, and `writes` later ones."""

    cluster: Cluster
    documents: int
    writes: int = 0
    rehearsed_writes: int = 0

    @property
    def place(self) -> Path:
        return self.cluster.folder / "place"

    @property
    def policy(self) -> Path:
        return self.cluster.folder / "policy"

    def rehearsals(self, code: Code) -> Path:
        return self.cluster.folder / f"rehearsals-{code.name.replace('/', '-')}"

    async def write_until(self, writes: int) -> None:
        """Put new documents, each in its own transaction. Waits until the archive has them."""

        async def is_archived() -> bool:
            return await asyncio.to_thread(restorable_index, self.place) >= index

        (node,) = self.cluster.nodes
        batches = _batches(range(self.documents + self.writes, self.documents + writes))
        senders = (ask_in_turn(node.http, batches) for _ in range(limits.RECOVERY_CONNECTIONS))
        expect([body for each in await asyncio.gather(*senders) for code, body in each if code != 200], [])
        self.writes, index = writes, (await self.cluster.client.cluster()).commit_index
        await until(is_archived, "the archiver", limits.WAIT_S)
        await rest([self.cluster], limits.WAIT_S)

    async def check_backup(self, code: Code, *options: object) -> None:
        files = ("--policy", self.policy, "--rehearsals", self.rehearsals(code))
        arguments, node = ("check-backup", self.place, *files, *options), self.cluster.nodes[0]
        await node.command("node.cli.main", *arguments, code=code, timeout_s=limits.WHOLE_STORE_WAIT_S)

    async def rehearse(self, code: Code) -> Rehearsed:
        """Rehearse with a kept copy, as the shipped unit does."""
        kept, bases = self.cluster.folder / "kept", self.place / "archive/rehearsed"
        before, began_s = set(bases.rglob("*")), perf_counter()
        await self.check_backup(code, "--keep", kept)
        elapsed_s = perf_counter() - began_s
        uploaded_bytes = sum(each.stat().st_size for each in set(bases.rglob("*")) - before if each.is_file())
        writes, self.rehearsed_writes = self.writes - self.rehearsed_writes, self.writes
        sizes_bytes = uploaded_bytes, size_bytes(bases), size_bytes(kept)
        return Rehearsed(writes, elapsed_s, *(each / 1e6 for each in sizes_bytes))


def _batches(numbers: range) -> Iterator[bytes]:
    for first in range(0, len(numbers), limits.RECOVERY_BATCH_WRITES):
        documents = map(random_document, numbers[first : first + limits.RECOVERY_BATCH_WRITES])
        puts = (_PUT % (key[::-1], TABLE.encode(), key, data) for key, data in documents)
        yield request("POST", f"/v1/ledgers/{LEDGER}/batches", b'{"transactions":[%b]}' % b",".join(puts))
