"""A page of a document's history. assets/history.js compares it with the proof."""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

import msgspec
from msgspec import UNSET, UnsetType

from node import limits
from node.api.edge.route import Call
from node.background import on_thread
from node.console.contents import Changes, compare_briefly
from node.console.own_api import OwnApi, Refused

HISTORY_LIMIT = limits.CONSOLE_PAGE_REVISIONS + 1
"""Revisions read for a history page: one more than is shown, to compute the changes of the oldest shown.
The extra revision is itself shown only if it is version 0.
"""


class _Revision(msgspec.Struct):
    version: int
    seq: int
    at: str
    op: str
    principal: str
    data: msgspec.Raw | UnsetType = UNSET
    erased: int | None = None
    context: msgspec.Raw | UnsetType = UNSET
    context_erased: int | None = None

    @property
    def context_text(self) -> str:
        return "" if self.context is UNSET else bytes(self.context).decode()


class _Revisions(msgspec.Struct):
    revisions: list[_Revision]
    read_seq: int
    next: str | None = None


class History(NamedTuple):
    """A page of a document's revisions, each paired with its differences from the previous revision.

    The differences are None if either revision's content is unavailable, or too large to compare.
    """

    revisions: list[tuple[_Revision, Changes | None]]
    read_seq: int = 0
    next: str | None = None


async def history_page(call: Call, api: OwnApi, path: tuple[str, ...], after: str | None) -> History:
    """A page of the history of the document at `path`; empty if it never existed. Raises Refused."""
    try:
        found = await api.get(call, *path, "history", kind=_Revisions, after=after, limit=HISTORY_LIMIT)
    except Refused as refused:
        if refused.slug != "not-found":
            raise
        return History([])
    return await on_thread(partial(_with_changes, found))


def _with_changes(found: _Revisions) -> History:
    listed, following = found.revisions, found.next
    if following is not None and len(listed) > 1:
        listed = listed[:-1]
        following = f"{listed[-1].version}-{following.partition('-')[2]}"
    contents = [None if each.data is UNSET else each.data for each in found.revisions] + [None]
    revisions = [
        (each, None if before is None or after is None else compare_briefly(before, after))
        for each, after, before in zip(listed, contents, contents[1:], strict=False)
    ]
    return History(revisions, found.read_seq, following)
