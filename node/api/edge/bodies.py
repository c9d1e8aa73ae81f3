"""Request bodies: read within limits and decoded strictly.

Handlers see only complete and valid bodies, so an incomplete one has no effect.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

import msgspec
from aiohttp import ClientPayloadError, HttpVersion11, hdrs
from aiohttp.http_exceptions import HttpProcessingError

from node import limits
from node.api.edge.canonicalizer import Canonicalizer
from node.api.edge.connection import check_client
from node.api.edge.long_numbers import Declared, tables_named
from node.api.edge.parameters import field_problem
from node.api.edge.request import first_sentence
from node.api.edge.route import Call
from node.problems import Problem
from stele.format.canonical import NUMBER_ERRORS
from stele.format.errors import CanonicalError
from stele.rules.declaration import Declaration

BODY_TIMEOUT_S = 30.0
"""The longest pause within a request body. Nothing of an incomplete body is written."""

BODY_DEADLINE_S = 300.0
"""The longest time for a whole request body."""

BODY_STOPPED_S = 1.0
"""When the memory for request bodies is full, a body stalled for this long may be dropped."""

_SLUGS = {
    "json-syntax": "invalid-json",
    "duplicate-member": "duplicate-member",
    "number-out-of-range": "invalid-number",
    "number-rounded": "invalid-number",
    "not-finite": "invalid-number",
    "invalid-utf8": "invalid-utf8",
    "lone-surrogate": "invalid-utf8",
    "too-deep": "nesting-too-deep",
    "too-large": "body-too-large",
    "not-an-object": "not-an-object",
    "unsupported-type": "invalid-json",
}

BROKEN_BODY = (ClientPayloadError, HttpProcessingError, ConnectionError)
"""Errors raised when the sender of a body breaks off."""

StructType = TypeVar("StructType", bound=msgspec.Struct)


class Bodies:
    """Reads request bodies within a common memory limit.

    Only received bytes count. When the limit is reached, the body that has been stalled for the longest time
    is dropped.
    """

    def __init__(
        self,
        canonicalizer: Canonicalizer,
        check_sender: Callable[[Call], Awaitable[None]],
        declaration_of: Callable[[str, str], Declaration | None] = lambda ledger, table: None,
    ) -> None:
        self._declaration_of = declaration_of
        self._check_sender = check_sender
        """Rechecks the sender's access after a wait to read or canonicalize a body. May raise Problem."""

        self._canonicalizer = canonicalizer
        self._left_bytes = limits.BODIES_IN_FLIGHT_BYTES_MAX
        self._slicing = asyncio.Lock()
        self._arriving: dict[Call, asyncio.Timeout] = {}
        """Bodies that wait for their next bytes, the longest wait first."""

    async def parse(
        self, call: Call, kind: type[StructType], *, writes: bool = False
    ) -> tuple[StructType, bytes]:
        """Return the decoded body and its canonical bytes. Raises Problem.

        The canonical parser refuses what msgspec accepts (duplicate members, numbers that would be rounded);
        msgspec then checks the structure. An optional body may be missing. Set `writes` if the body may hold
        a document and its table's name, so that the table's declared types apply to long numbers.
        """
        body = await self.read(call)
        if not body and not call.route.body_required:
            body = b"{}"
        (canonical,) = await self._parts(call, body, call.route.body_size_bytes_max, "" if writes else None)
        return _decoded(canonical, kind), canonical

    async def change(self, call: Call, kind: type[StructType]) -> tuple[StructType, bytes]:
        """Read the body of a document update; return it decoded and as canonical JSON.

        The document belongs to the table in the request's path. Raises Problem.
        """
        text, size_bytes_max = await self.read(call), call.route.body_size_bytes_max
        canonical = await self.operation(call, text, size_bytes_max, call.named("table") or "")
        return _decoded(canonical, kind), canonical

    async def document(self, call: Call) -> bytes:
        """The document in the body, in canonical form. Raises Problem."""
        text, size_bytes_max = await self.read(call), call.route.body_size_bytes_max
        (canonical,) = await self._parts(call, text, size_bytes_max, call.named("table"), is_document=True)
        return canonical

    async def operation(self, call: Call, text: bytes, size_bytes_max: int, table: str) -> bytes:
        """Canonicalize one write operation. `table` is its default table. Raises Problem."""
        (canonical,) = await self._parts(call, text, size_bytes_max, table)
        return canonical

    async def transaction(self, call: Call, kind: type[StructType]) -> tuple[StructType, list[bytes], bytes]:
        """Read a transaction request. Return (body decoded as `kind`, its documents, the whole body).

        The last two are canonical JSON. Take the documents from that list: for speed, they may be replaced
        by `{}` in the decoded body. Raises Problem.
        """
        size_bytes_max = call.route.body_size_bytes_max
        parts = await self._parts(call, await self.read(call), size_bytes_max, "", is_transaction=True)
        canonical, outline, *documents = parts
        return _decoded(outline, kind), documents, canonical

    async def canonical(self, call: Call, text: bytes, size_bytes_max: int) -> bytes:
        """The canonical form of a JSON object. Raises Problem."""
        (canonical,) = await self._parts(call, text, size_bytes_max)
        return canonical

    async def _parts(
        self,
        call: Call,
        text: bytes,
        size_bytes_max: int,
        table: str | None = None,
        *,
        is_transaction: bool = False,
        is_document: bool = False,
    ) -> list[bytes]:
        """Canonicalize a JSON body, and return `[canonical]`. Raises Problem.

        For a transaction, return `[canonical, outline, *documents]`, where `outline` is the body with its
        documents possibly replaced by `{}`. If canonical JSON cannot hold a number, convert the values to
        their tables' declared field types, and try again.

        `table` is the default table of the body's writes; None if nothing is written.
        """
        read = self._canonicalizer.parts
        try:
            try:
                parts = await read(call, text, size_bytes_max, is_transaction=is_transaction)
            except CanonicalError as error:
                if table is None or error.code not in NUMBER_ERRORS:
                    raise
                names = {table} if is_document else tables_named(text, table)
                found = {name: each for name in names if (each := self._declaration_of(call.names[0], name))}
                if not found:
                    raise
                declared = Declared(found, table, is_document)
                parts = await read(
                    call, text, size_bytes_max, is_transaction=is_transaction, declared=declared
                )
        except CanonicalError as error:
            raise document_problem(error, size_bytes_max) from error
        if len(text) > limits.CANONICAL_AT_ONCE_SIZE_BYTES_MAX:  # It has waited for its turn.
            await self._check_sender(call)
        return parts

    async def read(self, call: Call) -> bytes:
        """Return the whole body.

        Raises Problem (body-too-large, client-gone, incomplete-body, overloaded, unsupported-encoding).
        """
        if call.body is not None:
            return call.body
        check_encoding(call)
        content, size_bytes_max = call.request.content, call.route.body_size_bytes_max
        if content.is_eof() and not content.exception():
            body = content.read_nowait(-1)
            if len(body) > size_bytes_max:
                raise _too_large(size_bytes_max)
        else:
            body = await self._await_body(call, size_bytes_max)
        # Kept in case there is another leader before the write is proposed, and the request is forwarded.
        call.body = body
        return body

    async def _await_body(self, call: Call, size_bytes_max: int) -> bytes:
        length = call.request.full.content_length
        if length is not None and length > size_bytes_max:
            raise _too_large(size_bytes_max)
        await accept_body(call)
        try:
            async with asyncio.timeout(BODY_DEADLINE_S):
                body = await self._read_within(call, size_bytes_max)
        except TimeoutError as error:
            raise Problem(
                "incomplete-body",
                f"the body stopped for {BODY_TIMEOUT_S:.0f} s, or took longer than "
                f"{BODY_DEADLINE_S:.0f} s; nothing was written",
            ) from error
        except BROKEN_BODY as error:
            raise broken_off(error) from error
        await self.slice()
        check_client(call)
        await self._check_sender(call)
        return body

    async def slice(self) -> None:
        """Yield to the event loop. Waiting callers resume one at a time, in separate loop iterations.

        A handler may block the loop for up to ten milliseconds with a large body. Many at once would delay
        the leader's heartbeats.
        """
        async with self._slicing:
            await asyncio.sleep(0)

    async def _read_within(self, call: Call, size_bytes_max: int) -> bytes:
        chunks: list[bytes] = []
        while True:
            try:
                async with asyncio.timeout(BODY_TIMEOUT_S) as patience:
                    self._arriving[call] = patience
                    chunk = await call.request.content.readany()
            finally:
                given_up = self._arriving.pop(call, None) is None
                if given_up:
                    raise _overloaded()
            if not chunk:
                return b"".join(chunks)
            if call.reserved_bytes + len(chunk) > size_bytes_max:
                raise _too_large(size_bytes_max)
            self._reserve(call, len(chunk))
            chunks.append(chunk)

    def _reserve(self, call: Call, size_bytes: int) -> None:
        """Reserve memory for a body, dropping stalled bodies if needed. Raises Problem (overloaded)."""
        while size_bytes > self._left_bytes:
            self._drop_stalled()
        self._left_bytes -= size_bytes
        call.reserved_bytes += size_bytes

    def _drop_stalled(self) -> None:
        """Drop the body that has been stalled for longest. Raises Problem (overloaded)."""
        now_s = asyncio.get_running_loop().time()
        for call, patience in self._arriving.items():
            stopped_s = now_s - (patience.when() or now_s) + BODY_TIMEOUT_S
            if stopped_s < BODY_STOPPED_S:
                break
            del self._arriving[call]
            self.release(call)
            patience.reschedule(now_s)
            return
        raise _overloaded()

    def release(self, call: Call) -> None:
        self._left_bytes += call.reserved_bytes
        call.reserved_bytes = 0


