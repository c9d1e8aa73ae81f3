"""The gateway adds columns with defaults to a table, beside a writer that knows nothing of them.

Expected: a statement that is repeated after a fault ends with the default in every row, and loses no write.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from functools import partial

from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import TOKEN
from chaos.trials.trial import again_and_again, nodes_at, until
from stele.client import Client, Ledger, SteleError
from stele.client.queries.postgres import Statement, sqlstate_of
from stele.gateway.column_fills import add_columns
from stele.gateway.errors import Refusal
from stele.gateway.memory import Account, Budget
from stele.gateway.session import Session
from stele.gateway.settings import Settings

_LEDGER = "trial-fills"
_ROWS = 450
_COLUMNS_MAX = 60
_FILL_PAUSE_S, _WRITE_PAUSE_S = 8.0, 0.3
_DUPLICATE_COLUMN = "42701"
_CREATE = "CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY, n int DEFAULT 0)"
_INSERT = "INSERT INTO t (id) SELECT generate_series FROM generate_series(1, $1::int) ON CONFLICT DO NOTHING"


async def _run(ledger: Ledger, text: str, *parameters: object) -> list[list[str | None]]:
    statement = Statement(text, [*map(str, parameters)])
    return [row async for part in ledger.postgres().run(statement) for row in part.rows]


class Fills:
    """Adds one column after another, while another client counts in random rows."""

    name = "fills"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._has_rows = False
        self._sent = self._acknowledged = 0
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await until(stopped, nodes.create(_LEDGER))
        async with Client(self._endpoints, token=TOKEN) as client:
            ledger = client.ledger(_LEDGER)
            await asyncio.gather(
                again_and_again(stopped, partial(self._add_column, ledger), _FILL_PAUSE_S, self._rng),
                again_and_again(stopped, partial(self._count, ledger), _WRITE_PAUSE_S, self._rng),
            )

    async def _count(self, ledger: Ledger) -> None:
        try:
            if not self._has_rows:
                await _run(ledger, _CREATE)
                await _run(ledger, _INSERT, _ROWS)
                self._has_rows = True
            self._sent += 1
            await _run(ledger, "UPDATE t SET n = n + 1 WHERE id = $1", self._rng.randint(1, _ROWS))
        except SteleError:
            return  # A fault. The judge accepts both outcomes.
        self._acknowledged += 1

    async def _add_column(self, ledger: Ledger) -> None:
        if not self._has_rows or self.judged == _COLUMNS_MAX:
            return
        settings = Settings("", has_policy=False, commits_in_parts=True)
        session = Session(ledger, settings, 1, Account(Budget()), lambda notice, severity: None)
        try:
            await add_columns(session, Statement(f"ALTER TABLE t ADD c{self.judged} int DEFAULT 1"))
        except Refusal:
            return  # A fault. The next round repeats the statement.
        except SteleError as error:
            if sqlstate_of(error) != _DUPLICATE_COLUMN:  # Otherwise an earlier attempt has ended unseen.
                return
        self.judged += 1

    async def judge(self) -> list[Anomaly]:
        if not self.judged:
            return []
        filled = " + ".join(f"sum(c{number})" for number in range(self.judged))
        async with Client(self._endpoints, token=TOKEN) as client:
            [row] = await _run(client.ledger(_LEDGER), f"SELECT sum(n), {filled} FROM t")  # noqa: S608
        counted, values = [int(each or 0) for each in row]
        found = []
        if values != self.judged * _ROWS:
            found.append(
                Anomaly("every row gets a new column's default", f"{values} in {self.judged} columns")
            )
        if not self._acknowledged <= counted <= self._sent:
            found.append(Anomaly("a fill loses no write", f"{counted} of {self._acknowledged} acknowledged"))
        return found
