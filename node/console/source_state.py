"""The state of a mirrored ledger's source, from the documents that stele.source.state describes.

That module is not imported, because nodes do not depend on a source or its drivers.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import msgspec

from node.api.edge.route import Call
from node.console.own_api import OwnApi, Refused
from stele.format.times import parse_time
from stele.rules.contexts import SOURCE_POSITION, SOURCE_TABLE

CONSOLE_SOURCE_REVISIONS_MAX = 200
"""How many revisions of a source's position and settings to search for its last commit and for gaps."""


class _Reason(msgspec.Struct):
    texts: list[str]


class _Followed(msgspec.Struct):
    sql_name: str
    is_published: bool = False
    is_pending: bool = False
    reason: _Reason | None = None
    trouble: str = ""
    refusal: str = ""


class _Settings(msgspec.Struct):
    slot: str
    tables: dict[str, _Followed] = {}
    gap: str = ""


class _Revision(msgspec.Struct):
    seq: int
    at: str
    context: dict[str, Any] = {}


class _Revisions(msgspec.Struct):
    revisions: list[_Revision]
    next: str | None = None


class SourceState(NamedTuple):
    """The state of the process that mirrors PostgreSQL into a ledger.

    `positions` is the recent history of its replication position; `changes` is the history of its settings.
    """

    settings: _Settings
    positions: _Revisions
    changes: _Revisions

    @property
    def last_commit(self) -> tuple[_Revision, float] | None:
        """The last block with a time from PostgreSQL's own clock, and its lag in seconds."""
        for each in self.positions.revisions:
            if each.context.get("committed_at") and not each.context.get("time_is_stated"):
                return each, max(0, parse_time(each.at) - parse_time(each.context["committed_at"])) / 1e6
        return None

    @property
    def gaps(self) -> list[_Revision]:
        return [each for each in self.changes.revisions if "gap" in each.context]


async def has_source(call: Call, api: OwnApi) -> bool:
    """Whether the URL's ledger mirrors PostgreSQL; False if the user may not know. Raises Refused."""
    try:
        await api.get(call, "ledgers", call.names[0], "tables", SOURCE_TABLE)
    except Refused as refused:
        if refused.status not in (403, 404, 410):
            raise
        return False
    return True


async def source_state_of(call: Call, api: OwnApi) -> SourceState | None:
    """Fetch the state of the PostgreSQL source that mirrors into the ledger in the path.

    None if no source has written to the ledger, or the reader may not read its state. Raises Refused.
    """
    path = ("ledgers", call.names[0], "tables", SOURCE_TABLE, "documents")
    try:
        settings = msgspec.convert((await api.get(call, *path, "settings"))["data"], _Settings)
        positions, changes = [
            await api.get(call, *path, key, "history", kind=_Revisions, limit=CONSOLE_SOURCE_REVISIONS_MAX)
            for key in (SOURCE_POSITION, "settings")
        ]
    except msgspec.ValidationError:
        return None  # A user's own table has the name.
    except Refused as refused:
        if refused.status not in (403, 404, 410):
            raise
        return None
    return SourceState(settings, positions, changes)
