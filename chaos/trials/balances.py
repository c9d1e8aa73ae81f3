"""Transfers by the SDK between declared accounts, each with a posting in a write-once table.

Expected: what checkers/postings.py checks, and that every forbidden write is refused. Clients never test a
balance: only the table's CHECK prevents overdrafts. Most transfers use one busy account, so that they queue.
"""

from __future__ import annotations

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from decimal import Context, Decimal
from functools import partial
from typing import Any, NamedTuple

from chaos import limits
from chaos.checkers import postings
from chaos.checkers.anomaly import Anomaly
from chaos.checkers.journal import Journal, Revision
from chaos.checkers.postings import ACCOUNTS, POSTINGS, Returned
from chaos.lab.access import TOKEN
from chaos.trials.trial import again_and_again, journal_of, nodes_at, until
from stele.client import (
    BulkLine,
    Client,
    Committed,
    ConstraintViolation,
    Invalid,
    Ledger,
    LinesRefused,
    Put,
    SteleError,
    Transaction,
    Unchanged,
    Update,
    Write,
    WriteOnceViolation,
    WritesFailed,
)

_LEDGER = "trial-balances"
_OPENING_CENTS = dict.fromkeys(("0", "1", "2", "3"), 10**32 + 1)
"""Far more digits than a float has, or Python's default context for decimals."""
_ACCOUNT_FIELDS = ("balance DECIMAL(38, 2) NOT NULL CHECK (balance >= 0)",)
_POSTING_FIELDS = ("payer STRING NOT NULL", "payee STRING NOT NULL", "amount DECIMAL(38, 2) NOT NULL")
_EXACT = Context(prec=40)
_BUSY = "0"
_CLIENTS = 5
_BATCH_TRANSFERS_MAX = 4
_PAUSE_S = 0.1
_SELDOM_PAUSE_S = 0.3


class _Transfer(NamedTuple):
    key: str
    payer: str
    payee: str
    amount: Decimal

    @property
    def posting(self) -> dict[str, Any]:
        return {"payer": self.payer, "payee": self.payee, "amount": self.amount}

    @property
    def changes(self) -> dict[str, Decimal]:
        return {self.payer: self.amount.copy_negate(), self.payee: self.amount}

    @property
    def updates(self) -> list[Put | Update]:
        accounts = [Update(ACCOUNTS, name, add={"balance": change}) for name, change in self.changes.items()]
        return [*accounts, Put(POSTINGS, self.key, self.posting)]


async def _if_unchanged(ledger: Ledger, transfer: _Transfer) -> None:
    """Two reads, one after the other, and a transaction that relies on both."""
    read = {name: await ledger.get(ACCOUNTS, name) for name in transfer.changes}
    accounts = [
        Put(ACCOUNTS, name, {"balance": _EXACT.add(read[name].data["balance"], change)})
        for name, change in transfer.changes.items()
    ]
    await ledger.write(
        [*accounts, Put(POSTINGS, transfer.key, transfer.posting)],
        conditions=[Unchanged(ACCOUNTS, name) for name in read],
        reads=read.values(),
    )


async def _in_steps(ledger: Ledger, transfer: _Transfer) -> None:
    async def work(transaction: Transaction) -> None:
        for name, change in transfer.changes.items():
            account = await transaction.get(ACCOUNTS, name)
            await transaction.put(ACCOUNTS, name, {"balance": _EXACT.add(account.data["balance"], change)})
        await transaction.put(POSTINGS, transfer.key, transfer.posting)

    await ledger.transact(work)


async def _by_statements(ledger: Ledger, transfer: _Transfer) -> None:
    """The cluster computes the balances."""

    async def work(transaction: Transaction) -> None:
        for name, change in transfer.changes.items():
            await transaction.query(
                "UPDATE accounts AS a BY id SET a.balance = a.balance + ? WHERE id = ?", change, name
            )
        await transaction.put(POSTINGS, transfer.key, transfer.posting)

    await ledger.transact(work)


async def _by_updates(ledger: Ledger, transfer: _Transfer) -> list[Returned]:
    return _returned(await ledger.write(transfer.updates))


