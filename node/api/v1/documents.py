"""Documents: write, read, delete, list, and their history."""

from __future__ import annotations

from typing import Annotated, Any, Literal
from urllib.parse import quote

from aiohttp import web
from msgspec import UNSET, Meta, Raw, UnsetType, json

from consensus.replica import Replica
from node import limits
from node.access.roles import require
from node.api.edge.answers import (
    WholeAnswer,
    answer,
    document_body,
    encode,
    listed_document,
    listed_revision,
    types_member,
    written_body,
)
from node.api.edge.bodies import Bodies
from node.api.edge.context import CONTEXT, sent_context
from node.api.edge.failures import problem_of
from node.api.edge.parameters import (
    AnyTableId,
    Cosignatures,
    Cosigners,
    Limit,
    Proof,
    ReadQuery,
    Since,
    Version,
    ViewQuery,
    WriteQuery,
    table_of,
)
from node.api.edge.preconditions import idempotency_key, matches_copy, request_digest, write_conditions
from node.api.edge.route import (
    IDEMPOTENCY_KEY,
    IF_MATCH,
    IF_NONE_MATCH,
    IF_NONE_MATCH_ETAG,
    JSON,
    REPLAYED,
    Call,
    Content,
    Routes,
)
from node.api.edge.sender import stamp
from node.api.v1 import schemas
from node.api.v1.updates import change_of, new_values
from node.api.v1.write_proofs import check_provable, with_proofs
from node.problems import Problem
from node.service.authors import Authors, Proved
from node.service.proofs import Proofs, Prover
from node.service.views import Views
from node.service.writer import Writer, committed
from stele.format.times import format_time, parse_time
from stele.rules.conversion import payload_key
from stele.rules.value_types import declared_types
from stele.verify.document import with_data
from stele.verify.proof_shape import DocumentProof
from stele.verify.receipt import Kind
from stele.wire.majority import majority_of
from storage.commands import Condition, Operation, Transact, Updating
from storage.errors import TableDropped, TableUnknown
from storage.view import Revision, View

EMPTY_PAGES_MAX = 25
"""Pages without live documents that a listing skips in one request, where many were deleted."""


class RevisionQuery(ViewQuery, kw_only=True, frozen=True):
    version: Version | UnsetType = UNSET


class ReceiptQuery(RevisionQuery, kw_only=True, frozen=True):
    cosignatures: Cosignatures | UnsetType = UNSET
    cosigners: Cosigners = ""


class DocumentQuery(RevisionQuery, kw_only=True, frozen=True):
    proof: Proof = False
    since: Since = 0
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""


class ListQuery(ViewQuery, kw_only=True, frozen=True):
    prefix: Annotated[str, Meta(max_length=512, description="Only keys with this prefix.")] = ""
    after: Annotated[
        str,
        Meta(
            max_length=521,
            pattern="^[^/]*(/[0-9a-f]{8})?$",
            description="Only keys after this one; or `next` of the previous page, which also identifies the "
            "table. If another table has the name by then, the answer is 410 "
            "table-dropped.",
        ),
    ] = ""
    descending: Annotated[bool, Meta(description="Reverse the order, and the meaning of `after`.")] = False
    limit: Limit = limits.PAGE_LIMIT_DEFAULT


class HistoryQuery(ReadQuery, kw_only=True, frozen=True):
    proof: Proof = False
    since: Since = 0
    cosignatures: Cosignatures = 0
    cosigners: Cosigners = ""
    after: (
        Annotated[
            str,
            Meta(
                pattern="^(0|[1-9][0-9]{0,15})-[0-9a-f]{8}$",
                description="`next` of the previous page: a version, and a tag of the table. If another "
                "table has the name by then, the answer is 410 table-dropped.",
            ),
        ]
        | UnsetType
    ) = UNSET
    table_id: AnyTableId | UnsetType = UNSET
    limit: Limit = limits.PAGE_LIMIT_DEFAULT


DOCUMENT_BODY = Content(
    JSON,
    {
        "type": "object",
        "additionalProperties": {"$ref": "#/components/schemas/Value"},
        "description": "The document.",
    },
)
_ETAG = {"ETag": "The version and a tag of the table, in quotes."}

ROUTES = Routes("documents", "/v1/ledgers/{ledger}/tables/{table}/documents")


