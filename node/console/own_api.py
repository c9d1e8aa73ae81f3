"""Requests of the console to this node's own HTTP API.

They use the credentials of the browser, so a page shows only what its reader may see. The console has no
permissions of its own.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import quote, urlencode

import aiohttp
import msgspec
from cryptography.hazmat.primitives.hashes import SHA256

from consensus.wire.credentials import read_certificate
from node.access.http_tls import HttpTls
from node.access.node_requests import NodeRequests
from node.access.roles import NOBODY, Grant, Principal
from node.api.edge.connection import unless_client_leaves
from node.api.edge.gate import bearer_token
from node.api.edge.route import REPLAYED, Call
from node.config import Config
from node.console.cookies import stored_token
from node.problems import TYPE_PREFIX, Problem
from node.upkeep.open_files import connections_max
from stele.client.transport.route import is_downgrade
from stele.common.sockets import outgoing_socket
from stele.local.folder import open_folder, socket_path
from stele.wire import errors
from stele.wire.access import Whoami
from stele.wire.query_time import extra_wait_s

CONSOLE_CONNECTIONS_SHARE = 8
"""Bounds the console's pending requests to the API: the limit of connections, divided by this."""

CONSOLE_PAGES_PER_PRINCIPAL_MAX = 12
"""Pages of ledgers that one principal loads at once. Each may hold several answers of the API in memory."""

CONSOLE_ANSWER_TIMEOUT_S = 60.0
"""How long a console page waits for this node's API: twice the default timeout of a query.

The wait is extended for a query that requests a longer timeout.
"""

CONSOLE_MEMBER_TIMEOUT_S = 2.0
"""How long a page waits for the status of another member."""


class Refused(Exception):
    """The API answered with a problem."""

    def __init__(self, status: int, body: bytes) -> None:
        try:
            problem = msgspec.json.decode(body)
        except msgspec.DecodeError:
            problem = {}
        self.status = status
        self.body = body
        self.slug = str(problem.get("type", "")).removeprefix(TYPE_PREFIX)
        self.title = str(problem.get("title", "The node sent an unreadable answer"))
        self.detail = str(problem.get("detail", f"it answered with the status {status}"))
        self.members: dict[str, Any] = problem
        super().__init__(f"{self.slug}: {self.detail}")

    @property
    def problem(self) -> errors.Problem:
        return msgspec.convert({"type": ""} | self.members, errors.Problem)


