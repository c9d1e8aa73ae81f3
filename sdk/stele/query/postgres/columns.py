"""Columns as declared fields: their types, their defaults, and assignments to them."""

from __future__ import annotations

from stele.query.errors import QueryError
from stele.query.postgres import casts, enums, syntax, text_forms
from stele.query.postgres.computed_defaults import NOW_AS_TEXT, computed_default
from stele.query.postgres.default_times import as_applied
from stele.query.postgres.identity import with_identity
from stele.query.postgres.identity_parser import SERIALS
from stele.query.postgres.query_parser import QueryParser
from stele.query.postgres.sqlstates import unsupported
from stele.query.postgres.types import BOOL, UNKNOWN, Type, Typed, of_field, type_named
from stele.query.syntax.tree import Literal_
from stele.rules.declaration import Field


def type_of(name: syntax.TypeName) -> Type:
    """Resolve a parsed type name. Raises Invalid, also for serial types."""
    if name.name in SERIALS:
        raise unsupported(f"type {name.name} in this place", name.at)
    found = type_named(name.name, name.modifiers, name.at)
    return found.array if name.is_array else found


def constant(node: syntax.Node) -> Typed | None:
    """A literal, possibly with casts. None for other expressions."""
    match node:
        case syntax.Number():
            return casts.number_literal(node.text, node.at)
        case syntax.Constant():
            return Typed(Literal_(node.value, at=node.at), BOOL if type(node.value) is bool else UNKNOWN)
        case syntax.Cast() if node.operand != NOW_AS_TEXT and (operand := constant(node.operand)) is not None:
            return casts.coerce(operand, type_of(node.type), "explicit")
    return None


def default_of(field: Field) -> Typed:
    """A column's DEFAULT expression, or NULL, before the cast to the column's type. Raises Invalid."""
    with enums.knowing(()):  # A stored default must not name a type that can be renamed.
        return _analyzed_default(field)


def with_plain_label(field: Field) -> Field:
    """Write a DEFAULT that is a constant of an enum as a text without casts. Raises Invalid."""
    type_, given = of_field(field), _analyzed_default(field)
    if not given.type.enum or not isinstance(node := assigned(given, field).node, Literal_):
        return field
    text = text_forms.writer(type_)(node.value)
    return field.with_default("" if text is None else "'{}'".format(text.replace("'", "''")))


def _analyzed_default(field: Field) -> Typed:
    parser = QueryParser(as_applied(field).default or "NULL")
    node = parser.expression()
    parser.finish()
    return constant(node) or computed_default(node, parser.text)


def assigned(value: Typed, field: Field) -> Typed:
    """Apply the assignment cast to a column's type. Raises Invalid."""
    return casts.coerce(value, of_field(field), "assignment")


def without_unfit_default(field: Field) -> Field:
    """Remove the field's default or identity counter if it does not fit the field's type."""
    if field.notes.identity is not None:
        return field if field.type in ("INT", "DECIMAL") else with_identity(field, None)
    try:
        assigned(default_of(field), field)
    except QueryError:
        return field.with_default("")
    return field
