"""PostgreSQL judges random transactions of definitions, writes and savepoints."""

# ruff: noqa: S608

import random
from itertools import count

import psycopg

from stele.client import SteleError
from stele.client.queries.postgres import Statement, sqlstate_of

TABLES, COLUMNS = ("a", "b", "c"), ("x", "y", "z")
ROUNDS_PER_SCHEMA = 12
UNSUPPORTED = "0A000"
"""Stele may refuse a statement with this SQLSTATE. PostgreSQL then does not run it."""


def definition(dice, table, column):
    other, second = dice.choice(TABLES), dice.choice(COLUMNS)
    name = f"{table}_{column}"
    action = dice.choice(["", "ON DELETE CASCADE", "ON DELETE SET NULL"])
    changes = [
        f"ADD {column} int",
        f"ADD {column} int DEFAULT {dice.randrange(4)}",
        f"DROP {column}",
        f"RENAME {column} TO {second}",
        f"ALTER {column} {dice.choice(['SET', 'DROP'])} NOT NULL",
        f"ADD CONSTRAINT {name}_c CHECK ({column} < {dice.randrange(4, 9)})",
        f"ADD CONSTRAINT {name}_u UNIQUE ({column})",
        f"ADD CONSTRAINT {name}_f FOREIGN KEY ({column}) REFERENCES {other} {action}",
        f"DROP CONSTRAINT IF EXISTS {name}_{dice.choice('cuf')}",
    ]
    others = [
        f"CREATE TABLE {table} (id int PRIMARY KEY, x int, y int)",
        f"CREATE TABLE IF NOT EXISTS {table} (id int PRIMARY KEY, x int, y int)",
        f"DROP TABLE {table}",
        f"CREATE {dice.choice(['', 'UNIQUE'])} INDEX {name}_i ON {table} ({column})",
        f"DROP INDEX IF EXISTS {name}_i",
        f"ALTER TABLE {table} RENAME TO {other}",
    ]
    return f"ALTER TABLE {table} {dice.choice(changes)}" if dice.random() < 0.6 else dice.choice(others)


def statement(dice):
    table, column = dice.choice(TABLES), dice.choice(COLUMNS)
    key, value = dice.randrange(8), dice.choice([*range(8), "NULL"])
    others = [
        *[f"INSERT INTO {table} (id, {column}) VALUES ({key}, {value})"] * 2,
        f"INSERT INTO {table} (id, {column}) VALUES ({key}, {value}) ON CONFLICT DO NOTHING",
        f"UPDATE {table} SET {column} = {value} WHERE id = {key}",
        f"DELETE FROM {table} WHERE id = {key}",
        f"SELECT * FROM {table} WHERE {column} >= {dice.randrange(4)} ORDER BY id",
    ]
    return definition(dice, table, column) if dice.random() < 0.45 else dice.choice(others)


async def ours(target, text, **options):
    try:
        return [list(row) async for part in target.run(Statement(text), **options) for row in part.rows]
    except SteleError as error:
        return sqlstate_of(error)


def theirs(connection, text):
    try:
        with connection.transaction():
            cursor = connection.execute(text)
            rows = cursor.fetchall() if cursor.description else []
    except psycopg.Error as error:
        return error.sqlstate
    return [[None if each is None else str(each) for each in row] for row in rows]


async def _migration(dice, sql, connection, log):
    """Run a transaction in both databases. Yields each statement with both answers."""
    transaction, savepoints = sql.begin(), count()
    connection.execute("BEGIN")
    marked = None
    for _ in range(dice.randint(2, 20)):
        if dice.random() < 0.08:
            marked = next(savepoints)
            await ours(transaction, "SELECT 1", savepoint=marked)
            connection.execute("SAVEPOINT s")
            log.append("SAVEPOINT s")
        elif marked is not None and dice.random() < 0.15:
            assert await transaction.roll_back_to(marked) is None
            connection.execute("ROLLBACK TO s")
            log.append("ROLLBACK TO s")
            marked = None
        elif (found := await ours(transaction, text := statement(dice))) != UNSUPPORTED:
            yield text, found, theirs(connection, text)
    ending = "COMMIT" if dice.random() < 0.8 else "ROLLBACK"
    connection.execute(ending)
    try:
        await (transaction.commit() if ending == "COMMIT" else transaction.abort())
        yield ending, [], []
    except SteleError as error:
        yield ending, str(error), []


async def _round(dice, sql, connection, log):
    async for each in _migration(dice, sql, connection, log):
        yield each
    for table in TABLES:
        for condition in ("true", *[f"{column} >= 0" for column in COLUMNS]):
            text = f"SELECT * FROM {table} WHERE {condition} ORDER BY id"
            yield text, await ours(sql, text), theirs(connection, text)


def _is_refusal(answer):
    return isinstance(answer, str) and answer[:2] in ("23", "2B", "42")


async def differences(new_ledger, connection, rounds, seed=0):
    """Yield the statements up to each difference. Two refusals may have different causes."""
    for schema in range(rounds // ROUNDS_PER_SCHEMA):
        dice, sql, log = random.Random(f"{seed} {schema}"), (await new_ledger()).postgres(), []
        connection.execute("ROLLBACK; DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        for table in TABLES:
            for text in (
                f"CREATE TABLE {table} (id int PRIMARY KEY, x int, y int)",
                f"INSERT INTO {table} VALUES (1, 1, 1), (2, 2, 1), (3, 3, NULL)",
            ):
                assert await ours(sql, text) == theirs(connection, text)
        steps = (each for _ in range(ROUNDS_PER_SCHEMA) async for each in _round(dice, sql, connection, log))
        async for text, found, expected in steps:
            if found != expected and not (_is_refusal(found) and _is_refusal(expected)):
                yield ";\n".join([*log, text]), found, expected
                break
            if not isinstance(found, str) and not text.startswith("SELECT"):
                log.append(text)
