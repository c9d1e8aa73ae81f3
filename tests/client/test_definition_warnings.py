"""Definitions keep what they do not mention, and warn of what they remove or ignore."""

# ruff: noqa: F811, S608

from itertools import count
from random import Random

import pytest

from stele.client import Invalid, NotFound, QueryNotice
from stele.client.queries.postgres import Statement
from tests.client.test_postgres_statements import client, cluster, failure, run, sql  # noqa: F401
from tests.query.generated_tables import generated_table

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("error::UserWarning")]
_numbers = count()


@pytest.fixture
def books(client):
    return client.ledger("books")


@pytest.fixture
def name():
    return f"defined{next(_numbers)}"


async def warnings_of(sql, text):
    return " ".join([each async for part in sql.run(Statement(text)) for each in part.warnings])


@pytest.mark.parametrize("seed", range(6))
async def test_a_table_is_declared_with_its_own_definitions(books, sql, name, seed):
    is_postgres = seed > 1
    text = generated_table(Random(seed), name, is_postgres=is_postgres).statement
    for _ in range(2):
        assert not (await warnings_of(sql, text) if is_postgres else (await books.query(text)).warnings)
    table = await books.table(name)
    assert (await books.declare_table(name, table.definitions)).declaration == table.declaration
    await books.create_table(name, table.definitions, closed=table.declaration.closed)
    wider = await books.declare_table(name, [*table.definitions, "extra INT"])
    assert wider.declaration.fields[:-1] == table.declaration.fields


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("n INT NOT NULL CHECK (n >= 0)", "n INT CHECK (n <= 900)"),
        ("o ARRAY<INT NOT NULL>", "o ARRAY<INT>"),
        ("a INT PRIMARY KEY, b INT", "a INT NOT NULL, b INT PRIMARY KEY"),
    ],
)
async def test_a_constraint_is_changed_without_a_warning(books, name, before, after):
    await books.create_table(name, [before])
    assert not (await books.declare_table(name, [after])).warnings


async def test_an_omitted_nested_field_is_named(books, name):
    await books.create_table(name, ["o OBJECT<a INT, b INT>"])
    with pytest.warns(QueryNotice, match=r"o\.a"):
        await books.declare_table(name, ["o OBJECT<b INT>"])


async def test_a_new_type_keeps_a_default_that_fits(books, sql, name):
    await run(sql, f"CREATE TABLE {name} (id serial, n numeric(10,2) DEFAULT 5, s text DEFAULT 'open')")
    await books.query(f"ALTER TABLE {name} ALTER n TYPE DECIMAL(12, 2)")
    with pytest.warns(QueryNotice, match="int4.*'open'"):
        await books.declare_table(name, ["id DECIMAL(19, 0) NOT NULL", "n DECIMAL(14, 3)", "s INT"])
    assert (await run(sql, f"INSERT INTO {name} DEFAULT VALUES RETURNING *"))[0] == [["1", "5.000", None]]


async def test_impossible_declarations_are_refused(books, sql, name):
    await run(sql, f"CREATE TABLE {name} (n numeric)")
    with pytest.raises(NotFound):
        await books.declare_table(name, ["n INT"], like="absent")
    with pytest.raises(Invalid):
        await books.declare_table(name, like="books")


async def test_a_numeric_column_becomes_a_key_with_its_stated_scale(books, sql, name):
    await run(sql, f"CREATE TABLE {name} (n numeric)")
    with pytest.warns(QueryNotice, match="numeric"):
        await books.declare_table(name, ["n DECIMAL(38, 20) PRIMARY KEY"])


async def test_an_existing_table_that_differs_warns(books, name):
    create = f"CREATE TABLE IF NOT EXISTS {name}"
    await books.query(f"{create} (n INT)")
    await books.query(create)
    for _ in range(4):  # A repeated statement runs in the node.
        with pytest.warns(QueryNotice, match="write_once"):
            await books.query(f"{create} (n INT) WITH (write_once = TRUE)")
    await books.declare_table(name, write_once=True)
    await books.query(f"{create} (n INT) WITH (write_once = TRUE)")


async def test_a_full_serial_column_is_widened(sql, name):
    await run(sql, f"CREATE TABLE {name} (id smallserial PRIMARY KEY)")
    await run(sql, f"ALTER SEQUENCE {name}_id_seq RESTART 32767")
    insert = f"INSERT INTO {name} DEFAULT VALUES RETURNING id"
    await run(sql, insert)
    error = await failure(run(sql, insert))
    for target, change in (
        (f"TABLE {name} ALTER id", "TYPE bigint"),
        (f"SEQUENCE {name}_id_seq", "AS bigint"),
    ):
        assert change in str(error)
        await run(sql, f"ALTER {target} {change}")
    assert int((await run(sql, insert))[0][0][0]) > 32767


async def test_alterations_warn(books, sql, name):
    await run(sql, f"CREATE TABLE {name} (n int, s varchar(4) DEFAULT 'open')")
    for action, named in (
        ("ADD IF NOT EXISTS n STRING", "STRING"),
        ("ADD IF NOT EXISTS n INT CHECK (n > 0)", "n > 0"),
        ("ADD IF NOT EXISTS n INT CHECK (absent > 0)", "absent"),
        ("ALTER s TYPE STRING", "varchar"),
        ("ALTER s TYPE DATE", "'open'"),
    ):
        with pytest.warns(QueryNotice, match=named):
            await books.query(f"ALTER TABLE {name} {action}")


async def test_ignored_definitions_of_postgresql_warn(books, sql, name):
    await run(sql, f"CREATE TABLE {name} (n int)")
    for _ in range(2):
        assert not await warnings_of(sql, f"CREATE INDEX IF NOT EXISTS {name}_i ON {name} (n)")
    before = await books.table(name)
    for rest in (
        "bigint",
        "int NOT NULL",
        "int DEFAULT 1",
        "int UNIQUE",
        "int CHECK (n > 0)",
        "int REFERENCES absent",
    ):
        assert await warnings_of(sql, f"CREATE TABLE IF NOT EXISTS {name} (n {rest})")
        assert await warnings_of(sql, f"ALTER TABLE {name} ADD IF NOT EXISTS n {rest}")
    assert await warnings_of(sql, f"CREATE TABLE IF NOT EXISTS {name} (n int) WITH (write_once)")
    assert await warnings_of(sql, f"CREATE UNIQUE INDEX IF NOT EXISTS {name}_i ON {name} (n)")
    after = await books.table(name)
    assert (after.declaration, after.indexes) == (before.declaration, before.indexes)
