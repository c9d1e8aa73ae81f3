"""Request dispatch: routing, forwarding, errors, and common headers."""

from __future__ import annotations

import asyncio
import gc
import itertools
import math
import os
import re
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import lru_cache
from time import perf_counter
from typing import Any, cast

import structlog
from aiohttp import web

from consensus.errors import InvariantBroken as ReplicationBroken
from consensus.errors import NotLeader
from consensus.replica import Replica
from node import limits
from node.access.read_log import ReadLog
from node.api.edge.answers import Response, WholeAnswer
from node.api.edge.bodies import Bodies
from node.api.edge.connection import Connection, check_client
from node.api.edge.context import check_context_is_taken
from node.api.edge.denials import Denials
from node.api.edge.failures import problem_of
from node.api.edge.forward import Forwarder
from node.api.edge.gate import Gate
from node.api.edge.logged_reads import with_reads_logged
from node.api.edge.parameters import parse_query
from node.api.edge.preconditions import mark_legacy_repeat, refuse_if_ignored
from node.api.edge.problems import problem_response_to
from node.api.edge.request import Request
from node.api.edge.route import FORWARDED, Call
from node.api.edge.router import Router
from node.api.edge.tracebacks import drop_tracebacks
from node.api.edge.unread import UnreadAnswers
from node.api.edge.web_pages import WebPages, preflight_response
from node.ledger.chains import CURRENT_LINK
from node.ledger.reads import Reads
from node.problems import Problem
from node.service.referencing import revealed
from node.service.stored_names import label_hint
from node.telemetry import Metrics
from stele.format.names import OWN_LEDGERS
from storage.errors import InvariantBroken, LedgerUnknown, StorageError, StorageFailed, TableUnknown
from storage.store import Store

SLOW_CLIENT_S = 1.0
"""A connection is slow if it still waits for its client this long after its request began."""

REQUEST_ID_LENGTH_MAX = 64

CONNECTIONS_PER_COLLECTION = 64
"""Run the garbage collector each time this many connections were lost.

Only those lost during a request or after much input count: each may have left a few MiB.
"""

DRAIN_QUIET_S = 1.0
"""How long a stopping node's listener, or one of its connections, stays open without a request."""

_log = structlog.get_logger("node.http")

_REQUEST_ID = re.compile(f"[!-~]{{1,{REQUEST_ID_LENGTH_MAX}}}")
_NO_ROUTE = "(none)"

_LEDGERS_NAMED_MAX = 10
_NAMED_AND_MISSING = frozenset(("ledger-unknown", "table-unknown", "block-unknown", "checkpoint-unknown"))

_SHORT_QUERY_LENGTH_MAX = 64
_parse_short_query = lru_cache(1_024)(parse_query)
"""`parse_query` with a cache, because most query strings are empty or have only a ledger's id."""

_SMALL_INPUT_SIZE_BYTES = 8 << 10
_FATAL = (InvariantBroken, StorageFailed, ReplicationBroken)
"""Errors that stop the node instead of being answered."""


