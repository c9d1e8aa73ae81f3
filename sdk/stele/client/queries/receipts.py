"""Verify the receipt of a statement offline. Unlike other receipts, it needs the query engine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import msgspec

from stele.client.results.rows import Rows, decode_exactly
from stele.rules.value_types import with_types
from stele.verify.answer import CosignedAnswer, is_cosigned, verify_answer
from stele.verify.approvals import RequiredSigners
from stele.verify.checkpoint import Trust
from stele.verify.errors import Malformed, Unapproved
from stele.verify.receipt import ReceiptReport, verify_proofs
from stele.verify.statement_proof import EVALUATION_TIMEOUT_S

if TYPE_CHECKING:
    from cryptography.x509 import Certificate


@dataclass(frozen=True, slots=True)
class QueryReceiptReport:
    """The verified, complete result of a statement on the ledger's state at the time `sealed_at`.

    `proofs` is a ReceiptReport (ledger, checkpoint, timestamp), or a CosignedAnswer (block, signers).
    """

    statement: str
    parameters: list[Any]
    rows: Rows
    sealed_at: str
    proofs: ReceiptReport | CosignedAnswer = field(repr=False)

    @property
    def caveat(self) -> str | None:
        """What the receipt of `changes()` does not prove; None for other statements."""
        return self.proofs.caveat if isinstance(self.proofs, CosignedAnswer) else None


def verify_query_receipt(
    text: bytes,
    policy: Trust,
    authorities: Sequence[Certificate] = (),
    signers: Sequence[RequiredSigners] = (),
    *,
    typed: bool = True,
    timeout_s: float = EVALUATION_TIMEOUT_S,
) -> QueryReceiptReport:
    """As stele.verify.verify_receipt, for a receipt from Ledger.query_receipt. Raises VerificationError.

    A child process evaluates the statement on the proved ranges, for at most `timeout_s`. `typed` is as for
    Client. A cosigned answer needs no evaluation.
    """
    if is_cosigned(text):
        from stele.client.queries.cosigned import cosigned_rows

        if signers:
            raise Unapproved("a cosigned answer does not show the signatures of authors and approvers")
        answer = verify_answer(text, policy)
        claim = answer.receipt
        given = with_types(claim.parameters, claim.types if typed else None)
        return QueryReceiptReport(
            claim.statement, given, cosigned_rows(answer, typed=typed), claim.sealed_at, answer
        )
    from stele.complete.claimed_rows import checked_rows

    report = verify_proofs(text, policy, authorities, signers)
    receipt = report.receipt
    if not isinstance(receipt.statement, str):
        raise Malformed("kind of the receipt", expected="statement", found=receipt.kind)
    found, warnings = checked_rows(report, timeout_s, typed=typed)
    rows = Rows(found)
    rows.complete, rows.erased, rows.read_seq = True, receipt.erased or 0, report.checkpoint.size - 1
    rows.warnings, rows.erased_proved = tuple(warnings), True
    parameters = decode_exactly(msgspec.json.encode(receipt.parameters), list[Any])
    if typed and receipt.types:
        parameters = with_types(parameters, receipt.types)
    return QueryReceiptReport(receipt.statement, parameters, rows, report.ranges[0].index.at, report)
