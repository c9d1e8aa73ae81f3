"""Resolve the names and types of expressions, and lower them to the engine's tree."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial, reduce
from typing import Any

from stele.query.postgres import aggregates, casts, functions, letters, operators, syntax
from stele.query.postgres.compiler import ARRAY_OF_QUERY
from stele.query.postgres.scopes import Relation, Scope, column_key, exact, read, result_columns, variables_in
from stele.query.postgres.sqlstates import WRONG_TYPE, Invalid, unsupported
from stele.query.postgres.types import BOOL, INT8, INTEGERS, NUMERIC, UNKNOWN, Type, Typed, type_named
from stele.query.syntax import tree

EXPRESSIONS_FREE = 10_000
EXPRESSIONS_PER_CHARACTER = 2
"""How many expression nodes a statement may expand to per character of its text, beyond EXPRESSIONS_FREE.

BETWEEN, CASE and WITH copy expressions, exponentially if nested.
"""


def joined(operator: str, conditions: Sequence[tree.Node]) -> tree.Node:
    """Join conditions with AND or OR."""
    return reduce(lambda *both: tree.Operation(operator, both), conditions)


def _not(node: tree.Node) -> tree.Node:
    return tree.Operation("NOT", (node,), at=node.at)


_OF_CASE = ("upper", "lower", "initcap", "~~*", "~*")
_OF_ANY_VALUE = ("count", "coalesce", "concat", "concat_ws", "format", *aggregates.WINDOW_FUNCTIONS)
"""These functions only pass on or print their arguments, which may therefore have an opaque type."""


class ExpressionAnalyzer:
    """Analyzes one statement. Its methods raise QueryInvalid."""

    def __init__(self, text: str, parameter_types: Sequence[str | None] = ()) -> None:
        self.text = text
        self.parameters = {
            index: type_named(each or UNKNOWN.name) for index, each in enumerate(parameter_types)
        }
        """The type of each parameter, as far as it is known."""

        self.size = 0
        """The number of expressions so far."""

        self._collations_c = 0
        self._variables: set[str] = set()
        self._subquery_names: dict[int, str] = {}
        self._by_type: dict[type, Callable[[Any, Scope], Typed]] = {
            syntax.Constant: self._constant,
            syntax.Number: lambda node, scope: casts.number_literal(node.text, node.at),
            syntax.Parameter: self._parameter,
            syntax.ColumnName: lambda node, scope: scope.value(node),
            syntax.Operator: self._operator,
            syntax.Logic: self._logic,
            syntax.Is: self._is,
            syntax.IsDistinct: self._is_distinct,
            syntax.InList: self._in_list,
            syntax.Quantified: self._quantified,
            syntax.Subquery: self._subquery,
            syntax.Case: self._case,
            syntax.Cast: self._cast,
            syntax.Collated: self._collated,
            syntax.Array: lambda node, scope: operators.array_of(self.each(node.items, scope), node.at),
            syntax.Subscript: self._subscript,
            syntax.Call: self._call,
        }

    def query(self, node: syntax.Query, scope: Scope, *, keeps_unknown: bool = False) -> Relation:
        raise NotImplementedError

    def expression(self, node: syntax.Node, scope: Scope) -> Typed:
        self.grow(1, node)
        if type(node) not in self._by_type:
            raise unsupported("a row as a value", node.at)
        return self._by_type[type(node)](node, scope)

    def each(self, nodes: Sequence[syntax.Node], scope: Scope) -> list[Typed]:
        return [self.expression(each, scope) for each in nodes]

    def grow(self, count: int, node: syntax.Node) -> None:
        self.size += count
        if self.size > EXPRESSIONS_FREE + EXPRESSIONS_PER_CHARACTER * len(self.text):
            raise Invalid("54001", "the statement repeats too many expressions or queries of WITH", node.at)

    def condition(self, node: syntax.Node, scope: Scope, clause: str) -> tree.Node:
        """An expression that must be boolean, as the argument of `clause`."""
        found = self.expression(node, scope)
        if found.type not in (BOOL, UNKNOWN):
            message = f"argument of {clause} must be type boolean, not type {found.type}"
            raise Invalid(WRONG_TYPE, message, node.at)
        return casts.coerce(found, BOOL, "implicit").node

    def optional(self, node: syntax.Node | None, scope: Scope, clause: str) -> tree.Node | None:
        return None if node is None else self.condition(node, scope, clause)

    def type_of(self, node: syntax.TypeName) -> Type:
        found = type_named(node.name, node.modifiers, node.at)
        return found.array if node.is_array else found

    def parameter_types(self) -> tuple[Type, ...]:
        """The types of all parameters, after analysis. Raises Invalid if a type is still unknown."""
        found = [self.parameters.get(each, UNKNOWN) for each in range(max(self.parameters, default=-1) + 1)]
        if UNKNOWN in found:
            raise _undetermined(found.index(UNKNOWN), 0)
        return tuple(found)

    # Queries as sources.

    def source(self, expression: tree.Node, name: str, *, has_key: bool = False) -> tree.Source:
        """Wrap an expression as a FROM source with unique variable names and a unique position."""
        # The columns of a result are named by numbers, and ORDER BY prefers them to variables.
        own, number = f"{name}_" if name.isdigit() else name, len(self._variables)
        while not self._variables.isdisjoint((own, f"{own}.key")):
            own, number = f"{name}_{number}", number + 1
        self._variables |= {own, f"{own}.key"}
        key = exact(f"{own}.key") if has_key else None
        return tree.Source(expression, exact(own), key=key, at=len(self.text) + len(self._variables))

    def opened(self, relation: Relation, name: str = "row") -> tuple[tree.Source, list[Typed]]:
        """Wrap a query as a FROM source. Return the source and the expressions that read its columns."""
        source = self.source(relation.node, name)
        return source, [
            each.value
            if each.value.type == UNKNOWN
            else Typed(read(source, column_key(place)), each.value.type)
            for place, each in enumerate(relation.columns)
        ]

    def projected(self, source: tree.Source, values: Sequence[Typed]) -> tree.Node:
        """Build `SELECT values FROM source`, or reuse the source's query if its columns are unchanged."""
        nodes = [each.node for each in values]
        if nodes == [read(source, column_key(place)) for place in range(len(nodes))]:
            return source.expression
        return tree.Select(result_columns(nodes), source)

    # Values.

    def _constant(self, node: syntax.Constant, scope: Scope) -> Typed:
        return Typed(tree.Literal_(node.value, at=node.at), BOOL if type(node.value) is bool else UNKNOWN)

    def _parameter(self, node: syntax.Parameter, scope: Scope) -> Typed:
        type_ = self.parameters.setdefault(node.index, UNKNOWN)
        settle = partial(self._settle, node) if type_ == UNKNOWN else None
        return Typed(tree.Parameter(node.index, at=node.at), type_, settle)

    def _settle(self, node: syntax.Parameter, type_: Type) -> None:
        if self.parameters[node.index] not in (UNKNOWN, type_.bare):
            raise Invalid("42P08", f"inconsistent types deduced for parameter ${node.index + 1}", node.at)
        self.parameters[node.index] = type_.bare

    def _cast(self, node: syntax.Cast, scope: Scope) -> Typed:
        type_ = self.type_of(node.type)
        if isinstance(node.operand, syntax.Array) and type_.is_array:
            return operators.array_of(self.each(node.operand.items, scope), node.at, type_)
        return casts.coerce(self.expression(node.operand, scope), type_, "explicit")

    def _operands(self, name: str, nodes: Sequence[syntax.Node], scope: Scope) -> list[Typed]:
        """The operands of a function or operator. With COLLATE "C", those of a change of case are ASCII."""
        before, found = self._collations_c, self.each(nodes, scope)
        if self._collations_c == before or name.removeprefix("!") not in _OF_CASE:
            return found
        return [
            casts.applied("only_ascii", letters.only_ascii, [each], each.type)
            if each.type.category == "S" or (each.type == UNKNOWN and isinstance(each.node, tree.Literal_))
            else each
            for each in found
        ]

    def _collated(self, node: syntax.Collated, scope: Scope) -> Typed:
        found = self.expression(node.operand, scope)
        self._collations_c += not node.is_default
        if found.type != UNKNOWN and found.type.element.category != "S":
            raise Invalid(WRONG_TYPE, f"collations are not supported by type {found.type}", node.at)
        return found

    def _subscript(self, node: syntax.Subscript, scope: Scope) -> Typed:
        operand, index = self.each((node.operand, node.index), scope)
        return operators.subscript(operand, index, node.at)

    def _case(self, node: syntax.Case, scope: Scope) -> Typed:
        subject = node.subject
        if subject is not None and self.expression(subject, scope).type == UNKNOWN:
            subject = syntax.Cast(subject, syntax.TypeName("text"))
        conditions, results = [], []
        for when, then in node.branches:
            test = when if subject is None else syntax.Operator("=", (subject, when), at=when.at)
            conditions.append(self.condition(test, scope, "CASE/WHEN"))
            results.append(self.expression(then, scope))
        otherwise, *results = casts.unified([self.expression(node.otherwise, scope), *results], "CASE")
        branches = tuple(zip(conditions, [each.node for each in results], strict=True))
        return Typed(tree.Case(None, branches, otherwise.node, at=node.at), shared([otherwise, *results]))

    # Operators.

    def _operator(self, node: syntax.Operator, scope: Scope) -> Typed:
        match node.name, node.operands:
            case name, (syntax.Row() as left, syntax.Row() as right):
                return self.expression(_compared_rows(name, left, right), scope)
            case "~~" | "~~*" | "!~~" | "!~~*", (
                text,
                syntax.Call(name="like_escape", arguments=(given, mark)),
            ):
                value, pattern, escape = self._operands(node.name, (text, given, mark), scope)
                found = operators.like(value, pattern, escape, is_insensitive="*" in node.name, at=node.at)
                return Typed(_not(found.node), BOOL) if "!" in node.name else found
        return operators.operator(node.name, self._operands(node.name, node.operands, scope), node.at)

    def _logic(self, node: syntax.Logic, scope: Scope) -> Typed:
        operands = [self.condition(each, scope, node.name) for each in node.operands]
        return Typed(_not(operands[0]) if node.name == "NOT" else joined(node.name, operands), BOOL)

    def _is(self, node: syntax.Is, scope: Scope) -> Typed:
        if isinstance(node.operand, syntax.Row) and node.what == "NULL":
            tests = tuple([replace(node, operand=each) for each in node.operand.items])
            return self.expression(syntax.Logic("AND", tests), scope)
        if node.what == "NULL":
            operand, type_, _ = self.expression(node.operand, scope)
            if type_ == UNKNOWN and isinstance(operand, tree.Parameter):
                raise _undetermined(operand.index, node.at)
        else:
            operand = self.condition(node.operand, scope, f"IS {node.what}")
        if node.what in ("NULL", "UNKNOWN"):
            found: tree.Node = tree.IsType(operand, "NULL", at=node.at)
        else:
            found = _not(tree.Operation("IS DISTINCT FROM", (operand, tree.Literal_(node.what == "TRUE"))))
        return Typed(_not(found) if node.is_negated else found, BOOL)

    def _is_distinct(self, node: syntax.IsDistinct, scope: Scope) -> Typed:
        if isinstance(node.left, syntax.Row) and isinstance(node.right, syntax.Row):
            tests = tuple([syntax.IsDistinct(*each, at=node.at) for each in _pairs(node.left, node.right)])
            return self.expression(syntax.Logic("OR", tests), scope)
        for one, other in ((node.left, node.right), (node.right, node.left)):
            if other == syntax.Constant(None):
                return self.expression(syntax.Is(one, "NULL", is_negated=True, at=node.at), scope)
        return operators.operator("IS DISTINCT FROM", self.each((node.left, node.right), scope), node.at)

    def _in_list(self, node: syntax.InList, scope: Scope) -> Typed:
        if isinstance(node.operand, syntax.Row):
            tests = tuple([syntax.Operator("=", (node.operand, each), at=node.at) for each in node.items])
            return self.expression(syntax.Logic("OR", tests), scope)
        return operators.among(self.expression(node.operand, scope), self.each(node.items, scope), node.at)

    # Subqueries.

    def _quantified(self, node: syntax.Quantified, scope: Scope) -> Typed:
        if not isinstance(node.among, syntax.Query):
            left, array = self._operands(node.operator, (node.operand, node.among), scope)
        elif node.operator == ("<>" if node.is_all else "="):
            found = self._in_query(node.operand, node.among, scope)
            return Typed(_not(found) if node.is_all else found, BOOL)
        else:
            array, left = self.each((syntax.Subquery(node.among, "array", at=node.at), node.operand), scope)
        return operators.quantified(node.operator, left, array, node.is_all, node.at)

    def _in_query(self, operand: syntax.Node, query: syntax.Query, scope: Scope) -> tree.Node:
        source, columns = self.opened(self.query(query, scope))
        given = self.each(operand.items if isinstance(operand, syntax.Row) else (operand,), scope)
        if len(given) != len(columns):
            how = "many" if len(columns) > len(given) else "few"
            raise Invalid("42601", f"subquery has too {how} columns", query.at)
        pairs = [
            operators.comparable(left, right, query.at) for left, right in zip(given, columns, strict=True)
        ]
        lefts, rights = zip(*pairs, strict=True)
        if len(pairs) == 1:
            return tree.In(lefts[0].node, self.projected(source, rights), at=query.at)
        row, other = (
            tree.Collection(tuple([each.node for each in side]), is_row=True) for side in (lefts, rights)
        )
        return tree.In(row, tree.Select(tree.OnlyValue(other), source), at=query.at)

    def _subquery(self, node: syntax.Subquery, scope: Scope) -> Typed:
        found, columns = self.query(node.query, scope)
        if node.kind == "exists":
            return Typed(tree.Call("EXISTS", (found,), at=node.at), BOOL)
        if len(columns) != 1:
            raise Invalid("42601", "subquery must return only one column", node.at)
        self._subquery_names[node.at] = columns[0].name
        if node.kind == "array":
            return Typed(tree.Call(ARRAY_OF_QUERY, (found,), at=node.at), columns[0].value.type.array)
        return Typed(found, columns[0].value.type)

    # Calls.

    def arguments(self, node: syntax.Call, scope: Scope) -> list[Typed]:
        if node.name in _OF_ANY_VALUE:
            return [self.expression(each, scope) for each in node.arguments]
        return self._operands(node.name, node.arguments, scope)

    def _call(self, node: syntax.Call, scope: Scope) -> Typed:
        if node.over is not None:
            return self._window(node, node.over, scope)
        if node.name in aggregates.AGGREGATES:
            return self._aggregate(node, scope)
        if node.name in aggregates.WINDOW_FUNCTIONS:
            raise Invalid("42809", f"window function {node.name} requires an OVER clause", node.at)
        if node.has_star or node.distinct or node.order or node.filter:
            raise Invalid("42809", f"{node.name} is not an aggregate function", node.at)
        return self._plain_call(node, scope)

    def _plain_call(self, node: syntax.Call, scope: Scope) -> Typed:
        return functions.call(node.name, self.arguments(node, scope), node.at)

    def _aggregate(self, node: syntax.Call, scope: Scope) -> Typed:
        if not scope.allows_aggregates:
            raise Invalid("42803", f"aggregate functions are not allowed in {scope.clause}", node.at)
        found = self._aggregated(node, scope.within("an aggregate"), None)
        used = variables_in(found.node)
        if used.isdisjoint(scope.own.variables) and any(used & {*each.variables} for each in scope.levels()):
            raise unsupported("an aggregate of only the columns of an outer query", node.at)
        return found

    def _aggregated(self, node: syntax.Call, scope: Scope, over: tree.Window | None) -> Typed:
        if node.name in aggregates.AGGREGATES and not (node.arguments or node.has_star):
            raise Invalid("42809", f"{node.name} needs an argument or *", node.at)
        arguments = _counted_row(node, scope) or self.arguments(node, scope)
        order = [
            (casts.settled(self.expression(each.expression, scope)), each.descending, each.has_nulls_first)
            for each in node.order
        ]
        where = self.optional(node.filter, scope, "FILTER")
        return aggregates.aggregate(
            node.name, arguments, node.at, distinct=node.distinct, order=order, where=where, over=over
        )

    def _window(self, node: syntax.Call, over: syntax.Window, scope: Scope) -> Typed:
        if scope.clause:
            raise Invalid("42P20", f"window functions are not allowed in {scope.clause}", node.at)
        if node.name not in aggregates.AGGREGATES and node.name not in aggregates.WINDOW_FUNCTIONS:
            raise Invalid("42809", f"{node.name} is not a supported window function or aggregate", node.at)
        if node.distinct or node.order:
            raise unsupported("DISTINCT or ORDER BY in the arguments of a window function", node.at)
        inner = scope.within("a window function", allows_aggregates=True)
        return self._aggregated(node, inner, self.window(over, inner))

    def window(self, node: syntax.Window, scope: Scope) -> tree.Window:
        """Analyze an OVER clause. The caller fills in the function and its arguments."""
        node = with_base(node, scope)
        partition = [casts.groupable(each).node for each in self.each(node.partition, scope)]
        keys = [casts.settled(self.expression(each.expression, scope)) for each in node.order]
        order = [sort_by(key, each) for key, each in zip(keys, node.order, strict=True)]
        frame = None
        if node.frame is not None:
            unit, start, end = node.frame
            if unit == "GROUPS" and not keys:
                raise Invalid("42P20", "GROUPS mode requires an ORDER BY clause", node.at)
            frame = tree.Frame(unit, self._bound(start, unit, keys), self._bound(end, unit, keys))
        return tree.Window("", (), tuple(partition), tuple(order), frame, at=node.at)

    def _bound(self, node: syntax.FrameBound, unit: str, keys: Sequence[Typed]) -> tree.FrameBound:
        if node.distance is None:
            return tree.FrameBound(None if node.side else tree.Literal_(0), node.side > 0)
        type_ = INT8
        if unit == "RANGE":
            if len(keys) != 1:
                raise Invalid("42P20", "RANGE with an offset requires exactly one ORDER BY column", node.at)
            if keys[0].type.name not in (*INTEGERS, "numeric"):
                raise unsupported(f"RANGE with an offset for type {keys[0].type}", node.at)
            type_ = NUMERIC if keys[0].type.name == "numeric" else INT8
        distance = self.expression(node.distance, Scope().within("a frame"))
        distance = casts.coerce(distance, type_, "implicit" if unit == "RANGE" else "assignment")
        return tree.FrameBound(distance.node, node.side > 0, at=node.at)

    # Names of result columns.

    def label(self, node: syntax.Node) -> str:
        """The name of the column of an analyzed expression without AS."""
        if isinstance(node, syntax.Collated | syntax.Subscript):
            return self.label(node.operand)
        weak = "case" if isinstance(node, syntax.Case) else "?column?"
        return self._own_label(node) or (node.type.name if isinstance(node, syntax.Cast) else weak)

    def _own_label(self, node: syntax.Node) -> str | None:
        match node:
            case syntax.ColumnName():
                return node.members[-1] if node.members else node.name
            case syntax.Call():
                return node.name
            case syntax.Cast() | syntax.Collated() | syntax.Subscript():
                return self._own_label(node.operand)
            case syntax.Case():
                return self._own_label(node.otherwise)
            case syntax.Subquery():
                return self._subquery_names[node.at] if node.kind == "value" else node.kind
        return "array" if isinstance(node, syntax.Array) else None