async def accept_body(call: Call) -> None:
    """Answer `Expect: 100-continue`, so that the client sends the body.

    HTTP/1.0 has no interim responses, so the header is ignored there (RFC 9110, section 10.1.1).
    """
    is_expected = call.request.headers.get("Expect", "").lower() == "100-continue"
    if is_expected and call.request.message.version >= HttpVersion11:
        await call.request.full.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        # The interim response does not count as output of the final one.
        call.request.full.writer.output_size = 0


def check_encoding(call: Call) -> None:
    """Refuse compressed bodies. Raises Problem (unsupported-encoding).

    See RFC 9110, section 15.5.16, and RFC 9112, section 6.1.
    """
    headers = call.request.headers
    if hdrs.CONTENT_ENCODING not in headers and hdrs.TRANSFER_ENCODING not in headers:
        return
    for header, plain in (("Content-Encoding", "identity"), ("Transfer-Encoding", "chunked")):
        encoding = headers.get(header)
        if encoding is not None and encoding.strip().lower() != plain:
            raise Problem(
                "unsupported-encoding",
                f"{header} is {encoding[:64]!r}; send the body without compression",
                field=header,
                headers={"Accept-Encoding": "identity", "Connection": "close"},
            )


def broken_off(error: Exception, *, streamed: bool = False) -> Problem:
    """The API error (incomplete-body) for a request body that could not be read to its end.

    If the body was `streamed`, a part of it may have been committed already.
    """
    reason = (first_sentence(error) if isinstance(error, HttpProcessingError) else str(error)).rstrip(".")
    done = "lines before that may have been committed" if streamed else "nothing was written"
    return Problem("incomplete-body", f"the body broke off ({reason}); {done}")


