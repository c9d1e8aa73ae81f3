"""Definitions in open transactions, through three nodes in this process."""

# ruff: noqa: F811, S608

from datetime import UTC, datetime, timedelta
from itertools import count

import pytest

from node.service.schema import declaring
from stele.client import Client
from stele.client.queries.postgres import Statement
from tests.client.test_postgres_statements import client, cluster, failure, run, sql, sqlstate  # noqa: F401

pytestmark = pytest.mark.system

_numbers = count()
MANY = 2_500
"""More rows than a commit indexes at once."""


async def new_ledger(client):
    name = f"migrated{next(_numbers)}"
    await client.create_ledger(name)
    return client.ledger(name)


@pytest.fixture
async def ledger(client):
    return await new_ledger(client)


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


async def blocks(ledger):
    """Count the blocks other than seals."""
    found = [await ledger.block(seq) for seq in range((await ledger.info()).size)]
    return sum(each["header"]["kind"] != "seal" for each in found)


async def test_a_rollback_and_a_failed_statement_undo_definitions(ledger, db):
    before = await blocks(ledger)
    tx = await begun(db, "CREATE TABLE u (id serial PRIMARY KEY); INSERT INTO u DEFAULT VALUES")
    async for _ in tx.run(Statement("DROP TABLE u, t"), savepoint=0):
        pass
    await script(tx, "CREATE TABLE t (other text); INSERT INTO t VALUES ('x')")
    assert await script(tx, "SELECT * FROM t") == [["x"]]
    assert await tx.roll_back_to(0) is None
    assert await sqlstate(run(tx, "ALTER TABLE t ADD code text, ADD CHECK (n > 10)")) == "23514"
    await run(tx, "UPDATE t SET n = 1")
    assert await sqlstate(run(tx, "ALTER TABLE t ADD code text, ADD UNIQUE (n)")) == "23505"
    assert await script(tx, "SELECT * FROM t, u ORDER BY t.id") == [
        ["1", "a", "1", "1"],
        ["2", "b", "1", "1"],
    ]
    await tx.abort()
    assert await blocks(ledger) == before


async def test_a_name_is_dropped_and_created_again(ledger, db):
    tx = await begun(
        db,
        "UPDATE t SET n = 0; DROP TABLE t; CREATE TABLE t (id serial PRIMARY KEY, n text UNIQUE);"
        "INSERT INTO t (n) VALUES ('old'); DROP TABLE t; CREATE TABLE t (id serial PRIMARY KEY, n text);"
        "INSERT INTO t (n) VALUES ('new'), ('new'); UPDATE t SET id = 7 WHERE id = 2",
    )
    await tx.commit()
    await (
        await begun(db, "CREATE TABLE v (id int PRIMARY KEY); INSERT INTO v VALUES (1); UPDATE v SET id = 2")
    ).commit()
    await run(db, "INSERT INTO t (n) VALUES ('later')")
    assert await script(db, "SELECT * FROM t ORDER BY id") == [["1", "new"], ["3", "later"], ["7", "new"]]


async def test_buffered_rows_get_the_keys_of_a_new_primary_key(ledger, db):
    tx = await begun(db, "CREATE TABLE u (a int, b int); INSERT INTO u VALUES (1, 0); CREATE INDEX ON u (b)")
    await run(tx, "INSERT INTO u VALUES (2, 0)")
    assert await sqlstate(run(tx, "ALTER TABLE u ADD PRIMARY KEY (b)")) == "23505"
    await run(tx, "ALTER TABLE u ADD PRIMARY KEY (a)")
    await tx.commit()
    assert [each.key async for each in ledger.scan("u")] == ["1", "2"]


async def test_changes_of_one_table_share_a_block(ledger, db):
    before = await blocks(ledger)
    text = "CREATE TABLE u (a int); ALTER TABLE u ADD b int; ALTER TABLE t ADD c int; ALTER TABLE t ADD d int"
    await (await begun(db, text)).commit()
    assert await blocks(ledger) == before + 2
    await (
        await begun(db, "ALTER TABLE t ADD CONSTRAINT c CHECK (n > 0); ALTER TABLE t DROP CONSTRAINT c")
    ).commit()


