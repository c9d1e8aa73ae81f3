"""Bulk load: streams NDJSON and counts acknowledgements as they arrive."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from time import perf_counter
from uuid import uuid4

from bench import limits
from bench.common.connection import Address, BenchmarkError
from bench.common.documents import DOCUMENT_BYTES, OWN_KEY, key

FindLeader = Callable[[], Awaitable[Address]]
Source = Callable[[int], tuple[bytes, bytes]]
"""Returns the key and the JSON of the document with a number."""

_DONE = re.compile(rb'\{[^{}]*"done":true[^{}]*\}')
_ACCEPTED = re.compile(rb'"accepted":(\d+)')


def copies_of(document: bytes) -> Source:
    """Documents with ascending keys and the same contents, apart from OWN_KEY."""

    def numbered(number: int) -> tuple[bytes, bytes]:
        own = key(number).encode()
        return own, document.replace(OWN_KEY.encode(), own)

    return numbered


_COPIES = copies_of(DOCUMENT_BYTES)


def chunk(first: int, lines: int, source: Source = _COPIES) -> bytes:
    """One HTTP chunk (RFC 9112 section 7.1) of the documents from number ``first`` on."""
    body = b"".join(b'{"key":"%b","data":%b}\n' % source(number) for number in range(first, first + lines))
    return b"%x\r\n%b\r\n" % (len(body), body)


class StreamBroken(BenchmarkError):
    """The stream ended early for a temporary reason, such as a change of leader."""


def _cause(errors: ExceptionGroup[Exception]) -> Exception:
    """The most informative error of those from sending and receiving."""
    for each in errors.exceptions:
        if isinstance(each, BenchmarkError):
            return each
    for each in errors.exceptions:
        if isinstance(each, OSError):
            return StreamBroken(str(each))
    return errors


async def load_stream(
    address: Address, path: str, load_id: str, first: int, documents: int, source: Source = _COPIES
) -> None:
    """Load documents over one stream; raises BenchmarkError unless every one was acknowledged."""
    reader, writer = await asyncio.open_connection(address.host, address.port, ssl=address.tls)
    head = f"POST {path} HTTP/1.1\r\nHost: bench\r\nContent-Type: application/x-ndjson\r\n"
    head += "Accept: application/x-ndjson\r\n"
    head += f"Idempotency-Key: {load_id}\r\nTransfer-Encoding: chunked\r\n\r\n"
    writer.write(address.authorized(head.encode()))
    try:
        async with asyncio.timeout(limits.BULK_TIMEOUT_S), asyncio.TaskGroup() as both:
            both.create_task(_send(writer, first, documents, source))
            both.create_task(_count(reader, documents))
    # No except*: before Python 3.11.4 an exception raised inside it is wrapped in another group.
    except TimeoutError:
        raise BenchmarkError(f"{documents} documents were not loaded in time") from None
    except ExceptionGroup as errors:
        raise _cause(errors) from None
    finally:
        writer.close()


async def _send(writer: asyncio.StreamWriter, first: int, documents: int, source: Source) -> None:
    for offset in range(0, documents, limits.BULK_CHUNK_LINES):
        writer.write(chunk(first + offset, min(limits.BULK_CHUNK_LINES, documents - offset), source))
        await writer.drain()
    writer.write(b"0\r\n\r\n")
    await writer.drain()


async def _count(reader: asyncio.StreamReader, documents: int) -> None:
    """Count acknowledgement lines. They end in LF; those of the chunked encoding end in CR LF."""
    lines, head, tail = 0, b"", b""
    while not tail.endswith(b"\r\n0\r\n\r\n"):
        data = await reader.read(1 << 16)
        if not data:
            raise StreamBroken(f"the stream ended after {lines} lines: {tail[-300:]!r}")
        framing = data.count(b"\r\n") + (tail.endswith(b"\r") and data.startswith(b"\n"))
        lines += data.count(b"\n") - framing
        tail = (tail + data)[-1000:]
        head = (head + data)[:12]
        if not b"HTTP/1.1 200".startswith(head):
            raise (StreamBroken if b" 503" in head else BenchmarkError)(f"bulk was refused: {tail!r}")
    done = _DONE.search(tail)
    accepted = _ACCEPTED.search(done[0]) if done else None
    if accepted is None and b'"retryable":true' in tail:
        raise StreamBroken(f"the load was broken off: {tail[-300:]!r}")
    if accepted is None or int(accepted[1]) != documents or lines != documents + 1:
        raise BenchmarkError(f"{documents} documents sent, {lines - 1} lines came back: {tail[-300:]!r}")


@dataclass(frozen=True)
class Loaded:
    """The result of a load; `resumed` counts how often its stream broke off."""

    documents: int
    elapsed_s: float
    resumed: int = 0


async def load(
    leader: FindLeader, path: str, *, documents: int, first: int = 0, source: Source = _COPIES
) -> Loaded:
    """Repeat a stream with the same Idempotency-Key until it is complete."""
    load_id, began_s = uuid4().hex, perf_counter()
    for attempt in range(limits.BULK_ATTEMPTS_MAX):
        try:
            await load_stream(await leader(), path, load_id, first, documents, source)
        except StreamBroken:
            if attempt + 1 == limits.BULK_ATTEMPTS_MAX:
                raise
            await asyncio.sleep(limits.BULK_RESUME_PAUSE_S)
        else:
            return Loaded(documents, perf_counter() - began_s, attempt)
    raise AssertionError("the last attempt returns or raises")
