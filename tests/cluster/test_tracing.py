"""A collector of OpenTelemetry gets one trace of a request, whichever nodes it passes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import cast
from urllib.parse import urlsplit

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from tests.cluster.cluster import Cluster
from tests.waiting import eventually

TRACE = "0af7651916cd43dd8448eb211c80319c"
PARENT = "b7ad6b7169203331"


class Collector(ThreadingHTTPServer):
    """Keeps the spans of one trace, each with its node."""

    def __init__(self) -> None:
        self.spans: list[tuple[str, Span]] = []
        super().__init__(("127.0.0.1", 0), _Intake)


class _Intake(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        collector = cast(Collector, self.server)
        body = self.rfile.read(int(self.headers["Content-Length"]))
        for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
            named = {each.key: each.value.string_value for each in resource.resource.attributes}
            for scope in resource.scope_spans:
                collector.spans += [
                    (named["service.instance.id"], span)
                    for span in scope.spans
                    if span.trace_id.hex() == TRACE
                ]
        self.send_response(200)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Nothing on the terminal."""


@pytest.fixture
def collector(monkeypatch: pytest.MonkeyPatch) -> Iterator[Collector]:
    made = Collector()
    Thread(target=made.serve_forever, daemon=True).start()
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://127.0.0.1:{made.server_port}")
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "100")
    yield made
    made.shutdown()
    made.server_close()


def test_a_write_is_one_trace_through_two_nodes(collector: Collector, tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    with cluster.running():
        leader = json.loads(_ask(cluster, cluster.nodes()[0].id, "GET", "/v1/cluster"))["leader"]
        other = next(each.id for each in cluster.nodes() if each.id != leader)
        _ask(cluster, other, "PUT", "/v1/ledgers/traced")
        eventually(lambda: len(collector.spans) >= 3, "the spans arrive")
        cluster.stop()
    spans = {(node, span.name): span for node, span in collector.spans}
    passed_on, answered = (spans[node, "PUT /v1/ledgers/{ledger}"] for node in (other, leader))
    assert passed_on.parent_span_id.hex() == PARENT
    assert answered.parent_span_id == passed_on.span_id
    assert spans[leader, "commit"].parent_span_id == answered.span_id


def _ask(cluster: Cluster, node_id: str, method: str, path: str) -> bytes:
    node = next(each for each in cluster.nodes() if each.id == node_id)
    connection = HTTPConnection(urlsplit(node.http).netloc, timeout=30)
    traced = {"traceparent": f"00-{TRACE}-{PARENT}-01"} if method == "PUT" else {}
    connection.request(method, path, headers=traced)
    answer = connection.getresponse()
    text = answer.read()
    connection.close()
    assert answer.status < 300, text
    return text
