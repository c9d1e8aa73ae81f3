"""HTTP requests to the cluster: choice of endpoint, retries and deadlines.

Each call has one deadline. Until then, its request goes to the leader if known, to another endpoint
after a connection failure, and again with exponential backoff after a temporary error.
"""

from __future__ import annotations

import asyncio
import logging
import math
import ssl
import time
import weakref
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, nullcontext
from dataclasses import dataclass, fields, replace
from functools import lru_cache
from operator import attrgetter
from types import TracebackType
from typing import TYPE_CHECKING, cast
from urllib.parse import quote

import aiohttp
import msgspec
from yarl import URL

from stele.client.errors import (
    Invalid,
    OutcomeUnknown,
    ServerFailed,
    SteleError,
    Unauthenticated,
    Unavailable,
    error_of,
    parse_problem,
)
from stele.client.limits import ATTEMPT_TIMEOUT_S, CONNECT_TIMEOUT_S, TRANSACTIONS_OPEN_MAX
from stele.client.transport import retry
from stele.client.transport.batching import Batches, Destination, Queue, Reply
from stele.client.transport.connections import Connections, sent_once
from stele.client.transport.credentials import TokenSource, current_token
from stele.client.transport.hang_detection import SilenceWatch
from stele.client.transport.local import FolderConnector, user_of
from stele.client.transport.outcome import NodeHeaders, TunnelRefused, in_doubt, is_refusal
from stele.client.transport.proxies import reason_of
from stele.client.transport.request_limit import Window
from stele.client.transport.response import Answer, read_body
from stele.client.transport.route import Route, without_password
from stele.client.transport.write_order import DocumentName, Turn, WriteOrder
from stele.common.copies import CopyWarnings
from stele.wire.cluster import ClusterStatus
from stele.wire.ledgers import COPY_HEADER
from stele.wire.problem_rules import EXPIRED_RULE
from stele.wire.query_time import LONGEST, TIMEOUT, TIMEOUT_S_MAX, extra_wait_s

if TYPE_CHECKING:
    from stele.client.transport.conversion_wait import ConversionWait
    from stele.local.user import FolderUser

_logger = logging.getLogger("stele.client")

LEDGER_ID = "Stele-Ledger-Id"
"""The header with the id of the ledger that answered: names of deleted ledgers can be reused."""

_ELSEWHERE = (
    "not-a-member",
    "starting",
    "no-leader",
    "shutting-down",
    "clock-off",
    "not-caught-up",
    "stream-limit",
    "log-key-missing",
    "provider-unreachable",
    "read-log-failed",
)
"""Problems of one node that another node may not have."""

_PASSES_SOON = (*_ELSEWHERE, "leader-not-ready", "outcome-unknown")
"""Errors that clear once a leader is elected: in tenths of a second, though Retry-After is at least 1 s."""

_URLS_KEPT = 32

_CHECK_INCOMPLETE = "check-incomplete"
_CHECK_PARTS_MAX = 1_000
"""The most requests used to check a table's existing documents. A node checks for 20 seconds in each."""

_NOT_SENT = (
    "the request was not sent, because it waited for this client's other requests until its deadline: "
    "start fewer at once, or raise timeout_s"
)


def path_segment(text: str) -> str:
    """Any text as one segment of a path. The server refuses what is not UTF-8."""
    return quote(text, safe="", errors="surrogatepass")


def routed_to(ledger: str | None) -> dict[str, str]:
    """The header by which a proxy finds the cluster of a ledger that the path does not name."""
    return {} if ledger is None else {"Stele-Ledger": path_segment(ledger)}


