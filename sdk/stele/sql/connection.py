"""Connections and cursors of PEP 249."""

from __future__ import annotations

import logging
import ssl
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from difflib import get_close_matches
from itertools import islice, pairwise, repeat
from typing import Any, NamedTuple, Self

from stele.client import BlockingClient
from stele.client.forks import notice_fork, watch_forks
from stele.client.limits import TIMEOUT_S_DEFAULT
from stele.client.results.column_types import of_one_class
from stele.client.results.table import ResultTable
from stele.client.transport.credentials import TokenSource
from stele.query.syntax.tokens import DEFINING, first_word, may_change, spans
from stele.rules.declaration import Field
from stele.sql.errors import DuplicateObject, InterfaceError, NotSupportedError, ProgrammingError, translated
from stele.sql.transaction import ImplicitTransaction
from stele.wire.ledgers import TableInfo

Row = tuple[Any, ...]

_WRITING_WORDS = ("INSERT", "UPDATE", "DELETE", "UPSERT", "MERGE", "REPLACE", "TRUNCATE", "COPY")
_WORDS_OF_WRITES = frozenset(("SET", "INTO", "DELETE"))
_LIKENESS_MIN = 0.7

_logger = logging.getLogger("stele.client")


class Description(NamedTuple):
    """A column of a result. `type_code` is the name of a declared type, such as "DECIMAL"."""

    name: str
    type_code: str
    display_size: None = None
    internal_size: None = None
    precision: int | None = None
    scale: int | None = None
    null_ok: None = None


def connect(
    endpoints: str | Sequence[str],
    ledger: str,
    *,
    token: str | TokenSource | None = None,
    tls: ssl.SSLContext | None = None,
    timeout_s: float = TIMEOUT_S_DEFAULT,
    only_these: bool = False,
    autocommit: bool = False,
    query_timeout_s: float | None = None,
) -> Connection:
    """Connect to a ledger. With `autocommit`, each statement is a transaction; see Client for the rest.

    `query_timeout_s` is the `timeout_s` of Ledger.query, for queries outside a node's transaction.
    """
    with translated():
        client = BlockingClient(endpoints, token=token, tls=tls, timeout_s=timeout_s, only_these=only_these)
        try:
            connection = Connection(client, ledger, autocommit=autocommit, query_timeout_s=query_timeout_s)
            connection.ledger.info()
        except BaseException:
            client.close()
            raise
    return connection


