"""The records that describe a series (one ledger per day, month or year), and their replay. No I/O.

The records are numbered documents in one write-once table. A writer takes the first free number, so its
record is refused if another writer has appended a record since the table was read.

The list repeats each record in a key, because the role `auditor` sees keys and no contents. Nodes know the
names of the list's tables, and let only administrators change them, because its records decide on deletions.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import count
from typing import Annotated, Any, Literal, Protocol

import msgspec

from stele.period.names import Unit, is_period_name
from stele.rules.changes import RETENTION_DAYS_MAX
from stele.verify.limits import CLOCKS_DIFFER_MAX

State = Literal["open", "closing", "ended", "deleted"]
_FileName = Annotated[str, msgspec.Meta(pattern=r"^\w[\w.-]*$")]


class _Record(msgspec.Struct, frozen=True, tag_field="kind", tag=str.lower):
    pass


class Settings(_Record, frozen=True):
    """The rotation settings of a series of ledgers. A later record replaces an earlier one.

    A ledger is deleted `keep_days` after its period ends, or never if that is None. Documents may not be
    erased for `erasable_after_days`, which defaults to `keep_days`.
    """

    unit: Unit
    keep_days: Annotated[int, msgspec.Meta(ge=1, le=RETENTION_DAYS_MAX)] | None = None
    exports: bool = False
    encrypts: bool = False
    erasable_after_days: Annotated[int, msgspec.Meta(ge=0, le=RETENTION_DAYS_MAX)] | None = None

    @property
    def retention_days(self) -> int:
        """For how many days after a write its content is protected from erasure."""
        return (self.keep_days or 0) if self.erasable_after_days is None else self.erasable_after_days

    def may_follow(self, former: Settings) -> bool:
        """Whether these settings may replace `former`.

        The unit must be the same, no retention may be shorter, and exports and encryption may not be turned
        off.
        """
        return (
            self.unit == former.unit
            and (self.keep_days or 0) >= (former.keep_days or 0)
            and self.retention_days >= former.retention_days
            and self.exports >= former.exports
            and self.encrypts >= former.encrypts
        )


class Beginning(_Record, frozen=True):
    """Records that a new ledger's tables and rules are ready, and the quota to open it with."""

    period: str
    ledger_id: str
    quota_size_bytes: int = 0


class End(_Record, frozen=True):
    """Records a closed period's `size` in blocks, its `root` in hex, and its signed `checkpoint`."""

    period: str
    ledger_id: str
    size: int
    root: str
    checkpoint: str = ""


class Deletion(_Record, frozen=True):
    """A ledger was verified with `size` blocks, and is about to be deleted. `export` is a file's name.

    If the ledger survives and grows, a later record replaces this one.
    `was_missing`: an administrator has recorded that the ledger was already gone. It has no export.
    """

    period: str
    ledger_id: str
    size: int
    root: str
    export: _FileName | None = None
    was_missing: bool = False


Record = Settings | Beginning | End | Deletion


class Stored(Protocol):
    """A stored document that holds one record of a series. The client's `Document` satisfies this."""

    @property
    def key(self) -> str: ...
    @property
    def seq(self) -> int: ...
    @property
    def at(self) -> datetime: ...
    @property
    def data(self) -> Any: ...


@dataclass
class Period:
    """The recorded state of the ledger for one day, month or year. Times are the records' commit times.

    "closing": a later period has begun, and the end is not recorded yet. The ledger of a "deleted" period
    still exists if its deletion was interrupted or refused.
    """

    name: str
    ledger_id: str
    quota_size_bytes: int
    begun_at: datetime
    state: State = "open"
    end: End | None = None
    ended_at: datetime | None = None
    deletion: Deletion | None = None
    deleted_at: datetime | None = None


