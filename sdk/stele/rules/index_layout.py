"""The layout of an index's keys: the paths of its fields, and their declared types."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence
from datetime import date, datetime
from decimal import Decimal
from functools import lru_cache
from operator import attrgetter
from typing import Any, Literal

import msgspec
from msgspec import UNSET

from stele.format.index_keys import Instant, encode, encode_all
from stele.rules.computed_fields import computed_among, computing, inputs_of
from stele.rules.declaration import ION, Declaration, Field, field_at, folded
from stele.rules.initial_values import initials_among
from stele.rules.sql import Sql
from stele.rules.values import typed_value

INDEX_FIELD_LENGTH_MAX = 256
INDEXES_CACHED = 1_024

_BY_VALUE = ("DECIMAL", "DATE", "TIMESTAMP")
"""The types that documents store as strings, but index keys encode as numbers or times."""

_NS_PER_S, _NS_PER_US, _DAY_S = 1_000_000_000, 1_000, 86_400
_STEP = re.compile(r'"((?:[^"]|"")+)"|([^".\[\]]+)')
_has_capital = re.compile("[A-Z]").search
_needs_escape = re.compile(r'["\\\x00-\x1f\ud800-\udfff]').search
_decode_document = msgspec.json.Decoder(dict[str, Any]).decode


class IndexInvalid(ValueError):
    """The definition of an index breaks a rule; `field` names the part of it."""

    def __init__(self, field: Literal["name", "fields"], detail: str) -> None:
        super().__init__(detail)
        self.field = field


class Layout:
    """Converts the indexed fields of documents to the values in an index's keys."""

    __slots__ = (
        "_computing",
        "_decode_members",
        "_getters",
        "computed",
        "declared",
        "initials",
        "paths",
        "types",
    )

    def __init__(
        self, paths: tuple[tuple[str, ...], ...], declaration: Declaration | None, sql: Sql | None
    ) -> None:
        self.paths = paths
        self.computed = computed_among(sql, [path[0] for path in paths])
        self._computing = {each.name: computing(each, declaration) for each in self.computed}
        self.initials = initials_among(sql, [*(path[0] for path in paths), *inputs_of(self.computed)])
        """The initial values of the indexed columns. They stay the same for the life of an index."""
        found = [] if declaration is None else [field_at(declaration, path) for path in paths]
        self.declared = {place: each for place, each in enumerate(found) if each and _types(each)}
        """The fields whose key encoding depends on the declaration, by position in the index."""
        self.types = {place: _types(each) for place, each in self.declared.items()}
        """The decimal and time types in `declared`, by position. Equal `types` give equal index keys."""
        names = list(dict.fromkeys([ION, *(path[0] for path in paths)]))
        self._decode_members = None if self.computed else _decoder_of(names)
        self._getters = [attrgetter(_member(names.index(path[0]))) for path in paths]

    def columns(self, payloads: Sequence[bytes]) -> tuple[list[list[Any]], list[int]]:
        """Extract the key values of many documents, one list per indexed field.

        Other members are not decoded. Also returns the positions of the documents that need a `Document`
        instead, because they have Ion types, may spell a field in another case, or have a dead end. Their
        values are None.
        """
        if self._decode_members is None:
            return [[None] * len(payloads) for _ in self.paths], list(range(len(payloads)))
        documents = list(map(self._decode_members, payloads))
        left = {at for at, types in enumerate(map(_ion_of, documents)) if types is not UNSET}
        columns = []
        for place, path in enumerate(self.paths):
            column = list(map(self._getters[place], documents))
            for step in path[1:]:
                column = [_member_of(each, step) for each in column]
            left.update([at for at, value in enumerate(column) if value is UNSET])
            if field := self.declared.get(place):
                column = [each if each is UNSET else key_value(field, each) for each in column]
            columns.append(column)
        for column in columns:
            for at in left:
                column[at] = None
        return columns, sorted(left)

    def values_in(self, document: Document) -> list[Any]:
        """A document's value of each indexed field; None if it is null or missing."""
        return [*map(self.completed(document).value_at, self.paths)]

    def completed(self, document: Document) -> Document:
        """A document with its initial values and computed fields."""
        if self.initials:
            document = document.with_members(self.initials, {})
        if self.computed:
            computed = {name: compute(document.value_at) for name, compute in self._computing.items()}
            document = document.with_members({}, computed)
        return document

    def typed(self, values: list[Any]) -> list[Any]:
        """Convert stored decimals, dates and times among indexed values, to sort by value."""
        if self.declared:
            values = values.copy()
            for place, field in self.declared.items():
                values[place] = key_value(field, values[place])
        return values


def _member(place: int) -> str:
    return f"member{place}"


_ion_of = attrgetter(_member(0))


def _decoder_of(names: list[str]) -> Callable[[bytes], msgspec.Struct] | None:
    """A JSON decoder for only the members `names`; None if a name needs escaping, which msgspec forbids."""
    if any(map(_needs_escape, names)):
        return None
    renamed = {_member(place): name for place, name in enumerate(names)}
    members = msgspec.defstruct("Members", [(each, Any, UNSET) for each in renamed], rename=renamed, gc=False)
    return msgspec.json.Decoder(members).decode


def _member_of(value: Any, name: str) -> Any:
    if type(value) is dict:
        return value.get(name, UNSET)
    return None if value is None else UNSET


