"""Tables of a ledger: create, declare, list, describe, drop."""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import Annotated

from msgspec import UNSET, Meta
from msgspec.structs import replace

from node import limits
from node.access.roles import require
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.gate import Gate
from node.api.edge.parameters import LedgerQuery, Limit, TableQuery, ViewQuery
from node.api.edge.route import IMPORT, Call, Routes
from node.api.edge.sender import HttpSender
from node.api.v1 import schemas
from node.api.v1.indexes import BUILD_PROBLEMS, check_settings, create_index, described_indexes
from node.problems import Problem
from node.service.referencing import resolved
from node.service.schema.changes import SchemaChanges
from node.service.schema.declaring import CHECK_TIMEOUT_S, with_fitting_defaults
from node.service.schema.steps import Alter
from node.service.statement_reads import tables_of
from node.service.stored_names import check_unambiguous
from node.service.views import Views
from node.service.writer import Writer
from stele.query.errors import QueryError
from stele.query.syntax.declarations import definitions_of, parse_declaration
from stele.query.syntax.schema import CreateTable, DropTable
from stele.rules.declaration import Declaration
from stele.rules.differences import removal_warnings
from stele.rules.documents import rules_of
from stele.rules.errors import DeclarationInvalid
from stele.rules.redeclaration import merged
from stele.rules.references import split_keys, with_keys
from stele.rules.sql import NO_SQL, Sql
from stele.wire import ledgers as wire
from storage.errors import TableUnknown
from storage.store import Store
from storage.view import TableInfo, View

ROUTES = Routes("tables", "/v1/ledgers/{ledger}/tables")


class TablesQuery(ViewQuery, kw_only=True, frozen=True):
    after: Annotated[
        str,
        Meta(
            pattern="^[^/]{0,128}(/[0-9a-f]{32})?$",
            description="Only tables after this one; or `next` of the previous page, which also has the "
            "ledger's id. If another ledger has the name by then, the answer is 409 ledger-replaced.",
        ),
    ] = ""
    limit: Limit = limits.PAGE_LIMIT_MAX


class DescriptionQuery(ViewQuery, kw_only=True, frozen=True):
    unambiguous: Annotated[bool, Meta(description="Refuse a name that is another table's label.")] = False


@ROUTES(
    "PUT",
    "/{table}",
    {200: "The table existed already.", 201: "The table is created."},
    permission="define",
    body=schemas.TableSettings,
    body_required=False,
    headers=(IMPORT,),
    problems=(
        "table-limit",
        "index-exists",
        "index-limit",
        "held",
        "retained",
        "write-once",
        "condition-failed",
        "rule-refused",
        *BUILD_PROBLEMS,
    ),
    work_timeout_s=limits.QUERY_TIMEOUT_S,
)
async def put_table(
    call: Call, query: LedgerQuery, bodies: Bodies, changes: SchemaChanges, gate: Gate
) -> WholeAnswer[wire.TableInfo]:
    """Create a table, and the given indexes if they are missing.

    If a declaration is given and the table exists with another one, the answer is 409 condition-failed.
    """
    ledger, name = call.names
    settings, _ = await bodies.parse(call, schemas.TableSettings)
    for wanted in settings.indexes:
        check_settings(wanted)
    writer, sender = changes.writer, HttpSender(call, changes.writer, gate.check)
    alter, model = await _alteration(call, writer, settings)
    declaration, write_once = alter(None), settings.write_once is True
    stored, sql = split_keys(declaration, model or NO_SQL)
    sql = replace(sql, dropped=()).pruned(stored)
    table = CreateTable(name, is_optional=True, declaration=stored, write_once=write_once, sql=sql.stored)
    existed = not await changes.alone(
        sender, ledger, query.wanted_ledger, lambda each: each.create_table(table)
    )
    if existed and (declaration is not None or write_once):
        found = _table(writer.store.view(ledger), name)
        declaration = resolved(writer.store.view(ledger), name, declaration)
        if declaration is not None and settings.like is UNSET:
            declaration = merged(declaration, with_keys(found.entry))
        if with_keys(found.entry) != declaration or (write_once and found.entry.write_once_seq is None):
            detail = f"table {name!r} exists with another declaration: change it with ALTER TABLE or PATCH"
            raise Problem("condition-failed", detail)
    for wanted in settings.indexes:
        origin = writer.origin(*writer.new_stamp(), call.principal.name, query.wanted_ledger)
        await create_index(sender, wanted, origin)
    return answer_struct(_changed(call, writer.store), status=200 if existed else 201)


@ROUTES(
    "PATCH",
    "/{table}",
    "The table is declared as requested.",
    permission="define",
    body=schemas.DeclarationSettings,
    work_timeout_s=CHECK_TIMEOUT_S,
    problems=("constraint-violation", "write-once", "rule-refused", "check-incomplete"),
)
async def patch_table(
    call: Call, query: LedgerQuery, bodies: Bodies, changes: SchemaChanges, gate: Gate
) -> WholeAnswer[wire.TableInfo]:
    """Change the given parts of a table's declaration, if all its documents fit.

    The table stays writable. After 503 check-incomplete, repeat the request to continue the check.
    """
    ledger, name = call.names
    settings, _ = await bodies.parse(call, schemas.DeclarationSettings)
    write_once = None if settings.write_once is UNSET else settings.write_once
    sender = HttpSender(call, changes.writer, gate.check)
    alteration, model = await _alteration(call, changes.writer, settings)
    keys = None if model is None else model.foreign_keys
    warnings: list[str] = []

    def alter(before: Declaration | None) -> Declaration | None:
        after = alteration(before)
        warnings[:] = removal_warnings(name, before, after)
        return after

    await changes.alone(
        sender, ledger, query.wanted_ledger, lambda each: each.alter(name, alter, write_once, keys)
    )
    return answer_struct(replace(_changed(call, changes.writer.store), warnings=warnings or None))


