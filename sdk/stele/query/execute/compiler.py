"""Compile expressions to closures: compiled once per plan, evaluated once per row."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
from dataclasses import replace
from functools import partial
from operator import itemgetter
from typing import Any, NamedTuple, TypeVar

from stele.query.bind import checks, overloads
from stele.query.bind.binder import Alias, Binder, Contested, Meaning, Role, WholeTable, not_grouped
from stele.query.bind.checks import NO_CONDITION, has_one_column
from stele.query.bind.dialect import Rewrite
from stele.query.bind.inference import type_of
from stele.query.bind.scope import Scope, Variable, key_slot, normal
from stele.query.errors import EvaluationFailed
from stele.query.execute.resolution import (
    DeadEnd,
    FieldName,
    Ranged,
    contested_value,
    converted,
    document_read,
    each_element,
    each_field,
    field_read,
    finder,
    followed,
    index_step,
    inner_or_outer,
    nothing,
    refusing,
    resolved_field,
    stored_only,
    table_prefix,
    table_value,
    through,
)
from stele.query.execute.routines import called
from stele.query.execute.run import Evaluate, Holds, Row, Rows, Run, Step, once_a_run
from stele.query.execute.sorting import SortKey, check_values
from stele.query.execute.strict import Strict
from stele.query.execute.tuple_sets import HASHED_BRANCHES_MIN, TupleSet
from stele.query.execute.type_checks import blame_of, may_misorder
from stele.query.syntax.comparisons import is_one_parameter, is_row
from stele.query.syntax.tree import (
    Aggregate,
    AsTime,
    Call,
    Case,
    Cast,
    Coerced,
    Collection,
    Each,
    Field,
    In,
    Index,
    IsType,
    Like,
    Literal_,
    Name,
    Node,
    Object,
    Operation,
    Parameter,
    Path,
    Select,
    SetOperation,
    Window,
    WorkingTable,
    chain,
    is_fixed_in_run,
)
from stele.query.values import like, operators, types
from stele.query.values.decimals import NUMBER_TYPES
from stele.query.values.functions import aggregate
from stele.query.values.model import (
    MISSING,
    Bag,
    Value,
    as_time,
    is_known,
    kind_of,
    object_of,
    plain,
    shown,
    unknown,
)
from stele.query.values.number_texts import check_extreme, check_pair
from stele.query.values.order import equals
from stele.query.values.static_types import coercion, with_scale
from stele.query.values.wrong_types import Comparisons, WrongValue, check_single, typed

_T = TypeVar("_T")

_FAILING = (Call, Case, Cast, In, Like, Object)
"""Node types whose run-time errors get a source position added. Operators are handled separately."""

_TESTS_OF_VALUES = ("NULL", "UNKNOWN", "TRUE", "FALSE")
"""The words after IS that ask for a value. The others ask for a document's shape, so no path fails there."""

_AGGREGATED_TYPES: dict[str, Container[type]] = {
    **dict.fromkeys(("SUM", "AVG"), NUMBER_TYPES),
    **dict.fromkeys(("ANY", "SOME", "EVERY"), (bool,)),
}


class Uses(NamedTuple):
    """Slots of a row that an expression reads, always or possibly.

    A field named without a variable is looked up in the documents of several variables.
    """

    certain: set[int]
    possible: set[int]

    def add(self, other: Uses) -> None:
        self.certain.update(other.certain)
        self.possible.update(other.possible)


def of_parts(parts: Sequence[Holds], *, is_any: bool = False) -> Holds:
    """Combine predicates with AND, or with OR if `is_any`.

    An error in one part is ignored if another part decides the result. So the order of the parts does not
    matter, nor whether an index leaves out rows.
    """

    def is_met(row: Row) -> bool:
        failed: EvaluationFailed | None = None
        for part in parts:
            try:
                if part(row) is is_any:
                    return is_any
            except EvaluationFailed as error:
                failed = failed or error
        if failed is not None:
            raise failed
        return not is_any

    return is_met


