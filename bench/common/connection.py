"""Lightweight HTTP/1.1 clients: prebuilt requests over bare asyncio protocols.

For each request, aiohttp's client uses several times the processor time of the server, which would distort
measurements when both share a machine. Each connection has one request in flight (no pipelining), so the
latency is what one caller sees.
"""

import asyncio
import re
import ssl
from array import array
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import cycle
from math import ceil
from time import perf_counter
from typing import cast

from bench import limits

_CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)\r\n", re.IGNORECASE)
# The errors of etcd have trailer fields (RFC 9112 section 7.1.2).
_LAST_CHUNK = re.compile(rb"\r\n0\r\n(?:[\w-]+:[^\r\n]*\r\n)*\r\n\Z")


class BenchmarkError(Exception):
    """An error of the peer after which a measurement cannot continue."""


class WrongAnswer(BenchmarkError):
    """A result differs from the one that the workload gives."""


def expect(found: object, expected: object) -> None:
    if found != expected:
        raise WrongAnswer(f"{found!s:.140} instead of {expected!s:.140}")


@dataclass(frozen=True)
class Address:
    """A server, and what a client needs to call it."""

    host: str
    port: int
    tls: ssl.SSLContext | None = None
    token: str | None = field(default=None, repr=False)

    @property
    def url(self) -> str:
        return f"{'https' if self.tls else 'http'}://{self.host}:{self.port}"

    def authorized(self, request: bytes) -> bytes:
        if self.token is None:
            return request
        return request.replace(b"\r\n", b"\r\nAuthorization: Bearer %b\r\n" % self.token.encode(), 1)


@dataclass
class Measurement:
    """The results of one or more runs of a case."""

    elapsed_s: float = 0.0
    latencies_s: "array[float]" = field(default_factory=lambda: array("d"))
    refused: int = 0
    first_refusal: str = ""

    def add(self, other: "Measurement") -> None:
        self.elapsed_s += other.elapsed_s
        self.latencies_s.extend(other.latencies_s)
        self.refused += other.refused
        self.first_refusal = self.first_refusal or other.first_refusal

    def refuse(self, reason: str) -> None:
        self.refused += 1
        self.first_refusal = self.first_refusal or reason[:2000]

    @property
    def answered_per_s(self) -> float:
        return len(self.latencies_s) / self.elapsed_s if self.elapsed_s else 0.0

    def percentile_ms(self, percent: float) -> float:
        """The latency that this percentage of requests did not exceed (nearest rank)."""
        ordered = sorted(self.latencies_s)
        rank = max(0, ceil(percent * len(ordered) / 100) - 1)
        return ordered[rank] * 1000 if ordered else float("nan")


def response_end(data: bytes) -> int:
    """Length of the complete response at the start of ``data``, or -1 if it is incomplete."""
    head = data.find(b"\r\n\r\n")
    if head < 0:
        return -1
    length = _CONTENT_LENGTH.search(data, 0, head + 2)
    if length is not None:
        end = head + 4 + int(length[1])
        return end if len(data) >= end else -1
    return len(data) if _LAST_CHUNK.search(data, head) else -1


class _Caller(asyncio.Protocol):
    """Sends each request as soon as the previous one is answered, until the deadline."""

    def __init__(self, requests: Iterator[bytes], into: Measurement) -> None:
        self._requests = requests
        self._into = into
        self._buffer = b""
        self._sent_s = 0.0
        self._deadline_s = 0.0
        self.finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports have all methods of asyncio.Transport, but do not inherit from it.
        self._transport = cast(asyncio.Transport, transport)

    def begin(self, deadline_s: float) -> None:
        self._deadline_s = deadline_s
        self._send(perf_counter())

    def _send(self, now_s: float) -> None:
        self._sent_s = now_s
        self._transport.write(next(self._requests))

    def data_received(self, data: bytes) -> None:
        if self._buffer:
            data = self._buffer + data
        if response_end(data) < 0:
            if len(data) > limits.RESPONSE_SIZE_BYTES_MAX:
                self._end(BenchmarkError("an answer is larger than a benchmark expects"))
            self._buffer = data
            return
        now_s = perf_counter()
        self._buffer = b""
        if data[9:10] == b"2":
            self._into.latencies_s.append(now_s - self._sent_s)
        else:
            self._into.refuse(data.decode(errors="replace"))
        if now_s >= self._deadline_s or len(self._into.latencies_s) >= limits.SAMPLES_MAX:
            self._end(None)
        else:
            self._send(now_s)

    def connection_lost(self, exc: Exception | None) -> None:
        self._end(BenchmarkError(f"the peer closed a connection: {exc}"))

    def _end(self, error: BenchmarkError | None) -> None:
        if not self.finished.done():
            if error is None:
                self.finished.set_result(None)
            else:
                self.finished.set_exception(error)


async def measure(
    address: Address, requests: Iterable[bytes], *, connections: int, seconds: float
) -> Measurement:
    """Keep ``connections`` callers busy for ``seconds``. Raises BenchmarkError if a request fails."""
    result = Measurement()
    endless = requests if isinstance(requests, Iterator) else cycle(requests)
    await keep_busy(address, endless, result, connections=connections, seconds=seconds)
    if result.refused:
        raise BenchmarkError(f"{result.refused} requests were refused: {result.first_refusal}")
    return result


async def keep_busy(
    address: Address, requests: Iterator[bytes], into: Measurement, *, connections: int, seconds: float
) -> None:
    """Like `measure`, but only counts refusals. After an error, ``into`` has the responses so far."""
    loop, requests = asyncio.get_running_loop(), map(address.authorized, requests)
    pairs = []
    try:
        for _ in range(connections):
            pair = await loop.create_connection(
                lambda: _Caller(requests, into), address.host, address.port, ssl=address.tls
            )
            pairs.append(pair)
        began_s = perf_counter()
        for _, caller in pairs:
            caller.begin(began_s + seconds)
        async with asyncio.timeout(seconds + limits.ANSWER_TIMEOUT_S):
            await asyncio.gather(*(caller.finished for _, caller in pairs))
        into.elapsed_s += perf_counter() - began_s
    except TimeoutError:
        raise BenchmarkError(f"no answer within {limits.ANSWER_TIMEOUT_S:.0f} s") from None
    finally:
        for transport, caller in pairs:
            caller.finished.cancel()
            transport.close()


async def ask(address: Address, request: bytes) -> tuple[int, bytes]:
    """Send one request over a new connection; returns status and body (with any chunk framing)."""
    return (await ask_in_turn(address, [request]))[0]


async def ask_in_turn(address: Address, requests: Iterable[bytes]) -> list[tuple[int, bytes]]:
    """As `ask`, for several requests that share the connection."""
    reader, writer = await asyncio.open_connection(address.host, address.port, ssl=address.tls)
    responses = []
    try:
        for each in requests:
            writer.write(address.authorized(each))
            data = b""
            async with asyncio.timeout(limits.ANSWER_TIMEOUT_S):
                while response_end(data) < 0:
                    part = await reader.read(65536)
                    if not part:
                        raise BenchmarkError("the peer closed the connection before it answered")
                    data += part
            responses.append((int(data[9:12]), data[data.index(b"\r\n\r\n") + 4 :]))
        return responses
    finally:
        writer.close()


def request(method: str, path: str, body: bytes = b"", content_type: str = "application/json") -> bytes:
    head = f"{method} {path} HTTP/1.1\r\nHost: bench\r\n"
    if body:
        head += f"Content-Type: {content_type}\r\nContent-Length: {len(body)}\r\n"
    return head.encode() + b"\r\n" + body
