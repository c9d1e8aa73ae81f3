"""The worker process that runs queries, one after another.

A query may take any time and memory. In a separate process it can be killed, has a memory limit, and does not
block the node. Rows are sent as they are found. If the node does not read them, the pipe fills up and the
query waits.
"""

from __future__ import annotations

import gc
import signal
import sys
import traceback
from collections.abc import Sequence
from contextlib import suppress
from os import nice
from pathlib import Path
from time import time_ns
from typing import Any, BinaryIO

import msgspec
from msgspec.structs import replace

from node import limits
from node.query.cost_limits import PAGES_MAX, are_small, cheap_names
from node.query.execution import (
    REFUSED,
    Former,
    Prepared,
    Sources,
    codec_named,
    execute,
    former_declarations,
    prepare,
    refusal_of,
    schemas_of,
    sources_of,
)
from node.query.messages import Answer, Given, Refusal, StatementRequest, Wants, framed
from node.query.pages import Page, Reader, Wanted
from node.query.reuse import PlanKey, Shared, shared
from stele.common.piped_child import receive, send
from stele.common.sized_cache import SMALL_CACHE_SIZE_BYTES, SizedCache, size_of
from stele.common.system import limit_memory
from stele.query.plan.statement import PLAN_SIZE_BYTES_MIN
from stele.query.syntax.schema import Table
from stele.query.syntax.tokens import may_read_past

NICENESS = 5
"""Priority below the node's own, so that writes come first."""

STATEMENT_KEPT_LENGTH_MAX = 4_096
"""The length of the longest statement whose plan is cached."""

PLANS_SIZE_BYTES_MAX = 32 << 20
SCHEMAS_SIZE_BYTES_MAX = 16 << 20
"""The limit for the schemas that cached plans refer to. Exceeding it clears the plan cache."""

PAGES_AHEAD_MAX = 4
"""How many unused read-ahead pages are kept for scans that have paused or ended."""

GARBAGE_THRESHOLD_OBJECTS = 50_000
"""The garbage collector's threshold. It exceeds a page's objects, so scans rarely trigger a collection."""

_decode_request = msgspec.msgpack.Decoder(StatementRequest | Given).decode


def _read(source: BinaryIO) -> Any:
    """Read a message. Raises EOFError when the pipe is closed."""
    return _decode_request(receive(source))


class _Node(Reader):
    """The pipes to the node. Its methods raise EOFError and BrokenPipeError when they are closed."""

    def __init__(self, requests: BinaryIO, answers: BinaryIO) -> None:
        self._requests = requests
        self._answers = answers
        self._awaited: Wanted | None = None
        """The prefetch request whose response has not been received yet, if any."""
        self._received: dict[Wanted, Sequence[Page]] = {}
        """Read-ahead pages that were received but not yet used, by request."""
        self.first_pages: list[Page] = []
        """Enough of the statement's first pages to tell whether the node could have run it."""

    def send(self, message: msgspec.Struct) -> None:
        self._answers.write(framed(message))
        self._answers.flush()

    def read_ahead(self, wanted: Wanted) -> None:
        self._receive_awaited()
        self.send(Wants([wanted]))
        self._awaited = wanted

    def read(self, wanted: Wanted) -> Page:
        return self.read_several([wanted])[0]

    def read_several(self, wanted: Sequence[Wanted]) -> Sequence[Page]:
        self._receive_awaited()
        if self._received and wanted[0] in self._received:
            return self._received.pop(wanted[0])
        self.send(Wants([*wanted]))
        return self._receive_pages()

    def finish(self, result: Answer | Refusal) -> None:
        self._receive_awaited()
        self._received.clear()
        self.first_pages = []
        self.send(result)

    def _receive_awaited(self) -> None:
        if (wanted := self._awaited) is not None:
            if len(self._received) >= PAGES_AHEAD_MAX:
                del self._received[next(iter(self._received))]
            self._awaited, self._received[wanted] = None, self._receive_pages()

    def _receive_pages(self) -> Sequence[Page]:
        given = _read(self._requests)
        if not isinstance(given, Given):
            raise EOFError
        if len(self.first_pages) <= PAGES_MAX:
            self.first_pages += given.pages
        return given.pages


def serve(requests: BinaryIO, answers: BinaryIO) -> None:
    """Say with an empty message that the worker is ready. Then answer requests until the pipe is closed."""
    node = _Node(requests, answers)
    with suppress(EOFError, BrokenPipeError):
        send(answers, b"")
        while True:
            node.finish(_answered(_read(requests), node))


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