@ROUTES(
    "PUT",
    "/{key}",
    {200: "A new revision of the document is committed.", 201: "The document is created."},
    permission="write",
    headers=(IF_MATCH, IF_NONE_MATCH, IDEMPOTENCY_KEY, CONTEXT),
    body=DOCUMENT_BODY,
    body_size_bytes_max=limits.DOCUMENT_SIZE_BYTES_MAX,
    answer_headers=_ETAG,
    problems=(
        "constraint-violation",
        "write-once",
        "unique-violation",
        "index-value-too-large",
        "approval-required",
    ),
)
async def put_document(
    call: Call, query: WriteQuery, bodies: Bodies, writer: Writer, proofs: Proofs
) -> WholeAnswer[schemas.Written]:
    """Create or replace a document.

    Each write adds a revision to the document's history.
    """
    payload = await bodies.document(call)
    response = await _write(call, query, writer, proofs, "put", call.names[2], payload)
    response.headers["Location"] = call.raw_path.partition("?")[0]
    return response


@ROUTES(
    "GET",
    "/{key}",
    {200: "The document.", 304: "The client's copy is current."},
    permission="read",
    headers=(IF_NONE_MATCH_ETAG,),
    answer_headers=_ETAG,
    problems=("gone", "erased", "ledger-importing"),
)
async def get_document(
    call: Call, query: DocumentQuery, views: Views, proofs: Proofs
) -> WholeAnswer[schemas.DocumentAnswer] | web.Response:
    """Read a document.

    By default its newest version; or that as of a block or time, or a given one.
    """
    _, table, key = call.names
    if query.proof:
        return await _get_proved(call, query, views, proofs)
    view = await views.documents(call.reading(query))
    revision = _shown(view, table, key, query)
    etag = view.etag(table, revision.version)
    if matches_copy(call, etag):
        return web.Response(status=304, headers={"ETag": f'"{etag}"'})
    signers = views.store.journal(view.ledger).signers(revision) if revision.is_signed else ()
    types = _types_of(view, table, revision, query)
    return answer(document_body(revision, view.seq, None, signers, types), etag=etag)


@ROUTES(
    "DELETE",
    "/{key}",
    "The delete is committed.",
    permission="write",
    headers=(IF_MATCH, IDEMPOTENCY_KEY, CONTEXT),
    answer_headers=_ETAG,
    problems=(
        "constraint-violation",
        "write-once",
        "unique-violation",
        "index-value-too-large",
        "approval-required",
        "not-found",
        "gone",
    ),
)
async def delete_document(
    call: Call, query: WriteQuery, writer: Writer, proofs: Proofs
) -> WholeAnswer[schemas.Written]:
    """Delete a document.

    This adds a revision without data. The history stays readable.
    """
    return await _write(call, query, writer, proofs, "delete", call.names[2], b"")


@ROUTES(
    "PATCH",
    "/{key}",
    "The update is committed.",
    permission="write",
    headers=(IF_MATCH, IDEMPOTENCY_KEY, CONTEXT),
    body=schemas.ChangeBody,
    body_size_bytes_max=limits.DOCUMENT_SIZE_BYTES_MAX,
    answer_headers=_ETAG,
    problems=(
        "constraint-violation",
        "write-once",
        "unique-violation",
        "index-value-too-large",
        "approval-required",
        "not-found",
        "gone",
    ),
)
async def patch_document(
    call: Call, query: WriteQuery, bodies: Bodies, writer: Writer, proofs: Proofs
) -> WholeAnswer[schemas.Updated]:
    """Add to, set or remove fields of a document.

    The change is made to the newest revision, so concurrent ones do not conflict. It also needs the
    permission to read the table.
    """
    ledger, table, key = call.names
    require(call.principal, "read", ledger, table)
    body, _ = await bodies.change(call, schemas.ChangeBody)
    change = change_of(body)
    call.note_read(table, [key])
    await call.log_reads()
    return await _write(call, query, writer, proofs, "update", key, change)


@ROUTES(
    "POST",
    "",
    {201: "The document is committed."},
    permission="write",
    headers=(IDEMPOTENCY_KEY, CONTEXT),
    body=DOCUMENT_BODY,
    body_size_bytes_max=limits.DOCUMENT_SIZE_BYTES_MAX,
    answer_headers=_ETAG,
    problems=(
        "constraint-violation",
        "write-once",
        "unique-violation",
        "index-value-too-large",
        "approval-required",
    ),
)
async def post_document(
    call: Call, query: WriteQuery, bodies: Bodies, writer: Writer, proofs: Proofs
) -> WholeAnswer[schemas.Written]:
    """Create a document under a generated key, or under its primary key, which must be unused."""
    ledger, table = call.names
    payload = await bodies.document(call)
    derived = payload_key(writer.store.declaration(ledger, table), payload)
    key = derived or _generated_key(call, writer)
    response = await _write(call, query, writer, proofs, "put", key, payload, must_be_new=derived is not None)
    response.headers["Location"] = f"/v1/ledgers/{ledger}/tables/{table}/documents/{quote(key, safe='')}"
    return response