async def test_a_pending_unique_index_is_enforced_in_a_large_table(db):
    await run(db, f"INSERT INTO t SELECT g, 'm' || g, g * 100 FROM generate_series(3, {MANY}) g")
    tx = await begun(db, "CREATE UNIQUE INDEX one ON t (mail); INSERT INTO t VALUES (0, 'own', 0)")
    for mail in ("m999", "own"):
        assert await sqlstate(run(tx, f"INSERT INTO t VALUES (-1, '{mail}', 0)")) == "23505"
    await run(tx, "INSERT INTO t VALUES (-1, 'm998', 5) ON CONFLICT (mail) DO UPDATE SET n = 5")
    await script(tx, "UPDATE t SET mail = 'moved' WHERE id = 999; INSERT INTO t VALUES (-2, 'm999', 0)")
    late = await begun(db, "CREATE UNIQUE INDEX two ON t (n); INSERT INTO t VALUES (-3, 'x', 7)")
    await run(db, "UPDATE t SET n = 7 WHERE id = 997")
    assert await sqlstate(late.commit()) == "23505"
    await tx.commit()
    assert await script(db, "SELECT id FROM t WHERE mail IN ('m998', 'm999') ORDER BY n") == [["-2"], ["998"]]
    assert await sqlstate(run(db, "INSERT INTO t VALUES (-4, 'm997', 0)")) == "23505"


@pytest.mark.extended
async def test_puts_cannot_evade_a_pending_unique_index(ledger, db):
    await run(db, f"INSERT INTO t SELECT g, 'm' || g, g FROM generate_series(3, {MANY}) g")

    async def migrate(tx):
        await tx.query("CREATE UNIQUE INDEX ON t (mail)")
        await tx.put("t", "0", {"id": 0, "mail": "m999"})

    assert (await failure(ledger.transact(migrate))).slug == "unique-violation"
    assert await ledger.indexes("t") == []


@pytest.mark.parametrize(
    ("migration", "other", "expected"),
    [
        ("ALTER TABLE t ADD CHECK (n > 0)", "INSERT INTO t VALUES (3, 'c', 0)", "23514"),
        ("ALTER TABLE t ADD CHECK (n > 0)", "INSERT INTO t VALUES (3, 'c', 1)", None),
        ("ALTER TABLE t ALTER n SET NOT NULL", "INSERT INTO t VALUES (3, 'c', NULL)", "23502"),
        ("CREATE UNIQUE INDEX ON t (mail)", "INSERT INTO t VALUES (3, 'a', 1)", "23505"),
        ("ALTER TABLE p ADD FOREIGN KEY (t) REFERENCES t", "DELETE FROM t WHERE id = 1", "23503"),
        ("ALTER TABLE p ADD FOREIGN KEY (t) REFERENCES t", "INSERT INTO p VALUES (9)", "23503"),
        ("ALTER TABLE t ADD a int", "ALTER TABLE t ADD b int", "40001"),
        ("CREATE TABLE u (a int)", "CREATE TABLE u (b int)", "40001"),
        ("CREATE TABLE u (a int REFERENCES t)", "DROP TABLE t", "40001"),
        ("INSERT INTO p VALUES (2)", "ALTER TABLE p ADD b int", "40001"),
        ("DROP TABLE t", "CREATE TABLE u (b int)", None),
    ],
)
async def test_the_commit_sees_concurrent_changes(ledger, db, migration, other, expected):
    await script(db, "CREATE TABLE p (t int); INSERT INTO p VALUES (1)")
    tx = await begun(db, f"CREATE TABLE mark (a int); {migration}")
    await run(db, other)
    assert await sqlstate(tx.commit()) == expected if expected else await tx.commit() is None
    assert ("mark" in await names(ledger)) == (expected is None)


async def test_a_run_does_not_free_the_name_of_a_retained_table(ledger, db):
    await run(db, "CREATE TABLE kept (a int)")
    await ledger.set_retention("kept", keep_days=1)
    tx = await begun(db, "INSERT INTO kept VALUES (1); DROP TABLE kept")
    for name in ("kept", '"Kept"'):
        assert (await failure(run(tx, f"CREATE TABLE {name} (a int)"))).slug == "retained"
    await tx.abort()


