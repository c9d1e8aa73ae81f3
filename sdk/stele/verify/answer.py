"""Verify cosigned answers: replicas have each run a statement, and signed its rows.

The verifier evaluates nothing. docs/reference/formats.md describes the receipt.
"""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import sha256
from typing import Any, Literal

import msgspec

from stele.format.canonical import canonicalize, parse_object
from stele.format.errors import CanonicalError
from stele.verify import shape
from stele.verify.checkpoint import Checkpoint, Trust, parse_checkpoint, policy_of
from stele.verify.errors import Malformed, Mismatch, NewerFormat, OtherKeys, UnknownForm, Unsigned
from stele.verify.limits import RECEIPT_SIZE_BYTES_MAX
from stele.verify.note import VerifierKey, parse_signature_line, split_note
from stele.verify.policy import NO_QUORUM, TrustPolicy
from stele.verify.shape import Count

_RESULT = ("columns", "rows", "row_types")


class AnswerProof(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    checkpoint: str
    signatures: str


class ColumnType(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    type: str
    modifier: int


class AnswerReceipt(msgspec.Struct, forbid_unknown_fields=True, frozen=True, kw_only=True):
    """A statement and its answer as of block `read_seq`, whose time is `at`.

    `sealed_at` is the time of the checkpoint's last block. `types` belong to the parameters. The dialect
    "postgres" has `parameter_types` and `column_types` instead, and its rows are arrays of texts. Its
    `time_zone` is omitted for UTC.
    """

    receipt: Literal[3]
    kind: Literal["cosigned"]
    ledger: str
    ledger_id: str
    dialect: str
    statement: str
    parameters: list[Any]
    types: dict[str, Any] | None = None
    parameter_types: list[str | None] | None = None
    time_zone: str | None = None
    strict: bool = False
    as_of: str | None = None
    read_seq: Count
    at: str
    sealed_at: str
    warnings: tuple[str, ...]
    erased: Count
    columns: list[str]
    column_types: list[ColumnType] | None = None
    rows: list[Any]
    row_types: dict[str, Any] | None = None
    proof: AnswerProof


class _Head(msgspec.Struct):
    receipt: Literal[3]
    ledger: str
    proof: AnswerProof


class _Kind(msgspec.Struct):
    kind: str = ""


@dataclass(frozen=True, slots=True)
class CosignedAnswer:
    """A verified answer. `signers` names the replicas that signed it, of the policy's `replicas`."""

    receipt: AnswerReceipt
    checkpoint: Checkpoint
    signers: tuple[str, ...]
    replicas: int


def is_cosigned(text: bytes) -> bool:
    """Whether a receipt claims to be that of a cosigned answer."""
    try:
        return msgspec.json.decode(text, type=_Kind).kind == "cosigned"
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return False


def replica_policy(policy: TrustPolicy, origin: str) -> TrustPolicy:
    """The part of a policy that the replicas of a log must meet. Raises Unsigned if it demands none."""
    replicas = policy.of_replicas(origin)
    if replicas.quorum == NO_QUORUM:
        raise Unsigned(
            "a cosigned answer needs a policy that demands signatures of replicas, because the log's key "
            "and witnesses do not count: write one with `stele policy make`"
        )
    return replicas


def verify_answer(text: bytes, trust: Trust) -> CosignedAnswer:
    """Verify the receipt of a cosigned answer offline. Raises VerificationError."""
    try:
        members, _ = parse_object(text, RECEIPT_SIZE_BYTES_MAX)
    except CanonicalError as error:
        raise Malformed(f"receipt: {error}") from None
    head = shape.convert(members, _Head, "receipt")
    policy = policy_of(trust).for_origin(head.ledger)
    replicas = replica_policy(policy, head.ledger)
    checkpoint = parse_checkpoint(head.proof.checkpoint, policy, head.ledger)
    result = {name: members[name] for name in _RESULT if name in members}
    claim = {name: value for name, value in members.items() if name not in (*_RESULT, "proof")}
    digests = "".join(f"{sha256(canonicalize(each)).hexdigest()}\n" for each in (claim, result))
    signed = f"stele.answer/v1\n{split_note(head.proof.checkpoint)[0]}{digests}"
    signers = _signers(signed, head.proof.signatures, replicas)
    try:
        receipt = shape.convert(members, AnswerReceipt, "receipt")
    except UnknownForm as error:  # The replicas have signed it.
        raise NewerFormat(str(error)) from None
    if receipt.read_seq >= checkpoint.size:
        raise Mismatch("block of the answer", expected=f"< {checkpoint.size}", found=receipt.read_seq)
    if receipt.dialect == "postgres" and len(receipt.column_types or ()) != len(receipt.columns):
        raise Malformed("receipt: column_types must have one type for each column")
    names = {each.key.name for each in replicas.witnesses.values()}
    return CosignedAnswer(receipt, checkpoint, signers, len(names))


def _signers(text: str, signatures: str, replicas: TrustPolicy) -> tuple[str, ...]:
    """The names of the replicas that signed. Raises VerificationError unless they meet the quorum."""
    whole, lines = split_note(f"{text}\n{signatures}")
    parsed = {(name, key_id): signature for name, key_id, signature in map(parse_signature_line, lines)}
    if whole != text or len(parsed) != len(lines):
        raise Malformed("the signatures of the answer have an empty line, or name a signer twice")
    signers: list[VerifierKey] = []
    for key in (each.key for each in replicas.witnesses.values()):
        if (signature := parsed.get((key.name, key.key_id))) is not None:
            key.verify_message(text.encode(), signature)
            signers.append(key)
    try:
        replicas.check_quorum(signers)
    except OtherKeys as error:
        raise OtherKeys("signatures of the answer", expected=error.expected, found=error.found) from None
    return tuple(sorted({key.name for key in signers}))
