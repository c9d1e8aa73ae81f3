"""Statements in PostgreSQL's dialect, whose values are in PostgreSQL's text format."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, TypeVar

import aiohttp
import msgspec

from stele.client.documents.open_transaction import TransactHints, Transaction
from stele.client.documents.single import view_query
from stele.client.encoding import encode_json
from stele.client.errors import (
    Conflict,
    ConstraintViolation,
    Invalid,
    NotTrusted,
    OutcomeUnknown,
    Problem,
    Rollback,
    ServerFailed,
    SteleError,
    TransactionEnded,
    Unavailable,
    VerificationFailed,
    counted,
    error_of,
)
from stele.client.journal.export import lines_together, open_stream
from stele.client.limits import ABORT_TIMEOUT_S, QUERY_TIMEOUT_S
from stele.client.proofs.reads import ProvedReads
from stele.client.queries.cosigned import CosignedQuery
from stele.client.queries.session_numbers import SessionNumbers
from stele.client.session import LedgerSession, idempotency_key_of
from stele.client.transport import retry
from stele.client.transport.http import LEDGER_ID, Request
from stele.query.postgres.tokens import may_change
from stele.query.syntax.tokens import DEFINING, first_word
from stele.verify.entry import Moment
from stele.wire.ledgers import TableInfo, TableList
from stele.wire.locks import ATTEMPT_S, LockAnswer, LockRequest, LockState
from stele.wire.postgres import (
    DEFAULT_STYLE,
    DEFAULT_ZONE,
    NOW_HEADER,
    OUTCOME_UNKNOWN,
    PAGE_RULE,
    SERIALIZATION_FAILURE,
    WAITS_HEADER,
    Column,
    Description,
    TextRows,
    Waits,
    dialect_members,
    sqlstate_of_problem,
)
from stele.wire.query_time import stream_headers

T = TypeVar("T")


class Statement(NamedTuple):
    """One statement with $1, $2 and so on. The node infers the types that are None or left out."""

    text: str
    parameters: Sequence[str | None] = ()
    parameter_types: Sequence[str | None] = ()
    time_zone: str = DEFAULT_ZONE
    interval_style: str = DEFAULT_STYLE

    @property
    def writes(self) -> bool:
        """Whether it may change rows or tables."""
        return may_change(self.text)

    def members(self) -> dict[str, Any]:
        """The members of a request's body."""
        members = {"statement": self.text, "parameters": [*self.parameters]}
        return members | dialect_members(self.parameter_types, self.time_zone, self.interval_style)


class Part(NamedTuple):
    """A batch of rows of a result.

    Only the last batch sets `tag` (PostgreSQL's command tag, such as "SELECT 3") and the fields below it.
    `cosigned_by` names the replicas that have signed a cosigned result.
    """

    columns: tuple[Column, ...]
    rows: list[list[str | None]]
    tag: str | None = None
    warnings: tuple[str, ...] = ()
    erased: int | None = None
    read_seq: int | None = None
    cosigned_by: tuple[str, ...] = ()


class _Line(msgspec.Struct):
    """A line of a streamed result: its columns, a row, progress, its end, or an error."""

    row: list[str | None] | None = None
    columns: tuple[Column, ...] | None = None
    rows: int | None = None
    tag: str | None = None
    warnings: tuple[str, ...] = ()
    erased: int | None = None
    read_seq: int | None = None
    problem: Problem | None = None


_decode_lines = msgspec.json.Decoder(_Line).decode_lines


def sqlstate_of(error: SteleError) -> str:
    """Map a client error to a SQLSTATE. After 40001 nothing was written; after 08007 that is unknown."""
    if isinstance(error, OutcomeUnknown):
        return OUTCOME_UNKNOWN
    if isinstance(error, TransactionEnded):
        return SERIALIZATION_FAILURE
    if (problem := error.problem) is not None:
        return problem.sqlstate or sqlstate_of_problem(problem.slug, problem.status, problem.rule)
    kinds = (Unavailable, "57P03"), (NotTrusted, "55000"), (VerificationFailed, "XX001"), (Invalid, "22023")
    return next((state for kind, state in kinds if isinstance(error, kind)), "XX000")