@dataclass(eq=False, repr=False)
class Dispatcher:
    """Answers every request. `on_fatal` stops the process after a broken invariant.

    `problem_page` returns the page that shows a problem, or None for requests that get JSON.
    """

    node_id: str
    router: Router
    handlers: dict[str, Callable[[Call], Awaitable[Response]]]
    replica: Replica
    reads: Reads
    store: Store
    bodies: Bodies
    forwarder: Forwarder
    gate: Gate
    metrics: Metrics
    web_pages: WebPages
    denials: Denials
    read_log: ReadLog
    on_fatal: Callable[[BaseException], None]
    is_local: bool = False
    """Whether the node serves a local folder for `stele.local`. Errors may then list the ledgers' names."""

    problem_page: Callable[[Call, Problem], web.Response | None] = lambda _call, _problem: None

    def __post_init__(self) -> None:
        self._in_flight = 0
        # A random part makes the ids unique across restarts.
        self._request_ids = map(f"{self.node_id}-{os.urandom(4).hex()}-{{:x}}".format, itertools.count(1))
        self.metrics.requests_in_flight.set_function(lambda: self._in_flight)

    async def __call__(self, request: Request) -> Response:
        started = perf_counter()
        given = request.headers.get("X-Request-Id")
        request_id = given if given and _REQUEST_ID.fullmatch(given) else next(self._request_ids)
        call = Call(request, request_id, self.store)
        self._in_flight += 1
        try:
            response = await self._answer(call)
        except Exception as error:
            try:
                response = await self._failed(call, error)
            finally:
                if not isinstance(error, _FATAL):
                    drop_tracebacks(error)
        finally:
            if (broken := request.content.exception()) is not None:
                drop_tracebacks(broken)
            self._in_flight -= 1
            if call.counted_for is not None:
                self.gate.release(call)
            if call.reserved_bytes:
                self.bodies.release(call)
        if not response.prepared:
            call.add_common_headers(response.headers, self.node_id)
            if call.cors_headers is not None:
                call.add_cors_headers(response.headers)
        try:
            method, path = call.route.method, call.route.path
        except AttributeError:
            method = path = _NO_ROUTE
        self.metrics.request(method, path, response.status, perf_counter() - started)
        return response

    async def _answer(self, call: Call) -> Response:
        self.web_pages.check(call)
        if call.cors_headers and call.method == "OPTIONS":
            return preflight_response()
        if self._in_flight > limits.REQUESTS_IN_FLIGHT_MAX:
            raise Problem("overloaded", "too many requests at once", limit=limits.REQUESTS_IN_FLIGHT_MAX)
        if call.raw_path[0] != "/":
            # A server must also accept the absolute form of a target (RFC 9112, section 3.2.2).
            call.raw_path = call.request.full.rel_url.raw_path_qs
        path, _, query = call.raw_path.partition("?")
        self.router.resolve(call, path)
        await self.gate.admit(call)
        _check_request(call, query)
        deadline_s = 0.0
        while True:
            outcome: Response | NotLeader | Problem
            try:
                if deadline_s:  # Its sender may have lost access while it waited.
                    await self.gate.check_again(call)
                outcome = await self._attempt(call)
                if outcome.status != 503 or not _lacks_leader(outcome):
                    return outcome
            except (NotLeader, Problem) as error:
                if not _lacks_leader(error):
                    raise
                drop_tracebacks(error)
                outcome = error
            # Nothing was written. Wait while the leadership is transferred, unless another node does.
            now_s = asyncio.get_running_loop().time()
            deadline_s = deadline_s or now_s + limits.LEADER_WAIT_S
            is_final = call.streaming or call.route.streams or call.header(FORWARDED) is not None
            is_final |= CURRENT_LINK.get() is not None  # Writes of a chain would be repeated in any order.
            is_final |= call.extra_wait_s > 0 and call.age_s > limits.READ_TIMEOUT_S  # It may have run.
            if is_final or call.route.leader == "never" or now_s >= deadline_s:
                if isinstance(outcome, Exception):
                    raise outcome
                return outcome
            await asyncio.sleep(limits.LEADER_POLL_S)
            check_client(call)
            call.ledger_id = call.read_seq = call.tx = None

    async def _attempt(self, call: Call) -> Response:
        route = call.route
        if route.leader == "always" and not self.replica.is_leader:
            if CURRENT_LINK.get() is not None:  # It could overtake a predecessor that is queued here.
                raise NotLeader(self.replica.leader_id)
            return await self._pass_on(call)
        try:
            if self.read_log.is_on:
                return await with_reads_logged(self.read_log, call, self._handle)
            return await self._handle(call)
        except NotLeader:
            if route.leader == "always" or call.streaming:
                raise
            # The read needs the leader, whose answer has its own headers.
            call.ledger_id = call.read_seq = None
            return await self._pass_on(call)

    async def _pass_on(self, call: Call) -> Response:
        """Forward a request to the leader.

        Its body is read first: a slow upload would occupy a connection and memory of the leader.
        """
        body = None
        if call.request.body_exists and not call.route.streams:
            body = await self.bodies.read(call)
        answer = await self.forwarder.forward(call, self.replica.leader_id, body)
        if answer.status in (401, 403):  # The leader logs this node's address, and not the client's.
            self.denials.note(call, "unauthenticated" if answer.status == 401 else "forbidden")
        return answer

    async def _handle(self, call: Call) -> Response:
        """Call the handler, a second time if the first read may have been stale.

        Raises NotLeader for a read that only the leader can answer, and what the handler raises.
        """
        handle = self.handlers[call.route.operation_id]
        try:
            return await handle(call)
        except (Problem, StorageError) as error:
            if mark_legacy_repeat(call, error, self.store):
                return await handle(call)
            # Once the answer has begun, another one cannot follow on the connection.
            if call.streaming or not _may_exist_elsewhere(call, error):
                raise
            deleted_id = call.ledger_id if isinstance(error, LedgerUnknown) else None
        # This node may not have applied it yet. Only an up-to-date leader can say that it does not exist.
        await self.reads.strong()
        if deleted_id is not None:
            # The ledger was deleted during the request, which must not continue in one with the same name.
            self.store.check_identity(call.names[0], deleted_id)
        return await handle(call)

    async def _failed(self, call: Call, error: Exception) -> web.StreamResponse:
        if isinstance(error, _FATAL):
            self.on_fatal(error)
        if call.streaming:
            # The head has been sent, so only a reset connection can signal that the answer is incomplete.
            cast(Connection, call.request.protocol).abort()
            if not isinstance(error, ConnectionError):
                _log.warning("a response was aborted", request_id=call.request_id, error=repr(error))
            raise ConnectionResetError("the response was aborted") from error
        problem = problem_of(error)
        if problem is None:
            if isinstance(error, ConnectionError):
                raise ConnectionResetError("the client is gone") from error
            _log.error("a request failed", request_id=call.request_id, path=call.raw_path, exc_info=error)
            problem = Problem("internal-error", f"the server failed; its log has request {call.request_id}")
        if self.is_local and problem.slug == "ledger-unknown":
            names = [repr(each.name) for each in self.store.ledgers() if not each.name.startswith("$")]
            more = " and more" if len(names) > _LEDGERS_NAMED_MAX else ""
            problem.detail += f"; the folder has {', '.join(names[:_LEDGERS_NAMED_MAX]) or 'none'}{more}"
        if problem.slug == "table-unknown" and call.route.scope != "cluster" and not call.is_postgres:
            name = error.table if isinstance(error, TableUnknown) else call.named("table")
            if name and call.names[0] in self.store.machine.ledgers:
                problem.detail += label_hint(self.store.view(call.names[0]), call.principal, name)
        if call.names:
            problem = revealed(problem, call.principal, call.names[0])
        if problem.slug in ("unauthenticated", "forbidden"):
            self.denials.note(call, problem.slug)
        if call.read_seq is not None:
            problem.members["read_seq"] = call.read_seq
        if problem.slug == "outcome-unknown" and call.tx is not None:
            problem.members["tx"] = call.tx.hex()
        if call.is_postgres:
            problem.add_sqlstate()
        page = self.problem_page(call, problem)
        return problem_response_to(problem, call.request.full, call.request_id) if page is None else page


