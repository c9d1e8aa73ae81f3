"""Receipts: JSON files that prove a fact about a ledger under a trust policy.

A receipt can be verified years later, without any server. docs/reference/formats.md describes the format,
and numbers the checks.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import TYPE_CHECKING, Literal

import msgspec
from msgspec import UNSET, UnsetType

from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError, InvalidName
from stele.format.limits import HASH_SIZE_BYTES
from stele.format.names import check_document_key, check_table_name
from stele.verify import shape
from stele.verify.answer import is_cosigned
from stele.verify.approvals import RequiredSigners, signers_of_erasure
from stele.verify.checkpoint import Checkpoint, Trust, parse_checkpoint, policy_of
from stele.verify.document import found_in
from stele.verify.entry import Moment
from stele.verify.errors import Incomplete, Malformed, Mismatch, NewerFormat, UnknownForm, VerificationError
from stele.verify.former_keys import former_policies, with_former_keys
from stele.verify.limits import CHECKPOINTS_CACHED_MAX, RECEIPT_SIZE_BYTES_MAX
from stele.verify.merkle import leaf_hash, root_of, verify_consistency
from stele.verify.newer import OpaqueBlock, OpaqueProof, refuse_newer_block
from stele.verify.origin import Origin
from stele.verify.policy import TrustPolicy
from stele.verify.proof import ProofVerifier, Proven
from stele.verify.proof_shape import BlockProof, Seal, ShownBlock
from stele.verify.shape import Count
from stele.verify.statement_proof import ProvenRanges, verify_parts

if TYPE_CHECKING:
    from cryptography.x509 import Certificate

Kind = Literal["revision", "current", "absence", "as-of", "history", "block", "statement"]


class ReceiptTimestamp(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """A timestamp authority's answer for the checkpoint of `size` blocks with `root`.

    Format: RFC 3161. `path` is the consistency proof from the receipt's own checkpoint to that one. `token`
    covers `note`, that checkpoint with its signatures; without `note`, it covers only the checkpoint's text.
    """

    size: Count
    root: str
    path: list[str]
    token: bytes
    note: str | UnsetType = UNSET


class Claim(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    """What a receipt is about. `ledger` is the log's origin, "<cluster>/<ledger>".

    `kind` decides which fields are set. A document's receipt has `table` and `key`, and its data in `proof`.
    Kind "revision" adds `version`; "as-of" adds `as_of_seq` or `as_of` (a time as in headers).
    """

    receipt: Literal[1, 2]
    kind: Kind
    ledger: str
    ledger_id: str
    table: str | UnsetType = UNSET
    key: str | UnsetType = UNSET
    version: Count | UnsetType = UNSET
    as_of_seq: Count | UnsetType = UNSET
    as_of: str | UnsetType = UNSET


class Receipt(Claim, kw_only=True):
    """A claim and its proof.

    A block's receipt has `block`, as served. A query's receipt has the fields from `statement` to `erased`.
    """

    block: ShownBlock | UnsetType = UNSET
    statement: str | UnsetType = UNSET
    parameters: list[msgspec.Raw] | UnsetType = UNSET
    types: dict[str, object] | UnsetType = UNSET
    rows: list[msgspec.Raw] | UnsetType = UNSET
    erased: Count | UnsetType = UNSET
    proof: dict[str, object]
    timestamp: ReceiptTimestamp | UnsetType = UNSET


@dataclass(frozen=True, slots=True)
class ReceiptReport:
    """The result of verifying a receipt.

    A document's receipt sets `proven`, a block's receipt sets `block`, and a query's receipt sets `ranges`.

    `existed_at` is when a timestamp authority attested a checkpoint that includes the proved data; None
    without a timestamp or without trusted authorities. `signed_at` is the same time if the timestamp also
    covers signatures that meet the policy. After a theft of keys, rely only on `signed_at`: anybody can have
    a false checkpoint timestamped, and sign it later.

    `proved_until` is set if the receipt is as of a time after the checkpoint's last block: it is that block's
    time. Later blocks may have changed the document before the time claimed.

    `policy` is the policy that the checkpoint met. `keys_replaced_at` is set if that policy has former keys.
    """

    receipt: Receipt = field(repr=False)
    checkpoint: Checkpoint
    note: str = field(repr=False)
    proven: Proven | None
    block: ShownBlock | None
    existed_at: datetime | None = None
    proved_until: str | None = None
    signed_at: datetime | None = None
    ranges: tuple[ProvenRanges, ...] = ()
    policy: TrustPolicy | None = field(default=None, repr=False, compare=False)
    keys_replaced_at: str | None = None


_decoder = msgspec.json.Decoder(Receipt)


def verify_receipt(
    text: bytes,
    policy: Trust,
    authorities: Sequence[Certificate] = (),
    signers: Sequence[RequiredSigners] = (),
) -> ReceiptReport:
    """Verify a receipt offline. Its timestamp, if any, must cover it.

    The signature on the timestamp is verified only if there are trusted authorities. `signers`: signatures
    that the reader demands. Raises VerificationError, also for the receipt of a statement, which is for
    stele.client.verify_query_receipt.
    """
    return _verified(lambda keys: ReceiptVerifier(keys, signers).verify(text), policy, authorities)


def verify_proofs(
    text: bytes,
    policy: Trust,
    authorities: Sequence[Certificate] = (),
    signers: Sequence[RequiredSigners] = (),
) -> ReceiptReport:
    """Verify the proofs and the timestamp in a receipt of any kind, offline.

    Unlike `verify_receipt`, it accepts a query's receipt, but checks neither its statement nor its rows.
    """
    return _verified(lambda keys: ReceiptVerifier(keys, signers).verify_proofs(text), policy, authorities)


def _verified(
    check: Callable[[TrustPolicy], ReceiptReport], policy: Trust, authorities: Sequence[Certificate]
) -> ReceiptReport:
    found = with_former_keys(policy_of(policy), check, _dates)
    report = replace(found.result, policy=found.policy, keys_replaced_at=found.replaced_at)
    return _with_timestamp(report, policy, authorities)  # Check 8.


def _dates(report: ReceiptReport) -> tuple[str, list[str | None]]:
    """The signed checkpoint of a verified receipt, and the times of its blocks."""
    times: list[str | None] = [each.index.at for each in report.ranges]
    if report.block is not None:
        times.append(report.block.header.at)
    if report.proven is not None:
        times += [each.at for each in (report.proven.revision, *report.proven.older) if each is not None]
    if "seal" in report.receipt.proof:
        times.append(shape.convert(report.receipt.proof["seal"], Seal, "seal").header.at)
    return report.note, times


def _with_timestamp(
    report: ReceiptReport, policy: Trust, authorities: Sequence[Certificate]
) -> ReceiptReport:
    timestamp = report.receipt.timestamp
    if isinstance(timestamp, UnsetType):
        return report
    # Importing X.509 takes a tenth of the start of a command, and few receipts need it.
    from stele.verify.timestamp import check_stamped, stamped_data, verify_timestamp

    note = None if isinstance(timestamp.note, UnsetType) else timestamp.note
    stamped = stamped_data(_stamped_checkpoint(report.checkpoint, timestamp), note)
    if not authorities:
        check_stamped(timestamp.token, stamped)
        return report
    at = verify_timestamp(timestamp.token, stamped, authorities)
    policies = [policy_of(policy), *(each for _, each in former_policies(policy_of(policy)))]
    was_signed = note is not None and any(is_signed(note, each, report.receipt.ledger) for each in policies)
    return replace(report, existed_at=at, signed_at=at if was_signed else None)


def is_signed(note: str, policy: TrustPolicy, origin: str) -> bool:
    """Whether a note is a checkpoint of this log whose signatures meet the policy."""
    try:
        parse_checkpoint(note, policy.for_origin(origin), origin)
    except VerificationError:
        return False
    return True


def _stamped_checkpoint(checkpoint: Checkpoint, timestamp: ReceiptTimestamp) -> Checkpoint:
    """Return the checkpoint that `timestamp` covers, after verifying that it extends `checkpoint`."""
    root = shape.decode_hex(timestamp.root, HASH_SIZE_BYTES, "timestamp: root")
    path = [shape.decode_hex(each, HASH_SIZE_BYTES, "timestamp: path") for each in timestamp.path]
    verify_consistency(checkpoint.size, timestamp.size, path, checkpoint.root, root)
    return Checkpoint(checkpoint.origin, timestamp.size, root)


class _OpaqueReceipt(msgspec.Struct):
    ledger: str
    ledger_id: str
    proof: OpaqueProof
    block: OpaqueBlock | None = None


class _Read(msgspec.Struct):
    """The members by which the response to a read with a proof is recognized."""

    read_seq: msgspec.Raw | UnsetType = UNSET
    proof: msgspec.Raw | UnsetType = UNSET


_opaque_decoder = msgspec.json.Decoder(_OpaqueReceipt)
_read_decoder = msgspec.json.Decoder(_Read)


class ReceiptVerifier:
    """Verifies many receipts under one policy.

    Verifies the signatures of each checkpoint only once.
    """

    def __init__(self, policy: Trust, signers: Sequence[RequiredSigners] = ()) -> None:
        self._policy = policy_of(policy)
        self._signers = signers
        self._verifiers: dict[tuple[str, str], ProofVerifier] = {}

    def verify(self, text: bytes) -> ReceiptReport:
        """Verify a receipt. Raises VerificationError."""
        report = self.verify_proofs(text)
        if report.ranges:
            raise Malformed(
                "this is a statement receipt: check it with `stele verify` or "
                "stele.client.verify_query_receipt"
            )
        return report

    def verify_proofs(self, text: bytes) -> ReceiptReport:
        """Verify a receipt's proofs, but not its timestamp, or a query's statement and rows."""
        try:
            receipt = parse_receipt(text)
        except UnknownForm:
            opaque = shape.decode(_opaque_decoder, text, "receipt")
            if opaque.block is not None:
                checkpoint = self._verifier(opaque).checkpoint(opaque.proof.checkpoint)
                refuse_newer_block(opaque.block, opaque.proof.path, checkpoint)
            raise
        verifier = self._verifier(receipt)  # Check 1.
        _expect_members(receipt)
        if receipt.kind == "block":
            return _verify_block(receipt, verifier)
        if receipt.kind == "statement":
            return _verify_ranges(receipt, verifier)
        proven = _verify_claim(receipt, verifier)
        until = _proved_until(receipt)
        return ReceiptReport(receipt, proven.checkpoint, _note_of(receipt), proven, None, proved_until=until)

    def _verifier(self, receipt: Receipt | _OpaqueReceipt) -> ProofVerifier:
        journal = receipt.ledger, receipt.ledger_id
        known = self._verifiers.get(journal)
        if known is None:
            known = ProofVerifier(
                self._policy,
                receipt.ledger_id,
                origin=receipt.ledger,
                signers=[each for each in self._signers if each.ledger in (None, _ledger_of(receipt.ledger))],
            )
            if len(self._verifiers) >= CHECKPOINTS_CACHED_MAX:
                del self._verifiers[next(iter(self._verifiers))]
            self._verifiers[journal] = known
        return known


def _ledger_of(origin: str) -> str:
    return Origin.parse(origin).ledger


def parse_receipt(text: bytes) -> Receipt:
    """Parse a receipt without verifying it. Raises Malformed."""
    if len(text) > RECEIPT_SIZE_BYTES_MAX:
        raise Malformed("bytes of a receipt", expected=f"<= {RECEIPT_SIZE_BYTES_MAX}", found=len(text))
    try:
        receipt = shape.decode(_decoder, text, "receipt")
    except (NewerFormat, UnknownForm):
        if is_cosigned(text):
            raise Malformed(
                "this is a cosigned answer, which takes no timestamp: check it with `stele verify`, "
                "stele.verify.verify_answer or stele.client.verify_query_receipt"
            ) from None
        read = shape.decode(_read_decoder, text, "receipt")
        if UNSET not in (read.read_seq, read.proof):
            raise Malformed(
                "this is the response to a read with proof=true: request .../documents/KEY/receipt instead"
            ) from None
        raise
    shape.refuse_repeated_members(text, "receipt")
    if receipt.receipt > 1 and receipt.kind != "statement":
        raise NewerFormat(f"receipt of format {receipt.receipt}")
    return receipt


def _verify_claim(receipt: Receipt, verifier: ProofVerifier) -> Proven:
    """Verify a document's proof, and that it shows what the receipt's kind claims.

    These are checks 2 to 7 of docs/reference/formats.md.
    """
    table, key = _names(receipt)
    version = None if isinstance(receipt.version, UnsetType) else receipt.version
    moment = _moment(receipt)
    match receipt.kind, version, moment:
        case "revision", int(), None:
            proven = verifier.revision(receipt.proof, table, key, version)
            if proven.revision is None:
                raise Mismatch("the receipt shows no revision", expected=f"version {version}")
        case "current", None, None:
            proven = verifier.current(receipt.proof, table, key)
            if proven.revision is None or proven.revision.op == "delete":
                raise Mismatch("the receipt shows no current revision", expected=repr(key))
        case "absence", None, None:
            proven = verifier.current(receipt.proof, table, key)
            if found_in(proven) in ("document", "erased"):
                raise Mismatch("the receipt of an absence shows a document", found=repr(key))
        case "as-of", None, Moment():
            proven = verifier.as_of(receipt.proof, table, key, moment)
        case "history", None, None:
            proven = verifier.history(receipt.proof, table, key)
            _check_complete(proven)
        case _:
            raise Malformed(f"a receipt of kind {receipt.kind} with members of another kind")
    return proven


def _moment(receipt: Receipt) -> Moment | None:
    seq = None if isinstance(receipt.as_of_seq, UnsetType) else receipt.as_of_seq
    at = None if isinstance(receipt.as_of, UnsetType) else receipt.as_of
    return None if seq is None and at is None else Moment(seq, at)


def _proved_until(receipt: Receipt) -> str | None:
    """The time of the last block that a verified receipt covers, if `as_of` is later; otherwise None."""
    if isinstance(receipt.as_of, UnsetType):
        return None
    last = shape.convert(receipt.proof.get("seal"), Seal, "seal").header.at
    return last if last < receipt.as_of else None


def _check_complete(proven: Proven) -> None:
    facts = [proven.revision, *proven.older]
    last = facts[-1]
    if last is not None and last.version != 0:
        raise Incomplete("the history ends at version", expected=0, found=last.version)


def _verify_ranges(receipt: Receipt, verifier: ProofVerifier) -> ReceiptReport:
    if UNSET in (receipt.statement, receipt.parameters, receipt.rows, receipt.erased):
        raise Malformed("a receipt of a statement has the members statement, parameters, rows and erased")
    ranges = verify_parts(receipt.proof, verifier)
    _expect("erased", sum({each.index.table: each.index.erased for each in ranges}.values()), receipt.erased)
    return ReceiptReport(receipt, ranges[0].index.checkpoint, ranges[0].note, None, None, ranges=ranges)


def _verify_block(receipt: Receipt, verifier: ProofVerifier) -> ReceiptReport:
    if isinstance(receipt.block, UnsetType):
        raise Malformed("a receipt of a block shows the block")
    block = receipt.block
    proof = shape.convert(receipt.proof, BlockProof, "proof")
    checkpoint = verifier.block(block.header, proof)
    _check_content(block)
    signers_of_erasure(verifier.ledger_id, block.info, block.header.at)
    for revision in block.revisions:
        verifier.check_signatures(block.header, revision.leaf)
    return ReceiptReport(receipt, checkpoint, proof.checkpoint, None, block)


def _check_content(block: ShownBlock) -> None:
    """Check that the header commits to the block's information and revisions."""
    header = block.header
    _expect("info", header.info, hashlib.sha256(shape.canonical(block.info)).hexdigest())
    _expect("revision_count", header.revision_count, len(block.revisions))
    hashes = [leaf_hash(shape.canonical(revision.leaf)) for revision in block.revisions]
    _expect("revision_root", header.revision_root, root_of(hashes).hex())
    for index, revision in enumerate(block.revisions):
        where = f"revision {index}"
        if isinstance(revision.salt, UnsetType):
            if not isinstance(revision.data, UnsetType):
                raise Malformed(f"{where}: data without the salt of its commitment")
            continue
        if (revision.leaf.op == "put") != isinstance(revision.data, dict):
            raise Malformed(f"{where}: data belongs to a put, and to nothing else")
        salt = shape.decode_hex(revision.salt, 32, f"{where}: salt")
        try:
            payload = canonicalize(revision.data) if isinstance(revision.data, dict) else b""
        except CanonicalError as error:
            raise Malformed(f"{where}: data: {error}") from None
        found = hashlib.sha256(salt + payload).hexdigest()
        _expect(f"{where}: commitment", revision.leaf.commitment, found)


def _names(receipt: Receipt) -> tuple[str, str]:
    if isinstance(receipt.table, UnsetType) or isinstance(receipt.key, UnsetType):
        raise Malformed(f"a receipt of kind {receipt.kind} names a table and a key")
    try:
        return check_table_name(receipt.table), check_document_key(receipt.key)
    except InvalidName as error:
        raise Malformed(f"receipt: {error}") from None


def _expect_members(receipt: Receipt) -> None:
    others: dict[str, tuple[object, ...]] = {
        "document": (receipt.table, receipt.key, receipt.version, receipt.as_of_seq, receipt.as_of),
        "block": (receipt.block,),
        "statement": (receipt.statement, receipt.parameters, receipt.types, receipt.rows, receipt.erased),
    }
    del others[receipt.kind if receipt.kind in others else "document"]
    if any(member is not UNSET for members in others.values() for member in members):
        raise Malformed(f"a receipt of kind {receipt.kind} with members of another kind")


def _note_of(receipt: Receipt) -> str:
    note = receipt.proof.get("checkpoint")
    return note if isinstance(note, str) else ""


def _expect(what: str, expected: object, found: object) -> None:
    if expected != found:
        raise Mismatch(what, expected=expected, found=found)
