"""Proofs for the browser, which verifies what a page shows.

These routes return the API's answers unchanged.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import aclosing

import msgspec
from aiohttp import web
from msgspec import UNSET, UnsetType

from node import limits
from node.api.edge.bodies import Bodies
from node.api.edge.parameters import Cosigners, Query, Seq, Version
from node.api.edge.problems import CONTENT_TYPE, problem_response
from node.api.edge.route import JSON, TEXT, Call, Content, Routes
from node.console.history import HISTORY_LIMIT
from node.console.own_api import OwnApi, Refused, address
from node.console.pages import HEADERS, ROOT, check_own_form
from node.problems import Problem

CONSOLE_PROOF_SIZE_BYTES_MAX = 8 << 20
"""The largest range proof that the query page checks."""

ROUTES = Routes("console", ROOT)

_ANSWER = Content(JSON, {"type": "object"})


class ProofQuery(Query, kw_only=True, frozen=True):
    version: Version | UnsetType = UNSET
    as_of_seq: Seq | UnsetType = UNSET
    cosigners: Cosigners = ""


class HistoryQuery(Query, kw_only=True, frozen=True):
    after: str | UnsetType = UNSET
    whole: bool = False
    """Whether to prove as many revisions as a receipt holds, instead of one page of history."""
    cosigners: Cosigners = ""


class CheckpointQuery(Query, kw_only=True, frozen=True):
    cosigners: Cosigners = ""


class CosignedQuery(Query, kw_only=True, frozen=True):
    cosigners: Cosigners = ""
    signers: Cosigners = ""
    as_of: str = ""
    as_of_seq: str = ""


class GrowthQuery(Query, kw_only=True, frozen=True, rename={"old": "from", "new": "to"}):
    old: Seq
    new: Seq


@ROUTES(
    "GET",
    "/ledgers/{ledger}/tables/{table}/documents/{key}/proof",
    "The document.",
    permission="public",
    content=_ANSWER,
)
async def get_document_proof(call: Call, query: ProofQuery, api: OwnApi) -> web.Response:
    """Get a document with its proof, or a proof of absence."""
    ledger, table, key = call.names
    version = None if query.version is UNSET else query.version
    return await _passed_on(
        call,
        api,
        *("ledgers", ledger, "tables", table, "documents", key),
        version=version,
        as_of_seq=None if query.as_of_seq is UNSET else query.as_of_seq,
        proof="true",
        cosigners=query.cosigners,
    )


@ROUTES(
    "GET",
    "/ledgers/{ledger}/tables/{table}/documents/{key}/history",
    "The revisions.",
    permission="public",
    content=_ANSWER,
)
async def get_history_proof(call: Call, query: HistoryQuery, api: OwnApi) -> web.Response:
    """Get the revisions that the console shows in a document's history, with their proof."""
    ledger, table, key = call.names
    return await _passed_on(
        call,
        api,
        *("ledgers", ledger, "tables", table, "documents", key, "history"),
        after=None if query.after is UNSET else query.after,
        limit=limits.PAGE_LIMIT_MAX if query.whole else HISTORY_LIMIT,
        proof="true",
        cosigners=query.cosigners,
    )


@ROUTES("GET", "/ledgers/{ledger}/blocks/{seq}/proof", "The block.", permission="public", content=_ANSWER)
async def get_block_proof(call: Call, query: CheckpointQuery, api: OwnApi) -> web.Response:
    """Get a block with its proof."""
    ledger, seq = call.names
    return await _passed_on(
        call, api, "ledgers", ledger, "blocks", seq, proof="true", cosigners=query.cosigners
    )


@ROUTES("GET", "/ledgers/{ledger}/checkpoint", "A note.", permission="public", content=Content(TEXT))
async def get_newest_checkpoint(call: Call, query: CheckpointQuery, api: OwnApi) -> web.Response:
    """Get the newest signed checkpoint."""
    (ledger,) = call.names
    return await _passed_on(call, api, "ledgers", ledger, "checkpoint", kind=TEXT, cosigners=query.cosigners)


