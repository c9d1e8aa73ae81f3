"""Many independent transactions in one request, each with its own outcome."""

from __future__ import annotations

import asyncio

import msgspec

from consensus.errors import ConsensusError
from node import limits
from node.api.edge.answers import WholeAnswer, answer, encode
from node.api.edge.bodies import Bodies
from node.api.edge.context import CONTEXT, member_context, sent_context
from node.api.edge.failures import problem_of
from node.api.edge.gate import Gate, too_fast
from node.api.edge.parameters import LedgerQuery
from node.api.edge.route import Call, Header, Routes
from node.api.edge.sender import is_python_client
from node.api.v1 import schemas
from node.api.v1.repeats import as_repeat
from node.api.v1.transactions import accepted, check_tables, committed_body, draft_of, log_updates
from node.problems import Problem
from node.service.referencing import revealed
from node.service.writer import Writer
from storage.commands import Transact
from storage.outcomes import Outcome

ROUTES = Routes("transactions", "/v1/ledgers/{ledger}/batches")

PREFER = Header(
    "Prefer",
    "With `outcomes`, the status is 200 even if transactions fail. The sender must read each outcome.",
    "^outcomes$",
    "outcomes",
)

BATCH_OPERATIONS_MAX = 10_000
_TRANSACTIONS_AT_ONCE = 100
"""A batch yields to the event loop after preparing this many transactions."""


class _Texts(msgspec.Struct):
    transactions: list[msgspec.Raw]


@ROUTES(
    "POST",
    "",
    "The outcome of each transaction, in order.",
    permission="write",
    by_table=True,
    headers=(CONTEXT, PREFER),
    reports_refusals=True,
    body=schemas.BatchBody,
    body_size_bytes_max=limits.TRANSACTION_SIZE_BYTES_MAX,
)
async def post_batch(
    call: Call, query: LedgerQuery, bodies: Bodies, writer: Writer, gate: Gate
) -> WholeAnswer[schemas.BatchOutcomes]:
    """Commit many transactions in order, each in a block of its own or not at all.

    If one is malformed or forbidden, none is committed. If one fails otherwise, the outcomes have the status
    422. Each has an idempotency key, so that it can be sent again, in a batch or alone, after a lost response
    or a `retryable` problem. Each counts for the sender's rate limit. Beyond 8 MiB, the response has no
    further `data` of updates.
    """
    batch, documents, canonical = await bodies.transaction(call, schemas.BatchBody)
    if sum(len(each.operations) + len(each.conditions) for each in batch.transactions) > BATCH_OPERATIONS_MAX:
        detail = f"a batch has at most {BATCH_OPERATIONS_MAX} operations and conditions: split it"
        raise Problem("invalid-field", detail, field="transactions", limit=BATCH_OPERATIONS_MAX)
    check_tables(call, batch.transactions)
    texts, payloads = msgspec.json.decode(canonical, type=_Texts).transactions, iter(documents)
    commands: list[Transact] = []
    common_context = sent_context(call)
    # Ids are the keys of contexts. Replicas need not look up a key that is above all others.
    stamps = sorted([writer.new_stamp() for _ in batch.transactions])
    for index, wanted in enumerate(batch.transactions):
        if index and not index % _TRANSACTIONS_AT_ONCE:
            await asyncio.sleep(0)
        try:
            context = common_context
            if wanted.context is not msgspec.UNSET:
                texts[index], context = _split_context(texts[index])
            draft = draft_of(
                call, query, writer.stamps, wanted, payloads, wanted.idempotency_key, bytes(texts[index])
            )
        except Problem as problem:
            place = f"transactions[{index}]"
            field = ".".join(filter(None, (place, problem.members.get("field"))))
            limit = problem.members.get("limit", msgspec.UNSET)
            raise Problem(problem.slug, f"{place}: {problem.detail}", field=field, limit=limit) from problem
        commands.append(await writer.prepare(draft, stamps[index], context=context))
    allowed = commands[: gate.count_writes(call, len(commands))]
    await log_updates(call, allowed)
    outcomes = await writer.submit_batch(allowed)
    await _find_repeats(call, writer, commands, outcomes, texts)
    outcomes += [too_fast(call)] * (len(commands) - len(allowed))
    if (info := writer.store.ledger(call.names[0])) is not None and query.wanted_ledger in (b"", info.id):
        call.ledger_id = info.id
    encoded = _encoded(call, writer, commands, outcomes)
    reads_outcomes = call.header(PREFER.name) == PREFER.example or is_python_client(call)
    is_success = reads_outcomes or all(each.startswith(b'{"committed"') for each in encoded)
    return answer(b'{"outcomes":[%b]}' % b",".join(encoded), status=200 if is_success else 422)


def _split_context(text: msgspec.Raw) -> tuple[msgspec.Raw, bytes]:
    """Split a transaction's JSON into (the JSON without `context`, that application metadata).

    The request's digest must not cover the context: a retry may send a different context, and a digest
    cannot be erased.
    """
    members = msgspec.json.decode(text, type=dict[str, msgspec.Raw])
    context = member_context(bytes(members.pop("context")))
    return msgspec.Raw(encode(members)), context


async def _find_repeats(
    call: Call,
    writer: Writer,
    commands: list[Transact],
    outcomes: list[Outcome | Exception],
    texts: list[msgspec.Raw],
) -> None:
    """Give retried transactions their original outcomes, in `outcomes`.

    A transaction that was first committed outside a batch is otherwise refused for a reused idempotency key.
    """
    repeats = {
        index: repeat
        for index, outcome in enumerate(outcomes)
        if (repeat := as_repeat(call, writer, commands[index], outcome, texts[index])) is not None
    }
    if not repeats:
        return
    try:
        found = await writer.submit_batch([*repeats.values()])
    except ConsensusError as error:  # Others may be committed, so the whole request must not fail.
        found = [error] * len(repeats)
    for (index, repeat), outcome in zip(repeats.items(), found, strict=True):
        commands[index], outcomes[index] = repeat, outcome


def _encoded(
    call: Call, writer: Writer, commands: list[Transact], outcomes: list[Outcome | Exception]
) -> list[bytes]:
    found: list[bytes] = []
    size_bytes = 0
    for command, outcome in zip(commands, outcomes, strict=True):
        if isinstance(outcome, Exception):
            problem = problem_of(outcome)
            if problem is None:
                raise outcome
            found.append(b'{"problem":%b}' % problem.encoded())
            continue
        try:
            block = accepted(writer, command, outcome)
        except Problem as refusal:
            found.append(b'{"problem":%b}' % revealed(refusal, call.principal, command.ledger).encoded())
            continue
        has_values = size_bytes < limits.PAGE_SIZE_BYTES_MAX
        found.append(
            b'{"committed":%b}' % committed_body(writer.store, command, block, has_values=has_values)
        )
        size_bytes += len(found[-1])
    return found
