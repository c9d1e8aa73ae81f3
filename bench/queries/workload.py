"""The ledgers of the queries, and the runs of pgbench."""

import asyncio
import subprocess
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from math import ceil
from pathlib import Path

import psycopg

from bench import limits
from bench.common import postgres
from bench.common.connection import BenchmarkError, expect
from bench.common.documents import LEDGER
from stele.client import BulkLine, Client, Ledger

SMALL, LARGE, CROWDED, BANK = LEDGER, "large", "crowded", "bank"
"""The ledgers. A new cluster has SMALL."""
PAGE_ROWS, TENANT_ROWS, ACTORS, OTHER_TABLES = 20, 100, 1_000, 80

_BRANCHES, _TELLERS = 50, 500
_START = datetime(2026, 1, 1, tzinfo=UTC)
_EVENTS = "id bigint PRIMARY KEY, tenant int, happened timestamptz, actor text, amount numeric(12, 2)"
_OTHER = ", ".join(["id bigint PRIMARY KEY", *(f"c{number} text" for number in range(11))])
# The built-in script of pgbench would need 100,000 accounts for each branch.
_TPC_B = r"""
\set aid random(0, :accounts - 1)
\set bid random(0, :branches - 1)
\set tid random(0, :tellers - 1)
\set delta random(-5000, 5000)
BEGIN;
UPDATE accounts SET balance = balance + :delta WHERE id = :aid;
SELECT balance FROM accounts WHERE id = :aid;
UPDATE tellers SET balance = balance + :delta WHERE id = :tid;
UPDATE branches SET balance = balance + :delta WHERE id = :bid;
INSERT INTO postings (tid, bid, aid, delta, mtime) VALUES (:tid, :bid, :aid, :delta, CURRENT_TIMESTAMP);
END;
"""
_BOOKS = """SELECT count(*), sum(delta), (SELECT sum(balance) FROM accounts),
    (SELECT sum(balance) FROM tellers), (SELECT sum(balance) FROM branches) FROM postings"""


def event(number: int) -> dict[str, object]:
    return {
        "id": number,
        "tenant": number // TENANT_ROWS,
        "happened": _START + timedelta(seconds=number),
        "actor": f"u{number % ACTORS}",
        "amount": Decimal(number).scaleb(-2),
    }


def _dsn(address: str, ledger: str) -> str:
    return f"postgresql://bench@{address}/{ledger}"


@asynccontextmanager
async def connected(address: str, ledger: str) -> AsyncIterator[psycopg.AsyncConnection]:
    """A connection to the gateway at `address` that prepares no statement, like psycopg2."""
    connecting = psycopg.AsyncConnection.connect(
        _dsn(address, ledger), autocommit=True, prepare_threshold=None
    )
    try:
        async with await connecting as connection:
            yield connection
    except psycopg.Error as error:
        raise BenchmarkError(f"the gateway refused: {error}") from error


async def fill(address: str, client: Client, name: str, rows: int) -> None:
    """Create one of the ledgers with its tables, and load `rows` events or accounts."""
    if name != SMALL:
        await client.create_ledger(name)
    ledger = client.ledger(name)
    async with connected(address, name) as gateway:
        if name == BANK:
            await gateway.execute(
                "CREATE TABLE postings (tid int, bid int, aid int, delta int, mtime timestamp)"
            )
            for table, size in (("accounts", rows), ("tellers", _TELLERS), ("branches", _BRANCHES)):
                await gateway.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, balance int)")
                await _load(ledger, table, ({"id": number, "balance": 0} for number in range(size)))
            return
        await gateway.execute(f"CREATE TABLE events ({_EVENTS})")
        if name != LARGE:
            await gateway.execute("CREATE INDEX ON events (tenant, happened)")
        others = [f"other_{number}" for number in range(OTHER_TABLES if name == CROWDED else 0)]
        for table in others:
            await gateway.execute(f"CREATE TABLE {table} ({_OTHER})")
        # Each statement waits until its index is ready, so they run at the same time.
        await asyncio.gather(*(ledger.query(f"CREATE INDEX ON {table} (c0)") for table in others))
        await _load(ledger, "events", map(event, range(rows)))


async def _load(ledger: Ledger, table: str, rows: Iterable[dict[str, object]]) -> None:
    await load(ledger, table, ((str(row["id"]), row) for row in rows))


async def load(ledger: Ledger, table: str, rows: Iterable[tuple[str, dict[str, object]]]) -> None:
    """Load rows with their keys. Raises LinesRefused."""
    await ledger.bulk((BulkLine(key=key, data=row) for key, row in rows), table=table)


def pgbench() -> Path | None:
    folder = postgres.programs()
    return folder / "pgbench" if folder is not None and (folder / "pgbench").exists() else None


async def run_pgbench(address: str, accounts: int, seconds: float) -> int:
    """Run the transactions that take about `seconds`, and return their number."""
    clients = limits.QUERIES_PGBENCH_CLIENTS
    each = ceil(seconds * limits.QUERIES_PGBENCH_PER_S / clients)
    options = f"-n -M simple -c {clients} -t {each} --max-tries 100 --random-seed 1 -f -"
    sizes = f"-D accounts={accounts} -D tellers={_TELLERS} -D branches={_BRANCHES}"
    command = [str(pgbench()), *options.split(), *sizes.split(), _dsn(address, BANK)]
    timeout_s = postgres.COMMAND_TIMEOUT_S + 10 * seconds
    try:
        await asyncio.to_thread(
            subprocess.run,
            command,
            input=_TPC_B,
            capture_output=True,
            text=True,
            check=True,
            timeout=timeout_s,
        )
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
        raise BenchmarkError(f"pgbench failed: {error} {error.stderr!r}") from error
    return clients * each


async def check_bank(address: str, commits: int) -> None:
    """Raise BenchmarkError unless each commit has a posting, and each table has the sum of the postings."""
    async with connected(address, BANK) as gateway:
        ((postings, total, *balances),) = await (await gateway.execute(_BOOKS)).fetchall()
    expect((postings, balances), (commits, [total] * 3))
