"""Verify that a receipt answers the same query for every undeleted ledger of a time-partitioned series."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from stele.format.names import table_name
from stele.period.receipts import SeriesReceipt, verify_absence, verify_list, with_period
from stele.period.records import Period
from stele.verify import shape
from stele.verify.answer import is_cosigned
from stele.verify.errors import Mismatch, checking
from stele.verify.origin import Origin
from stele.verify.policy import TrustPolicy
from stele.verify.receipt import parse_receipt
from stele.verify.statement_proof import parts_of

_QUESTION = (
    "statement",
    "parameters",
    "types",
    "dialect",
    "strict",
    "parameter_types",
    "time_zone",
    "interval_style",
)


def series_item(
    text: bytes, policy: TrustPolicy, wanted: str | None, verify_part: Callable[[bytes], dict[str, Any]]
) -> dict[str, Any]:
    """Verify a query's receipt for a series, and return the fields to print. Raises VerificationError."""
    receipt = shape.decode(msgspec.json.Decoder(SeriesReceipt), text, "receipt of a series")
    if wanted not in (None, receipt.series):
        raise Mismatch("the receipt is of another series", expected=wanted, found=receipt.series)
    with checking("the receipt of the series"):
        return _verified(receipt, policy, verify_part)


def _verified(
    receipt: SeriesReceipt, policy: TrustPolicy, verify_part: Callable[[bytes], dict[str, Any]]
) -> dict[str, Any]:
    series = verify_list(receipt.series, receipt.records, policy)
    names = [name for name, each in series.periods.items() if not each.deletion or name in receipt.periods]
    if names != sorted(receipt.periods):
        raise Mismatch("periods", expected=", ".join(names), found=", ".join(receipt.periods))
    parts = {name: verify_part(bytes(receipt.periods[name])) for name in names}
    absent = {
        name: verify_absence(series.periods[name], bytes(receipt.periods[name]), policy)
        for name in names
        if parts[name]["kind"] == "absence"
    }
    parts = {name: part for name, part in parts.items() if name not in absent}
    if not parts:
        raise Mismatch("no period answers the query")
    newest = parts[max(parts)]
    for name, part in parts.items():
        _check_part(series.periods[name], part, newest)
    read = {table_name(each.id) for each in newest.get("tables") or ()}
    if absent and not is_cosigned(answer := bytes(receipt.periods[max(parts)])):
        read = {each.table for each in parts_of(parse_receipt(answer).proof)}
    if any({table} != read for table in absent.values()):
        raise Mismatch("the absent table is not the only table of the query")
    return {
        "result": "verified",
        "kind": receipt.kind,
        "series": receipt.series,
        **{name: newest[name] for name in (*_QUESTION, "caveat") if name in newest},
        "periods": names,
        "deleted_periods": [name for name in series.periods if name not in names],
        "periods_without_table": absent,
        "scope": "totals, order and limits apply to each period",
        "rows": [with_period(name, row) for name, part in parts.items() for row in part["rows"]],
        "warnings": [f"{name}: {each}" for name, part in parts.items() for each in part.get("warnings", ())],
        "erased": sum(part["erased"] or 0 for part in parts.values()),
        "answered_as_of": {name: part.get("at", part["sealed_at"]) for name, part in parts.items()},
        "list_as_of": msgspec.json.decode(receipt.records[-1])["proof"]["seal"]["header"]["at"],
        "not_covered": "periods that were begun after list_as_of",
    }


def _check_part(period: Period, part: dict[str, Any], newest: dict[str, Any]) -> None:
    if (Origin.parse(part["ledger"]).ledger, part["ledger_id"]) != (period.name, period.ledger_id):
        raise Mismatch(f"ledger of {period.name}", expected=period.ledger_id, found=part["ledger_id"])
    asked, expected = ([each.get(name) for name in _QUESTION] for each in (part, newest))
    # As JSON, because Python takes true for 1.
    if "rows" not in part or msgspec.json.encode(asked) != msgspec.json.encode(expected):
        raise Mismatch(f"the receipt of {period.name} answers another query")
    # The last block of an ended period is a seal, which has no documents.
    if "as_of" in part or (period.end is not None and part["seq"] < period.end.size - 2):
        raise Mismatch(f"the receipt of {period.name} is from before the period's end")