async def _by_updates_in_steps(ledger: Ledger, transfer: _Transfer) -> list[Returned]:
    async def work(transaction: Transaction) -> tuple[Transaction, dict[str, Decimal]]:
        balances = {
            name: (await transaction.update(ACCOUNTS, name, add={"balance": change})).data["balance"]
            for name, change in transfer.changes.items()
        }
        await transaction.put(POSTINGS, transfer.key, transfer.posting)
        return transaction, balances

    transaction, balances = await ledger.transact(work)
    seq = -1 if transaction.committed is None else transaction.committed.seq
    return [Returned(seq, name, str(balance)) for name, balance in balances.items()]


def _returned(committed: Committed) -> list[Returned]:
    return [
        Returned(committed.seq, each.key, str((each.data or {}).get("balance")))
        for each in committed.revisions
        if each.table == ACCOUNTS
    ]


_WAYS: tuple[Callable[[Ledger, _Transfer], Awaitable[list[Returned] | None]], ...] = (
    _if_unchanged,
    _in_steps,
    _by_statements,
    _by_updates,
    _by_updates_in_steps,
)
"""The ways to make one transfer. Each changes both balances and writes the posting, in one block."""


async def _load_again(ledger: Ledger, done: _Transfer) -> None:
    try:
        await ledger.bulk([BulkLine(done.key, done.posting)], table=POSTINGS)
    except LinesRefused as refused:
        raise WriteOnceViolation(str(refused.report.refusals)) from refused


_FORBIDDEN: dict[str, Callable[[Ledger, _Transfer], Awaitable[object]]] = {
    "overwrite a posting": lambda ledger, done: ledger.put(POSTINGS, done.key, done.posting | {"amount": 1}),
    "delete a posting": lambda ledger, done: ledger.delete(POSTINGS, done.key),
    "load a posting again": _load_again,
    "UPDATE a posting": lambda ledger, done: ledger.query(
        "UPDATE postings AS p BY id SET p.amount = 1 WHERE id = ?", done.key
    ),
    "DELETE a posting": lambda ledger, done: ledger.query(
        "DELETE FROM postings AS p BY id WHERE id = ?", done.key
    ),
    "repeat a transfer": _in_steps,
    "repeat a transfer by updates": _by_updates,
    "update a posting": lambda ledger, done: ledger.update(POSTINGS, done.key, add={"amount": 1}),
    "remove the balance": lambda ledger, done: ledger.update(ACCOUNTS, done.payer, remove=["balance"]),
    "add half a cent": lambda ledger, done: ledger.update(ACCOUNTS, done.payer, add={"balance": "0.005"}),
    "add a field": lambda ledger, done: ledger.put(POSTINGS, "unfit", done.posting | {"amont": "lots"}),
    "omit the balance": lambda ledger, done: ledger.put(ACCOUNTS, done.payer, {}),
    "store a text": lambda ledger, done: ledger.put(ACCOUNTS, done.payer, {"balance": "lots"}),
    "split a cent": lambda ledger, done: ledger.put(ACCOUNTS, done.payer, {"balance": Decimal("1.005")}),
    "overdraw": lambda ledger, done: ledger.put(ACCOUNTS, done.payer, {"balance": Decimal("-0.01")}),
}
"""Writes that must be refused, given an acknowledged transfer."""


def _amount(cents: int) -> Decimal:
    return _EXACT.scaleb(cents, -2)