def shared(values: Sequence[Typed]) -> Type:
    """The common type of values from `casts.unified`. It keeps a modifier only if all share it."""
    types = {each.type for each in values}
    return types.pop() if len(types) == 1 else types.pop().bare


def sort_by(key: Typed, node: syntax.Sort) -> tree.Sort:
    return tree.Sort(casts.sortable(key), node.descending, node.nulls_first, at=node.at)


def with_base(node: syntax.Window, scope: Scope) -> syntax.Window:
    """A window with the clauses of the named one that it extends."""
    if node.base is None:
        return node
    base = scope.windows.get(node.base)
    if base is None:
        raise Invalid("42704", f'window "{node.base}" does not exist', node.at)
    if node.partition or (node.order and base.order) or (base.frame and node.is_enclosed):
        raise Invalid("42P20", f'cannot override a clause of window "{node.base}"', node.at)
    return replace(base, order=node.order or base.order, frame=node.frame or base.frame)


def _counted_row(node: syntax.Call, scope: Scope) -> list[Typed]:
    """The argument of `count(table.*)`, whose type does not matter. Empty for other calls."""
    match node:
        case syntax.Call("count", (syntax.ColumnName(str() as table, None),), distinct=False):
            if (found := scope.range(table)) is not None and found.row is not None:
                return [Typed(found.row, BOOL)]
    return []


