"""Small HTTP servers that fail in ways a real node cannot be made to."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from aiohttp import ClientSession, web
from aiohttp.test_utils import TestServer
from yarl import URL

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@asynccontextmanager
async def serving(handler: Handler) -> AsyncIterator[str]:
    """The URL of a server on a free port of 127.0.0.1 that gives every request to `handler`."""
    application = web.Application(client_max_size=2**26)
    application.router.add_route("*", "/{path:.*}", handler)
    server = TestServer(application, host="127.0.0.1")
    await server.start_server()
    try:
        yield str(server.make_url("/")).rstrip("/")
    finally:
        await server.close()


@asynccontextmanager
async def proxying(url: str, handle: Callable[..., Awaitable[web.StreamResponse]]) -> AsyncIterator[str]:
    """The URL of a proxy for the node at `url`. `handle(request, body, forward)` answers each request."""
    async with ClientSession() as session:

        async def pass_on(request: web.Request) -> web.StreamResponse:
            body = await request.read()

            async def forward() -> web.Response:
                target = URL(url + request.raw_path, encoded=True)
                async with session.request(
                    request.method, target, data=body, headers=request.headers
                ) as sent:
                    return web.Response(
                        status=sent.status, body=await sent.read(), content_type=sent.content_type
                    )

            return await handle(request, body, forward)

        async with serving(pass_on) as own_url:
            yield own_url


def problem(slug: str, status: int, *, headers: dict[str, str] | None = None, **members: Any) -> web.Response:
    body = {"type": f"urn:stele:problem:{slug}", "title": slug, "status": status, "detail": slug, **members}
    return web.json_response(body, status=status, content_type="application/problem+json", headers=headers)


def drop(request: web.Request) -> web.Response:
    """Breaks the connection off without an answer."""
    assert request.transport is not None
    request.transport.abort()
    return web.Response()
