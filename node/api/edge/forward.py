"""Forwards requests to the leader, streaming the body in both directions.

A request is forwarded once at most. An API token goes with it, and the leader checks it again. Client
certificates and signatures of Amazon's SDKs cannot be forwarded, so this node vouches for their principal.

A leader that hangs keeps its connections open. So a forwarded request is given up once another node leads,
instead of waiting until it times out. A query with an extended timeout continues while the former leader
answers probes.
"""

from __future__ import annotations

import asyncio
import io
import ssl
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, cast

import aiohttp
import msgspec
from aiohttp import web
from msgspec import UNSET
from multidict import CIMultiDict
from yarl import URL

from consensus.replica import Replica
from consensus.wire.handshake import PROTOCOL_VERSION_MAX
from node import limits
from node.access.aws_signature import parse_signature
from node.access.http_tls import HttpTls, expiry_s
from node.access.node_requests import HARDWARE_MAC, SCHEME, NodeRequests
from node.access.roles import ANONYMOUS, NOBODY, NODE, RESERVED
from node.api.edge.answers import Response, StreamedAnswer, WholeAnswer
from node.api.edge.bodies import BROKEN_BODY, accept_body, broken_off, check_encoding
from node.api.edge.carried import carried
from node.api.edge.connection import Connection, check_client, unless_client_leaves
from node.api.edge.problems import CONTENT_TYPE as PROBLEM_TYPE
from node.api.edge.problems import SERVER
from node.api.edge.route import (
    FORWARDED,
    FORWARDED_EXPIRY,
    FORWARDED_ID,
    FORWARDED_KEY,
    FORWARDED_REGION,
    Call,
)
from node.problems import TYPE_PREFIX, Problem
from stele.client.limits import HANDSHAKE_TIMEOUT_S
from stele.client.transport.connections import duplex_session, impatient_socket, sent_once

FORWARD_LEADER_POLL_S = 0.5
"""How often a forwarded request checks whether its leader still leads."""

WHOAMI_PATH = "/v1/access/whoami"
_LIVENESS_PATH = "/livez"

# Hop-by-hop headers (RFC 9110, section 7.6.1) and what aiohttp sets itself.
_NOT_PASSED = frozenset(
    (
        "accept-encoding",
        "connection",
        "content-encoding",
        "content-length",
        "date",
        "expect",
        "host",
        "keep-alive",
        "origin",  # Compared with Host where the request came in; the leader's host is another.
        "proxy-authenticate",
        "proxy-authorization",
        "server",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
        FORWARDED.lower(),
        FORWARDED_ID.lower(),
        FORWARDED_KEY.lower(),
        FORWARDED_REGION.lower(),
    )
)

# Answers up to this length are forwarded in one piece; longer ones are streamed.
_WHOLE_ANSWER_SIZE_BYTES_MAX = 64 << 10
_RELAY_BUFFERS_SIZE_BYTES = 2 << 20
"""An estimate of how much of the leader's response aiohttp and TLS buffer. They do not report the size."""

_NAMED_MAX = 3
"""The most voters whose addresses an error message lists."""


