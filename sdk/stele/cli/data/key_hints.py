"""Suggest the right document key when the user typed the values of the primary key columns instead."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from stele.client import BlockingClient, Gone, Invalid, NotFound, SteleError
from stele.client.tables.key_hints import add_hint, declared_hint, general_hint, is_invalid_name
from stele.format.names import table_name


@contextmanager
def hinting_at_key(client: BlockingClient, ledger: str, table: str, key: str) -> Iterator[None]:
    """Give the error for an invalid or unknown key a `key_hint`, instead of the client's general hint."""
    try:
        yield
    except (NotFound, Invalid) as error:
        is_unknown = isinstance(error, NotFound) and not isinstance(error, Gone)
        if is_unknown or is_invalid_name(error):
            error.args = (str(error).removesuffix(f"; {general_hint(key)}"),)
            add_hint(error, key_hint(client, ledger, table, key))
        raise


def key_hint(client: BlockingClient, ledger: str, table: str, text: str, *, is_prefix: bool = False) -> str:
    """Read `text` as primary key values, such as "1,2", and return a hint with the matching document keys.

    Empty if the keys equal `text`. No document is read.
    """
    try:
        found = client.ledger(ledger).table(table_name(table))
    except SteleError:
        return ""  # The command's own answer matters more.
    declaration = found.declaration if table in (found.name, found.id) else None
    return declared_hint(declaration, text, is_prefix=is_prefix)
