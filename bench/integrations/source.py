"""Measures `stele source postgres` beside `stele bulk` and `write_many`."""

import json
from collections.abc import AsyncIterator
from contextlib import closing
from datetime import datetime
from itertools import islice
from pathlib import Path

import psycopg2

from bench import limits
from bench.common import postgres
from bench.common.cluster import Cluster
from bench.common.connection import BenchmarkError
from bench.common.rounds import rest
from bench.integrations.rates import BULK, Plan, Rates
from stele.client import Ledger, Put, Write

TABLE = "postings"
ROWS_A_TRANSACTION = 3

_FIELDS = ("id INT", "account STRING", "booked DATE", "amount DECIMAL(12, 2)")
_CREATE = f"""
CREATE TABLE {TABLE} (id int PRIMARY KEY, account text, booked date, amount numeric(12, 2));
ALTER TABLE {TABLE} REPLICA IDENTITY FULL;
CREATE PROCEDURE add(first int, total int, step int) LANGUAGE plpgsql AS $$ BEGIN
    FOR start IN first .. first + total - 1 BY step LOOP
        INSERT INTO {TABLE} SELECT n, 'DE' || n % 10000, date '2026-01-01' + n % 365, n / 100.0
        FROM generate_series(start, start + step - 1) n;
        COMMIT;
    END LOOP;
END $$
"""  # noqa: S608 - constants
_DOCUMENTS = f"""
COPY (
    SELECT json_build_object('key', id::text, 'data',
        json_build_object('id', id, 'account', account, 'booked', booked, 'amount', amount::text))
    FROM {TABLE} WHERE id >= %d
) TO STDOUT
"""  # noqa: S608 - constants
_WRITES_A_REQUEST = 1_000


async def measure(cluster: Cluster, plan: Plan) -> AsyncIterator[Rates]:
    if postgres.programs() is None:
        raise BenchmarkError("the part `source` needs PostgreSQL: install it, or choose parts with --only")
    for name in ("direct", "followed"):
        await cluster.client.create_ledger(name)
    direct, followed = map(cluster.client.ledger, ("direct", "followed"))
    await direct.create_table(TABLE, _FIELDS)
    file, rows = cluster.folder / "postings.ndjson", plan.rows

    def add(first: int, count: int, rows_a_transaction: int) -> None:
        cursor.execute("CALL add(%s, %s, %s)", (first, count, rows_a_transaction))
        with file.open("wb") as lines:
            cursor.copy_expert(_DOCUMENTS % first, lines)

    with (
        postgres.running("wal_level=logical", "fsync=off") as dsn,
        closing(psycopg2.connect(dsn)) as database,
    ):
        database.autocommit = True
        cursor = database.cursor()
        follow = ("source", "postgres", "followed", dsn, "--table", TABLE, "--once")
        cursor.execute(_CREATE)
        add(0, rows, rows)
        bulk_s = await cluster.timed("bulk", "direct", TABLE, file)
        yield Rates("source, first copy", BULK, rows / await cluster.timed(*follow), rows / bulk_s)

        count = min(rows, limits.SOURCE_TRANSACTIONS)
        add(rows, count * ROWS_A_TRANSACTION, ROWS_A_TRANSACTION)
        direct_seq, followed_seq = (await direct.info()).size, (await followed.info()).size
        await rest([cluster])
        await _write_many(direct, file)
        await cluster.timed(*follow)
        yield Rates(
            f"source, catching up with transactions of {ROWS_A_TRANSACTION} rows",
            "write_many of only the rows",
            count / await _span_s(followed, followed_seq, count),
            count / await _span_s(direct, direct_seq, count),
        )


async def _write_many(ledger: Ledger, file: Path) -> None:
    """Write the rows alone: the source adds a position and a context to each transaction."""
    with file.open() as lines:
        puts = (Put(TABLE, each["key"], each["data"]) for each in map(json.loads, lines))
        writes = map(Write, iter(lambda: list(islice(puts, ROWS_A_TRANSACTION)), []))
        while batch := list(islice(writes, _WRITES_A_REQUEST)):
            await ledger.write_many(batch)


async def _span_s(ledger: Ledger, first_seq: int, blocks: int) -> float:
    """The time from a block to the newest, which omits the start of a process."""
    size = (await ledger.info()).size
    if size - first_seq < blocks:
        raise BenchmarkError(f"the ledger has {size - first_seq} new blocks, not {blocks}")
    first, last = [(await ledger.block(seq))["header"]["at"] for seq in (first_seq, size - 1)]
    return (datetime.fromisoformat(last) - datetime.fromisoformat(first)).total_seconds()
