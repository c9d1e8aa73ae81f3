"""Pages of a ledger's blocks."""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

import msgspec
from aiohttp import web
from msgspec import UnsetType

from node import limits
from node.api.edge.parameters import Query, Seq
from node.api.edge.route import Call, Routes
from node.background import on_thread
from node.console.authors import commits_of
from node.console.contents import Changes, Document, compare_briefly, preview
from node.console.own_api import OwnApi, Refused
from node.console.pages import HTML, ROOT, page, show_of_ledger
from node.problems import Problem
from stele.format.names import table_name
from stele.verify.history import CATALOGUE
from stele.verify.shape import Header, Information, Leaf, Revision
from stele.wire.inventory import Inventory

ROUTES = Routes("console", ROOT)


class _ListedRevision(msgspec.Struct):
    leaf: Leaf


class _ListedBlock(msgspec.Struct):
    header: Header
    info: Information
    revisions: list[_ListedRevision]


class _Blocks(msgspec.Struct):
    blocks: list[_ListedBlock]


class _Block(msgspec.Struct):
    header: Header
    info: Information
    revisions: list[Revision]


class _SystemTables(NamedTuple):
    """The ids of the tables that nodes alone write to. Pages fold their rows away."""

    ids: frozenset[str]

    def own(self, leaf: Leaf) -> bool:
        """Whether a revision is in a system table, or creates one."""
        if leaf.table == CATALOGUE:
            return any(table_name(each) == leaf.key for each in self.ids)
        return leaf.table in self.ids

    def fill(self, block: _ListedBlock) -> bool:
        """Whether internal data fills a block: it records the state root, or affects only system tables."""
        if not isinstance(block.info.erasure, UnsetType):
            return block.info.erasure.table in self.ids
        is_own = [self.own(each.leaf) for each in block.revisions]
        return block.header.kind == "seal" or (bool(is_own) and all(is_own))


async def _system_tables(call: Call, api: OwnApi) -> _SystemTables:
    """Fetch the ids of the ledger's system tables. Raises Refused.

    Names are not enough: a user's table may have the name of a system table.
    """
    try:
        found: Inventory = await api.get(call, "ledgers", call.names[0], "inventory", kind=Inventory)
    except Refused as refused:
        if refused.slug != "ledger-importing":  # An unfinished import has no inventory.
            raise
        return _SystemTables(frozenset())
    return _SystemTables(frozenset(each.id for each in found.tables if each.system))


class BlocksQuery(Query, kw_only=True, frozen=True):
    last: str = ""
    """The last block to show. Default: the newest."""


class BlockQuery(Query, kw_only=True, frozen=True):
    after: Seq = 0
    """The number of revisions to skip."""


@ROUTES("GET", "/ledgers/{ledger}/blocks", "A page.", permission="public", content=HTML)
@page
async def show_blocks(call: Call, query: BlocksQuery, api: OwnApi) -> web.Response:
    """List the blocks of a ledger, newest first."""
    (ledger,) = call.names
    size = (await api.get(call, "ledgers", ledger))["size"]
    last = query.last.strip()  # An empty field is sent, too.
    if last and not (last.isascii() and last.isdecimal() and len(last) < 17):
        raise Problem("invalid-parameter", f"{last[:64]!r} is not the number of a block")
    end = min(int(last) + 1, size) if last else size
    start = max(0, end - limits.CONSOLE_PAGE_BLOCKS)
    blocks: list[_ListedBlock] = []
    # The API also ends a page at a size limit, so it may take several.
    while start + len(blocks) < end:
        first = start + len(blocks)
        found = await api.get(call, "ledgers", ledger, "blocks", kind=_Blocks, from_=first, limit=end - first)
        blocks += found.blocks
    system = await _system_tables(call, api)
    rows = [
        (block, system.fill(block), [each.leaf for each in block.revisions if not system.own(each.leaf)])
        for block in reversed(blocks)
    ]
    return await show_of_ledger(call, api, "blocks.html", size=size, blocks=rows, start=start, end=end)


@ROUTES("GET", "/ledgers/{ledger}/blocks/{seq}", "A page.", permission="public", content=HTML)
@page
async def show_block(call: Call, query: BlockQuery, api: OwnApi) -> web.Response:
    """Show a block and its revisions."""
    ledger, seq = call.names
    read_seq = (await api.get(call, "ledgers", ledger))["size"] - 1
    block = await api.get(call, "ledgers", ledger, "blocks", seq, kind=_Block)
    end = query.after + limits.CONSOLE_PAGE_ROWS
    system = await _system_tables(call, api)
    revisions = [
        (each, system.own(each.leaf), None if isinstance(each.data, UnsetType) else preview(each.data))
        for each in block.revisions[query.after : end]
    ]
    reader = await api.principal(call)
    readable = {
        place: each
        for place, (each, is_system, _) in enumerate(revisions)
        if not is_system and each.leaf.table != CATALOGUE
        if reader.may("read", ledger, table_name(each.leaf.table))
    }
    return await show_of_ledger(
        call,
        api,
        "block.html",
        changes={
            place: await _changes(call, api, block.header.seq, each) for place, each in readable.items()
        },
        authors=await commits_of(call, api, [block.header.seq] if readable else []),
        block=block,
        read_seq=read_seq,
        revisions=revisions,
        after=query.after,
        next=end if end < len(block.revisions) else None,
    )


async def _changes(call: Call, api: OwnApi, seq: int, revision: Revision) -> Changes | str | None:
    """What a revision has changed, why that is unknown, or None if the document is new. Raises Refused."""
    leaf, after = revision.leaf, None if isinstance(revision.data, UnsetType) else revision.data
    if leaf.version == 0 or (after is None and leaf.op == "put"):
        return None
    path = ("ledgers", call.names[0], "tables", table_name(leaf.table), "documents", leaf.key)
    try:
        former: Document = await api.get(call, *path, kind=Document, version=leaf.version - 1, as_of_seq=seq)
    except Refused as refused:
        if refused.status not in (403, 404, 410):
            raise
        return None if refused.slug == "gone" else f"The former content is not shown. {refused.title}."
    compared = await on_thread(partial(compare_briefly, former.data, after))
    return compared or "The content is too large to compare."
