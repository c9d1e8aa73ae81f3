"""Serial and identity columns, and their counters, through three nodes in this process."""

# ruff: noqa: F811, S608

import asyncio
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import count

import psycopg
import pytest

from node.service.schema.counters import Counters
from stele.client import Client, Put, SteleError
from stele.client.queries.postgres import Statement
from stele.rules.system import COUNTERS_TABLE
from tests.client.postgres_identity import differences
from tests.client.served import drop, proxying
from tests.client.test_cosigned_answers import hand_over
from tests.client.test_postgres_statements import client, cluster, failure, run, sql, sqlstate  # noqa: F401
from tests.postgres_server import running

pytestmark = pytest.mark.system

_numbers = count()


@pytest.fixture
async def table(sql):
    name = f"tickets{next(_numbers)}"
    await run(sql, f"CREATE TABLE {name} (id serial PRIMARY KEY, code text UNIQUE)")
    return name


async def insert(target, table, rows=1):
    values = ", ".join(["(DEFAULT)"] * rows)
    found, _ = await run(target, f"INSERT INTO {table} (id) VALUES {values} RETURNING id")
    return [int(each) for (each,) in found]


async def writer_of(cluster, client, table):
    token = await client.create_token(table, datetime.now(UTC) + timedelta(days=1))
    await client.add_grant(table, "writer", ledger="books", table=table)
    return Client(cluster.nodes[0].url, token=token)


@pytest.mark.parametrize("statements", [50, pytest.param(2_000, marks=pytest.mark.slow)])
async def test_random_statements_agree_with_postgres(sql, statements):
    with running() as server, psycopg.connect(server.dsn, autocommit=True) as connection:
        assert [each async for each in differences(sql, connection, statements)] == []


async def test_numbers_follow_each_other_and_take_few_blocks(client, sql, table):
    assert [await insert(sql, table) for _ in range(4)] == [[1], [2], [3], [4]]
    many = await asyncio.gather(*[insert(sql, table, 50) for _ in range(20)])
    assert sorted(each for some in many for each in some) == [*range(5, 1_005)]
    ledger = client.ledger("books")
    (key,) = [each.key async for each in ledger.scan(COUNTERS_TABLE) if each.key.startswith(f"{table}@")]
    assert (await ledger.get(COUNTERS_TABLE, key)).version < 6


async def test_open_transactions_do_not_conflict_and_a_rollback_keeps_its_numbers(sql, table):
    first, second, third = sql.begin(), sql.begin(), sql.begin()
    assert await insert(first, table) == [1]
    assert (await insert(second, table, 40))[-1] == 41
    assert await insert(third, table) == [42]
    await third.abort()
    await first.commit()
    await second.commit()
    assert await insert(sql, table) == [43]


async def test_a_leader_that_returns_forgets_its_range(cluster, sql, table):
    numbers = await insert(sql, table)
    for old, new in ((0, 1), (1, 0)):
        await asyncio.to_thread(cluster.nodes[old].run, hand_over(cluster.nodes[old], f"n{new}"))
        numbers += await insert(sql, table)
    assert numbers == sorted(set(numbers))
    assert await sqlstate(run(sql, f"ALTER SEQUENCE {table}_id_seq RESTART WITH {numbers[-1]}")) == "0A000"


async def test_a_reservation_fails_if_another_has_overtaken_it(sql, table, monkeypatch):
    write, numbers = Counters._write, []

    async def overtaken(self, view, *arguments):
        monkeypatch.undo()
        # As another leader would, or this one after it has forgotten the range.
        numbers.extend(await Counters(self._writer)._advance(view, table, "id", 1))
        await write(self, view, *arguments)

    monkeypatch.setattr(Counters, "_write", overtaken)
    with suppress(SteleError):
        numbers += await insert(sql, table)
    numbers += await insert(sql, table)
    assert numbers[0] == 1
    assert numbers == sorted(set(numbers))


async def test_a_counter_stays_with_its_table(client, sql, table):
    ledger = client.ledger("books")
    await insert(sql, table)
    await ledger.erase(table, "1", "all", reason="asked for")
    await run(sql, f"DROP TABLE {table}")
    await ledger.query(f"UNDROP TABLE {table}")
    assert await insert(sql, table) == [2]
    await run(sql, f"DROP TABLE {table}")
    await run(sql, f"CREATE TABLE {table} (id serial PRIMARY KEY) WITH (write_once = true)")
    assert await insert(sql, table) == [1]


