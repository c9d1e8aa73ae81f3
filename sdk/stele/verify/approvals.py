"""Check the signatures on revisions, for approval rules and for the reader."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec
from msgspec import UnsetType

from stele.format.errors import InvalidName, InvalidSignedWrite
from stele.format.hold import Hold, check_recorded
from stele.format.names import check_ledger_name, check_table_name
from stele.format.signed_write import (
    ApprovalRule,
    Approvals,
    Signature,
    Signed,
    SignerKey,
    disagreeing,
    erasure_statement,
    lacking,
    signers_of,
    write_statement,
)
from stele.format.times import parse_time
from stele.verify import shape
from stele.verify.errors import Incomplete, InvalidSignature, Malformed, Unapproved
from stele.verify.history import CATALOGUE

_DAY_US = 86_400 * 1_000_000


@dataclass(frozen=True, slots=True)
class RequiredSigners:
    """Signatures that a reader demands on a table's revisions.

    Each needs `required` of `keys` (verifier keys). They are demanded regardless of the table's rules.
    `ledger` None: in all ledgers. Revisions of blocks before `since_seq` need no signature.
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
        if table == self.table and seq >= self.since_seq:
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


def approvals_of(entry: Mapping[str, object]) -> Approvals | None:
    """The approval rules in a table's document of the catalogue. Raises Malformed."""
    found = entry.get("approvals")
    return None if found is None else shape.convert(found, Approvals, "approval rules of a table")


class Retention(msgspec.Struct, frozen=True):
    """The days for which a table keeps contents, and after which it erases them."""

    keep_days: int
    erase_after_days: int | None = None


def retention_of(entry: Mapping[str, object]) -> Retention | None:
    """The retention in a table's document of the catalogue. Raises Malformed."""
    return shape.convert(entry, _Entry, "retention of a table").retention


def holds_of(entry: Mapping[str, object]) -> tuple[Hold, ...]:
    """The holds in a table's document of the catalogue. Raises Malformed."""
    return shape.convert(entry, _Entry, "holds of a table").holds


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


class _Entry(msgspec.Struct):
    state: str = "active"
    created_seq: int | None = None
    approvals: Approvals | None = None
    holds: tuple[Hold, ...] = ()
    released_by: tuple[Signature, ...] = ()
    released_in: str | None = None
    retention: Retention | None = None


_decode_entry = msgspec.json.Decoder(_Entry).decode


class ApprovalHistory:
    """Tracks the approval rules, holds and retention of all tables, and checks blocks against them."""

    def __init__(self, ledger: str, signers: Sequence[RequiredSigners] = ()) -> None:
        """`signers`: signatures that the reader demands, whatever the rules."""
        self._ledger = ledger
        self._signers = signers
        self.rules: dict[str, Approvals] = {}
        """By table id. Tables whose rules were not seen are absent."""
        self.holds: dict[str, tuple[Hold, ...]] = {}
        """By table name."""
        self.keep_days: dict[str, int] = {}
        """By table id."""
        self.table_ids: dict[str, str] = {}
        """The id of the newest table with each name."""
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
        check_approved(
            self.rules.get(leaf.table), (leaf.table, leaf.key, leaf.version), leaf.op, seq, signers
        )
        for wanted in self._signers:
            wanted.check(leaf.table.partition("@")[0], leaf.key, leaf.version, seq, signers)

    def _take(self, leaf: shape.Leaf, seq: int, at: str, payload: bytes) -> None:
        try:
            entry = _decode_entry(payload)
        except msgspec.MsgspecError as error:
            raise Malformed(f"block {seq}: entry of table {leaf.key!r}: {error}") from None
        created_seq = entry.created_seq
        if created_seq is None:
            created_seq = seq if entry.state == "active" else leaf.prev_seq
        table = f"{leaf.key}@{created_seq}"
        self._check_holds(leaf.key, table, seq, entry)
        self._check_retention(table, seq, entry)
        before, after = self.rules.get(table), entry.approvals
        if entry.state != "active" and after is not None and after.rules:
            raise Unapproved(f"block {seq}: table {table} was dropped with its approval rules")
        if after == before:
            return
        if after is None or after.since > seq or (before is not None and after.since < seq):
            raise Malformed(f"block {seq}: approval rules of {table}", expected=f"since {seq}", found=after)
        # The first rules need no signature. Of a part of a journal they may be older, and replace others.
        signed = msgspec.structs.replace(after, signed=None) if before is None else after
        try:
            lacks = disagreeing(self._ledger, table, before, signed, parse_time(at))
        except InvalidSignedWrite as error:
            raise InvalidSignature(f"block {seq}: approval rules of {table}: {error}") from None
        if lacks is not None:
            rule, missing = lacks
            raise Unapproved(
                f"block {seq}: the rule for {rule.operation!r} of {table} was changed, and {missing} "
                "signatures of its approvers are missing"
            )
        self.rules[table] = after

    def _check_holds(self, name: str, table: str, seq: int, entry: _Entry) -> None:
        """Check the signatures of released holds."""
        for hold in self.holds.get(name, ()):
            if hold in entry.holds:
                continue
            try:
                if not check_recorded(self._ledger, table, hold, entry.released_by, entry.released_in):
                    self.unsigned_releases += 1
            except InvalidSignedWrite as error:
                raise Unapproved(f"block {seq}: table {table}: {error}") from None
        self.holds[name], self.table_ids[name] = entry.holds, table

    def _check_retention(self, table: str, seq: int, entry: _Entry) -> None:
        before, after = self.keep_days.get(table, 0), entry.retention.keep_days if entry.retention else 0
        if after < before:
            raise Unapproved(f"block {seq} shortens the retention of {table} from {before} to {after} days")
        if after:
            self.keep_days[table] = after

    def check_not_retained(self, erasure: shape.Erasure, header: shape.Header, written_at: str) -> None:
        """Raise Unapproved if the block erases content from `written_at` before its retention has ended."""
        days = self.keep_days.get(erasure.table)
        if days and parse_time(header.at) < parse_time(written_at) + days * _DAY_US:
            raise Unapproved(
                f"block {header.seq} erases document {erasure.key!r} at {header.at}, whose content of "
                f"{written_at} must be kept for {days} days"
            )

    def check_not_held(self, erasure: shape.Erasure, seq: int) -> None:
        """Raise Unapproved if block `seq` erases contents that a hold keeps."""
        name = erasure.table.partition("@")[0]
        for hold in self.holds.get(name, ()):
            if (hold.table_id or self.table_ids[name]) == erasure.table and hold.covers(erasure.key):
                raise Unapproved(f"block {seq} erases document {erasure.key!r}, which is on hold {hold.id}")
