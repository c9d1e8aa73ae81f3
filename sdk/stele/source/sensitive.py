"""Keys and columns whose names suggest secrets. The source records them only if a user agrees."""

from __future__ import annotations

import re
from collections.abc import Collection
from itertools import chain
from shlex import quote

from stele.source.state import Followed, Settings
from stele.source.tables import Table, identifier

_SECRETS = (
    "pass(?:word|wd|phrase|code)s?|pwd|secrets?|tokens?|credentials?|(?:api|access|private|session)_?key"
    "|session_data|cookies?|t?otp|salt|ssn|cv[cv]|card_?(?:number|no)"
)
_HARMLESS_TYPES = ("BOOL", "DATE", "TIMESTAMP")
_is_secret = re.compile(f"(?:^|_)(?:{_SECRETS})(?:_(?:hash|digest|data|value|encrypted))?$").search
_holds_secrets = re.compile("(?:session|token|api_?key)s?$").search
_is_personal = re.compile("(?:^|_)(?:e?_?mail|phone|username|passport|iban)(?:_address|_number)?$").search


def is_secret_name(column: str) -> bool:
    return _is_secret(_snake_case(column)) is not None


def unaccepted_columns(entry: Followed, table: Table) -> list[str]:
    """The columns outside the table's key that look like secrets, and that no user has accepted."""
    key = () if table.is_insert_only else table.key  # The key of an insert-only table is a hash.
    known_keys = () if table.is_insert_only else (entry.accepted_key, entry.key, *entry.former_keys)
    accepted = {*entry.accepted_columns, *key, *chain(*known_keys)}
    return [each for each in _suspects(table, table.fields) if is_secret_name(each) and each not in accepted]


def is_secret_key(table: Table, key: Collection[str]) -> bool:
    """Whether these columns, as the table's key, would look like a secret."""
    holds_secrets = _holds_secrets(_snake_case(table.name))
    return any(
        is_secret_name(column) or (holds_secrets and table.fields[column][1].field.type == "STRING")
        for column in _suspects(table, key)
    )


def needs_acceptance(settings: Settings, entry: Followed, table: Table) -> bool:
    """Whether a user must confirm a new key, which looks secret, or looks personal and is not hashed."""
    if table.key in (entry.accepted_key, *entry.former_keys) or entry.is_removed or entry.is_insert_only:
        return False
    if is_secret_key(table, table.key):
        is_named = any(map(is_secret_name, table.key))
        return not entry.is_recorded or (is_named and not any(map(is_secret_name, entry.key)))
    is_personal = _names_personal(_suspects(table, table.key)) and not settings.key_secret_check
    return is_personal and not (entry.is_recorded and _names_personal(entry.key))


def key_question(table: Table) -> str:
    """The choices for a key that `needs_acceptance`."""
    column = f"{table.sql_name}.{identifier(table.key[0])}"
    is_secret = is_secret_key(table, table.key)
    return (
        f"The key {column} looks {'like a secret' if is_secret else 'personal'}, and no erasure removes a "
        f"key: give `--exclude-table {quote(table.sql_name)}`, or accept it with `--include {quote(column)}`."
        + ("" if is_secret else " A first start can also hash all keys, with --key-secret-file.")
    )


def column_questions(entry: Followed) -> list[str]:
    """The choices for each column that awaits a decision."""
    columns = (f"{entry.sql_name}.{identifier(each)}" for each in entry.undecided_columns)
    return [
        f"The column {each} looks like a secret, and is not recorded: give `--exclude {quote(each)}`, or "
        f"accept it with `--include {quote(each)}`."
        for each in columns
    ]


def _suspects(table: Table, columns: Collection[str]) -> list[str]:
    """Those of the columns whose types can hold a secret."""
    fields = table.fields.items()
    return [name for name, (_, kind) in fields if name in columns and kind.field.type not in _HARMLESS_TYPES]


def _names_personal(columns: Collection[str]) -> bool:
    return any(_is_personal(_snake_case(each)) for each in columns)


def _snake_case(name: str) -> str:
    return re.sub("(?<=[a-z])(?=[A-Z])", "_", name).lower()
