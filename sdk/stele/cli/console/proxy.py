"""Forwards a browser's requests from a loopback port to the web console of a local ledger.

Every path begins with a secret. A cookie would not do, because browsers send it to all ports of a host,
including those of other users. The console's links lack the secret, so a request that has the secret only in
its Referer is redirected to the same path with the secret in front. The pages' Referrer-Policy keeps that
header from other origins. The node never sees the secret.
"""

from __future__ import annotations

import logging
import re
import secrets
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import aiohttp
from aiohttp import web
from yarl import URL

from stele.client.errors import FolderUnusable
from stele.client.transport.connections import duplex_session
from stele.client.transport.local import FolderConnector

if TYPE_CHECKING:
    from stele.local.user import FolderUser

_SECRET_SIZE_BYTES = 16
_LINE_SIZE_BYTES_MAX = 1 << 16
"""Maximum size of an HTTP header line. It is large because browsers add other local programs' cookies."""
_SHUTDOWN_TIMEOUT_S = 0.5

_CONSOLE_PATH = re.compile(r"/console($|[/?])")
_KEYS_REQUEST = ("GET", "/v1/cluster/keys")
_REQUEST_HEADERS = ("Accept", "Content-Length", "Content-Type", "If-None-Match", "Origin")
_DROPPED_RESPONSE_HEADERS = ("connection", "keep-alive", "transfer-encoding", "set-cookie")
_OWN_HEADERS = {
    "Cache-Control": "no-store",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}


class _Proxy:
    def __init__(self, node: aiohttp.ClientSession, port: int) -> None:
        self._node = node
        # Not "localhost": another user could listen on the same port of ::1.
        self._host = f"127.0.0.1:{port}"
        self._origin = f"http://{self._host}"
        self._prefix = f"/{secrets.token_hex(_SECRET_SIZE_BYTES)}"
        self.root = self._origin + self._prefix

    async def answer(self, request: web.BaseRequest) -> web.StreamResponse:
        headers, path = request.headers, request.raw_path
        if headers.get("Host") == self._host and headers.get("Origin", self._origin) == self._origin:
            if self._has_secret(self._origin + path):
                return await self._forward(request, path.removeprefix(self._prefix))
            if self._has_secret(headers.get("Referer", "")):
                return web.Response(status=307, headers={**_OWN_HEADERS, "Location": self.root + path})
        return _refusal(403, "Open the whole address that `stele console` printed. It changes at each start.")

    def _has_secret(self, url: str) -> bool:
        wanted = f"{self.root}/".encode()
        return secrets.compare_digest(url.encode(errors="replace")[: len(wanted)], wanted)

    async def _forward(self, request: web.BaseRequest, path: str) -> web.StreamResponse:
        if not _CONSOLE_PATH.match(path) and (request.method, path) != _KEYS_REQUEST:
            return _refusal(404, "`stele console` serves only the console, not the API.")
        response = web.StreamResponse(headers=_OWN_HEADERS)
        try:
            async with self._node.request(
                request.method,
                URL(self._origin + path, encoded=True),  # Otherwise, /console/../v1 would become /v1.
                headers={name: request.headers[name] for name in _REQUEST_HEADERS if name in request.headers},
                data=request.content if request.body_exists else None,
                allow_redirects=False,
            ) as answer:
                response.set_status(answer.status)
                response.headers.update(answer.headers)
                for name in _DROPPED_RESPONSE_HEADERS:
                    response.headers.popall(name, None)
                if "Location" in answer.headers:
                    response.headers["Location"] = self.root + answer.headers["Location"]
                await response.prepare(request)
                async for part in answer.content.iter_any():
                    await response.write(part)
        except FolderUnusable as error:
            return _refusal(503, str(error))
        except aiohttp.ClientError:
            if not response.prepared:
                return _refusal(
                    502, "The folder's node did not answer. If you sent a write, it may be committed."
                )
            if request.transport is not None:
                request.transport.abort()  # The browser must discard an incomplete download.
        return response


def _refusal(status: int, text: str) -> web.Response:
    return web.Response(status=status, text=f"{text}\n", headers=_OWN_HEADERS)


def _omit_request(record: logging.LogRecord) -> bool:
    """Log only an error's class. The text of a parser's error quotes the request, with its secret."""
    if record.exc_info:
        record.msg, record.args = "stele: a request failed: %s", (type(record.exc_info[1]).__name__,)
        record.exc_info = None
    return True


@asynccontextmanager
async def serving_console(user: FolderUser) -> AsyncIterator[str]:
    """Serve a local ledger's web console on a free loopback port; yield its URL, which contains a secret."""
    log = logging.getLogger(__name__)
    log.addFilter(_omit_request)
    async with duplex_session(
        connector=FolderConnector(user, lambda _: None),
        timeout=aiohttp.ClientTimeout(),  # The node limits a request's time, and the browser can cancel it.
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        skip_auto_headers=["Accept-Encoding"],
    ) as node:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            proxy = _Proxy(node, listener.getsockname()[1])
            server = web.Server(
                proxy.answer,
                handler_cancellation=True,
                access_log=None,
                logger=log,
                max_line_size=_LINE_SIZE_BYTES_MAX,
                max_field_size=_LINE_SIZE_BYTES_MAX,
            )
            runner = web.ServerRunner(server, shutdown_timeout=_SHUTDOWN_TIMEOUT_S)
            await runner.setup()
            try:
                await web.SockSite(runner, listener).start()
                yield f"{proxy.root}/console/ledgers"
            finally:
                await runner.cleanup()
