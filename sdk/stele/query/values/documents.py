"""Read stored documents as values, with the types that their declaration or `$ion` gives them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from itertools import repeat
from operator import contains
from typing import Any, TypedDict

import msgspec

from stele.query.values.decimals import DeclaredDecimal
from stele.query.values.ion_types import ION, with_numbers
from stele.query.values.model import Value
from stele.query.values.names import fold
from stele.query.values.projection import COMPLETION, Paths, Projection, below, names_of
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Declaration, Field
from stele.rules.documents import DECLARATIONS_CACHED
from stele.rules.values import Unfit, is_stored, stored_value

_Read = Callable[[Value], Value]
"""Converts a decoded value to its declared type. It may change the value in place."""

_Members = Sequence[tuple[str, _Read]]

_NAMES_MAX = 64
"""The most fields to decode selectively. Beyond this, decoding whole documents is faster."""

_DECODERS_CACHED = 256
_DATES_CACHED = 4_096
_DATE_LENGTH = len("2026-12-30")

_decode = msgspec.json.Decoder().decode
_decode_lines = msgspec.json.Decoder().decode_lines
_READERS: dict[str, _Read] = {
    "DECIMAL": DeclaredDecimal,
    "DATE": Timestamp.declared,
    "TIMESTAMP": Timestamp.declared,
}


def read(payload: bytes, declaration: Declaration | None = None) -> Value:
    """Decode a document. Values that do not fit the declaration are older than it, and stay as they are."""
    document = _decode(payload)
    if type(document) is dict and ION in document:
        with_numbers(document, () if declaration is None else declaration.fields)
    typed = None if declaration is None else _reader(declaration)
    return document if typed is None else typed(document)


def read_page(
    payloads: Sequence[bytes], declaration: Declaration | None, projection: Projection
) -> list[Value]:
    """Decode a batch of documents, possibly without the fields outside `projection`."""
    documents = decoded(payloads, projection.used, declaration)
    late = with_types(documents, declaration, projection)
    for each in documents if late else ():
        if type(each) is dict:
            each[COMPLETION] = late
    return documents


def decoded(
    payloads: Sequence[bytes], used: Paths, declaration: Declaration | None, member: str = ""
) -> list[Value]:
    """Decode JSON documents, skipping unused fields where possible.

    With `member`, each payload is a revision that holds its document in that member.
    """
    text, names = b"\n".join(payloads), names_of(used)
    # msgspec 0.22 can miss a key of a TypedDict that is not ASCII.
    if names is None or len(names) > _NAMES_MAX or not all(map(str.isascii, names)):
        return _decode_lines(text)
    spellings, decode = _decoder(names, declaration, member)
    try:
        found = decode(text)
    except msgspec.ValidationError:  # A document is not an object.
        return _decode_lines(text)
    documents = [each[member] for each in found if member in each] if member else found
    absent = [name for name in names if not all(map(contains, documents, repeat(name)))]
    return _decode_lines(text) if absent and _has_other_case(text, absent, spellings) else found


@lru_cache(_DECODERS_CACHED)
def _decoder(
    names: frozenset[str], declaration: Declaration | None, member: str
) -> tuple[frozenset[str], Callable[[bytes], list[Any]]]:
    """Build a decoder that skips all fields but `names`. Returns (exact-case names it decodes, decoder)."""
    folded = {*map(fold, names)}
    declared = [each.name for each in (declaration or Declaration()).fields if fold(each.name) in folded]
    spellings = frozenset((*names, *declared, ION))
    typed_dict: Any = TypedDict
    shape = typed_dict("Document", dict.fromkeys(spellings, Any), total=False)
    if member:
        others = dict.fromkeys(("blockAddress", "hash", "metadata", "erased"), Any)
        shape = typed_dict("Revision", others | {member: shape}, total=False)
    return spellings, msgspec.json.Decoder(shape).decode_lines


def _has_other_case(text: bytes, names: Sequence[str], spellings: frozenset[str]) -> bool:
    """Whether JSON `text` may contain one of the field `names` with a capitalization not in `spellings`."""
    lowered = text.lower()
    for name in {*map(fold, names)}:
        count = lowered.count(_as_member(name))
        if count and count > sum(text.count(_as_member(each)) for each in spellings if fold(each) == name):
            return True
    return False


def _as_member(name: str) -> bytes:
    return msgspec.json.encode(name) + b":"


def with_types(
    documents: Sequence[Value], declaration: Declaration | None, projection: Projection
) -> _Read | None:
    """Convert the fields needed to select rows (`projection.first`) to their declared types, in place.

    Returns a function that converts a document's remaining fields later, or None if nothing remains.
    """
    objects = [each for each in documents if type(each) is dict]
    for each in objects:
        if ION in each:
            with_numbers(each, () if declaration is None else declaration.fields)
    first, late = _typed_members(declaration, projection)
    for name, typed in first:
        for each in objects:
            if name in each:
                each[name] = typed(each[name])
    return partial(_with_members, late) if late else None


@lru_cache(_DECODERS_CACHED)
def _typed_members(declaration: Declaration | None, projection: Projection) -> tuple[_Members, _Members]:
    """List (field name, type conversion) pairs for the fields that a query uses.

    Returns two lists: the fields needed to filter or sort rows, and the rest.
    """
    members = _members(() if declaration is None else declaration.fields)
    used = [each for each in members if below(projection.used, each[0])]
    first = [each for each in used if below(projection.first, each[0])]
    return first, [each for each in used if each not in first]


@lru_cache(DECLARATIONS_CACHED)
def _reader(declaration: Declaration) -> _Read | None:
    return _of_field(Field("OBJECT", fields=declaration.fields))


def _of_field(field: Field) -> _Read | None:
    """The converter from JSON to a field's declared type; None if none is needed."""
    if field.type in _READERS:
        return _of_scalar(field)
    if field.items is not None and (element := _of_field(field.items)) is not None:
        return lambda value: [*map(element, value)] if type(value) is list else value
    members = _members(field.fields)
    return partial(_with_members, members) if members else None


def _members(fields: Sequence[Field]) -> _Members:
    return [(each.name, typed) for each in fields if (typed := _of_field(each)) is not None]


def _with_members(members: _Members, value: Value) -> Value:
    for name, typed in members if type(value) is dict else ():
        if name in value:
            value[name] = typed(value[name])
    return value


def _of_scalar(field: Field) -> _Read:
    fits, typed = is_stored(field), int if field.subtype == "int8" else _READERS[field.type]

    def of_scalar(value: Value) -> Value:
        try:
            return typed(value if fits(value) else stored_value(field, value))
        except Unfit:
            return value

    if field.type != "DATE":
        return of_scalar
    of_text = lru_cache(_DATES_CACHED)(of_scalar)  # A table has few distinct dates.
    return lambda value: (
        of_text(value) if type(value) is str and len(value) == _DATE_LENGTH else of_scalar(value)
    )