async def test_an_administrator_cannot_change_a_counter(client, sql, table):
    ledger = client.ledger("books")
    await insert(sql, table)
    (key,) = [each.key async for each in ledger.scan(COUNTERS_TABLE) if each.key.startswith(f"{table}@")]
    for attempt in (
        ledger.put(COUNTERS_TABLE, key, {"next": "1"}),
        ledger.delete(COUNTERS_TABLE, key),
        ledger.erase(COUNTERS_TABLE, key, "all", reason="asked for"),
        ledger.set_retention(COUNTERS_TABLE, keep_days=0, erase_after_days=1),
        ledger.place_hold(COUNTERS_TABLE, reason="asked for"),
        ledger.drop_table(COUNTERS_TABLE),
    ):
        assert (await failure(attempt)).slug == "rule-refused"
    assert COUNTERS_TABLE not in [each.name for each in await ledger.tables()]


async def test_a_writer_of_one_table_gets_numbers_and_the_names_of_violations(cluster, client, sql, table):
    async with await writer_of(cluster, client, table) as limited:
        theirs = limited.ledger("books").postgres()
        await run(theirs, f"INSERT INTO {table} (code) VALUES ('a')")
        assert await sqlstate(run(theirs, f"SELECT * FROM {COUNTERS_TABLE}")) == "42P01"
        problem = (await failure(run(theirs, f"INSERT INTO {table} (code) VALUES ('a')"))).problem
    assert (problem.table, problem.constraint) == (table, f"{table}_code_key")
    assert (await run(sql, f"SELECT * FROM {table}"))[0] == [["1", "a"]]


async def test_a_deferred_foreign_key_is_checked_at_the_commit(sql, table):
    child = f"{table}_child"
    await run(sql, f"CREATE TABLE {child} (a int REFERENCES {table} DEFERRABLE INITIALLY DEFERRED)")
    good, bad = sql.begin(), sql.begin()
    await run(good, f"INSERT INTO {child} VALUES (1)")
    await insert(good, table)
    await good.commit()
    await run(bad, f"INSERT INTO {child} VALUES (2)")
    problem = (await failure(bad.commit())).problem
    assert (problem.sqlstate, problem.table, problem.constraint) == ("23503", child, f"{child}_a_fkey")


async def test_a_repeated_request_gets_the_same_numbers(cluster, sql, table):
    attempts = count()

    async def losing(request, body, forward):
        response = await forward()
        return drop(request) if b"INSERT" in body and not next(attempts) else response

    async with (
        proxying(cluster.nodes[0].url, losing) as url,
        Client(url, token=cluster.token, only_these=True) as other,
    ):
        assert await insert(other.ledger("books").postgres(), table, 12) == [*range(1, 13)]
    assert (next(attempts), await insert(sql, table)) == (2, [13])


async def test_a_table_of_a_user_may_have_the_name_of_the_counters(client):
    await client.create_ledger("taken")
    ledger = client.ledger("taken")
    await ledger.create_table(COUNTERS_TABLE)
    await run(ledger.postgres(), "CREATE TABLE t (id serial)")
    assert await insert(ledger.postgres(), "t") == [1]
    await ledger.write([Put(COUNTERS_TABLE, "mine", {})])


async def test_a_write_reports_the_erased_rows_of_its_input(client, sql, table):
    await insert(sql, table, 2)
    await client.ledger("books").erase(table, "2", "all", reason="asked for")
    await run(sql, f"CREATE TABLE {table}_sum (n bigint)")
    transaction = sql.begin()
    for target in (sql, transaction):
        for source, erased in ((f"SELECT sum(id) FROM {table}", 1), ("VALUES (1)", None)):
            (part,) = [each async for each in target.run(Statement(f"INSERT INTO {table}_sum {source}"))]
            assert part.erased == erased
    await transaction.abort()


async def test_a_row_gets_another_key_once_and_with_its_undeclared_fields(cluster, client, sql, table):
    ledger, attempts = client.ledger("books"), count()
    await ledger.put(table, "7", {"id": 7, "code": "a", "extra": 1})

    async def losing(request, body, forward):
        response = await forward()
        return drop(request) if b"UPDATE" in body and next(attempts) % 2 == 0 else response

    async with (
        proxying(cluster.nodes[0].url, losing) as url,
        Client(url, token=cluster.token, only_these=True) as other,
    ):
        for returning, rows in (("", []), ("RETURNING id", [["9"]])):
            found = await run(other.ledger("books").postgres(), f"UPDATE {table} SET id = id + 1 {returning}")
            assert found == (rows, "UPDATE 1")
    assert [(each.key, each.data["extra"]) async for each in ledger.scan(table)] == [("9", 1)]
    await run(sql, f"ALTER TABLE {table} SET (write_once = true)")
    assert await sqlstate(run(sql, f"UPDATE {table} SET id = 1")) == "42501"
