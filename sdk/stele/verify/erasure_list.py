"""Erasure lists: JSON files that prove which contents were erased, and which rules kept others.

A list has keys, versions and reasons, but no contents. It cannot prove that it is complete.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import Final, Literal

import msgspec
from msgspec import UnsetType

from stele.format.hold import Hold
from stele.format.limits import HASH_SIZE_BYTES
from stele.format.names import table_name
from stele.rules.holds import open_hold
from stele.verify import shape
from stele.verify.approvals import signers_of_erasure
from stele.verify.catalogue import CATALOGUE, parse_table, rules_checked
from stele.verify.checkpoint import Checkpoint, Trust, policy_of
from stele.verify.errors import Incomplete, Malformed, Mismatch
from stele.verify.merkle import leaf_hash, verify_inclusion
from stele.verify.proof import ProofVerifier
from stele.verify.proof_shape import BlockProof, ShownErasure
from stele.verify.receipt import ReceiptReport, ReceiptVerifier
from stele.verify.shape import Count

LIST_SIZE_BYTES_MAX: Final = 1 << 30

Ranges = tuple[tuple[Count, Count], ...]
"""Inclusive ranges of versions."""

KeptBy = Literal["hold", "retention", "approval", "shared", "later", "request"]
"""Why selected contents were not erased.

"shared": metadata of a transaction whose other contents stay. "later": not in the erasure's preview.
"request": the contents are in an uncommitted write that waits for approvals.
"""

PROVED_RULES: Final = frozenset(("hold", "retention", "approval"))


class RuleUnproved(Incomplete):
    """An erasure list claims that a rule, such as a hold, prevented an erasure, but does not prove it."""


class Kept(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Versions that an erasure left in place. `table` is a table id; block `hold` placed the legal hold."""

    table: str
    key: str
    versions: Ranges
    by: KeptBy
    hold: Count | None = None


