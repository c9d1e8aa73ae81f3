"""Check the rows in a query receipt by evaluating its statement again."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from decimal import Decimal
from typing import Any

import msgspec

from stele.common.child_process import NoInterpreter, module_command, module_environment
from stele.complete import recomputing
from stele.complete.parts import Part, entries_of
from stele.complete.recomputing import Case, Outcome
from stele.format.limits import INTEGER_MAX
from stele.rules.value_types import with_types
from stele.verify.errors import InvalidProof, Malformed, Mismatch, NotChecked
from stele.verify.receipt import ReceiptReport
from stele.wire.errors import ServerFailed
from stele.wire.numbers import decode_exactly

_MISTAKEN_NAME = (
    "version 0.3.0 took a field of a subquery for that of the outer query, and has probably made the "
    "receipt; make a new one"
)


def checked_rows(report: ReceiptReport, timeout_s: float, *, typed: bool) -> tuple[list[Any], list[str]]:
    """Recompute a query receipt's rows from its verified index ranges; return rows and warnings.

    Raises VerificationError unless the rows equal those in the receipt.
    """
    receipt = report.receipt
    parameters = msgspec.json.encode({"parameters": receipt.parameters, "types": receipt.types or None})
    entries = {each.index.entry.name: each.index.entry for each in report.ranges}
    parts = [
        Part(
            each.index.entry.name,
            each.index.definition.name,
            each.request,
            entries_of(each.rows),
            each.totals,
            each.is_cut_short,
            each.groups,
        )
        for each in report.ranges
    ]
    outcome = _in_process(
        Case(receipt.statement or "", parameters, entries, parts, receipt.receipt), timeout_s
    )
    if outcome.refusal is not None:
        raise InvalidProof(f"the proof does not answer the statement: {outcome.refusal}")
    try:
        rows = _claimed_rows(receipt.rows or [], outcome, typed=typed)
    except Mismatch as error:
        if outcome.has_inner_field:
            raise InvalidProof(f"{_MISTAKEN_NAME}: {error}") from error
        raise
    return rows, outcome.warnings


def _claimed_rows(claims: Sequence[msgspec.Raw], outcome: Outcome, *, typed: bool) -> list[Any]:
    """Compare the rows in a receipt (`claims`) with the recomputed rows (`outcome`).

    Returns the decoded rows. Raises Mismatch if they differ.
    """
    if len(claims) != len(outcome.rows):
        raise Mismatch("number of rows", expected=len(outcome.rows), found=len(claims))
    rows = []
    for number, (claim, (text, types)) in enumerate(zip(claims, outcome.rows, strict=True), 1):
        # As texts, because True equals 1 in Python.
        proved, claimed = (
            msgspec.json.encode(claim_of(each), order="sorted") for each in (text, bytes(claim))
        )
        if proved != claimed:
            raise Mismatch(f"row {number}", expected=proved.decode(), found=claimed.decode())
        rows.append(with_types(decode_exactly(text, object), types if typed else None))
    return rows


def claim_of(row: bytes) -> Any:
    """Convert a row to its form in a receipt. Raises Malformed."""
    try:
        return _portable(decode_exactly(row, object))
    except (ServerFailed, RecursionError):
        raise Malformed("a row of the receipt is nested too deeply, or has an invalid number") from None


def _portable(value: Any) -> Any:
    """Replace decimals and very large numbers in `value` by strings, so that no JSON parser rounds them."""
    if isinstance(value, dict):
        return {name: _portable(each) for name, each in value.items()}
    if isinstance(value, list):
        return [*map(_portable, value)]
    if isinstance(value, Decimal) or (isinstance(value, int | float) and abs(value) > INTEGER_MAX):
        return str(value)
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _in_process(case: Case, timeout_s: float) -> Outcome:
    try:
        done = subprocess.run(  # noqa: S603
            module_command(recomputing.__name__),
            input=msgspec.json.encode(case),
            capture_output=True,
            timeout=timeout_s,
            env=module_environment(),
            check=False,
        )
    except NoInterpreter as error:  # Only a process can bound the time and memory of a stranger's statement.
        raise NotChecked(str(error)) from None
    except subprocess.TimeoutExpired:
        raise NotChecked(
            f"its statement takes more than {timeout_s:g} seconds; try a faster or idle machine"
        ) from None
    if done.returncode:
        last_line = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise NotChecked(f"its evaluation has ended with status {done.returncode}: {last_line!r:.200}")
    return msgspec.json.decode(done.stdout, type=Outcome)
