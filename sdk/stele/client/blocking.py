"""The blocking client, with the calls of Client and Ledger."""

from __future__ import annotations

import contextlib
import ssl
import threading
import time
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from concurrent.futures import Future
from functools import wraps
from types import TracebackType
from typing import Any, Concatenate, ParamSpec, TypeVar, overload

from stele.client.bridge import (
    Bridged,
    LoopThread,
    blocking,
    blocking_iterator,
    blocking_iterator_of_lists,
    blocking_with_cleanup,
)
from stele.client.bulk.lines import Chunk, ChunkBuilder, Line
from stele.client.bulk.load import BulkReport, Load, LoadEnded, OnAcknowledged, final_report, flush
from stele.client.bulk.repeats import noting_consumption
from stele.client.bulk.target import Following
from stele.client.client import Client
from stele.client.documents.open_transaction import Transaction
from stele.client.documents.reruns import Runs
from stele.client.documents.unawaited import check_finished
from stele.client.errors import Invalid, SteleError
from stele.client.ledger import Ledger
from stele.client.limits import TIMEOUT_S_DEFAULT
from stele.client.models import Key, Members, Operation
from stele.client.results.rows import Rows
from stele.client.transport.credentials import TokenSource
from stele.client.trust.memory import CheckpointMemory
from stele.client.trust.policy import TrustPolicy
from stele.format.note import SigningKey
from stele.query.syntax.tokens import may_change
from stele.verify.policy import TrustPolicy as Policy
from stele.wire.transactions import Committed

P = ParamSpec("P")
T = TypeVar("T")


