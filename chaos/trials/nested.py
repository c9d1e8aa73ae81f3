"""Transactions in PostgreSQL's dialect undo some of their writes by a rollback to a savepoint.

Expected: the journal has no undone write, and has the other writes of each acknowledged transaction.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from functools import partial
from itertools import count

from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import TOKEN
from chaos.trials.trial import again_and_again, journal_of, nodes_at, until
from stele.client import Client, Ledger, SteleError
from stele.client.queries.postgres import PostgresTransaction, Statement

_LEDGER, _TABLE = "trial-nested", "steps"
_PAUSE_S = 0.3
_KEPT = ("before", "after")


async def _put(transaction: PostgresTransaction, key: str, savepoint: int | None = None) -> None:
    statement = Statement(f"INSERT INTO {_TABLE} VALUES ($1, '{{}}')", [key])  # noqa: S608
    async for _ in transaction.run(statement, savepoint=savepoint):
        pass


class Nested:
    """Each transaction writes a document before, within and after a nested transaction that fails."""

    name = "nested transactions"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._numbers = count()
        self._acknowledged: list[int] = []
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await until(stopped, nodes.create(_LEDGER, _TABLE))
        async with Client(self._endpoints, token=TOKEN) as client:
            await again_and_again(stopped, partial(self._write, client.ledger(_LEDGER)), _PAUSE_S, self._rng)

    async def _write(self, ledger: Ledger) -> None:
        number, transaction = next(self._numbers), ledger.postgres().begin()
        try:
            await _put(transaction, f"{number}-before")
            await _put(transaction, f"{number}-undone", savepoint=0)
            if await transaction.roll_back_to(0) is None:  # Nodes of earlier releases refuse.
                await _put(transaction, f"{number}-after")
                await transaction.commit()
                self._acknowledged.append(number)
                self.judged += 1
        except SteleError:
            return  # A fault. The judge accepts both outcomes.
        finally:
            await transaction.abort()

    async def judge(self) -> list[Anomaly]:
        """Reads the ledger's journal."""
        if not self.judged:
            return []
        stored = {
            each["leaf"]["key"]
            async for block in journal_of(self._endpoints[0], _LEDGER)
            for each in block["revisions"]
            if each["leaf"]["table"].partition("@")[0] == _TABLE
        }
        numbers = {*self._acknowledged, *(int(key.partition("-")[0]) for key in stored)}
        wrong = stored ^ {f"{number}-{step}" for number in numbers for step in _KEPT}
        promise = "a rollback undoes exactly the writes since its savepoint"
        return [Anomaly(promise, f"lacking or not undone: {sorted(wrong)[:20]}")] if wrong else []
