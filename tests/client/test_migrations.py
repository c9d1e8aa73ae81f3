"""Definitions in open transactions, through three nodes in this process."""

# ruff: noqa: F811

from itertools import count

import pytest

from tests.client.test_postgres_statements import client, cluster, failure, run, sql, sqlstate  # noqa: F401

pytestmark = pytest.mark.system

_numbers = count()
MANY = 2_500
"""More rows than a commit indexes at once."""


@pytest.fixture
async def ledger(client):
    name = f"migrated{next(_numbers)}"
    await client.create_ledger(name)
    return client.ledger(name)


@pytest.fixture
async def db(ledger):
    found = ledger.postgres()
    await run(found, "CREATE TABLE t (id int PRIMARY KEY, mail text, n int)")
    await run(found, "INSERT INTO t VALUES (1, 'a', 10), (2, 'b', 20)")
    return found


async def script(target, text):
    return [(await run(target, each))[0] for each in text.split(";")][-1]


async def begun(db, text):
    transaction = db.begin()
    await script(transaction, text)
    return transaction


async def names(ledger):
    return [each.name for each in await ledger.tables() if each.state == "active"]


async def test_definitions_and_writes_commit_together(ledger, db):
    tx = await begun(
        db,
        "CREATE TABLE u (id serial PRIMARY KEY, t int REFERENCES t, code text UNIQUE);"
        "INSERT INTO u (t, code) VALUES (1, 'x'), (2, 'y'); CREATE INDEX by_t ON u (t);"
        "ALTER TABLE u ADD COLUMN note text; UPDATE u SET note = 'seen' WHERE t = 1;"
        "ALTER TABLE t ADD CHECK (n > 0); INSERT INTO t VALUES (3, 'c', 30)",
    )
    rows = [["1", "seen"], ["2", None]]
    assert await script(tx, "SELECT id, note FROM u ORDER BY t") == rows
    assert (await tx.describe("SELECT * FROM u WHERE note = $1")).parameters == ("text",)
    shown = {each.name: [index.name for index in each.indexes] for each in await tx.tables()}
    assert shown == {"t": [], "u": ["u_code_key", "by_t"]}
    assert await names(ledger) == ["t"]
    await tx.commit()
    assert await script(db, "SELECT id, note FROM u ORDER BY t") == rows
    assert await script(db, "INSERT INTO u (t) VALUES (3) RETURNING id") == [["3"]]


async def test_partiql_defines_in_a_transaction(ledger):
    async def migrate(tx):
        await tx.query("CREATE TABLE cars")
        await tx.query("INSERT INTO cars VALUE {'vin': 'a'}")
        await tx.put("cars", "b", {"vin": "b"})
        await tx.query("CREATE UNIQUE INDEX ON cars (vin)")
        await tx.query("ALTER TABLE cars ADD vin STRING NOT NULL")
        assert await tx.query("SELECT VALUE vin FROM cars WHERE vin > '' ORDER BY vin") == ["a", "b"]

    await ledger.transact(migrate)
    assert await ledger.query("SELECT VALUE vin FROM cars WHERE vin = 'b'") == ["b"]
    assert [each.state for each in (await ledger.table("cars")).indexes] == ["ready"]
