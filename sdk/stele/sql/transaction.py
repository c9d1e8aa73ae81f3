"""The implicit transaction of a DB-API connection.

SQL tools open a transaction for every query, and keep it open. A server-side transaction returns 10,000 rows
at most, and ends when it is idle. If it hits either limit before any write, the connection falls back to
read-only queries of the same snapshot.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec import Raw, Struct

from stele.client import BlockingLedger, BlockingTransaction, SteleError, TransactionEnded, Unavailable
from stele.client.encoding import encode_json, parameter_members
from stele.client.results.table import ResultTable
from stele.query.bind.result_columns import Columns, result_columns
from stele.query.syntax.tokens import DEFINING, first_word, may_change, may_read_past
from stele.rules.declaration import Declaration
from stele.sql.errors import Error, NotSupportedError, TransactionRollbackError, translated
from stele.wire.ledgers import TableInfo
from stele.wire.transactions import BATCH_SIZE_BYTES, BATCH_STATEMENTS_MAX


class _Changed(Struct):
    rows: list[Raw]


class Batch:
    """The parameter sets of a write that wait to be sent together. `rowcount` is that of the sent sets."""

    def __init__(self, statement: str, run: Callable[[list[Raw]], int]) -> None:
        self._statement, self._run = statement, run
        self._bodies: list[Raw] = []
        self._size_bytes = self.rowcount = 0

    def add(self, parameters: Sequence[object]) -> None:
        body = encode_json({"statement": self._statement, **parameter_members(parameters)})
        if len(self._bodies) == BATCH_STATEMENTS_MAX or self._size_bytes + len(body) > BATCH_SIZE_BYTES:
            self.send()
        self._bodies.append(Raw(body))
        self._size_bytes += len(body)

    def send(self) -> None:
        bodies, self._bodies, self._size_bytes = self._bodies, [], 0
        self.rowcount += self._run(bodies)


class ImplicitTransaction:
    """A DB-API transaction, which the first statement starts without an explicit BEGIN.

    Its methods raise SteleError, and the errors of PEP 249.
    """

    def __init__(self, ledger: BlockingLedger) -> None:
        self._ledger = ledger
        self._open: BlockingTransaction | None = None
        self._refusal: Exception | None = None
        """The error for a write and for the commit, once the transaction can no longer write."""

        self.has_writes = False
        """Whether it has tried to write documents, or to define tables."""
        self.writes_documents = False
        self.drops_table = False
        self.batch: Batch | None = None
        self._defines = False
        self._declarations: dict[str, Declaration | None] | None = None

    def note_failed_write(self, error: BaseException) -> None:
        """Prevent the commit. pandas commits even after an error, which would keep a part of a frame."""
        self.has_writes = self.writes_documents = True
        if self._refusal is None:
            message = f"a write has failed with {type(error).__name__}: roll back, and repeat the transaction"
            self._refusal = error if isinstance(error, Error) else TransactionRollbackError(message)
        self.batch = None

    def run(
        self, statement: str, parameters: Sequence[object], *, has_rows: bool, timeout_s: float | None = None
    ) -> ResultTable:
        """Run a statement. Set `has_rows` if the result's columns are needed.

        `timeout_s` applies only after the transaction has fallen back to a read-only snapshot.
        """
        self.end_batch()
        self.has_writes |= may_change(statement)
        if first_word(statement) in DEFINING:
            self._defines, self._declarations = True, None
        else:
            self.writes_documents |= may_change(statement)
        if self.has_writes and self._refusal is not None:
            raise self._refusal
        self._open = self._open or self._ledger.begin()
        if self._refusal is None:
            try:
                columns = self._columns(statement, parameters) if has_rows else {}
                return ResultTable(columns, self._open.query(statement, *parameters))
            except SteleError as error:
                self._refusal = self._refusal_after(error)
                if self._refusal is None:
                    raise
                self._open.abort()
        if self.has_writes:
            raise self._refusal
        return self._ledger.tabulate(
            statement, *parameters, as_of_seq=self._open.read_seq, timeout_s=timeout_s
        )

    def begin_batch(self, statement: str) -> Batch:
        """Begin to repeat the write that has just run. Any other statement, or the commit, ends the batch."""
        self.batch = Batch(statement, self._run_writes)
        return self.batch

    def end_batch(self) -> None:
        """Send the sets that wait. A failure prevents the commit."""
        batch, self.batch = self.batch, None
        try:
            if batch is not None:
                with translated():
                    batch.send()
        except BaseException as error:
            self.note_failed_write(error)
            raise

    def _run_writes(self, bodies: list[Raw]) -> int:
        count = 0
        try:
            while bodies and self._open is not None:
                results, error = self._open.run_writes(bodies, _Changed)
                if error is not None:
                    raise error
                count, bodies = count + sum(len(each.rows) for each in results), bodies[len(results) :]
        except SteleError as error:
            raise self._refusal_after(error) or error from None
        return count

    def _refusal_after(self, error: SteleError) -> Exception | None:
        """The error for later writes if the node's transaction cannot go on; otherwise None."""
        if isinstance(error, TransactionEnded | Unavailable):
            message = f"the transaction has ended, and wrote nothing: roll back, and repeat it ({error})"
            return TransactionRollbackError(message, error.slug)
        if error.slug in ("query-too-large", "transaction-too-large") and not self.has_writes:
            message = "the transaction has read too much to detect conflicts: commit before you write"
            return NotSupportedError(message, error.slug)
        if error.slug == "transaction-too-large":
            return NotSupportedError(f"{error}; commit in parts, or use autocommit", error.slug)
        return None

    def _columns(self, statement: str, parameters: Sequence[object]) -> Columns:
        if may_read_past(statement):
            return self._ledger.columns(statement, *parameters)
        if self._declarations is None:
            self._declarations = {each.name: each.declaration for each in self.tables()}
        return result_columns(statement, self._declarations)

    def tables(self) -> Sequence[TableInfo]:
        """The ledger's tables, with this transaction's definitions."""
        if self._defines and self._refusal is None and self._open is not None:
            return self._open.tables()
        return self._ledger.tables()

    def commit(self) -> None:
        with suppress(Error):  # It is raised below, as the refusal.
            self.end_batch()
        if self.has_writes and self._refusal is None and self._open is not None:
            self._open.commit()
            return
        self.abort()
        if self.has_writes and self._refusal is not None:
            raise self._refusal

    def abort(self) -> None:
        self.batch = None
        if self._open is not None:
            self._open.abort()