async def _write(
    call: Call,
    query: WriteQuery,
    writer: Writer,
    proofs: Proofs,
    op: Literal["put", "delete", "update"],
    key: str,
    payload: bytes,
    *,
    must_be_new: bool = False,
) -> WholeAnswer[Any]:
    """Commit one revision, with the request's preconditions and idempotency key."""
    ledger, table = call.names[:2]
    check_provable(call, query, [table])
    conditions = write_conditions(call, table, key)
    if must_be_new:
        conditions = (*conditions, Condition(table, key, None, None, "absent"))
    repeat_key = idempotency_key(call)
    draft = (Updating if op == "update" else Transact)(
        ledger,
        b"",
        0,
        call.principal.name,
        (Operation(op, table, key, payload, writer.stamps.salt()),),
        conditions,
        idempotency_key=repeat_key,
        request_digest=b"" if repeat_key is None else request_digest(call, payload),
        ledger_id=query.wanted_ledger,
    )
    submit = writer.committer.submit_sealed if query.proof else None
    command, outcome = await writer.write(
        draft, stamp(call, writer), context=sent_context(call), turn="shared", submit=submit
    )
    block = committed(writer.accepted(command, outcome))
    version, etag = block.versions[0], None
    if (view := writer.view_after(ledger, block)) is not None:
        call.ledger_id, etag = view.ledger_id, view.etag(table, version)
    body = written_body(ledger, table, key, version, block.seq, block.tx, block.at)
    if op == "update":
        body = body[:-1] + new_values(writer.store, ledger, block, 0, command.operations[0]) + b"}"
    body = await with_proofs(call, query, proofs, body, command.operations)
    response = answer(body, status=201 if version == 0 else 200, etag=etag)
    if block.repeated:
        response.headers[REPLAYED] = "true"
    return response


def _generated_key(call: Call, writer: Writer) -> str:
    """Generate a key: time-ordered and random, or derived from the Idempotency-Key.

    With an Idempotency-Key, a repeated request must get the same key. It is derived from that header only,
    because a digest of the document would remain after the document's erasure.
    """
    repeat_key = idempotency_key(call)
    if repeat_key is not None:
        return request_digest(call, repeat_key.encode()).hex()[:32]
    return writer.new_stamp()[0].hex()


@ROUTES("GET", "", "A page; pass `next` as `after`.", permission="read", problems=("ledger-importing",))
async def list_documents(call: Call, query: ListQuery, views: Views) -> WholeAnswer[schemas.Documents]:
    """List the documents of a table in key order.

    A page may have fewer documents than `limit`, and still a `next`: it ends at 8 MiB, and after 2,000 rows,
    including those of deleted documents. After 50,000 such rows, it may be empty. In descending order, each
    document counts as four rows.
    """
    _, table = call.names
    view = await views.documents(call.reading(query))
    after, _, tag = query.after.partition("/")
    if tag and tag != view.tag(table):
        raise TableDropped(table, replaced=True)
    pages, scan = 0, view.scan_backwards if query.descending else view.scan
    while True:
        async with views.reads.slice():
            page = scan(table, query.prefix, after, query.limit, limits.PAGE_SIZE_BYTES_MAX)
        pages += 1
        if page.revisions or page.after is None or pages >= EMPTY_PAGES_MAX:
            break
        after = page.after
    call.note_read(table, (each.key for each in page.revisions))
    parts = [
        b'{"documents":[',
        b",".join([listed_document(revision) for revision in page.revisions]),
        b'],"seq":%d,"read_seq":%d' % (view.seq, view.seq),
        types_member(view, table),
    ]
    if erased := view.erased(table):
        parts.append(b',"erased":%d' % erased)
    if page.after is not None:
        parts.append(b',"next":' + encode(f"{page.after}/{view.tag(table)}"))
    parts.append(b"}")
    return answer(b"".join(parts))


