"""The errors that clients get."""

from __future__ import annotations

from stele.client.errors import ConstraintViolation, OutcomeUnknown, SteleError
from stele.client.queries.postgres import sqlstate_of
from stele.gateway.catalogue import CatalogueError
from stele.query.errors import QueryInvalid
from stele.query.postgres.sqlstates import Invalid, Unparsable
from stele.wire.postgres import OUTCOME_UNKNOWN
from stele.wire.problem_rules import is_unparsable

NOT_SUPPORTED = "0A000"
PROTOCOL_VIOLATION = "08P01"
INVALID_VALUE = "22023"
SYNTAX_ERROR = "42601"
LIMIT_EXCEEDED = "54000"
INTERNAL = "XX000"


class Refusal(Exception):
    """An error to send as an ErrorResponse. `fields` are extra fields by protocol code: H is the hint."""

    def __init__(self, sqlstate: str, message: str, **fields: str) -> None:
        super().__init__(message)
        self.sqlstate, self.fields = sqlstate, fields


class WrongSyntax(Refusal):
    """The statement cannot be parsed. A separate class, because other errors share SQLSTATE 42601."""


class Fatal(Refusal):
    """An error that ends the connection."""


EXPECTED = (Refusal, SteleError, CatalogueError)


def refusal_of(error: Refusal | SteleError | CatalogueError, offset: int = 0) -> Refusal:
    """Convert an error to a Refusal. `offset` is the statement's position in the client's text."""
    if isinstance(error, Refusal):
        return error
    if isinstance(error, CatalogueError):
        return (WrongSyntax if error.is_unparsable else Refusal)(error.sqlstate, error.message)
    sqlstate, fields = sqlstate_of(error), {}
    if error.problem is not None and error.problem.position is not None:
        fields["P"] = str(offset + error.problem.position)
    if isinstance(error, ConstraintViolation):
        fields |= {code: text for code, text in (("c", error.field), ("n", error.rule)) if text}
    if (problem := error.problem) is not None and problem.table is not None:
        names = {"s": "public", "t": problem.table, "c": problem.field, "n": problem.constraint}
        names["D"] = problem.duplicate
        fields |= {code: text for code, text in names.items() if text}
    if isinstance(error, ConstraintViolation) and error.rule == "references":
        fields.pop("c", None)  # A foreign key may have several columns, so PostgreSQL names none.
    if sqlstate == OUTCOME_UNKNOWN:
        tx = error.tx if isinstance(error, OutcomeUnknown) else None
        fields["H"] = (
            f"Check whether {f'transaction {tx}' if tx else 'it'} was committed before you repeat it."
        )
    kind = WrongSyntax if problem is not None and is_unparsable(problem) else Refusal
    return kind(sqlstate, str(error), **fields)


def refusal_of_syntax(error: QueryInvalid, offset: int) -> Refusal:
    """The response to an error of the dialect's lexer or parser."""
    sqlstate = error.sqlstate if isinstance(error, Invalid) else SYNTAX_ERROR
    kind = WrongSyntax if isinstance(error, Unparsable) else Refusal
    return kind(sqlstate, str(error), P=str(offset + error.at + 1))


def unsupported(what: str) -> Refusal:
    return Refusal(NOT_SUPPORTED, f"{what} is not supported")


def keeping_connection(refusal: Refusal) -> Refusal:
    """The refusal of a definition, with a SQLSTATE after which HikariCP does not close the connection.

    Hibernate goes on after a refused definition. With a closed connection, it would skip all unique
    constraints in silence.
    """
    if refusal.sqlstate != NOT_SUPPORTED:
        return refusal
    return Refusal("0AS01", str(refusal), **refusal.fields)
