"""Verify cosigned answers: replicas have each run a statement, and signed its rows.

The verifier evaluates nothing. docs/reference/formats.md describes the receipt.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace
from hashlib import sha256
from typing import Any, Literal

import msgspec

from stele.format.canonical import canonicalize
from stele.verify import shape
from stele.verify.answer_rows import RESULT, AnswerText
from stele.verify.checkpoint import Checkpoint, Trust, parse_checkpoint, policy_of
from stele.verify.errors import Malformed, Mismatch, NewerFormat, OtherKeys, UnknownForm, Unsigned
from stele.verify.former_keys import with_former_keys
from stele.verify.note import VerifierKey, parse_signature_line, split_note
from stele.verify.policy import NO_QUORUM, TrustPolicy
from stele.verify.shape import Count

_TABLES = "stele.tables/v1"

_CALLS_CHANGES = re.compile(r'\bchanges"?\s*(\(|/\*|--)', re.IGNORECASE)
"""Finds calls of `changes`, also with a comment after the name. A false match only adds a caveat."""

_Lines = dict[tuple[str, bytes], bytes]
"""Signatures by name and key id."""


class AnswerProof(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    checkpoint: str
    signatures: str


class ColumnType(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    type: str
    modifier: int


class AnswerReceipt(msgspec.Struct, forbid_unknown_fields=True, frozen=True, kw_only=True):
    """A query and its result, signed by replicas, as of block `read_seq`, whose time is `at`.

    `sealed_at` is the time of the last block that the checkpoint in `proof` covers. `types` gives the types
    of `parameters`. The dialect "postgres" has `parameter_types` and `column_types` instead, and its rows are
    arrays of texts. Its `time_zone` is omitted for UTC, and its `interval_style` for "postgres".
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
    interval_style: str | None = None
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


class TableRead(msgspec.Struct, forbid_unknown_fields=True, frozen=True, omit_defaults=True):
    """A table that was read as of `block`, or whose revisions were read from `from_block` to `block`."""

    id: str
    block: Count
    from_block: Count | None = None

    def __str__(self) -> str:
        if self.from_block is None:
            return f"{self.id} as of block {self.block}"
        if self.from_block > self.block:
            return f"{self.id} in no block, because the range is empty"
        return f"{self.id} from block {self.from_block} to block {self.block}"


class _Tables(msgspec.Struct, forbid_unknown_fields=True):
    tables: tuple[TableRead, ...]


class _Head(msgspec.Struct):
    receipt: Literal[3]
    ledger: str
    proof: AnswerProof


class _Kind(msgspec.Struct):
    kind: str = ""


@dataclass(frozen=True, slots=True)
class CosignedAnswer:
    """A verified query result. `signers` names the replicas that signed; `replicas` counts all trusted ones.

    `tables` is None if the receipt does not record the tables that were read.
    """

    receipt: AnswerReceipt = field(repr=False)
    checkpoint: Checkpoint
    signers: tuple[str, ...]
    replicas: int
    tables: tuple[TableRead, ...] | None = None
    keys_replaced_at: str | None = None
    """When the keys that verified it were replaced, if they are former keys of the policy."""

    @property
    def caveat(self) -> str | None:
        """For a query of `changes()`, a warning that it covers only tables the asker may read, or None."""
        if not _CALLS_CHANGES.search(self.receipt.statement):
            return None
        if self.tables is None:
            return (
                "this receipt does not record which tables changes() read, so it proves no absence of changes"
            )
        if not self.tables:
            return "changes() read no table, so this receipt proves no absence of changes"
        return "changes() covers only documents in the listed tables, not other tables or acts such as DROP"


@dataclass(frozen=True, slots=True)
class OpenedAnswer:
    """A verified cosigned answer whose rows stay JSON text, to save memory.

    `text` has the rows, and `head` everything else.
    """

    head: CosignedAnswer
    text: AnswerText

    def whole(self) -> CosignedAnswer:
        """The answer with all its rows as objects."""
        receipt = self.head.receipt
        types = None if receipt.row_types is None else self.text.row_types()
        receipt = msgspec.structs.replace(receipt, rows=[*self.text.rows()], row_types=types)
        return replace(self.head, receipt=receipt)


def is_cosigned(text: bytes) -> bool:
    """Whether a receipt claims to be that of a cosigned answer."""
    try:
        return msgspec.json.decode(text, type=_Kind).kind == "cosigned"
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return False


