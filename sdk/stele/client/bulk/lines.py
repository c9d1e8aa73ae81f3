"""Pack documents into the NDJSON chunks of a bulk load. Pure functions, no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Literal, NamedTuple

import msgspec

from stele.client.encoding import append_json
from stele.client.errors import Invalid
from stele.client.limits import BULK_CHUNK_LINES_MAX, BULK_CHUNK_SIZE_BYTES_MAX
from stele.client.models import Json, Key


class BulkLine(msgspec.Struct, omit_defaults=True):
    """One write of a bulk load.

    `data` is the document; omit it for a delete. Without `key` the server generates one. `table` defaults to
    the table of the load.
    """

    key: Key | None = None
    data: Json | msgspec.UnsetType = msgspec.UNSET
    table: str | None = None
    op: Literal["put", "delete"] = "put"


class Chunk(NamedTuple):
    """Consecutive lines in one buffer.

    `first` is the number of the first line, `end` is exclusive. `empty` are the numbers of empty lines, which
    the server counts but does not acknowledge.
    """

    data: bytes
    first: int
    end: int
    empty: tuple[int, ...] = ()

    def after(self, line: int) -> Chunk:
        """The part of the chunk from line number `line` on."""
        skipped = max(line - self.first, 0)
        rest = self.data.split(b"\n", skipped)[skipped]
        return Chunk(rest, self.first + skipped, self.end, tuple(each for each in self.empty if each >= line))


Line = BulkLine | bytes
"""A BulkLine, or its JSON text without line feeds. Empty text writes nothing but keeps its line number."""


class ChunkBuilder:
    """Collects lines until a chunk is full. Lines are numbered from 1."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._first = 1
        self._end = 1
        self._empty: list[int] = []

    def add(self, line: Line) -> bool:
        """Add a line; return whether the chunk is now full.

        Raises Invalid for a malformed line.
        """
        buffer = self._buffer
        start = len(buffer)
        if type(line) is bytes:
            buffer += line
        else:
            try:
                append_json(line, buffer)
            except Invalid as error:
                raise Invalid(f"line {self._end}: {error}") from error
        # The caller's JSON text, also inside a BulkLine, may be pretty-printed.
        if buffer.find(b"\n", start) >= 0:
            raise Invalid(f"line {self._end}: ready JSON text holds no line feed")
        if len(buffer) == start:
            self._empty.append(self._end)
        buffer += b"\n"
        self._end += 1
        return self._end - self._first >= BULK_CHUNK_LINES_MAX or len(buffer) >= BULK_CHUNK_SIZE_BYTES_MAX

    def take(self) -> Chunk:
        """Return the lines so far, possibly none, as a chunk, and start the next one."""
        chunk = Chunk(bytes(self._buffer), self._first, self._end, tuple(self._empty))
        self._buffer.clear()
        self._empty.clear()
        self._first = self._end
        return chunk


def chunks_of(lines: Iterable[Line]) -> Iterator[Chunk]:
    """All lines in chunks."""
    builder = ChunkBuilder()
    for line in lines:
        if builder.add(line):
            yield builder.take()
    yield builder.take()


class Acknowledgement(msgspec.Struct, frozen=True):
    """The result of one line.

    The last object of a stream has `done` and no line number. `error` is the problem of a refused line.
    `duplicate`: an earlier attempt with the same Idempotency-Key had committed it.
    """

    line: int = 0
    table: str | None = None
    key: str | None = None
    version: int | None = None
    seq: int | None = None
    error: dict[str, Any] | None = None
    duplicate: bool = False
    done: bool = False


_decoder = msgspec.json.Decoder(Acknowledgement)


class AcknowledgementReader:
    """Parses acknowledgements from network reads, many at a time."""

    def __init__(self, line_size_bytes_max: int) -> None:
        self._rest = b""
        self._size_bytes_max = line_size_bytes_max

    def feed(self, piece: bytes) -> list[Acknowledgement]:
        """The acknowledgements completed by `piece`. Raises ValueError for malformed ones."""
        data = self._rest + piece if self._rest else piece
        complete = data.rfind(b"\n") + 1
        self._rest = data[complete:]
        if len(self._rest) > self._size_bytes_max:
            raise ValueError("an acknowledgement has no end")
        return _decoder.decode_lines(data[:complete]) if complete else []
