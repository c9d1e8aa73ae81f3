"""Create, read and append to a series' list: the ledger that records its settings and periods."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import NamedTuple
from uuid import uuid4

import msgspec

from stele.client import BlockingClient, Conflict, Ledger, NotFound, Put, VerificationFailed
from stele.client.bridge import blocking
from stele.period.names import RECORDS_TABLE, SUMMARIES_TABLE, check_series_name, list_name
from stele.period.records import Record, Series, Settings, series_of, summary_key

inventory_of = blocking(Ledger._inventory)


class Step(NamedTuple):
    """An action that a rotation took on a ledger, for reporting.

    `action` is, for example, "opened", "ended" (its end was recorded), "closed" (writes were blocked again),
    "deleted" (after its retention), "kept" (deletion was refused) or "removed" (it was never used).
    """

    ledger: str
    action: str
    detail: str = ""


class Overtaken(Exception):
    """A concurrent rotation has changed the list of periods, so this run's decisions are out of date."""


def refuse_erased(ledger: str, count: int) -> None:
    """Raise VerificationFailed because records were erased from the ledger that lists a series' ledgers.

    Erasing a record could conceal that a ledger ever existed.
    """
    raise VerificationFailed(
        f"{count} of the records in {ledger} were erased, so the series cannot go on: see "
        "stele period verify, and begin another series"
    )


class SeriesList:
    """The ledger that records a series' settings and periods. `series` caches the last read, unverified."""

    def __init__(self, client: BlockingClient, name: str) -> None:
        check_series_name(name)
        self._client, self._ledger = client, client.ledger(list_name(name))
        self.series = Series(name)

    @property
    def settings(self) -> Settings:
        """The settings of the series. Raises NotFound until the first run has recorded them."""
        if self.series.settings is None:
            raise NotFound(f"series {self.series.name!r} has no settings yet: run stele period rotate")
        return self.series.settings

    def read(self) -> Series:
        """Reload `self.series` from the ledger that lists the series' settings and ledgers.

        Raises NotFound if that ledger is missing, and VerificationFailed for erased records.
        """
        documents = self._ledger.scan(RECORDS_TABLE, on_erased=partial(refuse_erased, self._ledger.name))
        self.series = series_of(self.series.name, documents)
        return self.series

    def create(self) -> None:
        """Create the ledger that lists the periods, and its tables, where they are missing.

        Raises Conflict if an unrelated ledger has the same name.
        """
        self._client.create_ledger(self._ledger.name)
        if {table.name for table in self._ledger.tables()} - {RECORDS_TABLE, SUMMARIES_TABLE}:
            raise Conflict(
                f"ledger {self._ledger.name!r} has other tables than the list of a series: choose another "
                "name for the series"
            )
        self._client.create_ledger(self._ledger.name, deletion_protection=True)
        for table in (SUMMARIES_TABLE, RECORDS_TABLE):
            self._ledger.create_table(table, write_once=True)

    def exists(self) -> bool:
        """Reload the series' records. Return False if the ledger or table that stores them is missing."""
        try:
            self.read()
        except NotFound:
            return False
        return True

    def confirm(self, own_records: int = 0) -> None:
        """Reload the series' records, and raise Overtaken if another process has appended any.

        `own_records` is the number that this process has appended since the last read.
        """
        expected = self.series.record_count + own_records
        if self.read().record_count != expected:
            raise Overtaken

    def append(self, record: Record) -> None:
        """Append a record. Raises Conflict or Overtaken if another run has appended since the last read."""
        key, data = self.series.next_key, msgspec.to_builtins(record)
        puts = [Put(RECORDS_TABLE, key, data), Put(SUMMARIES_TABLE, summary_key(key, data), {})]
        # The default key expires by this machine's clock, which may be wrong.
        self._ledger.write(puts, idempotency_key=str(uuid4()))
        self.confirm(own_records=1)

    def cluster_time(self) -> datetime:
        """The present time by the leader's clock."""
        at: datetime = inventory_of(self._ledger).at
        return at