def _lacks_leader(outcome: Response | NotLeader | Problem) -> bool:
    """Whether a request failed for want of a leader, here or at the node that it was forwarded to."""
    if isinstance(outcome, Problem):
        return outcome.slug == "no-leader"
    if isinstance(outcome, WholeAnswer):
        return b'"urn:stele:problem:no-leader"' in outcome.body
    return isinstance(outcome, NotLeader)


def _may_exist_elsewhere(call: Call, error: Exception) -> bool:
    """Whether a stale read may have missed a ledger, table, block or checkpoint."""
    if not call.only_reads or call.route.leader == "never":
        return False
    if getattr(call.query, "consistency", None) == "strong":
        return False
    problem = problem_of(error)
    return problem is not None and problem.slug in _NAMED_AND_MISSING


def _check_request(call: Call, query: str) -> None:
    """Set `call.query`, and refuse what the route does not take. Raises Problem."""
    route, content = call.route, call.request.content
    if route.writes and call.names and call.names[0] in OWN_LEDGERS and not route.of_system_ledger:
        raise Problem("system-ledger", f"{call.names[0]} belongs to the cluster, and can only be read")
    check_context_is_taken(call)
    parse = _parse_short_query if len(query) <= _SHORT_QUERY_LENGTH_MAX else parse_query
    call.query = parse(route.query, query)
    refuse_if_ignored(call)
    if route.writes and content.is_eof() and not content.exception():
        check_client(call)


RequestHandler = Callable[[Request], Awaitable[Response]]

CANCEL_TIMEOUT_S = 1.0
"""How long a request may take to end when its connection shuts down, and again once it is cancelled."""

_POLL_S = 0.02


