"""Migrations change a table, while other clients delete its rows and add rows that reference them.

Expected: a migration commits whole or not at all, every row has the new columns, and no row is an orphan.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import count

from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import TOKEN
from chaos.trials.trial import again_and_again, nodes_at, until
from stele.client import Client, Ledger, SteleError
from stele.client.queries.postgres import PostgresStatements, PostgresTransaction, Statement
from stele.rules.sql import TYPES_TABLE

_LEDGER = "trial-migrations"
_PARENTS, _STAYING = 305, 300
"""Clients delete the parents after the first `_STAYING`, and insert them again."""
_MIGRATIONS_MAX = 60
_MIGRATION_PAUSE_S, _WRITE_PAUSE_S = 4.0, 0.2
_INSTALLATION = (
    "CREATE TABLE IF NOT EXISTS versions (number int PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS parents (id int PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS children (id int, parent int REFERENCES parents ON DELETE CASCADE)",
    "CREATE INDEX IF NOT EXISTS by_parent ON children (parent)",
    "CREATE INDEX IF NOT EXISTS of_some ON children (parent) WHERE id > 0",
    "INSERT INTO parents (id) SELECT * FROM generate_series(1, {parents}) ON CONFLICT DO NOTHING",
)
_MIGRATION = (
    "INSERT INTO versions VALUES ({number})",
    "ALTER TABLE parents ADD new int NOT NULL DEFAULT 1",
    "CREATE TABLE t{number} (id serial PRIMARY KEY, lasts interval DEFAULT '1 day')",
    "CREATE TYPE e{number} AS ENUM ('a')",
    "ALTER TABLE t{number} ADD e e{number} DEFAULT 'a'",
    "INSERT INTO t{number} DEFAULT VALUES",
    "ALTER TABLE t{number} ALTER lasts DROP DEFAULT, ALTER lasts TYPE text",
    "ALTER TABLE parents RENAME new TO c{number}",
)
_WRITES = (
    "INSERT INTO parents (id) VALUES ({parent}) ON CONFLICT DO NOTHING",
    "INSERT INTO children VALUES ({child}, {parent})",
    "INSERT INTO children VALUES ({child}, {parent})",
    "DELETE FROM parents WHERE id = {parent}",
)


async def _rows(runner: PostgresStatements | PostgresTransaction, text: str) -> list[list[str | None]]:
    return [row async for part in runner.run(Statement(text)) for row in part.rows]


async def _commit(ledger: Ledger, statements: Sequence[str], **values: int) -> None:
    transaction = ledger.postgres().begin()
    try:
        for each in statements:
            await _rows(transaction, each.format(**values))
        await transaction.commit()
    finally:
        await transaction.abort()


class Migrations:
    """Each migration records its number, adds and renames a column, and creates a table with one row."""

    name = "migrations"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._is_installed = False
        self._sent = 0
        self._acknowledged: set[int] = set()
        self._children = count()
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await until(stopped, nodes.create(_LEDGER))
        async with Client(self._endpoints, token=TOKEN) as client:
            migrate, write = (partial(each, client.ledger(_LEDGER)) for each in (self._migrate, self._write))
            await asyncio.gather(
                again_and_again(stopped, migrate, _MIGRATION_PAUSE_S, self._rng),
                *[again_and_again(stopped, write, _WRITE_PAUSE_S, self._rng) for _ in range(2)],
            )

    async def _migrate(self, ledger: Ledger) -> None:
        with suppress(SteleError):  # A fault or a conflict. The judge accepts both outcomes.
            if not self._is_installed:
                await _commit(ledger, _INSTALLATION, parents=_PARENTS)
                self._is_installed = True
            if self._sent < _MIGRATIONS_MAX:
                self._sent += 1
                await _commit(ledger, _MIGRATION, number=self._sent)
                self._acknowledged.add(self._sent)
                self.judged += 1

    async def _write(self, ledger: Ledger) -> None:
        if self._is_installed:
            parent, child = self._rng.randint(_STAYING + 1, _PARENTS), next(self._children)
            with suppress(SteleError):  # Also for a parent that is missing.
                await _commit(ledger, [self._rng.choice(_WRITES)], parent=parent, child=child)

    async def judge(self) -> list[Anomaly]:
        if not self.judged:
            return []
        async with Client(self._endpoints, token=TOKEN) as client:
            ledger = client.ledger(_LEDGER)
            read = partial(_rows, ledger.postgres())
            versions = {int(str(number)) for (number,) in await read("SELECT number FROM versions")}
            parents = await read("SELECT * FROM parents")
            children = await read("SELECT parent FROM children")
            others = {"versions", "parents", "children", TYPES_TABLE}
            tables = {each.name for each in await ledger.tables()} - others
            filled = {name for name in tables if await read(f"SELECT id FROM {name}") == [["1"]]}  # noqa: S608
        found = []
        if not self._acknowledged <= versions or not {f"t{each}" for each in versions} == tables == filled:
            detail = f"versions {sorted(versions)}, tables {sorted(tables)}, with a row {sorted(filled)}"
            found.append(Anomaly("a migration commits whole or not at all", detail))
        if wrong := [row for row in parents if row[1:] != ["1"] * len(versions)]:
            found.append(Anomaly("every row has each new column's default", f"{wrong[0]}"))
        if orphans := {row[0] for row in children} - {row[0] for row in parents}:
            found.append(Anomaly("no row is an orphan", f"missing parents: {orphans}"))
        return found
