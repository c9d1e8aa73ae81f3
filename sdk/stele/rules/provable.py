"""Provable indexes: which fields they can have, and the entry of a document."""

from __future__ import annotations

from decimal import Decimal
from functools import lru_cache
from typing import Annotated, Any

import msgspec

from stele.format.index_keys import encode
from stele.format.limits import TREE_KEY_SIZE_BYTES_MAX
from stele.rules.declaration import PRECISION_MAX, Declaration, Field, field_at
from stele.rules.errors import ConstraintViolated, RuleBroken
from stele.rules.index_layout import INDEXES_CACHED, Document, IndexInvalid, key_value, parse_field
from stele.rules.table import IndexDefinition
from stele.rules.values import Unfit, is_stored, stored_value

_SUMMED = ("INT", "DECIMAL")
_SCALARS = ("STRING", "INT", "FLOAT", "BOOL", "DECIMAL", "DATE", "TIMESTAMP")


class RootDocument(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An index's document in the roots table. `erased` counts documents whose newest revision is erased."""

    erased: Annotated[int, msgspec.Meta(ge=0)]
    root: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$", max_length=64)]

    def encode(self) -> bytes:
        """The canonical JSON."""
        return msgspec.json.encode(self)


def root_key(definition: IndexDefinition) -> str:
    """The key of an index's document in the roots table."""
    return str(definition.created_seq)


class _Column:
    """A declared field of an index."""

    def __init__(
        self, index: str, text: str, declaration: Declaration | None, types: tuple[str, ...]
    ) -> None:
        try:
            path = parse_field(text)
        except IndexInvalid as error:
            raise RuleBroken("rule-refused", str(error)) from error
        steps = [field_at(declaration or Declaration(), path[: end + 1]) for end in range(len(path))]
        if (field := steps[-1]) is None:
            fact = f"field {text} is not declared, which provable index {index!r} requires"
            raise RuleBroken("rule-refused", fact, "declare it with ALTER TABLE")
        if field.type not in types:
            fact = (
                f"field {text} is {field.type}, and provable index {index!r} needs one of {', '.join(types)}"
            )
            raise RuleBroken("rule-refused", fact)
        if field.subtype == "numeric":
            fact = f"field {text} needs a precision and a scale for provable index {index!r}"
            raise RuleBroken("rule-refused", fact)
        # ALTER TABLE can lower the precision or length, and older revisions keep their entries.
        field = field if field.subtype == "int8" else field.released_form
        if field.type == "DECIMAL":
            field = msgspec.structs.replace(field, precision=PRECISION_MAX)
        self.field: Field = field
        self.path = tuple([each.name for each in steps if each])
        self._index, self._text, self._is_stored = index, text, is_stored(field)

    def value_in(self, document: Document) -> Any:
        """This column's value in `document`, or None. Converts values that predate the column's type."""
        value = document.value_at(self.path)
        if value is None:
            return None
        if document.has_other_case and not document.is_spelled(self.path):
            raise self.violated("type", "is under a name in another case")
        try:
            return value if self._is_stored(value) else stored_value(self.field, value)
        except Unfit as error:
            raise self.violated("type", str(error)) from None

    def violated(self, rule: str, fact: str) -> ConstraintViolated:
        needs = f"provable index {self._index!r} needs field {self._text} as {self.field.type}"
        return ConstraintViolated(self._text, rule, f"{needs}, and its value {fact}")


class Provable:
    """Computes the entries of documents in one provable index. Get an instance from `provable_of`."""

    def __init__(self, definition: IndexDefinition, declaration: Declaration | None) -> None:
        name = definition.name
        self.definition = definition
        self._columns = [_Column(name, each, declaration, _SCALARS) for each in definition.fields]
        self._sum = None if definition.sum is None else _Column(name, definition.sum, declaration, _SUMMED)
        self.fields = tuple([each.field for each in self._columns])
        self.scale = self._sum.field.scale if self._sum and self._sum.field.type == "DECIMAL" else None
        """The decimal places of the field that the index sums, if that field is a DECIMAL; else None."""
        self.types = [
            (each.path, each.field.type, each.field.scale) for each in (*self._columns, self._sum) if each
        ]
        """(path, type, scale) of each indexed or summed field. Equal `types` give equal index entries."""

    def entry(self, key: str, document: Document) -> tuple[bytes, int]:
        """A document's (key in the index's tree, summed field as an integer). Raises RuleBroken."""
        values = encode([key_value(each.field, each.value_in(document)) for each in self._columns])
        return self.checked_key(values, key), self.units(document)

    def checked_key(self, values: bytes, key: str) -> bytes:
        """Build the key as `tree_key` does. Raises RuleBroken if the key is too large."""
        if len(found := tree_key(values, key)) > TREE_KEY_SIZE_BYTES_MAX:
            fact = (
                f"its key and the values of {', '.join(self.definition.fields)} take more than the "
                f"{TREE_KEY_SIZE_BYTES_MAX} bytes that provable index {self.definition.name!r} holds"
            )
            raise RuleBroken("index-value-too-large", fact, "shorten them, or drop the index")
        return found

    def units(self, document: Document) -> int:
        """The summed field as an integer (12.50 is 1250), or 0 if none. Raises ConstraintViolated."""
        if self._sum is None:
            return 0
        if (value := self._sum.value_in(document)) is None:
            raise self._sum.violated("not-null", "is missing or null")
        return int(value if self.scale is None else value.replace(".", ""))

    def amount(self, units: int) -> int | Decimal:
        """Convert a scaled integer to its amount: 12050 at scale 2 is 120.50."""
        return units if self.scale is None else Decimal(f"{units}e-{self.scale}")


def tree_key(values: bytes, key: str) -> bytes:
    """A document's key in the index's tree, from its encoded field values and its document key."""
    return values + key.encode() + b"\0"


@lru_cache(INDEXES_CACHED)
def provable_of(definition: IndexDefinition, declaration: Declaration | None) -> Provable:
    """Build the object that computes a provable index's entries. Raises RuleBroken if the schema is unfit."""
    return Provable(definition, declaration)


def check_redeclared(index: IndexDefinition, old: Declaration | None, new: Declaration | None) -> None:
    """Raise RuleBroken if a new declaration would change the meaning of the index's root."""
    fact = f"provable index {index.name!r} depends on the names, types and scales of its fields"
    broken = RuleBroken("rule-refused", fact, "drop it, alter the table, and create it again")
    try:
        is_same = provable_of(index, new).types == provable_of(index, old).types
    except RuleBroken as error:
        raise broken from error
    if not is_same:
        raise broken