class HttpServer(web.Server):
    """Creates and tracks the connections. It is a `web.Server` only so that aiohttp's runner can stop it.

    It lives as long as the process. `answer` handles the requests, and is replaced while the node opens its
    store, so that clients keep their connections.
    """

    def __init__(self, answer: RequestHandler) -> None:
        self.answer = answer
        self.is_draining = False
        """Whether each connection is closed after its next answer."""

        self.last_request_s = -math.inf
        self._closed_connections = 0
        self._unread = UnreadAnswers()
        self._event_loop = asyncio.get_running_loop()
        self._open: dict[Connection, None] = {}
        """The connections that are open or still handle a request, the oldest first."""

        super().__init__(cast(Any, None))  # Connections call `answer` (request.py).

    def count_in(self, metrics: Metrics) -> None:
        """Report the bytes of unread responses, and the slow clients that are disconnected, in `metrics`."""
        self._unread.on_abort = metrics.slow_readers.inc
        metrics.unread_answers.set_function(lambda: self._unread.size_bytes)

    def admit(self, connection: Connection, transport: asyncio.Transport) -> None:
        """Track a new connection. Beyond the limit, close an idle or slow connection, or else the new one."""
        self._open[connection] = None
        if len(self._open) <= connection.connections_max:
            return
        # Each connection may hold a read buffer before any handler runs, so their number is bounded.
        idle = [each for each in self._open if each.is_idle]
        now_s = self._event_loop.time()
        slow = [each for each in self._open if each.waited_for_client_s(now_s) > SLOW_CLIENT_S]
        # If slow clients held most connections, all others would evict each other.
        if slow and (not idle or len(slow) > len(self._open) // 2):
            hosts = Counter(each.client_host for each in slow)
            max(slow, key=lambda each: (hosts[each.client_host], each.waited_for_client_s(now_s))).abort()
        elif idle:
            min(idle, key=Connection.idle_order).force_close()
        else:
            transport.abort()

    def release(self, connection: Connection) -> None:
        """Stop tracking a lost connection once its handler has ended."""
        if connection.task is None:
            self._open.pop(connection, None)
        else:
            connection.task.add_done_callback(lambda _: self._open.pop(connection, None))
        if not connection.is_answering and connection.received_size_bytes <= _SMALL_INPUT_SIZE_BYTES:
            return
        # A broken request or a refused body leaves the connection's buffers in reference cycles. Python
        # collects cycles by the number of objects, not by their size.
        self._closed_connections += 1
        if self._closed_connections % CONNECTIONS_PER_COLLECTION == 0:
            self._event_loop.call_soon(gc.collect)

    def __call__(self) -> Connection:  # type: ignore[override]
        return Connection(self, self._unread)

    # Stopping.

    async def drain(self, timeout_s: float) -> bool:
        """Wait for requests to stop arriving, and close each connection after its next response.

        New connections are still accepted. Returns False after DRAIN_QUIET_S without a request, and True if
        requests still arrive after `timeout_s`.
        """
        self.is_draining = True
        clock = self._event_loop.time
        deadline_s = clock() + timeout_s
        while (quiet_s := self.last_request_s + DRAIN_QUIET_S) > clock():
            if clock() >= deadline_s:
                return True
            await asyncio.sleep(min(quiet_s, deadline_s) - clock())
        return False

    async def close_connections(self) -> None:
        """Answer the last requests, and close connections that send none for DRAIN_QUIET_S.

        Call it when no more connections are accepted. Returns after SHUTDOWN_REQUESTS_TIMEOUT_S at the
        latest.
        """
        clock = self._event_loop.time
        deadline_s = clock() + limits.SHUTDOWN_REQUESTS_TIMEOUT_S
        await asyncio.sleep(_POLL_S)  # Until the last accepted connections are listed.
        while self._open and clock() < deadline_s:
            for each in list(self._open):
                if each.is_idle and each.idle_since_s + DRAIN_QUIET_S <= clock() and not each.has_input:
                    each.force_close()
            await asyncio.sleep(_POLL_S)

    async def end_requests(self) -> None:
        """Wait for the requests in progress, and cancel those that take over SHUTDOWN_REQUESTS_TIMEOUT_S."""
        deadline_s = self._event_loop.time() + limits.SHUTDOWN_REQUESTS_TIMEOUT_S
        busy = list(self._open)
        while busy := [each for each in busy if each.is_answering]:
            if self._event_loop.time() >= deadline_s:
                await asyncio.gather(*(each.shutdown(CANCEL_TIMEOUT_S) for each in busy))
                return
            await asyncio.sleep(_POLL_S)

    def pre_shutdown(self) -> None:
        """Close each connection after its current response. aiohttp's runner calls this, then `shutdown`."""
        for each in self._open:
            each.close()

    async def shutdown(self, timeout: float | None = None) -> None:
        """Close all connections, and cancel the requests that take over `timeout` seconds."""
        await asyncio.gather(*(each.shutdown(timeout) for each in self._open))
