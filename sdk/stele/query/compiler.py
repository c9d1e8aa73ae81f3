"""Compile expressions to closures: compiled once per plan, evaluated once per row."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from decimal import Decimal
from difflib import get_close_matches
from enum import Enum, auto
from functools import partial
from operator import itemgetter
from typing import Any, NamedTuple

from stele.query import like, operators, rows, types
from stele.query.comparisons import COMPARING, is_row
from stele.query.errors import EvaluationFailed, QueryInvalid
from stele.query.expressions import AGGREGATES
from stele.query.functions import FUNCTIONS, OPTIONED, Function, aggregate, aggregate_function
from stele.query.ion import read_fraction
from stele.query.names import fold
from stele.query.resolution import FieldName, Holder, finder, has_field, two_prefixes
from stele.query.run import UNBOUND, Run, Table, Unbound
from stele.query.schema import quoted
from stele.query.scope import Scope, Variable, with_fields
from stele.query.strict import Strict
from stele.query.tree import (
    Aggregate,
    AsTime,
    Call,
    Case,
    Cast,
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
    Window,
    chain,
    own_references,
)
from stele.query.values import (
    MISSING,
    Bag,
    Value,
    equals,
    is_known,
    is_number,
    kind_of,
    may_equal_key,
    object_of,
    order_key,
    plain,
    shown,
    written,
)
from stele.query.wrong_types import (
    Members,
    check_one_type,
    check_single,
    numeric,
    ordering,
    refuse_numeric,
    typed,
)

Row = tuple[Any, ...]
Evaluate = Callable[[Row], Value]
Holds = Callable[[Row], bool]

_TAKE_COLLECTIONS = frozenset(("EXISTS", "SIZE", "CARDINALITY"))
"""Functions whose argument may be a query, besides COLL_…."""

_OF_TIMES = frozenset(("DATE_ADD", "DATE_DIFF", "EXTRACT", "TO_STRING", "TO_TIMESTAMP"))
"""Functions that refuse literals of other types, such as the text '2026-12-24'. Others return MISSING."""

_COMPARING = frozenset(("=", "<>", "<", ">", "<=", ">=", "BETWEEN", "IS DISTINCT FROM"))
_ARITHMETIC = frozenset("+-*/%")
_CONVERTERS = {"time": operators.as_time, "text": operators.as_text, "whole": operators.as_whole}
"""How to convert a function's arguments, by their type, outside of ledgers of Amazon QLDB."""
_ORDERING = frozenset(("=", "<>", "<", ">", "<=", ">="))

_FAILING = (Call, Case, Cast, In, Like, Object)
"""Expressions whose evaluation can fail, besides operations."""

_NO_BOOLEAN = frozenset(("+", "-", "*", "/", "%", "||"))
"""Operators whose result is no operand of AND and OR."""

_NO_CONDITION = "a condition is needed here, and {} (in SET, a comma separates fields, not AND)"


class Role(Enum):
    """What a name is used as, which limits its meanings."""

    VALUE = auto()
    OPERAND = auto()
    """Of an operator, a function or SET: neither a whole document nor a table."""

    COLUMN = auto()
    """A column or aggregate of nothing else: not a name of the query around it."""

    ELEMENT = auto()
    """Of SELECT VALUE: as a column, and often a whole document."""

    COLLECTION = auto()
    """May be a table."""

    PREFIX = auto()
    """Of a path: a variable, if there is one."""


class Uses(NamedTuple):
    """Slots of a row that an expression reads, always or possibly.

    A field named without a variable is looked up in the documents of several variables.
    """

    certain: set[int]
    possible: set[int]


def once_a_run(evaluate: Evaluate, width: int) -> Evaluate:
    """Evaluate an expression only once per run, if possible.

    It must not depend on outer rows, which have this width.
    """

    def compute(row: Row) -> Value:
        run: Run = row[0]
        found = run.built.get(compute)
        if found is None:
            try:
                found = evaluate((run, *[UNBOUND] * (width - 1)))
            except Unbound:
                found = UNBOUND
            run.built[compute] = found = (found,)
        return evaluate(row) if found[0] is UNBOUND else found[0]

    return compute


