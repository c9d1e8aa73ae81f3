"""Acts: journal events that `changes()` omits, such as erasures and schema changes."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from stele.wire.members import Response

ONLY_READABLE = "changes() lists only the tables that you may read"
"""The start of the warning that `changes()` has left out unreadable tables.

The CLI filters this warning out when it shows the equivalent warnings in `ActPage.omissions`.
"""

FILES_UNMATCHED = "erased and unreadable files have no known table or key: search without these to list them"


class Act(Response, frozen=True, kw_only=True):
    """A journal event that `changes()` omits, such as an erasure or a schema change.

    Its members are named as in `changes()`, and null if the sender may not see them.
    """

    block: int
    time: str
    principal: str | None
    operation: Annotated[str, Meta(description="ledger, table, erasure, file, put or delete.")]
    table_name: str | None = None
    key: str | None = None
    act: Annotated[str, Meta(description="A description for people. Its wording may change.")]
    reason: str | None = None


class ActPage(Response, frozen=True):
    """A page of the journal events that `changes()` omits, such as erasures.

    A page never splits a block. The whole search covers the blocks `first_seq` to `last_seq`.
    """

    acts: list[Act]
    first_seq: int
    last_seq: int
    next: int | None
    omissions: Annotated[list[str], Meta(description="What the sender's grants leave out.")]
