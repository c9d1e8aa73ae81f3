"""Cascading deletes and migrations through the gateway, and the checks that each is whole in the journal.

One transaction inserts a customer with three invoices. The next deletes every second customer, and the
foreign key deletes its invoices. Meanwhile, migrations change the table of invoices.
"""

import asyncio
from collections.abc import Iterable, Iterator
from itertools import count

import psycopg

from bench import limits
from bench.common.connection import expect
from bench.soak.record import Record
from chaos.checkers.anomaly import Anomaly
from chaos.checkers.journal import Revision

CUSTOMERS, INVOICES, MIGRATIONS = TABLES = "customers", "invoices", "migrations"
DEFINITIONS = """
    CREATE TABLE customers (id int PRIMARY KEY);
    CREATE TABLE invoices (id int PRIMARY KEY, customer int NOT NULL REFERENCES customers ON DELETE CASCADE);
    CREATE TABLE migrations (id int PRIMARY KEY);
"""

_INVOICES_EACH = 3
_MIGRATION = """
    ALTER TABLE invoices ADD COLUMN draft_{0} text NOT NULL DEFAULT 'open';
    ALTER TABLE invoices RENAME COLUMN draft_{0} TO state_{0};
    CREATE INDEX ON invoices (customer, state_{0});
    INSERT INTO migrations VALUES ({0});
"""


async def run(dsn: str, record: Record) -> None:
    """Write until the task is cancelled. A conflict with a migration or a change of leader is no failure."""
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        for number in count():
            with record.attempt("a cascade"):
                try:
                    await _insert(connection, number)
                    record.customers[number] = [record.now_s()]
                    if number % 2:
                        await connection.execute("DELETE FROM customers WHERE id = %s", [number])
                        record.customers[number].append(record.now_s())
                except psycopg.errors.SerializationFailure:
                    record.refused_customers.add(number)
            await asyncio.sleep(limits.SOAK_CASCADE_PERIOD_S)


async def _insert(connection: psycopg.AsyncConnection, number: int) -> None:
    async with connection.transaction():
        await connection.execute("INSERT INTO customers VALUES (%s)", [number])
        for each in _invoices_of(number):
            await connection.execute("INSERT INTO invoices (id, customer) VALUES (%s, %s)", [each, number])


def _invoices_of(customer: int) -> range:
    return range(_INVOICES_EACH * customer, _INVOICES_EACH * (customer + 1))


async def migrate(dsn: str, record: Record) -> None:
    """Commit the next migration, and check that every invoice has the new column's default."""
    number = len(record.migrations_s)
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        async with connection.transaction():
            await connection.execute(_MIGRATION.format(number).encode())
        record.migrations_s.append(record.now_s())
        states = await connection.execute(f"SELECT DISTINCT state_{number} FROM invoices".encode())  # noqa: S608
        expect(await states.fetchall(), [("open",)])


def check_service(record: Record) -> Iterator[Anomaly]:
    """Cascades must go on after the last migration."""
    deleted_s = [at_s for times_s in record.customers.values() for at_s in times_s[1:]]
    if max(deleted_s, default=-1) < max([0, *record.migrations_s]):
        yield Anomaly("cascades keep committing", "none did after the last migration")


def check(name: str, revisions: Iterable[Revision], record: Record, until_s: float) -> Iterator[Anomaly]:
    """Invoices change in exactly their customer's blocks. What was acknowledged until `until_s` is there."""
    promise = f"in {name}, cascades and migrations are whole, and happen once"
    found: dict[str, dict[int, list[tuple[int, bool]]]] = {each: {} for each in TABLES}
    for each in revisions:
        found[each.table].setdefault(int(each.key), []).append((each.seq, each.data is None))
    expected = {each: blocks for number, blocks in found[CUSTOMERS].items() for each in _invoices_of(number)}
    if wrong := [
        each for each in expected | found[INVOICES] if expected.get(each) != found[INVOICES].get(each)
    ]:
        yield Anomaly(promise, f"invoice {wrong[0]} has other revisions than its customer")
    for number in record.customers.keys() | found[CUSTOMERS].keys():
        times_s = record.customers.get(number, [])
        deletes = [is_delete for _, is_delete in found[CUSTOMERS].get(number, [])]
        writes_max = len(times_s) if number in record.refused_customers else 1 + number % 2
        if deletes != [False, True][:writes_max][: len(deletes)]:
            yield Anomaly(promise, f"customer {number} has a repeated or refused write")
        if len(deletes) < sum(each <= until_s for each in times_s):
            yield Anomaly(promise, f"a write of customer {number} is lost")
    for number, at_s in enumerate(record.migrations_s):
        if (times := len(found[MIGRATIONS].get(number, []))) > 1 or (at_s <= until_s and not times):
            yield Anomaly(promise, f"migration {number} is recorded {times} times")
