"""OpenTelemetry tracing: spans for requests, on each node, and for commits.

Enabled when the environment names a collector (OTEL_EXPORTER_OTLP_ENDPOINT). Needs the packages of the extra
`tracing`.
"""

from __future__ import annotations

import asyncio
import logging
import os
import threading
from collections.abc import MutableMapping
from typing import Any

from node.api.edge.answers import Response
from node.api.edge.request import Request
from node.api.edge.server import RequestHandler
from node.config import ConfigInvalid
from node.telemetry import Observe
from stele.common.extras import install_advice

LAST_SPANS_TIMEOUT_S = 2.0
"""How long a stopping node waits for the collector of traces."""

_ENDPOINTS = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")
_QUOTING_LOGGERS = ("opentelemetry.trace", "opentelemetry.baggage", "opentelemetry.util.re")
"""Loggers whose warnings are suppressed, because they quote malformed headers.

Such headers may come from any client, or contain the trace collector's credentials.
"""


def tracing_is_wanted() -> bool:
    """Whether the environment names a collector, and tracing is not disabled."""
    return os.environ.get("OTEL_SDK_DISABLED", "").lower() != "true" and any(map(os.environ.get, _ENDPOINTS))


class Tracing:
    """Exports spans over OTLP from its own thread. Drops those beyond the buffer.

    Raises ConfigInvalid when the packages are not installed.
    """

    def __init__(self, node_id: str, version: str) -> None:
        try:
            from opentelemetry import propagate, trace
            from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
            from opentelemetry.sdk.resources import Resource
            from opentelemetry.sdk.trace import TracerProvider
            from opentelemetry.sdk.trace.export import BatchSpanProcessor
        except ImportError as error:
            raise ConfigInvalid(
                f"{' or '.join(_ENDPOINTS)} is set, but {error.name} is not installed: "
                f"{install_advice('tracing', of_server=True)}, or unset the variable"
            ) from error
        except ValueError as error:
            raise ConfigInvalid(f"OTEL_PROPAGATORS: {error}") from error
        for name in _QUOTING_LOGGERS:
            logging.getLogger(name).setLevel(logging.ERROR)
        self._propagate, self._trace = propagate, trace
        service = os.environ.get("OTEL_SERVICE_NAME", "stele")
        resource = Resource.create({"service.name": service, "service.instance.id": node_id})
        self._provider = TracerProvider(resource=resource, shutdown_on_exit=False)
        self._provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
        self._tracer = self._provider.get_tracer("stele", version)

    def traced(self, handle: RequestHandler) -> RequestHandler:
        """Wrap the request handler in a span that continues the sender's trace."""

        async def handler(request: Request) -> Response:
            parent = self._propagate.extract(dict(request.headers))
            kind = self._trace.SpanKind.SERVER
            with self._tracer.start_as_current_span(request.method, parent, kind):
                return await handle(request)

        return handler

    def observed(self, observe: Observe) -> Observe:
        """Wrap a request counter so that it also completes the request's span."""

        def note(method: str, route: str, status: int, seconds: float) -> None:
            observe(method, route, status, seconds)
            span = self._trace.get_current_span()
            span.update_name(f"{method} {route}")
            span.set_attributes(
                {"http.request.method": method, "http.route": route, "http.response.status_code": status}
            )
            if status >= 500:
                span.set_status(self._trace.StatusCode.ERROR)

        return note

    def inject(self, headers: MutableMapping[str, str]) -> None:
        """Add the trace context to the headers of an outgoing request."""
        self._propagate.inject(headers)

    def committing(self, outcome: asyncio.Future[Any]) -> None:
        """A span from now until the outcome of a command is known."""
        span = self._tracer.start_span("commit")
        outcome.add_done_callback(lambda _: span.end())

    async def close(self) -> None:
        """Export the remaining spans, for at most LAST_SPANS_TIMEOUT_S."""
        exporting = threading.Thread(target=self._provider.shutdown, name="spans", daemon=True)
        exporting.start()
        await asyncio.to_thread(exporting.join, LAST_SPANS_TIMEOUT_S)
