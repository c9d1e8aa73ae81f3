"""Answers to queries that several replicas have computed and signed."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Annotated, cast
from urllib.parse import urlencode

import msgspec
from msgspec import UNSET, Meta, UnsetType

from node import limits
from node.api.edge.answers import Response, WholeAnswer, begin_stream
from node.api.edge.bodies import Bodies
from node.api.edge.connection import Connection
from node.api.edge.forward import Forwarder
from node.api.edge.gate import Gate
from node.api.edge.parameters import (
    COSIGNERS_LENGTH_MAX,
    Cosignatures,
    Cosigners,
    ReadQuery,
    Seq,
    Size,
    Time,
    TimedQuery,
    Timeout,
)
from node.api.edge.route import JSON, Call, Content, Routes
from node.api.edge.sender import HttpSender
from node.api.v1.queries import ask_of, parse_statement
from node.api.v1.schemas import QueryBody
from node.problems import Problem
from node.query.messages import StatementRequest
from node.service.cosigned_answers import CosignedAnswers, Question
from node.trust.quorum import CosignerQuorum, QuorumInvalid
from stele.format.errors import InvalidTime
from stele.format.times import format_time, parse_time
from stele.wire.documents import AnswerSignatures
from stele.wire.query_time import TIMEOUT

ROUTES = Routes("queries", "/v1/ledgers/{ledger}/query")

_BODY_SIZE_BYTES_MAX = 2 * limits.QUERY_SIZE_BYTES_MAX
_RUN_TIMEOUT_S = limits.QUERY_SLOT_TIMEOUT_S + limits.QUERY_TIMEOUT_S
_PROBLEMS = (
    "table-unknown",
    "table-dropped",
    "query-invalid",
    "query-too-large",
    "client-gone",
    "ledger-importing",
    "not-sealed",
    "not-cosigned",
)


class CosignedQuery(TimedQuery, kw_only=True, frozen=True):
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""
    signers: Annotated[
        str,
        Meta(
            max_length=COSIGNERS_LENGTH_MAX,
            description="The keys of the replicas that must sign the answer, written as `cosigners`. By "
            "default, a majority of the replicas.",
        ),
    ] = ""
    large: Annotated[
        bool,
        Meta(
            description=f"Allow {limits.COSIGNED_ROWS_MAX:,} rows and {limits.COSIGNED_SIZE_BYTES_MAX >> 20} "
            "MiB, instead of the limits of a query. Verifiers of 0.3.0 refuse receipts above 64 MiB."
        ),
    ] = False


class QuestionQuery(ReadQuery, kw_only=True, frozen=True):
    timeout_s: Timeout | UnsetType = UNSET


class CosignedQueryBody(QueryBody, kw_only=True, frozen=True):
    """A PartiQL statement that only reads, with its `parameters` and their `types`."""


class QuestionBody(QueryBody, kw_only=True, frozen=True):
    """A query for a replica to run and sign, as of block `read_seq`.

    `size` is the number of blocks in the checkpoint. `as_of` is the time that selected the block. With
    `scans`, the plan uses neither indexes nor statistics.
    """

    size: Size
    read_seq: Seq
    as_of: Time | None = None
    scans: bool = False


@ROUTES(
    "POST",
    "/cosigned",
    "The receipt, with the rows.",
    permission="verify",
    by_table=True,
    only_reads=True,
    body=CosignedQueryBody,
    body_size_bytes_max=_BODY_SIZE_BYTES_MAX,
    content=Content(JSON, {"type": "object"}),
    work_timeout_s=2 * _RUN_TIMEOUT_S,
    problems=(*_PROBLEMS, "cosigners-unknown", "replicas-disagree", "log-key-missing"),
)
async def post_cosigned_query(
    call: Call,
    query: CosignedQuery,
    bodies: Bodies,
    answers: CosignedAnswers,
    forwarder: Forwarder,
    gate: Gate,
) -> Response:
    """Run a query on several replicas, and return the answer with their signatures.

    The answer is a receipt that can be verified offline. It shows nothing of documents outside its rows.
    """
    asked, _ = await parse_statement(call, bodies, CosignedQueryBody)
    try:
        quorum = CosignerQuorum.parse(query.signers) if query.signers else None
    except QuorumInvalid as error:
        raise Problem("invalid-parameter", str(error), field="signers") from error
    sender = HttpSender(call, answers.statements.writer, gate.check)
    ask_replica = partial(_ask_replica, call, forwarder)
    answers.statements.workers.allowed.check(query.asked_timeout_s)
    ask = ask_of(call, asked, query.asked_timeout_s)
    ask = _large(ask) if query.large else ask
    with answers.results.holding() as held:
        pieces = await answers.receipt(sender, call.reading(query), query, quorum, ask, ask_replica, held)
        if held.is_large:
            return await _sent_in_pieces(call, answers.node_id, pieces)
        return WholeAnswer(b"".join(pieces), 200, {"Content-Type": JSON})


def _large(ask: StatementRequest) -> StatementRequest:
    rows_max, size_bytes_max = limits.COSIGNED_ROWS_MAX, limits.COSIGNED_SIZE_BYTES_MAX
    return msgspec.structs.replace(ask, rows_max=rows_max, size_bytes_max=size_bytes_max)


async def _sent_in_pieces(call: Call, node_id: str, pieces: list[bytes]) -> Response:
    response = await begin_stream(call, node_id, JSON, {"Content-Length": str(sum(map(len, pieces)))})
    try:
        async with asyncio.timeout(limits.COSIGNED_SEND_TIMEOUT_S):
            for piece in pieces:
                await response.write(piece)
                await asyncio.sleep(0)  # A write does not yield while the client keeps up.
            await response.write_eof()
    except TimeoutError:
        cast(Connection, call.request.protocol).abort()
        raise ConnectionResetError("the client reads the answer too slowly") from None
    return response


async def _ask_replica(
    call: Call, forwarder: Forwarder, node_id: str, question: Question, ledger_id: bytes, min_seq: int
) -> tuple[int, bytes]:
    ask, size, read_seq, as_of = question
    body = QuestionBody(
        statement=ask.statement,
        parameters=tuple(ask.parameters),
        types=ask.types or UNSET,
        strict=ask.strict,
        size=size,
        read_seq=read_seq,
        as_of=as_of,
        scans=ask.scans,
    )
    members = msgspec.to_builtins(body)
    members |= {} if ask.postgres is None else ask.postgres.members()
    path = call.raw_path.partition("?")[0].rpartition("/")[0]
    target = f"{path}/signatures?consistency=snapshot&ledger_id={ledger_id.hex()}&min_seq={min_seq}"
    if ask.timeout_s is not None:
        target += f"&{urlencode({TIMEOUT: ask.timeout_s})}"
    return await forwarder.post_as(call, node_id, target, msgspec.json.encode(members))


@ROUTES(
    "POST",
    "/signatures",
    "The signed text and this node's signatures.",
    permission="verify",
    by_table=True,
    only_reads=True,
    leader="never",
    body=QuestionBody,
    body_size_bytes_max=_BODY_SIZE_BYTES_MAX + limits.SETTINGS_SIZE_BYTES_MAX,
    work_timeout_s=_RUN_TIMEOUT_S,
    problems=(*_PROBLEMS, "as-of-in-future", "block-unknown", "not-found"),
)
async def post_query_signatures(
    call: Call, query: QuestionQuery, bodies: Bodies, answers: CosignedAnswers, gate: Gate
) -> WholeAnswer[AnswerSignatures]:
    """Run a query on this node, and sign the answer without returning its rows.

    Nodes send this to each other for a cosigned query, with the credentials of their client.
    """
    asked, _ = await parse_statement(call, bodies, QuestionBody)
    if asked.read_seq >= asked.size:
        raise Problem("invalid-field", "read_seq must be below size", field="read_seq")
    try:
        as_of = None if asked.as_of is None else format_time(parse_time(asked.as_of))
    except InvalidTime as error:
        raise Problem("invalid-field", str(error), field="as_of") from error
    timeout_s = None if query.timeout_s is UNSET else query.timeout_s
    answers.statements.workers.allowed.check(timeout_s)
    # A replica keeps only the hash, so the limits are left to the node that has the client's request.
    ask = msgspec.structs.replace(_large(ask_of(call, asked, timeout_s)), scans=asked.scans)
    sender = HttpSender(call, answers.statements.writer, gate.check)
    signed = await answers.sign(sender, call.reading(query), Question(ask, asked.size, asked.read_seq, as_of))
    return WholeAnswer(msgspec.json.encode(signed), 200, {"Content-Type": JSON})
