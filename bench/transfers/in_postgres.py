"""The transfers in PostgreSQL, through asyncpg."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import asyncpg

from bench import limits
from bench.common.connection import expect
from bench.transfers.workload import OPENING_BALANCE, Case, Tellers, Transfer, Turn, transfers

STANDBYS = 2

# Both forms update the accounts in the order of their numbers, which rules out deadlocks.
_SCHEMA = """
CREATE TABLE accounts (no int PRIMARY KEY, balance numeric(38, 2) NOT NULL CHECK (balance >= 0));
CREATE TABLE postings (
    id bigint PRIMARY KEY, payer int NOT NULL, payee int NOT NULL, amount numeric(38, 2) NOT NULL);
CREATE TABLE audit (seq bigint PRIMARY KEY, entry text NOT NULL, hash bytea NOT NULL);

CREATE FUNCTION transfer(posting bigint, payer int, payee int, amount numeric) RETURNS void AS $$
DECLARE change numeric := CASE WHEN payer < payee THEN -amount ELSE amount END;
BEGIN
    INSERT INTO postings VALUES (posting, payer, payee, amount);
    UPDATE accounts SET balance = balance + change WHERE no = least(payer, payee);
    UPDATE accounts SET balance = balance - change WHERE no = greatest(payer, payee);
END $$ LANGUAGE plpgsql;
"""

# The triggers are deferred, so that a transaction holds the chain's lock only during its commit.
_CHAIN = """
INSERT INTO audit VALUES (0, '', sha256(''));
CREATE FUNCTION chain() RETURNS trigger AS $$
DECLARE change text := TG_TABLE_NAME || row_to_json(NEW)::text;
BEGIN
    PERFORM pg_advisory_xact_lock(1);
    INSERT INTO audit
        SELECT seq + 1, change, sha256(hash || convert_to(change, 'UTF8'))
        FROM audit ORDER BY seq DESC LIMIT 1;
    RETURN NULL;
END $$ LANGUAGE plpgsql;
CREATE CONSTRAINT TRIGGER chained AFTER INSERT OR UPDATE ON accounts
    INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION chain();
CREATE CONSTRAINT TRIGGER chained AFTER INSERT OR UPDATE ON postings
    INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION chain();
"""
_CHANGES_A_TRANSFER = 3


async def _statements(connection: Any, transfer: Transfer) -> None:
    async with connection.transaction():
        await connection.execute("INSERT INTO postings VALUES ($1, $2, $3, $4)", *transfer)
        for change in sorted([(transfer.payer, -transfer.amount), (transfer.payee, transfer.amount)]):
            await connection.execute("UPDATE accounts SET balance = balance + $2 WHERE no = $1", *change)


async def _function(connection: Any, transfer: Transfer) -> None:
    await connection.execute("SELECT transfer($1, $2, $3, $4)", *transfer)


FORMS = {"statements": _statements, "function": _function}


@asynccontextmanager
async def bank(url: str, case: Case, *, chained: bool) -> AsyncIterator[Turn]:
    """Open a bank in a database of its own, and check its books at the end. `chained` adds the audit log."""
    async with AsyncExitStack() as stack:

        async def connect(database: str) -> Any:
            connection = await asyncpg.connect(
                url, database=database, command_timeout=limits.ANSWER_TIMEOUT_S
            )
            stack.push_async_callback(connection.close)
            return connection

        owner, name = await connect("postgres"), "chained" if chained else "plain"
        await owner.execute(f"DROP DATABASE IF EXISTS {name}")
        await owner.execute(f"CREATE DATABASE {name}")
        connections = [await connect(name) for _ in range(limits.BANK_CLIENTS)]
        first, form, work = connections[0], FORMS[case.form], transfers(busy=case.busy)
        await _open_bank(first, chained=chained)

        async def call(client: int) -> int:
            await form(connections[client], next(work))
            return 1

        tellers = Tellers(call)
        yield tellers.turn
        total = await first.fetchval("SELECT sum(balance) FROM accounts")
        tellers.check_books(total, await first.fetchval("SELECT count(*) FROM postings"))
        links = await first.fetchval("SELECT count(*) FROM audit WHERE seq > 0")
        expect(links, chained * _CHANGES_A_TRANSFER * tellers.postings)


async def _open_bank(connection: Any, *, chained: bool) -> None:
    quorum = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
    async with asyncio.timeout(limits.START_TIMEOUT_S):
        while await connection.fetchval(quorum) < STANDBYS:  # noqa: ASYNC110
            await asyncio.sleep(limits.REST_PERIOD_S)
    await connection.execute(_SCHEMA)
    await connection.execute(
        "INSERT INTO accounts SELECT generate_series(0, $1 - 1), $2", limits.BANK_ACCOUNTS, OPENING_BALANCE
    )
    if chained:
        await connection.execute(_CHAIN)
