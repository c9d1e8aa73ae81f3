"""Change streams that resume after disconnects."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, aclosing
from typing import TypeVar

import msgspec

from stele.client.errors import Invalid, ServerFailed, SteleError, VerificationFailed, error_of, parse_problem
from stele.client.journal.export import lines_of
from stele.client.limits import ATTEMPT_TIMEOUT_S, CHANGES_SILENCE_S
from stele.client.models import Change
from stele.client.session import LedgerSession
from stele.client.transport import retry
from stele.client.transport.http import LEDGER_ID, Request

_logger = logging.getLogger("stele.client")

C = TypeVar("C", bound=Change)

Event = dict[str, str]
"""The fields of a server-sent event."""

_is_position = re.compile("[0-9]{1,16}(-[0-9a-f]+)?").fullmatch
"""A position: the number of a block, and the beginning of its hash."""

_BEGINNING = "retry"
"""The field that marks a connection's first server-sent event. That event's id is the start position."""


class Changes:
    """The methods of Ledger that read its change stream."""

    def __init__(self, session: LedgerSession) -> None:
        self._session = session

    async def changes(
        self, *tables: str, from_seq: int | None = None, after: str | None = None
    ) -> AsyncGenerator[Change, None]:
        """Every change once and in order, until the client is closed.

        Past changes come first, then new ones as committed. `from_seq`: the first block, by default the next
        one to be committed. `after`: resume after the change with this `position`; overrides `from_seq`.
        `tables`: only changes of these tables. Such a stream also has occasional changes without revisions,
        which advance the position.

        A broken connection is resumed, if necessary with another node. Each block must name the hash of the
        one before. Its content is not proved; `block` does that.

        Raises Gone when a table was dropped, also if another one has its name now, LedgerReplaced,
        PositionLost after a recovery of the cluster, NotFound, VerificationFailed, and Unavailable when no
        node answers within the client's `timeout_s`.
        """
        async with aclosing(self.changes_as(Change, *tables, from_seq=from_seq, after=after)) as changes:
            async for change in changes:
                yield change

    async def check_position(self, position: str) -> None:
        """Raise PositionLost or LedgerReplaced unless the ledger has the change with this position."""
        _check_form(position)
        try:
            async with aclosing(self._events({}, position)) as events:
                await anext(events)
        except (retry.RetryLater, *retry.CONNECTION_ERRORS) as error:
            raise retry.final_error(error) from error

    async def changes_as(
        self, kind: type[C], *tables: str, from_seq: int | None = None, after: str | None = None
    ) -> AsyncGenerator[C, None]:
        """Stream changes as `changes` does, decoded as `kind`.

        `kind` is a subclass of Change, which may leave documents as JSON text.
        """
        if after is not None:
            _check_form(after)
        query = {} if from_seq is None else {"from": str(from_seq)}
        if tables:
            query["tables"] = ",".join(tables)
        clock = asyncio.get_running_loop().time
        failures, failing_since_s = 0, 0.0
        transport = self._session.transport
        closings = transport.closings
        while transport.closings == closings:
            try:
                async with aclosing(self._events(query, after)) as events:
                    async for event in events:
                        if transport.closings != closings:
                            return
                        if _BEGINNING in event:
                            after = after or event.get("id")
                            continue
                        failures = 0
                        if "data" in event:
                            change = _change(event, kind)
                            if after is not None:
                                _check_follows(change, after, all_blocks=not tables)
                            after = change.position
                            yield change
            except (retry.RetryLater, SteleError, *retry.CONNECTION_ERRORS) as error:
                if transport.closings != closings:
                    return
                failing_since_s = failing_since_s if failures else clock()
                if not retry.passes(error) or clock() - failing_since_s > transport.timeout_s:
                    raise retry.final_error(error) from error
                failures += 1
                _logger.info("resuming changes after %s over a new connection: %r", after, error)
                await asyncio.sleep(retry.wait_s(error, failures))

    async def _events(self, query: dict[str, str], after: str | None) -> AsyncGenerator[Event, None]:
        """The events of one connection. Always ends by raising the reason why the connection ended."""
        if self._session.pinned_id is not None:
            query = {**query, "ledger_id": self._session.pinned_id}
        headers = None if after is None else {"Last-Event-ID": after}
        request = Request("GET", self._session.path + "/stream", query, headers=headers, leader_last=True)
        await self._session.transport.until_served()
        async with AsyncExitStack() as stack:
            async with asyncio.timeout(ATTEMPT_TIMEOUT_S):
                response = await stack.enter_async_context(self._session.transport.open(request))
            self._session.note_ledger(response.headers.get(LEDGER_ID))
            await self._session.transport.refresh()  # Learn the other nodes before this one ends the stream.
            try:
                lines = await stack.enter_async_context(aclosing(lines_of(response, CHANGES_SILENCE_S)))
                event: Event = {}
                async for line in lines:
                    if line:
                        name, _, value = line.decode(errors="replace").partition(": ")
                        event[name] = value
                        continue
                    if event.get("event") == "problem":
                        ended = error_of(parse_problem(0, event["data"].encode(), ""))
                        if self._session.transport.may_renew(ended):
                            raise ConnectionResetError("the token of the stream has ended") from ended
                        raise ended
                    yield event
                    event = {}
                raise ConnectionResetError("the stream ended")
            except (SteleError, *retry.CONNECTION_ERRORS):
                self._session.transport.broke_off(response)
                raise


def _check_form(position: str) -> None:
    if not _is_position(position):
        raise Invalid(f"after must be the position of a change, not {position[:80]!r}")


def _change(event: Event, kind: type[C]) -> C:
    """Decode a server-sent event as a change with its position. Raises ServerFailed."""
    position = event.get("id", "")
    if not _is_position(position):
        raise ServerFailed(f"a change has the id {position[:80]!r}")
    try:
        change = msgspec.json.decode(event["data"], type=kind)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ServerFailed(f"a change cannot be read: {error}") from error
    return msgspec.structs.replace(change, position=position)


def _check_follows(change: Change, after: str, *, all_blocks: bool) -> None:
    """Raise VerificationFailed unless the change follows the one at `after` in the same journal.

    With a filter on tables, blocks in between may be left out, so their hashes cannot be compared.
    """
    seq, _, known_hash = after.partition("-")
    distance = change.seq - int(seq)
    if distance < 1 or (all_blocks and distance > 1):
        raise VerificationFailed(f"block {change.seq} was sent behind block {seq}")
    if distance == 1 and not change.prev.startswith(known_hash):
        raise VerificationFailed(
            f"block {change.seq} does not follow the block {seq} shown before, whose hash begins with "
            f"{known_hash}: it names {change.prev}"
        )