@pytest.mark.extended
async def test_a_long_validation_is_resumed_in_a_transaction(db, monkeypatch):
    await run(db, "INSERT INTO t SELECT g, 'm' || g, g + 5000 FROM generate_series(3, 1200) g")
    monkeypatch.setattr(declaring, "CHECK_TIMEOUT_S", -1)
    tx = await begun(db, "CREATE TABLE u (a int)")
    await script(
        tx, "DELETE FROM t WHERE id = 2; ALTER TABLE t ADD CHECK (n > 0), ADD UNIQUE (mail), ADD UNIQUE (n)"
    )
    await run(db, "INSERT INTO t SELECT g, 'm' || g, g FROM generate_series(2001, 2002) g")
    assert await sqlstate(run(tx, "INSERT INTO t VALUES (0, 'a', 1)")) == "23505"
    await tx.commit()


async def test_a_pending_unique_index_compares_typed_values(db):
    row = "9007199254740993, 1.50, '2027-01-02 03:04:05+00', true, 0.5"
    await run(db, "CREATE TABLE u (a int8, b numeric(9, 2), c timestamptz, d bool, e float8)")
    await run(db, f"INSERT INTO u VALUES ({row})")
    tx = await begun(db, "ALTER TABLE u ADD f text DEFAULT 'x'; ALTER TABLE u ADD UNIQUE (a, b, c, d, e, f)")
    assert await sqlstate(run(tx, f"INSERT INTO u VALUES ({row})")) == "23505"
    await run(tx, f"INSERT INTO u VALUES ({row}, 'y')")
    await tx.commit()


async def test_an_index_is_not_read_after_a_change_of_its_type(db):
    await run(db, "CREATE UNIQUE INDEX one ON t (n)")
    tx = await begun(db, "ALTER TABLE t ALTER n TYPE numeric(9, 2); INSERT INTO t VALUES (3, 'c', 10.5)")
    assert await sqlstate(run(tx, "INSERT INTO t VALUES (4, 'd', 20.0)")) == "23505"
    text = "SELECT id FROM t WHERE n > 9.5 ORDER BY n"
    assert await script(tx, text) == [["1"], ["3"], ["2"]]
    await tx.commit()
    assert await script(db, text) == [["1"], ["3"], ["2"]]


async def test_every_kind_of_read_knows_a_new_table(ledger, db):
    async def migrate(tx):
        await tx.query("DROP TABLE t")
        await tx.query("CREATE TABLE t (v INT)")
        await tx.query("CREATE INDEX ON t (v)")
        await tx.put("t", "a", {"v": 1})
        assert await tx.query("SELECT VALUE count(*) FROM t WHERE v > 0") == [1]
        assert await tx.query("SELECT VALUE k FROM t BY k WHERE k >= '' ORDER BY k DESC") == ["a"]
        assert await tx.query("SELECT * FROM history(t)") == []
        assert len(await tx.query(f"SELECT * FROM history('{former.id}')")) == 2
        assert await tx.query("SELECT VALUE column_name FROM information_schema.columns") == ["v"]
        listed = await tx.query("SELECT * FROM information_schema.user_tables WHERE status = 'ACTIVE'")
        assert [(each["name"], len(each["indexes"])) for each in listed] == [("t", 1)]
        assert len(await tx.query("SELECT * FROM changes()")) == 2

    former = await ledger.table("t")
    await ledger.transact(migrate)


async def test_only_an_administrator_defines_in_a_transaction(cluster, client, ledger, db):
    token = await client.create_token(ledger.name, datetime.now(UTC) + timedelta(days=1))
    await client.add_grant(ledger.name, "writer", ledger=ledger.name, table="t")
    await run(db, "CREATE TABLE hidden (a int)")
    async with Client(cluster.nodes[0].url, token=token) as other:
        tx = await begun(other.ledger(ledger.name).postgres(), "INSERT INTO t VALUES (3, 'c', 1)")
        for text in ("DROP TABLE t", "CREATE TABLE u (a int)", "ALTER TABLE t ADD b int"):
            assert await sqlstate(run(tx, text)) == "42501"
        assert [each.name for each in await tx.tables()] == ["t"]
        await tx.commit()


async def test_a_commit_continues_its_check_of_concurrent_writes(ledger, db, monkeypatch):
    tx = await begun(db, "ALTER TABLE t ADD CHECK (n > 0)")
    for key in range(3, 7):
        await run(db, f"INSERT INTO t VALUES ({key}, 'c', 1)")
    monkeypatch.setattr(declaring, "CHECK_TIMEOUT_S", -1)
    monkeypatch.setattr("node.ledger.validation._BLOCKS_AT_ONCE", 2)
    await tx.commit()
    assert len((await ledger.table("t")).declaration.checks) == 1
