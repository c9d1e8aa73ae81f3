"""Runs several statements of an open transaction in one request, as `executemany` needs."""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import Annotated

from msgspec import Meta

from node import limits
from node.api.edge.answers import WholeAnswer, answer
from node.api.edge.bodies import Bodies
from node.api.edge.failures import problem_of
from node.api.edge.parameters import LedgerQuery
from node.api.edge.route import Call, Routes
from node.api.edge.tracebacks import drop_tracebacks
from node.api.v1 import schemas
from node.api.v1.queries import ask_of, check_dialect, parse_exactly
from node.api.v1.query_answers import answer_rows
from node.api.v1.sessions import STATEMENT_PROBLEMS, STEP, OpenTransactions
from node.service.statements import Statements
from stele.wire.transactions import BATCH_S, BATCH_SIZE_BYTES, BATCH_STATEMENTS_MAX, BatchResults

ROUTES = Routes("transactions", "/v1/ledgers/{ledger}/sessions")


class BatchStatement(schemas.QueryBody, kw_only=True, frozen=True):
    """A statement of a batch."""


class StatementsBody(schemas.Strict, kw_only=True, frozen=True):
    statements: Annotated[tuple[BatchStatement, ...], Meta(min_length=1, max_length=BATCH_STATEMENTS_MAX)]


@ROUTES(
    "POST",
    "/{tx}/statements",
    "The results of the first statements.",
    permission="verify",
    by_table=True,
    headers=(STEP,),
    body=StatementsBody,
    body_size_bytes_max=2 * limits.QUERY_SIZE_BYTES_MAX,
    work_timeout_s=BATCH_S + limits.QUERY_SLOT_TIMEOUT_S + limits.QUERY_TIMEOUT_S,
    problems=STATEMENT_PROBLEMS,
)
async def run_session_statements(
    call: Call, query: LedgerQuery, bodies: Bodies, transactions: OpenTransactions, statements: Statements
) -> WholeAnswer[BatchResults]:
    """Run several statements in a transaction, in order.

    The node stops at the first error, and when the request has become long or its response large. Without a
    `problem`, send the statements that have no result again.
    """
    body, _ = await parse_exactly(call, bodies, StatementsBody)
    for each in body.statements:
        check_dialect(call, each)
    results: list[bytes] = []
    size_bytes, failure = 0, b""
    try:
        async with transactions.of(call, query) as transaction:
            sender, until_s = transactions.sender(call), monotonic() + BATCH_S
            for each in body.statements:
                done = await statements.run_in(sender, transaction, ask_of(call, each))
                results.append(answer_rows(call, done).body)
                size_bytes += len(results[-1])
                await asyncio.sleep(0)  # A cheap statement never yields to other requests.
                if size_bytes > BATCH_SIZE_BYTES or monotonic() > until_s:
                    break
    except Exception as error:
        if (problem := problem_of(error)) is None or len(results) in (0, len(body.statements)):
            raise
        if call.is_postgres:
            problem.add_sqlstate()
        failure = b',"problem":' + problem.encoded(call.request_id)
        drop_tracebacks(error)
    return answer(b'{"results":[%b]%b}' % (b",".join(results), failure))
