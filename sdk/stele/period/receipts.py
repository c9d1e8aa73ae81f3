"""Offline proof of a query over a series of ledgers, composed of single-ledger receipts. No I/O.

For a period that never had the table, the file has a receipt of the table's absence.

The verifier checks that every period is present or has a recorded deletion, that all periods answer the same
query, and that no answer is from before its period's end.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import Any, Literal, NamedTuple

import msgspec

from stele.period.names import RECORDS_TABLE, list_name
from stele.period.records import Period, Series, series_of
from stele.verify.errors import Mismatch
from stele.verify.origin import Origin
from stele.verify.policy import TrustPolicy
from stele.verify.receipt import verify_receipt

PERIOD_COLUMN = "_period"


class SeriesReceipt(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The receipt of a query over a series: a proof of its list of periods, and a receipt per period.

    `records` prove each record of the list, and then the absence of the next record.
    """

    kind: Literal["series"]
    series: str
    records: list[msgspec.Raw]
    periods: dict[str, msgspec.Raw]


class _Record(NamedTuple):
    key: str
    seq: int
    at: datetime
    data: Any


def record_key(number: int) -> str:
    return f"{number:08}"


def with_period(period: str, row: Any) -> dict[str, Any]:
    """Add the column `_period` to a result row. An existing `_period` gets trailing underscores."""
    fields = dict(row) if isinstance(row, dict) else {"_1": row}
    if PERIOD_COLUMN in fields:
        names = (PERIOD_COLUMN + "_" * count for count in range(len(fields) + 1))
        free = next(name for name in names if name not in fields)
        fields[free] = fields.pop(PERIOD_COLUMN)
    return {PERIOD_COLUMN: period, **fields}


def verify_list(name: str, receipts: Sequence[msgspec.Raw], policy: TrustPolicy) -> Series:
    """Verify the receipts of all records that describe a series, and return that Series.

    The last receipt must prove that no further record exists. Raises VerificationError.
    """
    reports = [verify_receipt(bytes(each), policy) for each in receipts]
    records: list[_Record] = []
    for number, report in enumerate(reports):
        receipt, proven = report.receipt, report.proven
        expected = (list_name(name), reports[0].receipt.ledger_id, RECORDS_TABLE, record_key(number))
        found = (Origin.parse(receipt.ledger).ledger, receipt.ledger_id, receipt.table, receipt.key)
        if found != expected:
            raise Mismatch("record of the list", expected=str(expected), found=str(found))
        is_past = isinstance(receipt.as_of, str) or isinstance(receipt.as_of_seq, int)
        if proven is None or proven.table_state != "active" or is_past:
            raise Mismatch(f"record {number} is not from the present list")
        fact = proven.revision
        if report is reports[-1]:
            if fact is not None or any(each.seq >= report.checkpoint.size for each in records):
                raise Mismatch("the end of the list is not proved")
        elif fact is None or not fact.opened or fact.version or fact.at is None:
            raise Mismatch(f"record {number} of the list is missing, erased or replaced")
        else:
            records.append(_Record(record_key(number), fact.seq, datetime.fromisoformat(fact.at), fact.data))
    series = series_of(name, records)
    if series.faults or not series.periods:
        raise Mismatch("; ".join(series.faults) or "the list has no period")
    return series


def verify_absence(period: Period, text: bytes, policy: TrustPolicy) -> str:
    """Verify a receipt proving that a table never existed in the period's ledger.

    Returns the table's name. Raises VerificationError.
    """
    report = verify_receipt(text, policy)
    receipt, proven = report.receipt, report.proven
    is_own = (Origin.parse(receipt.ledger).ledger, receipt.ledger_id) == (period.name, period.ledger_id)
    if not is_own or proven is None or proven.table_state != "absent":
        raise Mismatch(f"the receipt does not prove that {period.name} never had the table")
    is_past = isinstance(receipt.as_of, str) or isinstance(receipt.as_of_seq, int)
    seal_seq = msgspec.json.decode(text)["proof"]["seal"]["header"]["seq"]
    if is_past or (period.end is not None and seal_seq < period.end.size - 1):
        raise Mismatch(f"the receipt of {period.name} is from before the period's end")
    return str(receipt.table)