class Forwarder:
    """Forwards requests to the leader's HTTP address."""

    def __init__(
        self,
        node_id: str,
        replica: Replica,
        url_of_node: Callable[[str], str | None],
        new_transaction_id: Callable[[], bytes],
        node_requests: NodeRequests,
        tls: HttpTls | None,
        continue_trace: Callable[[CIMultiDict[str]], None] = lambda headers: None,
    ) -> None:
        """Create the HTTP client that forwards requests to the leader.

        `url_of_node` is called for each request, because members change. `continue_trace` adds the headers
        that link the leader's spans to this node's.
        """
        self._continue_trace = continue_trace
        self._tls = tls
        self._node_requests = node_requests
        self._new_transaction_id = new_transaction_id
        self._replica = replica
        self._node_id = node_id
        self.url_of_node = url_of_node
        self.unanswered: set[str] = set()
        """The nodes that have not responded since the last request to them began."""
        # There is at most one connection for each client (node/upkeep/open_files.py). With a smaller limit,
        # slow clients could occupy all connections, and block the others.
        self._session = duplex_session(
            connector=aiohttp.TCPConnector(limit=0, socket_factory=impatient_socket),
            auto_decompress=False,
            skip_auto_headers=("User-Agent",),  # Some responses depend on the caller's.
            cookie_jar=aiohttp.DummyCookieJar(),
            # RFC 9112, section 9.3.1 lets aiohttp resend a PUT, but here that would be a second revision.
            middlewares=(sent_once,),
        )

    async def close(self) -> None:
        await self._session.close()

    async def forward(self, call: Call, leader_id: str | None, body: bytes | None) -> Response:
        """Forward a request and return the leader's answer.

        Gives up if another node becomes leader before the answer. `body` is the whole body of a request that
        does not stream. Raises Problem (no-leader, outcome-unknown).
        """
        if not call.route.work_timeout_s:
            return await self._forward(call, leader_id, body)
        try:
            async with unless_client_leaves(call):
                return await self._forward(call, leader_id, body)
        except Problem as problem:
            if problem.slug != "client-gone" or call.streaming:
                raise
            # The leader may have committed it already. A half-closed client still reads the answer.
            detail = "the client closed the connection before the leader answered"
            raise Problem("outcome-unknown", detail, leader=leader_id or UNSET) from None

    async def _forward(self, call: Call, leader_id: str | None, body: bytes | None) -> Response:
        loop = asyncio.get_running_loop()
        patience = asyncio.timeout(None)
        timer: asyncio.TimerHandle | asyncio.Task[None]

        async def probe(node_id: str) -> None:
            while await self.is_alive(node_id):  # noqa: ASYNC110
                await asyncio.sleep(FORWARD_LEADER_POLL_S)
            patience.reschedule(loop.time())

        def look(replaced_before: bool) -> None:
            nonlocal timer
            if call.streaming and (call.only_reads or call.route.work_timeout_s):
                return  # A read that is being answered does not depend on the leader any more.
            replaced = self._replica.leader_id not in (None, leader_id)
            # A leader that stepped down still answers, and knows the outcome: allow it one more interval.
            if replaced and call.extra_wait_s and leader_id is not None:
                timer = loop.create_task(probe(leader_id))
            elif replaced and replaced_before:
                patience.reschedule(loop.time())
            else:
                timer = loop.call_later(FORWARD_LEADER_POLL_S, look, replaced)  # noqa: F821

        timer = loop.call_later(FORWARD_LEADER_POLL_S, look, False)
        try:
            async with patience:
                try:
                    return await self._pass_on(call, leader_id, body)
                finally:
                    timer.cancel()
                    del look  # It references itself: the cycle would keep the request's body.
        except TimeoutError:
            if not patience.expired() or call.streaming:
                raise
        slug = "no-leader" if call.only_reads else "outcome-unknown"
        detail = f"the leader, {leader_id}, stopped answering and was replaced"
        raise Problem(slug, detail, leader=self._replica.leader_id or UNSET)

    def _url_of_leader(self, call: Call, leader_id: str | None) -> tuple[str, str]:
        """The leader's id and URL. Raises Problem (no-leader, not-a-member)."""
        if leader_id is None or leader_id == self._node_id:
            self.check_membership()
            raise Problem("no-leader", _why_no_leader(self._node_id, self._replica))
        url = self.url_of_node(leader_id)
        if url is None:
            raise Problem(
                "no-leader",
                f"the leader is {leader_id}, and this node does not know its address",
                leader=leader_id,
            )
        if call.header(FORWARDED) is not None:
            raise Problem(
                "no-leader",
                f"the request was already forwarded once, and the leader is {leader_id}",
                leader=leader_id,
            )
        return leader_id, url

    def check_membership(self) -> None:
        """Raise Problem (not-a-member) on a removed node, whose data is outdated."""
        membership = self._replica.membership
        if self._node_id in membership.retired and membership.get(self._node_id) is None:
            voters = membership.voters[:_NAMED_MAX]
            others = " or ".join(self.url_of_node(each.id) or each.http for each in voters)
            raise Problem(
                "not-a-member",
                f"{self._node_id} was removed from the cluster; send requests to a member, such as {others}",
            )

    async def ask_who(self, call: Call) -> tuple[int, bytes]:
        """Ask the leader who sends this request (GET /v1/access/whoami).

        Returns status and body of its answer. Raises Problem (no-leader, not-a-member).
        """
        leader_id, url = self._url_of_leader(call, self._replica.leader_id)
        headers = {"Accept-Encoding": "identity", "X-Request-Id": call.request_id, FORWARDED: self._node_id}
        headers |= {
            name: sent for name in ("Authorization", HARDWARE_MAC) if (sent := call.header(name)) is not None
        }
        if "Authorization" not in headers and call.principal.name != NOBODY.name:
            headers |= self._vouch("GET", WHOAMI_PATH, call.principal.name)
        self.unanswered.add(leader_id)
        try:
            timeout = aiohttp.ClientTimeout(total=limits.READ_TIMEOUT_S)
            async with (
                self._until_replaced(leader_id),
                self._session.get(
                    URL(url + WHOAMI_PATH),
                    headers=headers,
                    timeout=timeout,
                    ssl=self._trusted(),
                    allow_redirects=False,
                ) as answer,
            ):
                self.unanswered.discard(leader_id)
                _check_vouch_accepted(call, answer.status)
                return answer.status, await answer.read()
        except (aiohttp.ClientError, TimeoutError, UnicodeError) as error:
            raise Problem(
                "no-leader",
                f"the leader, {leader_id}, must admit this request, and did not answer at {url}: {error}",
                leader=self._replica.leader_id or UNSET,
            ) from error

    @asynccontextmanager
    async def _until_replaced(self, leader_id: str) -> AsyncIterator[None]:
        """Interrupt the `async with` block with TimeoutError if a node other than `leader_id` leads."""

        async def watch() -> None:
            while self._replica.leader_id in (None, leader_id):  # noqa: ASYNC110
                await asyncio.sleep(FORWARD_LEADER_POLL_S)
            patience.reschedule(asyncio.get_running_loop().time())

        async with asyncio.timeout(None) as patience:
            watching = asyncio.create_task(watch())
            try:
                yield
            finally:
                watching.cancel()

    async def _pass_on(self, call: Call, leader_id: str | None, whole: bytes | None) -> Response:
        leader_id, url = self._url_of_leader(call, leader_id)
        if call.route.body is not None:
            check_encoding(call)
        if call.route.transacts:
            open_transaction = call.named("tx")
            call.tx = bytes.fromhex(open_transaction) if open_transaction else self._new_transaction_id()
        body = _Body(call)
        self.unanswered.add(leader_id)
        try:
            async with self._session.request(
                call.method,
                URL(url + call.raw_path, encoded=True),
                data=body.data() if whole is None else io.BytesIO(whole),
                headers=self._headers(call),
                allow_redirects=False,
                timeout=_timeout(call),
                ssl=self._trusted(),
            ) as upstream:
                body.answered(upstream)
                self.unanswered.discard(leader_id)
                _check_vouch_accepted(call, upstream.status)
                answer = await _relay(call, upstream)
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError, UnicodeError) as error:
            raise Problem(
                "no-leader", f"the leader, {leader_id}, cannot be reached: {error}", leader=leader_id
            ) from error
        except (aiohttp.ClientError, TimeoutError) as error:
            if call.streaming:
                raise
            if body.broke is not None:
                raise broken_off(body.broke, streamed=call.route.streams) from error
            if call.only_reads:
                raise Problem(
                    "no-leader", f"the leader, {leader_id}, did not answer: {error}", leader=leader_id
                ) from error
            raise Problem(
                "outcome-unknown", f"the leader, {leader_id}, broke off: {error}", leader=leader_id
            ) from error
        is_older = 0 < self._replica.versions().get(leader_id, 0) < PROTOCOL_VERSION_MAX
        if (
            is_older
            and isinstance(answer, WholeAnswer)
            and answer.headers.get("Content-Type") == PROBLEM_TYPE
        ):
            _explain(answer, leader_id)
        return answer

    async def is_alive(self, node_id: str) -> bool:
        """Whether another node answers a probe at its HTTP address."""
        return await self.get(node_id, _LIVENESS_PATH, limits.READ_TIMEOUT_S) is not None

    async def get(self, node_id: str, path: str, timeout_s: float) -> bytes | None:
        """GET `path` from another node; None without a 200 answer in time."""
        url = self.url_of_node(node_id)
        if url is None:
            return None
        headers = {"Accept-Encoding": "identity", **self._node_requests.headers("GET", path, NODE.name)}
        self.unanswered.add(node_id)
        try:
            timeout = aiohttp.ClientTimeout(total=timeout_s)
            async with self._session.get(
                URL(url + path, encoded=True),
                headers=headers,
                timeout=timeout,
                ssl=self._trusted(),
                allow_redirects=False,
            ) as answer:
                self.unanswered.discard(node_id)
                return await answer.read() if answer.status == 200 else None
        except (aiohttp.ClientError, TimeoutError, UnicodeError):  # The last: no host has such a name.
            return None

    async def post_as(self, call: Call, node_id: str, target: str, body: bytes) -> tuple[int, bytes]:
        """POST JSON to another node with the credentials of `call`. The caller limits the time.

        Returns status and body, or 0 and the reason for which there is no response.
        """
        url = self.url_of_node(node_id)
        if url is None:
            return 0, b"its address is unknown"
        headers = {"Accept-Encoding": "identity", "Content-Type": "application/json"}
        headers["X-Request-Id"] = call.request_id
        try:
            # The MAC of another node covers only the target that it has sent.
            if (sent := call.header("Authorization")) is not None and not sent.startswith(SCHEME):
                headers["Authorization"] = sent
            elif call.principal.name not in (NOBODY.name, ANONYMOUS.name):
                headers |= self._vouch("POST", target, call.principal.name)
            async with self._session.post(
                URL(url + target, encoded=True),
                data=io.BytesIO(body),
                headers=headers,
                timeout=_timeout(call),
                ssl=self._trusted(),
                allow_redirects=False,
            ) as answer:
                return answer.status, await answer.read()
        except (aiohttp.ClientError, TimeoutError, UnicodeError, Problem) as error:
            return 0, f"it cannot be asked: {error}".encode("utf-8", "replace")

    @property
    def can_vouch(self) -> bool:
        """Whether this node can authenticate itself to the others, which needs the log's current key."""
        return bool(self._node_requests.headers("GET", WHOAMI_PATH, NODE.name))

    def _trusted(self) -> ssl.SSLContext | bool:
        return True if self._tls is None else self._tls.client_context()

    def _vouch(self, method: str, target: str, principal: str) -> dict[str, str]:
        """The headers that name `principal` to the leader.

        Raises Problem (log-key-missing): the leader would answer 401, and clients do not retry that.
        """
        vouched = self._node_requests.headers(method, target, principal)
        if not vouched:
            raise Problem(
                "log-key-missing",
                "without the log's current key, this node forwards only requests with an API token; "
                "ask another node",
            )
        return vouched

    def _headers(self, call: Call) -> CIMultiDict[str]:
        headers = CIMultiDict(
            (name, value) for name, value in call.request.headers.items() if name.lower() not in _NOT_PASSED
        )
        headers[FORWARDED] = self._node_id
        signature = parse_signature(headers.get("Authorization", ""))
        if signature is not None:
            del headers["Authorization"]  # The signature covers the Host header of this node.
            headers[FORWARDED_KEY] = signature.key_id
            headers[FORWARDED_REGION] = signature.region
        if "Authorization" not in headers and call.principal.name != NOBODY.name:
            target = URL(call.raw_path, encoded=True).raw_path_qs  # As it is sent: without an empty query.
            headers.update(self._vouch(call.method, target, call.principal.name))
            certificate = cast(Connection, call.request.protocol).certificate
            if certificate is not None and signature is None:
                headers[FORWARDED_EXPIRY] = f"{expiry_s(certificate):.0f}"
        if call.tx is not None:
            headers[FORWARDED_ID] = call.tx.hex()
        # Content-Encoding is not forwarded, so the answer must not be compressed.
        headers["Accept-Encoding"] = "identity"
        headers["X-Request-Id"] = call.request_id
        self._continue_trace(headers)
        return headers


