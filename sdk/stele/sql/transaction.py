"""The implicit transaction of a DB-API connection.

SQL tools open one for every query, and keep it open. A node's transaction returns 10,000 rows at most, and
ends when it is idle. So one that has only read continues without the node's, as a read-only snapshot.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from stele.client import BlockingLedger, SteleError, TransactionEnded, Unavailable
from stele.client.results.table import ResultTable
from stele.query.bind.result_columns import Columns, result_columns
from stele.query.syntax.tokens import may_change, may_read_past
from stele.rules.declaration import Declaration
from stele.sql.errors import NotSupportedError, TransactionRollbackError


class ImplicitTransaction:
    """Begins at once. Its methods raise SteleError, and the errors of PEP 249."""

    def __init__(self, ledger: BlockingLedger) -> None:
        self._ledger = ledger
        self._open = ledger.begin()
        self._refusal: Exception | None = None
        """The error for a write, once the node's transaction has ended."""

        self.has_writes = False

    def run(
        self, statement: str, parameters: Sequence[object], *, has_rows: bool, timeout_s: float | None = None
    ) -> ResultTable:
        """Run a statement. `has_rows`: the caller needs its columns. `timeout_s` is for the snapshot."""
        writes = may_change(statement)
        self.has_writes |= writes
        if self._refusal is None:
            try:
                columns = self._columns(statement, parameters) if has_rows else {}
                return ResultTable(columns, self._open.query(statement, *parameters))
            except SteleError as error:
                self._refusal = self._refusal_after(error, writes=writes)
                if self._refusal is None:
                    raise
                self._open.abort()
        if self.has_writes:
            raise self._refusal
        return self._ledger.tabulate(
            statement, *parameters, as_of_seq=self._open.read_seq, timeout_s=timeout_s
        )

    def _refusal_after(self, error: SteleError, *, writes: bool) -> Exception | None:
        """Why the transaction can no longer write after a failed statement; None if it can."""
        if isinstance(error, TransactionEnded | Unavailable):
            message = f"the transaction has ended, and wrote nothing: roll back, and repeat it ({error})"
            return TransactionRollbackError(message, error.slug)
        if error.slug in ("query-too-large", "transaction-too-large") and not self.has_writes:
            message = "the transaction has read too much to detect conflicts: commit before you write"
            return NotSupportedError(message, error.slug)
        if error.slug == "transaction-too-large":
            return NotSupportedError(f"{error}; commit in parts, or use autocommit", error.slug)
        # pandas commits even after an error, which would keep the first part of a frame.
        return error if writes else None

    def _columns(self, statement: str, parameters: Sequence[object]) -> Columns:
        if may_read_past(statement):
            return self._ledger.columns(statement, *parameters)
        return result_columns(statement, self._declarations)

    @cached_property
    def _declarations(self) -> dict[str, Declaration | None]:
        return {each.name: each.declaration for each in self._ledger.tables()}

    def commit(self) -> None:
        if self.has_writes and self._refusal is None:
            self._open.commit()
            return
        self.abort()
        if self.has_writes and self._refusal is not None:
            raise self._refusal

    def abort(self) -> None:
        self._open.abort()
