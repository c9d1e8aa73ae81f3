"""Writes and DDL in PostgreSQL's dialect. A real PostgreSQL judges their rows, tags and SQLSTATEs."""

# ruff: noqa: F811, S608

from pathlib import Path

import psycopg
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import ConstraintViolation, SteleError
from stele.client.queries.postgres import Statement, sqlstate_of
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule
from stele.query.postgres.types import OIDS
from tests.client.test_postgres_statements import client, cluster, failure, run, sql  # noqa: F401
from tests.postgres_server import running

pytestmark = pytest.mark.system


async def ours(sql, text):
    try:
        parts = [each async for each in sql.run(Statement(text))]
    except SteleError as error:
        return sqlstate_of(error), str(error)
    columns = [(each.name, OIDS[each.type], each.modifier) for each in parts[0].columns]
    return (parts[-1].tag, columns, sorted([row for each in parts for row in each.rows], key=repr)), ""


def theirs(connection, text):
    result = connection.pgconn.exec_(text.encode())
    if state := result.error_field(psycopg.pq.DiagnosticField.SQLSTATE):
        return state.decode()
    places = range(result.nfields)
    rows = [[result.get_value(row, each) for each in places] for row in range(result.ntuples)]
    texts = [[None if each is None else each.decode() for each in row] for row in rows]
    columns = [(result.fname(each).decode(), result.ftype(each), result.fmod(each)) for each in places]
    return result.command_status.decode(), columns, sorted(texts, key=repr)


async def test_writes_agree_with_postgres(sql):
    differences = []
    with running("timezone=UTC") as server, psycopg.connect(server.dsn, autocommit=True) as connection:
        for line in Path(__file__).with_name("postgres_writes.sql").read_text().splitlines()[1:]:
            expected, text = line[1:].split(" ", 1) if line[0] == "!" else (theirs(connection, line), line)
            found, detail = await ours(sql, text)
            if found != expected:
                differences.append(f"{text}\n  Stele:      {found} {detail}\n  PostgreSQL: {expected}")
    assert not differences, "\n".join(differences)


async def test_documents_obey_the_types_of_columns(client, sql):
    await run(
        sql,
        "CREATE TABLE typed (s int2, b int8, v varchar(2), c char(2), u uuid, y bytea, f real, n numeric, "
        "r int[])",
    )
    ledger = client.ledger("books")
    unfit = {
        "s": 2**15,
        "b": str(2**63),
        "v": "abc",
        "c": "a ",
        "u": "x",
        "y": "\\x1",
        "f": 0.1,
        "n": "1e-21",
        "r": [2**31],
    }
    for name, value in unfit.items():
        with pytest.raises(ConstraintViolation):
            await ledger.put("typed", "k", {name: value})
    await ledger.put("typed", "k", {"b": str(2**63 - 1), "c": "a", "n": "1.50"})
    assert (await run(sql, "SELECT b / 2, c, n FROM typed"))[0] == [[str(2**62 - 1), "a ", "1.50"]]


async def test_a_transaction_learns_of_a_violation_at_its_statement(sql):
    await run(
        sql,
        "CREATE TABLE staff (id int PRIMARY KEY, mail text UNIQUE, "
        "boss int REFERENCES staff CHECK (boss > 0))",
    )
    for values, state in {"2, 'a', 1": "23505", "2, 'b', 3": "23503", "0, 'b', 0": "23514"}.items():
        transaction = sql.begin()
        await run(transaction, "INSERT INTO staff VALUES (1, 'a', 1)")
        assert sqlstate_of(await failure(run(transaction, f"INSERT INTO staff VALUES ({values})"))) == state
        await transaction.abort()


