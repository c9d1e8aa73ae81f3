"""An HTTP proxy on the loopback interface that drops, repeats, delays or replaces messages.

    with Proxy(node_url) as proxy:
        armed = proxy.arm(FAULTS["502-forwarded"], lambda request: request.path.endswith("/commit"))
        ...  # Call proxy.url, with a client that does not learn the nodes' own addresses.
        proxy.settle()
        assert armed.hits == 1

It runs in threads, so blocking and asynchronous callers can use it. It buffers whole messages, and therefore
cannot carry an endless stream.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException, parse_headers, responses
from io import BufferedReader
from typing import Literal, Self
from urllib.parse import urlsplit

_HOST = "127.0.0.1"
_TIMEOUT_S = 120.0
_HOP_HEADERS = ("connection", "content-length", "expect", "keep-alive", "transfer-encoding")


@dataclass(frozen=True)
class Request:
    """A client's request. `target` includes the query, and the names of `headers` are in lower case."""

    method: str
    target: str
    headers: dict[str, str]
    body: bytes

    @property
    def path(self) -> str:
        return self.target.partition("?")[0]


@dataclass(frozen=True)
class Response:
    status: int
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""

    def encoded(self) -> bytes:
        lines = [f"HTTP/1.1 {self.status} {responses.get(self.status, 'Error')}"]
        lines += [f"{name}: {value}" for name, value in self.headers.items()]
        if self.status != 204:
            lines.append(f"Content-Length: {len(self.body)}")
        return "\r\n".join([*lines, "", ""]).encode("latin-1") + self.body


@dataclass(frozen=True)
class Fault:
    """What happens to a request.

    The node gets it `forwards` times at once, and once more later if `is_late`. The client gets the node's
    last response, a closed connection, or the proxy's own response. `truncates` cuts that response short.
    """

    forwards: int = 1
    response: Response | Literal["node", "none"] = "node"
    is_late: bool = False
    truncates: bool = False


def _page(status: int, **headers: str) -> Response:
    return Response(status, {"Content-Type": "text/html", **headers}, b"<html><h1>%d</h1></html>" % status)


def _foreign_problem(status: int) -> Response:
    body = b'{"type":"about:blank","title":"Refused","status":%d,"detail":"the proxy refuses"}' % status
    return Response(status, {"Content-Type": "application/problem+json"}, body)


_RESPONSES = {
    "html-200": _page(200),
    "json-200": Response(200, {"Content-Type": "application/json"}, b"{}"),
    "empty-200": Response(200),
    "bare-204": Response(204),
    "302": _page(302, Location="/sign-in"),
    **{str(status): _page(status) for status in (401, 403, 404, 408, 429, 500, 502, 503, 504, 524)},
    **{f"problem-{status}": _foreign_problem(status) for status in (409, 503)},
}

NO_FAULT = Fault()

FAULTS = {
    "drop-request": Fault(forwards=0, response="none"),
    "drop-response": Fault(response="none"),
    "repeat": Fault(forwards=2),
    "late": Fault(forwards=0, response=_page(504), is_late=True),
    "truncated-forwarded": Fault(truncates=True),
    "truncated-unforwarded": Fault(forwards=0, response=_RESPONSES["json-200"], truncates=True),
    **{f"{name}-forwarded": Fault(response=each) for name, each in _RESPONSES.items()},
    **{f"{name}-unforwarded": Fault(forwards=0, response=each) for name, each in _RESPONSES.items()},
}

Matcher = Callable[[Request], bool]


@dataclass
class Armed:
    """A fault that waits for requests; see Proxy.arm. `hits` counts the requests that it has affected."""

    fault: Fault
    matches: Matcher
    times: int | None = 1
    skip: int = 0
    late_before: Matcher | None = None
    before_response: Callable[[], object] | None = None
    hits: int = 0

    def takes(self, request: Request) -> bool:
        if self.hits == self.times or not self.matches(request):
            return False
        if self.skip:
            self.skip -= 1
            return False
        self.hits += 1
        return True


