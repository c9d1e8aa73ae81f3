"""Ledgers and tables that are dropped and created again, some of them after an erasure.

Expected: a transaction cannot rely on reads of the old one in the new one, and no node fails.
Each creation and deletion of a ledger has exactly one record, also if the leader died meanwhile.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from contextlib import suppress

from chaos.checkers.anomaly import Anomaly
from chaos.trials.trial import GaveUp, Nodes, nodes_at, until

_AT_ONCE = 4
_PAUSE_S = 0.1
_ERASED_BEFORE_S = 0.3
_BALANCE = "SUM(CASE l.act WHEN 'create' THEN 1 WHEN 'delete' THEN -1 ELSE 0 END)"
_UNBALANCED = (
    f"SELECT l.ledger_id AS id, {_BALANCE} AS balance FROM ledgers AS l WHERE l.ledger = ? "  # noqa: S608
    f"GROUP BY l.ledger_id HAVING {_BALANCE} <> 0"
)


class Lives:
    """Each client has a name of its own, and reuses it for one ledger after the other."""

    name = "names used again"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._found: list[Anomaly] = []
        self.judged = 0
        self.expects_records = True
        """False if nodes of another build take part, which may record nothing."""

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes, asyncio.TaskGroup() as tasks:
            for number in range(_AT_ONCE):
                tasks.create_task(self._lives(nodes, f"trial-lives-{number}", stopped))

    async def _lives(self, nodes: Nodes, name: str, stopped: asyncio.Event) -> None:
        while not stopped.is_set():
            # If the outcome of a step is unknown, the next ones prove nothing.
            with suppress(GaveUp):
                await until(stopped, self._life(nodes, name))
            await until(stopped, asyncio.sleep(_PAUSE_S))

    async def _life(self, nodes: Nodes, name: str) -> None:
        await nodes.create(name, "t")
        document = f"{name}/tables/t/documents/k"
        await nodes.done("PUT", document, {"n": 1})
        read = await nodes.done("GET", document)
        ledger_id = (await nodes.done("GET", name))["id"]
        if self._rng.random() < 0.5:
            await nodes.done("DELETE", f"{name}/tables/t")
            again = "the table"
        else:
            await nodes.done("DELETE", name)
            await nodes.done("PUT", name, {"deletion_protection": False})
            again = "the ledger"
        await nodes.done("PUT", f"{name}/tables/t")
        relying = {
            "read_seq": read["read_seq"],
            "conditions": [{"table": "t", "key": "k"}],
            "operations": [{"op": "put", "table": "t", "key": "k", "data": {"n": 2}}],
        }
        answer = await nodes.ask("POST", f"{name}/transactions?ledger_id={ledger_id}", relying)
        self.judged += 1
        if answer.status < 300:
            what = (
                f"{again} was dropped and created again, and what was read of it before counted as unchanged"
            )
            self._found.append(Anomaly("a name is not an identity", what))
        await nodes.done("PUT", document, {"n": 3})
        erasure = {"table": "t", "key": "k", "versions": "all", "reason": "a trial"}
        await nodes.done("POST", f"{name}/erasures", erasure)
        # Nodes clear their logs and files of what was erased in the background.
        await asyncio.sleep(self._rng.uniform(0, _ERASED_BEFORE_S))
        await nodes.done("DELETE", name)

    async def judge(self) -> list[Anomaly]:
        if self.expects_records and self.judged:
            async with nodes_at(self._endpoints, self._rng) as nodes:
                for number in range(_AT_ONCE):
                    await self._judge_records(nodes, f"trial-lives-{number}")
        return self._found

    async def _judge_records(self, nodes: Nodes, name: str) -> None:
        """Only the present ledger of this name has a creation without a deletion."""
        present = await nodes.insist("PUT", name)
        found = await nodes.insist("POST", "$access/query", {"statement": _UNBALANCED, "parameters": [name]})
        if found["rows"] != [{"id": present["id"], "balance": 1}]:
            what = f"{name} has the id {present['id']}, and the records leave {found['rows']}"
            self._found.append(Anomaly("the records of ledgers differ from what happened", what))
