"""Check the signatures on revisions, for approval rules and for the reader."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from msgspec import UnsetType

from stele.format.errors import InvalidName, InvalidSignedWrite
from stele.format.hold import check_recorded
from stele.format.names import check_ledger_name, check_table_name
from stele.format.signed_write import (
    ApprovalRule,
    Approvals,
    Signed,
    SignerKey,
    disagreeing,
    erasure_statement,
    lacking,
    signers_of,
    write_statement,
)
from stele.format.times import format_time, parse_time
from stele.verify import shape
from stele.verify.catalogue import Table, check_change, parse_table
from stele.verify.corrections import EndedRetentions
from stele.verify.errors import BrokenChain, Incomplete, InvalidSignature, Malformed, Unapproved
from stele.verify.history import CATALOGUE

_DAY_US = 86_400 * 1_000_000


@dataclass(frozen=True, slots=True)
class RequiredSigners:
    """Signatures that a reader demands on a table's revisions.

    Each needs `required` of `keys` (verifier keys). They are demanded regardless of the table's rules.
    `ledger` None: in all ledgers. Revisions of blocks before `since_seq` need no signature. The case of
    `table` is ignored, as in queries: a table `Orders` could otherwise stand in for `orders`.
    """

    table: str
    keys: tuple[str, ...]
    required: int = 1
    ledger: str | None = None
    since_seq: int = 0
    _rule: ApprovalRule = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        """Raises InvalidSignature for a malformed name or key, or an impossible `required`."""
        object.__setattr__(self, "_rule", ApprovalRule("put", self.required, tuple(self.keys)))
        try:
            # Another text, such as a table's id, would match nothing, and so demand nothing.
            check_table_name(self.table)
            if self.ledger is not None:
                check_ledger_name(self.ledger)
            found = {SignerKey.parse(key).identity for key in self.keys}
        except (InvalidName, InvalidSignedWrite) as error:
            raise InvalidSignature(str(error)) from None
        if not 0 < self.required <= len(found):
            raise InvalidSignature("signatures required", expected=f"1 to {len(found)}", found=self.required)

    def check(self, table: str, key: str, version: int, seq: int, signers: Iterable[str]) -> None:
        """Check one revision. Raises Unapproved."""
        if table.lower() == self.table.lower() and seq >= self.since_seq:
            _check(self._rule, f"version {version} of {key!r} in {table!r}", signers)


def signers_of_leaf(ledger: str, leaf: shape.Leaf, at: str | None) -> tuple[str, ...]:
    """The verifier keys that have signed a revision.

    `at` is its block's time, if known. Raises InvalidSignature when a signature is not of this revision, or
    had expired.
    """
    signed = leaf.signed
    if isinstance(signed, UnsetType):
        return ()
    statement = write_statement(
        ledger,
        leaf.table,
        leaf.key,
        leaf.version,
        leaf.op,
        leaf.commitment,
        signed.expires,
        signed.nonce,
    )
    return _signers(statement, signed, at, f"version {leaf.version} of {leaf.key!r} in {leaf.table}")


def signers_of_erasure(ledger: str, info: shape.Information, at: str) -> tuple[str, ...]:
    """As `signers_of_leaf`, for the information of an erasure."""
    signed, erasure = info.signed, info.erasure
    if isinstance(signed, UnsetType):
        return ()
    if isinstance(erasure, UnsetType):
        raise Malformed("signatures belong to the information of an erasure alone")
    statement = erasure_statement(
        ledger, erasure.table, erasure.key, erasure.versions, erasure.reason, signed.expires, signed.nonce
    )
    return _signers(statement, signed, at, f"the erasure of {erasure.key!r} in {erasure.table}")


def _signers(statement: bytes, signed: Signed, at: str | None, what: str) -> tuple[str, ...]:
    try:
        found = signers_of(statement, signed, None if at is None else parse_time(at))
    except InvalidSignedWrite as error:
        raise InvalidSignature(f"{what}: {error}") from None
    return tuple(map(str, found))


def check_approved(
    approvals: Approvals | None, leaf: tuple[str, str, int], op: str, seq: int, signers: Iterable[str]
) -> None:
    """Check a revision of block `seq`.

    `leaf` is its table, key and version. Raises Unapproved if it lacks approvals that the rules demand.
    """
    rule = None if approvals is None or seq < approvals.since else approvals.rule(op)
    if rule is not None:
        table, key, version = leaf
        _check(rule, f"version {version} of {key!r} in {table!r}", signers)


def _check(rule: ApprovalRule, what: str, signers: Iterable[str]) -> None:
    if lacking(rule, map(SignerKey.parse, signers)):
        names = ", ".join(each.partition("+")[0] for each in rule.approvers)
        signed = ", ".join(each.partition("+")[0] for each in signers)
        raise Unapproved(
            f"signatures of {what}", expected=f"{rule.required} of {names}", found=signed or None
        )


class ApprovalHistory:
    """Tracks the approval rules, holds and retention of all tables, and checks blocks against them."""

    def __init__(self, ledger: str, signers: Sequence[RequiredSigners] = (), first_seq: int = 0) -> None:
        """`signers`: signatures that the reader demands in addition to the tables' rules.

        If `first_seq` is not 0, the first entry of each older table is taken on trust, with its signatures.
        """
        self._ledger = ledger
        self._signers = signers
        self._is_whole = first_seq == 0
        self.tables: dict[str, Table] = {}
        """By name. Tables whose entry was not seen are absent."""
        self.keep_days: dict[str, int] = {}
        """By id, for every table that was seen, also if another one has its name now."""
        self.ended_retentions = EndedRetentions()
        self.unsigned_releases = 0
        """How many holds ended without the signatures that they demand: earlier versions recorded none."""

    def append(self, leaf: shape.Leaf, seq: int, at: str, payload: bytes) -> None:
        """Process the next revision; `payload` is empty if withheld, erased or deleted.

        Raises VerificationError.
        """
        signers = signers_of_leaf(self._ledger, leaf, at)
        if leaf.table == CATALOGUE:
            if not payload:
                # Everybody may read these. Without it, the table would seem to have no rules.
                raise Incomplete(f"block {seq}: the entry of table {leaf.key!r} in the catalogue is withheld")
            self._take(leaf, seq, at, payload)
            return
        name = leaf.table.partition("@")[0]
        table = self.tables.get(name)
        if table is not None:
            # Under any other id, a write would escape the table's rules.
            if table.id != leaf.table or table.entry.state != "active":
                raise BrokenChain(
                    f"block {seq} writes to {leaf.table}, which is dropped or was never created"
                )
            check_approved(table.entry.approvals, (leaf.table, leaf.key, leaf.version), leaf.op, seq, signers)
        for wanted in self._signers:
            wanted.check(name, leaf.key, leaf.version, seq, signers)

    def _take(self, leaf: shape.Leaf, seq: int, at: str, payload: bytes) -> None:
        try:
            check_table_name(leaf.key)
        except InvalidName as error:
            raise Malformed(f"block {seq}: entry in the catalogue: {error}") from None
        before, after = self.tables.get(leaf.key), parse_table(leaf.key, payload, seq, leaf.prev_seq)
        if before is not None:
            check_change(before, after, seq)
            if before.id == after.id:
                self._check_rules(before, after, seq, at)
                self._check_releases(before, after, seq)
        elif self._is_whole and not after.entry.is_creation:
            raise BrokenChain(f"block {seq}: table {after.id} was created by no block")
        for held in {each.table_id for each in after.entry.holds if each.table_id is not None}:
            is_former = held != after.id and held.partition("@")[0] == leaf.key
            if not is_former or (self._is_whole and held not in self.keep_days):
                raise Malformed(f"block {seq}: a hold names {held!r}, which is no former table {leaf.key!r}")
        retention = after.entry.retention
        self.tables[leaf.key] = after
        self.keep_days[after.id] = 0 if retention is None else retention.keep_days

    def _check_rules(self, before: Table, after: Table, seq: int, at: str) -> None:
        """Check the signatures of a change of approval rules."""
        table, old, new = after.id, before.entry.approvals, after.entry.approvals
        if new == old:
            return
        if new is None or new.since != seq:
            raise Malformed(f"block {seq}: approval rules of {table}", expected=f"since {seq}", found=new)
        try:
            lacks = disagreeing(self._ledger, table, old, new, parse_time(at))
        except InvalidSignedWrite as error:
            raise InvalidSignature(f"block {seq}: approval rules of {table}: {error}") from None
        if lacks is not None:
            rule, missing = lacks
            raise Unapproved(
                f"block {seq}: the rule for {rule.operation!r} of {table} was changed, and {missing} "
                "signatures of its approvers are missing"
            )

    def _check_releases(self, before: Table, after: Table, seq: int) -> None:
        """Check the signatures of released holds."""
        entry = after.entry
        for hold in before.entry.holds:
            if hold in entry.holds:
                continue
            try:
                if not check_recorded(self._ledger, after.id, hold, entry.released_by, entry.released_in):
                    self.unsigned_releases += 1
            except InvalidSignedWrite as error:
                raise Unapproved(f"block {seq}: table {after.id}: {error}") from None

    def check_not_retained(self, erasure: shape.Erasure, header: shape.Header, written_at_us: int) -> None:
        """Raise Unapproved if the block erases content of that time before its retention has ended."""
        days = self.keep_days.get(erasure.table)
        if not days:
            return
        ends_at_us = written_at_us + days * _DAY_US
        if parse_time(header.at) < ends_at_us:
            raise Unapproved(
                f"block {header.seq} erases document {erasure.key!r} at {header.at}, whose content of "
                f"{format_time(written_at_us)} must be kept for {days} days"
            )
        self.ended_retentions.add(header.seq, ends_at_us)

    def check_erasure_approved(
        self, erasure: shape.Erasure, header: shape.Header, signers: Sequence[str], written_at_us: int | None
    ) -> None:
        """Raise Unapproved if the block lacks approvals, and contents of that time cannot have expired."""
        table = self.tables.get(erasure.table.partition("@")[0])
        if table is None or table.id != erasure.table or table.entry.approvals is None:
            return
        rule, retention = table.entry.approvals.rule("erase"), table.entry.retention
        days = None if retention is None else retention.erase_after_days
        may_have_expired = days is not None and parse_time(header.at) >= (written_at_us or 0) + days * _DAY_US
        if rule is not None and not may_have_expired:
            _check(rule, f"the erasure of {erasure.key!r} in block {header.seq}", signers)

    def check_erasable(self, erasure: shape.Erasure, seq: int) -> None:
        """Raise VerificationError if block `seq` erases contents on hold, or of a table that never was."""
        if self._is_whole and erasure.table not in self.keep_days:
            raise BrokenChain(f"block {seq} erases in table {erasure.table!r}, which was created by no block")
        table = self.tables.get(erasure.table.partition("@")[0])
        if table is None:
            return
        for hold in table.entry.holds:
            if (hold.table_id or table.id) == erasure.table and hold.covers(erasure.key):
                raise Unapproved(f"block {seq} erases document {erasure.key!r}, which is on hold {hold.id}")