class Compiler:
    """Compiles bound expressions to functions of a row. `subquery` plans a nested query."""

    def __init__(
        self, binder: Binder, subquery: Callable[[Select | SetOperation, Scope, bool], Evaluate]
    ) -> None:
        self.binder = binder
        self.dialect = binder.dialect
        self._subquery = subquery
        self.uses = Uses(set(), set())
        self.sources: dict[tuple[int | None, int], Ranged] = {}
        """The planned FROM items, keyed by (offset in the SQL text, their variable's position in a row)."""

        self.feeds_order = False
        """Whether a result depends on the order of the rows of the query that is being planned."""

        self.strict = Strict(binder) if self.dialect.refuses_missing else None
        """The checks of strict mode, or None."""

        self._by_type: dict[type, Callable[[Any, Scope], Evaluate]] = {
            Literal_: self.literal,
            Parameter: self.parameter,
            Path: self.path,
            Collection: self.collection_of,
            Object: self.object,
            Operation: self.operation,
            IsType: self.is_type,
            Like: self.like,
            In: self.is_in,
            Case: self.case,
            Cast: self.cast,
            AsTime: self.as_time,
            Coerced: self.coerced,
            Call: self.call,
            Aggregate: self.aggregate,
            Window: self.window,
            Select: self.one_value,
            SetOperation: self.one_value,
            WorkingTable: lambda node, scope: self._slot(scope.working_table(node.recursion).slot),
        }

    def compile(self, node: Node, scope: Scope, role: Role = Role.VALUE) -> Evaluate:
        """Compile an expression to a function of a row. Raises QueryInvalid."""
        slot = key_slot(node, scope)
        if slot is not None:
            return self._slot(slot)
        if isinstance(node, Name):
            return self._name(node, self.binder.resolve(node, scope, role))
        found = self._by_type[type(node)](node, scope)
        if role is not Role.TERM and (nearest := overloads.rounding(self.binder, node)) is not None:
            found = converted(found, nearest)
        return self.located(found, node, scope) if isinstance(node, _FAILING) else found

    def tracked(
        self, node: Node, scope: Scope, compile_: Callable[[Any, Scope], Evaluate] | None = None
    ) -> tuple[Evaluate, Uses]:
        """Compile an expression, and return the slots that it and its subqueries read."""
        outer, self.uses = self.uses, Uses(set(), set())
        try:
            return (compile_ or self.compile)(node, scope), self.uses
        finally:
            outer.add(self.uses)
            self.uses = outer

    def located(self, evaluate: Evaluate, node: Node, scope: Scope) -> Evaluate:
        """Add the position of `node` to errors of its evaluation that have none."""

        def compute(row: Row) -> Value:
            try:
                return evaluate(row)
            except EvaluationFailed as error:
                raise self.placed(error, node, scope, row) from None

        return compute

    def placed(self, error: EvaluationFailed, node: Node, scope: Scope, row: Row) -> EvaluationFailed:
        """Add the position of `node`, and the document and field that it reads, to an error."""
        if error.is_placed:
            return error
        return self.binder.failed(f"{field_read(node, scope, row)}{error}", node)

    def _slot(self, slot: int) -> Evaluate:
        self.uses.certain.add(slot)
        self.uses.possible.add(slot)
        return itemgetter(slot)

    def operand(self, node: Node, scope: Scope) -> Evaluate:
        """Compile an operand so that it yields plain values, without Ion detail such as annotations."""
        return self.unwrapped(self.single(node, scope))

    def single(self, node: Node, scope: Scope) -> Evaluate:
        """Compile a scalar expression. A name that could be a field or a whole document means the field."""
        checks.check_column(self.binder, node)
        return self.compile(node, scope, Role.OPERAND)

    def sort_key(self, node: Node, scope: Scope, rows: Rows | None = None) -> SortKey:
        """As `compile`, for ORDER BY. An error names a document among the unsorted `rows`."""
        value = self.compile(node, scope)
        is_checked = may_misorder(self.binder, (node,), scope)
        blame = blame_of(self.binder, node, value, scope, rows) if is_checked else None
        return SortKey(value, self.dialect.sort_key, blame)

    def unwrapped(self, evaluate: Evaluate) -> Evaluate:
        return (lambda row: plain(evaluate(row))) if self.dialect.has_exact_values else evaluate

    def collection(self, node: Node, scope: Scope, *, is_tested: bool = False) -> Evaluate:
        """As `compile`, but a query yields all its rows; perhaps only one if it `is_tested` by EXISTS."""
        if isinstance(node, (Select, SetOperation)):
            return self._subquery(node, scope, is_tested)
        return self.compile(node, scope, Role.COLLECTION)

    def candidates(self, node: Node, scope: Scope) -> Evaluate:
        """As `collection`, for the right side of IN: a query with one column yields that column's values."""
        checks.check_candidates(self.binder, node, scope)
        found = self.collection(node, scope)
        if is_one_parameter(node):
            return converted(found, _members)
        if not checks.is_one_column(self.binder, node):
            return found
        return lambda row: [next(iter(each.values()), MISSING) for each in found(row)]

    def one_value(self, node: Select | SetOperation, scope: Scope) -> Evaluate:
        """Compile a scalar subquery: NULL without rows. Several rows count as a wrong type."""
        found = self.collection(node, scope)
        if not has_one_column(node):
            return found

        def only(row: Row) -> Value:
            values = found(row)
            if len(values) > 1:
                if self.dialect.refuses_wrong_types:
                    message = f"one value is needed here, and there are {len(values)} rows"
                    advice = "write IN, or add an aggregate, or ORDER BY and LIMIT 1"
                    raise self.binder.failed(f"{document_read(scope, row)}{message}: {advice}", node)
                return MISSING
            return next(iter(values[0].values()), MISSING) if values else None

        return only

    # Values.

    def literal(self, node: Literal_, scope: Scope) -> Evaluate:
        value = node.value
        return lambda row: value

    def parameter(self, node: Parameter, scope: Scope) -> Evaluate:
        index = node.index
        return lambda row: row[0].parameters[index]

    def collection_of(self, node: Collection, scope: Scope) -> Evaluate:
        for each in node.items:
            checks.check_text(self.binder, each, scope)
        items = [self.compile(each, scope) for each in node.items]
        if node.is_bag:
            return lambda row: Bag([item(row) for item in items])
        return lambda row: [item(row) for item in items]

    def object(self, node: Object, scope: Scope) -> Evaluate:
        for _, each in node.pairs:
            checks.check_text(self.binder, each, scope)
        pairs = [(self.compile(name, scope), self.compile(value, scope)) for name, value in node.pairs]

        def compute(row: Row) -> Value:
            return self.object_of(((name(row), value(row)) for name, value in pairs), node)

        return compute

    def object_of(self, pairs: Iterable[tuple[Value, Value]], node: Node) -> dict[str, Value]:
        """Build an object from (name, value) pairs. A pair with an unknown name is skipped."""
        fields = []
        for given, value in pairs:
            name = self.dialect.stored(given)
            if type(name) is str:
                fields.append((name, value))
            elif self.strict is not None or (self.dialect.refuses_wrong_types and is_known(name)):
                raise self.binder.failed("a field name must be text: write CAST(… AS STRING)", node)
        return object_of(fields)

    # Names and paths.

    def _name(self, node: Name, meaning: Meaning) -> Evaluate:
        match meaning:
            case Variable():
                return self._slot(meaning.slot)
            case Contested():
                self._slot(meaning.slot)
                return contested_value(self.binder, node, meaning)
            case WholeTable():
                return table_value(self.binder, node, meaning)
            case Alias():
                return self.compile(meaning.expression, meaning.scope)
        before, slots = self.uses, [each.slot for each in meaning.holders]
        before.add(Uses({slots[0]}, {*slots}))
        self.uses = Uses(set(), before.possible)  # The outer field's slots are possible uses only.
        outer = None if meaning.outer is None else self._name(node, meaning.outer)
        self.uses = before
        if outer is not None and meaning.name.outer is not None:
            found = inner_or_outer(self.binder, meaning, outer, self.sources)
        else:
            found = FieldName(self.binder, meaning, outer).evaluate()
        for each in meaning.holders:
            found = self.after_reading(Field(meaning.name, at=node.at), each, found, Scope(()))
        return found if self.strict is None else self.strict.field(found, slots, node)

    def after_reading(self, step: Node, holder: Variable, then: Evaluate, scope: Scope) -> Evaluate:
        """Wrap `then` to fail first if `step` means a column of `holder` whose value PartiQL misses."""
        if holder.source is None or not holder.source.inferred.unseen:
            return then
        read = self._step(replace(step, inferred=holder.source.inferred), scope, nothing)
        return lambda row: (read(plain(row[holder.slot]), row), then(row))[1]

    def path(self, node: Path, scope: Scope) -> Evaluate:
        is_checked = self.dialect.refuses_wrong_types
        return self._path(node, scope, refusing(self.binder, node, scope) if is_checked else nothing)

    def _path(self, node: Path, scope: Scope, dead_end: DeadEnd) -> Evaluate:
        is_resolved = isinstance(node.root, Name) and node.root.origin is not None
        if is_resolved and isinstance(node.steps[0], Field):
            name, holder = node.steps[0].name, scope.variable(node.root)
            if holder is None:
                raise self.binder.wrong(not_grouped(name), name)
            if len(node.steps) == 1 and self.strict is None and not node.steps[0].inferred.unseen:
                self._slot(holder.slot)
                return resolved_field(holder, name, dead_end)
        if isinstance(node.root, Name) and isinstance(node.steps[0], Field):
            checks.check_field(self.binder, node.root, node.steps[0].name, scope)
        root = self._root(node, scope)
        variable = scope.variable(node.root)
        if isinstance(node.root, Name):
            checks.check_renamed(self.binder, node.root, scope)
        absent = None if variable is not None and variable.may_be_unmatched else MISSING
        if variable is not None and variable.is_implied and not scope.in_from and not is_resolved:
            root = table_prefix(self.binder, root, node, variable)
        steps = [self._step(each, scope, dead_end) for each in node.steps]
        if self.strict is not None:
            steps = [self.strict.step(*each) for each in zip(steps, node.steps, strict=True)]
        if self.dialect.has_exact_values:
            steps = [through(each) for each in steps]
        return followed(node, root, steps, absent)

    def _root(self, node: Path, scope: Scope) -> Evaluate:
        """Compile the root of a path.

        In `FROM cars, cars.owners`, the second `cars` is the variable, because a table has no fields.
        """
        root = self.compile(node.root, scope, Role.PREFIX)
        if not scope.in_from or not isinstance(node.root, Name) or not isinstance(node.steps[0], Field):
            return root
        table, variable = scope.table(node.root), scope.variable(node.root)
        if table is None or variable is None:
            return root
        of_row = self._slot(variable.slot)
        return lambda row: root(row) if type(plain(row[0].tables[table])) is dict else of_row(row)

    def _step(self, node: Node, scope: Scope, dead_end: DeadEnd) -> Step:
        if isinstance(node, Field):
            find = finder(node.name)
            return stored_only(
                self.binder,
                node,
                lambda value, row: find(value) if type(value) is dict else dead_end(value, row, True),
            )
        if isinstance(node, Each):
            return each_field if node.of_object else each_element
        if not isinstance(node, Index):
            raise TypeError(f"a path cannot have {type(node).__name__}")
        step = index_step(self.binder, node, self.compile(node.key, scope), dead_end)
        return stored_only(self.binder, node, step)

    # Operators.

    def operation(self, node: Operation, scope: Scope) -> Evaluate:
        checks.check_comparison(self.binder, node, scope)
        logic = self._logic_of(node, scope)
        if logic is not None:
            return self._logic(*logic, scope)
        compile_ = self._term if overloads.is_arithmetic(node) else self.operand
        operands = [compile_(each, scope) for each in node.operands]
        if not overloads.is_arithmetic(node):
            operands = [_once_per_run(*each) for each in zip(operands, node.operands, strict=True)]
        if len(operands) == 1:
            return self.located(converted(operands[0], overloads.unary(self.binder, node)), node, scope)
        if node.operator == "BETWEEN":
            return self.located(self._between(node, scope, *operands), node, scope)
        left, right = operands
        if overloads.compares_values(self.binder, node, scope):
            return self._comparison(node, scope, left, right)
        compute = overloads.binary(self.binder, node, scope)
        if isinstance(node.operands[1], Literal_):
            constant = plain(node.operands[1].value)

            def with_constant(row: Row) -> Value:
                try:
                    return compute(left(row), constant)
                except EvaluationFailed as error:
                    raise self.placed(error, node, scope, row) from None

            return with_constant

        def with_both(row: Row) -> Value:
            try:
                return compute(left(row), right(row))
            except EvaluationFailed as error:
                raise self.placed(error, node, scope, row) from None

        return with_both

    def _term(self, node: Node, scope: Scope) -> Evaluate:
        """Compile an arithmetic operand without rounding: only the final result is rounded."""
        if overloads.is_arithmetic(node):
            return self.compile(node, scope, Role.TERM)
        return self.operand(node, scope)

    def _comparisons(self, operator: str, node: Operation, other: Node, scope: Scope) -> Comparisons:
        """The functions that compare the first operand of `node` with `other`."""
        found = overloads.comparisons(self.binder, operator, node)
        if operator not in ("=", "<>") and may_misorder(self.binder, (node.operands[0], other), scope):
            compute = found[str, str]

            def of_texts(left: str, right: str) -> Value:
                check_pair(left, right)
                return compute(left, right)

            found[str, str] = of_texts
        return found

    def _comparison(self, node: Operation, scope: Scope, left: Evaluate, right: Evaluate) -> Evaluate:
        by_types = self._comparisons(node.operator, node, node.operands[1], scope)
        constant = node.operands[1].value if isinstance(node.operands[1], Literal_) else None

        def compare(row: Row) -> Value:
            try:
                first, second = left(row), right(row) if constant is None else constant
                return by_types[type(first), type(second)](first, second)
            except EvaluationFailed as error:
                raise self.placed(error, node, scope, row) from None

        return compare

    def _between(
        self, node: Operation, scope: Scope, value: Evaluate, low: Evaluate, high: Evaluate
    ) -> Evaluate:
        """Compile BETWEEN. As with AND, an error in one bound is ignored if the other is not met."""
        _, least, most = node.operands
        compare = [
            (self._comparisons(operator, node, side, scope), bound)
            for operator, side, bound in ((">=", least, low), ("<=", most, high))
        ]

        def compute(row: Row) -> Value:
            given = value(row)
            found: Value = True
            failed: EvaluationFailed | None = None
            for by_types, bound in compare:
                try:
                    limit = bound(row)
                    found = operators.both(found, by_types[type(given), type(limit)](given, limit))
                except EvaluationFailed as error:
                    failed = failed or error
            if failed is not None and found is True:
                raise failed
            return found

        return compute

    def _logic_of(self, node: Node, scope: Scope) -> tuple[str, Sequence[Node]] | None:
        """Split an AND or OR chain into its operator and operands; None for other nodes."""
        if not isinstance(node, Operation) or node.operator not in ("AND", "OR"):
            return None
        # A GROUP BY key may be a prefix of the chain, so a grouped chain is not flattened.
        return node.operator, node.operands if scope.grouped is not None else chain(node)

    def tuple_set(self, branches: Sequence[Node], scope: Scope) -> TupleSet | None:
        """The branches of an OR as a set of tuples, if they are one."""
        is_allowed = Rewrite.TUPLE_SET in self.dialect.rewrites and scope.grouped is None
        return TupleSet.of(branches) if is_allowed else None

    def _deciding(
        self, operator: str, nodes: Sequence[Node], parts: Sequence[_T], scope: Scope
    ) -> Callable[[Row], Sequence[_T]] | None:
        """Compile the choice of the `parts` of a long OR that a row needs; None if it needs all."""
        found = (
            self.tuple_set(nodes, scope) if operator == "OR" and len(nodes) >= HASHED_BRANCHES_MIN else None
        )
        return None if found is None else found.deciding(partial(self.operand, scope=scope), parts)

    def _logic(self, operator: str, nodes: Sequence[Node], scope: Scope) -> Evaluate:
        """Compile AND or OR. An operand's error is ignored if another operand decides the result."""
        operands = [(self._truth(each, scope), each) for each in nodes]
        decided, combine = (False, operators.both) if operator == "AND" else (True, operators.either)
        combine = self.dialect.checked(combine, f"{operator} does not take values of these types")
        checks_all = self.dialect.refuses_ambiguity
        deciding = self._deciding(operator, nodes, operands, scope)

        def compute(row: Row) -> Value:
            value: Value = not decided
            failed: EvaluationFailed | None = None
            for operand, node in operands if deciding is None else deciding(row):
                found: Value = None
                try:
                    found = operand(row)
                    value = combine(value, found)
                except EvaluationFailed as error:
                    failed = failed or self.placed(error, node, scope, row)
                # Do not short-circuit a write: that could hide the missing comma in
                # `SET a = a - 100 AND b = 1`.
                if checks_all:
                    self._check_truth(found, node, scope, row)
                elif value is decided:
                    return value
            if failed is not None and value is not decided:
                raise failed
            return value

        return compute

    def _truth(self, node: Node, scope: Scope) -> Evaluate:
        """Check and compile an operand of AND or OR."""
        checks.check_condition(self.binder, node, scope)
        return self.operand(node, scope)

    def _check_truth(self, value: Value, node: Node, scope: Scope, row: Row) -> None:
        if not operators.is_truth(value):
            error = EvaluationFailed(NO_CONDITION.format(f"{shown(value)} is {kind_of(value)}"))
            raise self.placed(error, node, scope, row)

    def condition(self, node: Node, scope: Scope) -> Holds:
        """Compile a condition to a predicate on rows. NULL and MISSING count as false."""
        logic = None if key_slot(node, scope) is not None else self._logic_of(node, scope)
        if logic is None:
            return self._part(node, scope)
        operator, nodes = logic
        parts = [self.condition(each, scope) for each in nodes]
        if deciding := self._deciding(operator, nodes, parts, scope):
            return lambda row: of_parts(deciding(row), is_any=True)(row)
        return of_parts(parts, is_any=operator == "OR")

    def _part(self, node: Node, scope: Scope) -> Holds:
        """Compile a condition without AND or OR to a predicate that tests whether it is TRUE for a row."""
        truth = self._truth(node, scope)
        if not self.dialect.refuses_wrong_types or type_of(node).kind == "BOOL":
            return lambda row: truth(row) is True

        def is_met(row: Row) -> bool:
            value = truth(row)
            if type(value) is not bool:
                self._check_truth(value, node, scope, row)
            return value is True

        return is_met

    def is_type(self, node: IsType, scope: Scope) -> Evaluate:
        checks.check_sides(self.binder, (node.operand,), scope)
        has_type = types.has_type(node.type, node.arguments, separates_numbers=self.dialect.separates_numbers)
        is_guard = self.dialect.refuses_wrong_types and node.type not in _TESTS_OF_VALUES
        if is_guard and isinstance(node.operand, Path) and key_slot(node.operand, scope) is None:
            return converted(self._path(node.operand, scope, nothing), has_type)
        return converted(self.operand(node.operand, scope), has_type)

    def like(self, node: Like, scope: Scope) -> Evaluate:
        checks.check_comparison(self.binder, node, scope)
        parts = [node.operand, node.pattern, *([node.escape] if node.escape else [])]
        operands = [self.operand(each, scope) for each in parts]
        overload = overloads.matching(self.binder, node)
        if not all(isinstance(each, Literal_ | Parameter) for each in parts[1:]):
            return _applied(overload, operands)
        return _with_fixed_pattern(overload, operands)

    def is_in(self, node: In, scope: Scope) -> Evaluate:
        checks.check_comparison(self.binder, node, scope)
        members_of, has = overloads.membership(self.binder, node)
        operand = self.operand(node.operand, scope)
        if isinstance(node.collection, Collection) and not is_row(node.operand):
            values = [each.value for each in node.collection.items if isinstance(each, Literal_)]
            if len(values) == len(node.collection.items):
                constant = members_of(values)
                return lambda row: has(constant, operand(row))
        collection, uses = self.tracked(node.collection, scope, self.candidates)
        if scope.width > 1 and not any(0 < slot < scope.width for slot in uses.certain):
            collection = once_a_run(collection, scope.width)
        of_no_collection = self.dialect.checked(
            lambda value, found: None if found is None else unknown(found) or MISSING,
            "IN needs a collection",
        )

        whole = (
            ""
            if is_row(node.operand)
            else checks.instead_of_whole(self.binder, node.collection, scope, is_behind_in=True)
        )
        is_table = scope.table(node.collection) is not None
        may_be_whole = is_one_parameter(node.collection) and not is_row(node.operand)

        def is_among(row: Row) -> Value:
            value, elements = operand(row), collection(row)
            if not isinstance(elements, list):
                return of_no_collection(value, elements)
            if (
                may_be_whole
                and isinstance(value, list)
                and not any(isinstance(plain(each), list) for each in elements)
            ):
                return equals(value, elements)  # An array is compared with the list itself.
            if whole and (not is_table or type(elements) is Bag):  # A field of that name gives an array.
                check_single(value, elements, whole)
            run: Run = row[0]
            built: Any = run.built.get(is_among)
            if built is None or built.elements is not elements:
                built = run.built[is_among] = members_of(elements)
            return has(built, value)

        return is_among

    def case(self, node: Case, scope: Scope) -> Evaluate:
        if node.subject is not None:
            checks.check_keys(self.binder, (node.subject, *[when for when, _ in node.branches]), scope)
        compile_ = self.condition if node.subject is None else self.single
        branches = [(compile_(when, scope), self.compile(then, scope)) for when, then in node.branches]
        otherwise = self.compile(node.otherwise, scope) if node.otherwise else lambda row: None
        subject = None if node.subject is None else self.single(node.subject, scope)
        equal = self.dialect.equality()

        def compute(row: Row) -> Value:
            value = None if subject is None else subject(row)
            for when, then in branches:
                holds = when(row) if subject is None else equal(value, when(row))
                if holds is True:
                    return then(row)
            return otherwise(row)

        return compute

    def cast(self, node: Cast, scope: Scope) -> Evaluate:
        convert = overloads.conversion(self.binder, node)
        return converted(self.operand(node.operand, scope), convert)

    def as_time(self, node: AsTime, scope: Scope) -> Evaluate:
        return converted(self.single(node.operand, scope), as_time)

    def coerced(self, node: Coerced, scope: Scope) -> Evaluate:
        convert = coercion(node.inferred) or partial(with_scale, node.inferred.scale)
        if isinstance(node.operand, Literal_):
            return self.literal(Literal_(convert(node.operand.value)), scope)
        return converted(self.compile(node.operand, scope), convert)

    # Functions.

    def call(self, node: Call, scope: Scope) -> Evaluate:
        if node.routine is not None:
            return called(node.routine, [self.compile(each, scope) for each in node.arguments])
        if node.function == "TXID" and not node.arguments:
            return lambda row: row[0].context.transaction
        function = overloads.function_of(self.binder, node)
        overload = overloads.called(self.binder, node, function)
        if function.defaults_to_now and not node.arguments:
            return lambda row: overload.compute(row[0].context.now)
        of_query = partial(self.collection, is_tested=node.function == "EXISTS")
        compile_ = of_query if overloads.takes_query(node) else self.single
        if node.function in ("GREATEST", "LEAST") and may_misorder(self.binder, node.arguments, scope):
            overload = overload._replace(compute=_extreme(overload.compute, node.function == "GREATEST"))
        return _applied(overload, [compile_(each, scope) for each in node.arguments])

    def aggregated(self, function: str, argument: Evaluate, node: Node, scope: Scope) -> Evaluate:
        """Wrap an aggregate's argument to check each value's type, if the dialect does so."""
        if not self.dialect.refuses_wrong_types or function not in _AGGREGATED_TYPES:
            return argument
        fitting = _AGGREGATED_TYPES[function]
        check = typed(
            lambda value: aggregate(function, [value], distinct=False),
            f"{function} does not take values of these types",
        )

        def compute(row: Row) -> Value:
            value = argument(row)
            if type(value) not in fitting and is_known(value):
                try:
                    check(value)
                except EvaluationFailed as error:
                    raise self.placed(error, node, scope, row) from None
            return value

        return compute

    def aggregating(
        self, node: Aggregate, argument: Evaluate | None, scope: Scope, rows: Rows
    ) -> Callable[[list[Value], Row], Value]:
        """Compile an aggregate of `rows` to a function of a group's non-null values."""
        if (routine := node.routine) is not None:
            return lambda values, row: routine.compute(values)
        compute = overloads.aggregating(self.binder, node.function, node, distinct=node.distinct)
        if node.argument is None or argument is None:
            return lambda values, row: compute(values)
        given = node.argument.branches[0][1] if isinstance(node.argument, Case) else node.argument  # FILTER
        if node.function == "STRING_AGG" and isinstance(given, Collection):
            return self._with_order_check(compute, given.items, scope, rows)
        checks_texts = may_misorder(self.binder, (node.argument,), scope)
        compute = overloads.with_checks(self.binder, node.function, compute, checks_texts=checks_texts)
        blame = blame_of(self.binder, node.argument, argument, scope, rows)

        def checked(values: list[Value], row: Row) -> Value:
            try:
                return compute(values)
            except WrongValue as error:
                raise blame(error, row) from None

        return checked

    def _with_order_check(
        self, compute: Callable[[list[Value]], Value], parts: Sequence[Node], scope: Scope, rows: Rows
    ) -> Callable[[list[Value], Row], Value]:
        """Wrap STRING_AGG to check its ORDER BY. Its `parts` are the value, the delimiter and the keys."""
        keys = [(place, self.sort_key(each, scope, rows)) for place, each in enumerate(parts) if place > 1]

        def checked(values: list[Value], row: Row) -> Value:
            for place, key in keys:
                check_values([each[place] for each in values], key, row)
            return compute(values)

        return checked

    def aggregate(self, node: Aggregate, scope: Scope) -> Evaluate:
        slot = scope.aggregates.get(normal(node, scope.ungrouped or scope, is_exact=True))
        if slot is None:
            raise self.binder.wrong(
                f"{node.function} is allowed only in SELECT, HAVING and ORDER BY"
                + ("" if node.function == "STRING_AGG" else f"; for a collection, use COLL_{node.function}"),
                node,
            )
        return self._slot(slot)

    def window(self, node: Window, scope: Scope) -> Evaluate:
        slot = scope.windows.get(node)
        if slot is None:
            message = f"{node.function} with OVER belongs in SELECT or ORDER BY; filter it in an outer query"
            raise self.binder.wrong(message, node)
        return self._slot(slot)


