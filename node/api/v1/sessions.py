"""Interactive transactions: begin, read and write on a snapshot, commit or abort."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Annotated

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, UnsetType

from node import limits
from node.access.roles import require
from node.api.edge.answers import WholeAnswer, answer, answer_struct, encode, types_member
from node.api.edge.bodies import Bodies, document_too_large
from node.api.edge.context import CONTEXT, sent_context
from node.api.edge.failures import problem_of
from node.api.edge.gate import Gate
from node.api.edge.parameters import LedgerQuery, Limit, WriteQuery
from node.api.edge.preconditions import idempotency_key, request_digest
from node.api.edge.route import IDEMPOTENCY_KEY, NDJSON, REPLAYED, Call, Content, Header, Routes
from node.api.edge.sender import HttpSender, stamp
from node.api.v1 import schemas
from node.api.v1.documents import DOCUMENT_BODY
from node.api.v1.queries import (
    DescribeBody,
    answer_description,
    ask_of,
    parse_statement,
    signatures_of,
    writes,
)
from node.api.v1.query_answers import answer_rows, streamed
from node.api.v1.tables import described_table
from node.api.v1.transactions import check_names
from node.api.v1.updates import change_of
from node.api.v1.write_proofs import check_provable, with_proofs
from node.config import Config
from node.ledger.labels import check_unlabelled, written_names
from node.ledger.reads import Reads
from node.ledger.sessions import SessionExpired, Sessions, SessionUnknown
from node.ledger.transaction import Document, Key, Transaction
from node.problems import Problem
from node.query.messages import Write
from node.service.authors import principal_in
from node.service.key_actions import KeyActions
from node.service.proofs import Proofs
from node.service.referencing import acted_tables
from node.service.schema.declaring import CHECK_TIMEOUT_S
from node.service.stale_values import without_stale_values
from node.service.statement_tables import tables_of
from node.service.statements import Statements
from node.service.stored_refusals import with_names
from node.service.views import check_complete
from node.service.writer import Writer, committed, is_attempt, refusal
from stele.format.names import table_name
from stele.format.times import format_time
from stele.rules.errors import ConstraintViolated
from stele.rules.references import erased_key_taken
from stele.rules.updates import decode_change, updated
from stele.wire.documents import QueryRows, TransactionDocument, TransactionPage, Types
from stele.wire.ledgers import TableList
from stele.wire.postgres import Description, TextRows
from stele.wire.transactions import PROPOSED_ID, Begun, RevisionMade
from storage.errors import TableDropped, TableUnknown
from storage.ledger_state import CATALOGUE_TABLE
from storage.limits import OPERATIONS_PER_TRANSACTION_MAX
from storage.outcomes import Refused
from storage.store import Store

ROUTES = Routes("transactions", "/v1/ledgers/{ledger}/sessions")

_DOCUMENT = "/{tx}/tables/{table}/documents/{key}"

STEP = Header(
    "Stele-Step",
    "A number that grows with each request of the transaction. A request that repeats one ends the "
    "transaction instead of writing twice: browsers resend requests whose connection breaks.",
    "^[0-9]{1,15}$",
    "1",
)

_PROPOSED_ID = Header(
    PROPOSED_ID,
    "The id for the transaction: a random UUID version 7. If it is taken, the node chooses another.",
    "^[0-9a-f]{12}7[0-9a-f]{3}[89ab][0-9a-f]{15}$",
    "019b76daa8007c3d9e1f0a2b3c4d5e6f",
)

STATEMENT_PROBLEMS = (
    "session-unknown",
    "session-expired",
    "table-unknown",
    "table-dropped",
    "transaction-too-large",
    "constraint-violation",
    "write-once",
    "unique-violation",
    "rule-refused",
    "check-incomplete",
    "query-invalid",
    "query-too-large",
)


class SessionDocument(TransactionDocument, frozen=True):
    """A document as seen by a transaction. It has no `version` if the transaction itself wrote it."""

    types: Types | UnsetType = UNSET


class BufferedPut(schemas.Strict, kw_only=True, frozen=True):
    """A write that the client buffered and sends with a later request. The server applies the write first."""

    table: schemas.Name
    key: schemas.Key
    data: Annotated[msgspec.Raw, Meta(extra_json_schema={"type": "object"})]


Puts = Annotated[tuple[BufferedPut, ...], Meta(max_length=OPERATIONS_PER_TRANSACTION_MAX)]


SavepointNumber = Annotated[int, Meta(ge=0, lt=limits.SAVEPOINTS_MAX)]


class QueryBody(schemas.QueryBody, kw_only=True, frozen=True):
    """A statement in a transaction.

    With `savepoint`, the node first releases the savepoints with this number or a higher one, and sets a new
    savepoint with this number.
    """

    puts: Puts = ()
    savepoint: SavepointNumber | UnsetType = UNSET


class RollbackBody(schemas.Strict, kw_only=True, frozen=True):
    savepoint: SavepointNumber


class FirstDocument(schemas.Strict, kw_only=True, frozen=True):
    table: schemas.Name
    key: schemas.Key


class BeginBody(schemas.QueryBody, kw_only=True, frozen=True):
    """Options for opening a transaction. For a first read, set `statement` (a query) or `get` (a document).

    If `queues` is true, the transaction waits its turn for contended documents instead of conflicting. Its
    `read_seq` then advances, as long as all that it has read is unchanged. `savepoint` sets a savepoint with
    this number before the statement.
    """

    statement: Annotated[str, Meta(max_length=limits.QUERY_SIZE_BYTES_MAX)] = ""
    get: FirstDocument | UnsetType = UNSET
    queues: bool = False
    savepoint: SavepointNumber | UnsetType = UNSET


class CommitBody(schemas.Strict, kw_only=True, frozen=True):
    """The last writes, and the signatures of writes.

    Signatures of documents that the transaction does not write are ignored.
    """

    puts: Puts = ()
    signed: schemas.SignedDocuments = ()


class SessionListQuery(LedgerQuery, kw_only=True, frozen=True):
    prefix: Annotated[str, Meta(max_length=512, description="Only keys with this prefix.")] = ""
    after: Annotated[str, Meta(max_length=512, description="Only keys after this one; `next` of a page.")] = (
        ""
    )
    limit: Limit = limits.PAGE_LIMIT_DEFAULT


@dataclass
class OpenTransactions:
    """Finds the open transaction that a request names."""

    sessions: Sessions
    writer: Writer
    gate: Gate

    @asynccontextmanager
    async def of(self, call: Call, query: LedgerQuery) -> AsyncIterator[Transaction]:
        """The sender's open transaction.

        Raises LedgerUnknown, LedgerReplaced, Problem as Gate.check, and what Sessions.using raises.
        """
        ledger, store = call.names[0], self.writer.store
        if query.wanted_ledger:
            store.check_identity(ledger, query.wanted_ledger)
        async with self.sessions.using(self.id_of(call), ledger, call.principal.name) as transaction:
            store.check_identity(ledger, transaction.view.ledger_id)
            await self.gate.check(call)  # The transaction's earlier requests may have taken long.
            self._check_step(call, transaction)
            yield transaction

    def _check_step(self, call: Call, transaction: Transaction) -> None:
        """End the transaction if the request's sequence number (Stele-Step) has not increased.

        This keeps a resent request from writing twice. Raises SessionUnknown, Problem.
        """
        step = call.header(STEP.name)
        if step is None or STEP not in call.route.headers:
            return
        if not re.fullmatch(STEP.pattern, step):
            raise Problem("invalid-header", f"{STEP.name} must have 1 to 15 digits", field=STEP.name)
        if int(step) <= transaction.step:
            self.sessions.end(self.id_of(call))
            raise SessionUnknown(self.id_of(call))
        transaction.step = int(step)

    async def document(self, call: Call, transaction: Transaction, table: str, key: str) -> Document:
        """Read a document in a transaction, which may queue for it if it is contended.

        Raises Problem (not-found).
        """

        async def read() -> Document | None:
            check_complete(transaction.view)
            return transaction.get(table, key)

        may_wait = transaction.waiter is not None and bool(self.sessions.turns)
        found = await self.writer.read_in_turn(
            transaction, call.principal, read, unless_gone=self.sender(call).unless_gone
        )
        if may_wait:
            await self.gate.check(call)
        if found is None and transaction.is_key_taken(table, key):
            # A client that signs an INSERT evaluates it, and must not take the key for free.
            raise Problem("not-found", erased_key_taken(table, key), rule="key")
        if found is None:
            raise _not_found(table, key)
        return found

    def sender(self, call: Call) -> HttpSender:
        return HttpSender(call, self.writer, self.gate.check)

    def id_of(self, call: Call) -> bytes:
        call.tx = bytes.fromhex(call.names[1])
        return call.tx


@ROUTES(
    "POST",
    "",
    {201: "The transaction is open."},
    permission="verify",
    by_table=True,
    headers=(IDEMPOTENCY_KEY, _PROPOSED_ID),
    body=BeginBody,
    body_required=False,
    body_size_bytes_max=2 * limits.QUERY_SIZE_BYTES_MAX,
    work_timeout_s=limits.QUERY_SLOT_TIMEOUT_S + limits.QUERY_TIMEOUT_S,
    problems=("session-limit", "invalid-header"),
)
async def begin_session(
    call: Call, query: LedgerQuery, bodies: Bodies, transactions: OpenTransactions, statements: Statements
) -> WholeAnswer[Begun]:
    """Open an interactive transaction.

    It reads the newest state as of now, and sees its own writes. It expires a minute after its last request.
    If the request includes a read, the response has that read's `result` or `problem`; the transaction is
    open either way.

    Of all transactions with the same Idempotency-Key, at most one writes. If an earlier transaction has
    written, the response describes it in `committed`, and the new transaction is a replay. A replay reads the
    state before the earlier commit. Its own commit writes nothing, and succeeds if the writes are the same.
    """
    (ledger,), writer, sessions = call.names, transactions.writer, transactions.sessions
    body, _ = await parse_statement(call, bodies, BeginBody)
    if body.statement and body.get is not UNSET:
        raise Problem("invalid-field", "get and statement exclude each other", field="get")
    if body.parameters and not body.statement:
        raise Problem("invalid-field", "parameters need a statement", field="parameters")
    key = _key_of(call)
    await writer.reads.strong()
    if query.wanted_ledger:
        writer.store.check_identity(ledger, query.wanted_ledger)
    tx = call.tx = _proposed_id(call, writer) or stamp(call, writer)[0]
    transaction = writer.begin(tx, ledger, call.principal.name, key, queues=body.queues)
    if body.savepoint is not UNSET:
        transaction.set_savepoint(body.savepoint)
    first = _key_members(call, writer.store, transaction.key)
    if body.statement or body.get is not UNSET:
        try:
            async with sessions.using(tx, ledger, call.principal.name):
                first += await _first_read(call, body, transaction, transactions, statements)
        except BaseException:
            sessions.end(tx)
            raise
    call.shows(transaction.view.ledger_id, transaction.read_seq)
    begun = b'{"session":"%b","read_seq":%d%b}' % (tx.hex().encode(), transaction.read_seq, first)
    response = answer(begun, status=201)
    response.headers["Location"] = f"/v1/ledgers/{ledger}/sessions/{tx.hex()}"
    return response


def _proposed_id(call: Call, writer: Writer) -> bytes | None:
    """Reserve and return the transaction id that the client proposes in a header.

    Returns None if there is no such header, or the id is not available. Raises Problem (invalid-header).
    """
    text = call.header(PROPOSED_ID)
    if text is None:
        return None
    if not re.fullmatch(_PROPOSED_ID.pattern, text):
        raise Problem("invalid-header", f"{PROPOSED_ID} must be a UUID version 7 in hex", field=PROPOSED_ID)
    tx = bytes.fromhex(text)
    return tx if tx not in writer.sessions and writer.reserve(call.names[0], tx) else None


def _key_of(call: Call) -> Key | None:
    """The request's idempotency key. Raises Problem (invalid-header, forbidden)."""
    text = idempotency_key(call)
    if text is None:
        return None
    require(call.principal, "write", call.names[0], partly=True)  # Only writers learn which keys are used.
    return Key(text, request_digest(call, b""))