async def _alteration(
    call: Call, writer: Writer, settings: schemas.DeclarationSettings
) -> tuple[Alter, Sql | None]:
    """Return a function that applies the requested `settings` to a table's schema. Raises Problem.

    With `like`, also returns the model's properties, such as its labels and foreign keys.
    """
    model = sql = None
    if settings.like is not UNSET:
        require(call.principal, "verify", settings.like, call.names[1])
        await writer.reads.strong()
        entry = _table(writer.store.view(settings.like), call.names[1]).entry
        model, sql = with_keys(entry), entry.sql or NO_SQL
        if settings.fields is UNSET and model is not None:
            raise Problem("invalid-field", "like needs fields: give that table's definitions", field="like")
    given = None
    if settings.fields is not UNSET:
        try:
            # In a thread, because definitions may be long.
            given = await asyncio.to_thread(parse_declaration, settings.fields) or Declaration()
        except QueryError as error:
            raise Problem("invalid-field", f"fields: {error}", field="fields") from error

    def alter(current: Declaration | None) -> Declaration | None:
        current = current or Declaration()
        closed = current.closed if settings.closed is UNSET else settings.closed
        wanted = merged(replace(given or current, closed=closed), model or current)
        if omitted := _names(current) - _names(wanted):
            detail = f"fields lacks the table's {min(omitted)}: list it, or remove it with ALTER TABLE"
            raise Problem("invalid-field", detail, field="fields")
        try:
            rules_of(wanted)
        except DeclarationInvalid as error:
            raise Problem("invalid-field", f"fields: {error}", field="fields") from error
        return None if wanted == Declaration() else with_fitting_defaults(model or current, wanted)

    return alter, sql


def _names(declaration: Declaration) -> set[str]:
    fields = {f"field {each.name!r}" for each in declaration.fields}
    key = {"primary key"} if declaration.primary_key else set()
    references = {f"reference {each.name!r}" for each in declaration.references}
    return fields | key | references | {f"check {each.name!r}" for each in declaration.checks}


@ROUTES(
    "GET", "", "Tables by name; pass `next` as `after`.", permission="verify", problems=("ledger-importing",)
)
async def list_tables(call: Call, query: TablesQuery, views: Views) -> WholeAnswer[wire.TableList]:
    """List the tables on which the sender has a role, including dropped ones.

    Dropped tables whose name is in use again are only in `information_schema.user_tables` (`POST …/query`).
    """
    view = await views.view(call.reading(query))
    ledger = call.names[0]
    name, _, ledger_id = query.after.partition("/")
    if ledger_id:
        views.store.check_identity(ledger, bytes.fromhex(ledger_id))
    async with views.reads.slice():
        # `next` is one of these, too: it must not name a table that the sender may not see.
        found = (each for each in tables_of(view, name) if call.principal.may("verify", ledger, each.name))
        shown = list(islice(found, query.limit + 1))
    more, shown = len(shown) > query.limit, shown[: query.limit]
    return answer_struct(
        wire.TableList(
            tables=[described_table(call, view, each) for each in shown],
            read_seq=view.seq,
            next=f"{shown[-1].name}/{view.ledger_id.hex()}" if more else None,
        )
    )


@ROUTES("GET", "/{table}", "The table.", permission="verify", problems=("ledger-importing",))
async def get_table(call: Call, query: DescriptionQuery, views: Views) -> WholeAnswer[wire.TableInfo]:
    """Get a table and its indexes."""
    _, name = call.names
    view = await views.view(call.reading(query))
    if query.unambiguous:
        check_unambiguous(view, call.principal, name)
    return answer_struct(described_table(call, view, _table(view, name), view.seq))


@ROUTES(
    "DELETE",
    "/{table}",
    "The table is dropped.",
    permission="define",
    headers=(IMPORT,),
    problems=("approval-required", "rule-refused"),
)
async def delete_table(
    call: Call, query: TableQuery, changes: SchemaChanges, gate: Gate
) -> WholeAnswer[wire.TableInfo]:
    """Drop a table. Its history stays readable."""
    ledger, name = call.names
    sender = HttpSender(call, changes.writer, gate.check)
    table_id = "" if query.table_id is UNSET else query.table_id
    await changes.alone(
        sender, ledger, query.wanted_ledger, lambda each: each.drop_table(DropTable(name), table_id)
    )
    return answer_struct(_changed(call, changes.writer.store))


def _table(view: View, name: str) -> TableInfo:
    info = view.table(name)
    if info is None:
        raise TableUnknown(name)
    return info


def _changed(call: Call, store: Store) -> wire.TableInfo:
    """Describe the current state of the table in the URL, for the response to a request that changed it."""
    ledger, name = call.names
    view = store.view(ledger)
    info = _table(view, name)
    call.shows(view.ledger_id, view.seq)
    return described_table(call, view, info, view.seq)


def described_table(call: Call, view: View, info: TableInfo, read_seq: int = -1) -> wire.TableInfo:
    return wire.TableInfo(
        name=info.name,
        id=info.id,
        state=info.state,
        created_seq=info.created_seq,
        indexes=[] if info.state == "dropped" else described_indexes(call, view, info.name),
        read_seq=read_seq,
        declaration=info.declaration,
        definitions=None if info.declaration is None else definitions_of(with_keys(info.entry)),
        write_once_seq=info.entry.write_once_seq,
        sql=info.entry.sql,
    )
