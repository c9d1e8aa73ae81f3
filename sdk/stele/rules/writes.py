"""Whether a revision may be written. Invalid signatures raise InvalidSignedWrite."""

from __future__ import annotations

from collections.abc import Iterable

from stele.format.errors import InvalidSignedWrite
from stele.format.signed_write import SignerKey, lacking
from stele.rules.errors import ApprovalsMissing
from stele.rules.table import TableEntry


def restricts_writes(entry: TableEntry) -> bool:
    """Whether `check_write` can refuse anything. Bulk loads skip it otherwise."""
    return entry.approvals is not None


def check_write(entry: TableEntry, op: str, key: str, signers: Iterable[SignerKey]) -> None:
    """Check a put or delete, given the keys with valid signatures of it. Raises RuleBroken."""
    rule = entry.rule(op)
    if rule is not None and (missing := lacking(rule, signers)):
        raise ApprovalsMissing(rule, missing, f"{op} of document {key!r} in table {entry.name!r}", op)


def check_names(entry: TableEntry, signers: Iterable[SignerKey]) -> None:
    """Check that no approver takes another name than the rules give them.

    Signatures are counted by key. Journals, receipts and reports show the name that is stated with it.
    """
    known = [SignerKey.parse(each) for rule in entry.rules for each in rule.approvers]
    for signer in signers:
        names = [each.name for each in known if each.identity == signer.identity]
        if names and signer.name not in names:
            raise InvalidSignedWrite(
                f"{names[0]} has signed as {signer.name}, but the rules of table {entry.name!r} name this "
                f"key {names[0]}: sign again as {names[0]}"
            )
