"""Name a document's key when a command was given the values of its primary key."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from stele.client import BlockingClient, Gone, Invalid, NotFound, SteleError
from stele.client.tables.key_values import meant_keys
from stele.format.errors import InvalidName
from stele.format.names import table_name
from stele.rules.keys import key_fields


@contextmanager
def hinting_at_key(client: BlockingClient, ledger: str, table: str, key: str) -> Iterator[None]:
    """Add a `key_hint` to the error for a key that is invalid or unknown."""
    try:
        yield
    except (NotFound, Invalid) as error:
        is_unknown = isinstance(error, NotFound) and not isinstance(error, Gone)
        is_invalid = isinstance(error.__cause__, InvalidName)
        if (is_unknown or is_invalid) and (hint := key_hint(client, ledger, table, key)):
            error.args = (f"{error}; {hint}",)
        raise


def key_hint(client: BlockingClient, ledger: str, table: str, text: str, *, is_prefix: bool = False) -> str:
    """A hint with the document keys that `text` gives as primary key values, such as "1,2".

    Empty if they do not differ from `text`. No document is read.
    """
    try:
        found = client.ledger(ledger).table(table_name(table))
    except SteleError:
        return ""  # The command's own answer matters more.
    fields = key_fields(found.declaration) if table in (found.name, found.id) else []
    others = [repr(each) for each in meant_keys(fields, text, is_prefix=is_prefix) if each != text]
    noun = "prefix" if is_prefix else "key"
    return f"for {text!r}, the primary key gives the {noun} {' or '.join(others)}" if others else ""
