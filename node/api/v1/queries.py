"""PartiQL statements on the tables of a ledger."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

import msgspec
from aiohttp import web
from msgspec import Meta

from node import limits
from node.api.edge.answers import WholeAnswer, begin_stream
from node.api.edge.bodies import Bodies
from node.api.edge.connection import unless_client_leaves
from node.api.edge.failures import problem_of
from node.api.edge.gate import Gate
from node.api.edge.parameters import ViewQuery
from node.api.edge.problems import Problem
from node.api.edge.route import IDEMPOTENCY_KEY, NDJSON, Call, Content, Routes
from node.api.edge.tracebacks import drop_tracebacks
from node.api.v1.query_workers import QueryWorkers, ReadPage
from node.api.v1.schemas import QueryAnswer, StatementBody
from node.api.v1.statement_reads import StatementReads
from node.api.v1.statements import Done, Statements, rows_in_lines
from node.api.v1.views import Views
from node.config import Config
from node.query.reading import Page, Wanted
from node.query.worker import Ask
from stele.format.names import OWN_LEDGERS
from stele.query.schema import Table
from stele.query.tokens import may_change

ROUTES = Routes("queries", "/v1/ledgers/{ledger}/query")


class StatementQuery(ViewQuery, kw_only=True, frozen=True):
    reads: Annotated[
        bool,
        Meta(
            description="Add the keys of the documents that a query has read, by table, including missing "
            "ones. Refused for more than 1,000 keys, for a streamed answer, and for a statement that "
            "writes."
        ),
    ] = False


class NamedReads:
    """Collects the keys of the documents that a query reads, by table."""

    def __init__(self, tables: Iterable[Table], read_page: ReadPage) -> None:
        self.keys: dict[str, dict[str, None]] = {table.name: {} for table in tables if not table.is_dropped}
        self._read_page = read_page

    async def page(self, wanted: Wanted) -> Page:
        """As `read_page`. Raises Problem (query-too-large)."""
        page = await self._read_page(wanted)
        found = self.keys.setdefault(wanted.table, {})
        if wanted.key is not None:
            found[wanted.key] = None
        found.update(dict.fromkeys(key for key, _ in page.documents))
        if sum(map(len, self.keys.values())) > limits.QUERY_READS_MAX:
            detail = (
                f"the query reads more than {limits.QUERY_READS_MAX} documents, too many to prove each: let "
                "it read fewer, by their keys or an index (EXPLAIN shows what it reads)"
            )
            raise Problem("query-too-large", detail, limit=limits.QUERY_READS_MAX)
        return page


@ROUTES(
    "POST",
    "",
    "All rows.",
    permission="verify",
    by_table=True,
    leader="asked",
    of_system_ledger=True,
    headers=(IDEMPOTENCY_KEY,),
    content=Content(NDJSON),
    body=StatementBody,
    body_size_bytes_max=2 * limits.QUERY_SIZE_BYTES_MAX + limits.COMMIT_SIZE_BYTES_MAX,
    work_timeout_s=limits.QUERY_TURN_TIMEOUT_S + limits.QUERY_TIMEOUT_S + limits.STATEMENT_RERUNS_TIMEOUT_S,
    problems=(
        "table-unknown",
        "table-dropped",
        "condition-failed",
        "read-too-old",
        "transaction-too-large",
        "already-committed",
        "index-exists",
        "table-limit",
        "held",
        "retained",
        "index-building",
        "index-limit",
        "index-unknown",
        "unique-violation",
        "approval-required",
        "signature-invalid",
        "query-invalid",
        "query-too-large",
        "client-gone",
    ),
)
async def post_query(
    call: Call,
    query: StatementQuery,
    config: Config,
    bodies: Bodies,
    views: Views,
    workers: QueryWorkers,
    statements: Statements,
    gate: Gate,
) -> WholeAnswer[QueryAnswer] | web.StreamResponse:
    """Run a PartiQL statement.

    A query reads all tables as of one block. A statement that writes creates one block, or none if it fails,
    and returns the keys of the documents.

    With `Accept: application/x-ndjson`, rows are streamed as they are found, without a limit on their number,
    as lines `{"row": …}`. The last line is `{"rows": number, "read_seq": block}`, or `{"problem": …}` if the
    answer is incomplete.
    """
    in_lines = NDJSON in (call.header("Accept") or "")
    asked, canonical = await bodies.parse(call, StatementBody)
    changes = may_change(asked.statement)
    if query.reads and (changes or in_lines):
        detail = "only queries can list what they read, and only in an answer that is not streamed"
        raise Problem("invalid-parameter", detail, field="reads")
    if changes:
        _check_present(call, query)
        done = await statements.commit(call, query, asked, canonical)
        return done.answer_in_lines() if in_lines else done.answer()
    view = await views.view(call, query)
    reads = StatementReads(call, views, view)
    with reads.tables() as tables:
        parameters = list(asked.parameters)
        ask = Ask(asked.statement, parameters, tables, ledger_id=view.ledger_id, strict=asked.strict)
        if in_lines:
            return await _streamed(call, config.node_id, workers, ask, reads, gate)
        answered = await _whole(call, workers, ask, reads, names_reads=query.reads)
        await reads.check(gate)
        return answered


async def _whole(
    call: Call, workers: QueryWorkers, ask: Ask, reads: StatementReads, *, names_reads: bool
) -> WholeAnswer[QueryAnswer]:
    """All rows at once."""
    ask = msgspec.structs.replace(
        ask, rows_max=limits.QUERY_ROWS_MAX, size_bytes_max=limits.PAGE_SIZE_BYTES_MAX
    )
    pieces: list[bytes] = []

    async def take(lines: bytes) -> None:
        pieces.append(lines)

    named = None
    if names_reads:
        named = NamedReads(ask.tables, reads.page)
        tables = [msgspec.structs.replace(each, is_counted=False) for each in ask.tables]
        ask = msgspec.structs.replace(ask, tables=tables)  # So that a count reads the documents, too.
    async with unless_client_leaves(call):
        await workers.answer(ask, reads.page if named is None else named.page, take)
    keys = None if named is None else {table: [*found] for table, found in named.keys.items()}
    return Done(b"".join(pieces), reads.view.seq).answer(keys)


def _check_present(call: Call, query: ViewQuery) -> None:
    """Raise Problem for a write to the past or to one of the cluster's own ledgers."""
    if call.names[0] in OWN_LEDGERS:
        raise Problem("system-ledger", f"{call.names[0]} belongs to the cluster, and can only be read")
    for name in ("as_of_seq", "as_of"):
        if getattr(query, name) is not msgspec.UNSET:
            raise Problem("invalid-parameter", "a statement cannot write to the past", field=name)


async def _streamed(
    call: Call, node_id: str, workers: QueryWorkers, ask: Ask, reads: StatementReads, gate: Gate
) -> web.StreamResponse:
    """Stream the rows.

    The answer begins with the first rows, so that most errors still get their own status.
    """
    response: web.StreamResponse | None = None
    count = 0

    async def take(lines: bytes) -> None:
        nonlocal response, count
        await reads.check(gate)
        response = response or await begin_stream(call, node_id)
        if lines:
            count += lines.count(b"\n")
            await response.write(rows_in_lines(lines))

    try:
        async with unless_client_leaves(call):
            await workers.answer(ask, reads.page, take)
        ending = b'{"rows":%d,"read_seq":%d}\n' % (count, reads.view.seq)
    except Exception as error:
        problem = problem_of(error)
        if response is None or problem is None:
            raise
        ending = b'{"problem":%b}\n' % problem.encoded()
        drop_tracebacks(error)
    response = response or await begin_stream(call, node_id)
    await response.write(ending)
    await response.write_eof()
    return response
