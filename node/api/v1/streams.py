"""Change streams: committed changes as server-sent events.

Any node streams what it has applied. It keeps no state about readers: an event's id has the position to
resume from, and identifies the journal.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, contextmanager
from dataclasses import dataclass
from typing import Annotated, NamedTuple, cast

from aiohttp import web
from msgspec import UNSET, Meta, UnsetType

from consensus.replica import Replica
from node.access.roles import require
from node.access.shares import Shares
from node.api.edge.answers import begin_stream
from node.api.edge.connection import Connection
from node.api.edge.failures import problem_of
from node.api.edge.gate import Gate
from node.api.edge.parameters import NUMBER_MAX, LedgerQuery, ReadQuery
from node.api.edge.problems import problem_event
from node.api.edge.route import Call, Content, Header, Routes
from node.api.edge.tracebacks import drop_tracebacks
from node.api.v1.change_events import TAG_LENGTH, Feed, SharedEvents, tag_of
from node.api.v1.operations import Health
from node.config import Config
from node.ledger.applied import AnnouncingMachine, News
from node.problems import Problem
from node.service.block_reads import note_blocks
from node.service.views import Views
from node.telemetry import Metrics
from node.upkeep.recovery import recovery_times
from stele.format.times import format_time
from storage.errors import BlockUnknown

CHANGE_STREAMS_MAX = 256
"""Change streams that a node serves at once."""

STREAM_GATHER_S = 0.1
"""The shortest time between two updates of change streams, which leaves the node time for writes."""

STREAM_HEARTBEAT_S = 5.0
"""Interval of heartbeats in a change stream without changes."""

LAST_EVENT_ID = Header(
    "Last-Event-ID",
    "The id of the last event received: resume after it, and ignore `from`. If another ledger has the "
    "name now, the answer is 409 ledger-replaced; if the cluster was recovered without this event, "
    "409 position-lost. A number alone resumes in any ledger with the name.",
    rf"^(0|[1-9][0-9]{{0,15}})(-[0-9a-f]{{{TAG_LENGTH}}})?$",
    "41-9f86d081884c7d65",
)
_is_event_id = re.compile(LAST_EVENT_ID.pattern).fullmatch

_HEADERS = {"Cache-Control": "no-store", "X-Accel-Buffering": "no", "Connection": "close"}
"""The response headers of a change stream.