@dataclass(eq=False, repr=False)
class PostgresStatements:
    """Runs statements in PostgreSQL's dialect. Made by Ledger.postgres().

    All calls raise SteleError: see `sqlstate_of`, and `problem.position` for the place in the statement.
    """

    _session: LedgerSession
    _reads: ProvedReads
    now_us: int | None = None
    """If set, the now() of writes and of new transactions."""
    numbers: SessionNumbers = field(default_factory=SessionNumbers)
    waits: Callable[[], Waits] | None = None
    """If set, statements lock their rows, and wait as it says."""

    def with_options(self, request: Request) -> Request:
        """Add the headers for `now_us` and `waits` to a request."""
        headers = {} if self.now_us is None else {NOW_HEADER: str(self.now_us)}
        if self.waits is not None:
            headers[WAITS_HEADER] = msgspec.json.encode(self.waits()).decode()
        return replace(request, headers={**(request.headers or {}), **headers}) if headers else request

    def members_of(self, statement: Statement) -> dict[str, Any]:
        """The members of a request that runs a statement in this session."""
        return statement.members() | self.numbers.members_for(statement.text)

    async def check_token(self) -> None:
        """Raise Unauthenticated if the token has expired or was revoked."""
        await self._session.whoami()

    async def lease_locks(self, asked: LockRequest) -> LockState:
        """Take, renew and release advisory locks."""
        path, body = f"{self._session.path}/locks", msgspec.json.encode(asked)
        request = Request("POST", path, body=body, attempt_timeout_s=ATTEMPT_S, only_reads=True)
        return (await self._session.fetch(request, LockAnswer)).state

    async def principal(self) -> str:
        """The value of current_user."""
        [[name]] = [row async for part in self.run(Statement("SELECT current_user")) for row in part.rows]
        return str(name)

    async def describe(
        self, text: str, parameter_types: Sequence[str | None] = (), *, time_zone: str = DEFAULT_ZONE
    ) -> Description:
        """The types of a statement's parameters and columns. Runs nothing."""
        body = encode_json(Statement(text, (), parameter_types, time_zone).members())
        path = f"{self._session.path}/query/describe"
        request = Request("POST", path, body=body, attempt_timeout_s=QUERY_TIMEOUT_S, only_reads=True)
        return await self._session.fetch(request, Description)

    async def run(
        self, statement: Statement, *, timeout_s: float | None = None, idempotency_key: str | None = None
    ) -> AsyncGenerator[Part, None]:
        """Run a statement as a transaction of its own, and yield at least one part of its result.

        A query has any number of rows, and waits while the caller does not read them. Closing the generator,
        or cancelling its task, cancels the query. A write is committed at most once, also across changes of
        the leader; cancelling it leaves its outcome unknown. `timeout_s` is as for Ledger.query.
        """
        path, body = f"{self._session.path}/query", encode_json(self.members_of(statement))
        if statement.writes:
            yield await self._write(statement, path, body, timeout_s, idempotency_key)
            return
        async with aclosing(_streamed(self._session, path, body, timeout_s, repeat=True)) as parts:
            async for part in parts:
                yield part

    async def erased(self, query: Statement, as_of_seq: int) -> int:
        """Count the erased documents in a query's tables as of a block. Reads no rows."""
        empty = query._replace(text=f"SELECT CASE WHEN false THEN EXISTS ({query.text}\n) END")
        request = Request(
            "POST",
            f"{self._session.path}/query",
            view_query(Moment(seq=as_of_seq), "strong", None),
            encode_json(empty.members()),
            attempt_timeout_s=QUERY_TIMEOUT_S,
            only_reads=True,
        )
        return (await self._session.fetch(request, TextRows)).erased or 0

    async def _write(
        self, statement: Statement, path: str, body: bytes, timeout_s: float | None, key: str | None
    ) -> Part:
        _check_unsigned(self._session)
        defines = first_word(statement.text) in DEFINING  # A repeated DROP could drop a new table.
        key = None if defines else key or idempotency_key_of(None)
        request = Request(
            "POST",
            path,
            body=body,
            idempotency_key=key,
            once=defines,
            checks_table=defines,
            attempt_timeout_s=QUERY_TIMEOUT_S,
        ).with_timeout(timeout_s)
        with _doubting():
            found = await self._session.fetch(self.with_options(request), TextRows)
        self._session.note_written(found.read_seq)
        self.numbers.note(found.numbers)
        return _whole(found)

    async def cosigned(
        self,
        statement: Statement,
        *,
        timeout_s: float | None = None,
        as_of_seq: int | None = None,
        large: bool = False,
    ) -> Part:
        """Run a query on the replicas that the trust policy names, and verify that they signed the result.

        The result has at most 10,000 rows, or 500,000 with `large`.
        """
        moment = None if as_of_seq is None else Moment(seq=as_of_seq)
        query = CosignedQuery(
            statement.text, (), moment, members=statement.members(), timeout_s=timeout_s, may_be_large=large
        )
        _, opened = await query.ask(self._session, self._reads)
        answer = opened.whole()
        receipt = answer.receipt
        types = zip(receipt.columns, receipt.column_types or (), strict=True)
        columns = tuple([Column(name, each.type, each.modifier) for name, each in types])
        tag = f"SELECT {len(receipt.rows)}"
        return Part(
            columns, receipt.rows, tag, receipt.warnings, receipt.erased, receipt.read_seq, answer.signers
        )

    def begin(self) -> PostgresTransaction:
        """A serializable transaction. It sends nothing before its first statement."""
        return PostgresTransaction(self._session, self)


