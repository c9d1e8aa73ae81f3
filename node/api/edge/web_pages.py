"""Protection against requests from other web sites (CSRF, DNS rebinding).

A node on loopback may accept requests without credentials, and a browser on the same machine would send it
requests of any web page. The sites in `cors_origins` may call the API, but not the console.
"""

from __future__ import annotations

import ipaddress
from functools import lru_cache
from urllib.parse import urlsplit

from aiohttp import hdrs, web

from node.api.edge.gate import Gate
from node.api.edge.route import Call
from node.config import Config, is_loopback
from node.problems import Problem

PREFLIGHT_CACHED_S = 600

_HOSTS_CACHED = 16
_API_PATHS = ("/v1/", "/version", "/openapi.json")


def preflight_response() -> web.Response:
    """Permit any request of an allowed site. Browsers ask without credentials."""
    headers = {
        "Access-Control-Allow-Methods": "GET, HEAD, POST, PUT, PATCH, DELETE",
        "Access-Control-Allow-Headers": "Authorization, *",  # The wildcard does not cover Authorization.
        "Access-Control-Max-Age": str(PREFLIGHT_CACHED_S),
    }
    return web.Response(status=204, headers=headers)


class WebPages:
    """Refuses requests from pages of other sites, unless the operator has allowed them."""

    def __init__(self, config: Config, gate: Gate) -> None:
        self._gate = gate
        self._is_local = is_loopback(config.http_host)
        self._names = {urlsplit(each.http_url).hostname for each in config.peers}
        self._is_known = lru_cache(_HOSTS_CACHED)(self._is_own)
        self._cors_headers = {
            each: {"Access-Control-Allow-Origin": each, "Access-Control-Expose-Headers": "*"}
            for each in config.cors_origins
        }

    def check(self, call: Call) -> None:
        """Check the headers Origin and Host, and set `call.cors_headers`. Raises Problem (cross-origin)."""
        headers = call.request.headers
        host = headers.get(hdrs.HOST, "")
        # Browsers send the page's site with its writes (RFC 6454, section 7).
        origin = headers.get(hdrs.ORIGIN)
        if self._cors_headers and call.request.raw_path.startswith(_API_PATHS):
            call.cors_headers = self._cors_headers.get(origin or "", {})
        if origin is not None and origin.partition("://")[2] != host and not call.cors_headers:
            detail = f"requests from {origin[:255]!r} are refused; cors_origins allows sites to call the API"
            raise Problem("cross-origin", detail, field="Origin")
        # With DNS rebinding, the site's name resolves to this machine, and Origin equals Host. So Host must
        # be a known name of this node.
        if self._is_local and not self._is_known(host) and self._gate.is_open:
            raise Problem(
                "cross-origin",
                f"{host[:255]!r} is not a name of this node, which accepts requests without credentials: use "
                "localhost or an address, or set access_control",
                field="Host",
            )

    def _is_own(self, host: str) -> bool:
        name = host if host.endswith("]") else host.rpartition(":")[0] or host
        # Names without a dot are local to this machine or its network: nobody else can register them.
        if "." not in name or name.endswith(".localhost") or name.lower() in self._names:
            return True
        try:
            ipaddress.ip_address(name.strip("[]"))
        except ValueError:
            return False
        return True
