"""A node's process with tracing: bad headers, bad settings, a stalled collector."""

from __future__ import annotations

import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from node import tracing
from node.trust.keys.signing_keys import create_log_key
from tests.node.test_stderr import TIMEOUT_S, serving
from tests.ports import free_port

pytestmark = pytest.mark.system

TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


@pytest.fixture(autouse=True)
def collector(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """A collector that never answers."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.settimeout(TIMEOUT_S)
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://127.0.0.1:{listening.getsockname()[1]}")
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_TIMEOUT", str(10 * TIMEOUT_S))
        monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "600000")  # Spans are exported only at the stop.
        yield listening


def test_malformed_headers_are_not_logged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", "Authorization: Bearer QUOTED")
    headers = {"traceparent": TRACEPARENT, "tracestate": "QUOTED", "baggage": "QUOTED"}
    with serving(tmp_path, subprocess.PIPE) as (node, url):
        with urlopen(Request(f"{url}/livez", headers=headers), timeout=TIMEOUT_S) as answer:  # noqa: S310
            assert answer.status == 200
        node.terminate()
        log = node.communicate(timeout=TIMEOUT_S)[1]
    assert b"stopped" in log
    assert b"quoted" not in log.lower()


def test_a_stop_sends_the_last_spans_and_does_not_wait_for_a_stalled_collector(
    tmp_path: Path, collector: socket.socket
) -> None:
    with serving(tmp_path, subprocess.DEVNULL) as (node, _):
        node.terminate()
        with collector.accept()[0] as connection:
            assert connection.recv(100).startswith(b"POST /v1/traces")
            assert node.wait(tracing.LAST_SPANS_TIMEOUT_S + 10) == 0


@pytest.mark.extended
def test_an_unknown_propagator_is_a_wrong_setting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTEL_PROPAGATORS", "unknown")
    create_log_key(tmp_path / "log-key.pem")
    command = [
        *(sys.executable, "-m", "node.cli.main", "serve", "--insecure", "--node-id=n0"),
        *(f"--data-dir={tmp_path / 'n0'}", f"--log-key-file={tmp_path / 'log-key.pem'}"),
        *(f"--http-port={free_port()}", f"--raft-port={free_port()}"),
    ]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert ended.returncode == 2
    assert "steled: OTEL_PROPAGATORS: " in ended.stderr
    assert "Traceback" not in ended.stderr
