"""Transactions in one request: several writes in one block, all or nothing."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec
from msgspec import UNSET, UnsetType

from node import limits
from node.access.roles import require, require_for_condition
from node.api.edge.answers import WholeAnswer, answer, answer_struct, encode
from node.api.edge.bodies import Bodies, document_too_large
from node.api.edge.context import CONTEXT, sent_context
from node.api.edge.parameters import LedgerQuery, WriteQuery
from node.api.edge.preconditions import idempotency_key, request_digest
from node.api.edge.route import IDEMPOTENCY_KEY, REPLAYED, Call, Routes
from node.api.edge.sender import stamp
from node.api.v1 import schemas
from node.api.v1.approval_views import approved_change, refusal_detail
from node.api.v1.repeats import as_repeat
from node.api.v1.updates import change_of, new_values
from node.api.v1.write_proofs import check_provable, with_proofs
from node.problems import Problem
from node.service.proofs import Proofs
from node.service.writer import Writer, committed
from node.stamps import Stamps
from stele.format.errors import InvalidName
from stele.format.names import check_document_key, check_table_name
from stele.format.times import format_time
from stele.period.names import LIST_SUFFIX
from stele.wire import transactions as wire
from storage.approval_requests import ApprovalRequest, missing, table_of
from storage.commands import Condition, Operation, SignedOperation, Transact, Updating
from storage.outcomes import Committed, Outcome, Refused
from storage.store import Store

ROUTES = Routes("transactions", "/v1/ledgers/{ledger}/transactions")


@ROUTES(
    "POST",
    "",
    "The transaction is committed.",
    permission="write",
    by_table=True,
    headers=(IDEMPOTENCY_KEY, CONTEXT),
    body=schemas.TransactionBody,
    body_size_bytes_max=limits.TRANSACTION_SIZE_BYTES_MAX,
    problems=(
        "table-unknown",
        "table-dropped",
        "not-found",
        "gone",
        "rule-refused",
        "condition-failed",
        "read-too-old",
        "constraint-violation",
        "write-once",
        "unique-violation",
        "index-value-too-large",
        "approval-required",
        "signature-invalid",
    ),
)
async def post_transaction(
    call: Call, query: WriteQuery, bodies: Bodies, writer: Writer, proofs: Proofs
) -> WholeAnswer[schemas.ProvedCommitted]:
    """Write, update and delete several documents in one block, if all conditions are met."""
    wanted, documents, canonical = await bodies.transaction(call, schemas.TransactionBody)
    check_tables(call, [wanted])
    check_provable(call, query, (each.table for each in wanted.operations))
    repeat_key = idempotency_key(call)
    draft = draft_of(call, query, writer.stamps, wanted, iter(documents), repeat_key, canonical)
    await log_updates(call, [draft])
    submit = writer.committer.submit_sealed if query.proof else None
    command, outcome = await writer.write(
        draft, stamp(call, writer), context=sent_context(call), turn="shared", submit=submit
    )
    if (repeat := as_repeat(call, writer, command, outcome, canonical)) is not None:
        command, outcome = repeat, await writer.submit_prepared(repeat, turn=None)
    block = accepted(writer, command, outcome)
    if (view := writer.view_after(command.ledger, block)) is not None:
        call.ledger_id = view.ledger_id
    body = committed_body(writer.store, command, block)
    response = answer(await with_proofs(call, query, proofs, body, command.operations))
    if block.repeated:
        response.headers[REPLAYED] = "true"
    return response


def check_tables(call: Call, transactions: Sequence[schemas.TransactionBody]) -> None:
    """Raise Problem (forbidden) unless the sender may send these transactions."""
    (ledger,) = call.names
    may_be_list = ledger.endswith(LIST_SUFFIX)  # Its tables need more than a role on the whole ledger.
    if not may_be_list and call.principal.may("write", ledger) and call.principal.may("read", ledger):
        return
    operations = [each for wanted in transactions for each in wanted.operations]
    for table in {each.table for each in operations}:
        require(call.principal, "write", ledger, table)
    for table in {each.table for each in operations if isinstance(each, schemas.UpdateBody)}:
        require(call.principal, "read", ledger, table)
    conditions = {(each.table, each.key is UNSET) for wanted in transactions for each in wanted.conditions}
    for table, is_range in conditions:
        require_for_condition(call.principal, ledger, table, is_range=is_range)


async def log_updates(call: Call, commands: Sequence[Transact]) -> None:
    """Log updates as reads, because they return the document. Raises Problem (read-log-failed)."""
    if call.read_notes is not None:
        for each in [each for command in commands for each in command.operations if each.op == "update"]:
            call.note_read(each.table, [each.key])
        await call.log_reads()


def draft_of(
    call: Call,
    query: LedgerQuery,
    stamps: Stamps,
    wanted: schemas.TransactionBody,
    payloads: Iterator[bytes],
    repeat_key: str | None,
    canonical: bytes,
) -> Transact:
    """The command of a transaction, without its id and time. Raises Problem."""
    operations: list[Operation] = []
    whole: list[schemas.PutBody | schemas.DeleteBody] = []
    is_signed = False
    for index, each in enumerate(wanted.operations):
        field = f"operations[{index}]"
        check_names(field, each.table, each.key)
        if isinstance(each, schemas.UpdateBody):
            operations.append(
                Operation("update", each.table, each.key, change_of(each, field), stamps.salt())
            )
        else:
            operations.append(_operation(stamps, payloads, field, each))
            whole.append(each)
            is_signed = is_signed or each.signed is not UNSET
    conditions = (
        tuple([_condition(wanted, index) for index in range(len(wanted.conditions))])
        if wanted.conditions
        else ()
    )
    if wanted.read_seq is not UNSET and not conditions:
        detail = 'read_seq alone checks nothing: add conditions for what was read, such as {"table", "key"}'
        raise Problem("invalid-field", detail, field="conditions")
    signed, has_updates = _signatures(whole) if is_signed else (), len(whole) < len(operations)
    if signed and has_updates:
        detail = "a signed transaction cannot contain updates: replace each update with a put"
        raise Problem("invalid-field", detail, field="operations")
    request = _without_signatures(wanted, whole, operations) if signed else canonical
    return (Updating if has_updates else Transact)(
        call.names[0],
        b"",
        0,
        call.principal.name,
        tuple(operations),
        conditions,
        None if wanted.read_seq is UNSET else wanted.read_seq,
        repeat_key,
        b"" if repeat_key is None else request_digest(call, request),
        ledger_id=query.wanted_ledger,
        signed=signed,
    )


def accepted(writer: Writer, command: Transact, outcome: Outcome) -> Committed:
    """The block of a transaction. Raises Problem if it was refused."""
    if isinstance(outcome, Refused) and outcome.reason == "version-mismatch":
        # 412 is for conditions in headers. Here, the condition is part of the body.
        outcome = msgspec.structs.replace(outcome, reason="condition-failed")
    return committed(writer.accepted(command, outcome))


def committed_body(store: Store, command: Transact, block: Committed, *, has_values: bool = True) -> bytes:
    """The JSON response to a commit (`wire.Committed`): transaction id, block, time and new revisions."""
    revisions = [
        b'{"table":"%b","key":%b,"version":%d%b}'
        % (
            each.table.encode(),
            encode(each.key),
            block.versions[index],
            new_values(store, command.ledger, block, index, each)
            if each.op == "update" and has_values
            else b"",
        )
        for index, each in enumerate(command.operations)
    ]
    tx, at = block.tx.hex().encode(), format_time(block.at).encode()
    return b'{"tx":"%b","seq":%d,"at":"%b","revisions":[%b]}' % (tx, block.seq, at, b",".join(revisions))


def _operation(
    stamps: Stamps, payloads: Iterator[bytes], field: str, operation: schemas.PutBody | schemas.DeleteBody
) -> Operation:
    """Build a put or a delete. Raises Problem.

    `payloads` yields the documents of this put and of the following ones.
    """
    signed = operation.signed
    salt = stamps.salt() if isinstance(signed, UnsetType) else bytes.fromhex(signed.salt)
    if isinstance(operation, schemas.DeleteBody):
        return Operation("delete", operation.table, operation.key, b"", salt)
    payload = next(payloads)
    if len(payload) > limits.DOCUMENT_SIZE_BYTES_MAX:
        raise document_too_large(f"{field}.data")
    return Operation("put", operation.table, operation.key, payload, salt)


def _signatures(
    operations: Sequence[schemas.PutBody | schemas.DeleteBody],
) -> tuple[SignedOperation | None, ...]:
    """The signatures of each operation."""
    given = [each.signed for each in operations]
    return tuple(
        [
            None if isinstance(signed, UnsetType) else SignedOperation(signed.version, signed.signed())
            for signed in given
        ]
    )


def _without_signatures(
    wanted: schemas.TransactionBody,
    bodies: Sequence[schemas.PutBody | schemas.DeleteBody],
    operations: Sequence[Operation],
) -> bytes:
    """Encode a signed transaction without signatures, salts and versions, to recognize a retry.

    A retry that is signed again has new salts, and other versions if the first attempt was committed.
    """
    signers = [
        [] if isinstance(each.signed, UnsetType) else [signature.key for signature in each.signed.signatures]
        for each in bodies
    ]
    written = [(each.op, each.table, each.key, len(each.payload)) for each in operations]
    read_seq = None if isinstance(wanted.read_seq, UnsetType) else wanted.read_seq
    head = msgspec.json.encode((signers, written, wanted.conditions, read_seq))
    return head + b"".join([each.payload for each in operations])


def _condition(wanted: schemas.TransactionBody, index: int) -> Condition:
    condition = wanted.conditions[index]
    field = f"conditions[{index}]"
    key = None if condition.key is UNSET else condition.key
    prefix = None if condition.prefix is UNSET else condition.prefix
    check_names(field, condition.table, key)
    if key is not None and prefix is not None:
        raise Problem("invalid-field", f"{field}: key and prefix exclude each other", field=field)
    if condition.version is not UNSET:
        if key is None:
            raise Problem("invalid-field", f"{field}: version needs a key", field=field)
        if condition.version is None:
            return Condition(condition.table, key, None, None, "absent")
        return Condition(condition.table, key, None, condition.version, "version")
    if wanted.read_seq is UNSET:
        raise Problem(
            "invalid-field", f"{field} means unchanged since read_seq: add read_seq", field="read_seq"
        )
    return Condition(condition.table, key, prefix, None, "unchanged")


def check_names(field: str, table: str, key: str | None) -> None:
    try:
        check_table_name(table)
        if key is not None:
            check_document_key(key)
    except InvalidName as error:
        raise Problem("invalid-field", f"{field}: {error}", field=f"{field}.{error.field}") from error


@ROUTES(
    "GET",
    "/{tx}",
    "Committed, refused, waiting or unknown.",
    permission="verify",
    problems=("session-unknown",),
)
async def get_transaction(
    call: Call, query: LedgerQuery, writer: Writer
) -> WholeAnswer[wire.TransactionStatus]:
    """Get the outcome of a transaction.

    If it is still open, it is aborted. An open one of another principal is 404 session-unknown. A request for
    approvals is `waiting` until it is committed or refused.
    """
    ledger, text = call.names
    store, tx = writer.store, bytes.fromhex(text)
    found = await writer.resolve_outcome(ledger, tx, call.principal.name)
    request = store.approval_request(ledger, tx) if found is None else None
    if query.wanted_ledger:
        store.check_identity(ledger, query.wanted_ledger)
    view = store.view(ledger)
    call.shows(view.ledger_id, view.seq)
    if request is not None:
        return answer_struct(_waiting(call, store, request, view.seq))
    return answer_struct(
        wire.TransactionStatus(
            tx=text,
            status="unknown" if found is None else "refused" if isinstance(found, Refused) else "committed",
            seq=found.seq if isinstance(found, Committed) else None,
            reason=found.reason if isinstance(found, Refused) else None,
            detail=refusal_detail(call.principal, ledger, found) if isinstance(found, Refused) else None,
            read_seq=view.seq,
            approved=approved_change(call.principal, store, ledger, found)
            if isinstance(found, Committed)
            else None,
        )
    )


def _waiting(call: Call, store: Store, request: ApprovalRequest, read_seq: int) -> wire.TransactionStatus:
    """The status of a transaction that waits for approvals.

    Only its author and readers of the table see the numbers of given and missing approvals.
    """
    ledger, table = call.names[0], table_of(request.wanted)
    is_shown = call.principal.name == request.wanted.by or call.principal.may("read", ledger, table)
    rules = store.table_rules(ledger, table).approvals
    return wire.TransactionStatus(
        tx=request.id.hex(),
        status="waiting",
        approvals=len(request.signatures) if is_shown else None,
        missing=missing(rules, request) if is_shown else None,
        read_seq=read_seq,
    )
