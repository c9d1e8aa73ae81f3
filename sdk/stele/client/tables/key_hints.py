"""Hints for errors that suggest the document key when a caller has passed primary key values instead.

Hints are computed locally, so a failed lookup stays cheap and discloses nothing new to the client.
"""

from __future__ import annotations

from urllib.parse import unquote

from stele.client.errors import Invalid, NotFound
from stele.client.session import LedgerSession
from stele.client.tables.key_values import meant_keys
from stele.format.errors import InvalidName
from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX
from stele.rules.declaration import Declaration
from stele.rules.keys import derived_key, key_fields


def declared_hint(declaration: Declaration | None, text: str, *, is_prefix: bool = False) -> str:
    """Suggest the document keys for primary key values such as "1,2". Empty if no key differs from `text`."""
    keys = meant_keys(key_fields(declaration), text, is_prefix=is_prefix)
    others = [repr(each) for each in keys if each != text]
    noun = "prefix" if is_prefix else "key"
    return f"for {text!r}, the primary key gives the {noun} {' or '.join(others)}" if others else ""


def impossible_key_hint(declaration: Declaration | None, key: str) -> str:
    """Return a hint if `key` is not a valid encoding of the table's primary key; else an empty string."""
    return "" if key in meant_keys(key_fields(declaration), key) else declared_hint(declaration, key)


def general_hint(key: object) -> str:
    """Return a hint with the encoded document key, in case the caller passed a raw primary key value.

    Empty if the argument is already encoded. For tables whose declaration is unknown.
    """
    if not isinstance(key, str) or len(key) > DOCUMENT_KEY_SIZE_BYTES_MAX:
        return ""
    derived = derived_key([key])
    if derived == key or derived_key([unquote(each) for each in key.split(",")]) == key:
        return ""
    return f"if {key!r} is the value of a primary key, the document's key is {derived!r}"


def hint_at_key(error: BaseException, key: object) -> None:
    """If `error` is about an invalid or unknown key, add the document key that the caller may have meant."""
    if is_invalid_name(error) or (isinstance(error, NotFound) and error.slug == "not-found"):
        add_hint(error, general_hint(key))


def checked_path(session: LedgerSession, table: str, key: str) -> str:
    """Return a document's URL path. Raises Invalid for a bad name or key, and may suggest the right key."""
    try:
        return session.document_path(table, key)
    except Invalid as error:
        hint_at_key(error, key)
        raise


def is_invalid_name(error: BaseException) -> bool:
    return isinstance(error, Invalid) and isinstance(error.__cause__, InvalidName)


def add_hint(error: BaseException, hint: str) -> None:
    """End an error's message with `hint`, once."""
    if hint:
        error.args = (f"{str(error).removesuffix(f'; {hint}')}; {hint}",)
