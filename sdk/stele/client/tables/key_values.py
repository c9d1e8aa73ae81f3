"""Convert primary key values that a user has typed to candidate document keys."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations, islice, pairwise
from urllib.parse import unquote

from stele.client.errors import Invalid
from stele.client.session import LedgerSession
from stele.client.transport.http import Request
from stele.format.names import is_table_id, table_name, table_number
from stele.rules.declaration import Field
from stele.rules.keys import derived_key, key_fields
from stele.rules.values import Unfit, number_in, stored_value
from stele.wire.ledgers import TableInfo

_READINGS_MAX = 32
"""The most ways tried to split a text into primary key values, when the values may contain commas."""


async def primary_key(session: LedgerSession, table: str) -> list[Field]:
    """The fields of a table's primary key, or none. `table` is a name or any id. Raises NotFound."""
    found = await definition_of(session, table)
    return [] if found is None else key_fields(found.declaration)


async def definition_of(session: LedgerSession, table: str) -> TableInfo | None:
    """A table's last definition, even if another table has its name now. Raises NotFound."""
    path = session.table_path(table_name(table))
    found = await session.fetch(Request("GET", path), TableInfo)
    while is_table_id(table) and table_number(table) < (created_seq := found.created_seq):
        found = await session.fetch(Request("GET", path, {"as_of_seq": str(created_seq - 1)}), TableInfo)
        if found.created_seq >= created_seq:
            return None
    return found


def key_of_values(fields: Sequence[Field], values: Sequence[object]) -> str:
    """The key for one value of each field. Raises Invalid."""
    if not fields:
        raise Invalid("the table has no primary key: give the document's key as a str")
    names = ", ".join(each.name for each in fields)
    if len(values) != len(fields):
        raise Invalid(f"give one value for each field of the primary key ({names})")
    try:
        return derived_key([_stored(*each) for each in zip(fields, values, strict=True)])
    except Unfit as error:
        raise Invalid(f"a value does not fit the primary key ({names}): it {error}") from error


def meant_keys(fields: Sequence[Field], text: str, *, is_prefix: bool = False) -> list[str]:
    """The keys or key prefixes that `text` may mean, the likeliest first.

    `text` is a key, or comma-separated values of the primary key's `fields`. The result includes `text`
    itself only if it is a possible key for these fields, or if there is no other candidate.
    """
    if not fields:
        return [text]
    readings = islice(_divided(text, len(fields), is_prefix=is_prefix), _READINGS_MAX)
    found = [_derived(fields, each, is_prefix=is_prefix) for each in readings]
    unescaped = [unquote(each) for each in (text.split(",") if len(fields) > 1 else [text])]
    own = _derived(fields, [""] if text == "%" else unescaped, is_prefix=is_prefix)
    # A prefix may end within an escape.
    is_possible = own is not None and (own.startswith(text) if is_prefix else own == text)
    keys = [text] * is_possible + [each for each in found if each is not None]
    return list(dict.fromkeys(keys)) or [text]


def _divided(text: str, fields: int, *, is_prefix: bool) -> Iterator[list[str]]:
    """Yield every split of `text` at commas into `fields` values; for a prefix, also into fewer.

    There can be several splits, because a value may itself contain commas.
    """
    commas = [at for at, each in enumerate(text) if each == ","]
    for count in reversed(range(fields)) if is_prefix else [fields - 1]:
        for cuts in combinations(commas, count):
            yield [text[start + 1 : end] for start, end in pairwise((-1, *cuts, len(text)))]


def _derived(fields: Sequence[Field], texts: Sequence[str], *, is_prefix: bool) -> str | None:
    """Derive a document key from primary key values given as text; None if they do not fit `fields`.

    With `is_prefix`, derive a key prefix: later values may be missing, and the last text incomplete.
    """
    lacking = len(fields) - len(texts)
    if lacking < 0 or (lacking and not is_prefix):
        return None
    try:
        whole = [_stored(*each) for each in zip(fields, texts[:-1] if is_prefix else texts, strict=False)]
    except Unfit:
        return None
    if not is_prefix:
        return derived_key(whole)
    # Escapes depend on the whole key, so derive one that continues the prefix.
    return derived_key([*whole, texts[-1] + "x", *[""] * lacking]).removesuffix("x" + "," * lacking)


def _stored(field: Field, value: object) -> str | int:
    """Convert a value to its field's stored form, parsing text for INT and BOOL fields. Raises Unfit."""
    if isinstance(value, str) and field.type == "INT" and (number := number_in(value)) is not None:
        value = number
    elif isinstance(value, str) and field.type == "BOOL":
        value = {"true": True, "false": False}.get(value.lower(), value)
    stored: str | int = stored_value(field, value)
    return stored