# Not frozen: that would make each request several percent slower.
@dataclass(slots=True)
class Request:
    """One request, sent unchanged by every attempt.

    `path` begins with /v1 and is percent-encoded. `repeat`: False for a request that is not idempotent, and
    is therefore sent only once. `idempotency_key` is sent as a header and attached to errors. After
    `attempt_timeout_s` without an answer, the next attempt goes to another node. `leader_last`: prefer other
    nodes, which can answer just as well.
    """

    method: str
    path: str
    query: Mapping[str, str] | None = None
    body: bytes | None = None
    headers: Mapping[str, str] | None = None
    idempotency_key: str | None = None
    repeat: bool = True
    once: bool = False
    """If true, retry only when all earlier attempts certainly had no effect.

    A second execution could undo what other clients have changed since the first.
    """
    attempt_timeout_s: float = ATTEMPT_TIMEOUT_S
    leader_last: bool = False
    only_reads: bool = False
    """For a request that writes nothing although its method is not GET."""
    unrepeated: tuple[str, ...] = ()
    """Problems that are raised at once although they are temporary, because the caller handles them."""
    documents: Collection[DocumentName] = ()
    """The documents that this request writes. It commits after this client's earlier writes to them."""
    extra_wait_s: float = 0.0
    """How long an attempt may outlast the call's deadline. No attempt begins after the deadline."""
    checks_table: bool = False
    """Whether the node may validate a whole table, batch by batch. Each batch restarts the deadline."""
    answer_size_bytes_max: int | None = None
    """The largest response body accepted; None for ANSWER_SIZE_BYTES_MAX."""
    step: Callable[[], int] | None = None
    """For a write within a transaction: returns an attempt's number for the header Stele-Step."""

    @property
    def writes(self) -> bool:
        return self.method != "GET" and not self.only_reads

    def all_headers(self) -> dict[str, str]:
        headers = dict(self.headers or {})
        if self.idempotency_key is not None:
            headers["Idempotency-Key"] = self.idempotency_key
        if self.step is not None:
            headers["Stele-Step"] = str(self.step())
        if self.body is not None:
            headers.setdefault("Content-Type", "application/json")
        return headers

    def copy(self) -> Request:
        """A shallow copy. Far quicker than `replace`."""
        return Request(*_members_of(self))

    def with_parameter(self, name: str, value: str) -> Request:
        """The request with a further query parameter."""
        other = self.copy()
        other.query = {**(self.query or {}), name: value}
        return other

    def with_timeout(self, timeout_s: float | None) -> Request:
        """Return this request with a server-side statement timeout of `timeout_s`. Raises Invalid."""
        if timeout_s is None:
            return self
        if (
            type(timeout_s) is bool
            or not isinstance(timeout_s, int | float)
            or not 0 <= timeout_s <= TIMEOUT_S_MAX
        ):
            raise Invalid(f"a query's timeout must be 0 to {TIMEOUT_S_MAX} seconds, not {timeout_s!r}")
        extra_s = 0.0 if self.writes else extra_wait_s(timeout_s)
        return replace(
            self,
            query={**(self.query or {}), TIMEOUT: str(timeout_s or LONGEST)},
            attempt_timeout_s=self.attempt_timeout_s + extra_s,
            extra_wait_s=extra_s,
        )

    def url(self, endpoint: str) -> URL:
        return _url(endpoint + self.path, *(self.query or {}).items())


@lru_cache(_URLS_KEPT)
def _url(address: str, *query: tuple[str, str]) -> URL:
    """A URL keeps the parts that aiohttp has asked for, so a repeated request costs less."""
    return URL(address, encoded=True).with_query(query)


_members_of = attrgetter(*[each.name for each in fields(Request)])


def _tries_next_endpoint(request: Request, error: Exception) -> bool:
    """Whether to send a non-repeatable write to the next endpoint because this node is still starting.

    The node has not executed the write, and may need minutes to load a snapshot.
    """
    # Other requests are retried anyway, or ask about that node.
    return not request.repeat and request.method != "GET" and retry.slug_of(error) == "starting"


