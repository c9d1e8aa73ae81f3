"""The framing of one connection's messages, with limits of size and time, and back-pressure."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Iterator
from contextlib import suppress

from pygwire.messages import BackendMessage, ErrorResponse, NoticeResponse

from stele.gateway import limits
from stele.gateway.errors import LIMIT_EXCEEDED, PROTOCOL_VIOLATION, Fatal, Refusal
from stele.gateway.messages import is_valid

_HEADER_SIZE_BYTES = 5
_READ_SIZE_BYTES = 64 << 10
_FRAME_SIZE_BYTES_MAX = 1 << 30
"""As in PostgreSQL, a larger length is taken for a broken stream, and ends the connection."""
_LINGER_S = 1.0
_ERROR_LENGTH_MAX = 4_096


class Disconnected(Exception):
    """The client has gone, or accepts no more output."""


def _messages_in(held: bytearray) -> Iterator[tuple[str, bytes, int]]:
    start = 0
    while True:
        content_start = start + _HEADER_SIZE_BYTES
        end = start + 1 + int.from_bytes(held[start + 1 : content_start])
        if not content_start <= end <= len(held):
            return
        yield chr(held[start]), bytes(held[content_start:end]), end
        start = end


class Channel:
    """Reads and writes one client's messages. Methods that wait raise Disconnected and Fatal."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._input, self._output = bytearray(), bytearray()
        self.is_encrypted = False

    @property
    def peer(self) -> str:
        """The client's address, for the log."""
        return ":".join(map(str, (self._writer.get_extra_info("peername") or ["unknown"])[:2]))

    async def _fill(self, size_bytes: int) -> None:
        if len(self._input) >= size_bytes:
            return
        if not self._input:
            await self._read()
        if len(self._input) < size_bytes:
            try:
                async with asyncio.timeout(limits.STALL_TIMEOUT_S):
                    while len(self._input) < size_bytes:
                        await self._read()
            except TimeoutError:
                detail = f"a message was not complete after {limits.STALL_TIMEOUT_S:g} seconds"
                raise Fatal(PROTOCOL_VIOLATION, detail) from None

    async def _read(self) -> None:
        try:
            piece = await self._reader.read(_READ_SIZE_BYTES)
        except OSError as error:
            raise Disconnected from error
        if not piece:
            raise Disconnected
        self._input += piece

    async def _size_bytes(self, header_size_bytes: int, size_bytes_max: int) -> int:
        await self._fill(header_size_bytes)
        size_bytes = int.from_bytes(self._input[header_size_bytes - 4 : header_size_bytes]) - 4
        if size_bytes < 0:
            raise Fatal(PROTOCOL_VIOLATION, "invalid message length")
        if size_bytes > size_bytes_max:
            raise Fatal(LIMIT_EXCEEDED, f"a message may have {size_bytes_max} bytes, not {size_bytes}")
        return header_size_bytes + size_bytes

    async def _content(self, header_size_bytes: int, size_bytes_max: int) -> bytes:
        end = await self._size_bytes(header_size_bytes, size_bytes_max)
        await self._fill(end)
        content = bytes(self._input[header_size_bytes:end])
        del self._input[:end]
        return content

    async def receive_startup(self) -> bytes:
        """Read a start-up message, which has no type byte."""
        return await self._content(4, limits.LOGIN_MESSAGE_SIZE_BYTES_MAX)

    async def next_kind(self) -> str:
        """The kind of the next message, which stays unread."""
        await self._fill(1)
        return chr(self._input[0])

    async def next_size_bytes(self) -> int:
        """The size of the next message, which stays unread."""
        return await self._size_bytes(_HEADER_SIZE_BYTES, _FRAME_SIZE_BYTES_MAX)

    async def is_sync_next(self) -> bool:
        """Whether only Close and Flush precede the next Sync. All of them stay unread.

        After a Flush the client may wait for output, so only messages that have arrived count.
        """
        start, may_wait = 0, True
        while True:
            if may_wait and len(self._input) == start:
                await self._read()
            kind = self._input[start : start + 1].decode("latin-1")
            if kind not in ("C", "H"):
                return kind == "S"
            content_start = start + _HEADER_SIZE_BYTES
            if (
                end := await self._size_bytes(content_start, _FRAME_SIZE_BYTES_MAX)
            ) > limits.SMALL_SIZE_BYTES:
                return False
            await self._fill(end)
            if not is_valid(kind, bytes(self._input[content_start:end])):
                return False
            start, may_wait = end, may_wait and kind == "C"

    async def arrived(self) -> Iterator[tuple[str, bytes, int]]:
        """The kind, content and end of the next messages that are complete already. They stay unread."""
        if bytes(self._input[:1]) in (b"", b"P", b"B") and len(self._input) < _READ_SIZE_BYTES:
            with suppress(TimeoutError, Disconnected):  # A later read finds the end of the connection again.
                async with asyncio.timeout(0):
                    await self._read()
        return _messages_in(self._input)

    def drop(self, size_bytes: int) -> None:
        """Discard messages that `arrived` has shown."""
        del self._input[:size_bytes]

    async def skip_oversized(self) -> Refusal | None:
        """Discard the next message if it is too large, and return the error for it."""
        size_bytes = await self.next_size_bytes() - _HEADER_SIZE_BYTES
        if size_bytes <= limits.MESSAGE_SIZE_BYTES_MAX:
            return None
        await self.skip()
        return Refusal(
            LIMIT_EXCEEDED,
            f"a statement or its values may have {limits.MESSAGE_SIZE_BYTES_MAX} bytes, not {size_bytes}: "
            "send fewer or smaller values in one statement",
        )

    async def skip(self) -> None:
        """Discard the next message without holding all of it in memory."""
        rest_bytes = await self.next_size_bytes()
        while rest_bytes > _READ_SIZE_BYTES:
            await self._fill(_READ_SIZE_BYTES + 1)  # The input never gets empty, so that a stall times out.
            del self._input[:_READ_SIZE_BYTES]
            rest_bytes -= _READ_SIZE_BYTES
        await self._fill(rest_bytes)
        del self._input[:rest_bytes]

    async def receive(self, size_bytes_max: int = limits.MESSAGE_SIZE_BYTES_MAX) -> tuple[str, bytes]:
        """The kind and content of a message."""
        return await self.next_kind(), await self._content(_HEADER_SIZE_BYTES, size_bytes_max)

    async def receive_copy_data(self) -> bytes:
        """The data of the next CopyData messages, as far as it has arrived. They may have any size."""
        end = await self._size_bytes(_HEADER_SIZE_BYTES, _FRAME_SIZE_BYTES_MAX)
        await self._fill(min(end, _READ_SIZE_BYTES))
        held, pieces, start = self._input, [], 0
        if end > len(held):  # The rest becomes a message of its own, so that any reader can go on.
            self._input = bytearray(b"d" + (end - len(held) + 4).to_bytes(4))
            return bytes(held[_HEADER_SIZE_BYTES:])
        while start + _HEADER_SIZE_BYTES <= end <= len(held) and held[start] == ord("d"):
            pieces.append(held[start + _HEADER_SIZE_BYTES : end])
            start, end = end, end + 1 + int.from_bytes(held[end + 1 : end + _HEADER_SIZE_BYTES])
        del held[:start]
        return b"".join(pieces)

    async def encrypt(self, context: ssl.SSLContext) -> None:
        """Accept an SSLRequest."""
        # Bytes from before the handshake would count as encrypted (CVE-2021-23214). Nothing is read between
        # this check and the handshake, because `start_tls` does not wait while the output is empty.
        if self._input or self._reader._buffer:  # type: ignore[attr-defined]
            raise Fatal(PROTOCOL_VIOLATION, "received unencrypted data after SSL request")
        self._writer.write(b"S")
        try:
            await self._writer.start_tls(context)
        except OSError as error:
            raise Disconnected from error
        self.is_encrypted = True

    def send(self, message: BackendMessage) -> None:
        self._output += message.to_wire()

    def send_bytes(self, encoded: bytes) -> None:
        self._output += encoded

    def send_error(self, error: Refusal, severity: str = "ERROR") -> None:
        fields = {"S": severity, "V": severity, "C": error.sqlstate, "M": str(error), **error.fields}
        fields = {
            code: text[:_ERROR_LENGTH_MAX].replace("\0", "").encode(errors="replace").decode()
            for code, text in fields.items()
        }
        self.send(ErrorResponse(fields) if severity in ("ERROR", "FATAL") else NoticeResponse(fields))

    @property
    def is_closed(self) -> bool:
        return self._writer.transport.is_closing()

    def has_left(self) -> bool:
        """Whether the client has closed the connection, even if its last messages are unread."""
        return self.is_closed or self._reader._eof  # type: ignore[attr-defined]

    @property
    def is_full(self) -> bool:
        return len(self._output) >= limits.SEND_SIZE_BYTES

    async def flush(self) -> None:
        """Send the output, and wait while the client is behind."""
        transport = self._writer.transport
        if transport.is_closing():
            raise Disconnected
        self._writer.write(bytes(self._output))
        self._output.clear()
        while (waiting_bytes := transport.get_write_buffer_size()) > limits.SEND_SIZE_BYTES:
            try:
                async with asyncio.timeout(limits.STALL_TIMEOUT_S):
                    return await self._writer.drain()
            except OSError as error:  # Also TimeoutError.
                if transport.is_closing() or transport.get_write_buffer_size() >= waiting_bytes:
                    raise Disconnected from error

    def close(self) -> None:
        """Close the connection, and allow `_LINGER_S` for sending the remaining output."""
        transport = self._writer.transport
        if not transport.is_closing():
            transport.write(bytes(self._output))
            transport.close()
            asyncio.get_running_loop().call_later(_LINGER_S, transport.abort)
