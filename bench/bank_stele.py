"""The bank on Stele, through the SDK and through pyqldb."""

import asyncio
import json
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from bench import limits
from bench.bank_load import OPENING_BALANCE, Case, GaveUp, Result, Transfer, check_books, drive, transfers
from bench.connection import BenchmarkError
from bench.stele import Stele
from stele.client import (
    Client,
    ConditionFailed,
    Ledger,
    Put,
    SteleError,
    Transaction,
    TrustPolicy,
    Update,
    Write,
)

# The driver needs an older amazon.ion than Stele, and newer SDKs do not know QLDB.
PYQLDB_PACKAGES = ("pyqldb==3.2.4", "amazon.ion<=0.9.3", "boto3==1.40.60", "botocore==1.40.60")

ACCOUNT_FIELDS = ("no INT NOT NULL", "balance DECIMAL(38, 2) NOT NULL CHECK (balance >= 0)")
POSTING_FIELDS = ("payer INT NOT NULL", "payee INT NOT NULL", "amount DECIMAL(38, 2) NOT NULL")
PROVABLE_INDEX = "CREATE PROVABLE INDEX by_payer ON postings (payer) SUM (amount)"


def _posting(transfer: Transfer) -> dict[str, Any]:
    return {"payer": transfer.payer, "payee": transfer.payee, "amount": transfer.amount}


def _operations(transfer: Transfer) -> list[Update | Put]:
    return [
        Update("accounts", str(transfer.payer), add={"balance": -transfer.amount}),
        Update("accounts", str(transfer.payee), add={"balance": transfer.amount}),
        Put("postings", str(transfer.posting), _posting(transfer)),
    ]


async def _update(ledger: Ledger, work: Iterator[Transfer]) -> int:
    await ledger.write(_operations(next(work)))
    return 1


async def _write_many(ledger: Ledger, work: Iterator[Transfer]) -> int:
    writes = [Write(_operations(each)) for each in islice(work, limits.BANK_TRANSFERS_A_REQUEST)]
    for outcome in await ledger.write_many(writes):
        if isinstance(outcome, SteleError):
            raise outcome
    return len(writes)


async def _gets_and_puts(transfer: Transfer, transaction: Transaction) -> None:
    payer = await transaction.get("accounts", str(transfer.payer))
    payee = await transaction.get("accounts", str(transfer.payee))
    for account, change in ((payer, -transfer.amount), (payee, transfer.amount)):
        changed = {**account.data, "balance": account.data["balance"] + change}
        await transaction.put("accounts", account.key, changed)
    await transaction.put("postings", str(transfer.posting), _posting(transfer))


async def _statements(transfer: Transfer, transaction: Transaction) -> None:
    update = "UPDATE accounts BY id SET balance = balance + ? WHERE id = ?"
    await transaction.query(update, -transfer.amount, str(transfer.payer))
    await transaction.query(update, transfer.amount, str(transfer.payee))
    await transaction.query("INSERT INTO postings ?", _posting(transfer))


async def _transact(
    steps: Callable[[Transfer, Transaction], Awaitable[None]], ledger: Ledger, work: Iterator[Transfer]
) -> int:
    try:
        await ledger.transact(partial(steps, next(work)))
    except ConditionFailed as error:
        raise GaveUp from error
    return 1


async def _get(ledger: Ledger, work: Iterator[Transfer]) -> int:
    await ledger.get("accounts", str(next(work).payer))
    return 0


async def _select(ledger: Ledger, work: Iterator[Transfer]) -> int:
    (_,) = await ledger.query("SELECT * FROM accounts BY id WHERE id = ?", str(next(work).payer))
    return 0


FORMS: dict[str, Callable[[Ledger, Iterator[Transfer]], Awaitable[int]]] = {
    "update": _update,
    "write_many": _write_many,
    "transact": partial(_transact, _gets_and_puts),
    "statements": partial(_transact, _statements),
    "get": _get,
    "select": _select,
}


