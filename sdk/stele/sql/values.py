"""The type objects and constructors of PEP 249."""

from __future__ import annotations

from datetime import UTC, date, datetime, time
from typing import NoReturn

from stele.sql.errors import NotSupportedError


class TypeGroup(frozenset[str]):
    """A PEP 249 type object: compares equal to each type name that it contains, such as "DECIMAL"."""

    def __eq__(self, other: object) -> bool:
        return other in self if isinstance(other, str) else self is other

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = frozenset.__hash__


STRING = TypeGroup(["STRING"])
NUMBER = TypeGroup(["INT", "FLOAT", "DECIMAL"])
DATETIME = TypeGroup(["DATE", "TIMESTAMP"])
BINARY = TypeGroup()
ROWID = TypeGroup()

Date = date
Time = time


def Timestamp(year: int, month: int, day: int, hour: int, minute: int, second: int) -> datetime:
    """A time in UTC."""
    return datetime(year, month, day, hour, minute, second, tzinfo=UTC)


def TimestampFromTicks(ticks: float) -> datetime:
    return datetime.fromtimestamp(ticks, UTC)


def DateFromTicks(ticks: float) -> date:
    return TimestampFromTicks(ticks).date()


def TimeFromTicks(ticks: float) -> time:
    return TimestampFromTicks(ticks).time()


def Binary(value: bytes) -> NoReturn:
    raise NotSupportedError("documents cannot hold bytes: store base64 text, or attach a file")
