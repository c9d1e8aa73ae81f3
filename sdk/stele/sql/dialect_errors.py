"""SQLAlchemy exceptions for the driver's errors that inherit from two PEP 249 exception classes.

SQLAlchemy maps an error by its first base class only, so a program that catches the second would miss it.
"""

from __future__ import annotations

from sqlalchemy import exc
from sqlalchemy.engine import ExceptionContext

from stele.sql import errors


class InvalidValue(exc.DataError, exc.ProgrammingError):
    pass


class DuplicateKey(exc.IntegrityError, exc.ProgrammingError):
    pass


class DuplicateObject(exc.ProgrammingError, exc.OperationalError):
    pass


class UnknownLedger(exc.OperationalError, exc.ProgrammingError):
    pass


_WRAPPERS: dict[type[BaseException], type[exc.DBAPIError]] = {
    errors.InvalidValue: InvalidValue,
    errors.DuplicateKey: DuplicateKey,
    errors.DuplicateObject: DuplicateObject,
    errors.UnknownLedger: UnknownLedger,
}


def with_both_classes(context: ExceptionContext) -> exc.DBAPIError | None:
    """Wrap an error that has two PEP 249 classes in an SQLAlchemy error that has both too.

    This is the listener for `handle_error`. Returning None keeps SQLAlchemy's own error.
    """
    error, first = context.original_exception, context.sqlalchemy_exception
    wrapper = _WRAPPERS.get(type(error))
    if wrapper is None or first is None:
        return None
    return wrapper(
        first.statement, first.params, error, first.hide_parameters, code=first.code, ismulti=first.ismulti
    )
