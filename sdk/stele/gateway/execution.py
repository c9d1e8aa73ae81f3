"""Runs one connection's statements: in the gateway, in the catalogue, or in the ledger."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import aclosing, contextmanager, nullcontext
from functools import partial

from stele.client.errors import SteleError, counted
from stele.client.queries.postgres import Part, Statement
from stele.gateway import cursors, search_path
from stele.gateway.binary import OIDS, name_of, oid_of
from stele.gateway.catalogue import Answer, Catalogue, CatalogueError, Column, Scope, is_catalogue_query
from stele.gateway.commands import command_of
from stele.gateway.copy.statement import parse as parse_copy
from stele.gateway.errors import (
    EXPECTED,
    LIMIT_EXCEEDED,
    NOT_SUPPORTED,
    Refusal,
    WrongSyntax,
    refusal_of,
    refusal_of_syntax,
    unsupported,
)
from stele.gateway.kinds import Kind, classify, concurrent_command
from stele.gateway.limits import PARAMETERS_MAX
from stele.gateway.parts import ADVICE
from stele.gateway.prepared import Batch, Columns, Declare, Fetch, Portal, Prepared, Row, memory_bytes_of
from stele.gateway.scanning import parameter_count
from stele.gateway.session import Session
from stele.gateway.settings import COSIGNED
from stele.gateway.splitting import SplitWrite
from stele.gateway.transactions import IN_TRANSACTION
from stele.query.errors import QueryInvalid
from stele.query.postgres.session import SESSION_FUNCTIONS
from stele.query.postgres.statement import locks_table, parse, reads_table
from stele.query.postgres.syntax import Query
from stele.query.postgres.tokens import READING_COUNTERS, calls
from stele.query.postgres.write_parser import Write
from stele.wire import postgres as wire

_may_lock = re.compile(r"\b(?:for|key)\s*(?:update\b|share\b|/\*|--)", re.IGNORECASE).search


class Executor:
    """Prepares, describes and runs statements. Methods raise the errors in EXPECTED."""

    def __init__(self, session: Session, catalogue: Catalogue) -> None:
        self._session, self._catalogue, self._statements = session, catalogue, session.statements
        self._settings, self._transactions = session.settings, session.transactions
        self._cursors = cursors.Cursors(session, self.fill)

    def prepare(self, text: str, offset: int, parameter_oids: Sequence[int] = ()) -> Prepared:
        """Classify a statement without contacting a node. `text` is one statement, or empty."""
        prepared = Prepared(text, offset, [*parameter_oids], *classify(text))
        if prepared.kind is Kind.COPY:
            parse_copy(text, offset)
        else:
            prepared.parameter_oids = _parameter_oids(text, parameter_oids)
            self._recognize_command(prepared)
        self.check_runnable(prepared)
        match prepared.kind:
            case Kind.EMPTY | Kind.DEFINITION | Kind.COPY:
                prepared.columns = ()
            case Kind.DECLARE:
                prepared.of_cursor = cursors.declare_of(
                    text, lambda at: self.prepare(text[at:], offset + at, prepared.parameter_oids)
                )
                prepared.parameter_oids = prepared.of_cursor.query.parameter_oids
            case Kind.FETCH:
                prepared.of_cursor = cursors.fetch_of(text)
            case Kind.WRITE | Kind.QUERY:
                prepared.is_of_catalogue = is_catalogue_query(text)
        return prepared

    def _recognize_command(self, prepared: Prepared) -> None:
        if (command := command_of(prepared.text)) is None:
            return
        prepared.kind, prepared.command = Kind.COMMAND, partial(command.run, self._session)
        prepared.columns, prepared.ends_failure = command.columns, command.ends_failure
        for place, oid in enumerate(command.parameter_oids):
            prepared.parameter_oids[place] = prepared.parameter_oids[place] or oid

    async def check_syntax(self, text: str, offset: int) -> None:
        """Raise only a syntax error. Other errors may depend on the statements before this one."""
        prepared = _classified(text, offset)
        try:
            match prepared.kind:
                case Kind.COPY:
                    if (copy := parse_copy(text, offset)).query:
                        await self.check_syntax(copy.query, offset + copy.query_offset)
                case Kind.DECLARE:
                    query = cursors.declare_of(text, lambda at: _classified(text[at:], offset + at)).query
                    await self.check_syntax(query.text, query.offset)
                case Kind.FETCH:
                    cursors.fetch_of(text)
                case _ if command_of(text) is None:
                    prepared.is_of_catalogue = is_catalogue_query(text)
                    if prepared.is_of_catalogue or prepared.kind is Kind.DEFINITION:
                        await self.describe(prepared)  # Their parsers need the tables.
                    else:
                        _syntax(prepared)
        except EXPECTED as error:
            if isinstance(refusal := refusal_of(error, offset), WrongSyntax):
                raise refusal from None

    def check_runnable(self, prepared: Prepared) -> None:
        if prepared.kind is Kind.EMPTY:
            return
        if not prepared.ends_failure:
            self._transactions.check_not_failed()
        if prepared.kind is not Kind.COMMAND:
            self._transactions.check_takes_statements()

    def check_cosigned(self, portal: Portal) -> None:
        """Raise Refusal if the session requires replica-signed rows, and the cursor's rows are unsigned."""
        if self._settings[COSIGNED] == "off" or portal.sent is None or portal.is_cosigned:
            return
        if portal.statement.verb != "EXPLAIN" and _returns_stored_rows(portal.statement):
            raise Refusal("55000", f"the cursor was opened without {COSIGNED}: open it again")

    async def describe(self, prepared: Prepared) -> Columns:
        """Determine and store the types of the statement's parameters and columns."""
        if prepared.columns is None and isinstance(prepared.of_cursor, Declare):
            await self.describe(prepared.of_cursor.query)
            prepared.columns = ()
        elif prepared.columns is None and isinstance(prepared.of_cursor, Fetch):
            cursor = self._cursors.named(prepared.of_cursor.name)
            columns = cursor.columns or await self.describe(cursor.statement)
            prepared.columns = columns if prepared.of_cursor.verb == "FETCH" else ()
        elif prepared.columns is None:
            if self._transactions.has_defined:
                await cursors.free_transaction(self._session)
            if (answer := await self._of_catalogue(prepared)) is not None:
                oids, columns = answer.parameter_oids, tuple(answer.columns)
            else:
                found = await self._transactions.describe(self._statement(prepared, ()))
                oids, columns = [*map(oid_of, found.parameters)], _columns(found.columns)
            for place, oid in enumerate(oids[: len(prepared.parameter_oids)]):
                prepared.parameter_oids[place] = prepared.parameter_oids[place] or oid
            prepared.columns = columns
        return prepared.columns

    async def fetch(self, portal: Portal, *, is_last: bool) -> Batch:
        """Run the portal's statement, or continue it.

        `is_last`: no further statement joins the implicit transaction.
        """
        prepared = portal.statement
        if prepared.command is not None:
            return await prepared.command(portal.parameters)
        if portal.ahead:
            batch = cursors.take_ahead(portal, self._session.registry.memory)
        else:
            portal.batches = portal.batches or self._run(portal, is_last=is_last)
            batch = await anext(portal.batches)
            portal.is_read = batch.tag is not None
        if portal.columns is None:
            _check_unchanged(prepared, batch.columns)
        return batch

    async def fill(self, portal: Portal, *, is_last: bool) -> None:
        """Run or continue the portal's statement, and buffer the next batch of rows in the portal."""
        batch = await self.fetch(portal, is_last=is_last)
        size_bytes = memory_bytes_of(batch.rows)
        self._session.registry.memory.hold(portal.rows, size_bytes, must_fit=not portal.is_committed)
        portal.columns = batch.columns if portal.columns is None else portal.columns
        portal.rows.extend(batch.rows)
        portal.tag = batch.tag

    def _statement(self, prepared: Prepared, parameters: Row) -> Statement:
        """Build the statement to send to a node. Enforces search_path, which nodes do not know."""
        if not search_path.sees_public(self._settings["search_path"]):
            node = None if prepared.kind is Kind.DEFINITION else _syntax(prepared)
            search_path.check_qualified(prepared.text, node, prepared.offset)
        return Statement(prepared.text, parameters, _type_names(prepared), *self._settings.formats)

    async def _run(self, portal: Portal, *, is_last: bool) -> AsyncGenerator[Batch, None]:
        prepared, transactions = portal.statement, self._transactions
        is_alone = is_last and not transactions.in_block and not transactions.has_begun
        if (answer := await self._of_catalogue(prepared, portal.parameters)) is not None:
            yield Batch(tuple(answer.columns), answer.rows, "SELECT")
            return
        match prepared.of_cursor or prepared.kind:
            case Declare() as declare:
                await self._cursors.declare(declare, portal.parameters, is_alone=is_alone)
                yield Batch(tag="DECLARE CURSOR")
            case Fetch() as fetch:
                self.check_cosigned(self._cursors.named(fetch.name))
                async with aclosing(self._cursors.fetched(fetch)) as batches:
                    async for batch in batches:
                        yield batch
            case Kind.DEFINITION | Kind.WRITE:
                yield self._batch(await self._write(portal, is_alone=is_alone))
            case _:
                async with aclosing(self._read(portal, is_alone=is_alone)) as parts:
                    async for part in parts:
                        portal.read_seq, portal.erased = part.read_seq, part.erased or 0
                        yield self._batch(part)

    async def _read(self, portal: Portal, *, is_alone: bool) -> AsyncGenerator[Part, None]:
        prepared, transactions = portal.statement, self._transactions
        statement, timeout_s = self._statement(prepared, portal.parameters), self._settings.query_timeout_s
        is_cosigned = self._settings[COSIGNED] == "on" and prepared.verb != "EXPLAIN"
        is_alone = is_alone and (is_cosigned or not _locks_rows(prepared))
        if self._settings["transaction_read_only"] == "on" and _locks_rows(prepared):
            raise Refusal("25006", "cannot execute SELECT FOR UPDATE or FOR SHARE in a read-only transaction")
        portal.sent, portal.is_cosigned = statement, is_cosigned
        if not is_alone:
            await cursors.free_transaction(self._session)
            await transactions.fix_time()
            portal.is_in_transaction = True
        if is_cosigned and is_alone:
            yield await self._statements.cosigned(statement, timeout_s=timeout_s)
        elif is_cosigned and _returns_stored_rows(prepared):
            if transactions.writes:
                raise Refusal(NOT_SUPPORTED, "a read after an uncommitted write cannot be cosigned")
            yield await transactions.of_ledger().cosigned(statement)
        else:
            if is_alone:
                parts = self._statements.run(statement, timeout_s=timeout_s)
            else:
                parts = (transactions.lock if _may_lock(prepared.text) else transactions.of_ledger().run)(
                    statement
                )
            async with aclosing(parts):
                async for part in parts:
                    yield part

    async def begin_write(self, command: str, *, is_whole: bool = False) -> None:
        """Prepare for a write: refuse it if read-only, and buffer the rows of open queries.

        Queries that were opened before the write must not see its changes. `is_whole` means that the write is
        the transaction's only statement and is not split into parts, so the transaction's time need not be
        fixed.
        """
        if self._settings["transaction_read_only"] == "on":
            raise Refusal("25006", f"cannot execute {command} in a read-only transaction")
        await cursors.free_transaction(self._session)
        if not is_whole:
            await self._transactions.fix_time()
        for each in self._session.registry.unread_portals():
            if each.batches is None and each.statement.is_query and not each.statement.is_of_catalogue:
                each.batches = self._run(each, is_last=False)
                await cursors.read_ahead(each, self._session.registry.memory, must_end=True)

    async def _write(self, portal: Portal, *, is_alone: bool) -> Part:
        statement = self._statement(portal.statement, portal.parameters)
        command, in_parts = portal.statement.verb, self._settings.commits_in_parts
        if self._settings[COSIGNED] == "on" and _is_selection(portal.statement):
            raise Refusal(
                NOT_SUPPORTED, f"nextval and setval cannot be cosigned: turn {COSIGNED} off for them"
            )
        if self._settings[COSIGNED] == "on" and _returns_stored_rows(portal.statement):
            raise Refusal(NOT_SUPPORTED, "RETURNING cannot be cosigned: commit, and then SELECT the rows")
        await self.begin_write(command, is_whole=is_alone)
        whole = partial(self._write_whole, portal, statement, is_alone=is_alone)
        if in_parts and portal.statement.kind is Kind.WRITE:
            return await SplitWrite(self._session, portal, statement).run(whole)
        with _advising_parts() if portal.statement.kind is Kind.WRITE else nullcontext():
            return await whole()

    def may_batch(self, prepared: Prepared) -> bool:
        """Whether a statement is a write that needs no step in the gateway after the write before it."""
        return (
            prepared.verb in ("INSERT", "UPDATE", "DELETE")
            and all(name_of(oid) for oid in prepared.parameter_oids if oid)
            and self._transactions.open_id is not None
            and not (prepared.is_of_catalogue or self._settings.commits_in_parts)
            and self._settings[COSIGNED] == "off"
            and search_path.sees_public(self._settings["search_path"])
            and not (calls(prepared.text, READING_COUNTERS) or _may_lock(prepared.text))
        )

    async def write_together(self, portals: Sequence[Portal]) -> int:
        """Run the first of these writes, which directly follow another, and return how many have run.

        Each portal then holds its result or error.
        """

        async def batches(outcome: Part | Exception) -> AsyncGenerator[Batch, None]:
            if isinstance(outcome, Exception):
                with _advising_parts():
                    raise outcome
            yield self._batch(outcome)

        writes = [self._statement(each.statement, each.parameters) for each in portals]
        outcomes = await self._transactions.write_together(writes)
        for portal, outcome in zip(portals, outcomes, strict=False):
            portal.batches = batches(outcome)
        return len(outcomes)

    async def _write_whole(self, portal: Portal, statement: Statement, *, is_alone: bool) -> Part:
        transactions, defines = self._transactions, portal.statement.kind is Kind.DEFINITION
        if defines and (command := concurrent_command(statement.text)):
            if transactions.in_block or transactions.has_begun or portal.shares_query:
                raise Refusal(IN_TRANSACTION, f"{command} cannot run inside a transaction block")
            is_alone = True
        if not defines and _locks_rows(portal.statement):
            transactions.keep_open()
            is_alone = False  # Alone, it would be repeated after NOWAIT has refused it.
        # Only in a transaction can a write be interrupted with a known outcome.
        if is_alone and (self._settings["statement_timeout"] == "0" or defines):
            if portal.statement.columns:  # After the commit, it is too late to refuse the result.
                _check_unchanged(
                    portal.statement, _columns((await self._transactions.describe(statement)).columns)
                )
            part = await transactions.run_alone(statement)
            portal.is_committed = True
            return part
        return await transactions.write(statement, is_insert=portal.statement.verb == "INSERT")

    def _batch(self, part: Part) -> Batch:
        for warning in part.warnings:
            self._session.notify("WARNING", "01000", warning)
        if part.erased:
            self._session.notify(
                "NOTICE", "00000", f"the query's tables have {counted(part.erased, 'erased document')}"
            )
        return Batch(_columns(part.columns), part.rows, part.tag)

    async def _of_catalogue(self, prepared: Prepared, parameters: Row | None = None) -> Answer | None:
        """Run a catalogue query, or describe it if `parameters` is None. Return None for a ledger query."""
        if not prepared.is_of_catalogue:
            return None
        session = self._session
        schemas = search_path.schemas_of(self._settings["search_path"])
        if self._transactions.has_defined:
            await cursors.free_transaction(session)
        settings, pending = self._settings.values.current, await self._transactions.pending_tables()
        scope = Scope(session.ledger, session.database, session.user, settings, schemas, pending)
        try:
            if parameters is None:
                return await self._catalogue.describe(scope, prepared.text, prepared.parameter_oids)
            return await self._catalogue.run(scope, prepared.text, prepared.parameter_oids, parameters)
        except CatalogueError:
            # Both know the functions of the session, but only the ledger runs `SELECT now(), current_user`.
            if is_catalogue_query(prepared.text, SESSION_FUNCTIONS):
                raise
            prepared.is_of_catalogue = False
            return None


