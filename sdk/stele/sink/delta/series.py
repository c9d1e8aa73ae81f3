"""Copy each ledger ("period") of a rotating series to its own Delta Lake folder, one ledger at a time."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from functools import partial

from stele.client import Client, Conflict, Forbidden, NotFound, Unavailable, VerificationFailed
from stele.period.listing import refuse_erased
from stele.period.names import RECORDS_TABLE, is_open, list_name, periods_among
from stele.period.records import Series, series_of
from stele.runner.retries import retrying
from stele.sink.consumer import Sink
from stele.sink.delta.destination import DeltaDestination
from stele.sink.delta.folders import folder_at
from stele.sink.delta.lost_periods import record_lost
from stele.sink.metrics import Metrics
from stele.wire.ledgers import LedgerInfo

SURVEY_INTERVAL_S = 5.0
_LIST_READS_MAX = 10

_logger = logging.getLogger("stele.sink")


class SeriesSink:
    """Copies each period of a series to its own Delta Lake folder.

    It streams the newest period, and pauses that stream to copy new blocks of other periods.
    """

    def __init__(
        self,
        client: Client,
        series: str,
        location: str,
        tables: Iterable[str] = (),
        *,
        interval_s: float = 1.0,
        accepted_gaps: Iterable[str] = (),
    ) -> None:
        """Set up the copy of `series` to `location`. Raises Invalid.

        `accepted_gaps` are periods whose last blocks may be missing from the copy.
        """
        folder_at(location)
        self.metrics = Metrics(series)
        self._client, self._location = client, location.rstrip("/")
        self._tables, self._interval_s, self._accepted_gaps = tuple(tables), interval_s, set(accepted_gaps)
        self._series = Series(series)
        self._list: LedgerInfo | None = None
        self._ledgers: dict[str, LedgerInfo] = {}
        """The series' existing ledgers by name, oldest first."""
        self._copied: dict[str, tuple[str | None, int]] = {}
        """By ledger name: (the ledger's `copy_id`, blocks copied). A recovery changes the `copy_id`."""
        self._lost: set[str] | None = None
        self._unlisted: set[str] = set()

    def last_seqs(self) -> dict[str, int | None]:
        """Each period's last copied block. None if this run has not checked the period's copy."""
        return {
            name: self._copied_size(name) - 1 if name in self._copied else None
            for name in self._series.periods
        }

    async def run(self, *, once: bool = False, timeout_s: float = float("inf")) -> None:
        """Copy each ledger of the series to Delta Lake, until cancelled or, with `once`, caught up.

        Raises PeriodMissed, and the errors of `Sink.run`.
        """
        await self._survey(timeout_s)
        while True:
            for name in self._behind():
                if name in self._ledgers:
                    await self._copy(name, timeout_s, once=True)
            if once:
                return
            if (newest := self._series.newest) is not None and newest.name in self._ledgers:
                await self._copy(newest.name, timeout_s, once=False)
            else:
                await asyncio.sleep(SURVEY_INTERVAL_S)
                await self._survey(timeout_s)

    def _behind(self) -> dict[str, int]:
        """Map each ledger whose Delta copy is out of date to its number of blocks still to copy."""
        return {
            name: max(0, ledger.size - self._copied_size(name))
            for name, ledger in self._ledgers.items()
            if self._copied.get(name) != (ledger.copy_id, ledger.size)
        }

    def _copied_size(self, name: str) -> int:
        return self._copied[name][1] if name in self._copied else 0

    async def _copy(self, name: str, timeout_s: float, *, once: bool) -> None:
        """Copy ledger `name`: with `once` until caught up, otherwise until another ledger needs copying.

        Then refresh the state of all ledgers in the series.
        """
        ledger = self._ledgers[name]
        other_blocks = sum(blocks for other, blocks in self._behind().items() if other != name)
        self.metrics.begin_ledger(self._copied_size(name) - 1, ledger.size - 1, other_blocks)
        destination = DeltaDestination(f"{self._location}/{name}", is_private=False)
        sink = Sink(
            self._client.ledger(name),
            destination,
            self._tables,
            interval_s=self._interval_s,
            metrics=self.metrics,
            tables_must_exist=self._series.periods[name].state == "open",
        )
        try:
            await (sink.run(once=True, timeout_s=timeout_s) if once else self._follow(name, sink, timeout_s))
        except (NotFound, Forbidden, Conflict, VerificationFailed):
            await self._survey(timeout_s)  # If the ledger is gone, this checks that no block was missed.
            if name in self._ledgers:
                raise
        else:
            self._copied[name] = ledger.copy_id, self.metrics.position_seq + 1
            await self._survey(timeout_s)

    async def _follow(self, name: str, sink: Sink, timeout_s: float) -> None:
        following = asyncio.create_task(sink.run(timeout_s=timeout_s))
        try:
            while True:
                await asyncio.wait([following], timeout=max(SURVEY_INTERVAL_S, self._interval_s))
                if following.done():
                    break
                await self._survey(timeout_s)
                if self._behind().keys() - {name}:
                    # A cancelled write could outlast its sink, and collide with the next one.
                    async with sink.writing:
                        break
        finally:
            following.cancel()
            await asyncio.wait([following])
        if not following.cancelled():
            following.result()

    async def _survey(self, timeout_s: float) -> None:
        await retrying(self._find_periods, self.metrics, lambda: None, _logger, timeout_s)

    async def _find_periods(self) -> None:
        ledgers = await self._read_list()
        periods = self._series.periods
        self._ledgers = {}
        for ledger in periods_among(self._series.name, ledgers):
            if ledger.name in periods and periods[ledger.name].ledger_id == ledger.id:
                self._ledgers[ledger.name] = ledger
            elif (is_open(ledger) or ledger.name in periods) and ledger.id not in self._unlisted:
                self._unlisted.add(ledger.id)
                _logger.warning("ledger %s is not copied: the list has no period with its id", ledger.name)
        lost = {name: period for name, period in periods.items() if name not in self._ledgers}
        if lost.keys() != self._lost:
            await asyncio.to_thread(
                record_lost, folder_at(self._location), lost.values(), self._accepted_gaps
            )
            self._lost = set(lost)

    async def _read_list(self) -> list[LedgerInfo]:
        """Reload the series' membership until it is stable, and return the cluster's ledgers at that time."""
        name = list_name(self._series.name)
        for _ in range(_LIST_READS_MAX):
            ledgers = await self._client.ledgers()
            shown = next((ledger for ledger in ledgers if ledger.name == name), None)
            if shown is not None and shown == self._list:
                return ledgers
            scan = self._client.ledger(name).scan(RECORDS_TABLE, on_erased=partial(refuse_erased, name))
            documents = [document async for document in scan]
            self._series, self._list = series_of(self._series.name, documents), shown
        raise Unavailable(f"ledger {name!r} has changed during each of {_LIST_READS_MAX} reads")
