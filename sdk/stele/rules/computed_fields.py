"""Computed fields, of which partial indexes and indexes on `lower()` or `upper()` are made.

An index lists such a field like any other, but no document has it: `Sql.computed` says how to derive it. The
last field of a partial index is true for the rows that meet its condition, and otherwise null, which never
conflicts. So the index has every row, and is also unique for older verifiers, which find only nulls.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from stele.rules.column_types import interval_length
from stele.rules.conditions import compiled, terms_of
from stele.rules.declaration import Declaration, Field, field_named, quoted
from stele.rules.errors import RuleBroken
from stele.rules.letter_case import lower, upper
from stele.rules.sql import Computed, Sql
from stele.rules.values import Unfit, stored_value

_OF_TEXTS = {"lower": lower, "upper": upper, "length": interval_length}

Compute = Callable[[Callable[[tuple[str, ...]], Any]], Any]
"""Derives a field's value. It takes the function that reads a path in the document."""


def computed_among(sql: Sql | None, names: Iterable[str]) -> list[Computed]:
    known = {} if sql is None else sql.computed
    return [known[each] for each in names if each in known]


def inputs_of(computed: Iterable[Computed]) -> list[str]:
    """The names of the columns that computed fields read."""
    return [term.path[0] for each in computed for term in terms_of(each.operand) if term.path]


def input_fields(computed: Computed, declaration: Declaration | None) -> list[Field]:
    """The declared fields that a computed field reads. Raises RuleBroken if it cannot be computed."""
    fields = {each.name: each for each in (declaration or Declaration()).fields}
    found = [fields.get(each) for each in inputs_of([computed])]
    is_text = computed.operand.op == "field" and [each and each.type for each in found] == ["STRING"]
    if None in found or (computed.function in _OF_TEXTS and not is_text):
        fact = f"the indexed field {quoted(computed.name)} needs its columns, with their types"
        raise RuleBroken("rule-refused", fact, "drop the index first")
    if field_named([*fields.values()], computed.name):
        fact = f"an index has a computed field {quoted(computed.name)}"
        raise RuleBroken("rule-refused", fact, "choose another name")
    return [each for each in found if each]


def computing(computed: Computed, declaration: Declaration | None) -> Compute:
    """Compile a computed field. Raises RuleBroken."""
    fields = input_fields(computed, declaration)
    if change := _OF_TEXTS.get(computed.function):
        return lambda value_at: change(text) if type(text := value_at((fields[0].name,))) is str else None
    test = compiled(computed.operand, fields)
    return lambda value_at: (
        test({each.name: _stored(each, value_at((each.name,))) for each in fields}) or None
    )


def _stored(field: Field, value: Any) -> Any:
    """A value in its stored form. A former revision may predate its field's type, and then has None."""
    if field.type in ("OBJECT", "ARRAY"):
        return value if field.type == "OBJECT" or type(value) is list else None
    with suppress(Unfit):
        return stored_value(field.released_form, value)
    return None