def _once_per_run(evaluate: Evaluate, node: Node) -> Evaluate:
    """Evaluate an operand such as `DATE '2026-12-30' - INTERVAL '90 days'` once per run."""
    if not isinstance(node, (Call, Cast, Operation, AsTime, Coerced)) or not is_fixed_in_run(node):
        return evaluate

    def compute(row: Row) -> Value:
        built = row[0].built
        if compute not in built:
            built[compute] = evaluate(row)
        return built[compute]

    return compute


def _extreme(compute: Callable[..., Value], is_greatest: bool) -> Callable[..., Value]:
    """Wrap GREATEST or LEAST to refuse misordered numeric strings."""

    def checked(*values: Value) -> Value:
        found = compute(*values)
        check_extreme(found, values, is_greatest=is_greatest)
        return found

    return checked


def _members(items: list[Value]) -> Value:
    """The values for `IN (?)`: the parameter's elements if it is a list, otherwise just the parameter."""
    return plain(items[0]) if isinstance(plain(items[0]), list) else items


def _with_fixed_pattern(overload: overloads.Overload, given: Sequence[Evaluate]) -> Evaluate:
    """Compile LIKE with a constant pattern, which is validated and compiled once per run."""
    operand, convert = given[0], overload.conversions[0]
    pattern = [*map(converted, given[1:], overload.conversions[1:])]

    def compute(row: Row) -> Value:
        value, matches = operand(row), row[0].built.get(compute)
        if matches is not None and type(value) is str:
            return matches(value)
        rest = [each(row) for each in pattern]
        found = overload.compute(value if convert is None else convert(value), *rest)
        if type(found) is bool:
            row[0].built[compute] = like.matcher(*rest)
        return found

    return compute


def _applied(overload: overloads.Overload, given: Sequence[Evaluate]) -> Evaluate:
    compute, arguments = overload.compute, [*map(converted, given, overload.conversions)]
    if len(arguments) == 1:
        return converted(arguments[0], compute)
    return lambda row: compute(*[argument(row) for argument in arguments])
