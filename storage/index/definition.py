"""Definitions of indexes, which are part of the catalogue, and their build progress."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final, Literal

import msgspec

from stele.format.errors import InvalidName
from stele.format.names import check_index_name
from stele.query.values.names import fold
from stele.rules.declaration import ION, Declaration
from stele.rules.table import IndexDefinition
from storage import keys, limits
from storage.index.encoding import KeyTooLarge, encode
from storage.index.layout import Layout
from storage.index.survey import Survey

State = Literal["building", "ready", "failed", "dropped"]

_STEP = re.compile(r'"((?:[^"]|"")+)"|([^".\[\]]+)')
_has_capital = re.compile("[A-Z]").search
_decode_document = msgspec.json.Decoder(dict[str, Any]).decode


class IndexInvalid(ValueError):
    """The definition of an index breaks a rule; `field` names the part of it."""

    def __init__(self, field: Literal["name", "fields"], detail: str) -> None:
        super().__init__(detail)
        self.field = field


class IndexValueTooLarge(Exception):
    """The values of a document's indexed fields take more than `limits.INDEX_VALUES_SIZE_BYTES_MAX`."""


class Progress(msgspec.Struct, array_like=True, frozen=True):
    """Build progress of an index: how many documents are in it, up to the key `after`.

    A view of block `ready_seq` or a later one can use it. `detail` says why building failed, or is that of
    RESTORING or REKEYING.
    """

    state: State = "building"
    documents_done: int = 0
    after: str = ""
    ready_seq: int = 0
    detail: str = ""


BEGUN: Final = Progress()
RESTORING: Final = Progress(detail="it is rebuilt after an import, and writes to its table wait")
"""The first progress of an imported unique index, whose constraint must hold from the first write on."""
REKEYING: Final = Progress(detail="it is rebuilt after ALTER TABLE, and writes to its table wait")
"""The same for a unique index whose keys a new declaration has changed."""

encode_progress = msgspec.msgpack.Encoder().encode
decode_progress = msgspec.msgpack.Decoder(Progress).decode


@dataclass(slots=True)
class Index:
    """An index of a table as of the newest applied command."""

    definition: IndexDefinition
    ledger: int
    table: int
    progress: Progress = BEGUN
    number: int = field(init=False)
    prefix: bytes = field(init=False)
    """With which the keys of its entries begin."""
    layout: Layout = field(init=False)
    survey: Survey = field(init=False)

    def __post_init__(self) -> None:
        self.number = self.definition.created_seq
        self.prefix = keys.index_entries(self.ledger, self.table, self.number)
        self.declare(None)
        self.survey = Survey(len(self.definition.fields))

    def declare(self, declaration: Declaration | None) -> None:
        """Take the table's declaration. The caller rebuilds the index if `is_rekeyed`."""
        self.layout = layout_of(self.definition.fields, declaration)

    @property
    def is_kept(self) -> bool:
        """Whether writes keep it up to date."""
        return self.progress.state != "failed"

    @property
    def is_restoring(self) -> bool:
        return self.progress.state == "building" and self.progress.detail in (
            RESTORING.detail,
            REKEYING.detail,
        )

    def values_of(self, document: Document) -> list[Any]:
        """The document's value of each field; None if it is null or missing. The survey notes them."""
        return surveyed(self.survey, self.layout, document)

    def encoded(self, values: list[Any]) -> bytes:
        """The values as an index key. Raises IndexValueTooLarge."""
        try:
            return encode(values, limits.INDEX_VALUES_SIZE_BYTES_MAX)
        except KeyTooLarge:
            raise IndexValueTooLarge(
                f"the values of {', '.join(self.definition.fields)} take more than the "
                f"{limits.INDEX_VALUES_SIZE_BYTES_MAX} bytes that index {self.definition.name!r} holds of a "
                "document: shorten them, or drop the index"
            ) from None


