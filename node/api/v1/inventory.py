"""What a ledger stores, without contents: all its tables, their keys and versions, and its erasures.

Lists of documents omit deleted ones and need the role reader, so they cannot show what is left to erase.
"""

from __future__ import annotations

from itertools import islice
from typing import Annotated

from msgspec import UNSET, Meta, UnsetType

from node import limits
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.parameters import NUMBER_MAX, AnyTableId, Limit, ReadQuery, ViewQuery
from node.api.edge.route import Call, Routes
from node.problems import Problem
from node.service.attachments import live_part
from node.service.statement_reads import former_tables_of
from node.service.statement_tables import tables_of
from node.service.views import Views
from node.service.writer import Writer
from stele.format.attachment import decode_record
from stele.format.erasure import is_expiry
from stele.format.names import table_name
from stele.format.times import datetime_of
from stele.rules.system import CONTEXTS_TABLE
from stele.wire.inventory import (
    ErasureBlock,
    ErasureBlocks,
    Inventory,
    StoredRevision,
    StoredRevisions,
    StoredTable,
    UnfinishedUpload,
    UnfinishedUploads,
)
from storage.errors import TableUnknown
from storage.ledger_state import CATALOGUE_TABLE
from storage.view import Revision, RevisionPlace, View

ROUTES = Routes("erasure", "/v1/ledgers/{ledger}")

_KEY_PART = "[^\\x00-\\x1f]{0,1024}"


class RevisionsQuery(ViewQuery, kw_only=True, frozen=True):
    table_id: AnyTableId | UnsetType = UNSET
    prefix: Annotated[str, Meta(pattern=f"^{_KEY_PART}$", description="Only keys that begin with this.")] = ""
    key: Annotated[str, Meta(pattern=f"^{_KEY_PART}$", description="Only this key.")] = ""
    from_seq: Annotated[
        int, Meta(ge=0, le=NUMBER_MAX, description="Only revisions of this block and later ones.")
    ] = 0
    after: Annotated[
        str,
        Meta(
            pattern=f"^([0-9]{{1,16}}/[0-9]{{1,9}}/{_KEY_PART})?$", description="`next` of the previous page."
        ),
    ] = ""
    limit: Limit = limits.PAGE_LIMIT_MAX


class UploadsQuery(ReadQuery, kw_only=True, frozen=True):
    after: Annotated[
        str, Meta(pattern="^(u[.][0-9a-f.]{1,128})?$", description="`next` of the previous page.")
    ] = ""
    limit: Limit = limits.PAGE_LIMIT_MAX


class ErasuresQuery(ReadQuery, kw_only=True, frozen=True, rename={"start": "from"}):
    start: Annotated[int, Meta(ge=0, le=NUMBER_MAX, description="Only this block and later ones.")] = 0
    expiries: Annotated[bool, Meta(description="With false, omit expiries. A page may then be empty.")] = True
    limit: Limit = limits.PAGE_LIMIT_MAX


@ROUTES(
    "GET", "/erasures", "A page; pass `next` as `from`.", permission="audit", problems=("ledger-importing",)
)
async def list_erasures(call: Call, query: ErasuresQuery, views: Views) -> WholeAnswer[ErasureBlocks]:
    """List the blocks that are erasures."""
    view = await views.view(call.reading(query))
    async with views.reads.slice():
        found = views.store.erasures(view.ledger, query.start, query.limit + 1)
        journal = views.store.journal(view.ledger)
        shown = [
            ErasureBlock(seq, each.table, each.key)
            for seq, each in found[: query.limit]
            if query.expiries or not is_expiry(journal.block(seq).information)
        ]
    return answer_struct(ErasureBlocks(shown, found[-1][0] if len(found) > query.limit else None))