async def measure(stele: Stele, case: Case, seconds: float, pyqldb: Path | None = None) -> Result:
    """Run a case in a ledger of its own, and check the books. `pyqldb` is the Python that has the driver."""
    async with opened(stele, case, pyqldb) as turn:
        return await turn(seconds)


@asynccontextmanager
async def opened(
    stele: Stele, case: Case, pyqldb: Path | None = None, *, provable: bool = False
) -> AsyncIterator[Callable[[float], Awaitable[Result]]]:
    """A function that runs a case for some seconds, always in one ledger. Checks the books at the end."""
    endpoint, work, all_turns = (await stele.leader()).url, transfers(busy=case.busy), Result()

    async def turn(seconds: float) -> Result:
        if pyqldb is not None:
            result = await asyncio.to_thread(_run_pyqldb, pyqldb, endpoint, ledger.name, case, seconds)
        else:
            result = await drive(lambda _: FORMS[case.form](ledger, work), case.clients, seconds)
        if case.form == "write_many":
            result.transfers_a_call = limits.BANK_TRANSFERS_A_REQUEST
        all_turns.postings += result.postings
        return result

    async with Client(endpoint) as client:
        ledger = await open_bank(client, case.name.replace(" ", "-").replace("_", "-"))
        if provable:
            await ledger.query(PROVABLE_INDEX)
        if pyqldb is not None:
            await ledger.query("CREATE INDEX ON accounts (no)")
            await _wait_for_indexes(ledger)
        yield turn
    async with Client(endpoint, trust=TrustPolicy.on_first_use()) as auditor:
        books = auditor.ledger(ledger.name)
        (total,) = await books.query("SELECT VALUE SUM(balance) FROM accounts")
        (postings,) = await books.query("SELECT VALUE COUNT(*) FROM postings", complete=provable)
    check_books(case, all_turns, total, postings)


async def open_bank(client: Client, name: str) -> Ledger:
    await client.create_ledger(name)
    ledger = client.ledger(name)
    await ledger.create_table("accounts", ACCOUNT_FIELDS)
    await ledger.create_table("postings", POSTING_FIELDS, write_once=True)
    accounts = [
        Put("accounts", str(number), {"no": number, "balance": OPENING_BALANCE})
        for number in range(limits.BANK_ACCOUNTS)
    ]
    for first in range(0, len(accounts), limits.BANK_TRANSFERS_A_REQUEST):
        await ledger.write(accounts[first : first + limits.BANK_TRANSFERS_A_REQUEST])
    return ledger


async def _wait_for_indexes(ledger: Ledger) -> None:
    async with asyncio.timeout(limits.START_TIMEOUT_S):
        while any(index.state != "ready" for index in await ledger.indexes("accounts")):  # noqa: ASYNC110
            await asyncio.sleep(limits.REST_PERIOD_S)


def install_pyqldb(folder: Path) -> Path:
    """Make an environment with the driver, and return its Python.

    Raises OSError without uv, and SubprocessError if the installation fails.
    """
    uv, python = Path(sys.executable).with_name("uv"), folder.resolve() / "bin/python"
    run = partial(subprocess.run, check=True, timeout=limits.BANK_INSTALL_TIMEOUT_S)
    run([uv, "venv", "--quiet", "--python", sys.executable, folder])
    run([uv, "pip", "install", "--quiet", "--system-certs", "--python", python, *PYQLDB_PACKAGES])
    return python


def _run_pyqldb(python: Path, endpoint: str, ledger: str, case: Case, seconds: float) -> Result:
    arguments = json.dumps([endpoint, ledger, case.busy, case.clients, seconds])
    done = subprocess.run(
        [python, "-m", "bench.bank_qldb", arguments],
        cwd=Path(__file__).parent.parent,
        env={},  # Without the user's settings for AWS.
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * seconds + limits.START_TIMEOUT_S,
    )
    if done.returncode:
        raise BenchmarkError(f"{case.name}: the driver failed: {done.stderr[-1000:]}")
    told = json.loads(done.stdout)
    result = Result(postings=told["postings"], given_up=told["given_up"])
    result.measured.elapsed_s = told["elapsed_s"]
    result.measured.latencies_s.extend(told["latencies_s"])
    return result
