"""Reads and decompresses the bodies of requests, within one budget of memory."""

from __future__ import annotations

import asyncio
import io
import zlib
from collections.abc import Iterator
from contextlib import ExitStack
from http import HTTPStatus

from aiohttp import web
from aiohttp.http import HttpProcessingError

from stele.receiver import limits
from stele.receiver.errors import Malformed, Refusal, TooLarge, TryLater

_GZIP_WINDOW_BITS = zlib.MAX_WBITS | 16
_GZIP_START = b"\x1f\x8b"


class Gunzip:
    """Decompresses a stream of gzip members in small pieces. Methods raise Refusal."""

    def __init__(self) -> None:
        self._member = zlib.decompressobj(_GZIP_WINDOW_BITS)

    def pieces(self, compressed: bytes) -> Iterator[bytes]:
        while compressed:
            if self._member.eof:
                self._member = zlib.decompressobj(_GZIP_WINDOW_BITS)
            try:
                yield self._member.decompress(compressed, limits.READ_SIZE_BYTES)
            except zlib.error as error:
                raise Malformed(f"the body is not gzip: {error}") from error
            compressed = self._member.unused_data if self._member.eof else self._member.unconsumed_tail

    def finish(self) -> None:
        if not self._member.eof:
            raise Malformed("the gzip stream is truncated")


class Bodies:
    """Reads request bodies, and tracks the memory that they hold.

    A body counts as it arrives, so a slow sender holds only what it has sent.
    """

    def __init__(self) -> None:
        self.waiting_bytes = 0

    async def read(self, request: web.BaseRequest, stack: ExitStack) -> bytes:
        """Read and decompress a body. It counts against the budget until `stack` closes. Raises Refusal."""
        encoding = request.headers.get("Content-Encoding", "").lower()
        if encoding not in ("", "identity", "gzip"):
            raise Refusal(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, "Content-Encoding must be gzip or absent")
        _check_size(request.content_length or 0)
        gunzip, body, held_bytes = Gunzip() if encoding == "gzip" else None, io.BytesIO(), 0

        @stack.callback
        def release() -> None:
            self.waiting_bytes -= held_bytes

        try:
            async with asyncio.timeout(limits.BODY_TIMEOUT_S):
                if request.headers.get("Expect", "").lower() == "100-continue":
                    await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
                async for received in request.content.iter_chunked(limits.READ_SIZE_BYTES):
                    _check_size(request.content.total_bytes)
                    if not (gunzip or held_bytes) and received.startswith(_GZIP_START):
                        gunzip = Gunzip()  # A compressed file, sent as it is.
                    for piece in gunzip.pieces(received) if gunzip else (received,):
                        _check_size(held_bytes + len(piece))
                        if self.waiting_bytes + len(piece) > limits.WAITING_SIZE_BYTES_MAX:
                            raise TryLater("too many records wait to be committed")
                        self.waiting_bytes += len(piece)
                        held_bytes += body.write(piece)
            if gunzip:
                gunzip.finish()
            return body.getvalue()
        except TimeoutError:
            raise TryLater(f"the body was not complete after {limits.BODY_TIMEOUT_S:g} seconds") from None
        except (OSError, HttpProcessingError, web.RequestPayloadError):
            raise Malformed("the body ended before it was complete") from None
        finally:
            body.close()  # A traceback may outlive the request.


def _check_size(size_bytes: int) -> None:
    if size_bytes > limits.BODY_SIZE_BYTES_MAX:
        raise TooLarge(limits.BODY_SIZE_BYTES_MAX, "bytes, before or after decompression")
