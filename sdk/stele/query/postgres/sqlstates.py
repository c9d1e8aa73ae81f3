"""Errors that carry PostgreSQL's SQLSTATE."""

from __future__ import annotations

from stele.query.errors import EvaluationFailed, QueryInvalid

NOT_SUPPORTED = "0A000"
TEXT_TOO_LONG = "22001"
OUT_OF_RANGE = "22003"
INVALID_TIME = "22007"
TIME_OUT_OF_RANGE = "22008"
DIVISION_BY_ZERO = "22012"
INVALID_ARGUMENT = "22023"
INVALID_TEXT = "22P02"
WRONG_TYPE = "42804"
LIMIT_EXCEEDED = "54000"


class Invalid(QueryInvalid):
    """The statement is wrong regardless of the data. `at` is the position in its text, from 0."""

    def __init__(self, sqlstate: str, message: str, at: int = 0) -> None:
        super().__init__(message, at=at)
        self.sqlstate = sqlstate


class Unparsable(Invalid):
    """A syntax error. It has its own class because other errors share SQLSTATE 42601."""

    def __init__(self, message: str, at: int) -> None:
        super().__init__("42601", message, at)


class Failed(EvaluationFailed):
    """A run-time error caused by a value, such as an overflow or a division by zero."""

    def __init__(self, sqlstate: str, message: str) -> None:
        super().__init__(message)
        self.sqlstate = sqlstate
        self.is_placed = True  # As in PostgreSQL, such an error has no position.


class Violation(Failed):
    """A row breaks a `constraint` of a table, or NOT NULL of a `column`."""

    def __init__(
        self,
        sqlstate: str,
        message: str,
        table: str,
        constraint: str = "",
        column: str = "",
        duplicate: str = "",
    ) -> None:
        super().__init__(sqlstate, message)
        self.table, self.constraint, self.column = table, constraint, column
        self.duplicate = duplicate


def unsupported(what: str, at: int = 0) -> Invalid:
    return Invalid(NOT_SUPPORTED, f"{what} is not supported", at)


def unsupported_value(what: str) -> Failed:
    return Failed(NOT_SUPPORTED, f"{what} is not supported")


def invalid_text(type_name: str, text: str, sqlstate: str = INVALID_TEXT) -> Failed:
    return Failed(sqlstate, f'invalid input syntax for type {type_name}: "{text:.80}"')