def _key_members(call: Call, store: Store, key: Key | None) -> bytes:
    """The JSON fragment `,"idempotency_key":…` for a new transaction's response.

    `,"committed":…` follows if a transaction has committed with that key. Empty without a key.
    """
    if key is None:
        return b""
    members = b',"idempotency_key":' + encode(key.text)
    if key.committed_seq is not None:
        members += b',"committed":' + _committed(call, store, key.committed_seq)
    return members


async def _first_read(
    call: Call,
    body: BeginBody,
    transaction: Transaction,
    transactions: OpenTransactions,
    statements: Statements,
) -> bytes:
    """Run the first read of a new transaction. Return the JSON `,"result":…` or `,"problem":…`.

    Retryable problems, 401 and 403 are raised instead, so that the client begins again.
    """
    try:
        if isinstance(body.get, UnsetType):
            result = answer_rows(
                call, await statements.run_in(transactions.sender(call), transaction, ask_of(call, body))
            ).body
        else:
            table, key = body.get.table, body.get.key
            check_names("get", table, key)
            require(call.principal, "read", call.names[0], table)
            document = await transactions.document(call, transaction, table, key)
            call.note_read(table, [key])
            await call.log_reads()
            result = _encoded(document, types_member(transaction.view, table))
    except (Problem, TableUnknown, TableDropped) as error:
        problem = problem_of(error)
        # A failed read has also read something, on which the client may rely.
        if problem is None or problem.kind.retryable or problem.status in (401, 403):
            raise
        if call.is_postgres:
            problem.add_sqlstate()
        return b',"problem":' + problem.encoded(call.request_id)
    return b',"result":' + result