class Connection:
    """A ledger, with a transaction from the first statement until `commit` or `rollback`.

    As a context manager, it commits unless there is an exception, and closes. `ledger` is the BlockingLedger.
    `query_timeout_s` may be changed between statements.
    """

    def __init__(
        self,
        client: BlockingClient,
        ledger: str,
        *,
        autocommit: bool = False,
        query_timeout_s: float | None = None,
    ) -> None:
        self._client = client
        self._autocommit = autocommit
        self._transaction: ImplicitTransaction | None = None
        self._failed: ImplicitTransaction | None = None
        """The transaction whose commit has failed, until the next statement or rollback."""
        self._is_begun = False
        """Whether definitions join the transaction even before its first write."""
        self._lock = threading.RLock()
        """Serializes the threads that share this connection. They all use the same transaction."""
        self.ledger = client.ledger(ledger)
        self.query_timeout_s = query_timeout_s
        self.closed = False
        self._fork_risk = ""
        watch_forks(self)

    def _after_fork(self) -> None:
        """In a forked child, forget the inherited transaction if it has no writes yet.

        Otherwise the later writes of all forked workers would go into that one transaction.
        """
        self._lock = threading.RLock()
        if self._transaction is None:
            return
        if self._transaction.has_writes:  # It stays, because a program that becomes a daemon commits here.
            self._fork_risk = "each process can commit or discard the writes of the others"
        else:
            self._transaction = None
            self._fork_risk = "this process does not check the earlier reads for conflicts"

    def _notice_fork(self) -> None:
        """Warn once if a transaction was open during a fork.

        The warning waits for the child process's first use of the connection, which may never come.
        """
        notice_fork()
        if risk := self._fork_risk:
            self._fork_risk = ""
            _logger.warning("a transaction was open during a fork, so %s: commit before the fork", risk)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is None and not self.closed and self._failed is None:
                self.commit()
        finally:
            self.close()

    @property
    def autocommit(self) -> bool:
        return self._autocommit

    @autocommit.setter
    def autocommit(self, value: bool) -> None:
        if value != self._autocommit:
            if self._transaction is not None and self._transaction.has_writes:
                raise NotSupportedError(
                    "autocommit cannot change in a transaction with writes: commit or roll back first"
                )
            self._abort()
        self._autocommit = value

    def cursor(self) -> Cursor:
        self._check_open()
        return Cursor(self)

    def begin(self) -> None:
        """Make CREATE, ALTER and DROP part of the transaction, until the next commit or rollback.

        Otherwise they take effect at once, unless the transaction has written. Autocommit ignores this.
        """
        self._check_open()
        self._is_begun = True

    def commit(self) -> None:
        """Commit the transaction. It has ended also if this raises an error.

        A second call right after an error raises that error again, or settles an unknown outcome.
        """
        self._notice_fork()
        with self._lock, translated():
            self._is_begun = False
            self._transaction = self._transaction or self._failed
            if (transaction := self._take_transaction()) is not None:
                self._failed = transaction
                transaction.commit()
                self._failed = None

    def rollback(self) -> None:
        self._is_begun = False
        self._abort()

    def _abort(self) -> None:
        self._notice_fork()
        with self._lock, translated():
            if (transaction := self._take_transaction()) is not None:
                transaction.abort()

    def close(self) -> None:
        """Roll back, and close the connection."""
        if not self.closed:
            try:
                self.rollback()
            finally:
                self.closed = True
                self._client.close()

    def _current(self) -> ImplicitTransaction:
        self._transaction = self._transaction or ImplicitTransaction(self.ledger)
        return self._transaction

    @contextmanager
    def _executing(self, statement: str) -> Iterator[None]:
        """Context manager: any failure of a statement that was meant to write prevents the commit."""
        self._notice_fork()
        self._failed = None
        if self._autocommit:
            yield
            return
        with self._lock:
            try:
                yield
            except BaseException as error:
                if not isinstance(statement, str) or _may_mean_write(statement):
                    self._current().note_failed_write(error)
                elif first_word(statement) == "CREATE" and not isinstance(error, DuplicateObject):
                    self._fail_replacement(error)
                raise

    def _fail_replacement(self, error: BaseException) -> None:
        """Prevent the commit of a DROP TABLE. pandas replaces a table so, and commits after errors."""
        if self._transaction is not None and self._transaction.drops_table:
            self._transaction.note_failed_write(error)

    def _tables(self) -> Sequence[TableInfo]:
        with self._lock, translated():
            return (self._transaction or self.ledger).tables()

    def _run(self, statement: str, parameters: Sequence[object], *, has_rows: bool) -> ResultTable:
        defines = first_word(statement) in DEFINING
        words = _words(statement) if defines else []
        is_alone = self._autocommit or (defines and not self._prepare_definition(words))
        timeout_s = None if may_change(statement) else self.query_timeout_s
        with translated(defines=defines):
            if not is_alone:
                transaction = self._current()
                found = transaction.run(statement, parameters, has_rows=has_rows, timeout_s=timeout_s)
                transaction.drops_table |= words[:2] == ["DROP", "TABLE"]
                return found
            if has_rows:
                return self.ledger.tabulate(statement, *parameters, timeout_s=timeout_s)
            return ResultTable({}, self.ledger.query(statement, *parameters))

    def _prepare_definition(self, words: list[str]) -> bool:
        """End what a definition with these words cannot follow. Returns whether it joins the transaction."""
        transaction, is_begun = self._transaction, self._is_begun
        can_join = words[0] != "UNDROP" and ("PROVABLE", "INDEX") not in pairwise(words[:4])
        if transaction is None or not transaction.has_writes:
            self._abort()  # Its snapshot may be old, or may have ended.
            return can_join and is_begun
        if not can_join:
            if transaction.writes_documents:
                raise NotSupportedError(
                    "UNDROP and CREATE PROVABLE INDEX cannot follow a write: commit or roll back first"
                )
            self.commit()
            self._is_begun = is_begun
        return can_join

    def _take_transaction(self) -> ImplicitTransaction | None:
        self._check_open()
        transaction, self._transaction, self._failed = self._transaction, None, None
        return transaction

    def _check_open(self) -> None:
        if self.closed:
            raise InterfaceError("the connection is closed")