class PostgresTransaction:
    """An interactive transaction, for one task at a time. It expires a minute after its last statement.

    A failed statement has written nothing. After SQLSTATE 40001, or a cancelled statement that writes, the
    transaction cannot be committed.
    """

    def __init__(self, session: LedgerSession, statements: PostgresStatements) -> None:
        self._session, self._statements = session, statements
        self._seq_min = session.written.get(session.name, 0)
        self._open = Transaction(
            lambda request: session.call(statements.with_options(request)),
            session.path,
            TransactHints(),
            session.note_written,
        )
        self._has_begun = False

    @property
    def id(self) -> str | None:
        """The transaction's id, once the leader has opened it."""
        return self._open.session_id

    async def run(self, statement: Statement, *, savepoint: int | None = None) -> AsyncGenerator[Part, None]:
        """Run a statement in this transaction, and yield its result in parts. See PostgresStatements.run.

        With `savepoint`, the leader first sets a savepoint with this number, which replaces those with the
        same or a higher number. Rely on the savepoint only if the statement succeeds.
        """
        if self._open.failure is not None:
            raise _lost(self._open.failure)
        if statement.writes:
            _check_unsigned(self._session)
        self._has_begun = True
        try:
            whole = await self._in_one_page(statement, savepoint)
            if whole is not None:
                yield whole
                return
            path, body = f"{self._open.path}/query", encode_json(self._statements.members_of(statement))
            async with aclosing(_streamed(self._session, path, body, repeat=False)) as parts:
                async for part in parts:
                    yield part
        except Unavailable as error:
            self._open.failure = error
            raise _lost(error) from error

    async def run_writes(self, writes: Sequence[Statement]) -> list[Part | SteleError]:
        """Run writes in one request, after an earlier write. They must not call currval or lastval.

        Returns the outcomes of one or more of the first writes. Only the last outcome can be an error.
        """
        try:
            results, error = await self._open.run_writes([each.members() for each in writes], TextRows)
        except SteleError as failure:
            results, error = [], failure
        for each in results:
            self._statements.numbers.note(each.numbers)
        error = _lost(error) if isinstance(error, Unavailable) else error
        return [*map(_whole, results), *([error] if error else [])]

    async def describe(
        self, text: str, parameter_types: Sequence[str | None] = (), *, time_zone: str = DEFAULT_ZONE
    ) -> Description:
        """The types of a statement, with this transaction's definitions. A statement must have run."""
        body = encode_json(Statement(text, (), parameter_types, time_zone).members())
        return await self._fetch("POST", "describe", body, Description)

    async def tables(self) -> list[TableInfo]:
        """List the tables with this transaction's definitions. A statement must have run.

        The `id` and `created_seq` of new tables and indexes are provisional, and unique in the list.
        """
        return (await self._fetch("GET", "tables", None, TableList)).tables

    async def _fetch(self, method: str, name: str, body: bytes | None, kind: type[T]) -> T:
        if self._open.failure is not None:
            raise _lost(self._open.failure)
        path = f"{self._open.path}/{name}"
        request = Request(method, path, body=body, attempt_timeout_s=QUERY_TIMEOUT_S, only_reads=True)
        return await self._session.fetch(request, kind)

    async def roll_back_to(self, savepoint: int) -> str | None:
        """Undo the writes since a savepoint, and remove it. If the writes stay, return the reason.

        If the leader does not confirm the rollback, the whole transaction is lost. Its next statement or its
        commit raises that error, because libraries hide the errors of a rollback.
        """
        if self._open.failure is not None:
            return None
        try:
            await self._open.send_rollback(savepoint)
        except SteleError as error:
            if error.slug == "not-found":
                return str(error)
            self._open.failure = error
        return None

    async def cosigned(self, statement: Statement) -> Part:
        """Run a query as of the transaction's block, and verify the replicas' signatures on the result.

        The result lacks the transaction's uncommitted writes.
        """
        read_seq = None
        # The leader must run the query too, so that the commit conflicts with changes of its rows.
        async with aclosing(self.run(statement)) as parts:
            async for part in parts:
                read_seq = part.read_seq
        if read_seq is None or read_seq < self._seq_min:
            raise Rollback(f"the transaction reads from before block {self._seq_min}, which was acknowledged")
        return await self._statements.cosigned(statement, as_of_seq=read_seq)

    async def _in_one_page(self, statement: Statement, savepoint: int | None) -> Part | None:
        """Run a statement with a single response; None if its rows must be streamed.

        A streamed request could neither begin the transaction nor queue for contended documents.
        """
        members = self._statements.members_of(statement)
        if savepoint is not None:
            members["savepoint"] = savepoint
        try:
            found = await self._open.run_statement(members, TextRows)
        except Invalid as error:
            if error.problem is None or (error.slug, error.problem.rule) != ("query-too-large", PAGE_RULE):
                raise
            return None
        self._statements.numbers.note(found.numbers)
        return _whole(found)

    async def commit(self) -> None:
        """Commit all writes in one block. Only OutcomeUnknown leaves open whether that has happened."""
        if self._open.failure is not None:
            await self.abort()
            raise _lost(self._open.failure)
        if not self._has_begun:
            return
        try:
            with _doubting():
                await self._open.commit()
        except OutcomeUnknown:
            raise
        except Unavailable as error:
            await self.abort()
            raise _lost(error) from error

    async def abort(self) -> None:
        """End the transaction without writing. Raises nothing, because it expires anyway."""
        with suppress(TimeoutError, SteleError):
            async with asyncio.timeout(ABORT_TIMEOUT_S):
                await self._open.abort()