def _check_vouch_accepted(call: Call, status: int) -> None:
    """Raise Problem (log-key-missing) if the leader answers 401 for a valid client certificate.

    The two nodes have different log keys for a moment after a rotation, and clients do not retry a 401.
    A stream keeps its 401: the leader may have committed a part of it, which a retry would repeat.
    """
    is_certified = call.header("Authorization") is None and call.principal.name not in RESERVED
    if status != 401 or not is_certified or call.route.streams:
        return
    certificate = cast(Connection, call.request.protocol).certificate
    if certificate is not None and time.time() < expiry_s(certificate):
        raise Problem(
            "log-key-missing",
            "the leader does not accept this node's log key yet; repeat the request. If this persists, "
            "compare their clocks and keys",
        )


def _why_no_leader(node_id: str, replica: Replica) -> str:
    """Explain why this node knows no leader, and what to do."""
    if replica.membership.members:
        return "no leader is known; an election takes a second or two"
    if replica.must_rejoin:
        return (
            f"{node_id} has lost its database, and no leader has sent it a copy "
            '(docs/runbooks/damage.md, "The database is missing")'
        )
    return f"{node_id} waits to be added to a cluster: stele cluster add {node_id}"


def _timeout(call: Call) -> aiohttp.ClientTimeout:
    # A bulk stream pauses as long as its sender does; the leader enforces the limit.
    silence_s = limits.BULK_IDLE_TIMEOUT_S if call.route.streams else limits.FORWARD_ANSWER_TIMEOUT_S
    silence_s += call.route.work_timeout_s + call.extra_wait_s
    return aiohttp.ClientTimeout(
        total=None,
        sock_connect=HANDSHAKE_TIMEOUT_S,
        sock_read=silence_s,
    )


