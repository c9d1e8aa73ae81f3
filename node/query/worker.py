"""The worker process that runs queries, one after another.

A query may take any time and memory. In a separate process it can be killed, has a memory limit, and does not
block the node. Rows are sent as they are found. If the node does not read them, the pipe fills up and the
query waits.
"""

from __future__ import annotations

import resource
import signal
import sys
import traceback
from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache
from os import nice
from pathlib import Path
from time import time_ns
from typing import Any, BinaryIO

import msgspec
from msgspec.structs import replace

from node import limits
from node.query.codec import CodecName
from node.query.cost_limits import cheap_names
from node.query.execution import (
    REFUSED,
    Former,
    Prepared,
    Send,
    codec_named,
    execute,
    former_declarations,
    prepare,
    refusal_of,
    schemas_of,
    sources_of,
)
from node.query.messages import HEAD, Answer, Ask, Given, Postgres, Refusal, Wants, framed
from node.query.reading import Page, ReadPages, Wanted
from stele.format.deprecation import moved
from stele.query.syntax.schema import Table
from stele.query.syntax.tokens import may_read_past

NICENESS = 5
"""Priority below the node's own, so that writes come first."""

STATEMENTS_KEPT = 512
STATEMENT_KEPT_LENGTH_MAX = 4_096
"""Cached plans, and the longest statement whose plan is cached."""

_decode_request = msgspec.msgpack.Decoder(Ask | Given).decode


def _read(source: BinaryIO) -> Any:
    """Read a message. Raises EOFError when the pipe is closed."""
    head = source.read(HEAD.size)
    if len(head) < HEAD.size:
        raise EOFError
    return _decode_request(source.read(HEAD.unpack(head)[0]))


def serve(requests: BinaryIO, answers: BinaryIO) -> None:
    """Answer requests until the pipe is closed."""

    def send(message: msgspec.Struct) -> None:
        answers.write(framed(message))
        answers.flush()

    def read_pages(wanted: Sequence[Wanted]) -> Sequence[Page]:
        send(Wants([*wanted]))
        given = _read(requests)
        if not isinstance(given, Given):
            raise EOFError
        return given.pages

    while True:
        try:
            send(_answered(_read(requests), read_pages, send))
        except (EOFError, BrokenPipeError):
            return


def _converted(conversion: bytes) -> Answer | Refusal:
    # Imported on demand, like the codec for Ion.
    from node.query.qldb_records import decode_conversion
    from stele.qldb.errors import InvalidIon

    try:
        return Answer(decode_conversion(conversion).execute())
    except InvalidIon as error:
        return Refusal("query-invalid", str(error))
    except MemoryError:
        return Refusal("query-too-large", "the conversion exceeds its memory limit")


def _answered(ask: Ask, read_pages: ReadPages, send: Send) -> Answer | Refusal:
    try:
        return _converted(ask.conversion) if ask.conversion else _run(ask, read_pages, send)
    except (EOFError, BrokenPipeError):
        raise
    except Exception:
        # Only this query fails. Other clients would wait for a new process.
        traceback.print_exc()
        return Refusal("internal-error", "the query failed unexpectedly: the node's log has the cause")


def _run(ask: Ask, read_pages: ReadPages, send: Send) -> Answer | Refusal:
    is_kept = len(ask.statement) <= STATEMENT_KEPT_LENGTH_MAX
    planned, sources = (_planned, _sources) if is_kept else (_planned.__wrapped__, sources_of)
    schemas = schemas_of(ask.tables)
    former: Former = ()
    try:
        if may_read_past(ask.statement):
            ask = ask if ask.now is not None else replace(ask, now=time_ns() // 1_000)
            former = former_declarations(
                ask, sources(ask.statement, schemas, ask.codec, ask.postgres), read_pages
            )
        prepared, names = planned(ask.statement, schemas, ask.codec, ask.strict, ask.postgres, former)
        found = execute(ask, prepared, ask.tables, codec_named(ask.codec), read_pages, send)
    except REFUSED as error:
        return refusal_of(error, ask)
    return replace(found, cheap_names=names) if isinstance(found, Answer) else found


_sources = lru_cache(STATEMENTS_KEPT)(sources_of)


@lru_cache(STATEMENTS_KEPT)
def _planned(
    statement: str,
    tables: Sequence[Table],
    codec_name: CodecName,
    strict: bool,
    postgres: Postgres | None,
    former: Former,
) -> tuple[Prepared, frozenset[str] | None]:
    prepared = prepare(statement, tables, codec_name, strict, postgres, former)
    return prepared, cheap_names(statement, prepared.plan)


moved(__name__, "node.query.messages", "node.query.execution")

if __name__ == "__main__":
    # Ignore signals to the process group: the node ends this process by closing the pipe.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    nice(NICENESS)
    with suppress(OSError):  # Only Linux has this file.
        # When memory runs out, the kernel ends this process, and not the node.
        Path("/proc/self/oom_score_adj").write_text("1000")
    memory_size_bytes_max = int(sys.argv[1])
    resource.setrlimit(resource.RLIMIT_AS, (memory_size_bytes_max, memory_size_bytes_max))
    try:
        serve(sys.stdin.buffer, sys.stdout.buffer)
    finally:
        # Printing a traceback blocks if the stderr pipe is full, and the node waits for this process.
        signal.alarm(limits.STDERR_DRAIN_TIMEOUT_S)
