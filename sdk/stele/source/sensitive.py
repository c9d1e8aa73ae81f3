"""Warnings about keys and columns whose names suggest secrets."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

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


def warnings(table: Table, *, has_key_secret: bool, known: Collection[str] = ()) -> Iterator[str]:
    """Yield warnings about columns and keys that look secret or personal. Skips `known` fields."""
    for column, (field, kind) in table.fields.items():
        name, shown = _snake_case(column), f"{table.sql_name}.{identifier(column)}"
        if field in known or kind.field.type in _HARMLESS_TYPES:
            continue
        if column not in table.key or table.is_insert_only:
            if _is_secret(name):
                yield f"{shown} looks like a secret: leave it out with --exclude, and erase recorded values"
        elif is_secret_key(table, [column]):
            yield f"the key {shown} looks like a secret, and no erasure removes a key: use --exclude-table"
        elif _is_personal(name) and not has_key_secret:
            yield f"the key {shown} looks personal, and no erasure removes a key: use --key-secret-file"


def is_secret_key(table: Table, key: Collection[str]) -> bool:
    """Whether these columns, as the table's key, would look like a secret."""
    return any(
        _is_secret(_snake_case(column))
        or (kind.field.type == "STRING" and _holds_secrets(_snake_case(table.name)))
        for column, (_, kind) in table.fields.items()
        if column in key and kind.field.type not in _HARMLESS_TYPES
    )


def needs_acceptance(settings: Settings, entry: Followed, table: Table) -> bool:
    """Whether a user must confirm a table's new key, because the column or table name suggests a secret.

    This applies only to tables in PostgreSQL schemas that are replicated as a whole.
    """
    is_known = table.key in (entry.accepted_key, *entry.former_keys)
    if is_known or entry.is_removed or entry.is_insert_only or table.schema not in settings.schemas:
        return False
    is_new = not entry.is_recorded or (_names_secret(table.key) and not _names_secret(entry.key))
    return is_new and is_secret_key(table, table.key)


def _names_secret(columns: Collection[str]) -> bool:
    return any(_is_secret(_snake_case(each)) for each in columns)


def _snake_case(name: str) -> str:
    return re.sub("(?<=[a-z])(?=[A-Z])", "_", name).lower()
