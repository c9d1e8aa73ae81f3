"""PartiQL queries, with their rows as a list, a stream or a table."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from types import MappingProxyType
from typing import Any

import msgspec
from msgspec import UNSET, UnsetType

from stele.client.documents.open_transaction import ANY_KEY, ProvedLookup, Transaction
from stele.client.documents.single import Documents, ReadConsistency, view_query
from stele.client.documents.transactions import Transactions
from stele.client.encoding import detached, encode_json, parameter_members
from stele.client.errors import (
    Invalid,
    NotFound,
    OutcomeUnknown,
    Problem,
    ServerFailed,
    SteleError,
    Unavailable,
    VerificationFailed,
    counted,
    error_of,
)
from stele.client.journal.export import lines_together, open_stream
from stele.client.limits import QUERY_TIMEOUT_S
from stele.client.models import Key, QueryRows
from stele.client.proofs.index_ranges import IndexProofs
from stele.client.proofs.reads import UNPROVED, ProvedReads
from stele.client.results.frames import FrameLibrary, frame_of
from stele.client.results.rows import (
    Rows,
    exact_number,
    may_have_long_numbers,
    rows_of,
    warn,
)
from stele.client.results.table import ResultTable
from stele.client.session import LedgerSession, idempotency_key_of
from stele.client.tables.definitions import Tables
from stele.client.times import moment_of
from stele.client.transport import retry
from stele.client.transport.http import LEDGER_ID, Request
from stele.query.syntax.tokens import DEFINING, first_word, may_change
from stele.rules.declaration import Declaration, Field
from stele.rules.value_types import Types, with_types
from stele.verify.entry import Moment
from stele.wire.query_time import stream_headers

QUERY_RESTARTS_MAX = 3
"""How often a query without `timeout_s` begins again after its node has failed amid the rows."""


class _Line(msgspec.Struct):
    """A line of a streamed answer.

    It has a row, progress, the final number of rows, or an error that ends the stream. `types` hold until
    a later line has others.
    """

    row: Any = UNSET
    types: Any = UNSET
    warnings: tuple[str, ...] = ()
    notices: tuple[str, ...] = ()
    rows: int | UnsetType = UNSET
    read_seq: int | None = None
    erased: int | None = None
    problem: Problem | UnsetType = UNSET
    documents_read: int | None = None


OnProgress = Callable[[int], None]
_Emit = Callable[[Rows], Awaitable[None]]

_decode_line = msgspec.json.Decoder(_Line).decode
_decode_long_line = msgspec.json.Decoder(_Line, float_hook=exact_number).decode


@dataclass(eq=False, repr=False)
class Queries:
    """Running PartiQL statements."""

    _session: LedgerSession
    _reads: ProvedReads
    _tables: Tables
    _ranges: IndexProofs
    _documents: Documents
    _transactions: Transactions

    async def query(
        self,
        statement: str,
        *parameters: object,
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
        strict: bool = False,
        verify: bool = False,
        complete: bool = False,
        idempotency_key: Key | None = None,
        cosigned: bool = False,
        timeout_s: float | None = None,
    ) -> Rows:
        """Run a PartiQL statement and return its rows, at most 10,000 unless they are verified.

        They are all as of one block. `parameters` replace the question marks. A statement that writes is one
        transaction, and returns `{"documentId": key}` for each document. Raises Invalid for a wrong statement
        and for one that exceeds a node's limits, and ConditionFailed when concurrent writes keep changing
        what it reads. With a signer, the client evaluates what a statement writes: see Transaction.query.

        Declared decimals and times are Decimal, date and datetime, as are numbers that a float would round.
        The result's `warnings` are also issued as QueryWarning or QueryNotice. Its `erased` counts the erased
        documents of the query's tables.

        A value of a wrong type raises Invalid, unless a query begins with `/*+ permissive */`. With `strict`,
        so does a missing field.

        `timeout_s`: the seconds that the node gives the statement, instead of 30. Only a query can have more,
        up to the node's setting `query_timeout_max_s`; 0 asks for as much as the node allows. The call waits
        accordingly, and repeats no query that has outlasted the client's own `timeout_s`.

        `idempotency_key`: a repeated call with it writes only once, as after OutcomeUnknown, whose member of
        this name has the key. Only for unsigned INSERT, UPDATE and DELETE.

        `verify`: the client evaluates the query itself, on proved data. The result is `complete` if provable
        indexes serve the query, or if it states its keys (`id = …` or `id IN (…)`, with BY id). Otherwise the
        server names the documents, at most 1,000, and can omit some. Raises VerificationFailed.

        `complete`: as `verify`, but raises NotProvable unless the result is complete.

        `cosigned`: the policy's replicas each run the query, and sign the answer. It needs no index, and may
        be about the past. Raises NotTrusted if the policy demands no replicas, and VerificationFailed.
        """
        moment = moment_of(as_of_seq, as_of)
        writes = may_change(statement) and first_word(statement) not in DEFINING
        if idempotency_key is not None and (not writes or self._session.signer is not None):
            raise Invalid("idempotency_key is only for unsigned statements that write documents")
        if cosigned:
            from stele.client.queries.cosigned import CosignedQuery, cosigned_rows

            if complete:
                raise Invalid("complete and cosigned are different proofs: choose one")
            asked = CosignedQuery(
                statement, parameters, moment, consistency, min_seq, strict, timeout_s=timeout_s
            )
            _, answer = await asked.ask(self._session, self._reads)
            return cosigned_rows(answer.whole(), typed=self._session.typed)
        if verify or complete:
            return await self._verified_query(
                statement,
                parameters,
                moment,
                consistency,
                min_seq,
                strict=strict,
                complete=complete,
                timeout_s=timeout_s,
            )
        if self._session.signer is not None and writes:
            if moment is not None or strict:
                raise Invalid("a signed statement that writes takes neither a time nor `strict`")
            if timeout_s is not None:
                raise Invalid("a signed statement that writes takes no `timeout_s`")
            parameters = detached(parameters)

            async def change(transaction: Transaction) -> Rows:
                transaction.commit_again = partial(self._commit_signed, statement, parameters)
                return await transaction.query(statement, *parameters)

            return await self._transactions.transact(change)
        view = view_query(moment, consistency, min_seq)
        request = self.query_request(statement, parameters, view, strict=strict, repeat_key=idempotency_key)
        request = request.with_timeout(timeout_s)
        found = (await self._session.call(request)).decode_exactly(QueryRows)
        if request.writes:
            self._session.note_written(found.read_seq)
        return rows_of(found, typed=self._session.typed)

    async def _commit_signed(
        self, statement: str, parameters: tuple[object, ...], signed: dict[str, Any]
    ) -> None:
        """Let a node evaluate a statement, and commit it if it makes exactly the signed changes."""
        request = self.query_request(statement, parameters, {}, strict=False, signed=signed)
        try:
            found = (await self._session.call(request)).decode_exactly(QueryRows)
        except SteleError as error:
            if not error.may_have_happened:
                raise
            # A repeat would be signed anew, so the request's idempotency key is of no use to the caller.
            detail = (
                f"{error}. Do not repeat the statement: read its documents to see whether it was committed"
            )
            raise OutcomeUnknown(detail, problem=error.problem, retryable=False) from error
        self._session.note_written(found.read_seq)

    async def query_with_receipt(
        self, statement: str, *parameters: object, timeout_s: float | None = None
    ) -> tuple[Rows, bytes]:
        """The rows of a cosigned `query`, and their receipt as from `query_receipt`."""
        from stele.client.queries.cosigned import CosignedQuery, cosigned_rows

        query = CosignedQuery(statement, parameters, None, timeout_s=timeout_s)
        text, answer = await query.ask(self._session, self._reads)
        await self._warn_of_missed(statement, None, timeout_s)
        return cosigned_rows(answer.whole(), typed=self._session.typed), text

    async def query_receipt(
        self,
        statement: str,
        *parameters: object,
        cosigned: bool = False,
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        timeout_s: float | None = None,
    ) -> bytes:
        """A receipt of a query's complete answer, as JSON text, for `verify_query_receipt`.

        The query must read only provable indexes. The receipt discloses more than its rows: the table's
        total, subtotals, neighbouring keys and amounts, and all fields of the documents that the query reads.
        Raises NotProvable, Invalid and VerificationFailed.

        `cosigned`, `timeout_s`: as for `query`. A cosigned receipt discloses only its rows, and may be about
        the past.
        """
        moment = moment_of(as_of_seq, as_of)
        if cosigned:
            from stele.client.queries.cosigned import CosignedQuery

            query = CosignedQuery(statement, parameters, moment, timeout_s=timeout_s)
            text, answer = await query.ask(self._session, self._reads)
            warn(answer.head.receipt.warnings)
            await self._warn_of_missed(statement, moment, timeout_s)
            return text
        if moment is not None:
            raise Invalid("only a cosigned receipt can be about the past")
        from stele.client.queries.complete.answering import Answering, Asked
        from stele.client.queries.complete.receipt import make_receipt

        asked = Asked(statement, parameters)

        async def make() -> bytes:
            answering = Answering(
                self._session, self._ranges, self._documents, self._tables, asked, for_receipt=True
            )
            return await make_receipt(answering, asked, await self._session.guard())

        text = await self._session.for_others(make)
        await self._warn_of_missed(statement, None, timeout_s)
        return text

    async def _warn_of_missed(self, statement: str, moment: Moment | None, timeout_s: float | None) -> None:
        from stele.client.queries.missed import missed_warnings

        async def ask(text: str) -> QueryRows:
            request = self.query_request(text, (), view_query(moment, "strong", None), strict=False)
            return (await self._session.call(request.with_timeout(timeout_s))).decode_exactly(QueryRows)

        warn(await missed_warnings(statement, ask))

    async def _verified_query(
        self,
        statement: str,
        parameters: tuple[object, ...],
        moment: Moment | None,
        consistency: ReadConsistency,
        min_seq: int | None,
        emit: _Emit | None = None,
        *,
        strict: bool,
        complete: bool,
        timeout_s: float | None,
    ) -> Rows:
        """Run a query and verify its result. Returns the rows not already passed to `emit`."""
        # Importing the evaluator takes a tenth of a second, so only verified queries do it.
        from stele.client.queries.complete.answering import Answering, Asked
        from stele.client.queries.complete.choice import current_rows, past_rows

        query = statement, parameters, moment, consistency, min_seq
        by_documents = partial(
            self._proved_query, *query, strict=strict, complete=complete, timeout_s=timeout_s
        )
        if moment is not None:
            return await past_rows(by_documents, complete=complete)
        asked = Asked(statement, parameters, consistency, min_seq, strict)
        answering = Answering(
            self._session,
            self._ranges,
            self._documents,
            self._tables,
            asked,
            emit,
            ask_node=self._unproved_query,
        )
        return await current_rows(statement, answering, by_documents, complete=complete)

    async def _unproved_query(self, statement: str, seq: int) -> Rows:
        """Run a query on a node as of block `seq`, without verifying the result."""
        return await self.query(statement, as_of_seq=seq, consistency="snapshot", min_seq=seq)

    async def _proved_query(
        self,
        statement: str,
        parameters: tuple[object, ...],
        moment: Moment | None,
        consistency: ReadConsistency,
        min_seq: int | None,
        *,
        strict: bool,
        complete: bool,
        timeout_s: float | None,
    ) -> Rows:
        """Ask the server which documents a query reads, prove each, and evaluate the query on them."""
        from stele.client.queries.proved_rows import proved_rows
        from stele.complete.needed_tables import provable_names
        from stele.query.missed import DOTTED

        names = provable_names(statement)
        floor = await self._reads.floor(strong=consistency == "strong", min_seq=min_seq)
        view = view_query(moment, consistency, None) | floor.query() | {"reads": "true"}
        request = self.query_request(statement, parameters, view, strict=strict).with_timeout(timeout_s)
        try:
            found = (await self._session.call(request)).decode_exactly(QueryRows)
        except NotFound as error:
            if error.slug in UNPROVED:
                await self._reads.check_unproved(error.slug, moment, floor)
            raise
        if moment is None:
            await self._documents.check_recent(found.read_seq, floor)
            moment = Moment(seq=found.read_seq)

        # The state after a block never changes. That at a time may lack blocks after an old checkpoint.
        fresh: ReadConsistency = "snapshot" if moment.at is None else consistency

        async def look(table: str, key: str) -> ProvedLookup:
            return await self._documents.look(
                table, key, moment, fresh, None if moment.at is None else min_seq
            )

        declarations: dict[str, Declaration | None] = {}

        async def prove(table: str, key: str) -> dict[str, Any] | None:
            exists, data, declarations[table] = await look(table, key)
            if not exists:
                raise VerificationFailed(f"the server reads table {table!r}, which does not exist")
            return data

        reads = {
            table: keys for table, keys in found.reads.items() if any(each.matches(table) for each in names)
        }
        # The name of an invented table could stand for a field that a document lacks.
        for table, keys in reads.items():
            await prove(table, keys[0] if keys else ANY_KEY)
        # A table whose name differs in case is meant only if there is none with the very name.
        for text in {each.text for each in names} - reads.keys():
            if text.lower() in map(str.lower, reads) and (await look(text, ANY_KEY)).exists:
                raise VerificationFailed(f"the server reads another table than {text!r}")

        rows = await proved_rows(
            statement,
            parameters,
            reads,
            prove,
            strict=strict,
            declarations=declarations,
            typed=self._session.typed,
            complete=complete,
        )
        rows.read_seq, rows.erased = moment.seq, found.erased
        # Only the node has seen the documents that do not match.
        warn(dotted := tuple(each for each in found.warnings + found.notices if each.startswith(DOTTED)))
        rows.warnings += dotted
        return rows

    async def rows(
        self,
        statement: str,
        *parameters: object,
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
        strict: bool = False,
        verify: bool = False,
        complete: bool = False,
        timeout_s: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> AsyncGenerator[Any, None]:
        """Run a PartiQL statement, and yield each row as soon as the node finds it. See `query`.

        Their number is not limited. The node pauses the query while the caller does not read, and aborts it
        after 30 seconds without progress. Closing the generator cancels it. An error after some rows means
        that they are incomplete: Invalid, or Unavailable when the connection broke. Warnings come at the end.

        `timeout_s` limits the whole query, including its pauses. `on_progress` gets the number of documents
        that the node has read, about once a second. It must not block. A verified query reports nothing.
        """
        together = self.rows_together(
            statement,
            *parameters,
            as_of_seq=as_of_seq,
            as_of=as_of,
            consistency=consistency,
            min_seq=min_seq,
            strict=strict,
            verify=verify,
            complete=complete,
            timeout_s=timeout_s,
            on_progress=on_progress,
        )
        async with aclosing(together) as found:
            async for rows in found:
                for row in rows:
                    yield row

    async def rows_together(
        self,
        statement: str,
        *parameters: object,
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
        strict: bool = False,
        verify: bool = False,
        complete: bool = False,
        timeout_s: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> AsyncGenerator[Rows, None]:
        """Run a PartiQL statement, and yield lists of rows as they arrive. See `rows`.

        The attribute `erased` is set on the last list. A verified query yields at least one list. Each list's
        `complete` says whether the result is proved to miss no row, provided that no error ends the stream.
        """
        if verify or complete:
            query = statement, parameters, moment_of(as_of_seq, as_of), consistency, min_seq
            verified = partial(
                self._verified_query, *query, strict=strict, complete=complete, timeout_s=timeout_s
            )
            async with aclosing(_emitted(verified)) as parts:
                async for part in parts:
                    yield part
            return
        if may_change(statement):
            yield await self.query(
                statement, *parameters, as_of_seq=as_of_seq, as_of=as_of, strict=strict, timeout_s=timeout_s
            )
            return
        view = view_query(moment_of(as_of_seq, as_of), consistency, min_seq)
        headers = stream_headers(reports=on_progress is not None or timeout_s is not None)
        request = self.query_request(statement, parameters, view, headers, strict=strict).with_timeout(
            timeout_s
        )
        async with aclosing(self.streamed(request, on_progress)) as parts:
            async for part in parts:
                yield part

    async def streamed(
        self,
        request: Request,
        on_progress: OnProgress | None = None,
        on_warnings: Callable[[Sequence[str]], None] = warn,
    ) -> AsyncGenerator[Rows, None]:
        """Send a query request that has `stream_headers`, and yield lists of rows as they arrive."""
        count = 0
        types: Types = None
        try:
            async with AsyncExitStack() as stack:
                response = await open_stream(
                    self._session.transport, self._session.of_this_ledger(request), stack
                )
                self._session.note_ledger(response.headers.get(LEDGER_ID))
                pieces = lines_together(response, request.attempt_timeout_s)
                async for lines in await stack.enter_async_context(aclosing(pieces)):
                    found = _without_progress(_parsed(lines), on_progress)
                    if not found:
                        continue
                    end = None if found[-1].row is not UNSET else found.pop()
                    count += len(found)
                    rows = Rows()
                    for each in found:
                        if each.types is not UNSET and self._session.typed:
                            types = each.types
                        rows.append(each.row if types is None else with_types(each.row, types))
                    if end is not None:
                        rows.read_seq, rows.erased = end.read_seq, end.erased
                    yield rows
                    if end is not None:
                        _check_end(end, count)
                        on_warnings(end.warnings + end.notices)
                        return
                raise ConnectionResetError("the connection was closed")
        except retry.CONNECTION_ERRORS as error:
            if count == 0:
                raise retry.final_error(error) from error
            raise Unavailable(f"the connection broke after row {count}: {error}") from error

    def query_request(
        self,
        statement: str,
        parameters: tuple[object, ...],
        view: dict[str, str],
        headers: dict[str, str] | None = None,
        *,
        strict: bool,
        signed: Mapping[str, Any] = MappingProxyType({}),
        repeat_key: Key | None = None,
    ) -> Request:
        changes = may_change(statement)
        # An idempotency key does not cover table definitions: a repeated DROP could drop a new table.
        defines = changes and first_word(statement) in DEFINING
        body = {"statement": statement, **parameter_members(parameters), **signed}
        return Request(
            "POST",
            f"{self._session.path}/query",
            query=view,
            body=encode_json(body | {"strict": True} if strict else body),
            headers=headers,
            attempt_timeout_s=QUERY_TIMEOUT_S,
            only_reads=not changes,
            idempotency_key=idempotency_key_of(repeat_key) if changes and not defines else None,
            once=defines,
            checks_table=defines,
        )

    async def frame(
        self,
        statement: str,
        *parameters: object,
        library: FrameLibrary = "pandas",
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
        timeout_s: float | None = None,
    ) -> Any:
        """Run a statement, and return its rows as a pandas or polars DataFrame. See `tabulate`.

        Raises ImportError without the library.
        """
        table = await self.tabulate(
            statement,
            *parameters,
            as_of_seq=as_of_seq,
            as_of=as_of,
            consistency=consistency,
            min_seq=min_seq,
            timeout_s=timeout_s,
        )
        return await asyncio.to_thread(frame_of, table, library)

    async def arrow(
        self,
        statement: str,
        *parameters: object,
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
        timeout_s: float | None = None,
    ) -> Any:
        """Run a statement, and return its rows as a pyarrow.RecordBatchReader. See `tabulate`.

        The reader holds one batch in memory. Raises ImportError without pyarrow.
        """
        from stele.client.results.arrow import arrow_reader

        table = await self.tabulate(
            statement,
            *parameters,
            as_of_seq=as_of_seq,
            as_of=as_of,
            consistency=consistency,
            min_seq=min_seq,
            timeout_s=timeout_s,
        )
        return arrow_reader(table)

    async def columns(
        self,
        statement: str,
        *parameters: object,
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
    ) -> dict[str, Field | None]:
        """The columns of a statement's result, with the types that declarations give them. Runs nothing."""
        # Importing the parser takes a tenth of a second.
        from stele.client.queries.evaluation import snapshots_in
        from stele.query.bind.result_columns import result_columns

        async def declared(moment: Moment | None) -> dict[str, Declaration | None]:
            tables = await self._tables.list_tables(view_query(moment, consistency, min_seq))
            return {each.name: each.declaration for each in tables}

        declarations = await declared(moment_of(as_of_seq, as_of))
        for name, (table, moment) in snapshots_in(statement, parameters, [*declarations]).items():
            declarations[name] = (await declared(moment)).get(table)
        return result_columns(statement, declarations)

    async def tabulate(
        self,
        statement: str,
        *parameters: object,
        as_of_seq: int | None = None,
        as_of: datetime | str | None = None,
        consistency: ReadConsistency = "strong",
        min_seq: int | None = None,
        strict: bool = False,
        verify: bool = False,
        complete: bool = False,
        timeout_s: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> ResultTable:
        """Run a statement, and return any number of rows as a table with typed columns.

        The options are as for `query`. The table has columns even if there is no row. A large result is kept
        in a temporary file.
        """
        columns = await self.columns(
            statement, *parameters, as_of_seq=as_of_seq, as_of=as_of, consistency=consistency, min_seq=min_seq
        )
        options: dict[str, Any] = {"as_of_seq": as_of_seq, "as_of": as_of, "strict": strict}
        options |= {"consistency": consistency, "min_seq": min_seq}
        options |= {"verify": verify, "complete": complete}
        options |= {"timeout_s": timeout_s, "on_progress": on_progress}
        restarts = 0
        while True:
            table = ResultTable(columns)
            try:
                async with aclosing(self.rows_together(statement, *parameters, **options)) as parts:
                    async for rows in parts:
                        table.add(rows)
                return table
            except Unavailable:
                # Before the first row, the request itself was retried. A write has its rows all at once.
                if not len(table) or restarts == QUERY_RESTARTS_MAX or timeout_s is not None:
                    raise
                restarts += 1


async def _emitted(produce: Callable[[_Emit], Awaitable[Rows]]) -> AsyncGenerator[Rows, None]:
    """Yield the rows that `produce` emits, with back-pressure, and then those that it returns."""
    parts: asyncio.Queue[Rows | None] = asyncio.Queue(2)

    async def emit(rows: Rows) -> None:
        parts.put_nowait(rows)
        await parts.join()

    producer = asyncio.ensure_future(produce(emit))
    producer.add_done_callback(lambda _: parts.put_nowait(None))
    try:
        while (rows := await parts.get()) is not None:
            yield rows
            parts.task_done()
        yield producer.result()
    finally:
        producer.cancel()
        await asyncio.wait([producer])


def _check_end(end: _Line, count: int) -> None:
    """Raise the error in the last line, or ServerFailed if rows are missing."""
    if end.problem is not UNSET:
        raise error_of(end.problem)
    if end.rows != count:
        raise ServerFailed(f"the answer has {counted(count, 'row')}, and should have {end.rows}")


def _without_progress(lines: list[_Line], on_progress: OnProgress | None) -> list[_Line]:
    """Pass the progress reports among `lines` to `on_progress`, and return the remaining lines."""
    if on_progress is not None:
        for each in lines:
            if each.documents_read is not None:
                on_progress(each.documents_read)
    return [each for each in lines if each.documents_read is None]


def _parsed(lines: list[bytes]) -> list[_Line]:
    try:
        return [*map(_decode_long_line if may_have_long_numbers(b"".join(lines)) else _decode_line, lines)]
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, ArithmeticError) as error:
        raise ServerFailed(f"a line of the answer cannot be read: {error}") from error
