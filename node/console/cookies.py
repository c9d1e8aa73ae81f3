"""The reader's token, in cookies that neither scripts nor other sites can use.

A browser keeps 4 KiB in a cookie, so a token that lists many groups takes several.
"""

from __future__ import annotations

from aiohttp import web

from node.api.edge.route import Call

_PATH = "/console"
_NAMES = ("stele-token", "stele-token-2", "stele-token-3", "stele-token-4")
_PART_LENGTH = 3_600

TOKEN_LENGTH_MAX = len(_NAMES) * _PART_LENGTH
"""The longest token that fits in the cookies, whose shared header must stay below HEADER_SIZE_BYTES_MAX."""


def stored_token(call: Call) -> str:
    """The token in a request's cookies; empty if there is none."""
    return "".join([call.request.full.cookies.get(name, "") for name in _NAMES])


def store_token(response: web.Response, token: str, origin: str) -> None:
    """Replace the browser's token with one of up to TOKEN_LENGTH_MAX characters, or with none.

    `origin` is the browser's, because TLS may end at a proxy.
    """
    for number, name in enumerate(_NAMES):
        if part := token[number * _PART_LENGTH :][:_PART_LENGTH]:
            is_secure = origin.startswith("https:")
            response.set_cookie(name, part, path=_PATH, httponly=True, samesite="Strict", secure=is_secure)
        else:
            response.del_cookie(name, path=_PATH, httponly=True, samesite="Strict")