@ROUTES(
    "GET",
    _DOCUMENT,
    "The document.",
    permission="read",
    leader="always",
    problems=("session-unknown", "session-expired", "transaction-too-large", "not-found"),
)
async def get_session_document(
    call: Call, query: LedgerQuery, transactions: OpenTransactions
) -> WholeAnswer[SessionDocument]:
    """Read a document in a transaction."""
    _, _, table, key = call.names
    async with transactions.of(call, query) as transaction:
        document = await transactions.document(call, transaction, table, key)
        return answer(_encoded(document, types_member(transaction.view, table)))


@ROUTES(
    "GET",
    "/{tx}/tables/{table}/documents",
    "A page; pass `next` as `after`.",
    permission="read",
    leader="always",
    problems=("session-unknown", "session-expired", "transaction-too-large"),
)
async def list_session_documents(
    call: Call, query: SessionListQuery, transactions: OpenTransactions, reads: Reads
) -> WholeAnswer[TransactionPage]:
    """List documents in a transaction, in key order.

    A page may have fewer documents than `limit`, or none, and still a `next`.
    """
    table = call.names[2]
    async with transactions.of(call, query) as transaction, reads.slice():
        check_complete(transaction.view)
        page = transaction.scan(table, query.prefix, query.after, query.limit, limits.PAGE_SIZE_BYTES_MAX)
    call.note_read(table, (each.key for each in page.documents))
    following = b"" if page.after is None else b',"next":' + encode(page.after)
    following += types_member(transaction.view, table)
    return answer(b'{"documents":[%b]%b}' % (b",".join(map(_encoded, page.documents)), following))