@ROUTES(
    "GET", "/uploads", "A page; pass `next` as `after`.", permission="audit", problems=("ledger-importing",)
)
async def list_uploads(call: Call, query: UploadsQuery, views: Views) -> WholeAnswer[UnfinishedUploads]:
    """List the uploads of files that are neither committed nor ended."""
    files = views.store.files((await views.view(call.reading(query))).ledger)
    if files is None:
        return answer_struct(UnfinishedUploads([]))
    found = []
    async with views.reads.slice():
        page = list(islice(files.all_files(query.after), query.limit))
        for each in page:
            if each.has_record and each.committed_seq is None:
                record = decode_record(live_part(files, each.keys.record).payload)
                found.append(UnfinishedUpload(record.table, record.key, each.keys.record))
    return answer_struct(UnfinishedUploads(found, page[-1].keys.record if len(page) == query.limit else None))


@ROUTES("GET", "/inventory", "The tables, by id.", permission="audit", problems=("ledger-importing",))
async def get_inventory(call: Call, query: ViewQuery, views: Views, writer: Writer) -> WholeAnswer[Inventory]:
    """List all tables: also dropped ones, former ones of a reused name, and system tables."""
    view = await views.view(call.reading(query))
    may, ledger = call.principal.may, view.ledger
    async with views.reads.slice():
        tables = [
            StoredTable(
                each.id, each.entry.system, may("read", ledger, each.name), may("erase", ledger, each.name)
            )
            for each in (*former_tables_of(view), *tables_of(view, with_system=True))
        ]
    tables.sort(key=lambda each: each.id)
    return answer_struct(Inventory(tables, view.seq, datetime_of(writer.stamps.now_us())))


@ROUTES(
    "GET",
    "/inventory/{table}",
    "A page; pass `next` as `after`.",
    permission="audit",
    problems=("ledger-importing",),
)
async def list_stored_revisions(
    call: Call, query: RevisionsQuery, views: Views
) -> WholeAnswer[StoredRevisions]:
    """List the keys and versions of a table, also of deleted and erased documents.

    Pass the first page's `read_seq` as `as_of_seq` for the others.
    """
    _, name = call.names
    table = name if query.table_id is UNSET else query.table_id
    if query.key and query.prefix:
        raise Problem("invalid-parameter", "key and prefix exclude each other", field="key")
    view = await views.view(call.reading(query))
    if table_name(table) != name or name == CATALOGUE_TABLE:
        raise TableUnknown(table)
    async with views.reads.slice():
        page = view.revisions(table, 0, _start(query), query.limit, key=query.key or None)
        contexts = view.table(CONTEXTS_TABLE)
        has_contexts = contexts is not None and contexts.entry.system and name != CONTEXTS_TABLE
        revisions = [
            _stored(view, each, has_contexts=has_contexts)
            for each in page.revisions
            if each.key.startswith(query.prefix) and each.seq >= query.from_seq
        ]
    last = page.after
    following = None
    if last is not None and last.key.startswith(query.prefix):
        following = f"{last.seq}/{last.leaf_index}/{last.key}"
    return answer_struct(StoredRevisions(revisions, view.seq, following))


def _start(query: RevisionsQuery) -> RevisionPlace | None:
    """Parse the cursor `after`; without one, start at `prefix`. Raises Problem."""
    if not query.after:
        return RevisionPlace(query.prefix, 0, 0) if query.prefix else None
    seq, leaf_index, key = query.after.split("/", 2)
    if not key.startswith(query.prefix) or query.key not in ("", key):
        raise Problem("invalid-parameter", "after is not `next` of a page of these keys", field="after")
    return RevisionPlace(key, int(seq), int(leaf_index))


def _stored(view: View, revision: Revision, *, has_contexts: bool) -> StoredRevision:
    return StoredRevision(
        key=revision.key,
        version=revision.version,
        seq=revision.seq,
        at=datetime_of(revision.at),
        size_bytes=len(revision.payload),
        is_delete=revision.op == "delete",
        erased=revision.erased_by,
        has_context=has_contexts and view.get(CONTEXTS_TABLE, revision.tx.hex()) is not None,
    )
