"""`POST /`: SendCommand, the only operation that QLDB's drivers use."""

from __future__ import annotations

import asyncio
import base64
import hmac
from collections.abc import Awaitable
from dataclasses import dataclass
from typing import Any

import msgspec

from node import limits
from node.access.roles import require
from node.api.edge.answers import Response
from node.api.edge.route import Call, Routes
from node.ledger.committer import CommitUnknown
from node.ledger.reads import Reads
from node.ledger.sessions import SessionExpired, Sessions, SessionUnknown
from node.ledger.transaction import Transaction
from node.ledger.transaction_size import new_read_set
from node.qldb import commands
from node.qldb.conversions import Conversions
from node.qldb.errors import OCC_MESSAGE, QldbError, error_of
from node.qldb.front import Front, Patience
from node.qldb.lost_commits import LostCommits
from node.qldb.properties import LedgerProperties, key_of
from node.qldb.sessions import DriverSessions, Open, Session, ledger_of
from node.qldb.statements import DriverStatements
from node.qldb.strand import table_step_id
from node.query.qldb_blocks import HashStatement, Statement
from node.service.key_actions import KeyActions
from node.service.writer import Definition, Writer, check_permissions, refusal
from stele.format.names import OWN_LEDGERS, table_name
from stele.qldb.errors import InvalidId, InvalidIon
from stele.qldb.ids import id_bytes
from stele.query.syntax.tokens import without_literals
from storage.commands import CreateTable, Erase, Transact, UndropTable
from storage.errors import LedgerUnknown
from storage.ledger_state import CATALOGUE_TABLE
from storage.outcomes import Committed, Outcome, Refused
from storage.versions.command_versions import STEPS_VERSION

QLDB_REQUEST_SIZE_BYTES_MAX = 8 << 20
"""The largest request body. Parameters are documents in base64."""

QLDB_LEADER_WAIT_S = 20.0
"""How long a new session waits for a leader. Drivers retry within milliseconds, and then give up."""

QLDB_COMMIT_WAIT_S = 50.0
"""How long a commit waits for its outcome. Amazon's SDKs time out after a minute."""

ROUTES = Routes("qldb", "")

_CONFLICTS = frozenset(
    ("condition-failed", "read-too-old", "version-mismatch", "table-dropped", "table-unknown")
)
_Members = dict[str, Any]


@ROUTES(
    "POST",
    "/",
    "The command is executed.",
    permission="public",
    body_size_bytes_max=QLDB_REQUEST_SIZE_BYTES_MAX,
    work_timeout_s=limits.QUERY_SLOT_TIMEOUT_S + limits.QUERY_TIMEOUT_S,
)
async def send_command(call: Call, session_commands: SessionCommands) -> Response:
    """Execute a command of an Amazon QLDB driver (SendCommand)."""
    return await session_commands.front.answer(
        call, commands.MEDIA_TYPE, lambda body: session_commands.serve(call, body), _PATIENCE
    )


def _leader_wait_s(body: bytes) -> float:
    """How long a request waits for the cluster to have a leader.

    Only StartSession and CommitTransaction wait: drivers give up too soon on a new session, and rerun a
    transaction if its commit gets no response.
    """
    if b'"CommitTransaction"' in body:
        return QLDB_COMMIT_WAIT_S
    return QLDB_LEADER_WAIT_S if b'"StartSession"' in body else 0.0


def _given_up(body: bytes) -> QldbError:
    if b'"CommitTransaction"' in body:
        # Drivers do not retry after this error, because the transaction may have been committed.
        detail = "no leader knows yet whether the transaction was committed: check before you repeat it"
        return QldbError("BadRequestException", detail)
    if b'"StartSession"' in body:
        return QldbError("CapacityExceededException", "there is no leader")
    return QldbError("InvalidSessionException", "No such session: the leader was replaced")


_PATIENCE = Patience(_leader_wait_s, _given_up)


