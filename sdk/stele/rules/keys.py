"""Derive the key of a document from the fields of its primary key. Journals depend on this form."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX
from stele.rules.declaration import Declaration, Field, quoted
from stele.rules.errors import ConstraintViolated
from stele.rules.values import Unfit, stored_value

RULE = "primary-key"
_FORBIDDEN = "\x00-\x1f/\x7f-\x9f\ud800-\udfff"
_in_single = re.compile(f"[%{_FORBIDDEN}]")
_in_composite = re.compile(f"[%,{_FORBIDDEN}]")
_escapes = re.compile("(?:%[0-9A-F]{2})+")
_RESERVED = {"": "%", ".": "%2E", "..": "%2E%2E"}


def derived_key(values: Sequence[str | int]) -> str:
    """The key for the stored values of a primary key's fields, in their order.

    Several values are joined with commas. `%`, `/`, control characters and, among several values, commas are
    percent-encoded as UTF-8. The keys for "", "." and ".." are `%`, `%2E` and `%2E%2E`.
    """
    if len(values) > 1:
        return ",".join([_in_composite.sub(_escaped, value_text(each)) for each in values])
    text = value_text(values[0])
    return _in_single.sub(_escaped, text) if _in_single.search(text) else _RESERVED.get(text, text)


def key_values(fields: Sequence[Field], key: str) -> dict[str, Any]:
    """The inverse of `derived_key`: the stored values that give `fields` this key. Raises Unfit."""
    texts = key.split(",") if len(fields) > 1 else ["" if key == "%" else key]
    found = {}
    for field, escaped in zip(fields, texts, strict=True):
        text = _escapes.sub(_unescaped, escaped)
        value = int(text) if field.type == "INT" else text == "true" if field.type == "BOOL" else text
        found[field.name] = stored_value(field, value)
    return found


def value_text(value: str | int) -> str:
    """A stored value as text, without escapes."""
    return value if type(value) is str else str(value).lower()


def _escaped(match: re.Match[str]) -> str:
    return "".join(f"%{each:02X}" for each in match[0].encode(errors="surrogatepass"))


def _unescaped(match: re.Match[str]) -> str:
    return bytes.fromhex(match[0].replace("%", "")).decode(errors="replace")


def key_fields(declaration: Declaration | None) -> list[Field]:
    """The fields of the primary key, in its order. Empty without one."""
    return fields_named(declaration, declaration.primary_key if declaration else ())


def fields_named(declaration: Declaration | None, names: Sequence[str]) -> list[Field]:
    fields = declaration.fields if declaration else ()
    return [each for name in names for each in fields if each.name == name]


def document_key(declaration: Declaration | None, document: Mapping[str, Any]) -> str | None:
    """Derive a new document's key from its primary key fields: JSON values, Decimal, date or datetime.

    Returns None if the table has no primary key, or if the values are invalid, which validation then reports.
    """
    try:
        values = [stored_value(each, document.get(each.name)) for each in key_fields(declaration)]
    except Unfit:
        return None
    return key if values and _fits(key := derived_key(values)) else None


def _fits(key: str) -> bool:
    return len(key.encode()) <= DOCUMENT_KEY_SIZE_BYTES_MAX


def check_key(declaration: Declaration, key: str, document: Mapping[str, Any]) -> None:
    """Raise ConstraintViolated unless `key` is the key derived from the document's primary key fields.

    `document` must be in its stored form, and must already satisfy the schema.
    """
    names = declaration.primary_key
    if not names or (len(names) == 1 and document[names[0]] == key and "%" not in key):
        return  # A valid key has no other character that needs an escape.
    if (derived := derived_key([document[each] for each in names])) == key:
        return
    fact = "gives another key than the document has: a key never changes, and add or INSERT derives it"
    if not _fits(derived):
        fact = f"gives a key of more than {DOCUMENT_KEY_SIZE_BYTES_MAX} bytes"
    pairs = zip(names, derived.split(","), key.split(","), strict=False)
    field = next((name for name, new, old in pairs if new != old), names[0])
    raise ConstraintViolated(quoted(field), RULE, f"the primary key ({', '.join(map(quoted, names))}) {fact}")
