"""Answers the requests of log shippers: 200 only when every record is committed."""

from __future__ import annotations

import asyncio
import base64
import logging
import ssl
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from http import HTTPStatus

from aiohttp import web

from stele.client import SteleError
from stele.receiver import limits
from stele.receiver.bodies import Bodies
from stele.receiver.connections import Connections
from stele.receiver.destination import Destination
from stele.receiver.errors import Malformed, Refusal, TryLater
from stele.receiver.json_records import json_records
from stele.receiver.metrics import Metrics
from stele.receiver.otlp_encodings import Encoding, Json, Protobuf
from stele.receiver.otlp_records import otlp_records
from stele.receiver.records import WARNINGS, KeyRules, Record, whole_body
from stele.receiver.writing import Writing
from stele.runner.listening import Address, Listener, listening_sockets

_OTLP_PATH = "/v1/logs"
_HEALTH_CHECKS = (("GET", "/health"), ("HEAD", "/health"), ("HEAD", "/"))
"""The health check routes. Not `GET /`: a redirected sender would take its 200 for an acknowledgement."""
_HEADERS = {
    HTTPStatus.UNAUTHORIZED: {"WWW-Authenticate": 'Bearer, Basic realm="stele"'},
    HTTPStatus.METHOD_NOT_ALLOWED: {"Allow": "POST"},
    HTTPStatus.SERVICE_UNAVAILABLE: {"Retry-After": str(limits.RETRY_AFTER_S)},
}
_DENIALS = {"unauthenticated": HTTPStatus.UNAUTHORIZED, "forbidden": HTTPStatus.FORBIDDEN}
"""The status for each denial by a node. A proxy's denial is not passed on: senders would drop records."""

_logger = logging.getLogger("stele.receiver")