@ROUTES(
    "PUT",
    _DOCUMENT,
    {204: "The transaction has written the document."},
    permission="write",
    headers=(STEP,),
    body=DOCUMENT_BODY,
    body_size_bytes_max=limits.DOCUMENT_SIZE_BYTES_MAX,
    problems=("session-unknown", "session-expired", "transaction-too-large", "constraint-violation"),
)
async def put_session_document(
    call: Call, query: LedgerQuery, bodies: Bodies, transactions: OpenTransactions
) -> web.Response:
    """Write a document in a transaction."""
    _, _, table, key = call.names
    payload = await bodies.document(call)
    async with transactions.of(call, query) as transaction:
        _put(transaction, table, key, payload)
    return web.Response(status=204)


@ROUTES(
    "PATCH",
    _DOCUMENT,
    "The document as the transaction has updated it.",
    permission="write",
    headers=(STEP,),
    body=schemas.ChangeBody,
    body_size_bytes_max=limits.DOCUMENT_SIZE_BYTES_MAX,
    problems=(
        "session-unknown",
        "session-expired",
        "transaction-too-large",
        "not-found",
        "constraint-violation",
    ),
)
async def patch_session_document(
    call: Call, query: LedgerQuery, bodies: Bodies, transactions: OpenTransactions
) -> WholeAnswer[SessionDocument]:
    """Read, update and write a document in a transaction.

    Do not repeat the request: the increments in `add` would be applied twice.
    """
    ledger, _, table, key = call.names
    require(call.principal, "read", ledger, table)
    change = decode_change(change_of((await bodies.change(call, schemas.ChangeBody))[0]))
    async with transactions.of(call, query) as transaction:
        before = await transactions.document(call, transaction, table, key)
        call.note_read(table, [key])
        await call.log_reads()
        info = transaction.view.table(table)
        check_unlabelled(info and info.entry, [path[0] for path, _ in change.add + change.set])
        try:
            payload = updated(info and info.declaration, before.payload, change, info and info.entry.sql)
        except ConstraintViolated as error:
            detail = str(error.within(table, key))
            raise Problem("constraint-violation", detail, field=error.field, rule=error.rule) from error
        transaction.write(table, key, payload)
        return answer(_encoded(Document(key, payload, None), types_member(transaction.view, table)))


