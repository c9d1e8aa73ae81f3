"""Sub-requests of POST …/writes. The outer request is called their carrier."""

from __future__ import annotations

import re
from typing import cast

from aiohttp import StreamReader, web
from multidict import CIMultiDict, CIMultiDictProxy

from node import limits
from node.access.node_requests import HARDWARE_MAC
from node.api.edge.request import Request
from node.api.edge.route import FORWARDED, FORWARDED_EXPIRY, FORWARDED_KEY, Call
from node.problems import Problem
from stele.wire.writes import SingleWrite, is_write

_TRACE = ("traceparent", "tracestate")
_INHERITED = ("Authorization", HARDWARE_MAC, FORWARDED, FORWARDED_EXPIRY, FORWARDED_KEY, *_TRACE)
_OWN = frozenset(
    (
        "content-type",
        "idempotency-key",
        "if-match",
        "if-none-match",
        "stele-context",
        "stele-import",
        "stele-step",
        "x-request-id",
        *_TRACE,
    )
)
"""The headers that a sub-request of POST …/writes may set. Credentials come from the outer request."""

_TARGET = re.compile(f"[!-~]{{1,{limits.REQUEST_LINE_SIZE_BYTES_MAX}}}")
_VALUE = re.compile(rf"[^\x00-\x08\x0a-\x1f\x7f]{{0,{limits.HEADER_SIZE_BYTES_MAX}}}")


def inherited_headers(carrier: Call) -> CIMultiDict[str]:
    """The headers of a request that also apply to the requests in its body."""
    return CIMultiDict([(name, value) for name in _INHERITED if (value := carrier.header(name)) is not None])


class _Content:
    """A stand-in for aiohttp's StreamReader, for a request body that is already complete in memory."""

    __slots__ = ("_body",)

    def __init__(self, body: bytes) -> None:
        self._body = body

    def is_eof(self) -> bool:
        return True

    def exception(self) -> None:
        return None

    def read_nowait(self, size_bytes: int = -1) -> bytes:
        return self._body


class CarriedRequest(Request):
    """A sub-request of POST …/writes.

    Attributes of the connection come from the outer request, `carrier`.
    """

    __slots__ = ("body_exists", "carrier", "is_counted")

    body_exists: bool

    def __init__(
        self, carrier: Call, inherited: CIMultiDict[str], write: SingleWrite, *, is_counted: bool
    ) -> None:
        """Build a sub-request. With `is_counted`, it already counts towards the sender's limits.

        Raises Problem (invalid-field, invalid-header).
        """
        if not _TARGET.fullmatch(write.target) or not is_write(write.method, write.target):
            detail = (
                "method and target must name a write of one document, a transaction or a commit, with a "
                "percent-encoded path that follows the ledger's, such as PUT /tables/books/documents/emma"
            )
            raise Problem("invalid-field", detail, field="target")
        headers = inherited.copy()
        for name, value in write.headers.items():
            if name.lower() not in _OWN or not _VALUE.fullmatch(value):
                detail = f"a write may have only these headers, each of one line: {', '.join(sorted(_OWN))}"
                raise Problem("invalid-header", detail, field=name[:64])
            headers[name] = value.strip(" \t")
        self.headers = CIMultiDictProxy(headers)
        self.carrier = carrier
        self.is_counted = is_counted
        self.protocol = carrier.request.protocol
        self.message = carrier.request.message
        self.method = write.method
        self.raw_path = f"/v1/ledgers/{carrier.names[0]}{write.target}"
        self.body_exists = bool(write.body)
        self.content = cast(StreamReader, _Content(write.body.encode()))

    @property
    def full(self) -> web.BaseRequest:
        return self.carrier.request.full


def carried(call: Call) -> CarriedRequest | None:
    """The call's request if it is a sub-request of POST …/writes; otherwise None."""
    request = call.request
    return request if isinstance(request, CarriedRequest) else None
