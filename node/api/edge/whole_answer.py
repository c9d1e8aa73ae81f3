"""Responses that are complete in memory, and their bytes on the wire."""

from __future__ import annotations

import time
from collections.abc import MutableMapping
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from typing import Any, Generic, TypeAlias, TypeVar

import msgspec
from aiohttp import HttpVersion11, web
from aiohttp.http import RawRequestMessage

Shown = TypeVar("Shown", bound=msgspec.Struct)


class WholeAnswer(Generic[Shown]):
    """An HTTP response that is complete in memory. Its body is JSON of the type `Shown`.

    It replaces aiohttp's Response, which also supports chunks, compression and cookies, and would lower read
    throughput by a fifth.
    """

    __slots__ = ("body", "headers", "status")

    prepared = False

    def __init__(self, body: bytes, status: int, headers: MutableMapping[str, str]) -> None:
        self.body = body
        self.status = status
        self.headers = headers

    def take_bytes(self, request: RawRequestMessage, keep_alive: bool) -> bytes:
        """Return the whole response, and free the body. For `keep_alive`, see RFC 9112, section 9.3."""
        head = self.head()
        if request.version < HttpVersion11:
            head = head.replace(b"HTTP/1.1", b"HTTP/1.0", 1)
            if keep_alive:
                head = head[:-2] + b"Connection: keep-alive\r\n\r\n"
        elif not keep_alive:
            head = head[:-2] + b"Connection: close\r\n\r\n"
        body, self.body = self.body, b""
        return head if request.method == "HEAD" else head + body

    def head(self) -> bytes:
        """The status line and headers. Raises ValueError for a line break in a header."""
        given = "\r\n".join([*map(": ".join, self.headers.items()), ""])
        if given.count("\n") != len(self.headers):
            raise ValueError("a line break in a header")
        start, date = _STATUS_LINES[self.status], _date(time.time() // 1)
        return f"{start}Content-Length: {len(self.body)}\r\nDate: {date}\r\n{given}\r\n".encode()


Response: TypeAlias = WholeAnswer[Any] | web.StreamResponse
"""What a handler returns."""

_STATUS_LINES = {each.value: f"HTTP/1.1 {each.value} {each.phrase}\r\n" for each in HTTPStatus}


@lru_cache(1)
def _date(now_s: float) -> str:
    """The value of the header Date (RFC 9110, section 6.6.1)."""
    return formatdate(now_s, usegmt=True)
