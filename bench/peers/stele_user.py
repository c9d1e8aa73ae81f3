"""The work of `shop` through Stele's asyncio client, which all tasks of the process share.

Its arguments are the number of events and the endpoints. STELE_TOKEN has the token.
"""

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from bench import limits
from bench.peers import shop
from stele.client import BulkLine, Client, Transaction, TrustPolicy

_DEFINITIONS = (
    "CREATE TABLE kv",
    "CREATE TABLE accounts (id INT PRIMARY KEY, balance INT)",
    "CREATE TABLE postings (a INT, b INT, amount INT)",
    "CREATE TABLE events (id INT PRIMARY KEY, tenant STRING, amount INT, note STRING)",
    "CREATE INDEX ON events (tenant)",
)


class SteleUser:
    """Implements `shop.User`."""

    def __init__(self, runner: asyncio.Runner, rows: int, endpoints: list[str]) -> None:
        self._run, self._questions = runner.run, shop.questions(rows)
        trust, token = TrustPolicy.on_first_use(), os.environ["STELE_TOKEN"]
        self.client = Client(endpoints, token=token, trust=trust, timeout_s=limits.WAIT_S)
        self._ledger = self.client.ledger("shop")

    def create(self) -> None:
        self._run(self.client.create_ledger("shop"))
        for statement in _DEFINITIONS:
            self._run(self._ledger.query(statement))
        self._bulk("accounts", [{"id": at, "balance": shop.OPENING_BALANCE} for at in range(shop.ACCOUNTS)])
        read = [BulkLine(f"r{number}", shop.document()) for number in range(shop.READ_KEYS)]
        shop.check(self._run(self._ledger.bulk(read, table="kv")).refused, 0)

    def connect(self, clients: int) -> None:
        """The client opens connections when it needs them."""

    def reconnect(self) -> None:
        """The client replaces broken connections."""

    def load(self, events: list[dict[str, Any]]) -> None:
        self._bulk("events", events)

    def _bulk(self, table: str, rows: list[dict[str, Any]]) -> None:
        lines = (BulkLine(str(each["id"]), each) for each in rows)
        shop.check(self._run(self._ledger.bulk(lines, table=table)).accepted, len(rows))

    def repeat(self, operation: str, clients: int, end_s: float) -> int:
        call: Callable[[], Awaitable[None]]
        call = partial(self._ask, operation) if operation in self._questions else getattr(self, operation)

        async def client() -> int:
            return len([await call() for _ in shop.until(end_s)])

        async def everybody() -> int:
            return sum(await asyncio.gather(*(client() for _ in range(clients))))

        return self._run(everybody())

    def balance(self) -> int:
        return int(self._run(self._ledger.query("SELECT VALUE SUM(balance) FROM accounts"))[0])

    async def write(self) -> None:
        await self._ledger.put("kv", shop.fresh_key(), shop.document())

    async def verified_write(self) -> None:
        await self._ledger.put("kv", shop.fresh_key(), shop.document(), verify=True)

    async def verified_read(self) -> None:
        await self._ledger.get("kv", shop.read_key(), verify=True)

    async def transfer(self) -> None:
        a, b = shop.two_accounts()

        async def work(transaction: Transaction) -> None:
            payer, payee = [(await transaction.get("accounts", str(each))).data for each in (a, b)]
            await transaction.put("accounts", str(a), {"id": a, "balance": payer["balance"] - 1})
            await transaction.put("accounts", str(b), {"id": b, "balance": payee["balance"] + 1})
            await transaction.put("postings", shop.fresh_key(), {"a": a, "b": b, "amount": 1})

        await self._ledger.transact(work)

    async def _ask(self, question: str) -> None:
        statement, ids = self._questions[question]()
        shop.check(sorted(row["id"] for row in await self._ledger.query(statement, verify=False)), ids)


if __name__ == "__main__":
    with asyncio.Runner() as _runner:
        shop.serve(SteleUser(_runner, int(sys.argv[1]), sys.argv[2:]), int(sys.argv[1]))
