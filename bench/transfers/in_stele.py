"""The transfers in Stele, through the Python client."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from functools import partial
from itertools import islice
from typing import Any

from bench import limits
from bench.common.cluster import Cluster
from bench.transfers.workload import OPENING_BALANCE, Case, Tellers, Transfer, Turn, transfers
from stele.client import (
    Client,
    ConditionFailed,
    Ledger,
    Put,
    Transaction,
    TrustPolicy,
    Update,
    Write,
)

_ACCOUNT_FIELDS = ("no INT PRIMARY KEY", "balance DECIMAL(38, 2) NOT NULL CHECK (balance >= 0)")
_POSTING_FIELDS = ("payer INT NOT NULL", "payee INT NOT NULL", "amount DECIMAL(38, 2) NOT NULL")
_PROVABLE_INDEX = "CREATE PROVABLE INDEX by_payer ON postings (payer) SUM (amount)"


def _posting(transfer: Transfer) -> dict[str, Any]:
    return {"payer": transfer.payer, "payee": transfer.payee, "amount": transfer.amount}


def _operations(transfer: Transfer) -> list[Update | Put]:
    return [
        Update("accounts", str(transfer.payer), add={"balance": -transfer.amount}),
        Update("accounts", str(transfer.payee), add={"balance": transfer.amount}),
        Put("postings", str(transfer.posting), _posting(transfer)),
    ]


async def _write(ledger: Ledger, work: Iterator[Transfer]) -> int:
    await ledger.write(_operations(next(work)))
    return 1


async def _write_many(ledger: Ledger, work: Iterator[Transfer]) -> int:
    writes = [Write(_operations(each)) for each in islice(work, limits.BANK_TRANSFERS_A_REQUEST)]
    await ledger.write_many(writes)
    return len(writes)


async def _gets_and_puts(transfer: Transfer, transaction: Transaction) -> None:
    payer = await transaction.get("accounts", str(transfer.payer))
    payee = await transaction.get("accounts", str(transfer.payee))
    for account, change in ((payer, -transfer.amount), (payee, transfer.amount)):
        changed = {**account.data, "balance": account.data["balance"] + change}
        await transaction.put("accounts", account.key, changed)
    await transaction.put("postings", str(transfer.posting), _posting(transfer))


async def _statements(transfer: Transfer, transaction: Transaction) -> None:
    """The statements have constants in their text, as many programs send them."""
    _, payer, payee, amount = transfer
    for statement in (
        f"UPDATE accounts SET balance = balance - {amount} WHERE no = {payer}",  # noqa: S608
        f"UPDATE accounts SET balance = balance + {amount} WHERE no = {payee}",  # noqa: S608
        f"INSERT INTO postings (payer, payee, amount) VALUES ({payer}, {payee}, {amount})",  # noqa: S608
    ):
        await transaction.query(statement)


async def _transact(
    steps: Callable[[Transfer, Transaction], Awaitable[None]], ledger: Ledger, work: Iterator[Transfer]
) -> int:
    try:
        await ledger.transact(partial(steps, next(work)))
    except ConditionFailed:  # It has run out of retries, and wrote nothing.
        return 0
    return 1


_FORMS: dict[str, Callable[[Ledger, Iterator[Transfer]], Awaitable[int]]] = {
    "write": _write,
    "write_many": _write_many,
    "transact": partial(_transact, _gets_and_puts),
    "statements": partial(_transact, _statements),
}


@asynccontextmanager
async def bank(cluster: Cluster, case: Case, *, provable: bool) -> AsyncIterator[Turn]:
    """Open a bank in a ledger of its own, and check its books at the end."""
    endpoint, work = (await cluster.leader()).url, transfers(busy=case.busy)
    name = f"{case.form}-{case.busy}".lower().replace("_", "-")
    async with Client(endpoint) as client:
        await client.create_ledger(name)
        ledger = client.ledger(name)
        await ledger.create_table("accounts", _ACCOUNT_FIELDS)
        await ledger.create_table("postings", _POSTING_FIELDS, write_once=True)
        accounts = ({"no": number, "balance": OPENING_BALANCE} for number in range(limits.BANK_ACCOUNTS))
        await ledger.write([Put("accounts", str(each["no"]), each) for each in accounts])
        if provable:
            await ledger.query(_PROVABLE_INDEX)
        tellers = Tellers(lambda _: _FORMS[case.form](ledger, work))
        yield tellers.turn
    async with Client(endpoint, trust=TrustPolicy.on_first_use()) as auditor:
        books = auditor.ledger(name)
        (total,) = await books.query("SELECT VALUE SUM(balance) FROM accounts")
        (postings,) = await books.query("SELECT VALUE COUNT(*) FROM postings", complete=provable)
    tellers.check_books(total, postings)