def replica_policy(policy: TrustPolicy, origin: str) -> TrustPolicy:
    """Reduce a trust policy to the log's replicas. Raises Unsigned if no replica is required to sign."""
    replicas = policy.of_replicas(origin)
    if replicas.quorum == NO_QUORUM:
        raise Unsigned(
            "a cosigned answer needs a policy that demands signatures of replicas, because the log's key "
            "and witnesses do not count: write one with `stele policy make`"
        )
    return replicas


def verify_answer(text: bytes, trust: Trust) -> CosignedAnswer:
    """Verify the receipt of a cosigned answer offline. Raises VerificationError."""
    return open_answer(text, trust).whole()


def open_answer(text: bytes, trust: Trust) -> OpenedAnswer:
    """Verify the receipt of a cosigned answer, keeping its rows as text to save memory.

    Raises VerificationError.
    """
    parsed = AnswerText(text)
    members = parsed.members
    head = shape.convert(members, _Head, "receipt")
    claim = {name: value for name, value in members.items() if name not in (*RESULT, "proof")}
    digests = f"{sha256(canonicalize(claim)).hexdigest()}\n{parsed.result_digest()}\n"
    signed = f"stele.answer/v1\n{split_note(head.proof.checkpoint)[0]}{digests}"

    def signed_under(keys: TrustPolicy) -> tuple[Checkpoint, list[VerifierKey], TrustPolicy]:
        policy = keys.for_origin(head.ledger)
        replicas = replica_policy(policy, head.ledger)
        checkpoint = parse_checkpoint(head.proof.checkpoint, policy, head.ledger)
        signers = _signers(signed, _signature_lines(signed, head.proof.signatures), replicas)
        try:
            replicas.check_quorum(signers)
        except OtherKeys as error:
            raise OtherKeys("signatures of the answer", expected=error.expected, found=error.found) from None
        return checkpoint, signers, replicas

    times = [str(members.get("at")), str(members.get("sealed_at"))]
    found = with_former_keys(policy_of(trust), signed_under, lambda _: (head.proof.checkpoint, times))
    checkpoint, signers, replicas = found.result
    try:
        receipt = shape.convert(members, AnswerReceipt, "receipt")
    except UnknownForm as error:  # The replicas have signed it.
        raise NewerFormat(str(error)) from None
    if receipt.read_seq >= checkpoint.size:
        raise Mismatch("block of the answer", expected=f"< {checkpoint.size}", found=receipt.read_seq)
    if receipt.dialect == "postgres" and len(receipt.column_types or ()) != len(receipt.columns):
        raise Malformed("receipt: column_types must have one type for each column")
    names = {each.key.name for each in replicas.witnesses.values()}
    signed_by = tuple(sorted({key.name for key in signers}))
    tables = _tables(signed, _signature_lines(signed, head.proof.signatures), replicas)
    answer = CosignedAnswer(receipt, checkpoint, signed_by, len(names), tables, found.replaced_at)
    return OpenedAnswer(answer, parsed)


def _signature_lines(text: str, signatures: str) -> _Lines:
    whole, lines = split_note(f"{text}\n{signatures}")
    parsed = {(name, key_id): signature for name, key_id, signature in map(parse_signature_line, lines)}
    if whole != text or len(parsed) != len(lines):
        raise Malformed("the signatures of the answer have an empty line, or name a signer twice")
    return parsed


def _signers(text: str, lines: _Lines, replicas: TrustPolicy, prefix: str = "") -> list[VerifierKey]:
    """The replica keys that have signed `text`. Raises InvalidSignature for a bad signature.

    Each signature is looked up in `lines` under `prefix` plus the key's name.
    """
    signers: list[VerifierKey] = []
    for key in (each.key for each in replicas.witnesses.values()):
        if (signature := lines.get((prefix + key.name, key.key_id))) is not None:
            key.verify_message(text.encode(), signature)
            signers.append(key)
    return signers


def _tables(answer: str, lines: _Lines, replicas: TrustPolicy) -> tuple[TableRead, ...] | None:
    """The tables that the query read; None unless a quorum signed that list. Raises VerificationError."""
    lists = [start + rest for (name, start), rest in lines.items() if name == _TABLES]
    if not lists:
        return None
    if len(lists) > 1:
        raise Malformed("the signatures of the answer have two lists of tables")
    signed = f"{_TABLES}\n{sha256(answer.encode()).hexdigest()}\n{sha256(lists[0]).hexdigest()}\n"
    signers = _signers(signed, lines, replicas, f"{_TABLES}:")
    try:
        replicas.check_quorum(signers)
    except Unsigned:  # Replicas of 0.3.0 sign only the answer.
        return None
    shape.refuse_repeated_members(lists[0], "the list of tables")
    try:
        return msgspec.json.decode(lists[0], type=_Tables).tables
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise NewerFormat(f"the list of tables: {error}") from None
