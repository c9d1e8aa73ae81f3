"""PartiQL statements on the tables of a ledger."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import partial
from typing import Annotated, TypeVar
from urllib.parse import unquote

import msgspec
from aiohttp import web
from msgspec import Meta

from node import limits
from node.access.roles import ANONYMOUS
from node.api.edge.answers import WholeAnswer
from node.api.edge.bodies import Bodies, StructType, document_problem
from node.api.edge.context import CONTEXT, sent_context
from node.api.edge.gate import Gate
from node.api.edge.parameters import TimedQuery, ViewQuery, field_problem
from node.api.edge.preconditions import idempotency_key, request_digest
from node.api.edge.route import IDEMPOTENCY_KEY, JSON, NDJSON, Call, Content, Header, Routes
from node.api.edge.sender import HttpSender, is_python_client
from node.api.v1.query_answers import answer_rows, streamed
from node.api.v1.schemas import QueryBody, SignedDocument, StatementBody
from node.background import on_thread
from node.config import Config
from node.problems import Problem
from node.query.messages import Postgres, StatementRequest
from node.service.statements import Commit, Statements
from node.service.views import Views
from node.service.writer import Signatures
from stele.format.errors import CanonicalError
from stele.format.names import OWN_LEDGERS
from stele.format.times import parse_time
from stele.query.postgres import tokens as postgres_tokens
from stele.query.syntax.tokens import may_change
from stele.query.values.parameters import exact_request
from stele.wire.documents import QueryRows
from stele.wire.postgres import (
    DEFAULT_STYLE,
    DEFAULT_ZONE,
    DIALECT,
    NOW_HEADER,
    USER_HEADER,
    WAITS_HEADER,
    Description,
    LastNumbers,
    TextRows,
    Waits,
)
from stele.wire.query_time import PROGRESS
from storage.commands import SignedOperation
from storage.view import View

ROUTES = Routes("queries", "/v1/ledgers/{ledger}/query")

LONG_NUMBERS_SIZE_BYTES_MAX = 256 << 10
"""The largest request whose parameters may be numbers with more digits than a float. It is parsed slowly."""

Body = TypeVar("Body", bound=QueryBody)


_PROGRESS = Header(
    PROGRESS,
    'In a streamed answer, add a line `{"documents_read": number}` each second.',
    "^true$",
    "true",
)


class StatementQuery(TimedQuery, kw_only=True, frozen=True):
    reads: Annotated[
        bool,
        Meta(
            description="Add the keys of the documents that a query has read, by table, including missing "
            "ones. Refused for more than 1,000 keys, for a streamed answer, and for a statement that "
            "writes."
        ),
    ] = False


@ROUTES(
    "POST",
    "",
    "All rows.",
    permission="verify",
    by_table=True,
    leader="asked",
    of_system_ledger=True,
    headers=(IDEMPOTENCY_KEY, CONTEXT, _PROGRESS),
    content=Content(NDJSON),
    body=StatementBody,
    body_size_bytes_max=2 * limits.QUERY_SIZE_BYTES_MAX + limits.COMMIT_SIZE_BYTES_MAX,
    work_timeout_s=limits.QUERY_SLOT_TIMEOUT_S + limits.QUERY_TIMEOUT_S + limits.STATEMENT_RERUNS_TIMEOUT_S,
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
        "constraint-violation",
        "write-once",
        "check-incomplete",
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
    statements: Statements,
    gate: Gate,
) -> WholeAnswer[QueryRows | TextRows] | web.StreamResponse:
    """Run a PartiQL statement.

    A query reads all tables as of one block. A statement that writes creates one block, or none if it fails,
    and returns the keys of the documents.

    With `Accept: application/x-ndjson`, rows are streamed as they are found, without a limit on their number,
    as lines `{"row": …}`. The last line is `{"rows": number, "read_seq": block}`, or `{"problem": …}` if the
    answer is incomplete. A row's line has `types` if they differ from those of the row before, and the last
    line may have `erased`, `warnings` and `notices`.

    In the dialect "postgres", the answer also has `columns` and `tag`, and its rows are arrays of texts. A
    stream begins with the line `{"columns": …}`, and its last line has the `tag`.
    """
    in_lines = NDJSON in (call.header("Accept") or "")
    asked, canonical = await parse_statement(call, bodies, StatementBody)
    changes = writes(asked)
    if query.reads and (changes or in_lines):
        detail = "only queries can list what they read, and only in an answer that is not streamed"
        raise Problem("invalid-parameter", detail, field="reads")
    reports = call.has_flag(_PROGRESS)
    statements.workers.allowed.check(query.asked_timeout_s, writes=changes)
    sender = HttpSender(call, statements.writer, gate.check)
    ask = ask_of(call, asked, query.asked_timeout_s)
    if changes:
        _check_present(call, query)
        if asked.signed and ask.postgres is not None:
            raise Problem("unsupported", "statements in PostgreSQL's dialect cannot be signed")
        repeat_key = idempotency_key(call)
        digest = b"" if repeat_key is None else request_digest(call, canonical)
        signed, context = signatures_of(asked.signed), sent_context(call)
        wanted = Commit(call.names[0], query.wanted_ledger, signed, repeat_key, digest, context)
        ask = msgspec.structs.replace(ask, now=ask.now or asked.now_us, new_keys=asked.new_keys)
        return answer_rows(call, await statements.commit(sender, ask, wanted), in_lines=in_lines)
    view = await views.view(call.reading(query))
    if isinstance(query.as_of, str):
        ask = msgspec.structs.replace(ask, as_of_us=parse_time(query.as_of))
    if in_lines:
        run = partial(statements.stream, sender, view, ask)
        return await streamed(call, config.node_id, run, reports=reports)
    return answer_rows(call, await statements.query(sender, view, ask, names_reads=query.reads))


class DescribeBody(QueryBody, kw_only=True, frozen=True):
    """A statement in the `dialect` "postgres", with its `parameter_types`. `parameters` are ignored."""


@ROUTES(
    "POST",
    "/describe",
    "The types.",
    permission="verify",
    by_table=True,
    only_reads=True,
    of_system_ledger=True,
    body=DescribeBody,
    body_size_bytes_max=2 * limits.QUERY_SIZE_BYTES_MAX,
    work_timeout_s=limits.QUERY_SLOT_TIMEOUT_S + limits.QUERY_TIMEOUT_S,
    problems=("query-invalid", "query-too-large", "client-gone"),
)
async def describe_query(
    call: Call, query: ViewQuery, bodies: Bodies, views: Views, statements: Statements, gate: Gate
) -> WholeAnswer[Description]:
    """Find the types of the parameters and columns of a statement in PostgreSQL's dialect. Nothing is run."""
    asked, _ = await parse_statement(call, bodies, DescribeBody)
    sender, view = HttpSender(call, statements.writer, gate.check), await views.view(call.reading(query))
    return await answer_description(call, statements, sender, view, asked)