def _undetermined(index: int, at: int) -> Invalid:
    return Invalid("42P18", f"could not determine data type of parameter ${index + 1}", at)


def _pairs(left: syntax.Row, right: syntax.Row) -> list[tuple[syntax.Node, syntax.Node]]:
    if len(left.items) != len(right.items):
        raise Invalid("42601", "unequal number of entries in row expressions", right.at)
    pairs = [*zip(left.items, right.items, strict=True)]
    if any(isinstance(each, syntax.Row) for pair in pairs for each in pair):
        raise unsupported("a row within a row", right.at)
    return pairs


def _compared_rows(name: str, left: syntax.Row, right: syntax.Row) -> syntax.Node:
    """A comparison of rows, as comparisons of their values."""
    compare, pairs = partial(syntax.Operator, at=left.at), _pairs(left, right)
    if name in ("=", "<>"):
        return syntax.Logic("AND" if name == "=" else "OR", tuple([compare(name, each) for each in pairs]))
    if name not in ("<", "<=", ">", ">="):
        raise Invalid("42883", f"operator {name} does not compare rows", left.at)
    found: syntax.Node = compare(name, pairs[-1])
    for pair in reversed(pairs[:-1]):
        found = syntax.Logic("OR", (compare(name[0], pair), syntax.Logic("AND", (compare("=", pair), found))))
    return syntax.Logic("AND", (compare(f"{name[0]}=", pairs[0]), found))  # An index can answer the first.
