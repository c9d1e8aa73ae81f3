"""Print defaults and conditions as PostgreSQL does, because ORMs parse these texts and compare them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple, cast

from stele.common.sized_cache import sized_cache
from stele.query.errors import QueryError
from stele.query.postgres import casts, interval_styles, syntax, text_forms, zones
from stele.query.postgres.columns import constant, default_of, type_of
from stele.query.postgres.expression_parser import ExpressionParser
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.sqlstates import unsupported
from stele.query.postgres.types import (
    BOOL,
    FLOAT8,
    FLOATS,
    INT4,
    NUMERIC,
    TEXT,
    UNKNOWN,
    Type,
    Typed,
    of_field,
)
from stele.query.syntax.tree import Literal_
from stele.rules.conditions import condition_text, terms_of
from stele.rules.declaration import Condition, Field

_KEYWORD_CALLS = ("current_", "local", "session_user", "user")
"""The beginnings of the functions that are written without parentheses."""
_ARITHMETIC = {"+": 1, "-": 1, "*": 2}
"""The operators' precedence."""


@sized_cache  # A migration builds the catalogue again after each definition.
def default_text(field: Field, zone_name: str, interval_style: str) -> str:
    """A column's default under a session's settings. It is empty if the default is null."""
    try:
        default_of(field)
        operand = node = ExpressionParser(field.plain_default or "NULL").expression()
        while isinstance(operand, syntax.Cast):
            operand = operand.operand
        with interval_styles.planning_in(interval_style):
            return "" if operand == syntax.Constant(None) else _default(node, of_field(field).bare, zone_name)
    except QueryError:  # Operators and arguments keep their spelling, as does a text that came over HTTP.
        return field.plain_default


def _default(node: syntax.Node, wanted: Type, zone_name: str) -> str:
    """Print a part of a default. A quoted text has the type `wanted`."""
    match node:
        case syntax.Call(name, ()):
            is_keyword = name.startswith(_KEYWORD_CALLS) and name != "current_database"
            return name.upper() if is_keyword else f"{name}()"
        case syntax.Constant(str() as text):
            return _constant(_read(text, wanted), zone_name)
        case syntax.Cast(syntax.Call(name, ()), kind) if name.startswith(_KEYWORD_CALLS) and kind.modifiers:
            return f"{name.upper()}({kind.modifiers[0]})"
        case syntax.Cast(syntax.Array(items), kind):
            type_ = type_of(kind)
            return _default(node.operand, type_, zone_name) + ("" if items else f"::{type_}")
        case syntax.Array(items):
            return f"ARRAY[{', '.join(_default(each, wanted.element, zone_name) for each in items)}]"
        case syntax.Cast(operand, kind):
            type_ = type_of(kind)
            inner = _default(operand, type_, zone_name)
            found = constant(operand)
            if found is not None and found.type in (UNKNOWN, type_):
                return inner
            is_modified = (
                found is not None and found.type == type_.bare and isinstance(operand, syntax.Number)
            )
            return f"{inner.partition('::')[0]}::{type_}" if is_modified else f"({inner})::{type_}"
    if (found := constant(node)) is None:
        raise unsupported("printing this default")
    return _constant(found, zone_name)


def _read(text: str, type_: Type) -> Typed:
    with zones.planning_in("UTC"):  # A stored time without an offset is in UTC.
        return casts.coerce(Typed(Literal_(text), UNKNOWN), type_.bare)._replace(type=type_)


def _constant(value: Typed, zone_name: str) -> str:
    type_, content = value.type, cast("Literal_", value.node).value
    if type_ == BOOL:
        return "true" if content else "false"
    is_padded = type_.element.name == "bpchar"
    with zones.planning_in(zone_name):
        text = text_forms.writer(Type(type_.name.replace("bpchar", "text"), enum=type_.enum))(content) or ""
    if text[:1].isdigit() and (type_ == INT4 or (type_.name == "numeric" and "." in text)):
        return f"{text}::{type_}" if type_.arguments else text
    name = "bpchar" + "[]" * type_.is_array if is_padded and not type_.arguments else type_
    return "'{}'::{}".format(text.replace("'", "''"), name)


class _Term(NamedTuple):
    """A printed part of a condition. `op` is its outermost operator, unless it needs no parentheses."""

    text: str
    type: Type = BOOL
    op: str = ""


