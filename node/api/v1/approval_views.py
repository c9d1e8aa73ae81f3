"""What a principal sees of a request for approval, while it waits and after it has ended."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec import UNSET, Raw

from node.access.roles import Permission, Principal
from node.service.writer import Writer
from stele.format.block import parse_header
from stele.format.erasure import version_ranges
from stele.format.names import table_name
from stele.format.times import datetime_of, format_time
from stele.rules.erasure import Protection
from stele.rules.errors import RuleBroken
from stele.verify.shape import Information, Leaf
from stele.wire.approvals import Approval, ApprovedChange
from storage.approval_requests import ApprovalRequest, Wanted, demanded, missing, table_of
from storage.commands import ChangeApprovals, Erase, SetApprovals, Transact
from storage.ledger_state import CATALOGUE_TABLE, decode_entry
from storage.outcomes import Committed, Refused
from storage.store import Store

PERMISSIONS: Mapping[type[Wanted], Permission] = {
    Transact: "write",
    Erase: "erase",
    SetApprovals: "define",
    ChangeApprovals: "define",
}
"""What the author of a request needs on its table."""

_WITHOUT_CONTENTS = ("held", "retained", "already-erased")
"""The refusals whose details name only what blocks show: keys, versions, times and holds."""


def may_see(principal: Principal, ledger: str, wanted: Wanted) -> bool:
    """Whether the principal reads the request's table, or has made the request and still could."""
    table = table_of(wanted)
    is_own = wanted.by == principal.name and principal.may(PERMISSIONS[type(wanted)], ledger, table)
    return is_own or principal.may("read", ledger, table)


def limited_to(principal: Principal, ledger: str, shown: Approval) -> Approval:
    """Remove what the principal may not read. Several programs may share a principal that only writes."""
    if shown.op == "put" and not principal.may("read", ledger, shown.table):
        # With the salt, the statement would confirm a guess of the content.
        shown = msgspec.structs.replace(shown, data=None, salt=None, withheld=("data",))
    if not principal.may("audit", ledger, shown.table):
        shown = msgspec.structs.replace(shown, signers=(), withheld=(*shown.withheld, "signers"))
    return shown


def described(writer: Writer, ledger: str, request: ApprovalRequest) -> Approval:
    wanted, rules = request.wanted, writer.store.table_rules(ledger, table_of(request.wanted))
    # `rules` and `versions` are lists, so that they are sent even if empty: the default () is omitted.
    members: dict[str, object] = {}
    if isinstance(wanted, SetApprovals):
        # As it was when the request was made. Once the rules have changed, it is void.
        members = {"op": "rules", "rules": [*wanted.rules], "since": request.since}
    elif isinstance(wanted, Erase):
        versions = [*version_ranges(wanted.versions or ())]
        members = {"op": "erase", "key": wanted.key, "versions": versions, "reason": wanted.reason}
    else:
        (operation,) = wanted.operations
        members = {"op": operation.op, "key": operation.key, "version": request.version}
        members |= {"salt": operation.salt.hex()}
        if operation.op == "put":
            members["data"] = Raw(operation.payload)
    return Approval(
        id=request.id.hex(),
        table=table_of(wanted),
        table_id=request.table_id,
        ledger_id=rules.ledger_id.hex(),
        by=wanted.by,
        at=datetime_of(wanted.at),
        expires=format_time(request.expires_at),
        nonce=request.nonce,
        statement=request.statement.decode(),
        demanded=tuple(demanded(rules.approvals, wanted)),
        signers=tuple([each.key for each in request.signatures]),
        missing=missing(rules.approvals, request),
        **members,  # type: ignore[arg-type]
    )


def obstacle(writer: Writer, ledger: str, request: ApprovalRequest) -> str | None:
    """The expiry, hold or retention that keeps a request from being carried out now."""
    wanted, now_us = request.wanted, writer.stamps.now_us()
    if request.expires_at < now_us:
        return "the request has expired"
    if not isinstance(wanted, Erase):
        return None
    rules = writer.store.table_rules(ledger, request.table_id)
    written_us = _newest_content_us(writer.store, ledger, request.table_id, wanted)
    try:
        Protection(rules.table_id, rules.retention, rules.holds).check_not_kept(
            wanted.key, written_us, now_us
        )
    except RuleBroken as error:
        return f"{error}. Meanwhile, the last signature ends the request and erases nothing"
    return None


def _newest_content_us(store: Store, ledger: str, table_id: str, wanted: Erase) -> int | None:
    view = store.view(ledger)
    for version in sorted(wanted.versions or (), reverse=True):
        (revision,) = view.history(table_id, wanted.key, version + 1, 1)
        if revision.erased_by is None and not (revision.op == "delete" and wanted.ignores_deletions):
            return revision.at
    return None


def refusal_detail(principal: Principal, ledger: str, refused: Refused) -> str | None:
    """Why a transaction was refused, if the principal may know. Other details may show contents."""
    is_audited = refused.reason in _WITHOUT_CONTENTS and principal.may("audit", ledger)
    return refused.detail if is_audited or refused.reason == "approval-refused" else None


def approved_change(
    principal: Principal, store: Store, ledger: str, made: Committed
) -> ApprovedChange | None:
    """The signed change in a block that has no other. None also if the principal may not audit its table."""
    if not principal.may("audit", ledger, partly=True):
        return None  # Writers resolve lost commits here, and decoding a block is slow.
    block = store.journal(ledger).block(made.seq)
    info = msgspec.json.decode(block.information, type=Information)
    if info.erasure is not UNSET:
        erasure, signed = info.erasure, info.signed or None
        op, table_id, key, versions = "erase", erasure.table, erasure.key, tuple(erasure.versions)
    elif len(block.leaf_ends) == 1:
        leaf = msgspec.json.decode(block.leaf(0), type=Leaf)
        op, table_id, key, versions = leaf.op, leaf.table, leaf.key, ((leaf.version, leaf.version),)
        signed = leaf.signed or None
    else:
        return None
    table = table_name(table_id)
    members: dict[str, object] = {"op": op, "key": key, "versions": versions}
    if table == CATALOGUE_TABLE:
        (revision,) = store.view(ledger).history(table_id, key, versions[0][0] + 1, 1)
        approvals = decode_entry(revision.payload).approvals
        if approvals is None or approvals.since != made.seq:
            return None
        table, members, signed = key, {"op": "rules", "rules": approvals.rules}, approvals.signed
    if signed is None or not principal.may("audit", ledger, table):
        return None
    return ApprovedChange(
        table=table,
        by=info.by,
        at=datetime_of(parse_header(block.header).at_us),
        signers=tuple([each.key for each in signed.signatures]),
        reason=None if info.erasure is UNSET else info.erasure.reason,
        **members,  # type: ignore[arg-type]
    )
