"""More concurrent bulk loads than the cluster takes; some have lines that are corrected later.

Expected: every line of a load that was reported complete is there exactly once, and no line is there twice.
"""

from __future__ import annotations

import asyncio
import itertools
import random
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress

from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import TOKEN
from chaos.trials.trial import journal_of, nodes_at, until
from stele.client import BulkLine, Client, LinesRefused, SteleError

_LEDGER, _TABLE = "trial-loads", "lines"
_AT_ONCE = 16
_LINES = 2_000
_PAUSE_S = 15.0
_UNSOUND_ONE_IN = 97


class Loads:
    """One load in three is sent in one go, one with lines that are corrected, one twice."""

    name = "lines of loads by the SDK"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._complete: list[int] = []
        self.judged = 0

    async def work(self, stopped: asyncio.Event) -> None:
        async with nodes_at(self._endpoints, self._rng) as nodes:
            await until(stopped, nodes.create(_LEDGER, _TABLE))
        numbers = itertools.count()
        while not stopped.is_set():
            await until(stopped, self._together([next(numbers) for _ in range(_AT_ONCE)]))
            await until(stopped, asyncio.sleep(_PAUSE_S))

    async def _together(self, numbers: Sequence[int]) -> None:
        async with Client(self._endpoints, token=TOKEN) as client, asyncio.TaskGroup() as tasks:
            for number in numbers:
                tasks.create_task(self._load(client, number))

    async def _load(self, client: Client, number: int) -> None:
        ledger, key = client.ledger(_LEDGER), f"load-{number}"
        try:
            if number % 3 == 1:
                with suppress(LinesRefused):
                    await ledger.bulk(_lines(number, sound=False), table=_TABLE, idempotency_key=key)
            report = await ledger.bulk(_lines(number), table=_TABLE, idempotency_key=key)
            if number % 3 == 2:
                report = await ledger.bulk(_lines(number), table=_TABLE, idempotency_key=key)
        except SteleError:
            return  # The load is reported as incomplete.
        if (report.accepted, report.refused) == (_LINES, 0):
            self._complete.append(number)

    async def judge(self) -> list[Anomaly]:
        """Reads the ledger's journal."""
        if not self._complete:
            return []
        written: Counter[str] = Counter()
        async for block in journal_of(self._endpoints[0], _LEDGER):
            written.update(
                each["leaf"]["key"]
                for each in block["revisions"]
                if each.get("data") == _document(each["leaf"]["key"])
            )
        self.judged = len(self._complete) * _LINES
        found = []
        for number in self._complete:
            missing = [line for line in range(_LINES) if not written[f"{number}-{line}"]]
            if missing:
                what = f"load {number} lacks {len(missing)} of {_LINES} lines, the first is {missing[0] + 1}"
                found.append(Anomaly("a complete load is complete", what))
        twice = [key for key, count in written.items() if count > 1]
        if twice:
            found.append(
                Anomaly("a line is loaded once", f"{len(twice)} lines are there twice, such as {twice[0]}")
            )
        return found


def _document(key: str) -> dict[str, object]:
    return {"is": key, "text": "x" * 100}


def _lines(number: int, *, sound: bool = True) -> Iterator[BulkLine]:
    for line in range(_LINES):
        key = f"{number}-{line}"
        table = None if sound or line % _UNSOUND_ONE_IN else "no-such-table"
        yield BulkLine(key=key, data=_document(key), table=table)