class Document:
    """A document, given as canonical JSON, whose fields are found in any case."""

    __slots__ = ("_folded", "_members", "has_other_case")

    def __init__(self, payload: bytes) -> None:
        self._members = _decode_document(payload)
        # By the id of an object: its members by their folded names. Without it, each missing field of each
        # index would take a pass through the whole document.
        self._folded: dict[int, dict[str, Any]] = {}
        self.has_other_case = False
        """Whether `value_at` has looked for a name in other cases."""

    def value_at(self, path: tuple[str, ...]) -> Any:
        """The value of a field; None if it is null or missing."""
        found: Any = self._members
        for step in path:
            if type(found) is not dict:
                return None
            found = found[step] if step in found else self._members_of(found).get(fold(step))
        return found

    def is_spelled(self, path: tuple[str, ...]) -> bool:
        """Whether a field that has a value has exactly these names."""
        found: Any = self._members
        for step in path:
            if step not in found:
                return False
            found = found[step]
        return True

    def may_have_ion_number(self, path: tuple[str, ...]) -> bool:
        """Whether `$ion` may say that a text in a field is a number."""
        if ION not in self._members:
            return False
        entry = self._members[ION]
        for step in path:
            if type(entry) is dict:
                entry = entry[step] if step in entry else self._members_of(entry).get(fold(step))
        return entry not in (None, "symbol", "blob", "clob", "timestamp")

    def _members_of(self, found: dict[str, Any]) -> dict[str, Any]:
        self.has_other_case = True
        folded = self._folded.get(id(found))
        if folded is None:
            folded = found
            if _has_capital("".join(found)):
                # Reversed, because the first of several members with the same folded name counts.
                folded = {fold(name): value for name, value in reversed(found.items())}
            self._folded[id(found)] = folded
        return folded


def surveyed(survey: Survey, layout: Layout, document: Document) -> list[Any]:
    """The values in a document's key, which the survey notes."""
    values = layout.typed([document.value_at(path) for path in layout.paths])
    survey.note(document, layout.paths, values)
    return values


def key_of(fields: tuple[str, ...], payload: bytes, declaration: Declaration | None = None) -> bytes:
    """The index key that a document, given as canonical JSON, has in an index of these fields."""
    return key_in(layout_of(fields, declaration), payload)


def key_in(layout: Layout, payload: bytes) -> bytes:
    """As `key_of`, for an index with this layout."""
    document = Document(payload)
    return encode(layout.typed([document.value_at(path) for path in layout.paths]))


def is_rekeyed(fields: tuple[str, ...], before: Declaration | None, after: Declaration | None) -> bool:
    """Whether a new declaration changes the keys of an index of these fields."""
    return layout_of(fields, before).types != layout_of(fields, after).types


@lru_cache(limits.INDEXES_CACHED)
def layout_of(fields: tuple[str, ...], declaration: Declaration | None) -> Layout:
    return Layout(tuple(map(parse_field, fields)), declaration)


def check(name: str, fields: tuple[str, ...]) -> None:
    """Raises IndexInvalid for an index that no table can have."""
    try:
        check_index_name(name)
    except InvalidName as error:
        raise IndexInvalid("name", str(error)) from error
    if not 0 < len(fields) <= limits.INDEX_FIELDS_MAX:
        raise IndexInvalid("fields", f"an index has 1 to {limits.INDEX_FIELDS_MAX} fields, not {len(fields)}")
    if len(set(map(parse_field, fields))) < len(fields):
        raise IndexInvalid("fields", "an index cannot have the same field twice")


def parse_field(text: str) -> tuple[str, ...]:
    """The steps of a path such as `address.city` or `"a.b".c`. Raises IndexInvalid."""
    if len(text) > limits.INDEX_FIELD_LENGTH_MAX:
        raise IndexInvalid(
            "fields", f"a field of {len(text)} characters, where {limits.INDEX_FIELD_LENGTH_MAX} is the limit"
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