class Cursor:
    """Runs statements, and returns their rows as tuples.

    `lastrowid` is the last key that a statement has written. `erased` is as in `stele.client.Rows`.
    """

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.arraysize = 1
        self._is_closed = False
        self._reset()

    def _reset(self) -> None:
        self.description: list[Description] | None = None
        self.rowcount = -1
        self.lastrowid: str | None = None
        self.erased: int | None = None
        self._rows: Iterator[Row] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[Row]:
        self._check_open()
        if self._rows is None:
            raise ProgrammingError("there is no result: execute a query first")
        return self._rows

    def __next__(self) -> Row:
        return next(iter(self))

    def execute(self, operation: str, parameters: Sequence[object] | None = None) -> Self:
        """Run a statement. `parameters` replace its question marks."""
        self._check_open()
        self._reset()
        with self.connection._executing(operation):
            parameters, has_rows = _checked(parameters), _has_rows(operation)
            table = self.connection._run(operation, parameters, has_rows=has_rows)
        self.erased = table.erased
        if first_word(operation) not in DEFINING:
            self.rowcount = len(table)
        if has_rows:
            self.description = [_description(each) for each in table.columns]
            self._rows = _rows_of(table)
        else:
            for batch in table.batches():
                self.lastrowid = batch.columns.get("documentId", [None])[-1]
        return self

    def executemany(self, operation: str, seq_of_parameters: Iterable[Sequence[object]]) -> Self:
        """Run a statement once for each set of parameters, and discard any rows.

        Without autocommit, the sets of an INSERT, UPDATE or DELETE are sent together.
        """
        self._check_open()
        connection, count, batch = self.connection, 0, None
        with connection._executing(operation):
            for each in seq_of_parameters:  # A generator may use the connection, which ends the batch.
                if batch and connection._transaction and batch is connection._transaction.batch:
                    with translated():
                        batch.add(_checked(each))
                    continue
                count += self.execute(operation, each).rowcount + (batch.rowcount if batch else 0)
                is_write = first_word(operation) in ("INSERT", "UPDATE", "DELETE")
                is_batched = is_write and not connection.autocommit
                batch = connection._current().begin_batch(operation) if is_batched else None
            if batch is not None:
                if connection._transaction is not None:
                    connection._transaction.end_batch()
                count += batch.rowcount
        self._reset()
        self.rowcount = count
        return self

    def fetchone(self) -> Row | None:
        return next(self, None)

    def fetchmany(self, size: int | None = None) -> list[Row]:
        return list(islice(self, self.arraysize if size is None else size))

    def fetchall(self) -> list[Row]:
        return list(self)

    def setinputsizes(self, sizes: object) -> None:
        """Do nothing, as PEP 249 permits."""

    def setoutputsize(self, size: int, column: int | None = None) -> None:
        """Do nothing, as PEP 249 permits."""

    def close(self) -> None:
        self._is_closed = True
        self._rows = None

    def _check_open(self) -> None:
        self.connection._check_open()
        if self._is_closed:
            raise InterfaceError("the cursor is closed")


def _checked(parameters: Sequence[object] | None) -> Sequence[object]:
    if isinstance(parameters, str | bytes) or not isinstance(parameters or (), Sequence):
        raise ProgrammingError("parameters must be a tuple or list, with a value for each question mark")
    return parameters or ()


def _may_mean_write(statement: str) -> bool:
    """Guess whether a failed statement meant to write documents, despite typos or another SQL dialect."""
    word = first_word(statement)
    if may_change(statement) or word in ("SELECT", "EXPLAIN"):
        return may_change(statement) and word not in DEFINING
    # Tools try statements such as PRAGMA and SHOW, and go on if those fail.
    is_alike = get_close_matches(word, _WRITING_WORDS, cutoff=_LIKENESS_MIN)
    return bool(is_alike) or not _WORDS_OF_WRITES.isdisjoint(_words(statement)[1:])


def _words(statement: str) -> list[str]:
    return [statement[begin:end].upper() for kind, begin, end in spans(statement) if kind != "space"]


def _has_rows(statement: str) -> bool:
    """Whether it is a query, or a write with RETURNING."""
    words = (statement[begin:end].upper() for _, begin, end in spans(statement))
    return not may_change(statement) or "RETURNING" in words


def _description(column: Field) -> Description:
    if column.type == "DECIMAL":
        return Description(column.name, column.type, precision=column.precision, scale=column.scale)
    return Description(column.name, column.type)


def _rows_of(table: ResultTable) -> Iterator[Row]:
    columns = table.columns
    for rows, values in table.batches():
        typed = [of_one_class(values[each.name], each) for each in columns]
        yield from zip(*typed, strict=True) if typed else repeat((), rows)
