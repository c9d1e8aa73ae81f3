"""Verify a server's statements about a document, under a trust policy.

`ProofVerifier` has a method for each kind of statement: the current revision or its absence, one version, the
revision as of a block, the complete history, a block, the root of a provable index. docs/concepts/proofs.md
says what proofs show, and what remains unproved. docs/reference/formats.md numbers the checks.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from msgspec import UNSET, UnsetType

from stele.format.hold import Hold
from stele.format.names import table_name
from stele.format.signed_write import Approvals
from stele.rules.declaration import Declaration
from stele.rules.provable import RootDocument, provable_of, root_key
from stele.rules.table import Retention, TableEntry
from stele.verify import shape
from stele.verify.approvals import RequiredSigners, check_approved, signers_of_leaf
from stele.verify.catalogue import CATALOGUE, rules_checked, table_of
from stele.verify.checkpoint import Checkpoint, parse_checkpoint, policy_of
from stele.verify.entry import (
    Fact,
    Moment,
    Subject,
    current_fact,
    fact_as_of,
    history_facts,
    older_facts,
    revision_fact,
)
from stele.verify.errors import Incomplete, Malformed, Mismatch, NewerFormat, UnknownForm
from stele.verify.evidence import Evidence
from stele.verify.index_range import ProvenIndex
from stele.verify.limits import CHECKPOINTS_CACHED_MAX, TABLES_CACHED_MAX
from stele.verify.merkle import leaf_hash, verify_inclusion
from stele.verify.newer import OpaqueProof, refuse_newer_proof
from stele.verify.note import VerifierKey
from stele.verify.policy import TrustPolicy
from stele.verify.proof_shape import BlockProof, DocumentProof, Entry, Seal
from stele.verify.range_shape import Head

TableState = Literal["active", "dropped", "absent"]


@dataclass(frozen=True, slots=True)
class Proven:
    """The verified facts about a document and its table, as of `checkpoint`.

    `table` is the table's id; None if no table had the name. `revision` is the requested revision, possibly a
    delete; None if there was none, or if a dropped table hides it. For a history, `older` has the revisions
    before `revision`, down to version 0.

    `entry` (written by block `entry_seq`), `declaration` and `write_once_seq` define the table at the
    requested time. `approvals`, `holds` and `retention` are set only if the current revision was requested.
    """

    checkpoint: Checkpoint
    table: str | None
    table_state: TableState
    revision: Fact | None
    older: tuple[Fact, ...] = ()
    approvals: Approvals | None = None
    holds: tuple[Hold, ...] = ()
    retention: Retention | None = None
    declaration: Declaration | None = None
    write_once_seq: int | None = None
    entry: TableEntry | None = field(default=None, repr=False, compare=False)
    entry_seq: int = field(default=0, repr=False, compare=False)


class _Table(NamedTuple):
    """The id and state of a table, with its rules."""

    id: str | None
    state: TableState
    approvals: Approvals | None = None
    holds: tuple[Hold, ...] = ()
    retention: Retention | None = None
    declaration: Declaration | None = None
    write_once_seq: int | None = None
    entry: TableEntry | None = None
    entry_seq: int = 0

    def proven(
        self,
        checkpoint: Checkpoint,
        revision: Fact | None = None,
        older: tuple[Fact, ...] = (),
        *,
        is_now: bool = False,
    ) -> Proven:
        rules = (self.approvals, self.holds, self.retention) if is_now else (None, (), None)
        defined = self.declaration, self.write_once_seq, self.entry
        return Proven(checkpoint, self.id, self.state, revision, older, *rules, *defined, self.entry_seq)


class _Known:
    """Cache for one checkpoint: its seal, and verified entries of tables.

    Consecutive proofs usually share them.
    """

    __slots__ = ("checkpoint", "evidence", "seal", "tables")

    def __init__(self, checkpoint: Checkpoint) -> None:
        self.checkpoint = checkpoint
        self.seal: Seal | UnsetType = UNSET
        self.evidence: Evidence | None = None
        self.tables: dict[str, tuple[Entry, _Table]] = {}


class ProofVerifier:
    """Verifies proofs about one ledger.

    `trust` is the ledger's log key or a policy; `ledger_id` 32 hex digits; `origin` the log's identity
    "<cluster>/<ledger>", by default the name of the policy's only log. The results for the last few
    checkpoints, above all their signatures, are cached.

    Revisions without the signatures that their table's rules or the reader (`signers`) demand are refused.
    """

    def __init__(
        self,
        trust: VerifierKey | TrustPolicy,
        ledger_id: str,
        *,
        origin: str | None = None,
        signers: Sequence[RequiredSigners] = (),
    ) -> None:
        """Create a verifier for one ledger. Raises Unsigned if `trust` has no key for the log `origin`."""
        policy = policy_of(trust)
        self.policy = policy if origin is None else policy.for_origin(origin)
        shape.decode_hex(ledger_id, 16, "ledger id")
        self.ledger_id = ledger_id
        self._signers = tuple(signers)
        self._known: dict[str, _Known] = {}

    def checkpoint(self, note: str) -> Checkpoint:
        """Verify a signed note under the policy; return its checkpoint.

        Raises VerificationError.
        """
        return self._under(note).checkpoint

    def _under(self, note: str) -> _Known:
        known = self._known.get(note)
        if known is None:
            known = _Known(parse_checkpoint(note, self.policy))
            if len(self._known) >= CHECKPOINTS_CACHED_MAX:
                del self._known[next(iter(self._known))]
            self._known[note] = known
        return known

    def current(self, proof: object, table: str, key: str) -> Proven:
        """The document as of the proof's checkpoint: a revision, a delete, or nothing."""
        evidence, parsed = self._open(proof)
        found_table = self._table(evidence, parsed, table, None)
        table_id, state, *_ = found_table
        if table_id is None or state == "dropped":
            _expect_nothing(parsed.document, f"table {table!r} is {state}")
            return found_table.proven(evidence.checkpoint, is_now=True)
        found = current_fact(evidence, parsed.document, Subject(table_id, key))
        self._check_signers(found_table, key, found)
        return found_table.proven(evidence.checkpoint, found, is_now=True)

    def revision(
        self, proof: object, table: str, key: str, version: int, moment: Moment | None = None
    ) -> Proven:
        """Verify a proof of a document's revision `version`, or a proof that it does not exist yet.

        Works for dropped tables too. With a `moment`, the table is the one with this name then, and later
        revisions do not count.
        """
        evidence, parsed = self._open(proof)
        found_table = self._table(evidence, parsed, table, moment)
        table_id = found_table.id
        if table_id is None:
            _expect_nothing(parsed.document, f"there is no table {table!r}")
            return found_table.proven(evidence.checkpoint)
        subject = Subject(table_id, key)
        found = revision_fact(evidence, parsed.document, subject, version, moment)
        self._check_signers(found_table, key, found)
        return found_table.proven(evidence.checkpoint, found)

    def as_of(self, proof: object, table: str, key: str, moment: Moment) -> Proven:
        """The document at a moment: a revision, a delete, or nothing."""
        evidence, parsed = self._open(proof)
        found_table = self._table(evidence, parsed, table, moment)
        table_id, state, *_ = found_table
        if table_id is None or state == "dropped":
            _expect_nothing(parsed.document, f"table {table!r} is {state} as of {moment}")
            return found_table.proven(evidence.checkpoint)
        found = fact_as_of(evidence, parsed.document, Subject(table_id, key), moment)
        self._check_signers(found_table, key, found)
        return found_table.proven(evidence.checkpoint, found)

    def history(self, proof: object, table: str, key: str) -> Proven:
        """Verify a proof of a document's newest revision and of consecutive earlier revisions.

        The history is complete if the oldest revision returned is version 0.
        """
        evidence, parsed = self._open(proof)
        found_table = self._table(evidence, parsed, table, None)
        table_id = found_table.id
        if table_id is None:
            _expect_nothing(parsed.document, f"there is no table {table!r}")
            return found_table.proven(evidence.checkpoint)
        newest, older = history_facts(evidence, parsed.document, Subject(table_id, key))
        self._check_signers(found_table, key, newest, *older)
        return found_table.proven(evidence.checkpoint, newest, older)

    def older(
        self, proof: object, table_id: str, key: str, after: Fact
    ) -> tuple[Checkpoint, tuple[Fact, ...]]:
        """Verify the next page of a history: the revisions just older than the verified revision `after`."""
        evidence, parsed = self._open(proof)
        facts = older_facts(evidence, parsed.document, Subject(table_id, key), after)
        found_table = self._table(evidence, parsed, table_name(table_id), None)
        if found_table.id != table_id:
            found_table = _Table(table_id, "dropped")  # A dropped table has no rules.
        self._check_signers(found_table, key, *facts)
        return evidence.checkpoint, facts

    def table(self, proof: object, name: str) -> Proven:
        """Verify the definition of table `name` as of the proof's checkpoint. Covers no documents."""
        evidence, parsed = self._open(proof)
        found_table = self._table(evidence, parsed, name, None)
        _expect_nothing(parsed.document, f"the proof is of table {name!r} alone")
        return found_table.proven(evidence.checkpoint)

    def index(self, head: object, table: str, index_name: str) -> ProvenIndex:
        """The definition and root of a provable index as of the checkpoint, for a `RangeVerifier`."""
        shown = shape.convert(head, Head, "head of a range proof")
        evidence, of_root = self._open(shown.root)
        _, of_table = self._open({**shown.root, "document": {}, "table": shown.table})
        found = self._table(evidence, of_table, table, None)
        if found.id is None or found.entry is None or found.state != "active" or of_root.seal is UNSET:
            raise Mismatch(f"table {table!r}", expected="active", found=found.state)
        index = next((each for each in found.entry.indexes if each.name == index_name), None)
        if index is None or index.roots is None or not 0 < index.created_seq < evidence.checkpoint.size:
            raise Mismatch(f"table {table!r} has no provable index {index_name!r}")
        with rules_checked(f"index {index_name!r}"):
            provable = provable_of(index, found.declaration)
        root = self._root(evidence, of_root, Subject(index.roots, root_key(index)))
        at, hashed, signers = of_root.seal.header.at, bytes.fromhex(root.root), self.signers_of(table)
        return ProvenIndex(evidence, at, found.id, found.entry, provable, hashed, root.erased, signers)

    def _root(self, evidence: Evidence, proof: DocumentProof, subject: Subject) -> RootDocument:
        roots = self._table(evidence, proof, table_name(subject.table_id), None)
        # Replicas compute the documents of a system table. In any other, a writer could state a root.
        if (
            roots.id != subject.table_id
            or roots.state != "active"
            or not (roots.entry and roots.entry.system)
        ):
            raise Mismatch(f"the root of the index is in {subject.table_id}, which is not a system table")
        found = current_fact(evidence, proof.document, subject)
        if found is None or found.data is None:
            raise Incomplete("the index has no root as of the checkpoint, or it is withheld")
        try:
            return shape.convert(found.data, RootDocument, "root of the index")
        except UnknownForm as error:  # The document is proved, so it is no forgery.
            raise NewerFormat(error.what) from None

    def signers_of(self, table: str) -> tuple[RequiredSigners, ...]:
        """The signatures that the reader demands on a table's revisions."""
        return tuple([each for each in self._signers if each.table.lower() == table.lower()])

    def block(self, header: shape.Header, proof: BlockProof) -> Checkpoint:
        """Check that a block with this header is in the journal."""
        checkpoint = self.checkpoint(proof.checkpoint)
        if header.ledger != self.ledger_id:
            raise Mismatch("ledger id", expected=self.ledger_id, found=header.ledger)
        path = shape.decode_hashes(proof.path, "path")
        leaf = leaf_hash(shape.canonical(header))
        verify_inclusion(leaf, header.seq, checkpoint.size, path, checkpoint.root)
        return checkpoint

    def check_signatures(self, header: shape.Header, leaf: shape.Leaf) -> None:
        """Verify the signatures of a revision, and those the reader demands.

        `header` is that of its block. Raises InvalidSignature and Unapproved.
        """
        signers = signers_of_leaf(self.ledger_id, leaf, header.at)
        for wanted in self._signers:
            wanted.check(table_name(leaf.table), leaf.key, leaf.version, header.seq, signers)

    def _open(self, proof: object) -> tuple[Evidence, DocumentProof]:
        try:
            parsed = shape.convert(proof, DocumentProof, "proof")
        except UnknownForm:
            opaque = shape.convert(proof, OpaqueProof, "proof")
            refuse_newer_proof(opaque, self.checkpoint(opaque.checkpoint), self.ledger_id)
            raise
        known = self._under(parsed.checkpoint)  # Check 2.
        if known.evidence is None or known.seal != parsed.seal:
            known.evidence = Evidence(known.checkpoint, self.ledger_id, parsed.seal)  # Check 3.
            known.seal = parsed.seal
            # The cached tables depend on this seal. A proof without one must not use those of another.
            known.tables = {}
        return known.evidence, parsed

    def _table(self, evidence: Evidence, proof: DocumentProof, name: str, moment: Moment | None) -> _Table:
        """Verify which table has the name now, or had it at `moment`.

        This is check 4 of docs/reference/formats.md.
        """
        if moment is not None:
            return self._checked_table(evidence, proof.table, name, moment)
        tables = self._under(proof.checkpoint).tables
        known = tables.get(name)
        if known is None or known[0] != proof.table:
            known = proof.table, self._checked_table(evidence, proof.table, name, None)
            if len(tables) >= TABLES_CACHED_MAX:
                tables.clear()
            tables[name] = known
        return known[1]

    def _checked_table(self, evidence: Evidence, entry: Entry, name: str, moment: Moment | None) -> _Table:
        """Verify the definition of table `name`, now or as of `moment`, without using the cache.

        Each table is a document of the catalogue, keyed by name. A proof has only one definition, so only a
        replay of the journal shows whether the change from the previous definition was allowed.
        """
        subject = Subject(CATALOGUE, name)
        if moment is None:
            found = current_fact(evidence, entry, subject)
        else:
            found = fact_as_of(evidence, entry, subject, moment)
        if found is None:
            return _Table(None, "absent")
        data = found.data
        if found.op != "put" or data is None or data.get("name") != name:
            raise Malformed(f"entry of table {name!r} in the catalogue", found=data)
        try:
            shown = shape.convert(data, TableEntry, f"entry of table {name!r} in the catalogue")
        except UnknownForm as error:  # The entry is proved, so it is no forgery.
            raise NewerFormat(error.what) from None
        table = table_of(name, shown, found.seq, found.prev_seq)
        # Signatures of rules cover the block of the previous rules, so they cannot be checked here.
        rules = None if shown.approvals is None else Approvals(shown.approvals.since, shown.approvals.rules)
        return _Table(
            table.id,
            shown.state,
            rules,
            shown.holds,
            shown.retention,
            shown.declaration,
            shown.write_once_seq,
            shown,
            found.seq,
        )

    def _check_signers(self, table: _Table, key: str, *facts: Fact | None) -> None:
        """Check the signatures on revisions. Raises Unapproved."""
        if table.id is None:
            return
        name = table_name(table.id)
        for fact in facts:
            if fact is not None:
                place = name, key, fact.version
                check_approved(table.approvals, place, fact.op, fact.seq, fact.signers)
                for wanted in self._signers:
                    wanted.check(*place, fact.seq, fact.signers)


def _expect_nothing(entry: Entry, why: str) -> None:
    if entry != Entry():
        raise Malformed(f"{why}, so there is nothing to show of the document")
