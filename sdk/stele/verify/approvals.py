"""Check that revisions have the signatures that a table's approval rules or the caller require."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from msgspec import UnsetType

from stele.format.errors import InvalidName, InvalidSignedWrite
from stele.format.names import check_ledger_name, check_table_name
from stele.format.signed_write import (
    ApprovalRule,
    Approvals,
    Signed,
    SignerKey,
    erasure_statement,
    lacking,
    signers_of,
    write_statement,
)
from stele.format.times import parse_time
from stele.verify import shape
from stele.verify.errors import InvalidSignature, Malformed, Unapproved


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
        try:
            # Another text, such as a table's id, would match nothing, and so demand nothing.
            check_table_name(self.table)
            if self.ledger is not None:
                check_ledger_name(self.ledger)
            found = {SignerKey.parse(key).identity: key for key in self.keys}
        except (InvalidName, InvalidSignedWrite) as error:
            raise InvalidSignature(str(error)) from None
        if not 0 < self.required <= len(found):
            raise InvalidSignature("signatures required", expected=f"1 to {len(found)}", found=self.required)
        # A key that is listed twice counts once.
        object.__setattr__(self, "_rule", ApprovalRule("put", self.required, tuple(found.values())))

    def check(self, table: str, key: str, version: int, seq: int, signers: Iterable[str]) -> None:
        """Raise Unapproved if this requirement covers the revision and `signers` do not satisfy it."""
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
    """The verifier keys that have signed an erasure. `at` is its block's time.

    Raises InvalidSignature for a wrong or expired signature.
    """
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