class OwnApi:
    """A client of this node's API. `close` closes its connections."""

    def __init__(self, config: Config, node_requests: NodeRequests, tls: HttpTls | None) -> None:
        self._config = config
        self._node_requests = node_requests
        self._tls = tls
        self._waiting = 0
        self._loading: Counter[str] = Counter()
        self._session = aiohttp.ClientSession(
            connector=_connector(config),
            timeout=aiohttp.ClientTimeout(total=CONSOLE_ANSWER_TIMEOUT_S),
            cookie_jar=aiohttp.DummyCookieJar(),
            # The API takes aiohttp's own name for a released client, and omits keys and references.
            headers={"User-Agent": "stele-console"},
        )

    async def close(self) -> None:
        await self._session.close()

    @asynccontextmanager
    async def admitted(self, call: Call) -> AsyncIterator[None]:
        """Hold one of the user's slots for concurrent page loads. Raises Refused, Problem."""
        principal = (await self.get(call, "access", "whoami"))["principal"]
        if self._loading[principal] >= CONSOLE_PAGES_PER_PRINCIPAL_MAX:
            count = CONSOLE_PAGES_PER_PRINCIPAL_MAX
            raise Problem("overloaded", f"{principal} is loading {count} pages already: wait for them")
        self._loading[principal] += 1
        try:
            yield
        finally:
            self._loading -= Counter([principal])  # Also removes a count of zero.

    async def principal(self, call: Call) -> Principal:
        """The signed-in user and their grants, for hiding forbidden links. Raises Refused, Problem."""
        return principal_of(await self.get(call, "access", "whoami"))

    async def get(self, call: Call, *path: str, kind: Any = Any, **query: object) -> Any:
        """GET a resource, and decode its JSON as `kind`. Raises Refused, Problem.

        `path` are the segments after /v1.
        """
        return msgspec.json.decode(await self.get_body(call, *path, **query), type=kind)

    async def get_body(self, call: Call, *path: str, **query: object) -> bytes:
        """GET a resource as bytes. Raises Refused, Problem."""
        return await self.ask(call, "GET", address(*path, **query))

    async def stream(
        self, call: Call, *path: str, body: bytes | None = None, **query: object
    ) -> AsyncGenerator[bytes, None]:
        """GET a resource of any size, in parts; POST with a `body`. Raises Refused, Problem."""
        timeout = aiohttp.ClientTimeout(connect=CONSOLE_ANSWER_TIMEOUT_S, sock_read=CONSOLE_ANSWER_TIMEOUT_S)
        url, method = self._config.own_http_url, "GET" if body is None else "POST"
        async with self._opened(call, url, method, address(*path, **query), body, timeout=timeout) as answer:
            if answer.status >= 400:
                raise Refused(answer.status, await answer.read())
            async for part in answer.content.iter_any():
                yield part

    async def check_token(self, call: Call, token: str) -> None:
        """Check a token. Raises Refused (unauthenticated) if it is invalid, and Problem."""
        await self.ask(call, "GET", address("access", "whoami"), token=token)

    async def ask(
        self, call: Call, method: str, target: str, body: bytes | None = None, token: str | None = None
    ) -> bytes:
        """Send a request; return the body of a successful answer.

        `token` defaults to the browser's cookie. Raises Refused, and Problem when there is no answer.
        """
        status, answered = await self._send(call, self._config.own_http_url, method, target, body, token)
        if status >= 400:
            raise Refused(status, answered)
        return answered

    async def run_statement(
        self, call: Call, target: str, body: bytes, timeout_s: float | None, key: str | None = None
    ) -> tuple[bytes, bool]:
        """POST a statement to this node's API. Raises Refused, Problem.

        Returns the body, and whether an earlier request with the idempotency `key` has committed it.
        `timeout_s` is the statement's time limit. The statement is cancelled when the browser disconnects.
        """
        timeout = aiohttp.ClientTimeout(total=CONSOLE_ANSWER_TIMEOUT_S + extra_wait_s(timeout_s))
        opened = self._opened(call, self._config.own_http_url, "POST", target, body, timeout=timeout, key=key)
        async with unless_client_leaves(call), opened as answer:
            if answer.status >= 400:
                raise Refused(answer.status, await answer.read())
            return await answer.read(), REPLAYED in answer.headers

    async def ask_member(self, call: Call, url: str, target: str) -> tuple[int, bytes] | None:
        """GET a resource of another member: status and body, or None after a timeout."""
        if is_downgrade([self._config.own_http_url], url):
            return None
        try:
            async with asyncio.timeout(CONSOLE_MEMBER_TIMEOUT_S):
                return await self._send(call, url, "GET", target)
        except (Problem, TimeoutError):
            return None

    async def _send(
        self,
        call: Call,
        url: str,
        method: str,
        target: str,
        body: bytes | None = None,
        token: str | None = None,
    ) -> tuple[int, bytes]:
        async with self._opened(call, url, method, target, body, token) as answer:
            return answer.status, await answer.read()

    @asynccontextmanager
    async def _opened(
        self,
        call: Call,
        url: str,
        method: str,
        target: str,
        body: bytes | None = None,
        token: str | None = None,
        timeout: aiohttp.ClientTimeout | None = None,
        key: str | None = None,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        token = token or stored_token(call) or bearer_token(call)
        headers = {"X-Request-Id": call.request_id, **self._credentials(call, method, target, token)}
        headers |= {} if key is None else {"Idempotency-Key": key}
        own = url == self._config.own_http_url
        # The gate does not count pages, because it does not know their principal.
        if self._waiting >= connections_max() // CONSOLE_CONNECTIONS_SHARE:
            raise Problem("overloaded", "too many pages of the console are being loaded")
        self._waiting += 1
        try:
            async with self._session.request(
                method,
                url + target,
                data=body,
                headers=headers,
                ssl=self._trusted(own),
                allow_redirects=False,
                timeout=timeout or self._session.timeout,
            ) as answer:
                yield answer
        except (aiohttp.ClientError, TimeoutError) as error:
            raise Problem("overloaded", f"{url} does not answer the console: {error!r}") from error
        finally:
            self._waiting -= 1

    def _credentials(self, call: Call, method: str, target: str, token: str | None) -> Mapping[str, str]:
        """The headers that authenticate an API request as the console's user.

        They carry the user's token. A client certificate cannot be forwarded, so this node vouches for it.
        """
        if token:
            return {"Authorization": f"Bearer {token}"}
        if call.principal.name != NOBODY.name:
            return self._node_requests.headers(method, target, call.principal.name)
        return {}

    def _trusted(self, own: bool) -> Any:
        if self._tls is None or self._config.http_certificate_file is None:
            return True
        if own:
            # Accept this node's certificate, whichever hosts it names.
            return aiohttp.Fingerprint(
                read_certificate(self._config.http_certificate_file).fingerprint(SHA256())
            )
        return self._tls.client_context()


def principal_of(whoami: Mapping[str, Any]) -> Principal:
    """The user and their grants, from the response to GET /v1/access/whoami."""
    found = msgspec.convert(whoami, Whoami)
    grants = tuple(Grant(each.role, each.ledger, each.table) for each in found.grants)
    return Principal(found.principal, grants)


def _connector(config: Config) -> aiohttp.BaseConnector:
    if not config.is_local:
        return aiohttp.TCPConnector(limit=0, socket_factory=outgoing_socket)
    folder = open_folder(config.data_dir)
    try:
        return aiohttp.UnixConnector(str(socket_path(folder)), limit=0)
    finally:
        os.close(folder)


def address(*path: str, **query: object) -> str:
    """Build an API URL, omitting None values: `address("ledgers", limit=5)` is `/v1/ledgers?limit=5`."""
    target = "/".join(["/v1", *(quote(each, safe="$") for each in path)])
    given = {name.rstrip("_"): value for name, value in query.items() if value is not None}
    return f"{target}?{urlencode(given)}" if given else target
