"""Transfers by clients of Amazon QLDB, which retry transactions like QLDB's drivers.

Expected: no committed transfer is lost or repeated (docs/qldb/drivers.md). Unlike a driver, a client does
not retry after a broken connection.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import aiohttp

from chaos.checkers.anomaly import Anomaly
from chaos.trials.trial import again_and_again, journal_of, nodes_at, until
from chaos.workloads.client import new_session
from chaos.workloads.qldb import QldbError, QldbSession, QldbTransaction

_LEDGER, _ACCOUNTS, _TRANSFERS = "trial-qldb", "Accounts", "Transfers"
_ACCOUNTS_OPEN = 5
_OPENING_BALANCE = 100
_TELLERS = 2
_PAUSE_S = 0.4
_RUN_AGAIN = frozenset(
    (
        "OccConflictException",
        "InvalidSessionException",
        "CapacityExceededException",
        "LimitExceededException",
        "RateExceededException",
        "500",
        "503",
    )
)


class _Teller:
    """One client: its session, and its current transfer."""

    def __init__(self, name: str) -> None:
        self.session: QldbSession | None = None
        self._name = name
        self._number = 0

    @property
    def transfer(self) -> str:
        return f"{self._name}-{self._number}"

    def next(self) -> None:
        self._number += 1


class QldbTransfers:
    """Each transfer reads and changes two balances, and makes a document of its own."""

    name = "transfers by clients of QLDB"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._done: list[str] = []
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await until(stopped, nodes.create(_LEDGER, _TRANSFERS))
            index = {"indexes": [{"name": "by_no", "fields": ["no"]}]}
            await until(stopped, nodes.insist("PUT", f"{_LEDGER}/tables/{_ACCOUNTS}", index))
            for number in range(_ACCOUNTS_OPEN):
                opened = {"no": number, "balance": _OPENING_BALANCE}
                path = f"{_LEDGER}/tables/{_ACCOUNTS}/documents/{number}"
                await until(stopped, nodes.insist("PUT", path, opened))
        async with new_session() as http, asyncio.TaskGroup() as tasks:
            for number in range(_TELLERS):
                work = partial(self._work, http, _Teller(f"t{number}"))
                tasks.create_task(again_and_again(stopped, work, _PAUSE_S, self._rng))

    async def _work(self, http: aiohttp.ClientSession, teller: _Teller) -> None:
        """One try of a transfer."""
        try:
            teller.session = teller.session or await self._start(http)
            await self._transfer(teller.session, teller.transfer)
        except QldbError as error:
            if error.name != "OccConflictException":
                teller.session = None
            if error.name not in _RUN_AGAIN:
                teller.next()  # Drivers raise it.
        except (aiohttp.ClientError, TimeoutError, OSError):
            teller.session = None
            teller.next()
        else:
            self._done.append(teller.transfer)
            teller.next()

    async def _start(self, http: aiohttp.ClientSession) -> QldbSession:
        session = QldbSession(http, self._rng.choice(self._endpoints))
        await session.start(_LEDGER)
        return session

    async def _transfer(self, session: QldbSession, name: str) -> None:
        payer, payee = self._rng.sample(range(_ACCOUNTS_OPEN), 2)
        transaction = await session.begin()
        try:
            await _move(transaction, name, payer, payee)
        except QldbError:
            with suppress(QldbError, aiohttp.ClientError, TimeoutError):
                await session.send("AbortTransaction")
            raise

    async def judge(self) -> list[Anomaly]:
        """Reads the ledger's journal."""
        transfers: Counter[str] = Counter()
        expected = dict.fromkeys(range(_ACCOUNTS_OPEN), _OPENING_BALANCE)
        balances: dict[int, int] = {}
        async for block in journal_of(self._endpoints[0], _LEDGER):
            for data in (each.get("data", {}) for each in block["revisions"]):
                if "balance" in data:
                    balances[data["no"]] = data["balance"]
                elif "payer" in data:
                    transfers[data["id"]] += 1
                    expected[data["payer"]] -= 1
                    expected[data["payee"]] += 1
        self.judged = len(self._done)
        found = [
            Anomaly("a committed transfer is never lost", name) for name in self._done if not transfers[name]
        ]
        found += [
            Anomaly("a transfer happens once", f"{name} did {times} times")
            for name, times in transfers.items()
            if times > 1
        ]
        if self.judged and balances != expected:
            found.append(Anomaly("money is neither made nor lost", f"{balances}, expected {expected}"))
        return found


async def _move(transaction: QldbTransaction, name: str, payer: int, payee: int) -> None:
    for account, change in ((payer, -1), (payee, 1)):
        found = await transaction.execute("SELECT VALUE balance FROM Accounts WHERE no = ?", account)
        update = "UPDATE Accounts SET balance = ? WHERE no = ?"
        await transaction.execute(update, int(found[0]) + change, account)
    document = {"id": name, "payer": payer, "payee": payee}
    await transaction.execute("INSERT INTO Transfers ?", document)
    await transaction.commit()
