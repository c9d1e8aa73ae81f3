"""Response bodies, built from stored bytes without parsing them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, cast

import msgspec
from aiohttp import HttpVersion11, web

from node.api.edge.connection import Connection
from node.api.edge.route import JSON, NDJSON, Call
from node.api.edge.whole_answer import Response as Response
from node.api.edge.whole_answer import Shown
from node.api.edge.whole_answer import WholeAnswer as WholeAnswer
from node.problems import Problem
from stele.format.times import format_time
from stele.rules.declaration import Declaration
from stele.rules.documents import DECLARATIONS_CACHED
from stele.rules.value_types import declared_types
from stele.wire.members import as_sent
from storage.view import Revision, View

HELD_ANSWER_SIZE_BYTES_MAX = 16 << 20
"""The most response bytes to buffer while a client is still sending its request, and may not be reading."""

encode = msgspec.json.Encoder().encode


def answer(
    body: bytes, *, status: int = 200, etag: str | None = None, location: str | None = None
) -> WholeAnswer[Any]:
    """A JSON response."""
    headers = {"Content-Type": JSON}
    if etag is not None:
        headers["ETag"] = f'"{etag}"'
    if location is not None:
        headers["Location"] = location
    return WholeAnswer(body, status, headers)


def answer_struct(value: Shown, *, status: int = 200, location: str | None = None) -> WholeAnswer[Shown]:
    return answer(encode(as_sent(value)), status=status, location=location)


class StreamedAnswer(web.StreamResponse):
    """An answer sent in parts: chunked, or until the connection closes for HTTP/1.0.

    While a client sends a body of known length, it may not read, and a proxy that buffers requests (nginx)
    stops sending at the first byte of an answer. So for such a request, the answer is held back until the
    body is complete, or until the answer exceeds HELD_ANSWER_SIZE_BYTES_MAX.
    """

    def __init__(self, call: Call, status: int, headers: Mapping[str, str]) -> None:
        super().__init__(status=status, headers=headers)
        call.add_cors_headers(self.headers)
        self._call = call
        self._held: list[bytes] | None = None
        self._held_size_bytes = 0

    async def begin(self) -> None:
        await self._call.log_reads()
        request = self._call.request.full
        if request.content.is_eof() or (request.content_length is None and request.version >= HttpVersion11):
            await self._send_head()
        else:
            self._held = []

    async def write(self, data: bytes | bytearray | memoryview) -> None:
        """Send a part of the response, or buffer it if the client must first finish sending its body.

        Raises Problem (body-too-large) if that buffer overflows for an HTTP/1.0 client.
        """
        await self._call.log_reads()
        if self._held is not None:
            if not self._call.request.content.is_eof() and self._hold(bytes(data)):
                return
            await self._send_held()
        await super().write(data)

    async def write_eof(self, data: bytes = b"") -> None:
        await self._call.log_reads()
        await self._send_held()
        await super().write_eof(data)

    async def _send_head(self) -> None:
        self._call.streaming = True
        if self._call.request.message.version < HttpVersion11 and self.content_length is None:
            self.force_close()
        await self.prepare(self._call.request.full)

    def _hold(self, data: bytes) -> bool:
        """Buffer response data until the request body is complete; False if the buffer would overflow."""
        size_bytes = self._held_size_bytes + len(data)
        if size_bytes > HELD_ANSWER_SIZE_BYTES_MAX:
            if self._call.request.message.version >= HttpVersion11:
                return False
            raise Problem(
                "body-too-large",
                "over HTTP/1.0 the answer is held back until the body ends, and has grown too large; lines "
                "may have been committed. Send fewer lines at once, or use HTTP/1.1",
                limit=HELD_ANSWER_SIZE_BYTES_MAX,
                headers={"Connection": "close"},
            )
        if self._held is not None:
            self._held.append(data)
        self._held_size_bytes = size_bytes
        cast(Connection, self._call.request.protocol).hold(size_bytes)
        return True

    async def _send_held(self) -> None:
        held, self._held = self._held, None
        if held is not None:
            cast(Connection, self._call.request.protocol).hold(0)
            await self._send_head()
            await super().write(b"".join(held))


async def begin_stream(
    call: Call, node_id: str, media_type: str = NDJSON, headers: Mapping[str, str] | None = None
) -> web.StreamResponse:
    """Begin an answer that is sent in parts."""
    common = {"Content-Type": media_type}
    call.add_common_headers(common, node_id)
    response = StreamedAnswer(call, 200, {**common, **(headers or {})})
    await response.begin()
    return response


def types_member(view: View, table: str, written_seq: int | None = None) -> bytes:
    """The JSON fragment `,"types":…` with a table's declared types; empty if it has none.

    With `written_seq`, use the types of a revision written in that block. `table` is a name or an id.
    """
    if written_seq is None:
        declaration = view.declaration(table)
    else:
        declaration = view.declarations(table).of_revision(written_seq, view.seq)
    return declared_types_member(declaration)


@lru_cache(DECLARATIONS_CACHED)
def declared_types_member(declaration: Declaration | None) -> bytes:
    """The JSON fragment `,"types":…` for a table's declaration; empty without types."""
    types = declared_types(declaration)
    return b"" if types is None else b',"types":' + encode(types)


def document_body(
    revision: Revision,
    read_seq: int,
    proof: bytes | None = None,
    signers: Sequence[str] = (),
    types: bytes = b"",
) -> bytes:
    """Build the JSON response for a document that was read as of block `read_seq`.

    `signers` has its signers' public keys. `types` is the JSON fragment `,"types":…`, or empty.
    """
    ending = b"}" if proof is None else b',"proof":' + proof + b"}"
    if signers:
        ending = b',"signers":' + encode(signers) + ending
    return (
        b'{"key":%b,"version":%d,"seq":%d,"read_seq":%d,"tx":"%b","at":"%b","data":%b'
        % (
            encode(revision.key),
            revision.version,
            revision.seq,
            read_seq,
            revision.tx.hex().encode(),
            format_time(revision.at).encode(),
            revision.payload,
        )
        + types
        + ending
    )


def listed_document(revision: Revision) -> bytes:
    """Encode a revision as the JSON object for one item in a list of documents."""
    return b'{"key":%b,"version":%d,"seq":%d,"at":"%b","data":%b}' % (
        encode(revision.key),
        revision.version,
        revision.seq,
        format_time(revision.at).encode(),
        revision.payload,
    )


def listed_revision(revision: Revision, signers: Sequence[str] = (), members: bytes = b"") -> bytes:
    """Encode one revision of a document's history as JSON.

    `signers` are verifier keys. `members` are further JSON members, each with a leading comma.
    """
    data = b',"data":' + revision.payload if revision.op == "put" else b""
    if revision.erased_by is not None:
        data = b',"erased":%d' % revision.erased_by
    if signers:
        data += b',"signers":' + encode(signers)
    return b'{"version":%d,"seq":%d,"tx":"%b","at":"%b","op":"%b"%b}' % (
        revision.version,
        revision.seq,
        revision.tx.hex().encode(),
        format_time(revision.at).encode(),
        revision.op.encode(),
        data + members,
    )


def written_body(ledger: str, table: str, key: str, version: int, seq: int, tx: bytes, at: int) -> bytes:
    """The answer of a PUT, POST or DELETE of one document."""
    return b'{"ledger":"%b","table":"%b","key":%b,"version":%d,"seq":%d,"tx":"%b","at":"%b"}' % (
        ledger.encode(),
        table.encode(),
        encode(key),
        version,
        seq,
        tx.hex().encode(),
        format_time(at).encode(),
    )