def of_parts(parts: Sequence[Holds], *, is_any: bool = False) -> Holds:
    """Whether a row meets all parts of a condition, or any of them.

    A part that fails has no effect if another one decides the result. So the order of the parts does not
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
    """Compiles expressions. `text` is the statement, for the positions in errors."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.uses = Uses(set(), set())
        self.are_exact = False
        """Whether values may be of class Exact."""

        self.unreadable: frozenset[str] = frozenset()
        self.collection_tables: set[str] = set()
        """The tables that the statement may change, but not read."""

        self.fields_like_tables: set[int] = set()
        """The variables whose name an operator uses for the field of that name."""

        self.is_writing = False
        """Whether the statement writes: names and types are then checked more strictly.

        Not for Ion, so that applications of QLDB run unchanged.
        """

        self.edited: Callable[[object, Value, Value], Value] | None = None
        """As in `Literals`."""
        self.read_decimal: Callable[[str], Value] = read_fraction

        self.key_parameters: dict[int, bool] = {}
        """The parameters that are compared with the key of a document; True for a list of keys."""

        self.strict: Strict | None = None
        """The checks of strict mode; None in permissive mode."""

        self._by_type: dict[type, Callable[[Any, Scope], Evaluate]] = {
            Literal_: self.literal,
            Parameter: self.parameter,
            Name: self.name,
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
            Call: self.call,
            Aggregate: self.aggregate,
            Window: self.window,
        }

    def wrong(self, message: str, node: Node) -> QueryInvalid:
        return QueryInvalid(message, self.text, node.at)

    @property
    def checks_types(self) -> bool:
        """Whether a value of a wrong type is an error. Otherwise, the result is MISSING."""
        return self.is_writing or self.strict is not None

    def checked(self, compute: Callable[..., Value], message: str) -> Callable[..., Value]:
        """Wrap an operator or function.

        If types are checked, it fails with `message` for values of a wrong type.
        """
        return typed(compute, message) if self.checks_types else compute

    def comparing(self, compute: Callable[..., Value]) -> Callable[..., Value]:
        """Wrap an operator or function that compares its arguments.

        If types are checked, it fails for values of several types, which are never equal.
        """
        if not self.checks_types:
            return compute
        scalars_only, are_exact = not self.is_writing, self.are_exact

        def compare(*values: Value) -> Value:
            if len(set(map(type, values))) > 1:
                values = values if are_exact else (*operators.alike(*values),)
                check_one_type(values, scalars_only=scalars_only)
            return compute(*values)

        return compare

    def aggregating(self, function: str, node: Node, *, distinct: bool) -> Callable[[list[Value]], Value]:
        """An aggregate of known values, whose types `aggregated` has checked."""
        compute = partial(aggregate, function, distinct=distinct)
        if self.are_exact and function == "AVG":
            # With integers, the result would be a float.
            return lambda values: compute(
                [Decimal(each) if type(each) is int else each for each in map(plain, values)]
            )
        if function in ("SUM", "AVG") and not self.checks_types:
            return lambda values: self._certain(compute(values), values, node)
        if not self.is_writing or function not in ("MIN", "MAX"):
            return compute

        def compare(values: list[Value]) -> Value:
            self.check_one_type(values, node)
            return compute(values)

        return compare

    def _certain(self, found: Value, values: list[Value], node: Node) -> Value:
        """The result of a sum, which must not be missing because numbers are stored as text."""
        if found is MISSING:
            try:
                refuse_numeric(values)
            except EvaluationFailed as error:
                raise EvaluationFailed(str(error), self.text, node.at) from None
        return found

    def check_one_type(self, values: Iterable[Value], node: Node) -> None:
        """Raise EvaluationFailed for known values of several types. `node` compares them."""
        try:
            check_one_type(values)
        except EvaluationFailed as error:
            raise EvaluationFailed(str(error), self.text, node.at) from None

    def aggregated(self, function: str, argument: Evaluate, node: Node, scope: Scope) -> Evaluate:
        """The argument `node` of an aggregate."""
        if not self.checks_types:
            return argument
        check = typed(
            lambda value: aggregate(function, [value], distinct=False),
            f"{function} does not take values of these types",
        )

        def compute(row: Row) -> Value:
            value = argument(row)
            if is_known(value):
                check(value)
            return value

        return self.located(compute, node, scope)

    def compile(self, node: Node, scope: Scope) -> Evaluate:
        """Raises QueryInvalid."""
        slot = key_slot(node, scope)
        if slot is not None:
            return self._slot(slot)
        found = self._by_type[type(node)](node, scope)
        return self.located(found, node, scope) if isinstance(node, _FAILING) else found

    def tracked(
        self, node: Node, scope: Scope, compile_: Callable[[Any, Scope], Evaluate] | None = None
    ) -> tuple[Evaluate, Uses]:
        """As `compile`, and the slots that the expression uses.

        These include the slots of its subqueries.
        """
        outer, self.uses = self.uses, Uses(set(), set())
        try:
            return (compile_ or self.compile)(node, scope), self.uses
        finally:
            outer.certain.update(self.uses.certain)
            outer.possible.update(self.uses.possible)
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
        """The error of evaluating `node`, with its position and the document that it reads."""
        if error.is_placed:
            return error
        return EvaluationFailed(f"{_field_read(node, scope, row)}{error}", self.text, node.at)

    def _slot(self, slot: int) -> Evaluate:
        self.uses.certain.add(slot)
        self.uses.possible.add(slot)
        return itemgetter(slot)

    def operand(self, node: Node, scope: Scope) -> Evaluate:
        """As `compile`, for operands."""
        return self._plain(self.single(node, scope))

    def single(self, node: Node, scope: Scope) -> Evaluate:
        """As `compile`, where a name is that of a field rather than of a whole document."""
        return self._named(node, scope, Role.OPERAND)

    def column(self, node: Node, scope: Scope) -> Evaluate:
        """As `compile`, for a column or the argument of an aggregate."""
        return self._named(node, scope, Role.COLUMN)

    def element(self, node: Node, scope: Scope) -> Evaluate:
        """As `compile`, for SELECT VALUE."""
        return self._named(node, scope, Role.ELEMENT)

    def prefix(self, node: Node, scope: Scope) -> Evaluate:
        """As `compile`, for the beginning of a path."""
        return self._named(node, scope, Role.PREFIX)

    def _plain(self, evaluate: Evaluate) -> Evaluate:
        return (lambda row: plain(evaluate(row))) if self.are_exact else evaluate

    def collection(self, node: Node, scope: Scope) -> Evaluate:
        """As `compile`, but a query yields all its rows instead of a single value."""
        return self._named(node, scope, Role.COLLECTION)

    def candidates(self, node: Node, scope: Scope) -> Evaluate:
        """As `collection`, for the right side of IN."""
        return self.collection(node, scope)

    def whole(self, node: Node, scope: Scope, *, is_behind_in: bool = False) -> str:
        """What to write instead of whole documents or rows, which equal no single value; else empty."""
        variable = scope.variable(node) if isinstance(node, Name) else None
        if variable is None or variable.table is None or variable.is_implied or self.are_exact:
            return ""
        name = quoted(variable.name)
        return f"{name} is a whole document, which equals no single value: name a field, as in {name}.a"

    # Values.

    def literal(self, node: Literal_, scope: Scope) -> Evaluate:
        value = node.value
        return lambda row: value

    def parameter(self, node: Parameter, scope: Scope) -> Evaluate:
        index = node.index
        return lambda row: row[0].parameters[index]

    def collection_of(self, node: Collection, scope: Scope) -> Evaluate:
        for each in node.items:
            self.check_text(each, scope)
        items = [self.compile(each, scope) for each in node.items]
        if node.is_bag:
            return lambda row: Bag([item(row) for item in items])
        return lambda row: [item(row) for item in items]

    def object(self, node: Object, scope: Scope) -> Evaluate:
        for _, each in node.pairs:
            self.check_text(each, scope)
        pairs = [(self.compile(name, scope), self.compile(value, scope)) for name, value in node.pairs]

        def compute(row: Row) -> Value:
            return self.object_of(((name(row), value(row)) for name, value in pairs), node)

        return compute

    def object_of(self, pairs: Iterable[tuple[Value, Value]], node: Node) -> dict[str, Value]:
        """An object, without fields whose names are not strings."""
        fields = []
        for given, value in pairs:
            name = given if self.are_exact else operators.stored(given)
            if type(name) is str:
                fields.append((name, value))
            elif self.strict is not None:
                raise self.strict.failed("the name of a field is a text", node)
        return object_of(fields)

    def check_text(self, node: Node, scope: Scope, other: Node | None = None) -> None:
        """Refuse `"paid"`, which is a field, where the text 'paid' may be meant.

        In queries, it may be if the `other` side of a comparison is a field without quotes.
        """
        is_checked = self.is_writing or (not self.are_exact and _is_unquoted(other))
        if is_checked and isinstance(node, Name) and node.is_quoted and scope.variable(node) is None:
            fields = _fields_of(scope.documents()[0], node)
            text = node.text.replace("'", "''")
            message = f"\"{node.text}\" is the name of a field: write '{text}' for the text"
            raise self.wrong(f"{message}, or {fields} for the field" if fields else message, node)

    # Names and paths.

    def name(self, node: Name, scope: Scope, role: Role = Role.VALUE) -> Evaluate:
        """A variable, a field of documents, or a table (stele.query.resolution)."""
        table, variable = scope.table(node), scope.variable(node)
        if role is Role.COLLECTION and variable is None:
            self.check_table(node, scope.tables)
            if node.is_query and not node.scoped:
                name, fields = quoted(node.text), _fields_of(scope.documents()[0], node)
                message = f"{name} is a query of WITH: write (SELECT * FROM {name})"  # noqa: S608
                raise self.wrong(f"{message}, or {fields} for the field" if fields else message, node)
        # In `FROM Orders AS orders, orders.items` the second name is the first source's variable.
        is_variable = table != node.text and variable is not None and variable.name == node.text
        if table is not None and scope.in_from and not is_variable:
            return lambda row: row[0].table(table)
        if scope.is_hidden(node):
            raise self.wrong(_not_grouped(node), node)
        if variable is not None:
            inside = scope.documents_within(variable)
            if node.scoped or scope.in_from or role is Role.PREFIX or not (inside or variable.is_implied):
                self._check_single(node, variable, scope)
                return self._variable(node, variable, scope, role)
            if not variable.is_implied:
                return self._outer_variable(node, variable, inside, role)
        for each in scope.columns:
            if each.name is not None and node.matches(each.name.text):
                return self.compile(each.expression, replace(scope, columns=()))
        if node.scoped and table is None and not self.are_exact and not scope.in_from:
            raise self.wrong(
                f"there is no variable {quoted(node.text)}; a parameter is a question mark, ?", node
            )
        found = None if scope.in_from else self._field(node, scope, role)
        if found is not None:
            return found
        if table is not None:
            return self._whole_table(node, table, role)
        raise self.wrong(self._unknown(node, scope), node)

    def _whole_table(self, node: Name, table: str, role: Role) -> Evaluate:
        """A table as a value, which only a collection can be."""

        def compute(row: Row) -> Value:
            # A value given by a test may also be a number.
            if role is not Role.COLLECTION and isinstance(row[0].tables[table], Table):
                message = f"{quoted(table)} is a table, not a value: name a field, or write a subquery"
                raise EvaluationFailed(message, self.text, node.at)
            return row[0].table(table)

        return compute

    def _named(self, node: Node, scope: Scope, role: Role) -> Evaluate:
        """As `compile`, for a name in this role."""
        if isinstance(node, Name) and key_slot(node, scope) is None:
            return self.name(node, scope, role)
        return self.compile(node, scope)

    def _unknown(self, node: Name, scope: Scope) -> str:
        if node.text in self.unreadable:
            return f"you may write table {node.text!r}, but not read it"
        if scope.grouped is not None:
            return _not_grouped(node)
        known = [*scope.tables, *(each.name for level in scope.levels for each in level)]
        near = get_close_matches(node.text, known, 1)
        hint = f"; did you mean {near[0]}?" if near else ""
        if node.is_quoted and not near:
            hint = f"; a text is in single quotes, '{node.text}'"
        return f"there is no table {node.text!r}{hint}"

    def _check_single(self, node: Name, variable: Variable, scope: Scope) -> None:
        """Refuse a name that two sources of one FROM have."""
        level = next(each for each in scope.levels if variable in each)
        same = [each for each in level if each.is_named(node)]
        if len(same) > 1 and not variable.is_let and not scope.in_from:
            raise self.wrong(f"{node.text!r} is the name of two variables: rename one with AS or BY", node)

    def _variable(self, node: Name, variable: Variable, scope: Scope, role: Role) -> Evaluate:
        """A variable, unless its name can also mean a field of the documents beside it."""
        value = self._slot(variable.slot)
        is_document = variable.table is not None
        is_checked = self.is_writing or (is_document and role is Role.OPERAND)
        if node.scoped or scope.in_from or (variable.has_fields and role is Role.PREFIX) or not is_checked:
            return value
        name, find = quoted(node.text), finder(node)
        what = "the whole document" if is_document else "the variable"

        def message(holder: Variable) -> str:
            field = f"{quoted(holder.name)}.{name}"
            if self.is_writing and holder.key and node.matches(holder.key):
                way_out = f"write @{name}, or give the key another name"
                return f"{name} can mean the key or the field {field}: {way_out}"
            return f"{name} can mean {what} or the field {field}: write {field} or @{name}"

        if self.is_writing and is_document and role in (Role.OPERAND, Role.COLUMN):
            raise self.wrong(message(variable), node)
        beside = with_fields(next(each for each in scope.levels if variable in each))

        def compute(row: Row) -> Value:
            found = value(row)
            if found is UNBOUND:
                return found
            for each in beside:
                document = plain(row[each.slot]) if each.slot < len(row) else None
                field = find(document) if type(document) is dict else MISSING
                if field is not MISSING and order_key(field) != order_key(found):
                    raise EvaluationFailed(message(each), self.text, node.at)
            return found

        return compute

    def _outer_variable(
        self, node: Name, variable: Variable, inside: Sequence[Variable], role: Role
    ) -> Evaluate:
        """A variable of the query around this one, unless the name can also mean a field here."""
        name, own = quoted(node.text), quoted(inside[0].name)
        message = (
            f"{name} can mean the variable of the query around this one, or a field of {own}: write @{name} "
            f"or {own}.{name}"
        )
        if not self.are_exact or role in (Role.COLUMN, Role.ELEMENT):
            raise self.wrong(message, node)
        value, slots = self._slot(variable.slot), [each.slot for each in inside]
        is_there = has_field(node, is_writing=False)

        def compute(row: Row) -> Value:
            if any(slot < len(row) and is_there(plain(row[slot])) for slot in slots):
                raise EvaluationFailed(message, self.text, node.at)
            return value(row)

        return compute

    def _field(self, node: Name, scope: Scope, role: Role) -> Evaluate | None:
        """A field named without its table; None if no documents are in scope."""
        own, around = scope.documents()
        if not own:
            return None
        given = node
        others = () if around is None else around.documents()[0]
        if scope.grouped is not None:
            hint = f"; for the query around this one, write {_fields_of(others, node)}" if others else ""
            raise self.wrong(_not_grouped(node) + hint, node)
        is_column = role in (Role.COLUMN, Role.ELEMENT)
        if self.is_writing:
            self.check_single_holder(node, own, others)
        outer = None
        is_named = any(each.is_implied and each.is_named(node) for each in own)
        # The name of a table hides the same one of the query around.
        if (
            self.are_exact
            and around is not None
            and not is_column
            and not (is_named and around.variable(node))
        ):
            outer = self._outer_field(node, around, role)
        self.uses.certain.add(own[0].slot)
        self.uses.possible.update(each.slot for each in own)
        table = scope.table(node)
        holders = [Holder(each.name, each.slot, each.may_be_unmatched) for each in own]
        named = [
            pair for pair in zip(own, holders, strict=True) if pair[0].is_implied and pair[0].is_named(node)
        ]
        document = named[0][1] if named else None
        if self.is_writing and document is not None and (is_column or role is Role.VALUE):
            name, field = quoted(node.text), document.field(node)
            message = f"{name} can mean the whole document or the field {field}: write {field} or @{name}"
            raise self.wrong(message, node)
        if document is not None and role is Role.OPERAND:
            self.fields_like_tables.add(document.slot)
        if named and named[0][0].is_exact:
            node = replace(node, is_quoted=True)
        otherwise: tuple[Evaluate, str] | None = None
        if document is not None and role is not Role.OPERAND:
            otherwise = itemgetter(document.slot), f"the document, x in FROM {quoted(document.name)} AS x"
        elif table is not None and outer is None:
            # A value given by a test may also be a number.
            def of_table(row: Row) -> Value:
                is_meant = role is Role.COLLECTION or not isinstance(row[0].tables[table], Table)
                return row[0].table(table) if is_meant else MISSING

            otherwise = of_table, f"table {quoted(table)}"
        found = FieldName(
            node,
            self.text,
            holders,
            outer=outer,
            document=document,
            otherwise=otherwise,
        ).evaluate()
        if self.is_writing and others and (document is None or role is Role.OPERAND):
            found = self._certain_field(found, given, _fields_of((*own, *others), given))
        return found if self.strict is None else self.strict.field(found, [each.slot for each in own], node)

    def _certain_field(self, evaluate: Evaluate, node: Name, fields: str) -> Evaluate:
        """Fail for a document without the field: the name may mean one of the query around.

        SQL decides this by the columns of the tables, and documents have none.
        """
        name = quoted(node.text)
        message = f"{name} can mean two fields, because a document has none of this name: write {fields}"

        def certain(row: Row) -> Value:
            found = evaluate(row)
            if found is MISSING:
                raise EvaluationFailed(message, self.text, node.at)
            return found

        return certain

    def check_single_holder(
        self, node: Name, own: Sequence[Variable], others: Sequence[Variable] = ()
    ) -> None:
        """Refuse a field without a prefix in a query with several tables, in statements that write.

        `others` are the tables of the query around.
        """
        if len(own) > 1:
            fields = _fields_of((*own, *others), node)
            raise self.wrong(f"{quoted(node.text)} can mean {fields}: write which", node)

    def check_table(self, name: Name, tables: Iterable[str]) -> None:
        """Refuse the name of a table in another case if several tables have it."""
        same = [each for each in tables if name.matches(each)]
        self.collection_tables.update(same)
        if len(same) > 1 and name.text not in same:
            names = " and ".join(map(quoted, same))
            raise self.wrong(f"tables {names} differ only in case: write the exact name of one", name)

    def _outer_field(self, node: Name, around: Scope, role: Role) -> Evaluate | None:
        """The meaning of a name in the enclosing query, if it has one."""
        if not around.documents()[0] and around.variable(node) is None:
            return None
        before, self.uses = self.uses, Uses(set(), set())
        try:
            found = self.name(node, around, role)
            before.possible.update(self.uses.possible)
        except QueryInvalid:
            return None
        finally:
            self.uses = before
        return found

    def check_prefix(self, table: Name, field: str, scope: Scope) -> None:
        """Refuse `table.field` if that table is not in FROM, in statements that write.

        It would be part of a field `table`, and missing.
        """
        found = scope.table(table)
        if (
            not self.is_writing
            or found is None
            or scope.is_hidden(table)
            or key_slot(table, scope) is not None
        ):
            return
        variables = [each for level in scope.levels for each in level]
        columns = [each.name.text for each in scope.columns if each.name is not None]
        # With QLDB's exact names of tables, `status` is a field of `Status`.
        if any(table.matches(each) for each in (*columns, *[each.name for each in variables])):
            return
        name, own = quoted(table.text), scope.documents()[0]
        aliases = [
            each.name for each in variables if each.table is not None and scope.table(each.table) == found
        ]
        message = f"table {name} is not in FROM"
        if aliases:
            message = (
                f"table {name} has the alias {quoted(aliases[0])} here: write {quoted(aliases[0])}.{field}"
            )
        if own:
            message += f"; for a field {name}, write {quoted(own[0].name)}.{name}.{field}"
        raise self.wrong(message, table)

    def check_field(self, table: Name, field: Name, scope: Scope) -> None:
        """Refuse `table.field` if it can mean something else, in statements that write."""
        self.check_prefix(table, quoted(field.text), scope)
        variable = scope.variable(table)
        if self.is_writing and variable is not None and variable.key and field.matches(variable.key):
            raise self.wrong(
                f"{quoted(table.text)}.{quoted(field.text)} can mean the document's key or a field: write "
                f"@{quoted(variable.key)} for the key; for the field, give the key another name, as in BY k",
                table,
            )

    def path(self, node: Path, scope: Scope) -> Evaluate:
        if isinstance(node.root, Name) and isinstance(node.steps[0], Field):
            self.check_field(node.root, node.steps[0].name, scope)
        root = self._root(node, scope)
        variable = scope.variable(node.root) if isinstance(node.root, Name) else None
        if variable is None and isinstance(node.root, Name) and not scope.in_from and not self.are_exact:
            self._check_renamed(node.root, scope)
        absent = None if variable is not None and variable.may_be_unmatched else MISSING
        if variable is not None and variable.is_implied and not scope.in_from:
            root = self._of_table(root, node, variable)
        steps = [self._step(each, scope) for each in node.steps]
        if self.strict is not None:
            steps = [self.strict.step(step, tree) for step, tree in zip(steps, node.steps, strict=True)]
        if self.are_exact:
            steps = [_through(each) for each in steps]
        first_each = next((n for n, each in enumerate(node.steps) if isinstance(each, Each)), len(steps))
        before, behind = steps[:first_each], list(zip(node.steps, steps, strict=True))[first_each:]

        def one(row: Row) -> Value:
            value = root(row)
            if value is None and before:
                return absent
            for step in before:
                value = step(value, row)
            return value

        def many(row: Row) -> Value:
            values = [one(row)]
            for tree, step in behind:
                if isinstance(tree, Each):
                    values = [inner for value in values for inner in step(value, row)]
                else:
                    values = [step(value, row) for value in values]
            return Bag(values)

        return many if behind else one

    def _check_renamed(self, name: Name, scope: Scope) -> None:
        """Refuse a table's name where it has another one, because its documents rarely have such a field."""
        for each in scope.levels[0] if scope.levels else ():
            if each.table is not None and each.table.matches(name.text):
                new = quoted(each.name)
                field = f"{new}.{name.text}.…"
                raise self.wrong(
                    f"{name.text} is called {new} here: write {new}.…, or {field} for its field", name
                )

    def _of_table(self, root: Evaluate, node: Path, variable: Variable) -> Evaluate:
        """The document of a table whose name begins a path.

        Refuses a name that can also mean a field of the document.
        """
        table, first = node.root, node.steps[0]
        if not isinstance(table, Name) or not isinstance(first, Field) or variable.is_named(first.name):
            return root
        table = replace(table, is_quoted=table.is_quoted or variable.is_exact)
        is_there, find = has_field(table, is_writing=self.is_writing), finder(table)
        has_part = has_field(first.name, is_writing=self.is_writing)

        def compute(row: Row) -> Value:
            value = root(row)
            document = plain(value)
            if is_there(document) and has_part(plain(find(document))):
                raise EvaluationFailed(two_prefixes(table, first.name), self.text, node.at)
            return value

        return compute

    def _root(self, node: Path, scope: Scope) -> Evaluate:
        """In `FROM cars, cars.owners`, the second `cars` is the variable: a table has no fields."""
        root = self.prefix(node.root, scope)
        if not scope.in_from or not isinstance(node.root, Name) or not isinstance(node.steps[0], Field):
            return root
        table, variable = scope.table(node.root), scope.variable(node.root)
        if table is None or variable is None:
            return root
        of_row = self._slot(variable.slot)
        return lambda row: root(row) if type(plain(row[0].tables[table])) is dict else of_row(row)

    def _step(self, node: Node, scope: Scope) -> Callable[[Value, Row], Value]:
        if isinstance(node, Field):
            find = finder(node.name)
            return lambda value, row: find(value) if type(value) is dict else MISSING
        if isinstance(node, Each):
            return _fields if node.of_object else _elements
        if not isinstance(node, Index):
            raise TypeError(f"a path cannot have {type(node).__name__}")
        key = self.compile(node.key, scope)
        # Any other expression is the place in an array, so that its type does not depend on the data.
        names_field = isinstance(node.key, (Literal_, Parameter, Cast))
        if not isinstance(node.key, Literal_):
            key = _converted(key, operators.as_whole)

        def at(value: Value, row: Row) -> Value:
            place = key(row)
            if type(value) is dict and type(place) is str and names_field:
                return value.get(place, MISSING)
            if type(value) is list and type(place) is int:
                return value[place] if 0 <= place < len(value) else MISSING
            if self.is_writing and not names_field and type(value) in (dict, list) and is_known(place):
                message = "an array takes a whole number in […], an object a text: write [CAST(… AS STRING)]"
                raise EvaluationFailed(message, self.text, node.at)
            return MISSING

        return at

    # Operators.

    def _check_keys(self, operands: Sequence[Node], scope: Scope, *, has_list: bool = False) -> None:
        """Refuse to compare a document's key with anything but text, because no key would be found."""
        names = [scope.variable(each) for each in operands if isinstance(each, Name)]
        if self.are_exact or not any(each is not None and each.is_key for each in names):
            return
        for operand in operands:
            for each in operand.items if isinstance(operand, Collection) else (operand,):
                if isinstance(each, Parameter):
                    self.key_parameters[each.index] = has_list and each is operands[-1]
                elif isinstance(each, Literal_) and not may_equal_key(each.value):
                    raise self.wrong(f"keys are text: write '{written(each.value)}' in quotes", each)

    def _check_parameter(self, left: Node, right: Node) -> None:
        """Refuse `id = @id`, which compares a value with itself: other databases have such parameters."""
        if (
            isinstance(left, Name)
            and isinstance(right, Name)
            and left.scoped != right.scoped
            and left.text.casefold() == right.text.casefold()
            and not self.are_exact
        ):
            name = quoted(left.text)
            message = f"{name} is compared with itself, @{name}; a parameter is a question mark, ?"
            raise self.wrong(message, right)

    def _check_sides(self, operands: Sequence[Node], scope: Scope) -> None:
        """Refuse to compare fields without a prefix in a subquery, because one may be of the outer query.

        Other fields are checked in statements that write (`_certain_field`).
        """
        own, around = scope.documents()
        others = () if around is None else around.documents()[0]
        if self.are_exact or scope.grouped is not None or not others:
            return
        unclear: list[Name] = []
        sides = 0
        for operand in operands:
            references = [*own_references(operand)]
            sides += bool(references)
            for each in references:
                root = each.root if isinstance(each, Path) else each
                if not isinstance(root, Name) or key_slot(each, scope) is not None or scope.is_hidden(root):
                    return
                variable = scope.variable(root)
                if variable is None or (root is each and variable.is_implied and not root.scoped):
                    unclear.append(root)
                elif variable.slot < own[0].slot:
                    return
        if unclear and sides > 1:
            fields = ", and ".join([_fields_of((*own, *others), each) for each in dict.fromkeys(unclear)])
            message = f"a comparison in a subquery needs to say whose fields it means: write {fields}"
            raise self.wrong(message, unclear[0])

    def operation(self, node: Operation, scope: Scope) -> Evaluate:
        if node.operator in _COMPARING:
            self._check_keys(node.operands, scope)
            for each in node.operands[1:]:
                self.check_text(each, scope, node.operands[0])
                self._check_sides((node.operands[0], each), scope)
                self._check_parameter(node.operands[0], each)
        logic = self._logic_of(node, scope)
        if logic is not None:
            return self._logic(*logic, scope)
        operands = [self.operand(each, scope) for each in node.operands]
        if len(operands) == 1:
            (operand,) = operands
            if node.operator == "NOT":
                negate = self._operator(operators.negate, node)
                return self.located(lambda row: negate(operand(row)), node, scope)
            minus = self._operator(operators.BINARY[node.operator], node)
            minus = minus if self.are_exact or self.checks_types else numeric(minus)
            return self.located(lambda row: minus(0, operand(row)), node, scope)
        if node.operator == "BETWEEN":
            return self.located(self._between(node, scope, *operands), node, scope)
        left, right = operands
        compute = self._binary(node, scope)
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

    def _binary(self, node: Operation, scope: Scope) -> Callable[..., Value]:
        """An operator with two operands."""
        operator = node.operator
        if self.are_exact:
            return self._operator(operators.BINARY[operator], node)
        if operator in _ORDERING and any(map(is_row, node.operands)):
            return self._operator(rows.comparison(operator, self._equal()), node)
        if operator == "||" and all(isinstance(each, Literal_) for each in node.operands):
            for each in node.operands:
                if isinstance(each, Literal_) and (type(each.value) is bool or is_number(each.value)):
                    raise self.wrong("|| takes texts: write the whole in quotes", each)
        if operator in _COMPARING and any(wholes := [self.whole(each, scope) for each in node.operands]):
            return _of_values(self._operator(operators.OF_JSON[operator], node), max(wholes))
        is_constant = operator == "/" and all(
            isinstance(each, Literal_) and type(each.value) is int for each in node.operands
        )
        compute = self._operator((operators.BINARY if is_constant else operators.OF_JSON)[operator], node)
        if operator in _ARITHMETIC and not self.checks_types:
            return numeric(compute)
        if operator in ("=", "<>"):
            return self.comparing(compute)
        return self._ordering(compute, node.operands, scope) if operator in _ORDERING else compute

    def _ordering(
        self, compare: Callable[..., Value], sides: Sequence[Node], scope: Scope
    ) -> Callable[..., Value]:
        """If types are checked, refuse numbers that are stored as text, unless a side is known to be text."""
        if self.are_exact or not self.checks_types:
            return compare
        for each in sides:
            variable = scope.variable(each) if isinstance(each, Name) else None
            is_key = variable is not None and variable.is_key
            if is_key or (isinstance(each, Cast) and type(types.example(each.type)) is str):
                return compare
        return ordering(compare)

    def _equal(self) -> Callable[[Value, Value], Value]:
        """`=` for the values of rows, which may be texts and times."""
        return self.comparing(operators.same)

    def _between(
        self, node: Operation, scope: Scope, value: Evaluate, low: Evaluate, high: Evaluate
    ) -> Evaluate:
        """BETWEEN. As with AND, a bound that fails has no effect if the other one is not met."""
        found = operators.BINARY if self.are_exact else operators.OF_JSON
        operand, least, most = node.operands
        compare = [
            (self._ordering(self._operator(found[operator], node), (operand, side), scope), bound)
            for operator, side, bound in ((">=", least, low), ("<=", most, high))
        ]

        def compute(row: Row) -> Value:
            given = value(row)
            found: Value = True
            failed: EvaluationFailed | None = None
            for is_within, bound in compare:
                try:
                    found = operators.both(found, is_within(given, bound(row)))
                except EvaluationFailed as error:
                    failed = failed or error
            if failed is not None and found is True:
                raise failed
            return found

        return compute

    def _operator(self, compute: Callable[..., Value], node: Operation) -> Callable[..., Value]:
        return self.checked(compute, f"{node.operator} does not take values of these types")

    def _logic_of(self, node: Node, scope: Scope) -> tuple[str, Sequence[Node]] | None:
        """The operator and the operands of AND and OR."""
        if not isinstance(node, Operation) or node.operator not in ("AND", "OR"):
            return None
        # GROUP BY may have an expression that is the beginning of the chain.
        return node.operator, node.operands if scope.grouped is not None else chain(node)

    def _logic(self, operator: str, nodes: Sequence[Node], scope: Scope) -> Evaluate:
        """AND and OR. An operand that fails has no effect if another one decides the result."""
        operands = [(self._truth(each, scope), each) for each in nodes]
        decided, combine = (False, operators.both) if operator == "AND" else (True, operators.either)
        combine = self.checked(combine, f"{operator} does not take values of these types")
        is_writing = self.is_writing

        def compute(row: Row) -> Value:
            value: Value = not decided
            failed: EvaluationFailed | None = None
            for operand, node in operands:
                found: Value = None
                try:
                    found = operand(row)
                    value = combine(value, found)
                except EvaluationFailed as error:
                    failed = failed or self.placed(error, node, scope, row)
                # In `SET a = a - 100 AND b = 1`, the comma is missing, although FALSE would decide.
                if is_writing:
                    self._check_truth(found, node, scope, row)
                elif value is decided:
                    return value
            if failed is not None and value is not decided:
                raise failed
            return value

        return compute

    def _truth(self, node: Node, scope: Scope) -> Evaluate:
        """An operand of AND and OR."""
        if isinstance(node, (Name, Path)):
            self._check_sides((node,), scope)
        is_value = (isinstance(node, Operation) and node.operator in _NO_BOOLEAN) or (
            isinstance(node, Literal_) and not operators.is_truth(plain(node.value))
        )
        if self.is_writing and is_value:
            raise self.wrong(_NO_CONDITION.format("this is a value"), node)
        return self.operand(node, scope)

    def _check_truth(self, value: Value, node: Node, scope: Scope, row: Row) -> None:
        if not operators.is_truth(value):
            error = EvaluationFailed(_NO_CONDITION.format(f"{shown(value)} is {kind_of(value)}"))
            raise self.placed(error, node, scope, row)

    def condition(self, node: Node, scope: Scope) -> Holds:
        """Whether a row meets a condition. It does not if the value is NULL or MISSING."""
        logic = None if key_slot(node, scope) is not None else self._logic_of(node, scope)
        if logic is None:
            return self._part(node, scope)
        operator, nodes = logic
        return of_parts([self.condition(each, scope) for each in nodes], is_any=operator == "OR")

    def _part(self, node: Node, scope: Scope) -> Holds:
        """As `condition`, for a part without AND and OR."""
        truth = self._truth(node, scope)
        if not self.is_writing:
            return lambda row: truth(row) is True

        def is_met(row: Row) -> bool:
            value = truth(row)
            self._check_truth(value, node, scope, row)
            return value is True

        return is_met

    def is_type(self, node: IsType, scope: Scope) -> Evaluate:
        self._check_sides((node.operand,), scope)
        operand, has_type = (
            self.operand(node.operand, scope),
            types.has_type(node.type, node.arguments, is_ion=self.are_exact),
        )
        return lambda row: has_type(operand(row))

    def like(self, node: Like, scope: Scope) -> Evaluate:
        self._check_keys((node.operand, node.pattern), scope)
        self.check_text(node.pattern, scope, node.operand)
        self._check_parameter(node.operand, node.pattern)
        self._check_sides((node.operand, node.pattern), scope)
        parts = [node.operand, node.pattern, *([node.escape] if node.escape else [])]
        matches = Function(
            lambda text, pattern, escape=None: like.matcher(pattern, escape)(text), ("text",) * 3, 2
        )
        compare = self.checked(matches, "LIKE takes texts")
        arguments = [self.operand(each, scope) for each in parts]
        if not self.are_exact and not isinstance(node.operand, Literal_):
            arguments[0] = _converted(arguments[0], operators.as_text)
        if self.is_writing and node.escape is None:
            arguments[1] = _converted(arguments[1], _without_backslashes)
        return lambda row: compare(*[argument(row) for argument in arguments])

    def is_in(self, node: In, scope: Scope) -> Evaluate:
        self._check_keys((node.operand, node.collection), scope, has_list=True)
        for each in node.collection.items if isinstance(node.collection, Collection) else ():
            self.check_text(each, scope, node.operand)
            self._check_parameter(node.operand, each)
        is_table = isinstance(node.collection, Name) and scope.table(node.collection) is not None
        self._check_sides((node.operand,) if is_table else (node.operand, node.collection), scope)
        has: Callable[[Any, Value], Value] = Members.has
        if self.checks_types:
            has = partial(Members.has_of_one_type, scalars_only=not self.is_writing)
        operand = self.operand(node.operand, scope)
        if isinstance(node.collection, Collection) and not is_row(node.operand):
            values = [each.value for each in node.collection.items if isinstance(each, Literal_)]
            if len(values) == len(node.collection.items):
                constant = Members(values, have_texts=not self.are_exact)
                return lambda row: has(constant, operand(row))
        collection, uses = self.tracked(node.collection, scope, self.candidates)
        if scope.width > 1 and not any(0 < slot < scope.width for slot in uses.certain):
            collection = once_a_run(collection, scope.width)
        of_no_collection = self.checked(
            lambda value, found: None if found is None else operators.unknown(found) or MISSING,
            "IN needs a collection",
        )

        whole = "" if is_row(node.operand) else self.whole(node.collection, scope, is_behind_in=True)
        members_of: Callable[[list[Value]], Any] = partial(Members, have_texts=not self.are_exact)
        if is_row(node.operand) and not self.are_exact:
            members_of, has = rows.RowMembers, partial(_has_row, equal=self._equal())

        def is_among(row: Row) -> Value:
            value, elements = operand(row), collection(row)
            if not isinstance(elements, list):
                return of_no_collection(value, elements)
            if whole and (not is_table or type(elements) is Bag):  # A field has an array.
                check_single(value, elements, whole)
            run: Run = row[0]
            members: Any = run.built.get(is_among)
            if members is None or members.elements is not elements:
                members = run.built[is_among] = members_of(elements)
            return has(members, value)

        return is_among

    def case(self, node: Case, scope: Scope) -> Evaluate:
        if node.subject is not None:
            self._check_keys((node.subject, *[when for when, _ in node.branches]), scope)
        compile_ = self.condition if node.subject is None else self.single
        branches = [(compile_(when, scope), self.compile(then, scope)) for when, then in node.branches]
        otherwise = self.compile(node.otherwise, scope) if node.otherwise else lambda row: None
        subject = None if node.subject is None else self.single(node.subject, scope)
        equal = self.comparing(equals if self.are_exact else operators.same)

        def compute(row: Row) -> Value:
            value = None if subject is None else subject(row)
            for when, then in branches:
                holds = when(row) if subject is None else equal(value, when(row))
                if holds is True:
                    return then(row)
            return otherwise(row)

        return compute

    def cast(self, node: Cast, scope: Scope) -> Evaluate:
        if node.type in ("NULL", "MISSING"):
            raise self.wrong(f"nothing can be cast to {node.type}", node)
        if node.type in ("DECIMAL", "NUMERIC") and node.arguments:
            precision, scale = (*node.arguments, 0)[:2]
            if not precision >= 1 or scale > precision:
                raise self.wrong(f"{node.type} needs a precision of at least 1, and a scale within it", node)
        operand = self.operand(node.operand, scope)
        convert = types.cast(node.type, node.arguments, self.read_decimal, is_ion=self.are_exact)
        message = f"this is no {node.type}"
        cast = typed(convert, message) if self.are_exact else self.checked(convert, message)
        return lambda row: cast(operand(row))

    def as_time(self, node: AsTime, scope: Scope) -> Evaluate:
        return _converted(self.single(node.operand, scope), operators.as_time)

    # Functions.

    def call(self, node: Call, scope: Scope) -> Evaluate:
        if node.function == "TXID" and not node.arguments:
            return lambda row: row[0].context.transaction
        function = self._function(node)
        count = len(node.arguments)
        most = "any number" if function.any_number else len(function.kinds)
        if count < function.least or (not function.any_number and count > len(function.kinds)):
            needed = most if function.least == most else f"{function.least} to {most}"
            raise self.wrong(f"{node.function} takes {needed} arguments, and got {count}", node)
        for place, each in enumerate(node.arguments if node.function in _OF_TIMES else ()):
            if isinstance(each, Literal_) and not function.accepts(place, plain(each.value)):
                hint = "; write CAST(… AS TIMESTAMP)" if isinstance(each.value, str) else ""
                raise self.wrong(f"{node.function} does not take a value of this type{hint}", each)
        takes_query = node.function in _TAKE_COLLECTIONS or node.function.startswith("COLL_")
        compile_argument = self.collection if takes_query else self.single
        arguments = [compile_argument(each, scope) for each in node.arguments]
        if not function.takes_unknown:  # The others return their arguments.
            arguments = [self._plain(each) for each in arguments]
        if not self.are_exact:
            for place, each in enumerate(node.arguments):
                is_joined = node.function == "CONCAT"
                convert = operators.as_text if is_joined else _CONVERTERS.get(function.kind(place))
                if convert is not None and (is_joined or not isinstance(each, Literal_)):
                    arguments[place] = _converted(arguments[place], convert)
        if function.defaults_to_now and not arguments:
            arguments = [lambda row: row[0].context.now]
        compute = self.checked(function, f"{node.function} does not take values of these types")
        if function.takes_numbers and not self.checks_types and not self.are_exact:
            compute = numeric(compute)
        if node.function in COMPARING and not self.are_exact:
            compute = _of_alike(self.comparing(compute) if self.is_writing else compute)
        if len(arguments) == 1:
            (argument,) = arguments
            return lambda row: compute(argument(row))
        return lambda row: compute(*[argument(row) for argument in arguments])

    def _function(self, node: Call) -> Function:
        if node.function in OPTIONED:
            return OPTIONED[node.function](node.option)
        if node.function in FUNCTIONS:
            return FUNCTIONS[node.function]
        name = node.function.removeprefix("COLL_")
        if name in AGGREGATES and name != node.function:
            return aggregate_function(self.aggregating(name, node, distinct=node.option == "DISTINCT"))
        near = get_close_matches(node.function, [*FUNCTIONS, *OPTIONED, *AGGREGATES], 1)
        hint = f"; did you mean {near[0]}?" if near else ""
        raise self.wrong(f"there is no function {node.function}{hint}", node)

    def aggregate(self, node: Aggregate, scope: Scope) -> Evaluate:
        slot = scope.aggregates.get(normal(node, scope.ungrouped or scope, is_exact=True))
        if slot is None:
            raise self.wrong(
                f"{node.function} stands in SELECT, HAVING and ORDER BY; of one collection it is "
                f"COLL_{node.function}",
                node,
            )
        return self._slot(slot)

    def window(self, node: Window, scope: Scope) -> Evaluate:
        slot = scope.windows.get(node)
        if slot is None:
            message = f"{node.function} with OVER stands in SELECT and ORDER BY; filter it in an outer query"
            raise self.wrong(message, node)
        return self._slot(slot)