@ROUTES(
    "GET",
    "/{key}/history",
    "A page; pass `next` as `after`.",
    permission="read",
    problems=("not-found",),
)
async def get_history(
    call: Call, query: HistoryQuery, views: Views, proofs: Proofs
) -> WholeAnswer[schemas.Revisions]:
    """List the revisions of a document, newest first.

    With `table_id`, they cannot be proved.
    """
    _, name, key = call.names
    if query.proof:
        if query.table_id is not UNSET:
            raise Problem("invalid-parameter", "with a table_id, there are no proofs", field="proof")
        return await _prove_history(call, query, views, proofs)
    view = await views.documents(call.reading(query))
    table = table_of(name, query.table_id)
    async with views.reads.slice():
        shown = _history_page(view, table, key, query)
    return await _history_answer(call, views, shown, view, table, None)


@ROUTES("GET", "/{key}/receipt", "The receipt.", permission="read", problems=("gone", "ledger-importing"))
async def get_receipt(
    call: Call, query: ReceiptQuery, proofs: Proofs, replica: Replica
) -> WholeAnswer[schemas.DocumentReceipt]:
    """Get a document's receipt, which `stele verify` checks offline.

    It proves the current revision or its absence, a given version, or the revision as of a block or time.
    Without `cosignatures` and `cosigners`, the node waits for a majority of the voters to cosign.
    """
    _, table, key = call.names
    if sum(each is not UNSET for each in (query.version, query.as_of_seq, query.as_of)) > 1:
        raise Problem("invalid-parameter", "version, as_of_seq and as_of exclude each other")
    count, cosigners = query.cosignatures or 0, query.cosigners
    if query.cosignatures is UNSET and not cosigners:
        count, cosigners = majority_of(replica.membership.voter_ids, proofs.signing.keys.history().replicas)

    def prove(prover: Prover, view: View) -> tuple[DocumentProof, tuple[Revision | Problem, View] | Problem]:
        proof, shown = _proved(prover, view, table, key, query)
        if isinstance(shown, Problem) and shown.slug != "erased" and query.version is not UNSET:
            return proof, shown  # No kind of receipt claims that a version is absent.
        return proof, (shown, view)

    wanted = DocumentQuery(cosignatures=count, cosigners=cosigners)
    (shown, view), encoded = await proofs.document(call.reading(query), wanted, prove)
    proof = json.decode(encoded)
    if isinstance(shown, Revision):
        proof = with_data(proof, Raw(shown.payload))
    elif call.read_notes is not None:
        call.read_notes.show_nothing()
    receipt = schemas.DocumentReceipt(
        receipt=1,
        kind=_receipt_kind(query, shown),
        ledger=proof["checkpoint"].partition("\n")[0],
        ledger_id=view.ledger_id.hex(),
        table=table,
        key=key,
        version=query.version,
        as_of_seq=query.as_of_seq,
        as_of=UNSET if query.as_of_time is None else format_time(parse_time(query.as_of_time)),
        proof=proof,
    )
    return answer(encode(receipt))


def _receipt_kind(query: ReceiptQuery, shown: Revision | Problem) -> Kind:
    if query.version is not UNSET:
        return "revision"
    if query.as_of is not UNSET or query.as_of_seq is not UNSET:
        return "as-of"
    return "current" if isinstance(shown, Revision) or shown.slug == "erased" else "absence"


async def _get_proved(
    call: Call, query: DocumentQuery, views: Views, proofs: Proofs
) -> WholeAnswer[schemas.DocumentAnswer]:
    """Respond with a document and its proof. If the document is absent, the error has a proof of that."""
    _, table, key = call.names

    def prove(prover: Prover, view: View) -> tuple[DocumentProof, tuple[Revision, View] | Problem]:
        proof, shown = _proved(prover, view, table, key, query)
        return proof, shown if isinstance(shown, Problem) else (shown, view)

    shown, encoded = await proofs.document(call.reading(query), query, prove, query.since)
    revision, view = shown
    signers = views.store.journal(view.ledger).signers(revision)
    body = document_body(revision, view.seq, encoded, signers, _types_of(view, table, revision, query))
    return answer(body, etag=view.etag(table, revision.version))


