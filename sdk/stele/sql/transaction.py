"""The implicit transaction of a DB-API connection.

SQL tools open one for every query, and keep it open. A node's transaction returns 10,000 rows at most, and
ends when it is idle. So one that has only read continues without the node's, as a read-only snapshot.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from stele.client import BlockingLedger, Invalid, TransactionEnded, Unavailable
from stele.client.result_table import ResultTable
from stele.query.bind.result_columns import result_columns
from stele.query.syntax.tokens import may_change
from stele.rules.declaration import Declaration
from stele.sql.errors import Error, NotSupportedError, TransactionRollbackError


class ImplicitTransaction:
    """Begins at once. Its methods raise SteleError and Error."""

    def __init__(self, ledger: BlockingLedger) -> None:
        self._ledger = ledger
        self._open = ledger.begin()
        self._refusal: Error | None = None
        """The error for a write, once the node's transaction has ended."""

        self.has_writes = False

    def run(self, statement: str, parameters: Sequence[object], *, has_rows: bool) -> ResultTable:
        """Run a statement. `has_rows`: the caller needs its columns."""
        writes = may_change(statement)
        if self._refusal is None:
            columns = result_columns(statement, self._declarations) if has_rows else {}
            try:
                rows = self._open.query(statement, *parameters)
            except (TransactionEnded, Unavailable) as error:
                message = f"the transaction has ended, and wrote nothing: roll back, and repeat it ({error})"
                self._refusal = TransactionRollbackError(message, error.slug)
            except Invalid as error:
                if (
                    writes
                    or self.has_writes
                    or error.slug not in ("query-too-large", "transaction-too-large")
                ):
                    raise
                self._open.abort()
                message = "the transaction has read too much to detect conflicts: commit before you write"
                self._refusal = NotSupportedError(message, error.slug)
            else:
                self.has_writes |= writes
                return ResultTable(columns, rows)
        self.has_writes |= writes  # The commit must fail, too.
        if self.has_writes:
            raise self._refusal
        return self._ledger.tabulate(statement, *parameters, as_of_seq=self._open.read_seq)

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
