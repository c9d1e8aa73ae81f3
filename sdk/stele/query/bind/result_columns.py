"""The columns of a statement's result, as far as its text and the declarations determine them.

Documents can have further fields, so clients complete the result from the rows.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from decimal import Decimal

from msgspec.structs import replace

from stele.query.bind.scope import Scope, Variable, bound
from stele.query.errors import QueryError
from stele.query.syntax import tree
from stele.query.syntax.parser import parse
from stele.rules.declaration import PRECISION_MAX, Declaration, Field

Columns = dict[str, Field | None]
"""Types by name, in the order of the result. None: only the values tell the type."""

UNNAMED = "_1"
"""The column of rows that are not objects."""

_Type = Field | Columns | None
_Variables = Sequence[tuple[Variable, _Type]]

_BOOL, _INT, _FLOAT, _STRING = Field("BOOL"), Field("INT"), Field("FLOAT"), Field("STRING")
_FIXED = {
    **dict.fromkeys(("COUNT", "ROW_NUMBER", "RANK", "DENSE_RANK", "NTILE", "CHAR_LENGTH", "SIZE"), _INT),
    **dict.fromkeys(("UPPER", "LOWER", "TRIM", "SUBSTRING", "||"), _STRING),
    **dict.fromkeys(("=", "<>", "<", "<=", ">", ">=", "AND", "OR", "NOT", "EXISTS"), _BOOL),
}
_LIKE_FIRST_OPERAND = ("MIN", "MAX", "ABS", "COALESCE", "NULLIF", "LAG", "LEAD", "FIRST_VALUE", "LAST_VALUE")
_ARITHMETIC = ("+", "-", "*", "%", "/", "SUM", "AVG")
_LITERALS = {bool: _BOOL, int: _INT, float: _FLOAT, Decimal: _FLOAT, str: _STRING}


def result_columns(statement: str, declarations: Mapping[str, Declaration | None]) -> Columns:
    """The columns that a statement has even without rows. `declarations` has all tables."""
    # The node reports the error, or has a newer parser.
    with suppress(QueryError, RecursionError):
        parsed = parse(statement)
        return _Describer(declarations, parsed.past_tables).statement(parsed.tree)
    return {}


class _Describer:
    def __init__(
        self, declarations: Mapping[str, Declaration | None], past: Mapping[str, tree.PastTable]
    ) -> None:
        self._declarations = declarations
        self._past = past
        self._scope = Scope(tuple(declarations)).nested()

    def statement(self, node: tree.Node) -> Columns:
        match node:
            case tree.SetOperation():
                return self.statement(node.left)
            case tree.Select():
                return self._columns(node.columns, node.source, node.exclude)
            case tree.Insert() if node.returning:
                return self._columns(node.returning.columns, tree.Source(node.table))
            case tree.Update() | tree.Delete() if node.returning:
                return self._columns(node.returning.columns, node.source)
        return {}

    def _columns(
        self,
        columns: tuple[tree.Column, ...] | tree.Star | tree.OnlyValue | tree.Pivot,
        source: tree.Source | tree.Join | None,
        excluded: Sequence[tree.Path] = (),
    ) -> Columns:
        variables: list[tuple[Variable, _Type]] = []
        for each in () if source is None else bound(source, self._scope).levels[0]:
            variables.append((each, _without(self._variable(each, variables), each, excluded)))
        found: Columns = {}
        if isinstance(columns, tree.Star):
            for each, kind in variables:
                if each.is_in_star:
                    found |= _members(kind) if each.has_fields else {each.name: _field(kind)}
        elif isinstance(columns, tree.OnlyValue):
            kind = _type_of(columns.expression, variables)
            found = {UNNAMED: kind} if isinstance(kind, Field) and kind.type != "OBJECT" else _members(kind)
        elif isinstance(columns, tuple):
            for column, name in zip(columns, tree.column_names(columns), strict=True):
                kind = _type_of(column.expression, variables)
                found |= _members(kind) if name is None else {name: _field(kind)}
        return found

    def _variable(self, variable: Variable, earlier: _Variables) -> _Type:
        if not variable.has_fields or variable.source is None or variable.source.unpivot:
            return _STRING if variable.is_key else None
        node: tree.Node | None = variable.source.expression
        if isinstance(node, tree.Select | tree.SetOperation):
            return self.statement(node)
        if isinstance(node, tree.Name) and (past := self._past.get(node.text)) is not None:
            node = None if past.is_history or past.is_committed else past.table
        if (table := self._scope.table(node)) is not None:
            return {each.name: each for each in (self._declarations[table] or Declaration()).fields}
        array = _field(_type_of(node, earlier))
        return None if array is None else array.items


def _without(kind: _Type, variable: Variable, excluded: Sequence[tree.Path]) -> _Type:
    """A variable's type without the fields that EXCLUDE removes or changes."""
    for path in excluded:
        if isinstance(path.root, tree.Name) and variable.is_named(path.root):
            step = path.steps[0]
            if not isinstance(step, tree.Field):
                return None
            kind = {name: each for name, each in _members(kind).items() if not step.name.matches(name)}
    return kind