def _overloaded() -> Problem:
    return Problem(
        "overloaded",
        "too many large requests at once; nothing was written",
        limit=limits.BODIES_IN_FLIGHT_BYTES_MAX,
    )


def _too_large(size_bytes_max: int) -> Problem:
    # The rest of the body is not read, so the connection must close.
    return Problem(
        "body-too-large",
        f"the body may have at most {size_bytes_max} bytes",
        limit=size_bytes_max,
        headers={"Connection": "close"},
    )


def document_problem(error: CanonicalError, limit: int) -> Problem:
    """The problem for JSON that cannot be canonicalized."""
    slug = _SLUGS[error.code]
    return Problem(
        slug,
        str(error),
        field=error.path if error.path else msgspec.UNSET,
        limit=limit if slug == "body-too-large" else msgspec.UNSET,
    )


def document_too_large(field: str) -> Problem:
    return Problem(
        "body-too-large",
        f"a document may have at most {limits.DOCUMENT_SIZE_BYTES_MAX} bytes",
        field=field,
        limit=limits.DOCUMENT_SIZE_BYTES_MAX,
    )


def _decoded(canonical: bytes, kind: type[StructType]) -> StructType:
    """Decode canonical JSON. Raises Problem if it lacks the expected structure."""
    try:
        return msgspec.json.decode(canonical, type=kind)
    except msgspec.ValidationError as error:
        raise field_problem(error) from error
