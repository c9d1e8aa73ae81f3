"""Pin a timestamptz literal in a DEFAULT to one instant, independent of the session's time zone."""

from __future__ import annotations

from datetime import UTC
from typing import cast

from stele.query.postgres import casts, syntax, text_forms, zones
from stele.query.postgres.computed_defaults import NOW_AS_TEXT
from stele.query.postgres.query_parser import QueryParser
from stele.query.postgres.types import TIMESTAMPTZ, UNKNOWN, Typed, of_field, type_named
from stele.query.syntax.tree import Literal_
from stele.rules.declaration import Field


def as_defined(field: Field) -> Field:
    """Convert a new DEFAULT's timestamptz literal from the session's zone to UTC. Raises Invalid."""
    return field if zones.session() is UTC else _with_offset(field)


def as_applied(field: Field) -> Field:
    """Add a UTC offset to a stored DEFAULT's time, so the session's zone cannot shift it. Raises Invalid."""
    if zones.session() is UTC:
        return field
    with zones.planning_in("UTC"):
        return _with_offset(field)


def _with_offset(field: Field) -> Field:
    """Parse the DEFAULT's timestamptz literal in the session's zone, and rewrite it in UTC."""
    parser = QueryParser(field.plain_default or "NULL")
    node, type_ = parser.expression(), of_field(field).bare
    while isinstance(node, syntax.Cast):
        if node.operand == NOW_AS_TEXT:
            return field
        named = type_named(node.type.name, at=node.at)
        type_ = named.array if node.type.is_array else named
        node = node.operand
    if type_.element != TIMESTAMPTZ or not isinstance(node, syntax.Constant) or type(node.value) is not str:
        return field
    value = cast("Literal_", casts.coerce(Typed(Literal_(node.value), UNKNOWN), type_).node).value
    with zones.planning_in("UTC"):
        literal = text_forms.writer(type_)(value)
    end = next(each.at for each in parser.tokens if each.at > node.at)
    return field.with_default(f"{parser.text[: node.at]}'{literal}' {parser.text[end:]}".strip())