class Receiver:
    def __init__(
        self,
        destination: Destination,
        rules: KeyRules,
        tls: ssl.SSLContext | None = None,
        *,
        connections_max: int = limits.CONNECTIONS_MAX_DEFAULT,
    ) -> None:
        self._destination, self._rules, self._tls = destination, rules, tls
        self.metrics, self._bodies = Metrics(), Bodies()
        self._connections = Connections(self._respond, tls, connections_max, self.metrics)
        self._slots = asyncio.Semaphore(limits.WRITING_REQUESTS_MAX)
        self._splitter = ThreadPoolExecutor(1)
        self._quiet_until_s: dict[HTTPStatus | str, float] = {}
        self.metrics.connections.set_function(lambda: len(self._connections))
        self.metrics.connections_max.set(connections_max)
        self.metrics.waiting_bytes.set_function(lambda: self._bodies.waiting_bytes)

    async def listen(self, address: Address) -> Listener:
        """Open the listening sockets at `address`. Raises OSError and TlsMissing."""
        return Listener(listening_sockets(address, self._tls))

    async def serve(self, listener: Listener) -> None:
        """Serve until cancelled."""
        try:
            await self._connections.serve(listener.sockets)
        finally:
            self._splitter.shutdown(wait=False, cancel_futures=True)
            await self._destination.close()

    async def _respond(self, request: web.BaseRequest) -> web.Response:
        if (request.method, request.path) in _HEALTH_CHECKS:
            return web.json_response({})
        # Also at a wrong path: OpenTelemetry's Collector shows a refusal's message only in its own encoding.
        is_protobuf = request.path != "/" and request.content_type == Protobuf.content_type
        encoding = Protobuf() if is_protobuf else Json()
        status, message = await self._outcome(request, encoding)
        self.metrics.requests.labels(status.value).inc()
        if status != HTTPStatus.OK and self._may_warn(status, limits.WARNING_INTERVAL_S):
            _logger.warning("answered %d to %s: %s", status, request.remote, message)
        body = encoding.success if status == HTTPStatus.OK else encoding.status(message)
        return web.Response(
            status=status, body=body, content_type=encoding.content_type, headers=_HEADERS.get(status)
        )

    async def _outcome(self, request: web.BaseRequest, encoding: Encoding) -> tuple[HTTPStatus, str]:
        try:
            await self._store(request, encoding)
        except Refusal as refusal:
            return refusal.status, str(refusal)
        except SteleError as error:
            return _DENIALS.get(error.slug or "", HTTPStatus.SERVICE_UNAVAILABLE), str(error)
        except Exception:
            _logger.exception("a request failed")
            return HTTPStatus.SERVICE_UNAVAILABLE, "internal error; see the receiver's log"
        return HTTPStatus.OK, ""

    async def _store(self, request: web.BaseRequest, encoding: Encoding) -> None:
        _check_route(request, encoding)
        token = _token_of(request)
        await self._destination.ledger(token)
        with ExitStack() as stack:
            body = await self._bodies.read(request, stack)
            try:
                async with asyncio.timeout(limits.TURN_TIMEOUT_S):
                    await self._slots.acquire()
            except TimeoutError:
                raise TryLater("too many requests wait to be committed") from None
            stack.callback(self._slots.release)
            writing = Writing(self._destination, token, self.metrics)
            try:
                records = await self._split(body, request, encoding)
            except Malformed as error:
                await writing.store(self._with_warnings(whole_body(body)))
                raise Malformed(f"{error}; the body was stored whole, as one record") from None
            del body  # The records have copies.
            await writing.store(self._with_warnings(records))

    async def _split(self, body: bytes, request: web.BaseRequest, encoding: Encoding) -> Iterator[Record]:
        if request.path == _OTLP_PATH:
            split = partial(otlp_records, encoding, body, self._rules)
        else:
            split = partial(json_records, body, self._rules, request.content_type)
        if len(body) <= limits.INLINE_SIZE_BYTES_MAX:
            return split()
        return await asyncio.get_running_loop().run_in_executor(self._splitter, split)

    def _with_warnings(self, records: Iterator[Record]) -> Iterator[Record]:
        counters = {reason: self.metrics.warnings.labels(reason) for reason in WARNINGS}
        for record in records:
            if record.warning:
                counters[record.warning].inc()
                if self._may_warn(record.warning, limits.CONTENT_WARNING_INTERVAL_S):
                    _logger.warning("record %s %s", record.key, WARNINGS[record.warning])
            if record.batch_field is not None:
                counters[reason := "batch-wrapped"].inc()
                if self._may_warn(reason, limits.CONTENT_WARNING_INTERVAL_S):
                    _logger.warning("record %s %s %.200r", record.key, WARNINGS[reason], record.batch_field)
            yield record

    def _may_warn(self, topic: HTTPStatus | str, interval_s: float) -> bool:
        if is_due := time.monotonic() >= self._quiet_until_s.get(topic, 0):
            self._quiet_until_s[topic] = time.monotonic() + interval_s
        return is_due


def _check_route(request: web.BaseRequest, encoding: Encoding) -> None:
    if request.path not in ("/", _OTLP_PATH):
        raise Refusal(HTTPStatus.NOT_FOUND, f"send JSON to the path /, and OTLP to {_OTLP_PATH}")
    if request.method != "POST":
        raise Refusal(HTTPStatus.METHOD_NOT_ALLOWED, "send records with POST")
    # Without access control, any page in a browser on this machine could add records.
    if "Origin" in request.headers:
        raise Refusal(HTTPStatus.FORBIDDEN, "web pages may not send records")
    if request.path == _OTLP_PATH and request.content_type != encoding.content_type:
        message = f"the Content-Type of OTLP is {Protobuf.content_type} or {Json.content_type}"
        raise Refusal(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, message)


def _token_of(request: web.BaseRequest) -> str | None:
    if (header := request.headers.get("Authorization")) is None:
        return None
    scheme, _, token = header.partition(" ")
    if scheme.lower() == "basic":
        try:
            user, _, password = base64.b64decode(token).decode("latin-1").partition(":")
        except ValueError:
            raise Refusal(HTTPStatus.UNAUTHORIZED, "the Basic credentials are not base64") from None
        return password or user
    if scheme.lower() != "bearer":
        raise Refusal(
            HTTPStatus.UNAUTHORIZED,
            "send the header Authorization: Bearer TOKEN, or the token as a Basic password",
        )
    return token
