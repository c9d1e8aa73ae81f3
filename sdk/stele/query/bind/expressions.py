"""Bind expressions: resolve their names, and give each part its type."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import reduce
from typing import Any

from msgspec import structs

from stele.query.bind import clauses, inference
from stele.query.bind.binder import Binder, Role
from stele.query.bind.checks import COMPARISONS
from stele.query.bind.declared_names import DeclaredNames
from stele.query.bind.inference import ARITHMETIC, common, computed, element_of, rows_of, type_of
from stele.query.bind.mistakes import is_ordering
from stele.query.bind.overloads import takes_query
from stele.query.bind.scope import Scope, key_slot
from stele.query.syntax import tree
from stele.query.syntax.comparisons import CHOOSING, is_one_parameter
from stele.query.syntax.tree import Node
from stele.query.values.functions import FUNCTIONS, OPTIONED
from stele.query.values.static_types import ANY, BOOL, INT, NUMBERS, STRING, Type
from stele.query.values.types import declared_kind

_ARGUMENTS = {"text": STRING, "whole": INT, "number": Type("FLOAT"), "time": Type("TIMESTAMP")}
_COLLECTIONS = ("ARRAY", "OBJECT")


class ExpressionBinder:
    """Makes resolved, typed copies of expressions, or raises QueryInvalid. `query` binds a subquery."""

    def __init__(self, binder: Binder, query: Callable[[Any, Scope], Node]) -> None:
        self._binder = binder
        self._names = DeclaredNames(binder)
        self.keys: list[Node] = []
        """The bound GROUP BY keys. During binding, a scope refers to a key by its index in this list."""

        self.parameters: dict[int, Type] = {}
        self._by_type: dict[type, Callable[[Any, Scope], Node]] = {
            tree.Path: self._path,
            tree.Collection: self._collection,
            tree.Object: self._object,
            tree.Operation: self._operation,
            tree.IsType: self._is_type,
            tree.Like: self._like,
            tree.In: self._in,
            tree.Case: self._case,
            tree.Cast: self._cast,
            tree.AsTime: self._as_time,
            tree.Call: self._call,
            tree.Aggregate: self._aggregate,
            tree.Window: self._window,
            tree.Select: query,
            tree.SetOperation: query,
            tree.WorkingTable: self._working_table,
        }

    def bound(self, node: Node, scope: Scope, role: Role = Role.VALUE) -> Node:
        if isinstance(node, tree.Literal_ | tree.Parameter):
            return node
        has_prefix = isinstance(node, tree.Path) and scope.hidden(node.root) is not None
        if not has_prefix and (slot := key_slot(node, scope)) is not None:
            return self.keys[slot]
        if isinstance(node, tree.Name):
            return self._names.name(node, scope, role)
        return self._by_type[type(node)](node, scope)

    def optional(self, node: Node | None, scope: Scope, expected: Type = ANY) -> Node | None:
        found = None if node is None else self.bound(node, scope)
        if found is not None:
            self.expect(found, expected)
            if expected is BOOL:
                self._check_argument(type_of(found), BOOL, "a condition", found)
        return found

    def expect(self, node: Node, expected: Type) -> None:
        """Infer the types of the parameters in `node` from its `expected` type."""
        match node:
            case tree.Collection():
                for each in node.items:
                    self.expect(each, expected.items or ANY)
            case tree.Object():
                for name, each in node.pairs:
                    self.expect(each, expected.fields.get(type_of(name).text or "", ANY))
            case tree.AsTime():
                self.expect(node.operand, expected)
            case tree.Parameter() if expected.kind not in ("ANY", "NULL"):
                self.parameters.setdefault(node.index, expected)

    # Operands that must have compatible types.

    def beside(self, types: Sequence[Type], node: Node, *, is_compared: bool, is_list: bool = False) -> None:
        """Check that operand types are compatible, and infer the types of `?` parameters among them.

        One operand's type is the reference for the others. A type from a table's schema is preferred.
        """
        known = [each for each in types if each.kind not in ("ANY", "NULL")]
        leading = max(known, key=lambda each: (each.is_declared, each.takes_texts), default=None)
        if leading is None or not self._binder.dialect.stores_as_texts:
            return
        for each in types:
            if each.parameter is not None:
                self.parameters.setdefault(each.parameter, leading)
            if self._binder.declarations and each is not leading:
                is_checked = is_compared and leading.is_declared
                self._binder.mistakes.beside(leading, each, node, is_compared=is_checked, is_list=is_list)

    def _compare(self, node: Node, first: Node, others: Sequence[Node], *, is_compared: bool = True) -> None:
        for each in others:
            self.beside([type_of(first), type_of(each)], node, is_compared=is_compared)

    def _alike(self, results: Sequence[Node], node: Node) -> tuple[list[Node], Type]:
        """Unify the possible results of CASE, COALESCE and the like. Return them and their type.

        If one result is a declared decimal or a time, the others are coerced to that type.
        """
        types = [*map(type_of, results)]
        self.beside(types, node, is_compared=False)
        leading = next((each for each in types if each.takes_texts), None)
        if leading is None or not self._binder.dialect.stores_as_texts:
            return [*results], common(types, converts=True)
        fits = [
            each.parameter is not None or common([leading, each], converts=True).takes_texts for each in types
        ]
        target = common([each for each, fit in zip(types, fits, strict=True) if fit], converts=True)
        coerced = [
            tree.Coerced(each, at=each.at, inferred=target)
            if fit and own.kind != "NULL" and not (own.is_declared and own.kind == target.kind)
            else each
            for each, own, fit in zip(results, types, fits, strict=True)
        ]
        return coerced, target if all(fits) else ANY

    def _text(self, node: Node) -> Node:
        """Make a number that was cast to DECIMAL keep its scale when it becomes a string."""
        given = type_of(node)
        if (
            not given.is_cast
            or not given.scale
            or given.kind == "DECIMAL"
            or not self._binder.dialect.formats_as_texts
        ):
            return node
        return tree.Coerced(node, at=node.at, inferred=Type("STRING", scale=given.scale))

    def _check_argument(self, given: Type, expected: Type, what: str, node: Node) -> None:
        """Report an argument of `what` whose type, known from a schema, cannot convert to `expected`."""
        is_wrong = given.kind in _COLLECTIONS or (
            expected.kind in NUMBERS if given.kind == "BOOL" else expected is BOOL
        )
        if given.is_declared and is_wrong and expected is not ANY:
            self._binder.mistakes.wrong_type(given, f"which {what} does not take", node)

    # Expressions.

    def _path(self, node: tree.Path, scope: Scope) -> Node:
        steps = [
            replace(each, key=self.bound(each.key, scope)) if isinstance(each, tree.Index) else each
            for each in node.steps
        ]
        return self._names.path(node, self.bound(node.root, scope, Role.PREFIX), steps, scope)

    def _working_table(self, node: tree.WorkingTable, scope: Scope) -> Node:
        return replace(node, inferred=Type("ARRAY", items=scope.working_table(node.recursion).type))

    def _collection(self, node: tree.Collection, scope: Scope) -> Node:
        items = tuple([self.bound(each, scope) for each in node.items])
        return replace(node, items=items, inferred=Type("ARRAY", items=common([*map(type_of, items)])))

    def _object(self, node: tree.Object, scope: Scope) -> Node:
        pairs = tuple([(self.bound(name, scope), self.bound(each, scope)) for name, each in node.pairs])
        fields = {text: type_of(each) for name, each in pairs if (text := type_of(name).text) is not None}
        inferred = inference.row(fields, () if len(fields) == len(pairs) else (ANY,))
        return replace(node, pairs=pairs, inferred=inferred)

    def _operation(self, node: tree.Operation, scope: Scope) -> Node:
        operator = node.operator
        if operator in ("AND", "OR"):
            # A GROUP BY key may be a prefix of the chain, so a grouped chain is not flattened.
            parts = node.operands if scope.grouped is not None else tree.chain(node)
            return reduce(
                lambda left, right: tree.Operation(operator, (left, right), at=node.at, inferred=BOOL),
                [self.optional(each, scope, BOOL) or each for each in parts],
            )
        if operator in COMPARISONS:
            for each in node.operands[1:]:
                self._names.note_comparison((node.operands[0], each), scope)
        operands = tuple([self.bound(each, scope) for each in node.operands])
        types = [*map(type_of, operands)]
        if operator in COMPARISONS:
            self._compare(node, operands[0], operands[1:], is_compared=operator != "IS DISTINCT FROM")
            for each in operands if is_ordering(node) else ():
                if isinstance(each, tree.Cast):
                    self._check_cast(each.inferred, type_of(each.operand), node)
        else:
            if operator in ("+", "-") and any(each.kind == "DATE" and each.is_declared for each in types):
                self.beside([each for each in types if each.parameter is None], node, is_compared=False)
            number = next((each for each in types if each.kind in NUMBERS), INT)
            expected = {"NOT": BOOL, "||": STRING}.get(operator, number)
            for each, given in zip(operands, types, strict=True):
                self.expect(each, expected)
                self._check_argument(given, expected, operator, node)
        operands = tuple(map(self._text, operands)) if operator == "||" else operands
        return replace(node, operands=operands, inferred=computed(operator, types))

    def _is_type(self, node: tree.IsType, scope: Scope) -> Node:
        return replace(node, operand=self.bound(node.operand, scope), inferred=BOOL)

    def _like(self, node: tree.Like, scope: Scope) -> Node:
        self._names.note_comparison((node.operand, node.pattern), scope)
        parts: Any = [
            self.optional(each, scope, STRING) for each in (node.operand, node.pattern, node.escape)
        ]
        self._check_argument(type_of(parts[0]), STRING, "LIKE", node)
        return tree.Like(*parts, at=node.at, inferred=BOOL)

    def _in(self, node: tree.In, scope: Scope) -> Node:
        self._names.note_comparison((node.operand, node.collection), scope)
        operand = self.bound(node.operand, scope)
        collection = self.bound(node.collection, scope, Role.COLLECTION)
        own, whole = type_of(operand), collection.inferred
        if isinstance(collection, tree.Parameter):
            self.expect(collection, ANY if own.kind == "ANY" else Type("ARRAY", items=own))
            self.beside([own, type_of(collection)], node, is_compared=True, is_list=True)
        elif isinstance(collection, tree.Collection):
            is_list = is_one_parameter(collection) and own.kind != "ARRAY"
            for each in collection.items:
                self.beside([own, type_of(each)], node, is_compared=True, is_list=is_list)
        elif whole.is_declared and whole.kind != "ARRAY":
            self._binder.mistakes.wrong_type(whole, "and IN needs an array: write =", node)
        elif element_of(collection).kind != "OBJECT":  # `SELECT *` may stand for its only column.
            self.beside([own, element_of(collection)], node, is_compared=True)
        return tree.In(operand, collection, at=node.at, inferred=BOOL)

    def _case(self, node: tree.Case, scope: Scope) -> Node:
        subject = self.optional(node.subject, scope)
        conditions = [self.bound(when, scope) for when, _ in node.branches]
        if subject is not None:
            self._compare(node, subject, conditions)
        given = [*[then for _, then in node.branches], *filter(None, [node.otherwise])]
        results, inferred = self._alike([self.bound(each, scope) for each in given], node)
        otherwise = None if node.otherwise is None else results.pop()
        branches = tuple(zip(conditions, results, strict=True))
        return tree.Case(subject, branches, otherwise, at=node.at, inferred=inferred)

    def _cast(self, node: tree.Cast, scope: Scope) -> Node:
        operand = self.bound(node.operand, scope)
        given = type_of(operand)
        inferred = inference.of_cast(node, given)
        self.expect(operand, Type(declared_kind(node.type), scale=inferred.scale))
        self._check_cast(inferred, given, node)
        return replace(
            node, operand=self._text(operand) if inferred.kind == "STRING" else operand, inferred=inferred
        )

    def _check_cast(self, target: Type, given: Type, node: Node) -> None:
        if self._binder.declarations and self._binder.dialect.stores_as_texts:
            self._binder.mistakes.beside(target, given, node, is_compared=False)

    def _as_time(self, node: tree.AsTime, scope: Scope) -> Node:
        operand = self.bound(node.operand, scope)
        given = type_of(operand)
        is_unknown = given.kind == "STRING" and given.text is None
        return replace(node, operand=operand, inferred=ANY if is_unknown else given)

    # Functions.

    def _call(self, node: tree.Call, scope: Scope) -> Node:
        name, role = node.function, Role.COLLECTION if takes_query(node) else Role.VALUE
        arguments = [self.bound(each, scope, role) for each in node.arguments]
        types = [*map(type_of, arguments)]
        if name == "NULLIF" and len(arguments) == 2:
            self._compare(node, arguments[0], arguments[1:])
            is_constant = types[0].text is not None or types[0].parameter is not None
            arguments, inferred = self._alike(arguments, node) if is_constant else (arguments, types[0])
        elif name in CHOOSING:
            arguments, inferred = self._alike(arguments, node)
        elif name.startswith("COLL_"):
            inferred = computed(name.removeprefix("COLL_"), [*map(rows_of, arguments)])
        else:
            function = OPTIONED[name](node.option) if name in OPTIONED else FUNCTIONS.get(name)
            kinds = () if function is None else function.kinds * (len(types) if function.any_number else 1)
            for each, given, kind in zip(arguments, types, kinds, strict=False):
                self.expect(each, _ARGUMENTS.get(kind, ANY))
                self._check_argument(given, _ARGUMENTS.get(kind, ANY), name, node)
            inferred = computed(name, types, node.option, _places(arguments))
            arguments = [*map(self._text, arguments)] if name == "CONCAT" else arguments
        return replace(node, arguments=tuple(arguments), inferred=inferred)

    def _aggregated(self, function: str, arguments: Sequence[Node], node: Node) -> Type:
        types = [*map(type_of, arguments)]
        if function in ARITHMETIC and types and types[0].is_declared and types[0].kind not in NUMBERS:
            self._binder.mistakes.wrong_type(types[0], f"which {function} does not take", node)
        return structs.replace(computed(function, types), text=None, parameter=None)

    def _aggregate(self, node: tree.Aggregate, scope: Scope) -> Node:
        argument = self.optional(node.argument, scope.ungrouped or scope)
        inferred = self._aggregated(node.function, [*filter(None, [argument])], node)
        return replace(node, argument=argument, inferred=inferred)

    def _window(self, node: tree.Window, scope: Scope) -> Node:
        arguments = [self.bound(each, scope) for each in node.arguments]
        for each in arguments[node.function != "NTILE" :][:1]:
            self.expect(each, INT)
        if node.function in ("LAG", "LEAD"):
            arguments[::2], inferred = self._alike(arguments[::2], node)
        else:
            inferred = self._aggregated(node.function, arguments, node)
        self.check_keys("ORDER BY", [each.expression for each in node.order], are_numbers_meant=False)
        self.check_keys("PARTITION BY", node.partition)
        return replace(
            node,
            arguments=tuple(arguments),
            partition=tuple([self.bound(each, scope) for each in node.partition]),
            order=self.sorts(node.order, scope),
            inferred=inferred,
        )

    def check_keys(self, clause: str, keys: Sequence[Node], *, are_numbers_meant: bool = True) -> None:
        """Refuse a constant key, as in `ORDER BY 'year'`, where a field is likely meant."""
        for each in keys:
            is_number = isinstance(each, tree.Literal_) and type(each.value) is int
            if clauses.is_constant(each) and not (is_number and are_numbers_meant):
                self._binder.mistakes.refuse(clauses.constant_key(clause), each)

    def sorts(self, order: Sequence[tree.Sort], scope: Scope) -> tuple[tree.Sort, ...]:
        return tuple([replace(each, expression=self.bound(each.expression, scope)) for each in order])


def _places(arguments: Sequence[Node]) -> int | None:
    """The decimal places of ROUND; None unless they are a literal."""
    match arguments:
        case [_]:
            return 0
        case [_, tree.Literal_(value=int() as places)]:
            return places
    return None
