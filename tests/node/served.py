"""A real node of a cluster of one, served in this process on a thread of its own."""

from __future__ import annotations

import asyncio
import gc
import http.client
import json
import socket
import ssl
import threading
from collections.abc import Callable, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

from multidict import CIMultiDict

from consensus.config import ReplicaConfig, Timing
from node import wiring
from node.app import Node
from node.config import Config
from node.trust.keys.signing_keys import create_log_key
from tests.clock import SkippingLoop
from tests.ports import free_port
from tests.waiting import eventually

STARTED_WITHIN_S = 60.0

PATIENT = Timing(election_s_min=10.0, election_s_max=20.0, leader_fallback_s=10.0, start_wait_s=0)
"""All nodes share this process, which a busy machine may stop for seconds. They keep their leader then."""

_replica_config = wiring._replica_config


def _patient_config(config: Config) -> ReplicaConfig:
    return replace(_replica_config(config), timing=PATIENT)


@dataclass
class Answer:
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def slug(self) -> str:
        """The problem's type; fails the test when the answer is no problem."""
        assert self.headers["Content-Type"] == "application/problem+json", self.body
        document = self.json
        assert document["status"] == self.status
        assert document["title"]
        assert document["detail"]
        assert isinstance(document["retryable"], bool)
        assert document["request_id"] == self.headers["X-Request-Id"]
        return str(document["type"]).removeprefix("urn:stele:problem:")


def answer_of(raw: bytes) -> Answer:
    """Parse what `ServedNode.raw` returns."""
    head, _, body = raw.partition(b"\r\n\r\n")
    lines = head.decode().split("\r\n")
    headers = dict(line.split(": ", 1) for line in lines[1:])
    return Answer(int(lines[0].split()[1]), headers, body)