class _Body:
    """The body of a forwarded request.

    `broke` is set when the sender, not the leader, broke off.
    """

    def __init__(self, call: Call) -> None:
        self._call = call
        self.broke: Exception | None = None
        self._answer: aiohttp.ClientResponse | None = None

    def answered(self, answer: aiohttp.ClientResponse) -> None:
        """Keep the leader's response, to close it if the client aborts, or has aborted, its upload."""
        self._answer = answer
        self._close_if_broken()

    def _close_if_broken(self) -> None:
        if self.broke is not None and self._answer is not None:
            # The leader began to answer during the body, and now waits for the rest of it.
            self._answer.close()

    def data(self) -> bytes | AsyncIterator[bytes] | None:
        request = self._call.request
        if not request.body_exists:
            return None
        if request.content.is_eof() and request.content.exception() is None:
            return request.content.read_nowait(-1)
        return self._read_on()

    async def _read_on(self) -> AsyncIterator[bytes]:
        await accept_body(self._call)
        try:
            while chunk := await self._call.request.content.readany():
                yield chunk
            try:
                check_client(self._call)
            except Problem as problem:
                # Omit the end of the body, so that the leader does not take it for complete.
                raise ConnectionResetError(problem.detail) from problem
        except BROKEN_BODY as error:
            self.broke = error
            self._close_if_broken()
            raise


