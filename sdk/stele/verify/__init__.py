"""The independent verifier of proofs, receipts and whole journals.

It trusts no server. It shares formats and rules with nodes, but has its own hashing, tree, state map and
note parsing. Every failure raises a `VerificationError`.
"""

# Start at `proof`, which verifies one document. The other modules are:
# - Foundations: merkle, state_map, note, checkpoint, origin, evidence, *shape, newer, errors, limits.
# - Trust: policy, key_history, succession, former_keys, witness, timestamp*.
# - Single facts: document, entry, attachment, authors, approvals, index_range, answer*, statement_proof.
#   erased_versions checks what an erasure names.
# - Files: receipt, tlog_proof, erasure_list, disclosure.
# - Whole journals: export and chain, with history, contents, catalogue, approval_history, erasures,
#   lifetimes, corrections, withheld, replaced_puts, ended_retentions, index_roots and index_replay.
#   saved_chain and store keep their state.

from typing import TYPE_CHECKING

from stele.format.lazy import export_lazily
from stele.format.structures import work_out_structures
from stele.verify.answer import CosignedAnswer, verify_answer
from stele.verify.checkpoint import Checkpoint, parse_checkpoint, verify_growth
from stele.verify.document import verify_absence, verify_document
from stele.verify.errors import NewerFormat, NotChecked, VerificationError
from stele.verify.index_range import ProvenIndex, RangeVerifier
from stele.verify.note import VerifierKey, open_note
from stele.verify.policy import TrustPolicy
from stele.verify.proof import ProofVerifier, Proven
from stele.verify.range_shape import KeyRange, RangeRequest
from stele.verify.receipt import ReceiptReport, verify_receipt
from stele.verify.state_map import StateRow, place_of, verify_state

if TYPE_CHECKING:
    from stele.verify.export import ExportReport, ExportVerifier, verify_export

__all__ = [
    "Checkpoint",
    "CosignedAnswer",
    "ExportReport",
    "ExportVerifier",
    "KeyRange",
    "ProofVerifier",
    "Proven",
    "ProvenIndex",
    "RangeRequest",
    "RangeVerifier",
    "ReceiptReport",
    "StateRow",
    "TrustPolicy",
    "VerificationError",
    "NewerFormat",
    "NotChecked",
    "VerifierKey",
    "open_note",
    "parse_checkpoint",
    "place_of",
    "verify_absence",
    "verify_answer",
    "verify_document",
    "verify_export",
    "verify_growth",
    "verify_receipt",
    "verify_state",
]

work_out_structures("stele")
# A receipt does not need the verifier of whole journals.
export_lazily(__name__, export=["ExportReport", "ExportVerifier", "verify_export"])