class Document:
    """A document, given as canonical JSON, with case-insensitive lookup of fields."""

    __slots__ = ("_folded", "_members", "has_other_case")

    def __init__(self, payload: bytes) -> None:
        self._members = _decode_document(payload)
        # By the id of an object: its members by their folded names. Without it, each missing field of each
        # index would take a pass through the whole document.
        self._folded: dict[int, dict[str, Any]] = {}
        self.has_other_case = False
        """Whether `value_at` has fallen back to a case-insensitive lookup."""

    def with_members(self, defaults: dict[str, Any], overrides: dict[str, Any]) -> Document:
        found = Document(b"{}")
        found._members = defaults | self._members | overrides
        return found

    def value_at(self, path: tuple[str, ...]) -> Any:
        """The value of a field; None if it is null or missing."""
        found: Any = self._members
        for step in path:
            if type(found) is not dict:
                return None
            found = found[step] if step in found else self._members_of(found).get(folded(step))
        return found

    def is_dead_end(self, path: tuple[str, ...]) -> bool:
        """Whether `path` crosses an array or a scalar other than null."""
        outer = (self.value_at(path[:length]) for length in range(1, len(path)))
        return any(each is not None and type(each) is not dict for each in outer)

    def is_spelled(self, path: tuple[str, ...]) -> bool:
        """Whether `path` matches the document's names case-sensitively. The field must have a value."""
        found: Any = self._members
        for step in path:
            if step not in found:
                return False
            found = found[step]
        return True

    def may_have_ion_number(self, path: tuple[str, ...]) -> bool:
        """Whether the string at `path` may encode a number, given the document's Ion type annotations."""
        if ION not in self._members:
            return False
        entry = self._members[ION]
        for step in path:
            if type(entry) is dict:
                entry = entry[step] if step in entry else self._members_of(entry).get(folded(step))
        return entry not in (None, "symbol", "blob", "clob", "timestamp")

    def _members_of(self, found: dict[str, Any]) -> dict[str, Any]:
        self.has_other_case = True
        members = self._folded.get(id(found))
        if members is None:
            members = found
            if _has_capital("".join(found)):
                # Reversed, because the first of several members with the same folded name counts.
                members = {folded(name): value for name, value in reversed(found.items())}
            self._folded[id(found)] = members
        return members


def key_of(fields: tuple[str, ...], payload: bytes, declaration: Declaration | None = None) -> bytes:
    """The index key that a document, given as canonical JSON, has in an index of these fields."""
    return key_in(layout_of(fields, declaration), payload)


def key_in(layout: Layout, payload: bytes) -> bytes:
    """Encode the index key of a document, given as canonical JSON."""
    return encode(layout.typed(layout.values_in(Document(payload))))


def keys_in(layout: Layout, payloads: Sequence[bytes]) -> list[bytes]:
    """The index keys of many documents. Unlike `key_in`, it avoids decoding unindexed fields."""
    columns, left = layout.columns(payloads)
    found = encode_all(columns, sys.maxsize)
    for at in left:
        found[at] = key_in(layout, payloads[at])
    return found


def is_rekeyed(fields: tuple[str, ...], before: Declaration | None, after: Declaration | None) -> bool:
    """Whether a new declaration changes the keys of an index of these fields."""
    return layout_of(fields, before).types != layout_of(fields, after).types


@lru_cache(INDEXES_CACHED)
def layout_of(fields: tuple[str, ...], declaration: Declaration | None, sql: Sql | None = None) -> Layout:
    """The layout of an index. Pass the table's `sql` to compute the keys of stored documents."""
    return Layout(tuple(map(parse_field, fields)), declaration, sql)


def parse_field(text: str) -> tuple[str, ...]:
    """The steps of a path such as `address.city` or `"a.b".c`. Raises IndexInvalid."""
    if len(text) > INDEX_FIELD_LENGTH_MAX:
        raise IndexInvalid(
            "fields", f"a field of {len(text)} characters, where {INDEX_FIELD_LENGTH_MAX} is the limit"
        )
    steps: list[str] = []
    at = 0
    while found := _STEP.match(text, at):
        steps.append(found[2] or found[1].replace('""', '"'))
        at = found.end()
        if at == len(text):
            return tuple(steps)
        if text[at] != ".":
            break
        at += 1
    raise IndexInvalid(
        "fields",
        f"{text!r} is not a path at character {at + 1}: write address.city, and a name with a dot, a bracket "
        'or a quote as "a.b".city',
    )


def _types(field: Field) -> object:
    """The DECIMAL, DATE and TIMESTAMP parts of a field, such as `{"legs": ["DECIMAL"]}`. Falsy if none."""
    if field.type in _BY_VALUE:
        return field.type
    if field.items is not None:
        return (items := _types(field.items)) and [items]
    return {each.name: found for each in field.fields if (found := _types(each))}


def key_value(field: Field, value: Any) -> Any:
    """Convert a field's stored value for an index key: to Decimal or Instant, where declared."""
    kind = type(value)
    if kind is dict:
        return value | {
            each.name: key_value(each, value[each.name]) for each in field.fields if each.name in value
        }
    if kind is list:
        return value if field.items is None else [key_value(field.items, each) for each in value]
    if value is None or field.type not in _BY_VALUE:
        return value
    found = typed_value(field, value)
    if isinstance(found, date):
        return _instant(found)
    # A number that does not fit the field still sorts among the others.
    return Decimal(repr(found)) if field.type == "DECIMAL" and type(found) in (int, float) else found


def _instant(value: date) -> Instant:
    """The instant of a datetime in UTC, or of the beginning of a date."""
    seconds, microseconds = value.toordinal() * _DAY_S, 0
    if isinstance(value, datetime):
        seconds += value.hour * 3600 + value.minute * 60 + value.second
        microseconds = value.microsecond
    return Instant(seconds * _NS_PER_S + microseconds * _NS_PER_US)
