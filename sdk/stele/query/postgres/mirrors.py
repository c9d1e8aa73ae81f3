"""Read mirrored columns (those replicated from PostgreSQL) with their original PostgreSQL types.

If a value, such as NaN, does not fit its field's type, the field is null. The value is then "set aside" in
the document's overflow member `_postgres` (the constant UNFIT).
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC

from stele.query.postgres import text_forms, zones
from stele.query.postgres.casts import Convert, for_each, same, then
from stele.query.postgres.sqlstates import NOT_SUPPORTED, Failed
from stele.query.postgres.types import INTEGERS, TEXT, Type, Typed, mirroring_field, of_column, of_field
from stele.query.syntax.tree import Call, In, IsType, Like, Node, Operation, chain, has_query
from stele.query.values.model import Value
from stele.query.values.order import MIRRORED as COMPARISONS
from stele.query.values.routines import Routine
from stele.rules.declaration import Field

_NEVER_SET_ASIDE = (*INTEGERS, "bool", "uuid", "oid", "money")
_CONVERTED = ("float4", "numeric", "bpchar", "interval", "jsonb")
"""The types whose stored values may need conversion before the query engine can use them."""


@dataclass(eq=False, kw_only=True)
class _MirrorRead(Routine):
    """A function that converts a stored field to the type of the PostgreSQL column it was copied from.

    If the field cannot hold all values of that type, the document's `_postgres` member is a second argument.
    """

    field: Field


def _conversion(stored: Type, type_: Type) -> Convert:
    if stored.is_array and type_.is_array:
        return for_each(_conversion(stored.element, type_.element))
    is_usual = stored.name == of_field(mirroring_field(type_)).name
    if stored.name == type_.name or (is_usual and type_.name not in _CONVERTED):
        return int if (stored.name, type_.name) == ("numeric", "int8") else same
    return then(same if stored == TEXT else text_forms.writer(stored), text_forms.reader(type_))


def _set_aside(field: Field, unfit: Value) -> Value:
    return unfit.get(field.name) if type(unfit) is dict else None


def column(stored: Typed, field: Field, unfit: Node) -> Typed:
    """Build the expression that reads a column replicated from PostgreSQL, with its original type.

    `stored` reads the field. `unfit` reads the member `_postgres`, which has values that did not fit a field.
    """
    type_ = of_column(field)
    with zones.planning_in("UTC"):  # The zone of a source's session.
        convert, read = _conversion(stored.type, type_), text_forms.reader(type_)

    def compute(value: Value, unfit: Value = None) -> Value:
        if value is not None:
            return convert(value)
        if (note := _set_aside(field, unfit)) is None:
            return None
        if type(note) is str:
            with suppress(Failed):
                return read(note)
        fact = "the dialect cannot hold: cast the column to text" if type(note) is str else "the ledger lacks"
        raise Failed(NOT_SUPPORTED, f'column "{field.name}" has a value that {fact}')

    is_held = type_.name in _NEVER_SET_ASIDE
    if is_held and convert is same:
        return Typed(stored.node, type_)
    name = f"mirrored({stored.type} {field.name}) {type_}"
    reading = _MirrorRead(name, compute, "all", field=field, keeps_order=convert in (same, int))
    return Typed(Call.of(reading, (stored.node,) if is_held else (stored.node, unfit)), type_)


def with_texts_set_aside(cast: Typed) -> Typed:
    """Make `column::text` on a replicated column also return values that its field cannot hold.

    Such a value, for example NaN, is stored as null, with its text in the document's `_postgres` member.
    """
    match cast.node:
        case Call(_, (Call(_, (_, _), routine=_MirrorRead() as reading),), routine=Routine() as write) if (
            cast.type == TEXT
        ):
            field = reading.field
        case _:
            return cast
    is_elsewhere = "timestamptz" in field.mirrors and zones.session() is not UTC

    def compute(value: Value, unfit: Value) -> Value:
        if value is None and type(note := _set_aside(field, unfit)) is str:
            if is_elsewhere and "+00" in note:
                raise Failed(NOT_SUPPORTED, f'column "{field.name}" has a time that only UTC can show')
            return note
        return None if (found := reading.compute(value, unfit)) is None else write.compute(found)

    # Intervals are stored in another style.
    if write.name.startswith("cut(") and field.mirrors != "_interval":
        routine = Routine(f"text of {reading.name}", compute, "all")
        write.shortcut = lambda node: Call.of(routine, node.arguments[0].arguments)
    return cast


def stored_key(node: Node) -> Node:
    """Strip a column's type conversion if it preserves order, so that an index applies."""
    match node:
        case Call(_, (stored,), routine=Routine(keeps_order=True)):
            return stored
    return node


def indexable(condition: Node) -> Node:
    """Rewrite a WHERE or ON condition to an equivalent that can use indexes on mirrored columns."""
    match condition:
        case Operation("AND" | "OR" as operator):
            first, *others = map(indexable, chain(condition))
            for each in others:
                first = Operation(operator, (first, each), at=condition.at)
            return first
        case Operation("NOT", (operand,)):
            return replace(condition, operands=(indexable(operand),))
        case IsType(Call(_, (stored, *unfit), routine=_MirrorRead() as reading)):
            is_null = replace(condition, operand=stored)
            holds = Routine(
                f"holds {reading.name}", lambda each: _set_aside(reading.field, each) is None, "all"
            )
            return Operation("AND", (is_null, Call.of(holds, (*unfit,)))) if unfit else is_null
        case Operation(operator, (left, right)) if operator in COMPARISONS:
            left, right = stored_key(left), stored_key(right)
            found = replace(condition, operands=(left, right))
            by_left = _narrowed(found, left, lambda field: replace(found, operands=(field, right)))
            return _narrowed(by_left, right, lambda field: replace(found, operands=(left, field)))
        case In() | Like():
            test = replace(condition, operand=stored_key(condition.operand))
            return _narrowed(test, test.operand, lambda field: replace(test, operand=field))
    return condition


def _narrowed(condition: Node, operand: Node, test: Callable[[Node], Node]) -> Node:
    """Add an indexable filter: `(test(field) OR field IS NULL) AND condition`.

    Nulls pass the filter, because a field is also null if its value did not fit and is kept in `_postgres`.
    """
    match operand:
        case Call(_, (stored, _), routine=_MirrorRead(keeps_order=True)) if not has_query(condition):
            return Operation("AND", (Operation("OR", (test(stored), IsType(stored, "NULL"))), condition))
    return condition