class WritingBlock(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The leaf hash and inclusion path of a block whose contents were later erased.

    A restored journal that contains this block matches the original up to the block, but may differ later.
    """

    seq: Count
    hash: str
    path: shape.Path


class HoldTerms(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The details of a legal hold that the catalogue stores only as a hash, from the block that placed it.

    The field `receipt` is a format version. Its value 2 makes release 0.2.0 ask for an upgrade.
    """

    receipt: Literal[2]
    hold: Count
    info: shape.Information


class _AnyRule(msgspec.Struct):
    hold: Count | None = None


class ErasureList(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A file that proves erasures against `checkpoint`. `rules` proves why the `kept` contents stay."""

    erasure_list: Literal[1]
    ledger: str
    ledger_id: str
    checkpoint: str
    erasures: list[ShownErasure]
    written: list[WritingBlock]
    kept: list[Kept]
    rules: list[msgspec.Raw]


class Erased(msgspec.Struct, frozen=True):
    """A proved erasure, in block `seq`. `table` is an id."""

    table: str
    key: str
    versions: Ranges
    reason: str
    seq: int
    at: str
    by: str


@dataclass(frozen=True, slots=True)
class ListReport:
    """The result of verifying an erasure list.

    `rules[i]` describes the proved rule that prevented the erasure of `kept[i]`, or is None where no rule
    applies. `hashes` are the leaf hashes of all proved blocks. `holds` has the (table id, hold id) of each
    legal hold that the list's receipts show.
    """

    ledger: str
    ledger_id: str
    checkpoint: Checkpoint
    erased: list[Erased]
    kept: list[Kept]
    rules: list[str | None]
    hashes: dict[int, bytes]
    holds: tuple[tuple[str, int], ...] = ()


_decoder = msgspec.json.Decoder(ErasureList)
_rule_decoder = msgspec.json.Decoder(_AnyRule)
_terms_decoder = msgspec.json.Decoder(HoldTerms)


def parse_erasure_list(text: bytes) -> ErasureList:
    """Parse a list without verifying it. Raises Malformed."""
    if len(text) > LIST_SIZE_BYTES_MAX:
        raise Malformed("bytes of an erasure list", expected=f"<= {LIST_SIZE_BYTES_MAX}", found=len(text))
    found = shape.decode(_decoder, text, "erasure list")
    shape.refuse_repeated_members(text, "erasure list")
    return found


def verify_erasure_list(text: bytes, policy: Trust) -> ListReport:
    """Verify a list offline. Raises VerificationError."""
    listed = parse_erasure_list(text)
    verifier = ProofVerifier(policy_of(policy), listed.ledger_id, origin=listed.ledger)
    checkpoint = verifier.checkpoint(listed.checkpoint)
    erased = [_erased(each, verifier, listed.checkpoint) for each in listed.erasures]
    hashes = {each.header.seq: leaf_hash(shape.canonical(each.header)) for each in listed.erasures}
    if len(hashes) < len(erased):
        raise Malformed("the list has an erasure twice")
    for block in listed.written:
        hashes[block.seq] = shape.decode_hex(block.hash, HASH_SIZE_BYTES, f"hash of block {block.seq}")
        path = shape.decode_hashes(block.path, f"path of block {block.seq}")
        verify_inclusion(hashes[block.seq], block.seq, checkpoint.size, path, checkpoint.root)
    if erased and not listed.written:
        raise Incomplete("the list lacks the blocks that wrote the erased contents")
    receipts = ReceiptVerifier(policy)
    reports, terms = [], []
    for rule in map(bytes, listed.rules):
        if shape.decode(_rule_decoder, rule, "rule").hold is None:
            reports.append(receipts.verify(rule))
        else:
            terms.append(shape.decode(_terms_decoder, rule, "terms of a hold"))
    rules = _Rules(listed, checkpoint, reports, terms)
    described = [rules.describe(each) for each in listed.kept]
    return ListReport(
        listed.ledger, listed.ledger_id, checkpoint, erased, listed.kept, described, hashes, rules.holds
    )


def _erased(shown: ShownErasure, verifier: ProofVerifier, note: str) -> Erased:
    header, erasure = shown.header, shown.info.erasure
    verifier.block(header, BlockProof(note, shown.path))
    if header.kind != "erasure" or isinstance(erasure, UnsetType):
        raise Mismatch(f"kind of block {header.seq}", expected="erasure", found=header.kind)
    digest = hashlib.sha256(shape.canonical(shown.info)).hexdigest()
    if digest != header.info:
        raise Mismatch(f"block {header.seq}: info", expected=header.info, found=digest)
    signers_of_erasure(verifier.ledger_id, shown.info, header.at)
    versions = tuple(erasure.versions)
    return Erased(erasure.table, erasure.key, versions, erasure.reason, header.seq, header.at, shown.info.by)


class _Rules:
    """The rules that protect tables from erasure, read from verified receipts.

    The current rules of a dropped table cannot be proved once its name is reused. Its retention, which never
    decreases, is read from an earlier block of the catalogue instead.
    """

    def __init__(
        self,
        listed: ErasureList,
        checkpoint: Checkpoint,
        reports: list[ReceiptReport],
        terms: list[HoldTerms],
    ) -> None:
        self._terms = {each.hold: each.info for each in terms}
        self._present = {}
        self._keep_days: dict[str, int] = {}
        for report in reports:
            receipt, proven = report.receipt, report.proven
            if (receipt.ledger, receipt.ledger_id) != (listed.ledger, listed.ledger_id):
                raise Mismatch("ledger of a rule", expected=listed.ledger_id, found=receipt.ledger_id)
            if report.checkpoint.size < checkpoint.size:
                raise Mismatch("a rule is older than the list", found=report.checkpoint.size)
            if proven is not None and proven.table is not None:
                self._present[table_name(proven.table)] = proven
                self._keep_days[proven.table] = 0 if proven.retention is None else proven.retention.keep_days
            block = report.block
            for each in () if block is None else block.revisions:
                if block is not None and each.leaf.table == CATALOGUE and isinstance(each.data, dict):
                    payload = msgspec.json.encode(each.data)
                    table = parse_table(each.leaf.key, payload, block.header.seq, each.leaf.prev_seq)
                    self._keep_days[table.id] = table.entry.keep_days

    @property
    def holds(self) -> tuple[tuple[str, int], ...]:
        tables = self._present.values()
        return tuple((hold.table_id or each.table or "", hold.id) for each in tables for hold in each.holds)

    def _opened(self, hold: Hold) -> Hold:
        if hold.id not in self._terms:
            return hold
        with rules_checked("rules"):
            return open_hold(hold, shape.canonical(self._terms[hold.id]))[0]

    def describe(self, kept: Kept) -> str | None:
        """Name the rule that blocked an erasure; None if its kind has no proof. Raises RuleUnproved."""
        if (kept.hold is not None) != (kept.by == "hold"):
            raise Malformed(f"kept document {kept.key!r}: `hold` belongs to a hold, and to nothing else")
        if kept.by not in PROVED_RULES:
            return None
        if kept.by == "retention" and (days := self._keep_days.get(kept.table)):
            return f"retention of {days} days"
        proven = self._present.get(table_name(kept.table))
        if proven is not None:
            for hold in (self._opened(each) for each in proven.holds if each.id == kept.hold):
                if (hold.table_id or proven.table) == kept.table and hold.covers(kept.key):
                    return f"hold {hold.id} ({hold.reason})"
            rule = None if proven.approvals is None else proven.approvals.rule("erase")
            if kept.by == "approval" and rule is not None and proven.table == kept.table:
                return f"{rule.required} of {len(rule.approvers)} approvals"
        raise RuleUnproved(f"the {kept.by} that keeps {kept.key!r} in {kept.table} is not proved")