def _fields_of(variables: Sequence[Variable], name: Name) -> str:
    """The field of each variable, for errors."""
    return " or ".join(f"{quoted(each.name)}.{quoted(name.text)}" for each in variables)


def _field_read(node: Node, scope: Scope, row: Row) -> str:
    """The first field that an expression reads, and the key of its document, for errors; empty if unknown."""
    for each in () if scope.grouped is not None else own_references(node):
        root, steps = (each.root, each.steps) if isinstance(each, Path) else (each, ())
        variable = scope.variable(root) if isinstance(root, Name) else None
        if variable is None:
            variable = next(iter(scope.documents()[0]), None)
            steps = (Field(root), *steps) if isinstance(root, Name) else ()
        if variable is None or variable.key_slot is None or not steps:
            continue
        key = row[variable.key_slot] if variable.key_slot < len(row) else UNBOUND
        names = [quoted(step.name.text) if isinstance(step, Field) else "…" for step in steps]
        if type(key) is str:
            return f"document {key!r}, field {'.'.join(names)}: "
    return ""


def _without_backslashes(pattern: Value) -> Value:
    """Refuse a pattern of LIKE in which a backslash escapes `_` or `%`, as in PostgreSQL and MySQL."""
    if type(pattern) is str and ("\\_" in pattern or "\\%" in pattern):
        raise EvaluationFailed("a backslash is an ordinary character here: write LIKE … ESCAPE '\\'")
    return pattern