@dataclass
class SessionCommands:
    """Executes the commands of QLDB's drivers, such as StartSession and CommitTransaction, on the leader."""

    front: Front
    reads: Reads
    writer: Writer
    transactions: Sessions
    sessions: DriverSessions
    statements: DriverStatements
    conversions: Conversions
    properties: LedgerProperties
    lost_commits: LostCommits

    async def serve(self, call: Call, body: bytes) -> Response:
        """Execute a command.

        Raises QldbError, NotLeader, and errors that have a Problem (node.api.edge.failures).
        """
        clock = asyncio.get_running_loop().time
        started_s = clock()
        if call.header("X-Amz-Target") != commands.TARGET:
            raise QldbError("BadRequestException", f"X-Amz-Target must be {commands.TARGET}")
        name, members = await self._carry_out(call, commands.parse_request(body))
        return commands.answer(name, members, started_s, clock())

    async def _carry_out(self, call: Call, request: commands.Request) -> tuple[str, _Members]:
        if request.start_session is not None:
            return "StartSession", await self._start_session(call, request.start_session.ledger_name)
        token = request.session_token or ""
        session = self.sessions.find(token, call.principal.name)
        if session is None:
            if request.commit_transaction is not None:
                return "CommitTransaction", await self._settled(call, token, request.commit_transaction)
            raise QldbError("InvalidSessionException", "No such session")
        call.names = (session.ledger,)
        async with session.lock:
            await self.front.check_again(call)
            if request.start_transaction is not None:
                return "StartTransaction", await self._start_transaction(session)
            if request.execute_statement is not None:
                return "ExecuteStatement", await self._execute(call, session, request.execute_statement)
            if request.fetch_page is not None:
                return "FetchPage", self._fetch(call, session, request.fetch_page)
            if request.commit_transaction is not None:
                return "CommitTransaction", await self._commit(call, session, request.commit_transaction)
            self._close(session)
            if request.end_session is not None:
                self.sessions.end(session)
                return "EndSession", {}
            self.lost_commits.note_abort(session, call.header("User-Agent") or "")
            return "AbortTransaction", {}

    async def _start_session(self, call: Call, ledger: str) -> _Members:
        require(call.principal, "verify", ledger)
        await self.reads.strong()
        if ledger in OWN_LEDGERS or self.writer.store.ledger(ledger) is None:
            raise QldbError("BadRequestException", f"Ledger with name {ledger} does not exist")
        return {"SessionToken": self.sessions.start(ledger, call.principal.name).token}

    # The open transaction.

    async def _start_transaction(self, session: Session) -> _Members:
        session.last_write = None
        if session.open is not None:
            if not session.open.is_expired():
                raise QldbError("BadRequestException", "Transaction already open")
            self._close(session)
        await self.reads.strong()
        tx, _ = self.writer.new_stamp()
        view = self.writer.store.view(session.ledger)
        transaction = self.transactions.begin(
            tx, session.principal, view, new_read_set(self.writer.store), queues=True
        )
        transaction.writes_last = True  # In QLDB, one block has all revisions of a transaction.
        return {"TransactionId": self.sessions.begin(session, tx).text}

    def _current(self, session: Session, transaction_id: str) -> Open:
        """The open transaction with this id. Raises QldbError if it is not open."""
        found = session.open
        if found is None or found.text != transaction_id:
            raise QldbError("BadRequestException", "No open transaction")
        if found.is_expired():
            self._close(session)
            raise _expired(transaction_id)
        return found

    def _close(self, session: Session) -> None:
        if session.open is not None:
            self.transactions.end(session.open.id)
            session.open.clear()
            session.open = None

    async def _execute(self, call: Call, session: Session, asked: commands.ExecuteStatement) -> _Members:
        found = self._current(session, asked.transaction_id)
        sender = self.front.sender(call)
        parameters = [each.ion() for each in asked.parameters or ()]
        try:
            digest = await self.conversions.execute(sender, HashStatement(asked.statement, parameters))
        except InvalidIon as error:
            raise QldbError("BadRequestException", f"a parameter cannot be read: {error}") from error
        # A failed statement is part of the digest, too, because the driver has hashed it.
        kept = _masked_statement(asked.statement)
        found.add(Statement(kept, self.writer.stamps.now_us(), digest))
        try:
            async with self.transactions.using(found.id, session.ledger, session.principal) as transaction:
                transaction.grow(len(kept))
                rows, documents = await self.statements.run(
                    sender, transaction, found, asked.statement, parameters
                )
                await self.front.check_again(call)
                check_permissions(call.principal, transaction)
        except (SessionUnknown, SessionExpired) as error:
            self._close(session)
            raise _ended(asked.transaction_id, error) from error
        _check_rows(call, found)
        # Drivers treat 0 as missing statistics.
        return {"FirstPage": self._page(call, found, rows), "ConsumedIOs": _consumed(max(documents, 1))}

    def _fetch(self, call: Call, session: Session, asked: commands.FetchPage) -> _Members:
        found = self._current(session, asked.transaction_id)
        _check_rows(call, found)
        return {
            "Page": self._page(call, found, found.take(asked.next_page_token)),
            "ConsumedIOs": _consumed(0),
        }

    def _page(self, call: Call, found: Open, rows: list[bytes]) -> _Members:
        """Return the first page of rows, and keep the rest in memory. Raises QldbError if it is too large."""
        size_bytes = 0
        for count, row in enumerate(rows, start=1):
            size_bytes += len(row)
            is_full = count == limits.QLDB_PAGE_ROWS or size_bytes > limits.QLDB_PAGE_SIZE_BYTES
            if is_full and count < len(rows):
                self.sessions.check_room(rows[count:], call.principal.name)
                return commands.page(rows[:count], found.keep(rows[count:]))
        return commands.page(rows, None)

    # Committing.

    async def _commit(self, call: Call, session: Session, asked: commands.CommitTransaction) -> _Members:
        if session.committed == (asked.transaction_id, asked.commit_digest):
            return _committed(asked)  # The driver did not receive the first answer.
        if session.begun_commit == asked.transaction_id:
            return await self._settled(call, session.token, asked)
        found = self._current(session, asked.transaction_id)
        if not hmac.compare_digest(base64.b64encode(found.digest), asked.commit_digest.encode()):
            self._close(session)
            raise QldbError("BadRequestException", "Digests don't match")
        session.begun_commit = asked.transaction_id
        try:
            async with self.transactions.using(found.id, session.ledger, session.principal) as transaction:
                fingerprint, writes = (
                    found.fingerprint(),
                    not transaction.only_reads and not transaction.only_defines,
                )
                if writes:
                    self.lost_commits.check(session, fingerprint)
                await self._write(call, transaction, found)
                if writes:
                    session.last_write = fingerprint
                else:
                    self.lost_commits.note_read(session, fingerprint)
        except (SessionUnknown, SessionExpired) as error:
            raise _ended(asked.transaction_id, error) from error
        finally:
            self._close(session)
        session.committed = asked.transaction_id, asked.commit_digest
        return _committed(asked)

    async def _write(self, call: Call, transaction: Transaction, found: Open) -> None:
        (ledger,) = call.names
        check_permissions(call.principal, transaction)
        stamps, by, sender = self.writer.stamps, call.principal.name, self.front.sender(call)
        # Until all nodes can commit steps, definitions get commands of their own, too.
        has_steps = bool(transaction.pending.steps) and self.writer.store.required_version >= STEPS_VERSION
        earlier = self._earlier(transaction, found, by, with_steps=not has_steps)
        await KeyActions(self.writer, call.principal, transaction).before_commit()
        draft = transaction.draft(by, stamps)
        command = await self.writer.prepare(draft, (found.id, stamps.now_us()), context=b"")
        is_block = bool(earlier) or not transaction.only_reads
        if is_block:
            information = await self.statements.information(sender, transaction, found, command)
            command = msgspec.structs.replace(command, information=information)
        if transaction.only_reads or earlier:
            # In QLDB, read-only transactions can conflict, too. The earlier commands cannot be undone, so
            # check first.
            conflict = self.writer.store.machine.read_conflict(command)
            if conflict is not None:
                await self.transactions.refuse(transaction, command, conflict.condition)
                _check(conflict)
        if not is_block:
            return
        _check_redactions(found, command)
        for table_id, tags in found.tags.items():
            await self.properties.change(key_of(transaction.view.ledger_id, table_id), by, tags={**tags})
        await self._commit_earlier(
            call, earlier, has_others=len(earlier) + len(command.operations) > 1 or has_steps
        )
        if earlier:  # They have just changed the catalogue, but no entry that a step relies on.
            kept = [
                each
                for each in command.conditions
                if each.table != CATALOGUE_TABLE or (has_steps and each.key)
            ]
            command = msgspec.structs.replace(command, conditions=tuple(kept))
        await self.front.check_again(call)
        check_permissions(call.principal, transaction)
        submitted = (
            self.statements.schema.commit_draft(sender, transaction, command)
            if has_steps
            else self.writer.submit_prepared(command, turn=transaction)
        )
        _check(await self._outcome(ledger, found.id, by, submitted))

    def _earlier(
        self, transaction: Transaction, found: Open, by: str, *, with_steps: bool
    ) -> list[Definition | Erase]:
        """The commands that are committed one by one before a transaction."""
        writer, view = self.writer, transaction.view
        made: list[Definition | Erase] = []
        for table_id in found.restored:
            origin = writer.origin(*writer.new_stamp(), by, view.ledger_id)
            made.append(UndropTable(view.ledger, table_name(table_id), table_id, *origin))
        for table, key, version in found.redactions:
            erased = table, key, (version,), "redacted by a client of QLDB", *writer.new_stamp(), by
            made.append(Erase(view.ledger, *erased, ledger_id=view.ledger_id, ignores_deletions=True))
        for step in transaction.pending.steps if with_steps else ():
            if isinstance(step, Definition):  # QLDB has no ALTER TABLE.
                tx, at_us = writer.new_stamp()
                tx = table_step_id(found.id, step.table) if isinstance(step, CreateTable) else tx
                made.append(msgspec.structs.replace(step, tx=tx, at=at_us))
        return made

    async def _commit_earlier(
        self, call: Call, earlier: list[Definition | Erase], *, has_others: bool
    ) -> None:
        def check_permitted(each: Definition | Erase) -> None:
            table = table_name(each.table)
            require(call.principal, "erase" if isinstance(each, Erase) else "define", each.ledger, table)

        for each in earlier:
            check_permitted(each)
        for each in earlier:
            await self.front.check_again(call)
            check_permitted(each)
            if isinstance(each, Erase):
                submitted: Awaitable[Outcome] = self.writer.committer.submit(each)
            else:
                submitted = self.writer.define(each, call.principal, self.front.sender(call).import_id())
            outcome = await self._outcome(each.ledger, each.tx, each.by, submitted)
            # An earlier attempt may have committed the erasure without the other changes.
            if not (has_others and isinstance(outcome, Refused) and outcome.reason == "already-erased"):
                _check(outcome)

    async def _outcome(
        self, ledger: str, tx: bytes, by: str, submitted: Awaitable[Outcome]
    ) -> Outcome | None:
        """The outcome of a command, even if its answer was lost. Raises NotLeader."""
        try:
            return await submitted
        except CommitUnknown:
            return await self.writer.resolve_outcome(ledger, tx, by)

    async def _settled(self, call: Call, token: str, asked: commands.CommitTransaction) -> _Members:
        """Answer a commit that was begun before, perhaps by another leader.

        Drivers rerun the transaction unless it is known to be committed.
        """
        ledger = ledger_of(token)
        call.names = (ledger,)
        require(call.principal, "verify", ledger)
        try:
            tx = id_bytes(asked.transaction_id)
            outcome = await self.writer.resolve_outcome(ledger, tx, call.principal.name)
        except (InvalidId, LedgerUnknown, SessionUnknown) as error:
            raise QldbError("InvalidSessionException", "No such session") from error
        _check(outcome)
        return _committed(asked)