@ROUTES(
    "DELETE",
    _DOCUMENT,
    {204: "The transaction has deleted the document."},
    permission="write",
    headers=(STEP,),
    work_timeout_s=limits.QUERY_TIMEOUT_S,
    problems=(
        "session-unknown",
        "session-expired",
        "transaction-too-large",
        "not-found",
        "constraint-violation",
        "write-once",
        "approval-required",
        "query-invalid",
        "query-too-large",
    ),
)
async def delete_session_document(
    call: Call, query: LedgerQuery, transactions: OpenTransactions
) -> web.Response:
    """Delete a document in a transaction, and run the actions of the foreign keys to it."""
    _, _, table, key = call.names
    async with transactions.of(call, query) as transaction:
        await transactions.document(call, transaction, table, key)
        keys = KeyActions(transactions.writer, call.principal, transaction)
        writes = await keys.completed([Write(table, key, None)])
        for each in without_stale_values(transactions.writer.store, transaction, writes, bytes):
            transaction.write(each.table, each.key, each.document)
    return web.Response(status=204)


@ROUTES(
    "POST",
    "/{tx}/rollback",
    {204: "The writes since the savepoint are undone."},
    permission="verify",
    by_table=True,
    headers=(STEP,),
    body=RollbackBody,
    problems=("session-unknown", "session-expired", "not-found"),
)
async def roll_back_session(
    call: Call, query: LedgerQuery, bodies: Bodies, transactions: OpenTransactions
) -> web.Response:
    """Undo a transaction's writes since a savepoint.

    This removes the savepoint and the later ones. The transaction stays open, and its commit still checks all
    that it has read.
    """
    body, _ = await bodies.parse(call, RollbackBody)
    async with transactions.of(call, query) as transaction:
        if not transaction.roll_back_to(body.savepoint):
            detail = (
                f"the transaction has no savepoint {body.savepoint}, so nothing was undone; it forgets its "
                f"oldest savepoints when they keep over {limits.SAVEPOINTS_SIZE_BYTES_MAX} bytes of "
                "overwritten documents, or when the open transactions lack memory"
            )
            raise Problem("not-found", detail)
    return web.Response(status=204)


@ROUTES(
    "POST",
    "/{tx}/commit",
    "The transaction is committed.",
    permission="verify",
    by_table=True,
    headers=(CONTEXT,),
    body=CommitBody,
    body_required=False,
    body_size_bytes_max=limits.COMMIT_SIZE_BYTES_MAX,
    work_timeout_s=CHECK_TIMEOUT_S + limits.QUERY_TIMEOUT_S,
    problems=(
        "session-unknown",
        "session-expired",
        "table-unknown",
        "table-dropped",
        "condition-failed",
        "read-too-old",
        "transaction-too-large",
        "constraint-violation",
        "write-once",
        "unique-violation",
        "index-value-too-large",
        "approval-required",
        "signature-invalid",
        "idempotency-key-reused",
        "idempotency-key-expired",
        "rule-refused",
        "check-incomplete",
    ),
)
async def commit_session(
    call: Call,
    query: WriteQuery,
    bodies: Bodies,
    transactions: OpenTransactions,
    statements: Statements,
    proofs: Proofs,
) -> WholeAnswer[schemas.SessionCommitted]:
    """Commit a transaction, if nothing that it has read has changed since.

    A repeated request gets the first answer. After 409 condition-failed, 404 session-unknown or 410
    session-expired, nothing was written, and nothing will be: run the transaction again from its beginning.
    """
    writer = transactions.writer
    tx = transactions.id_of(call)
    body, _ = await bodies.parse(call, CommitBody)
    signed, context = signatures_of(body.signed), sent_context(call)
    is_replay, sender = False, transactions.sender(call)
    try:
        async with transactions.of(call, query) as transaction:
            call.is_postgres = transaction.postgres_now_us is not None
            try:
                _put_all(call, transaction, body.puts)
                check_provable(call, query, transaction.tables_written)
            except (Problem, TableUnknown, TableDropped):
                transactions.sessions.end(tx)
                raise
            transaction.is_proved = query.proof
            shown = transaction.view.ledger_id, transaction.read_seq
            is_replay = transaction.key is not None and transaction.key.committed_seq is not None
            outcome = await statements.commit_open(sender, tx, transaction, signed, context)
            if not isinstance(outcome, Refused):  # A repeated refusal could not name the block.
                call.shows(*shown)
    except (SessionUnknown, SessionExpired):
        # It may have been committed, perhaps by another leader, without an answer to the client.
        outcome = await writer.resolve_outcome(call.names[0], tx, call.principal.name)
        if outcome is None:
            raise
    if outcome is None:
        return answer(encode({"tx": tx.hex(), "revisions": []}))
    if isinstance(outcome, Refused):
        problem = refusal(_begin_again(outcome), tx)
        raise with_names(problem, writer.store, call.names[0]) if call.is_postgres else problem
    seq = committed(outcome).seq
    if not is_replay and not is_attempt(writer.store.journal(call.names[0]).block(seq).commit().tx, tx):
        detail = "another transaction with this idempotency key was committed meanwhile; begin again"
        raise Problem("condition-failed", detail)
    response = answer(await with_proofs(call, query, proofs, _committed(call, writer.store, seq)))
    if is_replay:
        response.headers[REPLAYED] = "true"
    return response