def _answered(ask: StatementRequest, node: _Node) -> Answer | Refusal:
    try:
        return _converted(ask.conversion) if ask.conversion else _run(ask, node)
    except (EOFError, BrokenPipeError):
        raise
    except Exception:
        # Only this query fails. Other clients would wait for a new process.
        traceback.print_exc()
        return Refusal("internal-error", "the query failed unexpectedly: the node's log has the cause")


_Planned = tuple[Prepared, frozenset[str] | None]
"""A plan, and its `cheap_names`."""


class _Plans:
    """Cached plans, which share one copy of equal schemas: a request may bring all of a ledger's tables."""

    def __init__(self) -> None:
        self._clear()

    def _clear(self) -> None:
        self._plans: SizedCache[PlanKey, _Planned] = SizedCache(PLANS_SIZE_BYTES_MAX)
        self._sources: SizedCache[PlanKey, Sources] = SizedCache(SMALL_CACHE_SIZE_BYTES)
        self._schemas: dict[tuple[Table, ...], tuple[Table, ...]] = {}
        self._schemas_size_bytes = 0

    def find(self, ask: StatementRequest, node: _Node) -> tuple[Shared, _Planned]:
        """The plan of a statement's template, or else its own plan. Raises REFUSED."""
        schemas = self._interned(schemas_of(ask.tables))
        general = shared(ask, STATEMENT_KEPT_LENGTH_MAX)
        if general.shown is not None:
            with suppress(*REFUSED):  # The statement's own plan reports the error, with its position.
                prepared, names = self._planned(general.plan_key(schemas))
                if (fitted := general.fitted(prepared)) is not None:
                    return general, (fitted, names)
        former: Former = ()
        if may_read_past(ask.statement):
            ask = ask if ask.now is not None else replace(ask, now=time_ns() // 1_000)
            if (sources := self._sources.get(key := Shared(ask).plan_key(schemas))) is None:
                sources = sources_of(ask.statement, schemas, ask.codec, ask.postgres)
                self._sources.put(key, sources, PLAN_SIZE_BYTES_MIN + size_of(ask.statement))
            former = former_declarations(ask, sources, node)
        return Shared(ask), self._planned(Shared(ask).plan_key(schemas, former))

    def _interned(self, schemas: tuple[Table, ...]) -> tuple[Table, ...]:
        if (known := self._schemas.get(schemas)) is not None:
            return known
        size_bytes = size_of(schemas)
        if self._schemas_size_bytes + size_bytes > SCHEMAS_SIZE_BYTES_MAX:
            self._clear()
        self._schemas_size_bytes += size_bytes
        return self._schemas.setdefault(schemas, schemas)

    def _planned(self, key: PlanKey) -> _Planned:
        if (found := self._plans.get(key)) is None:
            statement, *_, former, _ = key
            prepared = prepare(*key)
            found = prepared, cheap_names(statement, prepared.plan)
            if len(statement) <= STATEMENT_KEPT_LENGTH_MAX:
                size_bytes = prepared.plan.size_bytes + size_of(statement, former)
                if size_bytes <= PLANS_SIZE_BYTES_MAX:
                    self._plans.put(key, found, size_bytes)
        return found


_plans = _Plans()


def _run(ask: StatementRequest, node: _Node) -> Answer | Refusal:
    try:
        general, (prepared, names) = _plans.find(ask, node)
    except REFUSED as error:
        return replace(refusal_of(error, ask), is_unplanned=True)
    ask = general.ask
    try:
        values = codec_named(ask.codec)
        found = execute(ask, prepared, ask.tables, values, node, node.send)
    except REFUSED as error:
        found = refusal_of(error, ask)
    found = general.restored(found)
    is_cheap = names is not None and are_small(node.first_pages, ask.codec)
    return replace(found, cheap_names=names) if is_cheap and isinstance(found, Answer) else found


if __name__ == "__main__":
    # Ignore signals to the process group: the node ends this process by closing the pipe.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    nice(NICENESS)
    with suppress(OSError):  # Only Linux has this file.
        # When memory runs out, the kernel ends this process, and not the node.
        Path("/proc/self/oom_score_adj").write_text("1000")
    limit_memory(int(sys.argv[1]))
    gc.freeze()
    gc.set_threshold(GARBAGE_THRESHOLD_OBJECTS)
    try:
        serve(sys.stdin.buffer, sys.stdout.buffer)
    finally:
        # Printing a traceback blocks if the stderr pipe is full, and the node waits for this process.
        signal.alarm(limits.STDERR_DRAIN_TIMEOUT_S)