def _explain(answer: WholeAnswer[Any], leader_id: str) -> None:
    """Add an upgrade hint to an error response from a leader with an older version.

    Raises Problem (upgrade-incomplete) if the leader does not know the route.
    """
    problem = msgspec.json.decode(answer.body)
    if problem["type"] == f"{TYPE_PREFIX}route-unknown":
        detail = f"the leader, {leader_id}, has an older version, which does not support this request"
        raise Problem("upgrade-incomplete", f"{detail}. Nothing was written. Upgrade all nodes first")
    if answer.status in (400, 422):
        problem["detail"] += (
            f"; the leader, {leader_id}, has an older version: upgrade it to use new features"
        )
        answer.body = msgspec.json.encode(problem)


async def _relay(call: Call, upstream: aiohttp.ClientResponse) -> Response:
    headers = CIMultiDict(
        (name, value) for name, value in upstream.headers.items() if name.lower() not in _NOT_PASSED
    )
    length = upstream.content_length
    if call.method == "HEAD" or upstream.status in (204, 304):
        if length is not None:
            headers["Content-Length"] = str(length)
        return web.Response(status=upstream.status, headers=headers)
    if carried(call) or (length is not None and length <= _WHOLE_ANSWER_SIZE_BYTES_MAX):
        return WholeAnswer(await upstream.read(), upstream.status, headers)
    headers["Server"] = SERVER
    response = StreamedAnswer(call, upstream.status, headers)
    if length is not None:
        response.content_length = length
    await response.begin()
    connection = cast(Connection, call.request.protocol)
    connection.relayed_size_bytes = min(length or _RELAY_BUFFERS_SIZE_BYTES, _RELAY_BUFFERS_SIZE_BYTES)
    try:
        async for chunk in upstream.content.iter_any():
            await response.write(chunk)
    finally:
        connection.relayed_size_bytes = 0
    await response.write_eof()
    return response