@ROUTES(
    "DELETE",
    "/{tx}",
    {204: "The transaction is not open any more."},
    permission="verify",
    problems=("session-unknown", "session-expired"),
)
async def abort_session(call: Call, query: LedgerQuery, transactions: OpenTransactions) -> web.Response:
    """Abort a transaction. Nothing is written."""
    async with transactions.of(call, query):
        transactions.sessions.end(transactions.id_of(call))
    return web.Response(status=204)


@ROUTES(
    "POST",
    "/{tx}/query",
    "All rows.",
    permission="verify",
    by_table=True,
    headers=(STEP,),
    content=Content(NDJSON),
    body=QueryBody,
    body_size_bytes_max=2 * limits.QUERY_SIZE_BYTES_MAX,
    work_timeout_s=limits.QUERY_SLOT_TIMEOUT_S + limits.QUERY_TIMEOUT_S,
    problems=STATEMENT_PROBLEMS,
)
async def query_session(
    call: Call,
    query: LedgerQuery,
    bodies: Bodies,
    transactions: OpenTransactions,
    statements: Statements,
    config: Config,
) -> WholeAnswer[QueryRows | TextRows] | web.StreamResponse:
    """Run a statement in a transaction.

    In the dialect "postgres", a statement reports violated constraints at once, and `Accept:
    application/x-ndjson` streams the rows of a query.

    CREATE, ALTER and DROP take effect at the commit, and the transaction's later statements see them. After
    503 check-incomplete, here or at the commit, repeat the request to continue the check of a table.
    """
    asked, _ = await parse_statement(call, bodies, QueryBody)
    async with transactions.of(call, query) as transaction:
        _put_all(call, transaction, asked.puts)
        if asked.savepoint is not UNSET:
            transaction.set_savepoint(asked.savepoint)
        sender, ask = transactions.sender(call), ask_of(call, asked)
        in_lines = call.is_postgres and NDJSON in (call.header("Accept") or "")
        if in_lines and not writes(asked):
            run = partial(statements.stream, sender, transaction.view, ask, transaction=transaction)
            return await streamed(call, config.node_id, run)
        try:
            done = await statements.run_in(sender, transaction, ask)
        except Problem as problem:
            if problem.slug == "check-incomplete":
                transaction.step -= 1  # The client repeats the request as it is.
            raise
        return answer_rows(call, done, in_lines=in_lines)


@ROUTES(
    "POST",
    "/{tx}/describe",
    "The types.",
    permission="verify",
    by_table=True,
    body=DescribeBody,
    body_size_bytes_max=2 * limits.QUERY_SIZE_BYTES_MAX,
    work_timeout_s=limits.QUERY_SLOT_TIMEOUT_S + limits.QUERY_TIMEOUT_S,
    problems=("session-unknown", "session-expired", "query-invalid", "query-too-large"),
)
async def describe_in_session(
    call: Call, query: LedgerQuery, bodies: Bodies, transactions: OpenTransactions, statements: Statements
) -> WholeAnswer[Description]:
    """Find the types of a statement in PostgreSQL's dialect, with the transaction's definitions."""
    asked, _ = await parse_statement(call, bodies, DescribeBody)
    async with transactions.of(call, query) as transaction:
        return await answer_description(call, statements, transactions.sender(call), transaction.view, asked)