def _type_of(node: tree.Node | None, variables: _Variables) -> _Type:
    match node:
        case tree.Name():
            named = [kind for each, kind in variables if each.is_named(node)]
            fields: list[_Type] = [_member(kind, node) for each, kind in variables if each.has_fields]
            return next((each for each in named or fields if each), None)
        case tree.Path():
            kind = _type_of(node.root, variables)
            for step in node.steps:
                if isinstance(step, tree.Field):
                    kind = _member(kind, step.name)
                else:
                    kind = kind.items if isinstance(kind, Field) and isinstance(step, tree.Index) else None
            return kind
        case tree.Literal_():
            return _LITERALS.get(type(node.value))
        case tree.IsType() | tree.Like() | tree.In():
            return _BOOL
        case tree.Case():
            return _type_of(node.branches[0][1], variables)
        case tree.Cast():
            return _cast(node, _field(_type_of(node.operand, variables)))
        case tree.Aggregate():
            return _computed(node.function, [node.argument], variables)
        case tree.Call() | tree.Window():
            return _computed(node.function, node.arguments, variables)
        case tree.Operation():
            return _computed(node.operator, node.operands, variables)
    return None


def _cast(node: tree.Cast, operand: Field | None) -> Field | None:
    """A cast gives a declared decimal another scale. Other numbers stay JSON numbers."""
    if operand is not None and operand.type == "DECIMAL" and node.type in ("DECIMAL", "NUMERIC"):
        precision, scale, *_ = (*node.arguments, 0) if node.arguments else (operand.precision, operand.scale)
        return Field("DECIMAL", precision=min(precision, PRECISION_MAX), scale=scale)
    return next((each for each in (_BOOL, _INT, _FLOAT, _STRING) if node.type.startswith(each.type)), None)


def _computed(function: str, operands: Sequence[tree.Node | None], variables: _Variables) -> Field | None:
    """The type of the result of a function or operator."""
    function = function.upper()
    if function in _FIXED or not operands:
        return _FIXED.get(function)
    if function in _LIKE_FIRST_OPERAND:
        return _field(_type_of(operands[0], variables))
    if function not in _ARITHMETIC:
        return None
    fields = [_field(_type_of(each, variables)) for each in operands]
    if scales := [each.scale for each in fields if each is not None and each.type == "DECIMAL"]:
        scale = sum(scales) if function == "*" else max(scales)
        return Field("DECIMAL", precision=PRECISION_MAX, scale=min(scale, PRECISION_MAX))
    types = {None if each is None else each.type for each in fields}
    if types == {"INT"} and function not in ("/", "AVG"):
        return _INT
    return _FLOAT if types <= {"INT", "FLOAT"} else None


def _members(kind: _Type) -> Columns:
    return {each.name: each for each in kind.fields} if isinstance(kind, Field) else kind or {}


def _member(kind: _Type, name: tree.Name) -> Field | None:
    return next((field for each, field in _members(kind).items() if name.matches(each)), None)


def _field(kind: _Type) -> Field | None:
    if not isinstance(kind, dict):
        return kind
    fields = tuple(replace(each, name=name) for name, each in kind.items() if each is not None)
    return Field("OBJECT", fields=fields) if fields else None
