"""A series that is rotated by two timers, while records are stored as the receiver stores them.

Expected: the series verifies, and each acknowledged record is in a period before its recorded end. A hold of
the series, placed among the rotations, reaches every period.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from datetime import UTC, datetime, timedelta
from functools import partial

from chaos.checkers.anomaly import Anomaly
from chaos.lab.access import TOKEN
from chaos.trials.trial import again_and_again
from stele.client import BlockingClient, Client, SteleError, TrustPolicy
from stele.period.copying import FIRST_TABLE
from stele.period.holds import list_reason, series_holds
from stele.period.names import RECORDS_TABLE, list_name
from stele.period.rotation import rotate
from stele.period.verifying import proved_series, verify_periods
from stele.receiver.destination import Destination
from stele.receiver.errors import Refusal
from stele.receiver.metrics import Metrics
from stele.receiver.records import record_of
from stele.receiver.writing import Writing

_SERIES = "trial-periods-log"
_FIRST_DAY = datetime(2030, 1, 1, tzinfo=UTC)
_DAY_S = 6.0
_DAYS_MAX = 30
_TIMERS = 2
_WRITERS = 2
_WRITE_PAUSE_S = 0.1
_BATCH = 5
_HOLD_REASON = "a lawsuit"


def _hold_series(client: BlockingClient) -> None:
    """Holds only the list, as an interrupted command does, so that rotations must place all copies."""
    if not series_holds(client, _SERIES):
        client.ledger(list_name(_SERIES)).place_hold(
            RECORDS_TABLE, reason=list_reason(FIRST_TABLE, _HOLD_REASON)
        )


def _is_held(client: BlockingClient, period: str) -> bool:
    return any(_HOLD_REASON in hold.reason for hold in client.ledger(period).retention(FIRST_TABLE).holds)


class Periods:
    """Every few seconds is a new day. Faults interrupt rotations, and the next one repairs."""

    name = "periods"

    def __init__(self, endpoints: Sequence[str], rng: random.Random) -> None:
        self._endpoints = endpoints
        self._rng = rng
        self._numbers = itertools.count()
        self._begun_s = time.monotonic()
        self._acknowledged: set[str] = set()
        self.judged = 0

    def _client(self) -> BlockingClient:
        return BlockingClient(self._endpoints, token=TOKEN, trust=TrustPolicy.on_first_use())

    async def work(self, stopped: asyncio.Event) -> None:
        destination = Destination(
            lambda token: Client(self._endpoints, token=token, batch_writes=False),
            _SERIES,
            FIRST_TABLE,
            is_series=True,
        )
        store = partial(self._store, destination, Metrics())
        async with AsyncExitStack() as stack:
            stack.push_async_callback(destination.close)
            tasks = await stack.enter_async_context(asyncio.TaskGroup())
            for _ in range(_TIMERS):
                tasks.create_task(again_and_again(stopped, self._try_rotation, _DAY_S / 2, self._rng))
            for _ in range(_WRITERS):
                tasks.create_task(again_and_again(stopped, store, _WRITE_PAUSE_S, self._rng))

    async def _try_rotation(self) -> None:
        # Closing the client also ends a rotation that the end of the trial has cancelled.
        with self._client() as client, suppress(SteleError):
            await asyncio.to_thread(self._rotate, client)
            await asyncio.to_thread(_hold_series, client)

    def _rotate(self, client: BlockingClient) -> None:
        days = min((time.monotonic() - self._begun_s) // _DAY_S, _DAYS_MAX)
        rotate(client, _SERIES, unit="day", now=_FIRST_DAY + timedelta(days=days))

    async def _store(self, destination: Destination, metrics: Metrics) -> None:
        keys = [f"record-{next(self._numbers)}" for _ in range(_BATCH)]
        with suppress(Refusal, SteleError):
            await Writing(destination, TOKEN, metrics).store(record_of(key, b"{}", b"{}") for key in keys)
            self._acknowledged.update(keys)

    async def judge(self) -> list[Anomaly]:
        self.judged = len(self._acknowledged)
        return await asyncio.to_thread(self._anomalies) if self.judged else []

    def _anomalies(self) -> list[Anomaly]:
        with self._client() as client:
            _hold_series(client)
            self._rotate(client)
            series = proved_series(client.ledger(list_name(_SERIES)))
            failed = [
                str(finding) for finding in verify_periods(series, client) if finding.result != "verified"
            ]
            if faults := [*series.faults, *failed]:
                return [Anomaly("a series verifies", "; ".join(faults))]
            if unheld := [name for name in series.periods if not _is_held(client, name)]:
                return [Anomaly("a series' hold reaches every period", f"not {', '.join(unheld)}")]
            lost = self._acknowledged - {
                document.key
                for period in series.periods.values()
                for document in client.ledger(period.name).scan(FIRST_TABLE)
                if period.end is None or document.seq < period.end.size
            }
        detail = f"{len(lost)} are not, such as {min(lost, default='')}"
        return [Anomaly("an acknowledged record is in a period before its end", detail)] if lost else []
