"""The kinds of statements, which decide how the gateway runs them."""

from __future__ import annotations

from enum import Enum, auto
from itertools import islice

from stele.query.postgres.tokens import may_change, spans
from stele.query.syntax.tokens import DEFINING, first_word


class Kind(Enum):
    EMPTY = auto()
    COMMAND = auto()
    """A statement that the gateway answers itself, such as BEGIN or SET."""
    COPY = auto()
    DECLARE = auto()
    FETCH = auto()
    """FETCH or MOVE."""
    DEFINITION = auto()
    """A statement that changes whole tables, and that only a node can parse."""
    WRITE = auto()
    """INSERT, UPDATE or DELETE, also after WITH; or a query that calls nextval or setval."""
    QUERY = auto()
    """Any other statement. A node refuses it if it is not a query."""


_KINDS_BY_VERB = {
    "COPY": Kind.COPY,
    "DECLARE": Kind.DECLARE,
    "FETCH": Kind.FETCH,
    "MOVE": Kind.FETCH,
    "TRUNCATE": Kind.DEFINITION,
}


def classify(text: str) -> tuple[Kind, str]:
    """Return a statement's kind, and its first word in capitals.

    The kind is never COMMAND: only `command_of` recognizes a command, by parsing it.
    """
    verb = first_word(text)
    if verb in _KINDS_BY_VERB:
        return _KINDS_BY_VERB[verb], verb
    if may_change(text):
        return Kind.DEFINITION if verb in DEFINING else Kind.WRITE, verb
    return Kind.QUERY if text else Kind.EMPTY, verb


def concurrent_command(definition: str) -> str:
    """Return "CREATE INDEX CONCURRENTLY" or "DROP INDEX CONCURRENTLY" if the statement is one, or else ""."""
    tokens = (definition[at:end].upper() for kind, _, at, end in spans(definition) if kind != "space")
    words = [each for each in islice(tokens, 4) if each != "UNIQUE"][:3]
    return " ".join(words) if words[1:] == ["INDEX", "CONCURRENTLY"] else ""
