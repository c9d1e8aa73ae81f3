"""Verify a receipt, and the user's further requirements, such as --ledger or --before.

Numbers in comments refer to the list of checks in main.py.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec
from msgspec import UNSET

from stele.cli.offline.cosigned import cosigned_item, finish_rows
from stele.cli.offline.inputs import read_authorities, read_text
from stele.cli.offline.report import file_members, receipt_item
from stele.cli.process.exits import InputError, UsageError, complain
from stele.cli.terminal.output import Format, Printer
from stele.common.time_spans import parse_span
from stele.format.errors import InvalidTime
from stele.verify.answer import is_cosigned
from stele.verify.approvals import RequiredSigners
from stele.verify.checkpoint import parse_checkpoint
from stele.verify.disclosure import hold_warnings
from stele.verify.errors import (
    InvalidSignature,
    InvalidTimestamp,
    Malformed,
    Mismatch,
    UnknownForm,
    Unsigned,
    VerificationError,
    checking,
)
from stele.verify.limits import ANSWER_RECEIPT_SIZE_BYTES_MAX, CLOCKS_DIFFER_MAX
from stele.verify.origin import Origin
from stele.verify.policy import TrustPolicy
from stele.verify.receipt import Receipt, ReceiptReport, parse_receipt, verify_proofs, verify_receipt
from stele.verify.statement_proof import EVALUATION_TIMEOUT_S, parts_of

OF_EARLIER_VERSION = "the timestamp is from an earlier version of Stele, and covers no signature"


@dataclass(frozen=True, kw_only=True)
class Demands:
    """The receipt options of `stele verify` and `stele-verify`.

    Raises UsageError if an option is given without another one that it needs.
    """

    ledger: str | None
    attachment: Path | None
    timestamp_ca_file: Path | None
    before: str | None
    accept_text_timestamp: bool
    signer: Sequence[str]
    signers_required: int | None
    csv: str | None

    def __post_init__(self) -> None:
        if self.before is not None and self.timestamp_ca_file is None:
            raise UsageError("--before needs --timestamp-ca-file: only an outside authority proves a time")
        if self.accept_text_timestamp and self.before is None:
            raise UsageError("--accept-text-timestamp is for --before")
        if self.signers_required is not None and not self.signer:
            raise UsageError("--signers-required needs --signer: say whose signatures count")


def verify_receipt_file(path: str, policy: TrustPolicy, demands: Demands, output: Format) -> None:
    """Verify a receipt, and print what it proves. Raises InputError and VerificationError."""
    text = read_text(path, ANSWER_RECEIPT_SIZE_BYTES_MAX)

    def verified(part: bytes) -> dict[str, Any]:
        return (_verified_answer if is_cosigned(part) else _verified_proof)(path, part, policy, demands)

    if _is_of_series(text):
        from stele.cli.offline.series import series_item  # No other receipt needs the rules of a series.

        if demands.timestamp_ca_file is not None:
            raise InputError(f"{path} is the receipt of a series: it has no timestamp")
        item = series_item(text, policy, demands.ledger, verified)
    else:
        item = verified(text)
        check_ledger(item["ledger"], demands.ledger, policy)  # Check 10.
    shown = finish_rows(item, demands.csv, is_json=output != "table")
    Printer(output).item(shown, has_paragraphs=False)


def _is_of_series(text: bytes) -> bool:
    try:
        return bytes(msgspec.json.decode(text, type=dict[str, msgspec.Raw]).get("kind", b"")) == b'"series"'
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return False


def _verified_answer(path: str, text: bytes, policy: TrustPolicy, demands: Demands) -> dict[str, Any]:
    if demands.signer or demands.timestamp_ca_file is not None or demands.attachment is not None:
        raise InputError(f"{path} is a cosigned answer: it has no timestamp, file or author's signature")
    with checking(f"the receipt {path}"):
        return cosigned_item(text, policy)  # Checks 1, 2 and 9.


def _verified_proof(path: str, text: bytes, policy: TrustPolicy, demands: Demands) -> dict[str, Any]:
    authorities = read_authorities(demands.timestamp_ca_file)
    with checking(f"the receipt {path}"):
        signers = _demanded_signers(path, _parsed(path, text, policy), demands)
        report = verify_proofs(text, policy, authorities, signers)  # Checks 1 to 8.
        claim = _checked_statement(report) if report.receipt.kind == "statement" else {}  # Check 9.
    has_rows = any(each.rows for each in report.ranges)
    if demands.signer and not has_rows and (report.proven is None or report.proven.revision is None):
        raise Unsigned("--signer: the receipt shows no revision, so nothing in it is signed")
    _check_before(report, policy, demands)  # Check 10.
    _point_out_later_time(report)
    for warning in hold_warnings(text):
        complain(f"warning: {warning}")
    return receipt_item(report, policy, claim) | file_members(report, demands.attachment)


def _parsed(path: str, text: bytes, policy: TrustPolicy) -> Receipt:
    try:
        return parse_receipt(text)
    except Malformed as error:
        if isinstance(error, UnknownForm):
            with suppress(Malformed):  # Raises another error for a newer block, and for an altered one.
                verify_receipt(text, policy)
        raise InputError(f"{path} is not a receipt: {error}") from error


def _demanded_signers(path: str, receipt: Receipt, demands: Demands) -> list[RequiredSigners]:
    if not demands.signer:
        return []
    if receipt.kind == "statement":
        tables = {each.table for each in parts_of(receipt.proof)}
    elif isinstance(receipt.table, str):
        tables = {receipt.table}
    else:
        raise InputError(f"{path} is the receipt of a block: --signer is for document receipts")
    needed = len(demands.signer) if demands.signers_required is None else demands.signers_required
    try:
        return [RequiredSigners(each, tuple(demands.signer), needed) for each in tables]
    except InvalidSignature as error:
        raise InputError(f"--signer: {error}") from error


def _checked_statement(report: ReceiptReport) -> dict[str, Any]:
    """Evaluate a receipt's query on its verified index ranges, and return the fields to print.

    The query engine is imported here, because only this kind of receipt needs it.
    """
    from stele.complete.claimed_rows import checked_rows
    from stele.wire.numbers import decode_exactly

    receipt = report.receipt
    rows, warnings = checked_rows(report, EVALUATION_TIMEOUT_S, typed=False)
    return {
        "statement": receipt.statement,
        "parameters": decode_exactly(msgspec.json.encode(receipt.parameters), list[Any]),
        **({"types": receipt.types} if receipt.types else {}),
        "rows": rows,
        **({"warnings": warnings} if warnings else {}),
        "complete": True,
        "erased": receipt.erased,
        "seq": report.checkpoint.size - 1,
        "sealed_at": report.ranges[0].index.at,
    }


def _check_before(report: ReceiptReport, policy: TrustPolicy, demands: Demands) -> None:
    """Raise InvalidTimestamp unless the receipt and its signatures existed by the demanded time."""
    if demands.before is None:
        if demands.timestamp_ca_file is not None and report.existed_at is None:
            complain("warning: the receipt has no timestamp; --before demands one")
        return
    try:
        before = parse_span(demands.before).first
    except InvalidTime as error:
        raise InputError(f"--before: {error}") from error
    if report.existed_at is None or report.existed_at >= before:
        found = "no timestamp" if report.existed_at is None else report.existed_at.isoformat()
        raise InvalidTimestamp(
            "when the receipt existed", expected=f"before {before.isoformat()}", found=found
        )
    if report.signed_at is None:
        _refuse_text_timestamp(report, policy, is_accepted=demands.accept_text_timestamp)


def _refuse_text_timestamp(report: ReceiptReport, policy: TrustPolicy, *, is_accepted: bool) -> None:
    """Reject a timestamp that covers a checkpoint's text, but not the signatures that `policy` requires.

    Raises InvalidTimestamp, or only warns if `is_accepted` (--accept-text-timestamp).
    """
    timestamp, why = report.receipt.timestamp, OF_EARLIER_VERSION
    if timestamp is not UNSET and timestamp.note is not UNSET:
        try:
            parse_checkpoint(timestamp.note, (report.policy or policy).for_origin(report.receipt.ledger))
        except VerificationError as error:
            why = f"the signatures that the timestamp covers do not meet the policy ({error})"
    why += ": it proves that the checkpoint's text existed, but stolen keys may have signed that text later"
    if not is_accepted:
        raise InvalidTimestamp(
            f"{why}. Compare the checkpoint with one that an auditor or a witness kept at the time, and give "
            "--accept-text-timestamp to accept it"
        )
    complain(f"warning: {why}")


def _point_out_later_time(report: ReceiptReport) -> None:
    """Warn of a block that is dated after the timestamp that covers it."""
    fact = None if report.proven is None else report.proven.revision
    at = None if fact is None else fact.at
    if report.block is not None:
        at = report.block.header.at
    if report.ranges:
        at = report.ranges[0].index.at
    if at is None or report.existed_at is None:
        return
    if datetime.fromisoformat(at) - report.existed_at > CLOCKS_DIFFER_MAX:
        complain(
            f"warning: the block is dated {at}, after its timestamp: the clock of the cluster or of the "
            "authority was wrong"
        )


def check_ledger(found: str, wanted: str | None, policy: TrustPolicy | None) -> None:
    """Raise Mismatch unless a file's checkpoint origin, `found`, names the ledger `wanted`.

    If `wanted` is None, only warn if `policy` was made for another ledger.
    """
    name = Origin.parse(found).ledger
    if wanted is not None:
        if name != wanted:
            raise Mismatch("the file is of another ledger", expected=wanted, found=name)
    elif policy is not None:
        named = [Origin.parse(each.name).ledger for each in policy.logs]
        if name not in named:
            complain(
                f"warning: the file is from ledger {name!r}, but the key or policy was made for "
                f"{named[0]!r} of the same cluster. Say with --ledger which one you expect"
            )