def _is_unquoted(node: Node | None) -> bool:
    """Whether an expression is a name or path without quotes."""
    last = node.steps[-1] if isinstance(node, Path) else node
    name = last.name if isinstance(last, Field) else last
    return isinstance(name, Name) and not name.is_quoted


def _not_grouped(node: Name) -> str:
    return f"{node.text!r} is neither grouped nor within an aggregate such as COUNT"


def key_slot(node: Node, scope: Scope) -> int | None:
    """The slot of an expression that GROUP BY has, in this query or for a path also in one around it."""
    for group, keys, before in scope.groups():
        if group is not scope:
            root = node.root if isinstance(node, Path) else None
            if not isinstance(root, Name) or scope.binds_within(root, group):
                return None
        slot = keys.get(normal(node, before, is_exact=True), keys.get(normal(node, before)))
        if slot is not None:
            return slot
    return None


def holders(scope: Scope) -> tuple[Variable, ...]:
    """The variables whose fields can be named alone.

    Those of the innermost query come first.
    """
    return tuple([each for level in scope.levels for each in with_fields(level)])


def _through(step: Callable[[Value, Row], Value]) -> Callable[[Value, Row], Value]:
    """A path step that also works on Exact collections."""
    return lambda value, row: step(plain(value), row)


def _elements(value: Value, row: Row) -> Value:
    """`[*]`"""
    return value if isinstance(value, list) else [value]