def _lost(cause: SteleError) -> SteleError:
    if isinstance(cause, Conflict | ConstraintViolation):
        return cause
    return TransactionEnded(f"the transaction has ended, and nothing was written; run it again: {cause}")


def _check_unsigned(session: LedgerSession) -> None:
    if session.signer is not None:
        raise Invalid("statements in PostgreSQL's dialect cannot be signed: use a ledger without a signer")


@contextmanager
def _doubting() -> Iterator[None]:
    """Convert errors with `may_have_happened` to OutcomeUnknown: a SQLSTATE cannot carry that flag."""
    try:
        yield
    except SteleError as error:
        if error.may_have_happened and not isinstance(error, OutcomeUnknown):
            raise OutcomeUnknown(f"{error}; the write may have happened") from error
        raise


def _whole(found: TextRows) -> Part:
    return Part(found.columns, found.rows, found.tag, found.warnings, found.erased, found.read_seq)


async def _opened(session: LedgerSession, request: Request, stack: AsyncExitStack) -> aiohttp.ClientResponse:
    """Open a streamed response, with retries.

    The first attempt bypasses `open_stream`, whose retry loop costs a fifth of a short query's time.
    """
    await session.transport.until_served()
    await session.transport.refresh()
    try:
        async with asyncio.timeout(request.attempt_timeout_s):
            return await stack.enter_async_context(session.transport.open(request))
    except (SteleError, retry.RetryLater, *retry.CONNECTION_ERRORS) as error:
        if not request.repeat or not retry.passes(error):
            raise retry.final_error(error) from error
        await asyncio.sleep(retry.wait_s(error, 1))
    return await open_stream(session.transport, request, stack)


async def _streamed(
    session: LedgerSession, path: str, body: bytes, timeout_s: float | None = None, *, repeat: bool
) -> AsyncGenerator[Part, None]:
    headers = stream_headers(reports=timeout_s is not None)
    request = Request(
        "POST", path, None, body, headers, repeat=repeat, attempt_timeout_s=QUERY_TIMEOUT_S, only_reads=True
    ).with_timeout(timeout_s)
    columns: tuple[Column, ...] = ()
    count = 0
    try:
        async with AsyncExitStack() as stack:
            response = await _opened(session, session.of_this_ledger(request), stack)
            session.note_ledger(response.headers.get(LEDGER_ID))
            async for lines in await stack.enter_async_context(
                aclosing(lines_together(response, request.attempt_timeout_s))
            ):
                try:
                    found = _decode_lines(b"\n".join(lines))
                except (msgspec.DecodeError, UnicodeDecodeError) as error:
                    raise ServerFailed(f"a line of the answer cannot be read: {error}") from error
                columns = columns or next((each.columns for each in found if each.columns), ())
                end = found[-1]
                rows = [each.row for each in found if each.row is not None]
                count += len(rows)
                if end.tag is not None:
                    await response.content.read()  # The connection is reused only after the body's end.
                    break
                if rows:
                    yield Part(columns, rows)
                if end.problem is not None:
                    raise error_of(end.problem)
            else:
                raise ConnectionResetError("the connection was closed")
    except retry.CONNECTION_ERRORS as error:
        if count == 0:
            raise retry.final_error(error) from error
        raise Unavailable(f"the connection broke after row {count}: {error}") from error
    if end.rows != count:
        raise ServerFailed(f"the answer has {counted(count, 'row')}, and should have {end.rows}")
    yield Part(columns, rows, end.tag, end.warnings, end.erased, end.read_seq)
