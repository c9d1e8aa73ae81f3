"""Make the receipt of a statement."""

from __future__ import annotations

import asyncio

import msgspec

from stele.client.errors import Invalid, NotProvable
from stele.client.queries.complete.answering import Answering, Asked
from stele.client.queries.evaluation import exact_parameters
from stele.client.trust.policy import Guard
from stele.common.observer import log_warning
from stele.complete.claimed_rows import claim_of
from stele.complete.recomputing import Case, check_repeatable, recompute
from stele.query.errors import QueryError
from stele.verify.disclosure import hold_warnings
from stele.verify.limits import RECEIPT_SIZE_BYTES_MAX
from stele.verify.statement_proof import PARTS_MAX, ShownPart, StatementProof


async def make_receipt(answering: Answering, asked: Asked, guard: Guard) -> bytes:
    """Evaluate a query on proved index ranges, and return a receipt with the rows and proofs.

    Raises Invalid, NotProvable, and the other errors of `Answering.rows`.
    """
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
        "rows": [claim_of(row) for row, _ in outcome.rows],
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
