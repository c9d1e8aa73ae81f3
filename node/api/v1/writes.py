"""POST …/writes: several independent writes in one HTTP request.

Each write is dispatched and answered like a separate request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import cast

import msgspec

from node import limits
from node.api.edge.answers import Response, WholeAnswer, begin_stream, encode
from node.api.edge.bodies import Bodies
from node.api.edge.carried import CarriedRequest, inherited_headers
from node.api.edge.connection import Connection
from node.api.edge.parameters import LedgerQuery, field_problem
from node.api.edge.problems import problem_response
from node.api.edge.request import Request
from node.api.edge.route import NDJSON, Call, Content, Routes
from node.config import Config
from node.ledger.chains import CURRENT_LINK, Link
from node.ledger.committer import CHAIN_INTERRUPTED
from node.problems import Problem
from stele.wire.writes import SingleWrite, Writes

ROUTES = Routes("transactions", "/v1/ledgers/{ledger}/writes")

_decode = msgspec.json.Decoder(Writes).decode
_NOT_REPEATED = frozenset(("Content-Type", "Connection", "Server"))


class Dispatch:
    """Holds the node's request handler, which is set later because it is built from the bound routes."""

    answer: Callable[[Request], Awaitable[Response]]


@ROUTES(
    "POST",
    "",
    "One line for each write, as soon as its outcome is known: `index`, `status`, `headers` and `body`.",
    permission="write",
    by_table=True,
    body=Writes,
    body_size_bytes_max=limits.WRITES_SIZE_BYTES_MAX,
    content=Content(NDJSON),
)
async def post_writes(
    call: Call, query: LedgerQuery, bodies: Bodies, dispatch: Dispatch, config: Config
) -> Response:
    """Send independent writes of documents, transactions and commits together.

    Each is checked, counted and answered as if it had been sent alone with this request's credentials. They
    run concurrently, except that a write with `follows` commits after the previous one. If that fails
    temporarily, it fails with `stream-gap`. A write without a line in the response may have happened.
    """
    writes = _parsed(await bodies.read(call)).writes
    if query.wanted_ledger:
        writes = [_of_ledger(each, query.wanted_ledger) for each in writes]
    lines, inherited = _Lines(call, len(writes)), inherited_headers(call)
    tasks: list[asyncio.Task[None]] = []
    loop = asyncio.get_running_loop()
    started_size_bytes, is_counted = 0, True
    try:
        for index, (write, link) in enumerate(zip(writes, _links(writes), strict=True)):
            if started_size_bytes > limits.CANONICAL_AT_ONCE_SIZE_BYTES_MAX:
                started_size_bytes = 0
                await bodies.slice()
            started_size_bytes += len(write.body)
            try:
                request = CarriedRequest(call, inherited, write, is_counted=is_counted)
            except Problem as problem:
                lines.add(index, problem_response(problem, call.request_id))
                if link is not None:
                    tasks.append(loop.create_task(link.skip()))
                continue
            is_counted = False
            tasks.append(loop.create_task(_answer(dispatch, request, link, index, lines)))
        return await lines.send(config.node_id)
    except asyncio.CancelledError:
        for task in tasks:
            task.cancel()
        raise
    finally:
        # Like single requests, writes that have begun go on when the client leaves.
        await asyncio.gather(*[task for task in tasks if not task.done()], return_exceptions=True)
        lines.release()


def _parsed(body: bytes) -> Writes:
    try:
        return _decode(body)
    except msgspec.ValidationError as error:
        raise field_problem(error) from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Problem("invalid-json", f"the body is not JSON: {error}") from error


def _of_ledger(write: SingleWrite, ledger_id: bytes) -> SingleWrite:
    """Add the parameter `ledger_id` to a write's URL, unless the URL has it."""
    path, _, query = write.target.partition("?")
    if "&ledger_id=" in f"&{query}":
        return write
    target = f"{path}?ledger_id={ledger_id.hex()}&{query}".removesuffix("&")
    return msgspec.structs.replace(write, target=target)


def _links(writes: list[SingleWrite]) -> list[Link | None]:
    """Chain each write that has `follows` to its predecessor. Independent writes get None."""
    links: list[Link | None] = [None] * len(writes)
    for index in range(1, len(writes)):
        if writes[index].follows:
            links[index - 1] = links[index - 1] or Link(None)
            links[index] = Link(links[index - 1])
    return links


async def _answer(
    dispatch: Dispatch, request: CarriedRequest, link: Link | None, index: int, lines: _Lines
) -> None:
    response: Response | None = None
    try:
        if link is not None:
            CURRENT_LINK.set(link)
            await link.wait()
        if link is not None and link.is_broken:
            response = problem_response(Problem("stream-gap", CHAIN_INTERRUPTED), request.carrier.request_id)
        else:
            response = await dispatch.answer(request)
    finally:
        if response is None:
            problem = Problem("outcome-unknown", "the write was interrupted")
            response = problem_response(problem, request.carrier.request_id)
        lines.add(index, response)
        if link is not None:
            link.is_broken = response.status == 429 or response.status >= 500
            link.release()


class _Lines:
    """Buffers the response of POST …/writes, a line per write, and sends ready lines together."""

    def __init__(self, call: Call, count: int) -> None:
        self._call = call
        self._connection = cast(Connection, call.request.protocol)
        self._missing = count
        self._unsent: list[bytes] = []
        self._unsent_size_bytes = 0
        self._has_unsent = asyncio.Event()
        self._is_held = False

    def add(self, index: int, response: Response) -> None:
        headers = {str(name): value for name, value in response.headers.items() if name not in _NOT_REPEATED}
        body = cast("WholeAnswer[msgspec.Struct]", response).body
        line = b'{"index":%d,"status":%d,"headers":%b,"body":%b}\n' % (
            index,
            response.status,
            encode(headers),
            body.strip() or b"null",
        )
        self._missing -= 1
        self._unsent.append(line)
        self._unsent_size_bytes += len(line)
        self._has_unsent.set()
        if self._connection.writing_paused:  # Count them among the responses that clients do not read.
            self._is_held = True
            self._connection.hold(self._unsent_size_bytes)

    def release(self) -> None:
        if self._is_held:
            self._connection.hold(0)

    async def send(self, node_id: str) -> Response:
        part = await self._next_part()
        if not self._missing:
            return WholeAnswer(part, 200, {"Content-Type": NDJSON})
        # The header stops nginx from holding lines back until the slowest write ends.
        response = await begin_stream(self._call, node_id, headers={"X-Accel-Buffering": "no"})
        while self._missing or self._unsent:
            await response.write(part)
            part = await self._next_part()
        await response.write_eof(part)
        return response

    async def _next_part(self) -> bytes:
        await self._has_unsent.wait()
        self._has_unsent.clear()
        part = b"".join(self._unsent)
        self._unsent, self._unsent_size_bytes = [], 0
        return part
