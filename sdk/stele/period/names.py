"""The ledgers of a series: `audit-periods`, and periods such as `audit-2027`, `audit-2027-02`."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from stele.wire.ledgers import LedgerInfo

CLOSED_QUOTA_SIZE_BYTES = 1
"""A ledger with this quota refuses documents. Setting a quota adds no block."""
LIST_SUFFIX = "-periods"

_DATE = r"[0-9]{4}(-[0-9]{2}){0,2}"


def list_name(series: str) -> str:
    """The name of the permanent ledger that records the periods."""
    return series + LIST_SUFFIX


def periods_among(series: str, ledgers: Iterable[LedgerInfo]) -> list[LedgerInfo]:
    """The ledgers that are named like periods of `series`, oldest first."""
    is_period = re.compile(f"{re.escape(series)}-{_DATE}").fullmatch
    return sorted((ledger for ledger in ledgers if is_period(ledger.name)), key=lambda ledger: ledger.name)


def is_open(ledger: LedgerInfo) -> bool:
    """False while a period is being prepared, and after its end."""
    return ledger.quota_size_bytes != CLOSED_QUOTA_SIZE_BYTES
