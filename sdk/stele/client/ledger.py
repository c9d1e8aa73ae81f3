"""The API of one ledger. Each call is delegated to the part that does its job.

The parts share one `LedgerSession` (`session.py`), which sends requests and checks checkpoints. Parts call
each other directly, so a test that intercepts an inner step patches the part, not `Ledger`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from copy import copy
from functools import cached_property, wraps
from inspect import iscoroutinefunction
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Self, TypeVar, overload

from stele.client.documents.approvals import Approvals
from stele.client.documents.open_transaction import TransactHints, Transaction
from stele.client.documents.signed_writes import SignedWrites
from stele.client.documents.single import Documents
from stele.client.documents.transactions import Transactions
from stele.client.erasure.inventory import Inventories
from stele.client.erasure.lists import ErasureLists
from stele.client.erasure.lost_holds import LostHolds
from stele.client.erasure.search import ErasureSearch
from stele.client.erasure.subjects import Subjects
from stele.client.erasure.versions import Erasures
from stele.client.errors import Invalid
from stele.client.files.attachments import Attachments
from stele.client.journal.blocks import Journal
from stele.client.journal.change_stream import Changes
from stele.client.models import Key, Members, Operation, QueryRows
from stele.client.proofs.index_ranges import IndexProofs
from stele.client.proofs.reads import ProvedReads
from stele.client.proofs.receipts import Receipts
from stele.client.queries.statements import Queries
from stele.client.schema.report import SchemaReport
from stele.client.session import LedgerSession
from stele.client.tables.definitions import Tables
from stele.client.tables.retention import Retentions
from stele.client.transport.http import Transport
from stele.client.trust.making import Policies
from stele.client.trust.memory import CheckpointMemory
from stele.client.trust.policy import TrustPolicy
from stele.common.local_paths import local_path
from stele.format.note import SigningKey
from stele.wire.transactions import Committed

if TYPE_CHECKING:
    from stele.client.queries.postgres import PostgresStatements

P = ParamSpec("P")
T = TypeVar("T")


def delegate(method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    """Build a Ledger method that forwards to `method` of a component, such as `Documents.put`.

    `self._parts` holds the components by class name. The result has the signature and docstring of `method`.
    """
    part, name = method.__qualname__.split(".")

    def call(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        return getattr(self._parts[part], name)(*args, **kwargs)

    async def call_async(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        return await getattr(self._parts[part], name)(*args, **kwargs)

    return wraps(method)(call_async if iscoroutinefunction(method) else call)


class Ledger:
    """One ledger: its documents, transactions, journal and changes.

    Made by Client.ledger(name).
    """

    # Tables and indexes
    info = delegate(LedgerSession.info)
    create_table = delegate(Tables.create_table)
    declare_table = delegate(Tables.declare_table)
    table = delegate(Tables.table)
    tables = delegate(Tables.tables)
    usage = delegate(Tables.usage)
    drop_table = delegate(Tables.drop_table)
    create_index = delegate(Tables.create_index)
    index = delegate(Tables.index)
    indexes = delegate(Tables.indexes)
    drop_index = delegate(Tables.drop_index)
    query_statistics = delegate(Tables.query_statistics)

    # Documents and transactions; see also `transact` and `with_context` below
    get = delegate(Documents.get)
    put = delegate(Documents.put)
    add = delegate(Documents.add)
    update = delegate(Documents.update)
    delete = delegate(Documents.delete)
    history = delegate(Documents.history)
    scan = delegate(Documents.scan)
    begin = delegate(Transactions.begin)
    write = delegate(Transactions.write)
    write_many = delegate(Transactions.write_many)
    write_json = delegate(Transactions.write_json)
    bulk = delegate(Transactions.bulk)
    bulk_load = delegate(Transactions.bulk_load)

    # Queries
    query = delegate(Queries.query)
    rows = delegate(Queries.rows)
    rows_together = delegate(Queries.rows_together)
    frame = delegate(Queries.frame)
    arrow = delegate(Queries.arrow)
    columns = delegate(Queries.columns)
    tabulate = delegate(Queries.tabulate)

    # Files
    attach = delegate(Attachments.attach)
    attach_many = delegate(Attachments.attach_many)
    attachments = delegate(Attachments.attachments)
    download = delegate(Attachments.download)

    # Retention and holds
    retention = delegate(Retentions.retention)
    set_retention = delegate(Retentions.set_retention)
    place_hold = delegate(Retentions.place_hold)
    hold = delegate(Retentions.hold)
    conceal_holds = delegate(Retentions.conceal_holds)
    sign_release = delegate(Retentions.sign_release)
    release_hold = delegate(Retentions.release_hold)

    # Approvals
    approval_rules = delegate(Approvals.approval_rules)
    set_approval_rules = delegate(Approvals.set_approval_rules)
    request_put = delegate(Approvals.request_put)
    request_delete = delegate(Approvals.request_delete)
    request_erasure = delegate(Approvals.request_erasure)
    approvals = delegate(Approvals.approvals)
    approval_list = delegate(Approvals.approval_list)
    approval = delegate(Approvals.approval)
    approve = delegate(Approvals.approve)
    refuse = delegate(Approvals.refuse)
    withdraw = delegate(Approvals.withdraw)

    # Erasure
    erase = delegate(Erasures.erase)
    erasure = delegate(Erasures.erasure)
    erasure_effects = delegate(ErasureSearch.erasure_effects)
    plan_erasure = delegate(Subjects.plan_erasure)
    plan_repeat = delegate(Subjects.plan_repeat)
    plan_versions = delegate(Subjects.plan_versions)
    approve_plan = delegate(Subjects.approve_plan)
    erase_subject = delegate(Subjects.erase_subject)
    wait_until_cleared = delegate(Subjects.wait_until_cleared)
    erasure_list = delegate(ErasureLists.erasure_list)

    # Receipts and proofs
    receipt = delegate(Receipts.receipt)
    make_policy = delegate(Policies.make_policy)
    block_receipt = delegate(Receipts.block_receipt)
    query_with_receipt = delegate(Queries.query_with_receipt)
    query_receipt = delegate(Queries.query_receipt)
    attachment_receipt = delegate(Attachments.attachment_receipt)
    timestamps = delegate(Receipts.timestamps)
    timestamped = delegate(Receipts.timestamped)
    proved_table = delegate(Retentions.proved_table)
    inclusion = delegate(Journal.inclusion)
    consistency = delegate(LedgerSession.consistency)

    # The journal
    changes = delegate(Changes.changes)
    block = delegate(Journal.block)
    acts = delegate(Journal.acts)
    blocks = delegate(Journal.blocks)
    transaction = delegate(Journal.transaction)
    checkpoint = delegate(Journal.checkpoint)
    checkpoints = delegate(Journal.checkpoints)
    admit = delegate(Journal.admit)
    verifier_key = delegate(Journal.verifier_key)
    trusted_signers = delegate(Journal.trusted_signers)
    export = delegate(Journal.export)
    check_withheld = delegate(Journal.check_withheld)
    prove_erasures = delegate(Journal.prove_erasures)
    import_blocks = delegate(Journal.import_blocks)
    import_qldb = delegate(Journal.import_qldb)
    set_move = delegate(Journal.set_move)

    # Steps of signed writes
    ledger_id = delegate(LedgerSession.ledger_id)
    copy = delegate(LedgerSession.copy)
    next_version = delegate(SignedWrites.next_version)

    # Steps of verified reads and streams
    guard = delegate(LedgerSession.guard)
    guard_of_the_past = delegate(LedgerSession.guard_of_the_past)
    known_size = delegate(LedgerSession.known_size)
    note_written = delegate(LedgerSession.note_written)
    admit_covering = delegate(ProvedReads.admit_covering)
    check_position = delegate(Changes.check_position)
    changes_as = delegate(Changes.changes_as)

    # For BlockingLedger and the tools of this package
    _next_run = delegate(Transactions.next_run)
    _request_index = delegate(Tables.request_index)
    _bulk_target = delegate(Transactions.bulk_target)
    _hold_gap = delegate(Retentions.hold_gap)
    _unambiguous_table = delegate(Tables.unambiguous)
    _is_reader = delegate(Journal.is_reader)
    _inventory = delegate(Inventories.inventory)
    _first_erasure_seq = delegate(Inventories.first_erasure_seq)
    _whoami = delegate(LedgerSession.whoami)
    _stored_pages = delegate(Inventories.stored_pages)

    def __init__(
        self,
        transport: Transport,
        name: str,
        trust: TrustPolicy | None,
        memory: CheckpointMemory,
        written: dict[str, int],
        signer: SigningKey | None = None,
        *,
        typed: bool = True,
    ) -> None:
        self._session = session = LedgerSession(transport, name, trust, memory, written, signer, typed)
        self.name, self.path, self.verifies = session.name, session.path, session.verifies
        self._hints = TransactHints()

    @cached_property
    def _parts(self) -> dict[str, Any]:
        session = self._session
        parts = (
            session,
            reads := ProvedReads(session),
            receipts := Receipts(session, reads),
            tables := Tables(session),
            retention := Retentions(session, reads),
            ranges := IndexProofs(session, reads, retention),
            signing := SignedWrites(session, retention),
            approvals := Approvals(session, signing),
            documents := Documents(session, reads, signing),
            transactions := Transactions(session, reads, tables, signing, documents, self._hints),
            queries := Queries(session, reads, tables, ranges, documents, transactions),
            files := Attachments(session, receipts),
            journal := Journal(session, receipts),
            Changes(session),
            Policies(session),
            inventories := Inventories(session, queries),
            erasures := Erasures(session, receipts, retention, inventories, journal),
            holds := LostHolds(session, inventories, retention),
            lists := ErasureLists(session, receipts, inventories, holds),
            search := ErasureSearch(session, tables, retention, approvals, documents, files, inventories),
            Subjects(session, journal, tables, signing, inventories, erasures, lists, search, holds),
        )
        return {type(each).__name__: each for each in parts}

    def with_context(self, context: Members | None) -> Self:
        """The same ledger, whose transactions record this context instead, or none. Sends nothing.

        A context is a small JSON object, such as the end user, a reason and a ticket. Histories and changes
        show it, and it can be erased. Bulk loads, approvals, erasures and changes of tables refuse it. Raises
        Invalid.

            await ledger.with_context({"user": "u-17", "reason": "moved"}).put("people", "p-4", person)
        """
        other = copy(self)
        other._session = self._session.with_context(context)
        vars(other).pop("_parts", None)  # They use the former session.
        return other

    async def apply_schema(
        self, folder: str | PathLike[str], *, preview: bool = False, continue_fill: bool = False
    ) -> SchemaReport:
        """Run a folder's numbered SQL files in order, each once, as `stele schema apply` does.

        Several programs may call it at once, and a repeated call resumes after any error. The statements have
        no signature and no context. `preview`: only list the pending files. `continue_fill`: accept a
        correction of a half-done UPDATE or DELETE, and apply it to the remaining rows only.

        Raises Invalid for an unreadable or empty folder or a syntax error, and Conflict if the files differ
        from those that were applied. A failed statement raises its own error, with the file and line.
        """
        # Importing both dialects' parsers would slow the start of every program.
        from stele.client.schema.deployment import apply_folder

        plain = self.with_context(None)
        plain._session.signer = None
        path = Path(local_path(folder, Invalid))
        return await apply_folder(plain, path, preview=preview, continue_fill=continue_fill)

    async def _run_definition(self, statement: str) -> QueryRows:
        """Run CREATE, ALTER or DROP without issuing its warnings, which a filter could turn into errors."""
        request = self._parts["Queries"].query_request(statement, (), {}, strict=False)
        found = (await self._session.call(request)).decode_exactly(QueryRows)
        self._session.note_written(found.read_seq)
        return found

    def postgres(self) -> PostgresStatements:
        """The calls for statements in PostgreSQL's dialect, which `stele gateway postgres` uses."""
        from stele.client.queries.postgres import PostgresStatements

        return PostgresStatements(self._session, self._parts["ProvedReads"])

    @overload
    async def transact(
        self,
        work: Callable[[Transaction], Awaitable[T]],
        *,
        idempotency_key: Key | None = None,
        verify: bool = False,
    ) -> T: ...

    @overload
    async def transact(self, work: Sequence[Operation] = (), **options: Any) -> Committed: ...

    async def transact(
        self, work: Callable[[Transaction], Awaitable[T]] | Sequence[Operation] = (), **options: Any
    ) -> T | Committed:
        """Run `work` in a transaction, commit its writes, and return its result.

        Transactions are serializable: `work` reads one state of the ledger, and the commit fails if anything
        it has read has changed meanwhile. After such a conflict or a change of leader, `work` runs again from
        the start, until the client's timeout is over. It should therefore have no other side effects, and
        must not consume an iterator that was made outside it. A client runs 200 at once; further ones wait.

            async def transfer(transaction):
                payer, payee = [await transaction.get("accounts", name) for name in ("x", "y")]
                await transaction.put("accounts", "x", {"balance": payer.data["balance"] - 5})
                await transaction.put("accounts", "y", {"balance": payee.data["balance"] + 5})

            await ledger.transact(transfer)

        An `idempotency_key` commits at most once, also across restarts of the program. A later call runs
        `work` on the state before the first commit, and writes nothing. It returns the result if `work`
        repeats the committed writes, and otherwise raises CommittedEarlier.

        `verify` is as for `write`. It proves the writes, not the reads, and refuses statements that write.
        Afterwards, the transaction's `committed.revisions` have the receipts.

        Raises what `work` raises, and then commits nothing, unless `work` has called `commit`. At the
        timeout, it raises ConditionFailed after a conflict, and Unavailable if no leader has served a whole
        run; neither has committed. OutcomeUnknown, a subclass of Unavailable, leaves that open: without an
        `idempotency_key`, do not repeat the call, but pass the error's `tx` to `transaction`. Slips in `work`
        raise TransactionCommitted, OwnWriteConflict or Invalid.
        """
        if not callable(work):
            return await self.write(options.pop("operations", work), **options)
        key, verify = options.pop("idempotency_key", None), options.pop("verify", False)
        if options:
            raise TypeError(f"transact with a function takes no {', '.join(options)}")
        transactions: Transactions = self._parts["Transactions"]
        return await transactions.transact(work, key, verify)
