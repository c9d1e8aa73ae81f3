"""Idempotency keys that expire, such as `expires-2027-01-23-jNsXqg3Vb0hGx2Rk`.

A ledger deletes its record of such a key some time after that day, and then refuses the key.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache

_expiring = re.compile("expires-([0-9]{4}-[0-9]{2}-[0-9]{2})-.+").fullmatch
_DAY = timedelta(days=1)
_EPOCH = date(1970, 1, 1)
_DAY_US = 86_400_000_000
_DAYS_CACHED = 64


def expiring_key(name: str, days: int) -> str:
    """Return an idempotency key, `expires-DATE-name`, whose DATE is `days` days from today (UTC)."""
    return f"{_prefix(datetime.now(UTC).date(), days)}{name}"


@lru_cache(_DAYS_CACHED)
def _prefix(today: date, days: int) -> str:
    return f"expires-{today + days * _DAY}-"


def expires_at(key: str) -> int | None:
    """The end of a key's last day (UTC) in microseconds since the epoch; None if it does not expire."""
    found = _expiring(key)
    return None if found is None else _end_us(found[1])


@lru_cache(_DAYS_CACHED)
def _end_us(day: str) -> int | None:
    try:
        return ((date.fromisoformat(day) - _EPOCH).days + 1) * _DAY_US
    except ValueError:
        return None
