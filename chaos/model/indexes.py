"""A model of indexes: which documents they forbid, and the responses about them."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from chaos.model.texts import is_name

_path = re.compile(r'[^".\[\]]{1,64}(\.[^".\[\]]{1,64})*')
_VALUE_LENGTH_MAX = 1_000
_PROVABLE_KEY_LENGTH_MAX = 200
"""Approximate: the texts that are generated are far shorter or far longer."""

Same = Callable[[object, object], bool]


@dataclass
class Index:
    """An index of a table; `failed` if its creation found documents that it forbids."""

    name: str
    fields: list[str]
    unique: bool
    created: int
    failed: bool = False
    provable: bool = False
    sum: str | None = None

    def described(self) -> dict[str, object]:
        return {
            "name": self.name,
            "fields": self.fields,
            "unique": self.unique,
            "state": "failed" if self.failed else "ready",
            "created_seq": self.created,
            "provable": self.provable or None,
            "sum": self.sum,
        }

    @property
    def settings(self) -> tuple[object, ...]:
        return self.fields, self.unique, self.provable, self.sum

    def forbids(self, documents: Mapping[str, Any], same: Same) -> set[str]:
        """The problems with these documents together."""
        values = [[_value_at(data, field) for field in self.fields] for data in documents.values()]
        texts = [each for found in values for each in found if isinstance(each, str)]
        known = [each for each in values if self.unique and None not in each]
        problems = set()
        if any(len(each) > _VALUE_LENGTH_MAX for each in texts):
            problems.add("index-value-too-large")
        if self.provable and any(len(key) > _PROVABLE_KEY_LENGTH_MAX for key in documents):
            problems.add("index-value-too-large")
        if self.sum and any(data.get(self.sum) is None for data in documents.values()):
            problems.add("constraint-violation")
        if any(same(one, other) for at, one in enumerate(known) for other in known[:at]):
            problems.add("unique-violation")
        return problems


def is_index(body: dict[str, Any]) -> bool:
    """Whether the settings of an index are well-formed."""
    fields = body.get("fields")
    return (
        body.keys() <= {"name", "fields", "unique", "provable", "sum"}
        and ("sum" not in body or body.get("provable") is True)
        and isinstance(body.get("name"), str)
        and is_name(body["name"])
        and isinstance(body.get("unique", False), bool)
        and isinstance(fields, list)
        and 1 <= len(fields) <= 8
        and all(isinstance(each, str) and _path.fullmatch(each) for each in fields)
        and len(set(fields)) == len(fields)
    )


def _value_at(data: Any, field: str) -> Any:
    for step in field.split("."):
        data = data.get(step) if isinstance(data, dict) else None
    return data
