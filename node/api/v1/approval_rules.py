"""Approval rules: which operations on documents require whose signatures."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import UNSET, Meta, UnsetType

from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.parameters import ReadQuery, TableQuery, table_of
from node.api.edge.route import Call, Routes
from node.api.edge.sender import origin_of
from node.api.v1 import schemas
from node.service.stored_names import stored_name
from node.service.views import Views
from node.service.writer import Writer
from stele.format.limits import SIGNATURES_PER_WRITE_MAX, VERIFIER_KEY_LENGTH_MAX
from stele.format.signed_write import ApprovalRule
from stele.wire.approvals import RulesAnswer
from storage.commands import ChangeApprovals
from storage.erasure.retention import TableRules

ROUTES = Routes("approvals", "/v1/ledgers/{ledger}/tables/{table}")


class RuleBody(schemas.Strict, kw_only=True, frozen=True):
    """`operation` requires `required` signatures of the `approvers` (verifier keys)."""

    operation: Literal["put", "delete", "erase"]
    required: Annotated[int, Meta(ge=1, le=SIGNATURES_PER_WRITE_MAX)]
    approvers: Annotated[
        tuple[Annotated[str, Meta(max_length=VERIFIER_KEY_LENGTH_MAX)], ...],
        Meta(min_length=1, max_length=SIGNATURES_PER_WRITE_MAX),
    ]


Rules = Annotated[tuple[RuleBody, ...], Meta(max_length=3)]


Since = schemas.Count | UnsetType | None


class RulesBody(schemas.Strict, kw_only=True, frozen=True):
    """A request to replace all approval rules of a table.

    `signed` has the signatures that the rules to be changed or removed require. With `since`, the request
    succeeds only if the current rules were set in that block (null: the table never had any).
    """

    rules: Rules
    since: Since = UNSET
    signed: schemas.SignedBody | UnsetType = UNSET


@ROUTES("GET", "/approval-rules", "The rules.", permission="verify")
async def get_approval_rules(call: Call, query: ReadQuery, views: Views) -> WholeAnswer[RulesAnswer]:
    """Get the approval rules of a table.

    A rule says how many signatures of which approvers an operation on documents requires.
    """
    await views.fresh(call.reading(query))
    return answer_struct(_described(call, views.store.table_rules(*call.names)))


@ROUTES(
    "PUT",
    "/approval-rules",
    "The rules.",
    permission="define",
    body=RulesBody,
    problems=("rule-refused", "approval-required", "condition-failed"),
)
async def put_approval_rules(
    call: Call, query: TableQuery, bodies: Bodies, writer: Writer
) -> WholeAnswer[RulesAnswer]:
    """Replace the approval rules of a table.

    To change or remove a rule, its own approvers must sign the change. To add a rule to a table that already
    has rules, the approvers of every existing rule must sign.
    """
    ledger, table = call.names
    wanted, _ = await bodies.parse(call, RulesBody)
    stored_name(writer.store.view(ledger), call.principal, table_of(table, query.table_id))
    origin = origin_of(call, query, writer)
    rules = tuple([ApprovalRule(each.operation, each.required, each.approvers) for each in wanted.rules])
    signed = None if isinstance(wanted.signed, UnsetType) else wanted.signed.signed()
    await writer.submit(
        ChangeApprovals(ledger, table, rules, signed, *origin, replaced=replaced(wanted.since))
    )
    return answer_struct(_described(call, writer.store.table_rules(ledger, table)))


def replaced(since: Since) -> int | None:
    """The client's precondition for changing rules: the block that must have set the current rules.

    0 means that the table must never have had rules, and None means no check.
    """
    return None if isinstance(since, UnsetType) else since or 0


def _described(call: Call, found: TableRules) -> RulesAnswer:
    call.shows(found.ledger_id, found.read_seq)
    approvals = found.approvals
    return RulesAnswer(
        ledger_id=found.ledger_id.hex(),
        table_id=found.table_id,
        since=None if approvals is None else approvals.since,
        rules=() if approvals is None else approvals.rules,
        read_seq=found.read_seq,
    )