def _blocking_write(
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    """Wrap an async write method of Transaction as a blocking method.

    If the caller stops waiting, the transaction can no longer commit, because it is unknown whether the
    transaction contains the write.
    """

    @wraps(method)
    def call(self: BlockingTransaction, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._loop.call(method(self._inner, *args, **kwargs), self._inner.state.note_interrupted_write)

    return call


class BlockingTransaction(Bridged):
    """An open transaction; its calls are those of Transaction.

    Made by BlockingLedger.transact.
    """

    _inner: Transaction

    @property
    def id(self) -> str:
        return self._begun().id

    @property
    def read_seq(self) -> int:
        return self._begun().read_seq

    def _begun(self) -> Transaction:
        if self._inner.begun_seq < 0 and self._inner.state.phase == "open":
            self._loop.call(self._inner.prepare_snapshot())
        return self._inner

    @property
    def committed(self) -> Committed | None:
        return self._inner.committed

    @property
    def failure(self) -> SteleError | None:
        return self._inner.failure

    def __enter__(self) -> BlockingTransaction:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if isinstance(error, GeneratorExit):
            # Possibly in the garbage collector, which must not wait for the loop. The transaction expires.
            return
        if error is None or not self._loop.is_closed:
            self._loop.call(self._inner.__aexit__(kind, error, trace))
        elif self._inner.state.may_have_written:
            self._inner.state.explain(error)

    def query(self, statement: str, *parameters: object) -> Rows:
        """Run a PartiQL statement and return its rows. See Transaction.query."""
        abandoned = self._inner.state.note_interrupted_write if may_change(statement) else None
        return self._loop.call(Transaction.query(self._inner, statement, *parameters), abandoned)

    get = blocking(Transaction.get)
    put = _blocking_write(Transaction.put)
    update = _blocking_write(Transaction.update)
    delete = _blocking_write(Transaction.delete)
    run_writes = _blocking_write(Transaction.run_writes)
    scan = blocking_iterator(Transaction.scan)
    tables = blocking(Transaction.tables)
    commit = blocking(Transaction.commit)
    abort = blocking(Transaction.abort)


class BlockingLedger(Bridged):
    """One ledger; its calls are those of Ledger. Made by BlockingClient.ledger(name)."""

    @property
    def name(self) -> str:
        name: str = self._inner.name
        return name

    @property
    def verifies(self) -> bool:
        """Whether the client has a trust policy."""
        return bool(self._inner.verifies)

    def with_context(self, context: Members | None) -> BlockingLedger:
        """The same ledger, whose transactions record `context`. See Ledger.with_context."""
        return BlockingLedger(self._inner.with_context(context), self._loop)

    info = blocking(Ledger.info)
    create_table = blocking(Ledger.create_table)
    declare_table = blocking(Ledger.declare_table, stepwise=True)
    table = blocking(Ledger.table)
    tables = blocking(Ledger.tables)
    usage = blocking(Ledger.usage)
    retention = blocking(Ledger.retention, stepwise=True)
    set_retention = blocking(Ledger.set_retention)
    place_hold = blocking(Ledger.place_hold)
    hold = blocking(Ledger.hold)
    conceal_holds = blocking(Ledger.conceal_holds)
    sign_release = blocking(Ledger.sign_release)
    release_hold = blocking(Ledger.release_hold)
    approval_rules = blocking(Ledger.approval_rules)
    set_approval_rules = blocking(Ledger.set_approval_rules)
    request_put = blocking(Ledger.request_put)
    request_delete = blocking(Ledger.request_delete)
    request_erasure = blocking(Ledger.request_erasure)
    approvals = blocking(Ledger.approvals)
    approval_list = blocking(Ledger.approval_list)
    approval = blocking(Ledger.approval)
    approve = blocking(Ledger.approve)
    refuse = blocking(Ledger.refuse)
    withdraw = blocking(Ledger.withdraw)
    drop_table = blocking(Ledger.drop_table)
    apply_schema = blocking(Ledger.apply_schema, stepwise=True)

    create_index = blocking(Ledger.create_index, stepwise=True)
    index = blocking(Ledger.index)
    indexes = blocking(Ledger.indexes)
    drop_index = blocking(Ledger.drop_index)
    query_statistics = blocking(Ledger.query_statistics)

    put = blocking(Ledger.put)
    add = blocking(Ledger.add)
    update = blocking(Ledger.update)
    get = blocking(Ledger.get)
    delete = blocking(Ledger.delete)
    history = blocking_iterator(Ledger.history)
    scan = blocking_iterator(Ledger.scan)
    query = blocking(Ledger.query, stepwise=True)
    frame = blocking(Ledger.frame, stepwise=True)
    arrow = blocking(Ledger.arrow, stepwise=True)
    columns = blocking(Ledger.columns)
    tabulate = blocking(Ledger.tabulate, stepwise=True)
    rows = blocking_iterator_of_lists(Ledger.rows_together)
    rows_together = blocking_iterator(Ledger.rows_together, live=True)

    write = blocking(Ledger.write)
    write_many = blocking(Ledger.write_many)
    write_json = blocking(Ledger.write_json)
    transaction = blocking(Ledger.transaction)

    erase = blocking(Ledger.erase, stepwise=True)
    erasure = blocking(Ledger.erasure)
    plan_erasure = blocking(Ledger.plan_erasure, stepwise=True)
    plan_repeat = blocking(Ledger.plan_repeat, stepwise=True)
    plan_versions = blocking(Ledger.plan_versions, stepwise=True)
    erasure_effects = blocking(Ledger.erasure_effects, stepwise=True)
    approve_plan = blocking(Ledger.approve_plan, stepwise=True)
    erase_subject = blocking(Ledger.erase_subject, stepwise=True)
    wait_until_cleared = blocking(Ledger.wait_until_cleared, stepwise=True)
    erasure_list = blocking(Ledger.erasure_list, stepwise=True)

    attach = blocking_with_cleanup(Ledger.attach)
    attach_many = blocking_with_cleanup(Ledger.attach_many)
    attachments = blocking(Ledger.attachments, stepwise=True)
    attachment_receipt = blocking(Ledger.attachment_receipt, stepwise=True)
    download = blocking(Ledger.download, stepwise=True)

    next_version = blocking(Ledger.next_version)
    proved_table = blocking(Ledger.proved_table)

    receipt = blocking(Ledger.receipt)
    query_with_receipt = blocking(Ledger.query_with_receipt, stepwise=True)
    query_receipt = blocking(Ledger.query_receipt, stepwise=True)
    make_policy = blocking(Ledger.make_policy, stepwise=True)
    block_receipt = blocking(Ledger.block_receipt)
    timestamped = blocking(Ledger.timestamped)

    block = blocking(Ledger.block)
    acts = blocking(Ledger.acts)
    blocks = blocking_iterator(Ledger.blocks)
    checkpoint = blocking(Ledger.checkpoint)
    checkpoints = blocking_iterator(Ledger.checkpoints)
    timestamps = blocking_iterator(Ledger.timestamps)
    admit = blocking(Ledger.admit)
    verifier_key = blocking(Ledger.verifier_key)
    trusted_signers = blocking(Ledger.trusted_signers)
    inclusion = blocking(Ledger.inclusion)
    consistency = blocking(Ledger.consistency)
    export = blocking_iterator(Ledger.export)
    check_withheld = blocking(Ledger.check_withheld)
    prove_erasures = blocking(Ledger.prove_erasures)
    import_blocks = blocking(Ledger.import_blocks)
    set_move = blocking(Ledger.set_move)
    import_qldb = blocking(Ledger.import_qldb)
    changes = blocking_iterator(Ledger.changes, live=True)

    @overload
    def transact(
        self,
        work: Callable[[BlockingTransaction], T],
        *,
        idempotency_key: Key | None = None,
        verify: bool = False,
    ) -> T: ...

    @overload
    def transact(self, work: Sequence[Operation] = (), **options: Any) -> Committed: ...

    def transact(
        self, work: Callable[[BlockingTransaction], T] | Sequence[Operation] = (), **options: Any
    ) -> T | Committed:
        """Run `work` in a transaction, commit, and return its result. See Ledger.transact.

        `work` runs in the calling thread, and may block. Raises Invalid for a coroutine or generator
        function, which would never run.
        """
        if not callable(work):
            return self.write(options.pop("operations", work), **options)
        key, verify = options.pop("idempotency_key", None), options.pop("verify", False)
        if options:
            raise TypeError(f"transact with a function takes no {', '.join(options)}")
        with Runs(self._inner._session, None, work) as runs:
            while True:
                inner: Transaction = self._loop.call(self._inner._next_run(key, verify))
                try:
                    with BlockingTransaction(inner, self._loop) as transaction:
                        with runs.watching(inner):
                            result = work(transaction)
                        if isinstance(result, Coroutine):
                            result.close()
                            raise Invalid("the work is a coroutine function; pass a plain one, or use Client")
                        check_finished(result, inner)
                        return result
                except Exception as error:
                    wait_s = runs.wait_s(inner, error)
                time.sleep(wait_s)

    def begin(self) -> BlockingTransaction:
        """Open a transaction to commit or abort explicitly. See Ledger.begin."""
        return BlockingTransaction(self._loop.call(self._inner.begin()), self._loop)

    def bulk(
        self,
        lines: Iterable[Line],
        *,
        table: str = "default",
        idempotency_key: Key | None = None,
        on_acknowledged: OnAcknowledged | None = None,
    ) -> BulkReport:
        """Load any number of documents in order. See Ledger.bulk.

        `lines` is read in the calling thread and may block. `on_acknowledged` is called in the client's
        thread and must not block.
        """
        load: Load = self._inner.bulk_load(table, idempotency_key, on_acknowledged)
        if isinstance(lines, Following):
            lines.follow(self._loop.call(self._inner._bulk_target(table)))
        builder, lock = ChunkBuilder(), threading.Lock()

        def take() -> Chunk:
            with lock:
                return builder.take()

        report: Future[BulkReport] = self._loop.start(load.run())
        flusher = self._loop.start(flush(load, take))
        try:
            with noting_consumption(lines):
                with contextlib.suppress(LoadEnded):  # The result has the reason.
                    for line in lines:
                        with lock:
                            is_full = builder.add(line)
                        if is_full:
                            self._loop.run(load.offer(take()))
                    self._loop.run(load.offer(take()))
                self._loop.run(load.finish())
                return final_report(self._loop.wait(report), lines)
        except BaseException:
            report.cancel()
            raise
        finally:
            flusher.cancel()


class BlockingClient(Bridged):
    """A cluster, through any of its nodes; see Client for the arguments and calls.

    A private event loop runs in one thread, so threads may share a client. A client made before a fork also
    works in the child, over its own connections. Close it, or use it as a context manager.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str],
        *,
        token: str | TokenSource | None = None,
        tls: ssl.SSLContext | None = None,
        trust: TrustPolicy | Policy | None = None,
        memory: CheckpointMemory | None = None,
        timeout_s: float = TIMEOUT_S_DEFAULT,
        headers: Mapping[str, str] | None = None,
        only_these: bool = False,
        typed: bool = True,
        batch_writes: bool = True,
    ) -> None:
        client = Client(
            endpoints,
            token=token,
            tls=tls,
            trust=trust,
            memory=memory,
            timeout_s=timeout_s,
            headers=headers,
            only_these=only_these,
            typed=typed,
            batch_writes=batch_writes,
        )
        super().__init__(client, LoopThread(client.close, timeout_s, client._transport.converted_s))

    def __enter__(self) -> BlockingClient:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Cancel pending calls of other threads, close all connections and end the thread.

        Those calls raise OutcomeUnknown. A forked process that shares the client is not affected.
        """
        self._loop.close()

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The endpoints given, as URLs."""
        endpoints: tuple[str, ...] = self._inner.endpoints
        return endpoints

    def ledger(self, name: str, *, signer: SigningKey | None = None) -> BlockingLedger:
        """Return a handle for the named ledger, without a request. See Client.ledger."""
        return BlockingLedger(self._inner.ledger(name, signer=signer), self._loop)

    create_ledger = blocking(Client.create_ledger)
    delete_ledger = blocking(Client.delete_ledger)
    correct_time = blocking(Client.correct_time)
    ledgers = blocking(Client.ledgers)
    cluster = blocking(Client.cluster)
    alarms = blocking(Client.alarms)
    readiness = blocking(Client.readiness)
    server_version = blocking(Client.server_version)
    resume_expiry = blocking(Client.resume_expiry)
    compare_journals = blocking(Client.compare_journals)
    register_archiver = blocking(Client.register_archiver)
    unregister_archiver = blocking(Client.unregister_archiver)
    archive_segment = blocking(Client.archive_segment)
    report_job = blocking(Client.report_job)
    add_member = blocking(Client.add_member)
    promote_member = blocking(Client.promote_member)
    remove_member = blocking(Client.remove_member)
    keys = blocking(Client.keys)
    follow_policy = blocking(Client.follow_policy)
    former_keys = blocking(Client.former_keys)
    transfer_leadership = blocking(Client.transfer_leadership)

    whoami = blocking(Client.whoami)
    aws_key = blocking(Client.aws_key)
    create_token = blocking(Client.create_token)
    tokens = blocking(Client.tokens)
    revoke_token = blocking(Client.revoke_token)
    grants = blocking(Client.grants)
    add_grant = blocking(Client.add_grant)
    remove_grant = blocking(Client.remove_grant)
