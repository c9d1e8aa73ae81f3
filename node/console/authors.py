"""Looks up who wrote revisions, and when.

For tables mirrored from PostgreSQL, this includes the time and user of the original commit.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec

from node.api.edge.route import Call
from node.console.own_api import OwnApi, Refused
from node.console.selection import Selection
from node.console.statements import ask, explained
from stele.client.queries.changes import quoted


class Commit(msgspec.Struct):
    """A block's commit time, from changes(), and the end user that a PostgreSQL application reported."""

    block: int
    time: str
    time_from: str
    claimed_user: str | None


class _Author(msgspec.Struct):
    id: str
    block: int
    principal: str
    has_commit: bool


class Authors(NamedTuple):
    """Who wrote the documents on a console page, with any warnings to display in `notes`.

    `commits` has the original PostgreSQL commits of mirrored documents, by block number.
    """

    by_key: Mapping[str, _Author] = {}
    commits: Mapping[int, Commit] = {}
    notes: Sequence[str] = ()


async def authors_of(call: Call, api: OwnApi, keys: Sequence[str], selection: Selection) -> Authors:
    """Look up who wrote the documents with these keys, in the table that the request's URL names."""
    if not keys:
        return Authors()
    source, parameters = selection.revisions(call.names[1])
    text = (
        "SELECT r.metadata.id, r.blockAddress.sequenceNo AS block, r.metadata.principal, "  # noqa: S608
        "r.metadata.context.committed_at IS NOT MISSING AS has_commit "
        f"FROM {source} WHERE r.metadata.id IN ({', '.join('?' * len(keys))})"
    )
    try:
        found = await ask(call, api, _Author, text, [*parameters, *keys], as_of_seq=selection.seq)
    except Refused as refused:
        return Authors(notes=[f"Authors are not shown. {explained(refused, 'Load the page again')}"])
    commits = await commits_of(call, api, {each.block for each in found.rows if each.has_commit})
    return commits._replace(by_key={each.id: each for each in found.rows})


async def commits_of(call: Call, api: OwnApi, blocks: Collection[int]) -> Authors:
    """Fetch PostgreSQL's commit time and user for mirrored blocks.

    This queries changes() instead of the blocks' contexts, which any writer could forge.
    """
    if not blocks:
        return Authors()
    columns = 'c.block, c."time", c.time_from, c.claimed_user'
    text = " UNION ALL ".join([f"(SELECT {columns} FROM changes(?, ?) AS c LIMIT 1)"] * len(blocks))  # noqa: S608
    try:
        found = await ask(call, api, Commit, text, [seq for block in blocks for seq in (block, block)])
    except Refused as refused:
        return Authors(notes=[f"Commit times are not shown. {explained(refused, 'Load the page again')}"])
    return Authors(commits={each.block: each for each in found.rows if each.time_from != "ledger"})


async def lag_warnings(call: Call, api: OwnApi, at: str) -> list[str]:
    """Warnings if the URL's table is a copy of a PostgreSQL table, and was lagging behind at time `at`."""
    text = f"SELECT VALUE 1 FROM {quoted(call.names[1])} AS OF TIME ? LIMIT 1"  # noqa: S608
    try:
        return (await ask(call, api, int, text, [at])).notes
    except Refused as refused:
        return [f"A source's lag was not checked. {explained(refused, 'Load the page again')}"]
