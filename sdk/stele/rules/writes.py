"""Whether a revision may be written. Invalid signatures raise InvalidSignedWrite."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from stele.format.errors import InvalidSignedWrite
from stele.format.signed_write import SignerKey, lacking
from stele.rules.documents import Document, rules_of
from stele.rules.errors import ApprovalsMissing, ConstraintViolated, RuleBroken
from stele.rules.initial_values import filled, with_not_nulls
from stele.rules.keys import check_key
from stele.rules.sql_fields import with_sql_types
from stele.rules.system import system_kind
from stele.rules.table import TableEntry


def restricts_writes(entry: TableEntry) -> bool:
    """Whether `check_write` can refuse anything. Bulk loads skip it otherwise."""
    return entry.approvals is not None


def check_write(entry: TableEntry, op: str, key: str, signers: Iterable[SignerKey]) -> None:
    """Raise RuleBroken unless the verified `signers` meet the table's approval rule for a put or delete."""
    rule = entry.rule(op)
    if rule is not None and (missing := lacking(rule, signers)):
        raise ApprovalsMissing(rule, missing, f"{op} of document {key!r} in table {entry.name!r}", op)


def restricts_revisions(entry: TableEntry) -> bool:
    """Whether the table has a schema or is write-once, so that its new revisions need checking."""
    return entry.declaration is not None or _is_write_once(entry)


def _is_write_once(entry: TableEntry) -> bool:
    if entry.system:
        return system_kind(entry.name, entry.system) not in ("roots", "counters")
    return entry.write_once_seq is not None


def check_revision(
    entry: TableEntry, op: str, key: str, payload: bytes, *, is_first: bool
) -> Document | None:
    """Check a put or delete against the table's declaration. Raises RuleBroken.

    `is_first`: the key has no earlier revision. `payload` is empty if the content is erased or withheld.
    Returns the document of a declared table with its initial values, for `References.referring`.
    """
    if _is_write_once(entry) and not (is_first and op == "put"):
        what = "cannot be deleted" if op != "put" else "was written before"
        fact = f"table {entry.name!r} is write-once, and document {key!r} {what}"
        raise RuleBroken("write-once", fact, "write a correction under a new key")
    if entry.declaration is None or not payload:
        return None
    try:
        document = rules_of(with_sql_types(entry.declaration, entry.sql)).check_payload(payload)
        check_key(entry.declaration, key, document)
        # Both forms must pass, because verifiers before 0.9.0 check the stored one.
        if entry.sql is not None and (whole := filled(entry.sql, payload)) is not payload:
            rules = rules_of(with_not_nulls(entry.declaration, entry.sql))
            rules.check(document := rules.stored(msgspec.json.decode(whole)))
    except ConstraintViolated as error:
        raise error.within(entry.name, key) from None
    return document


def check_names(entry: TableEntry, signers: Iterable[SignerKey]) -> None:
    """Check that each approver signs under the name that the table's rules give to the approver's key.

    Approvals are counted by key, but journals, receipts and reports show the name that the signer supplied.
    """
    known = [SignerKey.parse(each) for rule in entry.rules for each in rule.approvers]
    for signer in signers:
        names = [each.name for each in known if each.identity == signer.identity]
        if names and signer.name not in names:
            raise InvalidSignedWrite(
                f"{names[0]} has signed as {signer.name}, but the rules of table {entry.name!r} name this "
                f"key {names[0]}: sign again as {names[0]}"
            )
