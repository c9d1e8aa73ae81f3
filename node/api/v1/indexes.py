"""Secondary indexes of a table: create, list, get, drop."""

from __future__ import annotations

from typing import Annotated

from aiohttp import web
from msgspec import UNSET, Meta, UnsetType

from node import limits
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.gate import Gate
from node.api.edge.parameters import LedgerQuery, ReadQuery, Seq
from node.api.edge.preconditions import import_named
from node.api.edge.route import IMPORT, Call, Routes
from node.api.edge.sender import HttpSender, is_python_client, origin_of
from node.api.v1 import schemas
from node.problems import Problem
from node.service.index_builds import IndexBuild
from node.service.schema.changes import SchemaChanges
from node.service.views import Views
from node.service.writer import Origin, Writer, committed, index_creation, same_index
from stele.query.syntax.schema import DropIndex
from stele.rules.index_layout import IndexInvalid
from stele.wire import ledgers as wire
from stele.wire.ledgers import IndexList
from storage.errors import IndexUnknown
from storage.index.definition import check
from storage.index.reading import IndexInfo
from storage.outcomes import Refused
from storage.view import View

ROUTES = Routes("indexes", "/v1/ledgers/{ledger}/tables/{table}/indexes")

BUILD_PROBLEMS = ("index-building", "index-unknown", "unique-violation", "constraint-violation")

POLLING_CLIENT_WAIT_S = 2.0
"""How long Python's client waits for a build in one request. It then gets the progress, and asks again."""


class DropIndexQuery(LedgerQuery, kw_only=True, frozen=True):
    created_seq: (
        Annotated[
            Seq,
            Meta(
                description="The block that created the index (`created_seq`). If another index has the name "
                "now, the answer is 404 index-unknown.",
            ),
        ]
        | UnsetType
    ) = UNSET


@ROUTES(
    "POST",
    "",
    {200: "The index existed already.", 201: "The index is created."},
    permission="define",
    body=schemas.IndexSettings,
    headers=(IMPORT,),
    work_timeout_s=limits.QUERY_TIMEOUT_S,
    problems=("index-exists", "index-limit", "rule-refused", *BUILD_PROBLEMS),
)
async def post_index(
    call: Call, query: LedgerQuery, bodies: Bodies, writer: Writer, gate: Gate
) -> WholeAnswer[schemas.Index]:
    """Create an index on a table.

    The table can be used while the index is being built. The request waits for a unique or provable index.
    If documents violate it, the index is dropped, and the request fails. After 409 index-building, repeat
    the request to keep waiting. For any other index, `state` says when it is ready.
    """
    wanted, _ = await bodies.parse(call, schemas.IndexSettings)
    check_settings(wanted)
    origin = origin_of(call, query, writer)
    created = await create_index(HttpSender(call, writer, gate.check), wanted, origin)
    view = writer.store.view(call.names[0])
    call.shows(view.ledger_id, view.seq)
    return answer_struct(_index_named(call, view, wanted.name), status=201 if created else 200)


@ROUTES("GET", "", "The indexes.", permission="verify")
async def list_indexes(call: Call, query: ReadQuery, views: Views) -> WholeAnswer[IndexList]:
    """List the indexes of a table in the order of their creation."""
    view = await views.view(call.reading(query))
    return answer_struct(IndexList(indexes=described_indexes(call, view, call.names[1]), read_seq=view.seq))


@ROUTES("GET", "/{index}", "The index.", permission="verify", problems=("index-unknown",))
async def get_index(call: Call, query: ReadQuery, views: Views) -> WholeAnswer[schemas.Index]:
    """Get an index and its progress while it is being built."""
    view = await views.view(call.reading(query))
    return answer_struct(_index_named(call, view, call.names[2]))


@ROUTES(
    "DELETE",
    "/{index}",
    {204: "The index is dropped."},
    permission="define",
    problems=("index-unknown",),
)
async def delete_index(call: Call, query: DropIndexQuery, changes: SchemaChanges, gate: Gate) -> web.Response:
    """Drop an index."""
    ledger, table, index = call.names
    sender, change = HttpSender(call, changes.writer, gate.check), DropIndex(table, index)
    created_seq = None if query.created_seq is UNSET else query.created_seq
    await changes.alone(
        sender, ledger, query.wanted_ledger, lambda each: each.drop_index(change, created_seq)
    )
    return web.Response(status=204)


def check_settings(wanted: schemas.IndexSettings) -> None:
    """Raise Problem for an index definition that is invalid for any table."""
    if wanted.sum is not None and not wanted.provable:
        raise Problem("invalid-field", "only a provable index has sums: make it provable", field="sum")
    try:
        check(wanted.name, tuple(wanted.fields))
    except IndexInvalid as error:
        raise Problem("invalid-field", str(error), field=error.field) from error


async def create_index(sender: HttpSender, wanted: schemas.IndexSettings, origin: Origin) -> bool:
    """Create the index, and wait for it if it restricts writes. Returns whether it is new.

    Raises Problem if the name belongs to an index with other settings, or if the build fails.
    """
    call, writer = sender.call, sender.writer
    ledger, table = call.names[:2]
    build = IndexBuild(writer, sender, index_creation(ledger, table, wanted, origin))
    if build.restricts_writes and writer.store.ledger(ledger) is not None:
        await build.drop_if_failed(same_index(writer.store.view(ledger), table, wanted))
    outcome = await writer.define(build.command, call.principal, import_named(call))
    exists = isinstance(outcome, Refused) and outcome.reason == "index-exists"
    known = same_index(writer.store.view(ledger), table, wanted) if exists else None
    created_seq = known.created_seq if known else committed(writer.accepted(build.command, outcome)).seq
    if build.restricts_writes:
        polls = is_python_client(call)
        try:
            await build.wait(created_seq, POLLING_CLIENT_WAIT_S if polls else limits.QUERY_TIMEOUT_S)
        except Problem as problem:
            if not polls or problem.slug != "index-building":
                raise
    return known is None


def described_indexes(call: Call, view: View, table: str) -> list[wire.IndexInfo]:
    """The current indexes of an active table."""
    may_read = call.principal.may("read", view.ledger, table)
    return [_described(each, may_read) for each in view.indexes(table)]


def _index_named(call: Call, view: View, name: str) -> schemas.Index:
    table = call.names[1]
    for each in view.indexes(table):
        if each.name == name:
            return _described(each, call.principal.may("read", view.ledger, table), view.seq)
    raise IndexUnknown(table, name)


def _described(info: IndexInfo, may_read: bool, read_seq: int = -1) -> schemas.Index:
    """Describe an index. `detail` names documents, so only readers of the table get it."""
    return schemas.Index(
        name=info.name,
        fields=list(info.fields),
        unique=info.unique,
        state="ready" if info.state == "past" or info.state == "pending" else info.state,
        created_seq=info.created_seq,
        documents_done=info.documents_done,
        documents_total=info.documents_total,
        detail=(may_read and info.detail) or None,
        provable=info.provable,
        sum=info.sum,
        read_seq=read_seq,
    )
