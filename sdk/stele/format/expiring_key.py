"""Idempotency keys that expire, such as `expires-2027-01-23-jNsXqg3Vb0hGx2Rk`.

A ledger deletes its record of such a key some time after that day, and then refuses the key.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, timedelta

_expiring = re.compile("expires-([0-9]{4}-[0-9]{2}-[0-9]{2})-.+").fullmatch
_DAY = timedelta(days=1)
_EPOCH = date(1970, 1, 1)
_DAY_US = 86_400_000_000


def expiring_key(name: str, days: int) -> str:
    """The key `name`, for `days` days from today (UTC)."""
    return f"expires-{datetime.now(UTC).date() + days * _DAY}-{name}"


def is_expiring(key: str) -> bool:
    """Whether a key has the form of one that expires. Its date is not checked."""
    return _expiring(key) is not None


def expires_at(key: str) -> int | None:
    """The end of a key's last day (UTC) in microseconds since the epoch; None if it does not expire."""
    found = _expiring(key)
    if found is None:
        return None
    try:
        return ((date.fromisoformat(found[1]) - _EPOCH).days + 1) * _DAY_US
    except ValueError:
        return None