async def test_write_once_and_undeclared_tables(client, sql):
    await run(sql, "CREATE TABLE once (id int PRIMARY KEY, n int) WITH (write_once)")
    await run(sql, "INSERT INTO once VALUES ($1, $2)", "1", "2")
    await failure(run(sql, "INSERT INTO once VALUES (1, 3) ON CONFLICT (id) DO UPDATE SET n = 3"))
    assert (await run(sql, "SELECT n FROM once"))[0] == [["2"]]
    await client.ledger("books").create_table("bare")
    await run(sql, """INSERT INTO bare VALUES ('k', '{"a": 1}')""")
    upsert = "ON CONFLICT (key) DO UPDATE SET data = excluded.data"
    assert await run(sql, f"INSERT INTO bare VALUES ('k', '{{}}') {upsert} RETURNING *") == (
        [["k", "{}"]],
        "INSERT 0 1",
    )
    assert await run(sql, "UPDATE bare SET data = '{}' RETURNING *") == ([["k", "{}"]], "UPDATE 1")
    assert await run(sql, "DELETE FROM bare WHERE key = 'k'") == ([], "DELETE 1")


async def test_a_reference_may_name_an_erased_document(client, sql):
    await run(sql, "CREATE TABLE people (id int PRIMARY KEY, name text)")
    await run(sql, "CREATE TABLE visits (person int REFERENCES people)")
    await run(sql, "INSERT INTO people VALUES (1, 'Ada')")
    await client.ledger("books").erase("people", "1", "all", reason="asked")
    transaction = sql.begin()
    for _ in range(3):  # A repeated statement runs in the node.
        assert await run(transaction, "INSERT INTO visits VALUES ($1)", "1") == ([], "INSERT 0 1")
    assert sqlstate_of(await failure(run(transaction, "INSERT INTO visits VALUES ($1)", "2"))) == "23503"
    await transaction.abort()


async def test_protected_rows_keep_their_columns(client, sql):
    await run(sql, "CREATE TABLE pay (id int PRIMARY KEY, amt int, spare int) WITH (write_once)")
    await run(sql, "ALTER TABLE pay DROP COLUMN spare")
    await run(sql, "CREATE TABLE approved (id int PRIMARY KEY, amt int)")
    for name in ("pay", "approved"):
        await run(sql, f"INSERT INTO {name} VALUES (1, 5)")
    approver = SigningKey("ann", Ed25519PrivateKey.generate()).verifier_key()
    await client.ledger("books").set_approval_rules("approved", [ApprovalRule("put", 1, (approver,))])
    for name in ("pay", "approved"):
        for change in ("DROP COLUMN amt", "ADD note text, DROP amt"):
            assert sqlstate_of(await failure(run(sql, f"ALTER TABLE {name} {change}"))) == "42501"
        await run(sql, f"ALTER TABLE {name} ADD note text, ADD slip int")
        assert sqlstate_of(await failure(run(sql, f"ALTER TABLE {name} DROP slip, DROP amt"))) == "42501"
        assert (
            sqlstate_of(await failure(run(sql, f"ALTER TABLE {name} DROP slip, ADD CHECK (amt < 0)")))
            == "23514"
        )
        await run(sql, f"ALTER TABLE {name} DROP slip")
        assert (await run(sql, f"SELECT * FROM {name}"))[0] == [["1", "5", None]]


async def test_the_advice_for_too_many_changes_is_in_this_dialect(sql, few_rows):
    await run(sql, "CREATE TABLE many (id int PRIMARY KEY, n int)")
    for ends in ("1, 1000", "1001, 1001"):
        await run(sql, f"INSERT INTO many SELECT * FROM generate_series({ends})")
    error = await failure(run(sql, "UPDATE many SET n = 1"))
    assert "WHERE id IN (SELECT id FROM … WHERE … LIMIT 1000)" in str(error)
    part = "UPDATE many SET n = 1 WHERE id IN (SELECT id FROM many WHERE n IS NULL LIMIT 1000)"
    assert [(await run(sql, part))[1] for _ in range(2)] == ["UPDATE 1000", "UPDATE 1"]
