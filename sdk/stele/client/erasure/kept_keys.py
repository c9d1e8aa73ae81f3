"""Warn when document keys contain data of the person being erased, because erasure never removes keys."""

from __future__ import annotations

from collections.abc import Sequence
from urllib.parse import unquote

from stele.client.erasure.plans import Selection
from stele.query.syntax.tokens import tokenize
from stele.rules.declaration import Field

_VALUE_LENGTH_MIN = 3
"""Minimum length of a search value to look for in document keys. Shorter values could match by chance."""


def kept_keys_warning(
    selection: Selection, table: str, fields: Sequence[Field], keys: Sequence[str]
) -> str | None:
    """A warning that `keys` will still hold personal data after the erasure, or None.

    `fields` are the columns of the table's primary key.
    """
    tokens = tokenize(selection.where or "")
    # A text names a field in doc['phone'].
    named = {each.value.casefold() for each in tokens if each.kind in ("name", "quoted", "text")}
    selecting = [each.name for each in fields if selection.prefix or each.name.casefold() in named]
    given = [*selection.parameters, *(each.value for each in tokens if each.kind in ("text", "number"))]
    values = {text for each in given if len(text := str(each).casefold()) >= _VALUE_LENGTH_MIN}
    if selecting:
        fact = f"the primary key of {table} keeps the subject's {', '.join(selecting)}"
    elif any(each in f"{key}/{unquote(key)}".casefold() for key in keys for each in values):
        fact = f"keys of {table} contain a value of the condition"
    else:
        return None
    return f"{fact}: no erasure removes a key, so it stays in the journal and is in the erasure list"