def _fields(value: Value, row: Row) -> Value:
    """`.*`"""
    if type(value) is dict:
        return value.values()
    return [] if value is MISSING else [value]


def normal(node: Any, scope: Scope, *, is_exact: bool = False) -> Any:
    """Replace fields by paths from their variable.

    `a` and `t.a` are then equal in GROUP BY, and so are `a` and `"A"` unless `is_exact`.
    """
    simple = _exact if is_exact else _plain
    if isinstance(node, tuple):
        return tuple([normal(each, scope, is_exact=is_exact) for each in node])
    if isinstance(node, Name):
        variable = scope.variable(node)
        if variable is not None:
            return Name(variable.name, True, text=variable.name)
        possible = holders(scope)
        own = holders(replace(scope, levels=scope.levels[:1]))
        # In a subquery, the field may also be that of an outer document.
        if len(possible) == 1 or (len(own) == 1 and not is_exact):
            return Path(Name(possible[0].name, True, text=possible[0].name), (Field(simple(node)),))
        return simple(node)
    if isinstance(node, Path):
        root = normal(node.root, scope, is_exact=is_exact)
        steps = tuple([Field(simple(each.name)) if isinstance(each, Field) else each for each in node.steps])
        return Path(root.root, (*root.steps, *steps)) if isinstance(root, Path) else Path(root, steps)
    if isinstance(node, (Operation, IsType, In, Like, Aggregate, Call, Cast, Case, Collection, Object)):
        parts = {
            each: normal(getattr(node, each), scope, is_exact=is_exact)
            for each in node.__slots__
            if each != "at"
        }
        return type(node)(**parts)
    return node


def _has_row(members: rows.RowMembers, row: list[Value], equal: Callable[..., Value]) -> Value:
    return members.has(row, equal)


def _of_values(compute: Callable[..., Value], message: str) -> Callable[..., Value]:
    """Wrap a comparison: it fails with `message` for a single value and something else."""

    def compare(left: Value, right: Value) -> Value:
        check_single(left, right, message)
        return compute(left, right)

    return compare


def _of_alike(compute: Callable[..., Value]) -> Callable[..., Value]:
    """Wrap a function that compares its arguments."""
    return lambda *values: compute(*operators.alike(*values))


def _converted(evaluate: Evaluate, convert: Callable[[Value], Value]) -> Evaluate:
    return lambda row: convert(evaluate(row))


def _plain(name: Name) -> Name:
    folded = fold(name.text)
    return Name(folded, False, text=folded)


def _exact(name: Name) -> Name:
    return name if name.is_quoted else _plain(name)