@contextmanager
def _advising_parts() -> Iterator[None]:
    try:
        yield
    except SteleError as error:
        if error.slug == "query-too-large":
            advice = f"{ADVICE}, except for a TRUNCATE and the cascades of one row"
            raise Refusal(LIMIT_EXCEEDED, f"{error}; or {advice}") from error
        raise


def _classified(text: str, offset: int) -> Prepared:
    """A statement that is only parsed or described, and never run."""
    return Prepared(text, offset, [], *classify(text))


def _parameter_oids(text: str, given: Sequence[int]) -> list[int]:
    """An OID for each parameter; 0 where the client has given no type. Raises Refusal."""
    count = parameter_count(text)
    if count > PARAMETERS_MAX:
        raise Refusal("42P02", f"there is no parameter ${count}")
    oids = [0 if each == OIDS["unknown"] else each for each in given]
    return oids + [0] * (count - len(oids))


def _syntax(prepared: Prepared) -> Query | Write:
    """Parse a statement of the ledger other than CREATE, ALTER and DROP. Raises Refusal."""
    try:
        return parse(prepared.text)
    except QueryInvalid as error:
        raise refusal_of_syntax(error, prepared.offset) from error


def _locks_rows(prepared: Prepared) -> bool:
    return bool(_may_lock(prepared.text)) and locks_table(_syntax(prepared))


def _is_selection(prepared: Prepared) -> bool:
    return prepared.kind is not Kind.DEFINITION and isinstance(_syntax(prepared), Query)


def _returns_stored_rows(prepared: Prepared) -> bool:
    if prepared.kind is Kind.DEFINITION:
        return False
    node = _syntax(prepared)
    return (isinstance(node, Query) or bool(node.returning)) and reads_table(node)


def _columns(columns: Sequence[wire.Column]) -> Columns:
    return tuple([Column(each.name, each.type, oid_of(each.type), each.modifier) for each in columns])


def _type_names(prepared: Prepared) -> list[str | None]:
    for oid in prepared.parameter_oids:
        if oid and name_of(oid) is None:
            raise unsupported(f"a parameter of the type with OID {oid}")
    return [*map(name_of, prepared.parameter_oids)]


def _check_unchanged(prepared: Prepared, columns: Columns) -> None:
    if prepared.columns not in (None, columns):
        # asyncpg and JDBC look for this routine's name, and then prepare the statement again.
        raise Refusal(NOT_SUPPORTED, "cached plan must not change result type", R="RevalidateCachedQuery")