@ROUTES(
    "GET",
    "/{tx}/tables",
    "All tables by name.",
    permission="verify",
    by_table=True,
    leader="always",
    problems=("session-unknown", "session-expired"),
)
async def list_session_tables(
    call: Call, query: LedgerQuery, transactions: OpenTransactions
) -> WholeAnswer[TableList]:
    """List the tables on which the sender has a role, with the transaction's definitions.

    The `id` and `created_seq` of its new tables and indexes are provisional. The list is not a condition of
    the commit.
    """
    async with transactions.of(call, query) as transaction:
        view = transaction.view
        shown = [each for each in tables_of(view) if call.principal.may("verify", view.ledger, each.name)]
        tables = [described_table(call, view, each) for each in shown]
        return answer_struct(TableList(tables=tables, read_seq=view.seq, next=None))


def _put_all(call: Call, transaction: Transaction, puts: Sequence[BufferedPut]) -> None:
    """Add the client's buffered puts to the transaction.

    Raises Problem, and what the transaction raises.
    """
    for index, each in enumerate(puts):
        payload, field = bytes(each.data), f"puts[{index}]"
        check_names(field, each.table, each.key)
        require(call.principal, "write", call.names[0], each.table)
        if not payload.startswith(b"{"):
            raise Problem(
                "not-an-object", f"{field}.data: a document is a JSON object", field=f"{field}.data"
            )
        if len(payload) > limits.DOCUMENT_SIZE_BYTES_MAX:
            raise document_too_large(f"{field}.data")
        _put(transaction, each.table, each.key, payload)


def _put(transaction: Transaction, table: str, key: str, payload: bytes) -> None:
    info = transaction.view.table(table)
    check_unlabelled(info and info.entry, written_names("put", payload))
    transaction.write(table, key, payload)


def _not_found(table: str, key: str) -> Problem:
    return Problem("not-found", f"there is no document {key!r} in table {table!r}")


def _encoded(document: Document, types: bytes = b"") -> bytes:
    version = b"" if document.revision is None else b',"version":%d' % document.revision.version
    return b'{"key":%b,"data":%b%b%b}' % (encode(document.key), document.payload, version, types)


def _begin_again(refused: Refused) -> Refused:
    """Convert a refused commit's reason to a reason that makes the client rerun its transaction.

    `version-mismatch` becomes `condition-failed`, and `overloaded` becomes `read-too-old`.
    """
    if refused.reason == "version-mismatch":  # Of a signed write. 412 is for conditions in headers.
        return msgspec.structs.replace(refused, reason="condition-failed")
    if refused.reason != "overloaded":
        return refused
    return Refused("read-too-old", "concurrent transactions have too many conditions; begin again")


def _committed(call: Call, store: Store, seq: int) -> bytes:
    """The JSON of the answer for the transaction in block `seq`.

    Raises SessionUnknown for a transaction of another principal.
    """
    journal = store.journal(call.names[0])
    block = journal.block(seq)
    commit, first_seq = block.commit(), journal.run_start(seq)
    # The last block of a run may start a counter, and then the cluster is its author.
    if principal_in(journal.information(first_seq)) != call.principal.name:
        raise SessionUnknown(commit.tx)
    call.ledger_id = journal.ledger_id
    leaves = [
        leaf
        for each in range(first_seq, seq + 1)
        for leaf in journal.own_leaves(block if each == seq else journal.block(each))
    ]
    view = store.view(call.names[0])
    hidden = {
        each for each in acted_tables(view, leaves) if not call.principal.may("read", view.ledger, each)
    }
    hidden.add(CATALOGUE_TABLE)
    revisions = [
        RevisionMade(table=table_name(leaf.table), key=leaf.key, version=leaf.version)
        for leaf in leaves
        if table_name(leaf.table) not in hidden
    ]
    return encode({"tx": commit.tx.hex(), "revisions": revisions, "seq": seq, "at": format_time(commit.at)})