class ConditionPrinter:
    """Prints the conditions of a table. `is_pretty` leaves out the parentheses that psql leaves out."""

    def __init__(self, fields: Sequence[Field], zone_name: str, *, is_pretty: bool) -> None:
        self._fields = fields
        self._types = {each.name: of_field(each).bare for each in fields}
        self._zone_name = zone_name
        self._is_pretty = is_pretty

    def text(self, condition: Condition) -> str:
        """Print a condition. If PostgreSQL could not have it, as with a nested field, print PartiQL."""
        if all(each.op != "sum" and len(each.path) < 2 for each in terms_of(condition)):
            with suppress(QueryError):
                return self._enclosed(self._term(condition), is_needed=False)
        return condition_text(condition, self._fields, quote_ident)

    def _enclosed(self, term: _Term, *, is_needed: bool = True) -> str:
        return f"({term.text})" if term.op and (is_needed or not self._is_pretty) else term.text

    def _term(self, term: Condition, wanted: Type = TEXT) -> _Term:
        match term:
            case Condition("field", path=(name,)):
                return _Term(quote_ident(name), self._types.get(name, TEXT))
            case Condition("true" | "false"):
                return _Term(term.op)
            case Condition("number" | "text", value=text):
                if wanted.name in FLOATS:
                    text = text.removesuffix(".0")
                found = casts.number_literal(text) if term.op == "number" else _read(text, wanted)
                return _Term(_constant(found, self._zone_name), found.type)
            case Condition("length", (operand,)):
                inner = self._term(operand)
                text = self._cast(inner, TEXT).text if inner.type.name == "varchar" else inner.text
                return _Term(f"{'cardinality' if inner.type.is_array else 'length'}({text})", INT4)
            case Condition("is-null", (operand,)):
                return _Term(f"{self._enclosed(self._term(operand))} IS NULL", op="is")
            case Condition("not", (Condition("is-null", (operand,)),)):
                return _Term(f"{self._enclosed(self._term(operand))} IS NOT NULL", op="is")
            case Condition("in", operands):
                return self._among("=", "ANY", operands)
            case Condition("not", (Condition("in", operands),)):
                return self._among("<>", "ALL", operands)
            case Condition("and" | "or" | "not"):
                return self._logic(term.op, [self._term(each) for each in term.operands])
        return self._binary(term.op, term.operands)

    def _logic(self, op: str, operands: Sequence[_Term]) -> _Term:
        weaker = {"or": (), "and": ("or",), "not": ("or", "and", "not")}[op]
        texts = [self._enclosed(each, is_needed=each.op in ("any", *weaker)) for each in operands]
        return _Term(f"NOT {texts[0]}" if op == "not" else f" {op.upper()} ".join(texts), op=op)

    def _operands(self, operands: Sequence[Condition]) -> list[_Term]:
        """Print operands. A quoted text takes the type of the others."""
        typed = [self._term(each).type for each in operands if each.op != "text"]
        wanted = typed[0] if typed else TEXT
        return [self._term(each, wanted) for each in operands]

    def _binary(self, op: str, operands: Sequence[Condition]) -> _Term:
        left, right = self._operands(operands)
        if "varchar" in (left.type.name, right.type.name):  # Its operators are those of text.
            left, right = map(self._term, operands)
        left, right = self._for_operator(left, right.type), self._for_operator(right, left.type)
        own = _ARITHMETIC.get(op, 3)
        first = self._enclosed(left, is_needed=_ARITHMETIC.get(left.op, 0) < own)
        second = self._enclosed(right, is_needed=_ARITHMETIC.get(right.op, 0) <= own)
        type_ = casts.common_type([left.type, right.type], op) if op in _ARITHMETIC else BOOL
        return _Term(f"{first} {op} {second}", type_, op)

    def _among(self, op: str, quantifier: str, operands: Sequence[Condition]) -> _Term:
        if len(operands) == 2:
            return self._binary(op, operands)
        if any(each.path for item in operands[1:] for each in terms_of(item)):
            compared = [self._binary(op, (operands[0], each)) for each in operands[1:]]
            return self._logic("or" if op == "=" else "and", compared)
        subject, *items = self._operands(operands)
        common = casts.common_type([each.type for each in (subject, *items)], "IN")
        items = [each if each.type == common else self._cast(each, common) for each in items]
        array = _Term(f"ARRAY[{', '.join(self._enclosed(each, is_needed=False) for each in items)}]")
        if common.name == "varchar":
            array = self._cast(array, TEXT.array)
        first = self._enclosed(self._for_operator(subject, common))
        return _Term(f"{first} {op} {quantifier} ({array.text})", op="any")

    def _for_operator(self, term: _Term, other: Type) -> _Term:
        """Add the cast that PostgreSQL's operator needs for an operand."""
        if term.type.name == "varchar":
            return self._cast(term, TEXT)
        if term.type.name in casts.NUMBERS[:4] and other.name in casts.NUMBERS[4:]:
            return self._cast(term, FLOAT8)
        return self._cast(term, NUMERIC) if term.type.name in casts.NUMBERS[:3] and other == NUMERIC else term

    def _cast(self, term: _Term, type_: Type) -> _Term:
        text = self._enclosed(term)
        return _Term(f"{text}::{type_}" if self._is_pretty else f"({text})::{type_}", type_)