async def answer_description(
    call: Call, statements: Statements, sender: HttpSender, view: View, asked: DescribeBody
) -> WholeAnswer[Description]:
    if not call.is_postgres:
        raise Problem("invalid-field", f'only the dialect "{DIALECT}" can be described', field="dialect")
    ask = msgspec.structs.replace(ask_of(call, asked), parameters=[])
    return WholeAnswer(await statements.describe(sender, view, ask), 200, {"Content-Type": JSON})


async def parse_statement(call: Call, bodies: Bodies, kind: type[Body]) -> tuple[Body, bytes]:
    """Read a statement's request body; return it decoded and as canonical JSON. Raises Problem."""
    body, canonical = await parse_exactly(call, bodies, kind)
    check_dialect(call, body)
    return body, canonical


def check_dialect(call: Call, body: QueryBody) -> None:
    """Note the dialect of a statement. Raises Problem if a field does not fit it."""
    call.is_postgres = body.dialect == DIALECT
    of_postgres = "parameter_types", "time_zone", "interval_style", "numbers"
    for name in ("types", "strict") if call.is_postgres else of_postgres:
        if getattr(body, name):
            raise Problem("invalid-field", f"{name} belongs to another dialect", field=name)
    if call.is_postgres and not all(each is None or type(each) is str for each in body.parameters):
        raise Problem(
            "invalid-field", "parameters must be texts or nulls in this dialect", field="parameters"
        )