def _committed(asked: commands.CommitTransaction) -> _Members:
    return {
        "TransactionId": asked.transaction_id,
        "CommitDigest": asked.commit_digest,
        "ConsumedIOs": _consumed(0),
    }


def _check_rows(call: Call, found: Open) -> None:
    """Raise Problem (forbidden) if the sender has lost access to a table that the transaction has used."""
    (ledger,) = call.names
    for table in found.tables_shown:
        require(call.principal, "read", ledger, table)
    for table in {table for table, _ in found.writers}:
        require(call.principal, "write", ledger, table)


def _check_redactions(found: Open, command: Transact) -> None:
    """Raise QldbError if the transaction's writes would conflict with its own erasures, which come first."""
    searched = {each.table for each in command.conditions if each.key is None}
    for each in found.redactions if command.operations else ():
        if (table := table_name(each.table)) in searched:
            raise QldbError(
                "BadRequestException",
                f"a transaction that searches {table} and writes cannot also redact there. Nothing was "
                "changed: run REDACT_REVISION in a transaction without writes",
            )


def _check(outcome: Outcome | None) -> None:
    """Raise QldbError unless the outcome is a commit."""
    if outcome is None:
        raise QldbError("InvalidSessionException", "No such session: the transaction was not committed")
    if isinstance(outcome, Refused):
        if outcome.reason in _CONFLICTS:
            raise QldbError("OccConflictException", f"{OCC_MESSAGE}: {outcome.detail}")
        raise error_of(refusal(outcome))
    if not isinstance(outcome, Committed):
        raise TypeError(f"a transaction cannot have the outcome {type(outcome).__name__}")


def _ended(transaction_id: str, error: Exception) -> QldbError:
    """The QLDB error for a transaction that the server has evicted, or that has expired."""
    if isinstance(error, SessionExpired):
        # Drivers run the transaction again after this error.
        detail = "too many transactions were open, so this one was ended; nothing was written"
        return QldbError("CapacityExceededException", detail)
    return _expired(transaction_id)


def _expired(transaction_id: str) -> QldbError:
    # Drivers look for this wording: they report this error, and rerun the transaction after others.
    return QldbError("InvalidSessionException", f"Transaction ID {transaction_id} has expired")


def _consumed(reads: int) -> _Members:
    return {"ReadIOs": reads, "WriteIOs": 0}


def _masked_statement(statement: str) -> str:
    """The statement for the journal, with its literals masked.

    Contents in the statement would otherwise remain after their erasure.
    """
    masked = without_literals(statement)
    return statement if masked == " ".join(statement.split()) else masked
