"""Responses about approval rules and requests for approval."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from stele.format.signed_write import ApprovalRule
from stele.wire.members import Always, Count, Data, Hash, Hex32, Name, Omitted, ReadSeq, Response, Time

_Rules = Annotated[tuple[ApprovalRule, ...], Meta(extra_json_schema={"maxItems": 3})]
_Nonce = Annotated[str, Meta(extra_json_schema={"pattern": "^(?:r[0-9a-f]{32})?[0-9a-f]{32}$"})]


class RulesAnswer(Response, frozen=True):
    """The approval rules of a table.

    `since` is the block that set the rules, null if the table never had any. Signatures for a change cover
    `since`, `ledger_id` and `table_id`.
    """

    ledger_id: Hex32
    table_id: str
    since: Count | None
    rules: _Rules
    read_seq: Always[ReadSeq] = -1


class Approval(Response, frozen=True):
    """A request for approval of the transaction `id`.

    `statement` is what approvers sign. `op` is the operation: put or delete a document as `version`, erase
    some `versions` for a `reason`, or replace the table's approval `rules`. `demanded` lists the rules to
    satisfy, `signers` those who have signed, and `missing` the number of signatures still needed. `nonce`
    binds the signatures to this request. A list of requests omits `data` beyond 8 MiB in total.

    `withheld` names what the sender, who made the request, may not read. `obstacle` is the expiry, hold or
    retention that keeps the request from being carried out now; only a request fetched by its id has it.
    """

    id: Hex32
    op: Literal["put", "delete", "erase", "rules"]
    table: Name
    table_id: str
    ledger_id: Hex32
    by: str
    at: Time
    expires: Annotated[str, Meta(extra_json_schema={"format": "date-time"})]
    statement: str
    demanded: _Rules
    signers: tuple[str, ...]
    missing: Always[int] = 0
    key: Omitted[str | None] = None
    version: Omitted[Count | None] = None
    salt: Omitted[Hash | None] = None
    data: Omitted[Data | None] = None
    versions: Omitted[tuple[tuple[Count, Count], ...]] = ()
    reason: Omitted[str | None] = None
    rules: Omitted[_Rules] = ()
    since: Omitted[Count | None] = None
    nonce: Omitted[_Nonce | None] = None
    withheld: Omitted[tuple[Literal["data", "signers"], ...]] = ()
    obstacle: Omitted[str | None] = None


class ApprovalList(Response, frozen=True):
    """Requests that wait. `partial`: those of others, in tables that the sender may not read, are omitted."""

    approvals: list[Approval]
    read_seq: Always[ReadSeq] = -1
    partial: Omitted[bool] = False


class ApprovedChange(Response, frozen=True):
    """A committed change that `by` asked for, and that `signers` have signed. It has no contents.

    `versions` are the inclusive ranges that were written or erased. `rules` are a table's new approval rules.
    """

    op: Literal["put", "delete", "erase", "rules"]
    table: Name
    by: str
    at: Time
    signers: tuple[str, ...]
    key: Omitted[str | None] = None
    versions: Omitted[tuple[tuple[Count, Count], ...]] = ()
    reason: Omitted[str | None] = None
    rules: Omitted[_Rules] = ()
