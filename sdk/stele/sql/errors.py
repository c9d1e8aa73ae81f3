"""The exceptions of PEP 249, and the translation of `stele.client` errors into them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from stele import client


class Warning(Exception):
    """Required by PEP 249. Queries issue `stele.client.QueryWarning` instead."""


class Error(Exception):
    """Base of this module's errors. `code` is the problem's type, and `__cause__` the client's error."""

    def __init__(self, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.code = code


class InterfaceError(Error):
    """The connection or cursor is closed."""


class DatabaseError(Error):
    """Base of the errors of statements."""


class DataError(DatabaseError):
    """A value does not fit the type of its field, or its operation."""


class OperationalError(DatabaseError):
    """The cluster is unavailable, or refuses. After `outcome-unknown`, a write may have happened."""


class TransactionRollbackError(OperationalError):
    """The transaction conflicted or ended, and wrote nothing. Roll back, and run it again."""


class IntegrityError(DatabaseError):
    """A key, a check, a unique index or a write-once table refuses the write."""


class InternalError(DatabaseError):
    """The server has failed."""


class ProgrammingError(DatabaseError):
    """The statement or its parameters are wrong."""


class NotSupportedError(DatabaseError):
    """Stele does not have this feature."""


# Released programs catch these errors by their second base.


class InvalidValue(DataError, ProgrammingError):
    """A value cannot be computed or read, such as a quotient by zero or an impossible date."""


class DuplicateKey(IntegrityError, ProgrammingError):
    """The table has a document with the key of an INSERT."""


class DuplicateObject(ProgrammingError, OperationalError):
    """The table or index exists already."""


class UnknownLedger(OperationalError, ProgrammingError):
    """The cluster has no ledger with the name of the connection."""


@contextmanager
def translated(*, defines: bool = False) -> Iterator[None]:
    """Re-raise the client's errors as exceptions of PEP 249.

    Set `defines` for CREATE, ALTER, DROP or UNDROP: a failed condition then becomes DuplicateObject.
    """
    try:
        yield
    except client.SteleError as error:
        if isinstance(error, client.OutcomeUnknown):
            raise OperationalError(str(error), "outcome-unknown") from error
        if error.may_have_happened and not isinstance(error, client.OwnWriteConflict):
            raise OperationalError(f"{error}; the write may have happened", "outcome-unknown") from error
        raise _class_of(error, defines)(str(error), error.slug) from error


def _class_of(error: client.SteleError, defines: bool) -> type[Error]:
    match error.slug, error.problem and error.problem.rule:
        case ("query-invalid", "value") | ("index-value-too-large" | "invalid-number", _):
            return InvalidValue
        case "query-invalid", "key":
            return DuplicateKey
        case "index-exists", _:
            return DuplicateObject
        case "ledger-unknown", _:
            return UnknownLedger
    match error:
        case client.ConstraintViolation(rule="type"):
            return DataError
        case client.ConstraintViolation() | client.UniqueViolation() | client.WriteOnceViolation():
            return IntegrityError
        case client.ConditionFailed() if defines:
            # A definition reads no documents. Its condition is that the table's name is free.
            return DuplicateObject
        case client.ConditionFailed() | client.TransactionEnded():
            return TransactionRollbackError
        case client.Invalid() | client.NotFound():
            return ProgrammingError
        case client.ServerFailed():
            return InternalError
    return OperationalError
