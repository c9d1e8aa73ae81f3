"""stele query"""

from __future__ import annotations

import re
import warnings
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import msgspec

from stele.cli.connection import NOW, SESSION, Flag, InputArgument, Moment, Session, Unverified
from stele.cli.context import Context, context_of
from stele.cli.exits import UsageError, complain
from stele.cli.signing_keys import AUTHOR, Author
from stele.client import QueryWarning
from stele.load.sources import read_whole
from stele.query.syntax.tokens import first_word, may_change

STATEMENT_SIZE_BYTES_MAX = 1 << 20


def query(
    ledger: str,
    statement: InputArgument,
    /,
    *parameters: str,
    moment: Moment = NOW,
    strict: Flag = False,
    verify: Flag = False,
    unverified: Unverified = False,
    context: Context = (),
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> None:
    """Run a PartiQL statement: SELECT … FROM … WHERE …, or UPDATE … SET …

    With --verifier-key, --policy or --verify, the query is evaluated here, on proved documents. That no
    document is missing is proved only if the query states their keys.

    Parameters
    ----------
    statement
        The text itself, @FILE, or - for standard input.
    parameters
        Values for the question marks, in order. Valid JSON is taken as such, anything else as text.
    strict
        Treat a wrong type or a missing field as an error instead of MISSING.
    verify
        Verify the answer. Without a key, trust the server's key on first use.
    """
    text = statement
    if statement == "-" or statement.startswith("@"):
        source = statement if statement == "-" else statement[1:]
        try:
            text = read_whole(source, STATEMENT_SIZE_BYTES_MAX).decode()
        except UnicodeDecodeError as error:
            raise UsageError(f"the query in {source} is not UTF-8: {error}") from error
    view = {**moment.options(), "strict": strict}
    values = [*map(value_of, parameters)]
    signer = author.key() if may_change(text) else None
    with session.open(first_use=verify) as client, showing_warnings():
        found = client.ledger(ledger, signer=signer).with_context(context_of(context))
        if verify:
            session.trusted_key(client, ledger)
        if verify or (session.trusts and not unverified and can_be_proved(text)):
            rows: Iterable[Any] = found.query(text, *values, verify=True, **view)
        else:
            if session.trusts and not unverified and signer is None:
                warn_of_unproved_rows(text)
            rows = found.rows(text, *values, **view)
        session.printer().rows(rows, columns_of(text))


@contextmanager
def showing_warnings() -> Iterator[None]:
    """Print the warnings of the queries in this context, after their rows."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", QueryWarning)
        yield
    for each in caught:
        complain(f"warning: {each.message}")


def warn_of_unproved_rows(statement: str) -> None:
    """Warn if an unsigned write returns contents, which a user with a policy would take for proved."""
    if may_change(statement) and re.search(r"\bRETURNING\b", statement, re.IGNORECASE):
        complain(
            "warning: the rows of RETURNING are not proved: sign the statement, or query them afterwards"
        )


def can_be_proved(statement: str) -> bool:
    """Whether a statement is a query. The answers to other statements have no proofs."""
    return not may_change(statement) and first_word(statement) != "EXPLAIN"


def columns_of(statement: str) -> Sequence[str]:
    """The columns that a query names; empty if they depend on the documents."""
    # Imported on demand, because the parser is slow to import.
    from stele.query.errors import QueryError
    from stele.query.syntax.parser import parse
    from stele.query.syntax.tree import Select, column_names

    try:
        tree = parse(statement).tree
    except QueryError:
        return ()  # The node reports the error, or has a newer parser.
    columns = tree.columns if isinstance(tree, Select) else None
    names = column_names(columns) if isinstance(columns, tuple) else []
    return () if None in names else [name for name in names if name is not None]


def value_of(text: str) -> object:
    """A parameter: unparsed JSON, so that no float rounds its numbers, or text.

    Raises UsageError for JSON that is nested too deeply.
    """
    try:
        return msgspec.json.decode(text, type=msgspec.Raw)
    except (msgspec.DecodeError, UnicodeEncodeError):
        return text
    except RecursionError:
        raise UsageError(f"the parameter {text[:40]!r}… is nested too deeply") from None
