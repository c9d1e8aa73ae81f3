"""The queries over the events, in Stele and in PostgreSQL, and their measurement on one node."""

# ruff: noqa: S608

import asyncio
import warnings
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple

from bench import limits
from bench.common.code import THIS
from bench.common.connection import expect
from bench.common.nodes import Node
from bench.scans.events import (
    ACTOR,
    END_TENANT,
    FIRST_TENANT,
    LEDGER,
    TENANT,
    TEXT,
    TIME_FORMAT,
    Answers,
    Rows,
)
from bench.scans.figures import Figures
from bench.scans.timing import attempt, median_s
from stele.client import Ledger, QueryWarning
from stele.client.queries.postgres import Statement

_BY_ACTION = "SELECT action, COUNT(*) AS n, SUM(amount) AS total FROM e GROUP BY action ORDER BY action"
_AMOUNT = "(doc->>'amount')::numeric"
_BY_ACTION_OF_JSONB = f"SELECT doc->>'action', COUNT(*), SUM({_AMOUNT}) FROM e GROUP BY 1 ORDER BY 1"
_NEEDS_A_WORKER = "SELECT note FROM e WHERE note LIKE '%a%' LIMIT 500"


class Query(NamedTuple):
    """`answer` is a member of Answers. It has only the `columns` of a result, in which rows may tie."""

    case: str
    statement: str
    of_jsonb: str | None
    answer: str
    columns: Sequence[str] = ("n",)
    is_past: bool = False
    in_postgres_dialect: bool = False

    def check(self, found: Rows, answers: Answers) -> None:
        expect(found, getattr(answers, self.answer))


_SUM = Query("grouped sum, s", _BY_ACTION, _BY_ACTION_OF_JSONB, "by_action", ("action", "n", "total"))
QUERIES = {
    "sum": _SUM,
    "filter": Query(
        "filter without an index, s",
        f"SELECT COUNT(*) AS n FROM e WHERE actor = '{ACTOR}'",
        f"SELECT COUNT(*) FROM e WHERE doc->>'actor' = '{ACTOR}'",
        "of_actor",
    ),
    "like": Query(
        "LIKE, s",
        f"SELECT COUNT(*) AS n FROM e WHERE note LIKE '%{TEXT}%'",
        f"SELECT COUNT(*) FROM e WHERE doc->>'note' LIKE '%{TEXT}%'",
        "with_text",
    ),
    "largest": Query(
        "the ten largest, s",
        "SELECT * FROM e ORDER BY amount DESC LIMIT 10",
        f"SELECT {_AMOUNT}, doc FROM e ORDER BY 1 DESC LIMIT 10",
        "largest",
        ("amount",),
    ),
    "range": Query(
        "sum over 22 % of the index, s",
        f"SELECT SUM(amount) AS n FROM e WHERE tenant >= '{FIRST_TENANT}' AND tenant < '{END_TENANT}'",
        f"SELECT SUM({_AMOUNT}) FROM e "
        f"WHERE doc->>'tenant' >= '{FIRST_TENANT}' AND doc->>'tenant' < '{END_TENANT}'",
        "of_tenants",
    ),
    "newest": Query(
        "the newest 50 of a tenant, s",
        f"SELECT * FROM e WHERE tenant = '{TENANT}' ORDER BY happened DESC LIMIT 50",
        f"SELECT doc->>'happened', doc FROM e WHERE doc->>'tenant' = '{TENANT}' ORDER BY 1 DESC LIMIT 50",
        "newest",
        ("happened",),
    ),
    "history": Query(
        "filter on history(), s",
        f"SELECT COUNT(*) AS n FROM history(e) AS h WHERE h.data.actor = '{ACTOR}'",
        None,
        "of_actor",
    ),
    "as-of": _SUM._replace(
        case="grouped sum AS OF the block with 90 % of the events, s",
        of_jsonb=None,
        answer="old_by_action",
        is_past=True,
    ),
    "dialect": _SUM._replace(case="grouped sum in PostgreSQL's dialect, s", in_postgres_dialect=True),
}
"""By step."""


async def measure(node: Node, query: Query, answers: Answers, old_seq: int, figures: Figures) -> None:
    async with node.client() as client:
        ledger, system = client.ledger(LEDGER), node.code.name
        with attempt(figures, system, query.case):
            await ledger.query(_NEEDS_A_WORKER)  # A refusal may have ended the last one.
            before_s = node.processor_s()
            work = partial(run, ledger, query, answers, system, as_of_seq=old_seq if query.is_past else None)
            running, worker_bytes = asyncio.create_task(median_s(work)), 0
            while not running.done():
                await asyncio.wait([running], timeout=limits.SCANS_POLL_S)
                worker_bytes = max(worker_bytes, node.worker_memory_bytes())
            elapsed_s, runs = running.result()
            processor_s = (node.processor_s() - before_s) / runs
            note = f"processor {processor_s:.2f} s, worker {worker_bytes / 1e6:.0f} MB"
            figures.add(system, query.case, elapsed_s, note)
            if query is _SUM:
                figures.add(system, "grouped sum: memory of the worker, MB", worker_bytes / 1e6)


async def run(ledger: Ledger, query: Query, answers: Answers, system: str, **options: Any) -> None:
    """Raises WrongAnswer, and SteleError. Another commit may not know how to give a query more time."""
    timeout_s = limits.WAIT_S if system == THIS else None
    if query.in_postgres_dialect:
        parts = ledger.postgres().run(Statement(query.statement), timeout_s=timeout_s)
        found = [[*map(_text, row)] async for part in parts for row in part.rows]
    else:
        with warnings.catch_warnings(action="ignore", category=QueryWarning):  # The scans are intended.
            rows = await ledger.query(query.statement, timeout_s=timeout_s, **options)
        found = [[_text(row[column]) for column in query.columns] for row in rows]
    query.check(found, answers)


def _text(value: object) -> str:
    return value.strftime(TIME_FORMAT) if isinstance(value, datetime) else str(value)