@ROUTES(
    "GET",
    "/ledgers/{ledger}/description",
    "The ledger.",
    permission="public",
    content=_ANSWER,
    of_system_ledger=True,
)
async def get_ledger_description(call: Call, api: OwnApi) -> web.Response:
    """Get a ledger's id and size, by which the browser decides whether to read contents again."""
    (ledger,) = call.names
    return await _passed_on(call, api, "ledgers", ledger)


@ROUTES("GET", "/ledgers/{ledger}/growth", "The path.", permission="public", content=_ANSWER)
async def get_growth_proof(call: Call, query: GrowthQuery, api: OwnApi) -> web.Response:
    """Prove that a larger journal begins with a smaller one."""
    (ledger,) = call.names
    return await _passed_on(
        call, api, "ledgers", ledger, "proofs", "consistency", from_=query.old, to=query.new
    )


@ROUTES(
    "GET", "/ledgers/{ledger}/tables/{table}/description", "The table.", permission="public", content=_ANSWER
)
async def get_table_description(call: Call, api: OwnApi) -> web.Response:
    """Get the declaration and indexes by which the browser chooses a range proof."""
    ledger, table = call.names
    return await _passed_on(call, api, "ledgers", ledger, "tables", table)


@ROUTES(
    "POST",
    "/ledgers/{ledger}/tables/{table}/indexes/{index}/proof",
    "The lines of the proof.",
    permission="public",
    content=Content(TEXT),
    body=_ANSWER,
    body_size_bytes_max=limits.SETTINGS_SIZE_BYTES_MAX,
)
async def get_query_proof(call: Call, query: CheckpointQuery, api: OwnApi, bodies: Bodies) -> web.Response:
    """Get the proof of a range of a provable index."""
    check_own_form(call)
    ledger, table, index = call.names
    path = ("ledgers", ledger, "tables", table, "indexes", index, "proof")

    async def read() -> bytes:
        request, proof = await bodies.read(call), bytearray()
        async with aclosing(api.stream(call, *path, body=request, cosigners=query.cosigners)) as parts:
            async for part in parts:
                proof += part
                if len(proof) > CONSOLE_PROOF_SIZE_BYTES_MAX:
                    fact = f"the console checks at most {CONSOLE_PROOF_SIZE_BYTES_MAX >> 20} MiB of proof"
                    raise Problem("query-too-large", f"{fact}: add LIMIT, or use stele query --complete")
        return bytes(proof)

    return await _response(call, api, read, TEXT)


@ROUTES(
    "POST",
    "/ledgers/{ledger}/query/cosigned",
    "The receipt.",
    permission="public",
    content=_ANSWER,
    body=_ANSWER,
    body_size_bytes_max=2 * limits.QUERY_SIZE_BYTES_MAX,
    of_system_ledger=True,
)
async def get_cosigned_answer(call: Call, query: CosignedQuery, api: OwnApi, bodies: Bodies) -> web.Response:
    """Get the cosigned answer to a query, for the browser to verify."""
    check_own_form(call)
    (ledger,) = call.names
    given = {name: value for name, value in msgspec.structs.asdict(query).items() if value}

    async def read() -> bytes:
        target = address("ledgers", ledger, "query", "cosigned", **given)
        return await api.ask(call, "POST", target, await bodies.read(call))

    return await _response(call, api, read, JSON)


async def _passed_on(call: Call, api: OwnApi, *path: str, kind: str = JSON, **query: object) -> web.Response:
    return await _response(call, api, lambda: api.get_body(call, *path, **query), kind)


async def _response(call: Call, api: OwnApi, read: Callable[[], Awaitable[bytes]], kind: str) -> web.Response:
    status = 200
    try:
        async with api.admitted(call):
            body = await read()
    except Refused as refused:
        # A proof of absence is a successful answer here, so that the browser does not log an error.
        status = 200 if "proof" in refused.members else refused.status
        kind, body = CONTENT_TYPE, refused.body
    except Problem as problem:
        answer = problem_response(problem, call.request_id)
        answer.headers.update(HEADERS)
        return answer
    headers = {**HEADERS, "Content-Type": kind, "Cache-Control": "no-store"}
    return web.Response(body=body, status=status, headers=headers)