@dataclass
class ServedNode:
    """Start one with `start`, speak to it with `ask`, end it with `stop`."""

    directory: Path
    settings: dict[str, Any] = field(default_factory=dict)
    timeout_s: float = 200.0
    """For an answer. It only ends what hangs: a second of work takes a minute on a crowded machine."""

    tls: ssl.SSLContext | None = None
    """How to ask a node with http_certificate_file."""

    def __post_init__(self) -> None:
        key_file = self.directory / "log-key.pem"
        if not key_file.exists():
            create_log_key(key_file)
        self.config = Config(
            **{
                "node_id": "n0",
                "data_dir": self.directory / "data",
                "log_key_file": key_file,
                "http_port": free_port(),
                "raft_port": free_port(),
                "insecure": True,
                # Seals come only when somebody asks for a proof, so that tests can count blocks.
                "seal_interval_s": 3600.0,
                **self.settings,
            }
        )
        self.fatal: list[BaseException] = []
        self.node = Node(self.config, self.fatal.append)
        self.loop = SkippingLoop()
        self._thread = threading.Thread(target=self.loop.run_forever, daemon=True)

    @property
    def port(self) -> int:
        return self.config.http_port

    @property
    def url(self) -> str:
        return self.config.own_http_url

    @property
    def running(self) -> bool:
        return self._thread.is_alive()

    def begin(self) -> None:
        """Start without waiting for a leader."""
        if (self.config.data_dir / "store").exists():
            gc.collect()  # RocksDB stays locked while a cycle of an earlier node refers to it.
        self._thread.start()
        with patch.object(wiring, "_replica_config", _patient_config):
            self.run(self.node.start())

    def start(self) -> ServedNode:
        self.begin()
        self.until_ready()
        return self

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()

    def until_ready(self) -> None:
        eventually(lambda: self.ask("GET", "/readyz").status == 200 and self._keys_recorded(), "it is ready")

    def _keys_recorded(self) -> bool:
        """Whether the blocks that a node writes for itself are there, so that tests can count on them."""
        return bool(self.ask("GET", "/v1/cluster/keys").json.get("replicas"))

    def fill(self, ledger: str, blocks: int) -> None:
        """Write so many blocks: lines of a resumable load share none across an empty line."""
        lines = b"".join([b'{"key":"k","data":{"n":%d}}\n\n' % n for n in range(blocks)])
        path = f"/v1/ledgers/{ledger}/bulk?table=cars"
        assert self.ask("POST", path, lines, {"Idempotency-Key": "fill"}).status == 200

    def until_idle(self) -> None:
        """Return when no request but our own is being handled."""
        self.until_handling(0)

    def until_handling(self, requests: int) -> None:
        """Return when so many requests besides our own are being handled."""
        line = b"stele_http_requests_in_flight %.1f" % (requests + 1)
        eventually(lambda: line in self.ask("GET", "/metrics").body, f"{requests} requests are in flight")

    def advance(self, seconds: float) -> None:
        """Skip time on the node's monotonic clock. Returns once the timers that are due have fired."""

        async def skip() -> None:
            self.loop.skipped_s += seconds
            await asyncio.sleep(1e-6)  # Timers fire in order.

        self.run(skip())

    def advance_until(self, condition: Callable[[], Any], step_s: float) -> None:
        """Skip time in steps until a timeout has made `condition` true."""
        eventually(lambda: condition() or self.advance(step_s), "the timeout takes effect")

    @contextmanager
    def paused(self):
        """Keep the node's event loop from running."""
        stopped, resumed = threading.Event(), threading.Event()
        self.loop.call_soon_threadsafe(lambda: (stopped.set(), resumed.wait()))
        try:
            assert stopped.wait(STARTED_WITHIN_S)
            yield
        finally:
            resumed.set()

    def run(self, work: Any) -> Any:
        """Run a coroutine on the node's own loop."""
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(60)

    def stop(self) -> None:
        self.run(self.node.stop())
        self.halt()
        assert self.fatal == [], self.fatal

    def halt(self) -> None:
        self.run(_end_tasks())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(20)
        self.loop.close()

    def ask(
        self,
        method: str,
        path: str,
        body: bytes | dict[str, Any] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Answer:
        """One request on a connection of its own."""
        content = json.dumps(body).encode() if isinstance(body, dict) else body
        connection = self._connection()
        try:
            connection.request(method, path, content, dict(headers or {}))
            response = connection.getresponse()
            return Answer(response.status, CIMultiDict(response.getheaders()), response.read())
        finally:
            connection.close()

    def _connection(self) -> http.client.HTTPConnection:
        if self.tls is None:
            return http.client.HTTPConnection("127.0.0.1", self.port, timeout=self.timeout_s)
        return http.client.HTTPSConnection("127.0.0.1", self.port, timeout=self.timeout_s, context=self.tls)

    def raw(self, request: bytes, *, half_close: bool = False) -> bytes:
        """Whatever the server says to these bytes, until it closes the connection."""
        with socket.create_connection(("127.0.0.1", self.port), timeout=60) as connection:
            connection.sendall(request)
            if half_close:
                connection.shutdown(socket.SHUT_WR)
            answer = b""
            with suppress(ConnectionResetError):  # Closed, too, while bytes of the request were unread.
                while piece := connection.recv(65536):
                    answer += piece
            return answer

    def ledger(self, name: str, table: str = "cars") -> str:
        """Make a ledger with a table; its name."""
        for path in (f"/v1/ledgers/{name}", f"/v1/ledgers/{name}/tables/{table}"):
            # A slow machine may answer that the outcome is unknown.
            eventually(lambda: self.ask("PUT", path).status in (200, 201), f"{path} is not made")  # noqa: B023
        return name

    def alarms(self) -> dict[str, str]:
        """By code, the texts of the alarms that /readyz lists."""
        ready, found = self._readiness(), {}
        for code, text in zip(ready.get("alarm_codes", ()), ready.get("alarms", ()), strict=True):
            found[code] = f"{found.get(code, '')}{text}\n"
        return found

    def _readiness(self) -> Any:
        return self.ask("GET", "/readyz").json

    def size(self, ledger: str) -> int:
        return int(self.ask("GET", f"/v1/ledgers/{ledger}").json["size"])


async def _end_tasks() -> None:
    """Connections that linger for a sender who went on sending."""
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