class _Call:
    """The outcome of a call's attempts. It has the last failure, and whether a write may have happened."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self._last: BaseException | None = None
        self.uncertain = False
        self.has_begun = False
        self.turn: Turn | None = None
        self.is_unsent = False
        """Whether the current attempt ended while its write was still queued for batching, and so unsent."""

    def __enter__(self) -> None:
        self.is_unsent = False

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is None:
            return
        cause = error.error if isinstance(error, retry.RetryLater) else error
        self.uncertain |= not self.is_unsent and not is_refusal(cause)
        if isinstance(cause, asyncio.CancelledError):
            return
        if isinstance(cause, TimeoutError) and isinstance(self._last, Unavailable):
            return  # The server's last answer says more than the silence after it.
        self._last = cause

    def may_repeat(self, error: Exception) -> bool:
        """Whether another attempt follows the one that raised `error`."""
        request, slug = self._request, retry.slug_of(error)
        if slug in request.unrepeated or (request.once and self.uncertain):
            return False
        is_safe = request.repeat or slug == "rate-limited"  # The node has refused it before any work.
        return is_safe and retry.passes(error)

    def explain(self, error: Exception) -> SteleError:
        """The error to raise: the last failure rather than "deadline passed"."""
        cause = error
        if isinstance(error, TimeoutError) and isinstance(self._last, Exception):
            cause = self._last
        elif isinstance(error, TimeoutError) and not self.has_begun:
            cause = Unavailable(_NOT_SENT)
        final = retry.final_error(cause)
        final.idempotency_key = self._request.idempotency_key
        if self._request.writes:
            final = in_doubt(final) if self.uncertain else final
            if isinstance(final, OutcomeUnknown) and (self._request.once or not self._request.repeat):
                final.retryable = False
            return final
        if isinstance(final, OutcomeUnknown):  # A node has lost the leader's response.
            final = Unavailable(str(final), problem=final.problem)
        final.may_have_happened |= self.uncertain and self._request.step is not None
        return final

    def answered(self, answer: Answer) -> Answer:
        """Add to a write's response its idempotency key, and whether an earlier attempt may have run.

        The error for a malformed response needs both.
        """
        if self._request.writes:
            answer.follows_doubt, answer.is_of_write = self.uncertain, True
            answer.idempotency_key = self._request.idempotency_key
        return answer


class Transport:
    """Connections to all endpoints, for one event loop at a time.

    `headers` are sent with every request. `timeout_s` is the deadline of a whole call.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        timeout_s: float,
        headers: Mapping[str, str] | None,
        tls: ssl.SSLContext | None = None,
        learns: bool = True,
        token: TokenSource | None = None,
        batch_writes: bool = True,
        folder: FolderUser | None = None,
    ) -> None:
        """Set up the transport without connecting.

        `learns`: also use nodes that the cluster names, and prefer the leader. `token` is called before each
        request. `folder`: an existing handle on a local ledger's folder; by default, one is made if needed.
        """
        self._token = token
        self._batch_writes = batch_writes
        self._batches = Batches()
        self._request_id = {k: v for k, v in (headers or {}).items() if k.lower() == "x-request-id"}
        self.route = Route(endpoints, learns=learns)
        self.timeout_s = timeout_s
        if folder is None and self.route.is_local:
            folder = user_of(self.route.endpoints[0])
        self._connections = Connections(headers, tls, folder)
        self.conversion: ConversionWait | None = None
        if folder is not None:
            from stele.client.transport import conversion_wait  # It needs Unix.

            self.conversion = conversion_wait.ConversionWait(folder.path)
        self._watch: SilenceWatch | None = None
        self._window = Window()
        self._order = WriteOrder()
        self._transactions = asyncio.Semaphore(TRANSACTIONS_OPEN_MAX)
        self._node_headers = NodeHeaders()
        self.copies = CopyWarnings()
        self.lazy_functions: weakref.WeakSet[object] = weakref.WeakSet()
        """Callbacks passed to `transact` that ran without reading their transaction's `id` or `read_seq`."""
        self._streams: dict[aiohttp.ClientResponse, asyncio.AbstractEventLoop] = {}
        self.closings = 0
        """The number of times the client was closed. Closing ends open streams; new requests reconnect."""

    async def close(self) -> None:
        self.closings += 1
        for response, loop in self._streams.copy().items():
            if loop is asyncio.get_running_loop():
                response.close()  # Closing its connection would not wake its reader.
        watch, self._watch = self._watch, None
        async with AsyncExitStack() as steps:  # Runs all steps, last first, also after a cancellation.
            steps.push_async_callback(self._connections.close)
            if watch is not None:
                steps.push_async_callback(watch.close)
            steps.push_async_callback(self._batches.close)

    async def __aenter__(self) -> Transport:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def until_served(self) -> None:
        """Wait until a local ledger has a node. Call this before a deadline begins.

        The node may first convert its folder, which takes minutes. Raises Unavailable and FolderUnusable.
        """
        if self.conversion is not None:
            connector = cast(FolderConnector, self._connections.session().connector)
            if not connector.is_served:
                await self.conversion.during(connector.until_served(), self.timeout_s)

    def converted_s(self) -> float:
        """When a call last waited for the conversion of a local ledger, by `time.monotonic`."""
        return -math.inf if self.conversion is None else self.conversion.seen_s

    def _watched(self) -> SilenceWatch:
        """Return the detector of hung endpoints. A new HTTP session gets a new detector and empty queues."""
        session = self._connections.session()
        if self._watch is None or self._watch.session is not session:
            self._watch = SilenceWatch(session, self.route)
            self._window = Window()  # Requests of a former event loop or process never leave theirs.
            self._batches = Batches()
            self._order = WriteOrder()
            self._transactions = asyncio.Semaphore(TRANSACTIONS_OPEN_MAX)
        return self._watch

    @asynccontextmanager
    async def transaction_turn(self) -> AsyncIterator[None]:
        """Context manager: hold one of the client's slots for open transactions, waiting if none is free.

        Without this limit, requests to begin thousands of transactions would delay the open ones until they
        expire. Raises Unavailable at the timeout.
        """
        await self.until_served()
        self._watched()
        turns = self._transactions
        try:
            async with asyncio.timeout(self.timeout_s):
                await turns.acquire()
        except TimeoutError as error:
            raise Unavailable(
                "the transaction was not begun, because it waited for this client's other transactions until "
                "its deadline: start fewer at once, or raise timeout_s"
            ) from error
        try:
            yield
        finally:
            turns.release()

    @asynccontextmanager
    async def write_turn(self, documents: Collection[DocumentName]) -> AsyncIterator[None]:
        """Context manager: wait for this client's earlier writes to `documents`, and block later writes.

        For a write that takes several requests; a single request sets `Request.documents`. Raises Unavailable
        at the timeout.
        """
        self._watched()
        order = self._order
        turn = order.join(documents)
        try:
            await self.until_served()
            try:
                async with asyncio.timeout(self.timeout_s):
                    await turn.ready()
            except TimeoutError as error:
                raise Unavailable(_NOT_SENT) from error
            yield
        finally:
            order.leave(turn)

    async def call(self, request: Request) -> Answer:
        """Send a request, retrying until it is answered or the deadline has passed.

        Raises SteleError.
        """
        if request.checks_table:
            return await self._continued(
                replace(request, unrepeated=(*request.unrepeated, _CHECK_INCOMPLETE))
            )
        call = _Call(request)
        if not request.documents:
            return await self._retried(call, request)
        self._watched()
        order = self._order
        call.turn = order.join(request.documents)
        try:
            return await self._retried(call, request)
        finally:
            order.leave(call.turn)

    async def _continued(self, request: Request) -> Answer:
        call = _Call(request)
        for _ in range(_CHECK_PARTS_MAX - 1):
            try:
                return await self._retried(call, request)
            except SteleError as error:
                if error.slug != _CHECK_INCOMPLETE:
                    raise
        return await self._retried(call, request)

    async def _retried(self, call: _Call, request: Request) -> Answer:
        failures = 0
        deadline_s = asyncio.get_running_loop().time() + self.timeout_s
        if self.conversion is not None:
            await self.until_served()
            left_s = self.conversion.seen_s + self.timeout_s - time.monotonic()
            deadline_s = max(deadline_s, asyncio.get_running_loop().time() + left_s)
        try:
            async with asyncio.timeout_at(deadline_s + request.extra_wait_s):
                # Not retry.attempts: tenacity would take a fifth of the processor time of a read.
                while True:
                    try:
                        return await self._attempt(call, request)
                    except Exception as error:
                        if not call.may_repeat(error) or asyncio.get_running_loop().time() >= deadline_s:
                            raise
                        failures += 1
                        wait_s = retry.wait_s(error, failures)
                    await asyncio.sleep(wait_s)
        except (SteleError, retry.RetryLater, *retry.CONNECTION_ERRORS) as error:
            raise call.explain(error) from error

    async def _attempt(self, call: _Call, request: Request) -> Answer:
        """Send one attempt, after earlier writes to its documents and within the concurrency limit.

        The retry of a write with an unknown outcome gets the next free slot.
        """
        if call.turn is not None and call.turn.blockers:
            if (answer := await self._in_chain(call, request, call.turn)) is not None:
                return call.answered(answer)
            await call.turn.ready()
        self._watched()
        window = self._window
        # The wait is not part of the attempt: nothing is sent, so nothing becomes uncertain.
        turn = await window.enter(first=call.uncertain)
        call.has_begun = True
        try:
            await self.refresh()
            with call:
                answer = await self._attempt_once(call, request)
        except BaseException as error:
            window.leave(turn, error)
            raise
        window.leave(turn, None)
        return call.answered(answer)

    async def _in_chain(self, call: _Call, request: Request, turn: Turn) -> Answer | None:
        """Try to send a write in one batch with the earlier writes to its documents.

        Returns the response, or None if the write must be sent separately.
        """
        queue = self._queue(request, await self._authorization())
        if queue is None or not turn.blockers:
            return None
        try:
            with call:
                reply = await self._in_batch(call, request, queue)
                return None if reply is None else self._accepted(*reply)
        finally:
            call.has_begun |= call.uncertain
            queue.withdraw(turn)

    async def _attempt_once(self, call: _Call, request: Request) -> Answer:
        async with asyncio.timeout(request.attempt_timeout_s):
            authorization = await self._authorization()
            queue = self._queue(request, authorization)
            if queue is None:
                return await self._alone(request, authorization)
            is_lone = queue.is_idle and not (call.turn is not None and call.turn.followers)
            reply = None if is_lone else await self._in_batch(call, request, queue)
            if reply is None:
                return await queue.alone(request.method, request.path, self._alone(request, authorization))
        return self._accepted(*reply)

    def _accepted(self, url: str, answer: Answer) -> Answer:
        """Return the response to one batched write if its status is 2xx; else raise the matching error."""
        self.route.answered(url, answer.headers.get("X-Stele-Node"))
        if not 200 <= answer.status < 300:
            raise self._refusal(url, answer)
        return answer

    async def _alone(self, request: Request, authorization: str | None) -> Answer:
        response = await self._response(request, None, authorization)
        try:
            body = await read_body(response, request.answer_size_bytes_max)
            return Answer(response.status, response.headers, body)
        finally:
            response.close()

    def _queue(self, request: Request, authorization: str | None) -> Queue | None:
        if not self._batch_writes or not request.writes:
            return None
        size_bytes = len(request.body or b"")
        return self._batches.queue(request.method, request.path, size_bytes, authorization, self._post_batch)

    async def _in_batch(self, call: _Call, request: Request, queue: Queue) -> Reply | None:
        """Send a write as part of a batch, and return its response; None if it must be sent alone."""
        headers = self._request_id | request.all_headers()
        headers.pop("Content-Type", None)
        held = queue.hold(
            request.method, request.path, request.query, headers, request.body or b"", call.turn
        )
        if held is None:
            return None
        try:
            reply = await held.replied()
        except BaseException:
            call.is_unsent = held.batch is None
            raise
        call.uncertain |= reply is None and held.batch is not None
        return reply

    @asynccontextmanager
    async def _post_batch(
        self, destination: Destination, body: bytes
    ) -> AsyncIterator[tuple[str, AsyncIterator[bytes]]]:
        ledger_path, authorization = destination
        async with asyncio.timeout(ATTEMPT_TIMEOUT_S), asyncio.timeout(None) as patience:
            request = Request("POST", ledger_path + "/writes", body=body)
            response = await self._response(request, None, authorization)
            try:
                with self.watching(response, patience):
                    yield self._sender(response) or str(response.url.origin()), response.content.iter_any()
            except (asyncio.CancelledError, *retry.CONNECTION_ERRORS):
                self.broke_off(response)
                raise
            finally:
                response.close()

    async def _authorization(self) -> str | None:
        """The Authorization header from the `token` callback, if any, which runs in the caller's context."""
        return None if self._token is None else f"Bearer {await current_token(self._token)}"

    @asynccontextmanager
    async def open(
        self, request: Request, *, body: AsyncIterator[bytes] | None = None
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Context manager: a response with status 2xx, its body unread.

        Tries every endpoint once before it raises the last connection error, whose cause is a TLS failure of
        another endpoint, if there was one. Any other status raises a typed error, wrapped in RetryLater if
        the server sent Retry-After.
        """
        response = await self._response(request, body, await self._authorization())
        self._streams[response] = asyncio.get_running_loop()
        try:
            yield response
        finally:
            del self._streams[response]
            # Closes the connection unless the body was read completely.
            response.close()

    async def _response(
        self, request: Request, body: AsyncIterator[bytes] | None, authorization: str | None
    ) -> aiohttp.ClientResponse:
        """Try the endpoints in order, and return a 2xx response that the caller must close. See `open`."""
        if authorization is not None:
            self._watched().session.headers["Authorization"] = authorization  # For its probes.
            request = request.copy()
            request.headers = {**(request.headers or {}), "Authorization": authorization}
        refusal: Exception | None = None
        tls_failure: aiohttp.ClientSSLError | None = None
        urls = self.route.order(time.monotonic(), leader_last=request.leader_last)
        send = self._send_watched if len(urls) > 1 else self._send
        for url in urls:
            try:
                response = await send(url, request, body)
            except retry.NEVER_CONNECTED as error:
                self.route.failed(url, time.monotonic())
                if isinstance(error, aiohttp.ClientSSLError):
                    tls_failure = error
                else:  # It may pass, so the request is repeated.
                    refusal = error
                continue
            except retry.CONNECTION_ERRORS:
                self.route.failed(url, time.monotonic())
                raise
            except aiohttp.ClientHttpProxyError as error:  # Also its answer for a node that is down.
                self.route.failed(url, time.monotonic())
                refusal = (Unavailable if error.status >= 500 else TunnelRefused)(
                    f"{url}: {reason_of(error)}"
                )
                continue
            except aiohttp.ClientError as error:
                raise ServerFailed(f"{url} does not answer as an HTTP server: {error}") from error
            except asyncio.CancelledError:
                # Timed out or cancelled. The endpoint may hang, or forward to a node that does.
                self.route.failed(url, time.monotonic())
                raise
            if (copy := response.headers.get(COPY_HEADER)) is not None:
                self.copies.note(request.path.removeprefix("/v1/ledgers/").partition("/")[0], copy)
            try:
                await self._check(url, response)
            except BaseException as error:
                response.close()
                if isinstance(error, Exception) and body is None and _tries_next_endpoint(request, error):
                    refusal = error
                    continue
                raise
            return response
        if refusal is not None and request.repeat and retry.passes(refusal):
            self._note_outage()
        if refusal is not None and tls_failure is not None:
            raise refusal from tls_failure
        raise refusal or tls_failure or ServerFailed("there is no endpoint to ask")

    def _note_outage(self) -> None:
        """Warn once if no endpoint has been reached for a while. A wrong port would look like a hang."""
        now_s = time.monotonic()
        if self.route.all_failed(now_s):
            _logger.warning(
                "warning: no node can be reached at %s; a call keeps trying until its deadline of %g s",
                ", ".join(map(without_password, self.route.order(now_s))),
                self.timeout_s,
            )

    async def _send_watched(
        self, url: str, request: Request, body: AsyncIterator[bytes] | None
    ) -> aiohttp.ClientResponse:
        """As `_send`. Raises TimeoutError if the endpoint hangs while another one answers."""
        async with asyncio.timeout(None) as patience:
            with self._watched().over(url, patience):
                return await self._send(url, request, body)

    async def _send(
        self, url: str, request: Request, body: AsyncIterator[bytes] | None
    ) -> aiohttp.ClientResponse:
        """Send a request, and return the response's head."""
        return await self._watched().session.request(
            request.method,
            request.url(url),
            data=body if body is not None else request.body,
            headers=request.all_headers(),
            allow_redirects=False,
            # Send a stream only after 100 Continue (RFC 9110 section 10.1.1), so that a refusal arrives
            # before the connection is full of unread lines.
            expect100=body is not None,
            middlewares=(sent_once,) if request.writes or request.step else None,
        )

    def watching(
        self, response: aiohttp.ClientResponse, patience: asyncio.Timeout
    ) -> AbstractContextManager[None]:
        """Context manager: fire the timeout `patience` if the node sending `response` stops responding."""
        url = self._sender(response)
        return nullcontext() if url is None else self._watched().over(url, patience)

    def may_renew(self, error: BaseException) -> bool:
        """Whether a stream that `error` has ended can resume, because the next request gets a new token."""
        return self._token is not None and isinstance(error, Unauthenticated)

    def broke_off(self, response: aiohttp.ClientResponse) -> None:
        """Record that the sender of `response` stopped.

        Other endpoints are preferred for a while.
        """
        url = self._sender(response)
        if url is not None:
            self.route.failed(url, time.monotonic())

    def _sender(self, response: aiohttp.ClientResponse) -> str | None:
        sender = str(response.url)
        urls = self.route.order(time.monotonic())
        return next((url for url in urls if sender.startswith(url + "/")), None)

    async def _check(self, url: str, response: aiohttp.ClientResponse) -> None:
        self.route.answered(url, response.headers.get("X-Stele-Node"))
        if not 200 <= response.status < 300:
            raise self._refusal(url, Answer(response.status, response.headers, await read_body(response)))
        if response.status == 204 and not self._node_headers.are_in(url, response.headers):
            raise ServerFailed(f"{url} has answered with the status 204, but without the headers of a node")
        if response.headers.get("Content-Type", "").startswith("application/json"):
            self._node_headers.note_result(url, response.headers)

    def _refusal(self, url: str, response: Answer) -> Exception:
        """The error for a response that is not a success."""
        problem = parse_problem(response.status, response.body, response.headers.get("X-Request-Id", ""))
        if problem.leader is not None:
            self.route.led_by(problem.leader)
        elif problem.slug in _ELSEWHERE:
            # The problem may be of this node alone: partitioned, or removed from the cluster.
            self.route.failed(url, time.monotonic())
        error = error_of(problem)
        if isinstance(error, Unauthenticated):
            error.awaits_renewal = self.may_renew(error) and problem.rule == EXPIRED_RULE
        error.ledger_id = response.headers.get(LEDGER_ID)
        after_s = retry.retry_after_s(response.headers.get("Retry-After"))
        if error.retryable and after_s is not None and problem.slug not in _PASSES_SOON:
            return retry.RetryLater(error, after_s)
        return error

    async def refresh(self) -> None:
        """Fetch the cluster's members and leader again if the cached routing information is out of date."""
        if not self.route.refresh_due(time.monotonic()):
            return
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                async with self.open(Request("GET", "/v1/cluster")) as response:
                    status = msgspec.json.decode(await read_body(response), type=ClusterStatus)
            self.route.learn(status, time.monotonic())
        except (
            SteleError,
            retry.RetryLater,
            msgspec.DecodeError,
            UnicodeDecodeError,
            RecursionError,
            *retry.CONNECTION_ERRORS,
        ):
            # Not an error: knowing the leader only saves a hop, and the request itself reports problems.
            self.route.refresh_failed(time.monotonic())