class Balances:
    """Clients move the same money in all ways, while another one tries what the tables forbid."""

    name = "transfers by the SDK"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._numbers = itertools.count()
        self._forbidden = itertools.cycle(_FORBIDDEN.items())
        self._done: list[_Transfer] = []
        self._returned: list[Returned] = []
        self._refused: set[str] = set()
        self._found: list[Anomaly] = []
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with Client(self._endpoints, token=TOKEN) as client:
            ledger = client.ledger(_LEDGER)
            await until(stopped, self._open(ledger))
            acts = [(self._transfer, _PAUSE_S)] * _CLIENTS
            acts += [(self._transfer_many, _SELDOM_PAUSE_S), (self._try_forbidden, _SELDOM_PAUSE_S)]
            async with asyncio.TaskGroup() as tasks:
                for act, pause_s in acts:
                    tasks.create_task(again_and_again(stopped, partial(act, ledger), pause_s, self._rng))

    async def _open(self, ledger: Ledger) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await nodes.create(_LEDGER)
        opened = [Put(ACCOUNTS, name, {"balance": _amount(cents)}) for name, cents in _OPENING_CENTS.items()]
        while True:
            with suppress(SteleError):
                await ledger.create_table(ACCOUNTS, _ACCOUNT_FIELDS)
                await ledger.create_table(POSTINGS, _POSTING_FIELDS, closed=True, write_once=True)
                await ledger.write(opened, idempotency_key="opening")
                return
            await asyncio.sleep(limits.POLL_S)

    def _next_transfer(self, way: str) -> _Transfer:
        payer, payee = self._rng.sample(list(_OPENING_CENTS), 2)
        if _BUSY not in (payer, payee):
            payer, payee = self._rng.choice(((payer, payee), (_BUSY, payee), (payer, _BUSY)))
        cents = self._rng.randint(1, self._rng.choice((100, _OPENING_CENTS[payer])))
        return _Transfer(f"{way}-{next(self._numbers)}", payer, payee, _amount(cents))

    async def _transfer(self, ledger: Ledger) -> None:
        way = self._rng.choice(_WAYS)
        transfer = self._next_transfer(way.__name__[1:])
        try:
            self._note_done(transfer, await way(ledger, transfer) or [])
        except SteleError as error:
            self._note_failed(transfer, error)

    async def _transfer_many(self, ledger: Ledger) -> None:
        transfers = [self._next_transfer("many") for _ in range(self._rng.randint(1, _BATCH_TRANSFERS_MAX))]
        outcomes: Sequence[Committed | SteleError]
        try:
            outcomes = await ledger.write_many([Write(each.updates) for each in transfers])
        except WritesFailed as failed:
            outcomes = failed.outcomes
        except SteleError as error:
            self._refused.update(each.key for each in transfers)  # Nothing was written.
            outcomes = [error] * len(transfers)
        for transfer, outcome in zip(transfers, outcomes, strict=True):
            if isinstance(outcome, SteleError):
                self._note_failed(transfer, outcome)
            else:
                self._note_done(transfer, _returned(outcome))

    def _note_done(self, transfer: _Transfer, returned: list[Returned]) -> None:
        self._done.append(transfer)
        self._returned += returned
        self.judged += 1

    def _note_failed(self, transfer: _Transfer, error: SteleError) -> None:
        if not isinstance(error, Invalid | WriteOnceViolation):
            return  # Another client was faster, or a fault has left the outcome open.
        if not error.may_have_happened:  # An unanswered attempt may arrive when the payer has the money.
            self._refused.add(transfer.key)
        if not (isinstance(error, ConstraintViolation) and error.rule == "balance_check"):
            self._found.append(Anomaly("only an overdraft is invalid", f"{transfer}: {error!r}"))

    async def _try_forbidden(self, ledger: Ledger) -> None:
        if not self._done:
            return
        (what, write), done = next(self._forbidden), self._rng.choice(self._done)
        # If a fault leaves the outcome open, the journal shows it.
        with suppress(SteleError):
            try:
                await write(ledger, done)
            except (ConstraintViolation, WriteOnceViolation):
                self.judged += 1
            except Invalid as error:
                self._found.append(Anomaly("a refusal names the broken rule", f"{what}: {error!r}"))
            else:
                self._found.append(Anomaly("no forbidden write succeeds", f"{what}, after {done}"))

    async def judge(self) -> list[Anomaly]:
        """Reads the ledger's journal."""
        if not self.judged:
            return self._found
        revisions = [
            Revision(block["header"]["seq"], table, leaf["key"], leaf["version"], each.get("data"))
            async for block in journal_of(self._endpoints[0], _LEDGER)
            for each in block["revisions"]
            if (table := (leaf := each["leaf"])["table"].partition("@")[0]) in (ACCOUNTS, POSTINGS)
        ]
        acknowledged = {each.key: each.posting | {"amount": str(each.amount)} for each in self._done}
        journal = Journal(revisions)
        return [
            *self._found,
            *postings.check(journal, _OPENING_CENTS, acknowledged, self._refused),
            *postings.check_returned(journal, self._returned),
        ]