async def parse_exactly(call: Call, bodies: Bodies, kind: type[StructType]) -> tuple[StructType, bytes]:
    """As `Bodies.parse`, but numbers keep all their digits."""
    try:
        return await bodies.parse(call, kind)
    except Problem as problem:
        if problem.slug != "invalid-number" or len(call.body or b"") > LONG_NUMBERS_SIZE_BYTES_MAX:
            raise
    try:
        canonical = await on_thread(partial(exact_request, await bodies.read(call)))
        return msgspec.json.decode(canonical, type=kind), canonical
    except CanonicalError as error:
        raise document_problem(error, call.route.body_size_bytes_max) from error
    except msgspec.ValidationError as error:
        raise field_problem(error) from error
    except (ValueError, RecursionError) as error:
        raise Problem("invalid-json", f"not JSON, or nested too deeply: {error}") from error


def writes(body: QueryBody) -> bool:
    """Whether a statement changes documents, tables or indexes."""
    return (postgres_tokens.may_change if body.dialect == DIALECT else may_change)(body.statement)


def ask_of(call: Call, body: QueryBody, timeout_s: float | None = None) -> StatementRequest:
    zone, style = body.time_zone or DEFAULT_ZONE, body.interval_style or DEFAULT_STYLE
    postgres = Postgres(body.parameter_types, zone, style) if body.dialect == DIALECT else None
    stated = unquote(call.request.headers.get(USER_HEADER, "")).replace("\0", "")
    now_us = None if postgres is None else call.request.headers.get(NOW_HEADER)
    if now_us is not None and not re.fullmatch("[1-9][0-9]{0,15}", now_us):
        raise Problem("invalid-header", f"{NOW_HEADER} must be a time in microseconds since 1970")
    return StatementRequest(
        body.statement,
        list(body.parameters),
        [],
        strict=body.strict,
        types=body.types or None,
        postgres=postgres,
        numbers=None
        if body.numbers is msgspec.UNSET
        else LastNumbers(body.numbers.current, body.numbers.last),
        now=None if now_us is None else int(now_us),
        timeout_s=timeout_s,
        user=stated if stated and call.principal.name == ANONYMOUS.name else call.principal.name,
        ledger=call.names[0],
        reads_all_digits=is_python_client(call) or call.header("User-Agent") == "stele-console",
        waits=None if postgres is None else _waits_of(call),
    )


def _waits_of(call: Call) -> Waits | None:
    try:
        return msgspec.json.decode(call.request.headers.get(WAITS_HEADER, "null"), type=Waits | None)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise Problem("invalid-header", f"{WAITS_HEADER} cannot be read: {error}") from error


def signatures_of(signed: Iterable[SignedDocument]) -> Signatures:
    return {
        (each.table, each.key): (bytes.fromhex(each.salt), SignedOperation(each.version, each.signed()))
        for each in signed
    }


def _check_present(call: Call, query: ViewQuery) -> None:
    """Raise Problem if a write targets a system ledger, or has `as_of` or `as_of_seq`."""
    if call.names[0] in OWN_LEDGERS:
        raise Problem("system-ledger", f"{call.names[0]} belongs to the cluster, and can only be read")
    for name in ("as_of_seq", "as_of"):
        if getattr(query, name) is not msgspec.UNSET:
            raise Problem("invalid-parameter", "a statement cannot write to the past", field=name)
