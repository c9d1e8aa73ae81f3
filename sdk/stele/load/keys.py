"""Make the keys of documents from their fields. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import count, repeat
from typing import Any

from stele.common.errors import UsageError
from stele.format.limits import INTEGER_MAX
from stele.rules.declaration import Declaration
from stele.rules.keys import document_key

_placeholders = re.compile(r"\{([^{}]+)\}")


class RecordRefused(ValueError):
    """A record that cannot be sent, with the reason."""


@dataclass(frozen=True, slots=True)
class KeyRule:
    """A template that builds a document's key from its fields.

    `parts` alternates literal text and field names: "car-{id}" is ("car-", "id", "").
    """

    parts: tuple[str, ...]
    declaration: Declaration | None = None
    """If given, document keys are built from the primary key fields of this table declaration."""

    @property
    def fields(self) -> tuple[str, ...]:
        return tuple(name for name in self.parts[1::2] if name != "#")

    @property
    def is_numbered(self) -> bool:
        return "#" in self.parts[1::2]

    def renamed(self, names: Mapping[str, str]) -> KeyRule:
        """The rule for documents whose fields have other names."""
        return KeyRule(
            tuple(names.get(part, part) if place % 2 else part for place, part in enumerate(self.parts)),
            self.declaration,
        )

    def keys_of(self, columns: Mapping[str, Sequence[str]], first: int) -> Iterator[str]:
        """The keys of the records from number `first` on, if their cells need no conversion. May not end."""
        parts: list[Iterable[str]] = [
            (map(str, count(first)) if part == "#" else columns[part]) if place % 2 else repeat(part)
            for place, part in enumerate(self.parts)
            if part
        ]
        return map("".join, zip(*parts, strict=False))

    def key_of(self, document: Mapping[str, Any], number: int) -> str:
        """The key of the document in record `number`. Raises RecordRefused."""
        if self.declaration is not None:
            if (key := document_key(self.declaration, document)) is None:
                raise RecordRefused(
                    f"the primary key ({', '.join(self.fields)}) is missing, unfit or too long"
                )
            return key
        if len(self.parts) == 3 and not self.parts[0] and not self.parts[2]:
            return _key_part(document, self.parts[1], number)
        return "".join(
            [
                _key_part(document, part, number) if place % 2 else part
                for place, part in enumerate(self.parts)
            ]
        )


def key_rule(
    field_name: str | None, template: str | None, declaration: Declaration | None = None
) -> KeyRule | None:
    """The rule that makes keys, or None if the lines contain them. Raises UsageError."""
    if field_name is not None and template is not None:
        raise UsageError("--key and --key-template cannot be combined")
    if declaration is not None and (names := declaration.primary_key):
        if template is not None or (
            field_name is not None and (field_name.lower(),) != tuple(map(str.lower, names))
        ):
            raise UsageError(
                f"the table has the primary key ({', '.join(names)}): omit --key and --key-template"
            )
        return KeyRule(("", *[part for name in names for part in (name, "")]), declaration)
    if field_name is not None:
        return KeyRule(("", field_name, ""))
    if template is None:
        return None
    parts = tuple(_placeholders.split(template))
    if len(parts) == 1:
        raise UsageError('--key-template needs a field in braces, such as "{carrier}-{flight}" or "{#}"')
    return KeyRule(parts)


def _key_part(document: Mapping[str, Any], name: str, number: int) -> str:
    if name == "#":
        return str(number)
    value = _field(document, name)
    if isinstance(value, str):
        return value
    if isinstance(value, int) and not isinstance(value, bool):
        return str(value)
    if isinstance(value, float) and value.is_integer() and abs(value) <= INTEGER_MAX:
        return str(int(value))  # 7.0 is stored as 7.
    if value is None:
        found = "is not there"
    elif isinstance(value, dict) and value:
        found = f"is an object; name a field in it, such as '{name}.{next(iter(value))}'"
    else:
        found = "is neither text nor a whole number"
    raise RecordRefused(f"the key's field {name!r} {found}")


def _field(document: Mapping[str, Any], name: str) -> Any:
    """The field with this name, or at this path, such as `_id.$oid`."""
    if name in document:
        return document[name]
    first, _, rest = name.partition(".")
    inner = document.get(first)
    return _field(inner, rest) if rest and isinstance(inner, dict) else None