def _proved(
    prover: Prover, view: View, table: str, key: str, query: RevisionQuery
) -> tuple[DocumentProof, Revision | Problem]:
    """The proof for a read, and the revision or the reason why there is none."""
    dated = query.as_of is not UNSET or query.as_of_seq is not UNSET
    if query.version is not UNSET:
        proof = prover.version(view, table, key, query.version, dated=dated)
    elif dated:
        proof = prover.as_of(view, table, key)
    else:
        proof = prover.current(table, key)
    try:
        return proof, _shown(view, table, key, query)
    except (Problem, TableUnknown, TableDropped) as error:
        return proof, _problem(error)


async def _prove_history(
    call: Call, query: HistoryQuery, views: Views, proofs: Proofs
) -> WholeAnswer[schemas.Revisions]:
    _, table, key = call.names

    def prove(prover: Prover, view: View) -> tuple[DocumentProof, tuple[list[Revision], View] | Problem]:
        try:
            shown = _history_page(view, table, key, query)
        except TableDropped as error:
            return prover.table(table), _problem(error)
        except (Problem, TableUnknown) as error:
            return prover.history(table, key, []), _problem(error)
        return prover.history(table, key, shown), (shown, view)

    (shown, view), encoded = await proofs.document(call.reading(query), query, prove, query.since)
    return await _history_answer(call, views, shown, view, table, encoded)


def _problem(error: Exception) -> Problem:
    problem = problem_of(error)
    if problem is None:
        raise error
    return problem


def _shown(view: View, table: str, key: str, query: RevisionQuery) -> Revision:
    """The revision that a read requests. Raises Problem, TableUnknown or TableDropped."""
    wanted = query.version
    revision = view.get(table, key) if wanted is UNSET else view.version(table, key, wanted)
    if revision is None:
        what = f"document {key!r}" if wanted is UNSET else f"version {wanted} of document {key!r}"
        raise Problem("not-found", f"there is no {what} in table {table!r}")
    if revision.op == "delete":
        raise Problem(
            "gone",
            f"document {key!r} was deleted in block {revision.seq}; its history stays readable",
            current_version=_current_version(view, table, key),
        )
    if revision.erased_by is not None:
        raise Problem(
            "erased",
            f"the content of version {revision.version} of document {key!r} was erased by block "
            f"{revision.erased_by}; its proof stays valid",
            current_version=_current_version(view, table, key),
            erasure=revision.erased_by,
        )
    return revision


def _types_of(view: View, table: str, revision: Revision, query: DocumentQuery) -> bytes:
    """The JSON fragment `,"types":…` with a document's declared types.

    A read of a specific version gets the types that were declared when that version was written.
    """
    return types_member(view, table, None if query.version is UNSET else revision.seq)


def _current_version(view: View, table: str, key: str) -> int:
    return view.history(table, key, None, 1)[0].version


def _history_page(view: View, table: str, key: str, query: HistoryQuery) -> list[Revision]:
    """The revisions of a page.

    Raises Problem, TableUnknown, and TableDropped if the previous page was of another table.
    """
    before = None
    if query.after is not UNSET:
        before = int(query.after.partition("-")[0])
        if view.etag(table, before) != query.after:
            raise TableDropped(table, replaced=True)
    found = view.history(table, key, before, query.limit, limits.PAGE_SIZE_BYTES_MAX)
    if not found and before is None:
        raise Problem("not-found", f"there is no document {key!r} in table {table!r}")
    return found


async def _history_answer(
    call: Call, views: Views, shown: list[Revision], view: View, table: str, proof: bytes | None
) -> WholeAnswer[schemas.Revisions]:
    journal = views.store.journal(view.ledger)
    proved = None if proof is None else Proved(call.principal.may("audit", view.ledger))
    authors = zip(shown, await Authors(journal, view).listed(shown, views.reads, proved), strict=True)
    declarations, types = view.declarations(table), types_member(view, table, view.seq)
    today = declared_types(declarations.at(view.seq))

    def own_types(revision: Revision) -> bytes:
        found = declared_types(declarations.of_revision(revision.seq, view.seq))
        return b"" if found == today else b',"types":' + encode(found or {})

    listed = [
        listed_revision(each, journal.signers(each), author + own_types(each)) for each, author in authors
    ]
    parts = [b'{"revisions":[', b",".join(listed), b'],"read_seq":%d' % view.seq, types]
    if shown and shown[-1].version > 0:
        parts.append(b',"next":"%b"' % view.etag(table, shown[-1].version).encode())
    if proof is not None:
        parts.append(b',"proof":' + proof)
    parts.append(b"}")
    return answer(b"".join(parts))