@dataclass
class Series:
    """A log split into one ledger per day, month or year: its `periods`, oldest first.

    `faults` has a message for each invalid record.
    """

    name: str
    settings: Settings | None = None
    periods: dict[str, Period] = field(default_factory=dict)
    faults: list[str] = field(default_factory=list)
    record_count: int = 0
    next_key: str = ""
    retentions: list[tuple[datetime, int]] = field(default_factory=list)
    """(commit time, retention in days) for each version of the settings."""
    was_permanent: bool = False
    """Whether the series ever kept its ledgers for ever (`keep_days` was None).

    If so, a ledger's deletion protection may be automatic, so the next ledger does not inherit it.
    """

    def retention_at(self, at: datetime) -> timedelta:
        return timedelta(days=max((days for since, days in self.retentions if since <= at), default=0))

    @property
    def newest(self) -> Period | None:
        return next(reversed(self.periods.values()), None)

    def kept_until(self, period: Period) -> datetime | None:
        """When the period's retention expires; None if the period has not ended or is kept forever."""
        if period.ended_at is None or self.settings is None or self.settings.keep_days is None:
            return None
        return period.ended_at + timedelta(days=self.settings.keep_days)


def series_of(name: str, documents: Iterable[Stored]) -> Series:
    """Rebuild the state of a series by replaying all its stored records in commit order."""
    series, keys = Series(name), set()
    for document in sorted(documents, key=lambda document: (document.seq, document.key)):
        keys.add(document.key)
        try:
            fault = _apply(series, msgspec.convert(document.data, Record), document.at)
        except msgspec.ValidationError as error:
            fault = f"is malformed: {error}"
        if fault is not None:
            series.faults.append(f"record {document.key!r} in block {document.seq} of the list {fault}")
    series.record_count = len(keys)
    series.next_key = next(key for number in count() if (key := f"{number:08}") not in keys)
    return series


def summary_key(key: str, data: dict[str, Any]) -> str:
    """Build a document key that spells out a record: its key, then its JSON without "checkpoint".

    This shows the record to auditors who may read keys but not contents.
    """
    members = {name: value for name, value in data.items() if name != "checkpoint"}
    return f"{key} {msgspec.json.encode(members, order='sorted').decode()}"


def _apply(series: Series, record: Record, at: datetime) -> str | None:
    """Apply a record of the list of periods to `series`, or return why the record is ignored."""
    if isinstance(record, Settings):
        former = series.settings
        if former and record.erasable_after_days is None and record.keep_days == former.keep_days:
            # Version 0.4.0 dropped this field when it changed another setting.
            record = msgspec.structs.replace(record, erasable_after_days=former.erasable_after_days)
        if former and not record.may_follow(former):
            return "changes the unit, lowers the retention, or ends exports or their encryption"
        series.settings = record
        series.retentions.append((at, record.retention_days))
        series.was_permanent |= record.keep_days is None
        return None
    if series.settings is None:
        return "precedes the settings"
    if isinstance(record, Beginning):
        return _begin(series, series.settings.unit, record, at)
    period = series.periods.get(record.period)
    if period is None or period.ledger_id != record.ledger_id:
        return f"names a ledger {record.period!r} that the series has not begun"
    if isinstance(record, Deletion):
        return _delete(series, series.settings, period, record, at)
    if period.state != "closing":
        return f"ends period {period.name}, which is {period.state}"
    period.state, period.end, period.ended_at = "ended", record, at
    return None


def _begin(series: Series, unit: Unit, record: Beginning, at: datetime) -> str | None:
    former = series.newest
    if not is_period_name(series.name, unit, record.period) or (former and record.period <= former.name):
        return f"begins {record.period!r}, which is not a later period of the series"
    if former is not None:
        former.state = "closing"
    series.periods[record.period] = Period(record.period, record.ledger_id, record.quota_size_bytes, at)
    return None


def _delete(series: Series, settings: Settings, period: Period, record: Deletion, at: datetime) -> str | None:
    kept_until = series.kept_until(period)
    # Another leader, whose clock differs, may have dated the record.
    if kept_until is None or at + CLOCKS_DIFFER_MAX < kept_until:
        return f"deletes period {period.name} before its retention has ended"
    if settings.exports and record.export is None:
        return f"deletes period {period.name} without an export"
    period.state, period.deletion, period.deleted_at = "deleted", record, at
    return None