class Proxy:
    """Forwards requests from `url` to a node. `log` has a line for each request."""

    def __init__(self, node_url: str) -> None:
        self._node = urlsplit(node_url).netloc
        self._listener = socket.create_server((_HOST, 0))
        self.url = f"http://{_HOST}:{self._listener.getsockname()[1]}"
        self.log: list[str] = []
        self._changed = threading.Condition()
        self._armed: list[Armed] = []
        self._late: list[tuple[Request, Matcher | None]] = []
        self._in_flight = 0
        self._connections: dict[socket.socket, threading.Thread] = {}
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def arm(
        self,
        fault: Fault,
        matches: Matcher,
        *,
        times: int | None = 1,
        skip: int = 0,
        late_before: Matcher | None = None,
        before_response: Callable[[], object] | None = None,
    ) -> Armed:
        """Applies a fault to `times` matching requests after the first `skip`; with None, until `settle`.

        If several faults match, the first one applies. A late request is delivered before the next request
        that `late_before` matches, or else by `settle`. `before_response` runs in a thread of the proxy.
        """
        armed = Armed(fault, matches, times, skip, late_before, before_response)
        with self._changed:
            self._armed.append(armed)
        return armed

    def disarm(self) -> None:
        """Ends all faults. Late requests keep waiting."""
        with self._changed:
            self._armed.clear()

    def settle(self) -> None:
        """Ends all faults, waits for the requests in flight, and delivers the late ones."""
        self.disarm()
        with self._changed:
            if not self._changed.wait_for(lambda: not self._in_flight, _TIMEOUT_S):
                raise TimeoutError("the node does not respond to the proxy")
        self._deliver_late(None)

    def close(self) -> None:
        """Closes all connections, and waits for the requests in flight. Late requests are not delivered."""
        _shut_down(self._listener, self._acceptor)
        self._listener.close()
        for connection, thread in self._connections.copy().items():
            _shut_down(connection, thread)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                thread = threading.Thread(target=self._serve, args=(connection,), daemon=True)
                self._connections[connection] = thread
                thread.start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, connection.makefile("rb") as stream, suppress(OSError, HTTPException):
            while request := _read_request(stream):
                fault, response = self._handle(request)
                if response is None:
                    break
                if fault.truncates:
                    connection.sendall(response.encoded()[: -max(1, len(response.body) // 2)])
                    break
                connection.sendall(response.encoded())
        del self._connections[connection]

    def _handle(self, request: Request) -> tuple[Fault, Response | None]:
        with self._changed:
            armed = next((each for each in self._armed if each.takes(request)), None)
            self._in_flight += 1
        try:
            self._deliver_late(request)
            if armed is None:
                return NO_FAULT, self._forward(request)
            return armed.fault, self._apply(armed, request)
        finally:
            with self._changed:
                self._in_flight -= 1
                self._changed.notify_all()

    def _apply(self, armed: Armed, request: Request) -> Response | None:
        fault = armed.fault
        self.log.append(f"{request.method} {request.path}: fault")
        received = [self._forward(request) for _ in range(fault.forwards)]
        if fault.is_late:
            with self._changed:
                self._late.append((request, armed.late_before))
        if armed.before_response is not None:
            armed.before_response()
        if isinstance(fault.response, Response):
            return fault.response
        return received[-1] if fault.response == "node" else None

    def _deliver_late(self, following: Request | None) -> None:
        """Delivers the late requests that are due before `following`; with None, all of them."""
        due = []
        with self._changed:
            for request, is_due in self._late.copy():
                if following is None or (is_due is not None and is_due(following)):
                    self._late.remove((request, is_due))
                    due.append(request)
        for request in due:
            self._forward(request)

    def _forward(self, request: Request) -> Response:
        with closing(HTTPConnection(self._node, timeout=_TIMEOUT_S)) as node:
            node.request(request.method, request.target, request.body or None, request.headers)
            response = node.getresponse()
            body = response.read()
        self.log.append(f"{request.method} {request.path}: the node sends {response.status}")
        headers = {name: value for name, value in response.getheaders() if name.lower() not in _HOP_HEADERS}
        return Response(response.status, headers, body)


def _shut_down(connection: socket.socket, reader: threading.Thread) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
    reader.join()


def _read_request(stream: BufferedReader) -> Request | None:
    """The next request, or None if the client has closed the connection before its end."""
    try:
        method, target, _ = stream.readline().decode("latin-1").split()
        headers = {name.lower(): value for name, value in parse_headers(stream).items()}
        size_bytes = int(headers.get("content-length", 0))
        body = b"".join(_chunks(stream)) if "transfer-encoding" in headers else stream.read(size_bytes)
    except ValueError:
        return None
    kept = {name: value for name, value in headers.items() if name not in _HOP_HEADERS}
    return Request(method, target, kept, body) if len(body) >= size_bytes else None


def _chunks(stream: BufferedReader) -> Iterator[bytes]:
    while size_bytes := int(stream.readline(), 16):
        yield stream.read(size_bytes)
        stream.readline()
    stream.readline()
