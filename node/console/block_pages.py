"""Pages of a ledger's blocks."""

from __future__ import annotations

import msgspec
from aiohttp import web
from msgspec import UnsetType

from node import limits
from node.api.edge.parameters import Query, Seq
from node.api.edge.route import Call, Routes
from node.console.contents import preview
from node.console.own_api import OwnApi
from node.console.pages import HTML, ROOT, page, show_of_ledger
from node.problems import Problem
from stele.verify.shape import Header, Information, Leaf, Revision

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
    return await show_of_ledger(
        call, api, "blocks.html", size=size, blocks=blocks[::-1], start=start, end=end
    )


@ROUTES("GET", "/ledgers/{ledger}/blocks/{seq}", "A page.", permission="public", content=HTML)
@page
async def show_block(call: Call, query: BlockQuery, api: OwnApi) -> web.Response:
    """Show a block and its revisions."""
    ledger, seq = call.names
    block = await api.get(call, "ledgers", ledger, "blocks", seq, kind=_Block)
    end = query.after + limits.CONSOLE_PAGE_ROWS
    revisions = [
        (each, None if isinstance(each.data, UnsetType) else preview(each.data))
        for each in block.revisions[query.after : end]
    ]
    return await show_of_ledger(
        call,
        api,
        "block.html",
        block=block,
        revisions=revisions,
        after=query.after,
        next=end if end < len(block.revisions) else None,
    )
