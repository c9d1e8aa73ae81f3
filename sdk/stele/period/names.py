"""Name the ledgers of a series, which is a log split into one ledger per day, month or year.

The series `audit` has periods such as `audit-2027` or `audit-2027-02`, listed in the ledger `audit-periods`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Literal

from stele.common.errors import UsageError
from stele.format.limits import NAME_LENGTH_MAX

if TYPE_CHECKING:
    from stele.wire.ledgers import LedgerInfo

CLOSED_QUOTA_SIZE_BYTES = 1
"""A ledger with this quota refuses documents. Setting a quota adds no block."""
LIST_SUFFIX = "-periods"
RECORDS_TABLE = "period_records"
SUMMARIES_TABLE = "period_summaries"
"""The table whose document keys hold JSON copies of a series' records, written in the same block.

The auditor role needs these copies, because it can read keys but not contents.
"""

Unit = Literal["day", "month", "year"]

_DATE = r"[0-9]{4}(-[0-9]{2}){0,2}"
_DATE_PARTS: dict[Unit, int] = {"year": 1, "month": 2, "day": 3}
_SERIES_LENGTH_MAX = NAME_LENGTH_MAX - len("-2027-02-14")


def check_series_name(series: str) -> None:
    """Raise UsageError if the name is malformed, too long for a suffix, or ends in a date or `-periods`."""
    if not re.fullmatch(f"[A-Za-z0-9_][A-Za-z0-9_-]{{0,{_SERIES_LENGTH_MAX - 1}}}", series):
        raise UsageError(
            f"the name of a series has 1 to {_SERIES_LENGTH_MAX} characters A-Z a-z 0-9 _ -, and does not "
            "begin with -"
        )
    if suffix := re.search(f"(-{_DATE}|{LIST_SUFFIX})$", series):
        raise UsageError(
            f"{series!r} names a ledger of the series {series[: suffix.start()]!r}: give that series, or "
            "choose a name with another ending"
        )


def period_name(series: str, unit: Unit, at: datetime) -> str:
    """The name of the period that contains a time."""
    return "-".join([series, *at.astimezone(UTC).date().isoformat().split("-")[: _DATE_PARTS[unit]]])


def is_period_name(series: str, unit: Unit, name: str) -> bool:
    """Whether `name` is `series` plus a date of precision `unit`, such as `audit-2027-02` for months."""
    date = f"[0-9]{{4}}(-[0-9]{{2}}){{{_DATE_PARTS[unit] - 1}}}"
    return re.fullmatch(f"{re.escape(series)}-{date}", name) is not None


def scheduled_end(name: str) -> tuple[str, datetime] | None:
    """Parse a ledger name like "audit-2027-02" into ("audit", end of that month); None without a date."""
    if (suffix := re.search(f"-({_DATE})$", name)) is None:
        return None
    year, *rest = map(int, suffix[1].split("-"))
    try:
        if len(rest) == 2:
            end = datetime(year, rest[0], rest[1], tzinfo=UTC) + timedelta(days=1)
        else:
            month = rest[0] if rest else 12
            end = datetime(year + month // 12, month % 12 + 1, 1, tzinfo=UTC)
    except (ValueError, OverflowError):
        return None
    return name[: suffix.start()], end


def list_name(series: str) -> str:
    """The name of the permanent ledger that lists a series' daily, monthly or yearly ledgers."""
    return series + LIST_SUFFIX


def periods_among(series: str, ledgers: Iterable[LedgerInfo]) -> list[LedgerInfo]:
    """The ledgers that are named like periods of `series`, oldest first."""
    is_period = re.compile(f"{re.escape(series)}-{_DATE}").fullmatch
    return sorted((ledger for ledger in ledgers if is_period(ledger.name)), key=lambda ledger: ledger.name)


def is_open(ledger: LedgerInfo) -> bool:
    """Whether a ledger accepts writes. Past and future ledgers of a series are closed by a tiny quota."""
    return ledger.quota_size_bytes != CLOSED_QUOTA_SIZE_BYTES


def writable_periods(series: str, ledgers: Iterable[LedgerInfo], now: datetime) -> list[str]:
    """The open periods in the order in which a writer tries them: the newest first, and future ones last.

    A future period may have been created by hand, or the writer's clock may be slow.
    """
    names = [ledger.name for ledger in periods_among(series, ledgers) if is_open(ledger)]
    today = period_name(series, "day", now)
    return [name for name in reversed(names) if name <= today] + [name for name in names if name > today]
