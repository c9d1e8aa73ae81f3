"""Verify the range proofs in the receipt of a statement. stele.complete recomputes its rows from them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Annotated

import msgspec

from stele.format.errors import InvalidName
from stele.format.names import check_table_name
from stele.verify import shape
from stele.verify.errors import Malformed, Mismatch
from stele.verify.index_range import Groups, ProvenIndex, RangeVerifier, Row, Total
from stele.verify.proof import ProofVerifier
from stele.verify.range_shape import Head, RangeRequest

PARTS_MAX = 64
EVALUATION_TIMEOUT_S = 30.0


class ShownPart(msgspec.Struct, forbid_unknown_fields=True):
    """A request for a range proof, and the lines of its response."""

    table: str
    index: str
    request: RangeRequest
    head: dict[str, object]
    nodes: list[dict[str, object]]


class StatementProof(msgspec.Struct, forbid_unknown_fields=True):
    parts: Annotated[list[ShownPart], msgspec.Meta(min_length=1, max_length=PARTS_MAX)]


@dataclass(frozen=True, slots=True)
class ProvenRanges:
    """The rows and totals that one range proof proves, under the signed checkpoint `note`."""

    note: str
    index: ProvenIndex
    request: RangeRequest
    rows: list[Row]
    totals: list[Total]
    is_cut_short: bool
    groups: list[Groups] = field(default_factory=list)


def parts_of(proof: object) -> list[ShownPart]:
    """Parse a proof without verifying it. Raises Malformed."""
    parts = shape.convert(proof, StatementProof, "proof").parts
    try:
        for each in parts:
            check_table_name(each.table)
    except InvalidName as error:
        raise Malformed(f"proof: {error}") from None
    return parts


def verify_parts(proof: object, verifier: ProofVerifier) -> tuple[ProvenRanges, ...]:
    """Verify all range proofs of a query, which must share one checkpoint. Raises VerificationError."""
    found = tuple([_verified(each, verifier) for each in parts_of(proof)])
    if len({each.index.checkpoint for each in found}) > 1:
        raise Mismatch("the parts of the proof have different checkpoints")
    return found


def _verified(part: ShownPart, verifier: ProofVerifier) -> ProvenRanges:
    index = verifier.index(part.head, part.table, part.index)
    ranges = RangeVerifier(index, part.request)
    rows = [row for node in part.nodes for row in ranges.take(node)]
    ranges.finish()
    note = str(shape.convert(part.head, Head, "head").root["checkpoint"])
    return ProvenRanges(note, index, part.request, rows, ranges.totals, ranges.is_cut_short, ranges.groups)
