"""Nested transactions through the gateway, and the check that only their kept rows are in the journal.

Each transaction inserts three rows. It rolls back the second to a savepoint, and releases the savepoint of
the third.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import count, pairwise

import psycopg

from bench import limits
from bench.soak.record import Record
from chaos.checkers.anomaly import Anomaly
from chaos.checkers.journal import Revision

TABLE = "orders"
DEFINITION = f"CREATE TABLE {TABLE} (id INT PRIMARY KEY)"

_ROWS = 3
_KEPT = [0, 2]


async def run(dsn: str, record: Record) -> None:
    """Commit transactions until the task is cancelled. A conflict with a change of leader is no failure."""
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        for number in count():
            with record.attempt("a nested transaction"):
                try:
                    await _commit(connection, number)
                except psycopg.errors.SerializationFailure:
                    record.refused_orders.add(number)
                else:
                    record.committed_orders[number] = record.now_s()
            await asyncio.sleep(limits.SOAK_NESTED_PERIOD_S)


async def _commit(connection: psycopg.AsyncConnection, number: int) -> None:
    first, second, third = (f"INSERT INTO {TABLE} VALUES ({_ROWS * number + at})" for at in range(_ROWS))  # noqa: S608
    async with connection.transaction():
        await connection.execute(first)
        async with connection.transaction(force_rollback=True):
            await connection.execute(second)
        async with connection.transaction():
            await connection.execute(third)


def check_service(record: Record) -> Iterator[Anomaly]:
    """Once they have begun, transactions must keep committing until the end of the run."""
    promise = "nested transactions keep committing"
    if not record.committed_orders:
        yield Anomaly(promise, "none was committed")
    for began_s, ended_s in pairwise([*record.committed_orders.values(), record.elapsed_s]):
        if ended_s - began_s > limits.ANSWER_TIMEOUT_S:
            yield Anomaly(promise, f"none did for {ended_s - began_s:.0f} s after minute {began_s / 60:.1f}")


def check(name: str, revisions: Iterable[Revision], record: Record, until_s: float) -> Iterator[Anomaly]:
    """A transaction has its kept rows once and in one block, or none. Those until `until_s` must be there."""
    promise = f"in {name}, nested transactions keep exactly their writes"
    rows: dict[int, list[int]] = {}
    blocks = Counter[int]()
    for revision in revisions:
        number, at = divmod(int(revision.key), _ROWS)
        rows.setdefault(number, []).append(at)
        blocks[revision.seq] += 1
    if wrong := [number for number, found in rows.items() if sorted(found) != _KEPT]:
        yield Anomaly(promise, f"transaction {wrong[0]} has the rows {rows[wrong[0]]}")
    if parts := [seq for seq, found in blocks.items() if found != len(_KEPT)]:
        yield Anomaly(promise, f"block {parts[0]} has a part of a transaction")
    if lost := [
        each for each, at_s in record.committed_orders.items() if at_s <= until_s and each not in rows
    ]:
        yield Anomaly(promise, f"transaction {lost[0]} is lost")
    if written := record.refused_orders & rows.keys():
        yield Anomaly(promise, f"transaction {min(written)} was refused, but has rows")
