"""Attempts to erase documents under retention and holds, and erasures of others.

Expected: in the end, kept documents are on every node, and erased ones in none of the nodes' files. A context
shares the fate of its document. The erased documents have two versions, and entries in two indexes.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import random
import secrets
from collections.abc import Sequence
from functools import partial

from chaos.checkers.anomaly import Anomaly
from chaos.trials.trial import Answer, Nodes, again_and_again, journal_of, nodes_at, until
from stele.rules.system import CONTEXTS_TABLE

CONTROL = "a text that is never erased"
"""The search for the erased text must find this one."""

_LEDGER = "trial-keeping"
_BY_HOLD, _BY_RETENTION = "files", "books"
_HELD, _FREE = "held-", "free-"
"""Key prefixes of documents that the hold covers, and of documents that are erased."""
_RETENTION = {"keep_days": 1, "erase_after_days": 1}
_INDEXES = (
    {"name": "plain", "fields": ["n", "secret"]},
    {"name": "unique", "fields": ["secret"], "unique": True},
)
_WORKERS = 2
_PAUSE_S = 0.3
_ERASED_WITHIN_S = 120.0
_FOUND_MAX = 20


class Keeping:
    """Each worker writes a document and has it erased, or is refused."""

    name = "retention and holds"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._numbers = itertools.count()
        self._kept: dict[str, int] = {}
        """By key, the numbers of documents that nobody can erase."""
        self._left: set[str] = set()
        """Keys of documents with the secret whose erasure is not confirmed yet."""
        self._found: list[Anomaly] = []
        self._secret = "".join(chr(0x4E00 + secrets.randbelow(20_000)) for _ in range(24))
        """A text that only erased documents hold."""
        self.gone = ""
        """The secret, once every node has reported that nothing of it is left."""
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await until(stopped, self._prepare(nodes))
            async with asyncio.TaskGroup() as tasks:
                for _ in range(_WORKERS):
                    work = partial(self._one, nodes)
                    tasks.create_task(again_and_again(stopped, work, _PAUSE_S, self._rng))

    async def _prepare(self, nodes: Nodes) -> None:
        await nodes.create(_LEDGER, _BY_HOLD, _BY_RETENTION)
        for index in _INDEXES:
            await nodes.insist("POST", f"{_LEDGER}/tables/{_BY_HOLD}/indexes", index)
        await nodes.insist("PUT", _document(_BY_HOLD, "control"), {"text": CONTROL})
        await nodes.insist("PUT", f"{_LEDGER}/tables/{_BY_RETENTION}/retention", _RETENTION)
        await nodes.insist(
            "POST", f"{_LEDGER}/tables/{_BY_HOLD}/holds", {"reason": "a trial", "prefix": _HELD}
        )

    async def _one(self, nodes: Nodes) -> None:
        await self._rng.choice((self._keep, self._erase, self._hold_and_release))(nodes)

    async def _keep(self, nodes: Nodes) -> None:
        """A document that cannot be erased, nor its context, nor its table dropped."""
        table, number = self._rng.choice((_BY_HOLD, _BY_RETENTION)), next(self._numbers)
        key = f"{_HELD}{number}"
        tx = await _put(nodes, table, key, {"n": number})
        self._kept[key] = number
        self._refused(f"document {key} of {table}", await nodes.ask("POST", *_erasure(table, key)))
        self._refused(f"the context of {key}", await nodes.ask("POST", *_erasure(CONTEXTS_TABLE, tx)))
        if self._rng.random() < 0.1:
            self._refused(f"table {_BY_HOLD}", await nodes.ask("DELETE", f"{_LEDGER}/tables/{_BY_HOLD}"))

    def _refused(self, what: str, answer: Answer) -> None:
        self.judged += 1
        if answer.status < 300:
            self._found.append(Anomaly("what is kept cannot be erased", f"{what}: {answer.body}"))

    async def _write(self, nodes: Nodes) -> str:
        """A document with the secret; its key."""
        key = f"{_FREE}{next(self._numbers)}"
        self._left.add(key)
        for version in range(2):
            await _put(nodes, _BY_HOLD, key, {"secret": f"{version} {self._secret} {key}"})
        return key

    async def _erase(self, nodes: Nodes, key: str | None = None) -> None:
        key = key or await self._write(nodes)
        await nodes.done("POST", *_erasure(_BY_HOLD, key))
        self._left.discard(key)

    async def _hold_and_release(self, nodes: Nodes) -> None:
        key, holds = await self._write(nodes), f"{_LEDGER}/tables/{_BY_HOLD}/holds"
        hold = await nodes.done("POST", holds, {"reason": "a trial", "key": key})
        self._refused(f"document {key}", await nodes.ask("POST", *_erasure(_BY_HOLD, key)))
        await nodes.done("POST", f"{holds}/{hold['id']}/release")
        await self._erase(nodes, key)

    async def judge(self) -> list[Anomaly]:
        if not self.judged:
            return []
        try:
            async with nodes_at(self._endpoints, self._rng) as nodes, asyncio.timeout(_ERASED_WITHIN_S):
                await self._erase_the_rest(nodes)
        except TimeoutError:
            late = f"one is incomplete after {_ERASED_WITHIN_S:.0f} s; see node.erasing in the nodes' logs"
            return [Anomaly("every erasure completes", late), *self._found][:_FOUND_MAX]
        self.gone = self._secret
        for endpoint in self._endpoints:
            self._found += await self._check(endpoint)
        return self._found[:_FOUND_MAX]

    async def _erase_the_rest(self, nodes: Nodes) -> None:
        """Erases the remaining documents, even those whose writes had no answer.

        Returns once all nodes have completed it.
        """
        table = f"{_LEDGER}/tables/{_BY_HOLD}"
        for hold in (await nodes.insist("GET", f"{table}/retention"))["holds"]:
            if "key" in hold:
                await nodes.patiently(f"{table}/holds/{hold['id']}/release", method="POST")
        for key in self._left:
            path, body = _erasure(_BY_HOLD, key)
            await nodes.patiently(path, method="POST", body=body)
        path, body = _erasure(_BY_HOLD, await self._write(nodes))
        last = await nodes.insist("POST", path, body)
        await nodes.until(f"{path}/{last['seq']}", "complete", True)

    async def _check(self, endpoint: str) -> list[Anomaly]:
        """Checks all documents and their contexts on one node."""
        missing, found = dict(self._kept), list[Anomaly]()
        async for block in journal_of(endpoint, _LEDGER):
            contents = [each.get("data") for each in block["revisions"]]
            key = block["revisions"][0]["leaf"]["key"] if contents else ""
            if key.startswith(_FREE) and any(contents):
                found.append(Anomaly("what was erased is gone", f"{endpoint} still has {key} or its context"))
            elif key in missing and contents == [{"n": missing[key]}] * 2:
                del missing[key]
        found += [Anomaly("what is kept stays", f"{endpoint} lacks {key} or its context") for key in missing]
        return found


async def _put(nodes: Nodes, table: str, key: str, data: object) -> str:
    """Writes `data` as a document and as its context. Returns the context's key."""
    written = await nodes.done("PUT", _document(table, key), data, {"Stele-Context": json.dumps(data)})
    return str(written["tx"])


def _document(table: str, key: str) -> str:
    return f"{_LEDGER}/tables/{table}/documents/{key}"


def _erasure(table: str, key: str) -> tuple[str, dict[str, object]]:
    """The path and body of a request to erase a document."""
    return f"{_LEDGER}/erasures", {"table": table, "key": key, "versions": "all", "reason": "a trial"}
