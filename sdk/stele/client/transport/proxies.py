"""HTTP proxies from the environment. aiohttp's `trust_env` would also send passwords from ~/.netrc."""

from __future__ import annotations

import os
from ipaddress import ip_address
from typing import Any
from urllib.request import getproxies, proxy_bypass

from aiohttp import (
    ClientHandlerType,
    ClientHttpProxyError,
    ClientRequest,
    ClientResponse,
    ClientSession,
    TCPConnector,
)
from yarl import URL

from stele.client.errors import Invalid
from stele.common.sockets import outgoing_socket


def proxy_to_cluster() -> URL | None:
    """The proxy in STELE_PROXY. Raises Invalid.

    HTTPS_PROXY does not count: it usually leads out of the network in which the nodes are.
    """
    return _parsed(os.environ.get("STELE_PROXY"), "STELE_PROXY")


def service_session(**options: Any) -> ClientSession:
    """The HTTP client for a service outside Stele, with aiohttp's `options`.

    Each request takes the proxy of `proxy_to_service`, and so may raise Invalid.
    """
    if "connector" not in options:
        options["connector"] = TCPConnector(socket_factory=outgoing_socket)
    return ClientSession(middlewares=[_through_proxy], **options)


async def _through_proxy(request: ClientRequest, send: ClientHandlerType) -> ClientResponse:
    request.update_proxy(proxy_to_service(str(request.url)), None, None)
    return await send(request)


def proxy_to_service(url: str) -> URL | None:
    """The proxy for a service outside Stele: HTTP_PROXY, HTTPS_PROXY, NO_PROXY. Raises Invalid."""
    target = URL(url)
    if _is_loopback(target.host or "") or proxy_bypass(f"{target.host}:{target.port}"):
        return None
    return _parsed(getproxies().get(target.scheme), f"{target.scheme.upper()}_PROXY")


def reason_of(error: Exception) -> str:
    """Return an error's message. A proxy's refusal is reworded, because aiohttp's text shows the password."""
    if isinstance(error, ClientHttpProxyError):
        return f"the proxy refuses the connection with status {error.status}"
    return str(error) or type(error).__name__


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _parsed(text: str | None, variable: str) -> URL | None:
    if not text:
        return None
    try:
        proxy = URL(text if "://" in text else f"http://{text}")
    except ValueError:
        proxy = URL()
    if proxy.scheme not in ("http", "https") or not proxy.host:
        raise Invalid(f"{variable} must be a URL such as http://proxy.example:3128")
    return proxy
