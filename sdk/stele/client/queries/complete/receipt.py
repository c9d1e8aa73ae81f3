"""Make the receipt of a statement, and check its rows."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Sequence
from decimal import Decimal
from typing import Any

import msgspec

from stele.client.errors import Invalid, NotProvable, ServerFailed
from stele.client.queries.complete import recomputing
from stele.client.queries.complete.answering import Answering, Asked
from stele.client.queries.complete.parts import Part, entries_of
from stele.client.queries.complete.recomputing import Case, Outcome, check_repeatable, recompute
from stele.client.queries.evaluation import exact_parameters
from stele.client.results.rows import Rows, decode_exactly
from stele.client.trust.policy import Guard
from stele.format.limits import INTEGER_MAX
from stele.observer import log_warning
from stele.query.errors import QueryError
from stele.rules.value_types import with_types
from stele.verify.disclosure import hold_warnings
from stele.verify.errors import InvalidProof, Malformed, Mismatch
from stele.verify.limits import RECEIPT_SIZE_BYTES_MAX
from stele.verify.receipt import ReceiptReport
from stele.verify.statement_proof import PARTS_MAX, ShownPart, StatementProof

_MISTAKEN_NAME = (
    "version 0.3.0 took a field of a subquery for that of the outer query, and has probably made the "
    "receipt; make a new one"
)


async def make_receipt(answering: Answering, asked: Asked, guard: Guard) -> bytes:
    """Raises Invalid, and the errors of a complete query."""
    try:
        check_repeatable(asked.text)
        erased = (await answering.rows()).erased
    except QueryError as error:
        raise Invalid(str(error)) from error
    parameters = exact_parameters(asked.parameters)
    entries = {each.index.entry.name: each.index.entry for each in answering.proofs}
    # The verifier knows only the indexes in the receipt, so its rows may have another order.
    case = Case(asked.text, msgspec.json.encode(parameters), entries, answering.parts)
    if any(each.request.group_fields for each in case.parts):
        case.version = 2  # Stele 0.2.0 does not know such proofs, so it must ask for an upgrade.
    outcome = await asyncio.to_thread(recompute, case)
    if outcome.refusal is not None and case.version == 1:  # Likewise if it would give other rows.
        case.version = 2
        outcome = await asyncio.to_thread(recompute, case)
    if outcome.refusal is not None:
        raise NotProvable(f"there is no receipt for this statement: {outcome.refusal}")
    parts = [
        ShownPart(part.table, part.index, part.request, proof.head, proof.nodes)
        for part, proof in zip(answering.parts, answering.proofs, strict=True)
    ]
    members = {
        **{
            "receipt": case.version,
            "kind": "statement",
            "ledger": guard.origin,
            "ledger_id": guard.ledger_id,
        },
        "statement": asked.text,
        **parameters,
        "rows": [_claim(row) for row, _ in outcome.rows],
        "erased": erased,
        "proof": StatementProof(parts),
    }
    text = msgspec.json.format(msgspec.json.encode(members), indent=1) + b"\n"
    if len(text) > RECEIPT_SIZE_BYTES_MAX or len(parts) > PARTS_MAX:
        raise NotProvable(
            f"a receipt holds at most {RECEIPT_SIZE_BYTES_MAX >> 20} MiB in {PARTS_MAX} proofs: ask for "
            "totals, or for a narrower range",
            code="too-large",
        )
    for warning in hold_warnings(text):
        log_warning(warning)
    return text


def checked_rows(report: ReceiptReport, timeout_s: float, *, typed: bool) -> Rows:
    """The rows of a receipt whose ranges are verified. Raises VerificationError unless it claims these."""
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
    rows.complete, rows.erased, rows.read_seq = True, receipt.erased or 0, report.checkpoint.size - 1
    rows.warnings, rows.erased_proved = tuple(outcome.warnings), True
    return rows


def _claimed_rows(claims: Sequence[msgspec.Raw], outcome: Outcome, *, typed: bool) -> Rows:
    """Raises Mismatch unless the claims are the rows of the outcome."""
    if len(claims) != len(outcome.rows):
        raise Mismatch("number of rows", expected=len(outcome.rows), found=len(claims))
    rows = Rows()
    for number, (claim, (text, types)) in enumerate(zip(claims, outcome.rows, strict=True), 1):
        # As texts, because True equals 1 in Python.
        proved, claimed = (msgspec.json.encode(_claim(each), order="sorted") for each in (text, bytes(claim)))
        if proved != claimed:
            raise Mismatch(f"row {number}", expected=proved.decode(), found=claimed.decode())
        rows.append(with_types(decode_exactly(text, object), types if typed else None))
    return rows


def _claim(row: bytes) -> Any:
    try:
        return _portable(decode_exactly(row, object))
    except (ServerFailed, RecursionError):
        raise Malformed("a row of the receipt is nested too deeply, or has an invalid number") from None


def _portable(value: Any) -> Any:
    """A value that every JSON parser keeps: a number that a float would round becomes a text."""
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
            [sys.executable, "-P", "-m", recomputing.__name__],
            input=msgspec.json.encode(case),
            capture_output=True,
            timeout=timeout_s,
            env=os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
            check=False,
        )
    except subprocess.TimeoutExpired:
        return Outcome(refusal=f"its evaluation takes more than {timeout_s:g} seconds")
    if done.returncode:
        last_line = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        return Outcome(refusal=f"its evaluation has ended with status {done.returncode}: {last_line:.200}")
    return msgspec.json.decode(done.stdout, type=Outcome)