Proxies must forward events at once, so X-Accel-Buffering disables nginx's buffering. `Connection: close`
keeps clients from reusing the connection, which closes after the stream.
"""

ROUTES = Routes("streams", "/v1/ledgers/{ledger}")


class StreamQuery(LedgerQuery, kw_only=True, frozen=True, rename={"start": "from"}):
    start: (
        Annotated[
            int,
            Meta(ge=0, le=NUMBER_MAX, description="First block. Default: the next one to be committed."),
        ]
        | UnsetType
    ) = UNSET
    tables: Annotated[
        str,
        Meta(
            pattern="^([A-Za-z0-9_][A-Za-z0-9_-]{0,127}(,[A-Za-z0-9_][A-Za-z0-9_-]{0,127})*)?$",
            max_length=2_048,
            description="Only changes of these tables: names, separated by commas.",
        ),
    ] = ""


class Position(NamedTuple):
    """The last block that a reader has seen, and the start of its hash if known."""

    seq: int
    tag: str


@dataclass
class ChangeStreams:
    """Serves change streams."""

    config: Config
    machine: AnnouncingMachine
    replica: Replica
    health: Health
    views: Views
    metrics: Metrics
    events: SharedEvents
    gate: Gate
    is_ended = False

    def __post_init__(self) -> None:
        self.news = News(self.machine, STREAM_GATHER_S)
        self._open = Shares()

    def end(self) -> None:
        """End all streams: the node stops. Their readers resume with another one."""
        self.is_ended = True
        self.news.tell()

    @contextmanager
    def admitted(self, connection: Connection, principal: str) -> Iterator[None]:
        """Hold a slot for a change stream during the `with` block. Raises Problem (stream-limit).

        With access control, a principal gets at most half of the slots that other principals leave free.
        """
        if self._open.total >= CHANGE_STREAMS_MAX:
            detail = "this node serves the maximum number of change streams; use another node"
            raise Problem("stream-limit", detail, limit=CHANGE_STREAMS_MAX)
        if self._open.has_its_share(principal, CHANGE_STREAMS_MAX) and not self.gate.is_open:
            detail = f"{principal!r} has reached its limit of change streams on this node; use another node"
            raise Problem("stream-limit", detail, limit=self._open.held_by(principal))
        self._open.take(principal)
        self.metrics.change_streams.set(self._open.total)
        connection.on_left = self.news.tell
        try:
            yield
        finally:
            connection.on_left = None
            self._open.release(principal)
            self.metrics.change_streams.set(self._open.total)

    async def feed(self, call: Call, query: StreamQuery) -> Feed:
        """Create the feed for a request.

        Raises NotLeader if only the leader can answer, Problem (forbidden, invalid-header, position-lost,
        ledger-replaced, table-dropped), LedgerUnknown, LedgerReplaced, TableUnknown, BlockUnknown and
        NotCaughtUp.
        """
        (ledger,) = call.names
        tables = query.tables.split(",") if query.tables else []
        await self._check(call, tables)
        last = _last_event(call)
        seen_seq = None if query.start is UNSET else query.start - 1
        if last is not None:
            seen_seq = last.seq
        # Only the leader knows whether the block exists. Another node may receive it a moment later.
        fresh = ReadQuery(
            ledger_id=query.ledger_id,
            consistency="strong" if self.replica.is_leader else "snapshot",
            min_seq=UNSET if seen_seq is None or seen_seq < 0 else seen_seq,
        )
        try:
            await self.views.fresh(call.reading(fresh))
        except BlockUnknown as error:
            if target := self._moved_to(ledger):
                raise _moved(ledger, target) from error
            if last is None or not last.tag:
                raise
            raise self._lost(ledger, last) from error
        journal = self.views.store.journal(ledger)
        newest_seq = journal.shared_size - 1
        if seen_seq is not None and seen_seq > newest_seq and (target := self._moved_to(ledger)):
            raise _moved(ledger, target)
        if last is not None and not tag_of(journal, last.seq).startswith(last.tag):
            await self.views.reads.strong()  # Only the leader knows which of two ledgers was deleted.
            raise self._lost(ledger, last)
        if seen_seq is None:
            seen_seq = newest_seq
        call.shows(journal.ledger_id, newest_seq)
        # A new reader follows the tables that have these names in the first requested block.
        begins = last is None or query.start == seen_seq + 1
        as_of_seq = min(seen_seq + 1, newest_seq) if begins else seen_seq
        try:
            return Feed(self.views.store, self.events, ledger, seen_seq + 1, tables, as_of_seq)
        except Problem:
            await self.views.reads.strong()  # Only the leader knows whether a new table has the name.
            raise

    def _moved_to(self, ledger: str) -> str | None:
        """The cluster that has taken over a ledger."""
        info = self.views.store.ledger(ledger)
        return info.move.target if info and info.move and info.move.state == "moved" else None

    def _lost(self, ledger: str, last: Position) -> Problem:
        """Why the ledger does not have the last block that a reader has seen."""
        event, store = f"{last.seq}-{last.tag}", self.views.store
        ends = ((store.seq_at(ledger, at_us), at_us) for at_us in recovery_times(store))
        if kept := [(seq, at_us) for seq, at_us in ends if seq is not None and seq < last.seq]:
            # A position does not show which recovery has lost it, so only the oldest one is safe.
            (kept_seq, at_us), (newest_seq, _) = min(kept), max(kept)
            hint = f". If you have missed only the newest recovery, the blocks up to {newest_seq} are kept"
            return Problem(
                "position-lost",
                f"event {event} is lost: the cluster was recovered, with the former blocks of "
                f"{ledger!r} up to {kept_seq} ({format_time(at_us)}). Undo what you did because of "
                f"later events, then begin with block {kept_seq + 1}{hint if newest_seq > kept_seq else ''}",
                field=LAST_EVENT_ID.name,
                kept_seq=kept_seq,
            )
        return Problem(
            "ledger-replaced",
            f"event {event} belongs to an earlier ledger with the name {ledger!r}, or this one was imported "
            "without it: undo what you did because of its events, then begin with block 0",
            field=LAST_EVENT_ID.name,
        )

    async def _check(self, call: Call, tables: list[str]) -> None:
        """Raise Problem if this node shuts down, or the sender lacks the permission."""
        if self.is_ended:
            raise Problem("shutting-down", "the node is shutting down")
        await self.gate.check(call)
        (ledger,) = call.names
        if not tables:
            require(call.principal, "read", ledger)
        for table in tables:
            require(call.principal, "read", ledger, table)

    async def pieces(self, call: Call, feed: Feed, connection: Connection) -> AsyncGenerator[bytes, None]:
        """Yield events as blocks are committed, and heartbeats in between.

        Raises ConnectionResetError when the client disconnects, Problem when it loses its permission or
        should use another node, LedgerUnknown, and what `feed` raises.
        """
        clock = asyncio.get_running_loop().time
        due_s = clock() + STREAM_HEARTBEAT_S
        (ledger,) = call.names
        had_moved = self._moved_to(ledger) is not None
        while not connection.left:
            await self._check(call, feed.names)
            read_at, piece = self.news.count, b""
            if feed.is_behind:
                async with self.views.reads.slice():
                    first_seq, piece = feed.next_seq, feed.next()
                    if piece and (notes := call.read_notes) is not None:
                        span = range(first_seq, feed.next_seq)
                        note_blocks(notes, call.principal, call.names[0], feed.journal, span, feed.table_ids)
            is_behind = feed.is_behind
            if not piece and not is_behind and (target := self._moved_to(ledger)):
                if had_moved:
                    raise _moved(ledger, target)
                # A proxy may route the next connection to the target.
                raise Problem("overloaded", f"ledger {ledger!r} has just moved: connect again")
            if not piece and clock() >= due_s:
                # Check the node's health: a partitioned node would send heartbeats without end.
                self.health.check_member()
                piece = feed.place()
            if piece:
                yield piece
                due_s = clock() + STREAM_HEARTBEAT_S
            if not is_behind:
                await self.news.since(read_at, due_s - clock())
        raise ConnectionResetError("the client is gone")


def _moved(ledger: str, target: str) -> Problem:
    detail = f"ledger {ledger!r} has moved to cluster {target}, which has its later changes: resume there"
    return Problem("ledger-read-only", detail)


def _last_event(call: Call) -> Position | None:
    """The header Last-Event-ID, if present. Raises Problem (invalid-header)."""
    text = call.header(LAST_EVENT_ID.name)
    if text is None:
        return None
    if not _is_event_id(text):
        detail = f"{LAST_EVENT_ID.name} must be the id of an event, such as {LAST_EVENT_ID.example}"
        raise Problem("invalid-header", detail, field=LAST_EVENT_ID.name)
    seq, _, tag = text.partition("-")
    return Position(int(seq), tag)


@ROUTES(
    "GET",
    "/stream",
    "An endless stream of events.",
    permission="read",
    by_table=True,
    content=Content("text/event-stream"),
    headers=(LAST_EVENT_ID,),
    problems=(
        "position-lost",
        "ledger-read-only",
        "table-unknown",
        "table-dropped",
        "block-unknown",
        "invalid-header",
        "not-caught-up",
        "stream-limit",
        "shutting-down",
    ),
    streams=True,
)
async def stream_changes(call: Call, query: StreamQuery, streams: ChangeStreams) -> web.StreamResponse:
    """Stream changes as server-sent events, one for each block.

    With `tables`, blocks without a change in these tables are omitted, except for an occasional one as a
    position to resume from. An event with `continues` is followed by another one of its transaction. A final
    event `problem` says why the stream ends.
    """
    connection = cast(Connection, call.request.protocol)
    with streams.admitted(connection, call.principal.name):
        feed = await streams.feed(call, query)
        response = await begin_stream(call, streams.config.node_id, "text/event-stream", _HEADERS)
        await response.write(feed.beginning())
        try:
            async with aclosing(streams.pieces(call, feed, connection)) as pieces:
                async for piece in pieces:
                    await response.write(piece)
        except Exception as error:
            problem = problem_of(error)
            if problem is None:
                raise
            drop_tracebacks(error)
            await response.write(problem_event(problem))
            # EventSource reconnects, but gives up if the next answer on this connection is an error.
            response.force_close()
        await response.write_eof()
        return response
