"""Clerks race to issue numbered invoices with `transact` and an idempotency key, and repeat old orders.

Expected: each order has at most one invoice, the numbers have no gaps, and every caller gets the number
that the journal has for its order.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Sequence
from functools import partial

from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import TOKEN
from chaos.trials.trial import again_and_again, journal_of, nodes_at, until
from stele.client import Client, IdempotencyKeyReused, Ledger, NotFound, SteleError, Transaction

_LEDGER = "trial-invoices"
_INVOICES = "invoices"
_COUNTERS = "counters"
_PAUSE_S = 0.3
_CANCELLED_WITHIN_S = 0.05


async def _issue(order: str, transaction: Transaction) -> int:
    try:
        number = int((await transaction.get(_COUNTERS, _INVOICES)).data["last"]) + 1
    except NotFound:
        number = 1
    await transaction.put(_COUNTERS, _INVOICES, {"last": number})
    await transaction.put(_INVOICES, str(number), {"order": order})
    return number


class Invoices:
    """Each round has two clerks for a new order, and one for an old order. One of them may be cancelled."""

    name = "invoices issued once"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._orders = 0
        self._told: set[tuple[int, str]] = set()
        self._found: list[Anomaly] = []
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await until(stopped, nodes.create(_LEDGER, _INVOICES, _COUNTERS))
        async with Client(self._endpoints, token=TOKEN) as client:
            await again_and_again(stopped, partial(self._round, client.ledger(_LEDGER)), _PAUSE_S, self._rng)

    async def _round(self, ledger: Ledger) -> None:
        self._orders += 1
        orders = self._orders, self._orders, self._rng.randint(1, self._orders)
        async with asyncio.TaskGroup() as tasks:
            clerks = [tasks.create_task(self._call(ledger, f"order-{each}")) for each in orders]
            await asyncio.sleep(self._rng.uniform(0, _CANCELLED_WITHIN_S))
            self._rng.choice(clerks).cancel()

    async def _call(self, ledger: Ledger, order: str) -> None:
        try:
            self._told.add((await ledger.transact(partial(_issue, order), idempotency_key=order), order))
        except SteleError as error:
            if isinstance(error, IdempotencyKeyReused):
                self._found.append(Anomaly("a repeat gets the first result", f"{order}: {error!r}"))
            return
        self.judged += 1

    async def judge(self) -> list[Anomaly]:
        """Reads the ledger's journal."""
        if not self.judged:
            return self._found
        issued = [
            (int(each["leaf"]["key"]), each["data"]["order"])
            async for block in journal_of(self._endpoints[0], _LEDGER)
            for each in block["revisions"]
            if each["leaf"]["table"].partition("@")[0] == _INVOICES
        ]
        found = [*self._found]
        for expected, (number, _) in enumerate(issued, 1):
            if number != expected:
                found.append(Anomaly("invoice numbers have no gaps", f"{number} came instead of {expected}"))
                break
        for order, count in Counter(order for _, order in issued).items():
            if count > 1:
                found.append(Anomaly("no write is doubled", f"{order} has {count} invoices"))
        for number, order in sorted(self._told.difference(issued)):
            found.append(Anomaly("a caller gets a committed result", f"{order} was told {number}"))
        return found
