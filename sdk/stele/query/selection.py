"""Compile SELECT with its clauses, PIVOT and the set operators."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice
from typing import Any, NamedTuple, TypeVar

from msgspec import structs

from stele.query.changes import Change, ChangeCompiler, Changes
from stele.query.compiler import Evaluate, Row, Uses, normal, once_a_run
from stele.query.errors import EvaluationFailed, QueryError, QueryInvalid
from stele.query.exclude import without
from stele.query.explain import Reading
from stele.query.operators import as_time, as_whole
from stele.query.parser import parse
from stele.query.past import Past, past_of, with_committed
from stele.query.run import Run, RunContext, Table
from stele.query.schema import CreateTable, DropTable, Index, SchemaChange, quoted
from stele.query.scope import Scope, Variable
from stele.query.sorting import ROWS_MAX, ordered
from stele.query.sources import Rows, SourceCompiler
from stele.query.strict import Strict
from stele.query.timestamps import Timestamp
from stele.query.tree import (
    Aggregate,
    Binding,
    Case,
    Column,
    Define,
    Delete,
    Explain,
    Field,
    GroupKey,
    Insert,
    Literal_,
    Name,
    Node,
    OnlyValue,
    Parameter,
    PastTable,
    Path,
    Pivot,
    Select,
    SetOperation,
    Sort,
    Source,
    Star,
    Update,
    Window,
    column_names,
    name_of,
    names_in,
    own_parts,
    terms_of,
)
from stele.query.values import (
    MISSING,
    Bag,
    Exact,
    Fields,
    Literals,
    Value,
    is_known,
    may_equal_key,
    object_of,
    order_key,
    plain,
    shown,
    written,
)
from stele.query.windows import windowed

Values = Callable[[Row], Iterable[Value]]
_Bounds = Callable[[Row], tuple[int, int | None]]
Tables = Mapping[Any, Value]
"""Tables by name; past states by their keys (stele.query.past)."""


@dataclass(frozen=True, slots=True)
class Query:
    """A compiled query. `is_ordered`: its values have an order."""

    values: Values
    is_ordered: bool


@dataclass(frozen=True, slots=True)
class Plan:
    """A compiled statement, which can be run repeatedly."""

    parameters: int
    evaluate: Evaluate
    query: Query | None = None
    """None for an expression, and for a statement that writes."""

    past_tables: Mapping[str, Callable[[Row], Past]] = field(default_factory=dict)
    """Past states to read, by their names in the plan."""

    changes: Changes | None = None
    schema_change: SchemaChange | None = None
    readings: Sequence[Reading] = ()
    """How the plan reads tables."""

    collection_tables: frozenset[str] = frozenset()
    """The tables whose names the statement has in FROM, or where else a collection can be."""

    key_parameters: Mapping[int, bool] = field(default_factory=dict)
    """The parameters that are compared with the key of a document; True for a list of keys."""

    is_explained: bool = False
    """EXPLAIN, which also runs without parameters."""

    def check_parameters(self, count: int) -> None:
        """Raises QueryError unless the plan takes this many."""
        if count != self.parameters and not (self.is_explained and count == 0):
            raise QueryError(f"the statement has {self.parameters} parameters, and {count} were given")

    def check_keys(self, parameters: Sequence[Value]) -> None:
        """Raises QueryError for a value that is compared with a key and is no text: no key would equal it."""
        for index, is_list in sorted(self.key_parameters.items()):
            given = parameters[index]
            for each in given if is_list and isinstance(given, list) else (given,):
                if not may_equal_key(each):
                    text = written(each)
                    raise QueryError(
                        f'parameter {index + 1} is compared with a key, and keys are text: pass "{text}" in '
                        f"quotes instead of {text}; in a shell, write '\"{text}\"'"
                    )

    def run(self, tables: Tables, parameters: Sequence[Value] = ()) -> Value:
        """Run the plan and return the whole answer. Raises EvaluationFailed."""
        return self.evaluate(self._begin(tables, parameters))

    def rows(
        self, tables: Tables, parameters: Sequence[Value] = (), context: RunContext | None = None
    ) -> Iterable[Value]:
        """Run the plan and yield its rows; an expression has one.

        Raises EvaluationFailed at any time.
        """
        row = self._begin(tables, parameters, context)
        return [self.evaluate(row)] if self.query is None else self.query.values(row)

    def changed(
        self, tables: Tables, parameters: Sequence[Value] = (), context: RunContext | None = None
    ) -> Iterator[Change]:
        """Run the plan and yield the changed documents; none for a query.

        Raises EvaluationFailed at any time, so write nothing before all of them have arrived.
        """
        return iter(()) if self.changes is None else self.changes(self._begin(tables, parameters, context))

    def _begin(self, tables: Tables, parameters: Sequence[Value], context: RunContext | None = None) -> Row:
        self.check_keys(parameters)
        past = {
            name: tables[past((Run({}, parameters, context),))] for name, past in self.past_tables.items()
        }
        return (Run({**tables, **past} if past else tables, parameters, context),)


def plan(
    text: str,
    tables: Iterable[str],
    writable: Iterable[str] | None = None,
    indexes: Mapping[str, Sequence[Index]] | None = None,
    literals: Literals | None = None,
    *,
    dropped: Iterable[str] = (),
    strict: bool = False,
) -> Plan:
    """Compile a statement for these tables. Raises QueryInvalid.

    It may read only `tables`, and change only `writable`, by default all of them. `indexes` are those of each
    table. `literals` defines the literals, by default those of JSON. `dropped` tables can be read as of the
    past. `strict`: a wrong type or a missing field is an error.
    """
    tree, parameters, past_tables = parse(text, literals)
    scope = Scope(tuple(tables))
    compiler = QueryCompiler(text, with_committed(indexes or {}, past_tables, scope), past_tables)
    if literals is not None:
        compiler.are_exact, compiler.read_decimal = literals.are_exact, literals.fraction
        compiler.edited = literals.edited
    compiler.strict = Strict(text) if strict else None
    compiler.unreadable = frozenset(writable or ()).difference(scope.tables)
    past = {name: past_of(each, compiler, scope, dropped) for name, each in past_tables.items()}
    if not isinstance(tree, Explain):
        made = _plan(tree, parameters, compiler, scope, past, writable)
        return replace(
            made,
            past_tables=past,
            readings=compiler.steps.readings,
            collection_tables=frozenset(compiler.collection_tables),
            key_parameters=compiler.key_parameters,
        )
    _plan(tree.statement, parameters, compiler, scope, past, writable)
    steps = compiler.steps.rows()
    return Plan(parameters, lambda row: steps, Query(lambda row: steps, True), is_explained=True)


def _plan(
    tree: Node,
    parameters: int,
    compiler: QueryCompiler,
    scope: Scope,
    past: Iterable[str],
    writable: Iterable[str] | None,
) -> Plan:
    changes = ChangeCompiler(compiler, scope.tables if writable is None else writable)
    scope = Scope((*scope.tables, *past))
    if isinstance(tree, Define):
        change = tree.change
        if isinstance(change, (CreateTable, DropTable)) and change.is_optional:
            # Tables whose names differ only in case are different ones.
            if isinstance(change, CreateTable):
                is_done = change.table in scope.tables
            else:
                is_done = tree.table is None or scope.table(tree.table) is None
            if is_done:
                return Plan(parameters, lambda row: [], Query(lambda row: [], False))
        if tree.table is not None:
            change = structs.replace(change, table=changes.target(tree.table, scope))
        return Plan(parameters, _changing, schema_change=change)
    if isinstance(tree, (Insert, Update, Delete)):
        return Plan(parameters, _changing, changes=changes.compile(tree, scope))
    is_object = isinstance(tree, Select) and isinstance(tree.columns, Pivot)
    if is_object or not isinstance(tree, (Select, SetOperation)):
        return Plan(parameters, compiler.collection(tree, scope))
    query = compiler.query(tree, scope)
    return Plan(parameters, _collected(query), query)


_ONE_VALUE = "one value is needed here, not a whole row: name one column"


def _has_one_column(node: Node) -> bool:
    if isinstance(node, SetOperation):
        return not node.is_bag and _has_one_column(node.left) and _has_one_column(node.right)
    columns = node.columns if isinstance(node, Select) else ()
    return isinstance(columns, tuple) and len(columns) == 1 and not columns[0].spread


def _changing(row: Row) -> Value:
    raise TypeError("the statement has no answer of its own: it changes documents, tables or indexes")


def _collected(query: Query) -> Evaluate:
    collect, values = list if query.is_ordered else Bag, query.values
    return lambda row: collect(values(row))


_Part = TypeVar("_Part", GroupKey, Sort)


class _Grouped(NamedTuple):
    rows: Rows
    scope: Scope


class QueryCompiler(SourceCompiler):
    def __init__(
        self,
        text: str,
        indexes: Mapping[str, Sequence[Index]] | None = None,
        past_tables: Mapping[str, PastTable] | None = None,
    ) -> None:
        super().__init__(text, indexes, past_tables)
        self._by_type |= {Select: self.one_value, SetOperation: self.one_value}
        self._subqueries: dict[tuple[int, int], tuple[Evaluate, Uses, Node, Scope]] = {}

    # Queries as values.

    def collection(self, node: Node, scope: Scope) -> Evaluate:
        """Compile a subquery only once, because conditions are also examined for terms."""
        if not isinstance(node, (Select, SetOperation)):
            return super().collection(node, scope)
        place = id(node), id(scope)
        if place not in self._subqueries:
            # The entry also holds node and scope, so that their ids cannot be reused.
            evaluate, uses = self.tracked(node, scope, self._subquery)
            self._subqueries[place] = (evaluate, uses, node, scope)
        evaluate, uses, _, _ = self._subqueries[place]
        self.uses.certain.update(uses.certain)
        self.uses.possible.update(uses.possible)
        return evaluate

    def _subquery(self, node: Select | SetOperation, scope: Scope) -> Evaluate:
        with self.steps.inside("SUBQUERY"):
            query = self.query(node, scope)
        if isinstance(node, Select) and isinstance(node.columns, Pivot):
            pairs = query.values
            found: Evaluate = lambda row: self.object_of(pairs(row), node)  # noqa: E731
        else:
            found = _collected(query)
        is_inside = any(0 < slot < scope.width for slot in self.uses.certain)
        return found if is_inside or scope.width == 1 else once_a_run(found, scope.width)

    def candidates(self, node: Node, scope: Scope) -> Evaluate:
        """For IN, a query with one column yields that column's values.

        Raises QueryInvalid for several.
        """
        if not self._has_all_of_one(node):
            self._check_column(node)
        if self.is_writing and (message := self._table_behind_in(node, scope)):
            raise self.wrong(message, node)
        found = self.collection(node, scope)
        if not _has_one_column(node) and not self._has_all_of_one(node):
            columns = node.columns if isinstance(node, Select) else ()
            if isinstance(columns, tuple) and len(columns) > 1:
                names = [name_of(each.expression) or "…" for each in columns]
                message = (
                    f"a query behind IN has one column, and this one has {len(columns)}: to compare several "
                    f"values, as in (a, b) IN, write SELECT VALUE [{', '.join(names)}]"
                )
                raise self.wrong(message, node)
            return found
        return lambda row: [next(iter(each.values()), MISSING) for each in found(row)]

    def _table_behind_in(self, node: Node, scope: Scope) -> str:
        """What to write instead of a table behind IN; empty if it is none."""
        if not isinstance(node, Name) or scope.in_from or scope.variable(node) is not None:
            return ""
        table = scope.table(node)
        return (
            f"{quoted(table)} is a table, and its documents equal no value: write a subquery with one "
            f"column; for a field of this name, write its table before it, as in t.{quoted(table)}"
            if table is not None
            else ""
        )

    def whole(self, node: Node, scope: Scope, *, is_behind_in: bool = False) -> str:
        if isinstance(node, SetOperation):
            sides = node.left, node.right
            return next(filter(None, [self.whole(each, scope) for each in sides]), "")
        has_rows = isinstance(node, Select) and isinstance(node.columns, (Star, tuple))
        if has_rows and not _has_one_column(node) and not (is_behind_in and self._has_all_of_one(node)):
            return "" if self.are_exact else _ONE_VALUE
        found = super().whole(node, scope)
        return found or (self._table_behind_in(node, scope) if is_behind_in and not self.are_exact else "")

    def _has_all_of_one(self, node: Node) -> bool:
        """Whether a query is `SELECT * FROM` a query with one column."""
        source = node.source if isinstance(node, Select) and isinstance(node.columns, Star) else None
        if not isinstance(source, Source) or source.place or source.key or source.unpivot or self.are_exact:
            return False
        return _has_one_column(source.expression) or self._has_all_of_one(source.expression)

    def single(self, node: Node, scope: Scope) -> Evaluate:
        self._check_column(node)
        return super().single(node, scope)

    def _check_column(self, node: Node) -> None:
        """Refuse whole rows where a value is needed, in statements that write: they equal no value."""
        if isinstance(node, SetOperation):
            self._check_column(node.left)
            self._check_column(node.right)
        if isinstance(node, Case):
            for each in (*[then for _, then in node.branches], node.otherwise):
                if each is not None:
                    self._check_column(each)
        if not self.is_writing or not isinstance(node, Select):
            return
        if isinstance(node.columns, Star) or (isinstance(node.columns, tuple) and not _has_one_column(node)):
            raise self.wrong(_ONE_VALUE, node)

    def one_value(self, node: Select | SetOperation, scope: Scope) -> Evaluate:
        """A query as a single value: NULL without rows, MISSING with several."""
        found = self.collection(node, scope)
        if not _has_one_column(node):
            return found

        def only(row: Row) -> Value:
            values = found(row)
            if len(values) > 1:
                if self.strict is not None or self.is_writing:
                    message = f"one value is needed here, and there are {len(values)} rows"
                    raise EvaluationFailed(message, self.text, node.at)
                return MISSING
            return next(iter(values[0].values()), MISSING) if values else None

        return only

    def query(self, node: Select | SetOperation, scope: Scope) -> Query:
        return self._select(node, scope) if isinstance(node, Select) else self._set_operation(node, scope)

    # SELECT.

    def _select(self, node: Select, scope: Scope) -> Query:
        named = node.columns if isinstance(node.columns, tuple) else ()
        columns = [] if any(each.spread for each in named) else [each.expression for each in named]
        group = node.group and tuple([self._with_column(each, columns) for each in node.group])
        numbered = tuple([self._with_column(each, columns) for each in node.order])
        # A column found by its number may have the name of another one.
        order = tuple(
            [
                _sorted_by(each, node.columns) if each is given else each
                for given, each in zip(node.order, numbered, strict=True)
            ]
        )
        node = replace(node, group=group, order=numbered)
        inner = scope.nested()
        self.uses.possible.add(scope.width)  # A query's own rows begin here, whether it names them or not.
        found = self._aggregates(node)
        is_grouped = node.group is not None or node.group_name is not None or bool(found)
        windows = tuple(own_parts((node.columns, order), Window))
        rows: Rows = lambda row: [row]  # noqa: E731
        is_ordered = False
        extreme: tuple[Sort, ...] = ()
        if node.source is not None:
            # Before LET, its names would mean fields.
            terms = tuple([each for each in terms_of(node.where) if not _uses(each, node.let)])
            extreme = _extreme(node, found)
            ranged, inner = self.ordered_source(
                node.source,
                inner,
                terms,
                extreme if is_grouped else () if _uses(order, node.let) else order,
                may_stop=bool(extreme) or (node.limit is not None and not windows),
            )
            rows, is_ordered = ranged.rows, ranged.is_ordered
        if node.let:
            rows, inner = self._with_bindings(node.let, rows, inner)
        if node.where is not None:
            rows = _filtered(rows, self.condition(node.where, inner))
        if is_grouped:
            if is_ordered and extreme:
                rows = self._first_known(rows, node, scope, inner, extreme[0])
            is_ordered = False
            before = rows, inner
            rows, inner = self._grouped(node, *before, found)
            group = tuple([self._named_by_column(each, named, inner) for each in node.group or ()])
            if group != (node.group or ()):
                rows, inner = self._grouped(replace(node, group=group), *before, found)
            counted = self._counted_table(node, scope, found)
            rows = rows if counted is None else _counted(rows, counted, inner.width)
        if node.having is not None:
            rows = _filtered(rows, self.condition(node.having, replace(inner, columns=named)))
        for each in dict.fromkeys(windows):
            rows, inner = windowed(each, rows, inner, self)
            if sorted_by := (*[Sort(key) for key in each.partition], *each.order):
                self.steps.sort(sorted_by, keeps_all=True)
        value = self._output(node.columns, inner)
        if node.exclude:
            value = self._excluding(node.exclude, value, inner)
        bounds = self._bounds(node, scope)
        sorts = [self.compile(each.expression, inner) for each in order]
        if sorts and not is_ordered:
            bounds_of_sort = None if node.distinct else bounds
            values = _ordered(rows, value, sorts, order, bounds_of_sort)
            self.steps.sort(node.order, keeps_all=node.limit is None or node.distinct)
        else:
            values = _valued(rows, value)
        if node.distinct:
            values = _distinct(values)
        return Query(_between(values, bounds), bool(sorts))

    def _with_bindings(self, let: Sequence[Binding], rows: Rows, scope: Scope) -> tuple[Rows, Scope]:
        """Append the values of LET to each row. Each can use those before it."""
        values: list[Evaluate] = []
        for each in let:
            values.append(self.compile(each.expression, scope))
            scope = scope.bound(Variable(each.name.text, scope.width, has_fields=False, is_let=True))

        def bound(row: Row) -> Iterator[Row]:
            for found in rows(row):
                for value in values:
                    found = (*found, value(found))
                yield found

        return bound, scope

    def _with_column(self, part: _Part, columns: Sequence[Node]) -> _Part:
        """Resolve column numbers, as in `ORDER BY 2` and `GROUP BY 2`."""
        expression = part.expression
        if not isinstance(expression, Literal_) or type(expression.value) is not int:
            return part
        if 0 < expression.value <= len(columns):
            return replace(part, expression=columns[expression.value - 1])
        raise self.wrong(f"there is no column {expression.value}: name the field", expression)

    def _bounds(self, node: Select | SetOperation, scope: Scope) -> _Bounds | None:
        """The numbers of values skipped by OFFSET, and at which LIMIT ends."""
        if node.limit is None and node.offset is None:
            return None
        limit = None if node.limit is None else self.compile(node.limit, scope)
        offset = None if node.offset is None else self.compile(node.offset, scope)

        is_number = isinstance(node.offset, Literal_) and type(node.offset.value) is int
        if (
            offset is not None
            and self.strict is None
            and not is_number
            and not isinstance(node.offset, Parameter)
        ):
            offset = _or_zero(offset)

        def count(value: Value, clause: str, at: Node | None) -> int:
            value = as_whole(value)
            if type(value) is int and value >= 0:
                return min(value, ROWS_MAX)
            message = f"{clause} takes a whole number from 0 on, and got {shown(value)}"
            raise EvaluationFailed(message, self.text, (at or node).at)

        def bounds(row: Row) -> tuple[int, int | None]:
            first = 0 if offset is None else count(offset(row), "OFFSET", node.offset)
            return first, None if limit is None else first + count(limit(row), "LIMIT", node.limit)

        return bounds

    # Columns.

    def _output(self, columns: tuple[Column, ...] | Star | OnlyValue | Pivot, scope: Scope) -> Evaluate:
        match columns:
            case Star():
                return self._all_variables(scope, columns)
            case OnlyValue():
                return self.element(columns.expression, scope)
            case Pivot():
                name, value = [self.compile(each, scope) for each in (columns.name, columns.value)]
                return lambda row: (name(row), value(row))
            case _:
                return self._columns(columns, scope)

    def _excluding(self, paths: Sequence[Path], value: Evaluate, scope: Scope) -> Evaluate:
        """Compile EXCLUDE: the columns see the variables without these parts."""
        parts: list[tuple[int, Path]] = []
        for each in paths:
            variable = scope.variable(each.root) if isinstance(each.root, Name) else None
            if variable is None:
                raise self.wrong("EXCLUDE takes paths that begin with a variable of FROM, as in t.a", each)
            parts.append((variable.slot, each))

        def excluded(row: Row) -> Value:
            seen = [*row]
            for slot, path in parts:
                seen[slot] = without(seen[slot], path.steps)
            return value(tuple(seen))

        return excluded

    def _all_variables(self, scope: Scope, star: Node) -> Evaluate:
        """Compile `*`: the fields of documents, and other variables by name."""
        parts = [(each.name, each.slot, each.has_fields) for each in scope.levels[0] if each.is_in_star]
        if len(parts) == 1 and parts[0][2]:
            slot = parts[0][1]
            if self.are_exact:
                return lambda row: value if type(plain(value := row[slot])) is dict else _spread(value, 1)
            return lambda row: value if type(value := row[slot]) is dict else _spread(value, 1)

        keys = {each.name for each in scope.levels[0] if each.is_key}
        merged = _repeated if self.are_exact else partial(_merged, keys=keys)

        def joined(row: Row) -> Value:
            return merged(
                _spread(row[slot], number) if spread else object_of([(name, row[slot])])
                for number, (name, slot, spread) in enumerate(parts, start=1)
            )

        return self.located(joined, star, scope)

    def _columns(self, columns: tuple[Column, ...], scope: Scope) -> Evaluate:
        made: list[tuple[str | int, Evaluate]] = []
        keys: set[str] = set()
        for number, (column, name) in enumerate(zip(columns, column_names(columns), strict=True), start=1):
            if column.spread and isinstance(column.expression, Name):
                self.check_prefix(column.expression, "*", scope)
            value = (self.prefix if column.spread else self.column)(column.expression, scope)
            if name is None:
                made.append((number, value))
                continue
            if name in [each for each, _ in made]:
                raise self.wrong(f"two columns are named {name!r}: give one another name with AS", column)
            made.append((name, value))
            variable = scope.variable(column.expression) if isinstance(column.expression, Name) else None
            if variable is not None and variable.is_key:
                keys.add(name)
        if any(isinstance(name, int) for name, _ in made):
            merged = _repeated if self.are_exact else partial(_merged, keys=keys)
            return lambda row: merged(
                _spread(value(row), name) if isinstance(name, int) else object_of([(name, value(row))])
                for name, value in made
            )
        return lambda row: {name: found for name, value in made if (found := value(row)) is not MISSING}

    # GROUP BY and aggregates.

    def _aggregates(self, node: Select) -> tuple[Aggregate, ...]:
        if isinstance(node.columns, Pivot):
            return ()
        return tuple(own_parts((node.columns, node.having, node.order), Aggregate))

    def _first_known(self, rows: Rows, node: Select, scope: Scope, inner: Scope, extreme: Sort) -> Rows:
        """The row with the answer of MIN or MAX, from rows in this order.

        Statements that write also read the other end, which shows whether the values have several types.
        """
        value = self.compile(extreme.expression, inner)
        ends = [rows]
        if self.is_writing and node.source is not None:
            order = (replace(extreme, descending=not extreme.descending),)
            with self.steps.left_out():
                found, _ = self.ordered_source(
                    node.source, scope.nested(), terms_of(node.where), order, may_stop=True
                )
            where = None if node.where is None else self.condition(node.where, inner)
            ends.append(found.rows if where is None else _filtered(found.rows, where))

        def first(row: Row) -> Iterator[Row]:
            for end in ends:
                yield from islice((each for each in end(row) if is_known(value(each))), 1)

        return first

    def _counted_table(self, node: Select, scope: Scope, found: tuple[Aggregate, ...]) -> str | None:
        """The table of `SELECT COUNT(*) FROM table`, whose documents need not be read."""
        if node.source is None or node.where or node.group or node.group_name or self.are_exact:
            return None
        table = self._table_of(node.source, scope)
        is_count = bool(found) and all(each == Aggregate("COUNT", None) for each in found)
        return table if is_count and table not in self._past_tables else None

    def _grouped(self, node: Select, rows: Rows, scope: Scope, found: tuple[Aggregate, ...]) -> _Grouped:
        """Rows with the group's keys, its aggregates, and the group itself if it is named."""
        keys = node.group or ()
        base = _width_before(scope)
        names = _key_names(keys)
        variables = [Variable(name, base + n, has_fields=False) for n, name in enumerate(names)]
        by_tree = {
            normal(key.expression, scope, is_exact=is_exact): base + n
            for is_exact in (False, True)
            for n, key in enumerate(keys)
        }
        wanted = {normal(each, scope, is_exact=True): each for each in found}
        found_once = wanted.values()
        arguments = [
            None
            if each.argument is None
            else self.aggregated(
                each.function, self._plain(self.column(each.argument, scope)), each.argument, scope
            )
            for each in found_once
        ]
        width = base + len(keys) + len(wanted)
        members = [(each.name, each.slot) for each in scope.levels[0] if each.is_in_star]
        if node.group_name is not None:
            variables.append(Variable(node.group_name.text, width, has_fields=False))
        outer = scope.levels[1:]
        after = Scope(
            scope.tables,
            (tuple(variables), *outer),
            width + (node.group_name is not None),
            grouped=by_tree,
            aggregates={each: base + len(keys) + n for n, each in enumerate(wanted)},
            ungrouped=scope,
            around=scope.around,
        )
        computing = [self.aggregating(each.function, each, distinct=each.distinct) for each in found_once]
        grouping = _Grouping(
            [self.compile(each.expression, scope) for each in keys],
            list(zip(computing, arguments, strict=True)),
            members if node.group_name is not None else None,
        )
        return _Grouped(lambda row: grouping.rows(row, rows(row)), after)

    def _named_by_column(self, key: GroupKey, columns: Sequence[Column], scope: Scope) -> GroupKey:
        """Resolve a GROUP BY key that names a column of the result.

        As in SQL, fields and variables of FROM come first. Documents have no schema, so a name means a field
        unless its column would then be neither grouped nor aggregated. `scope` is that after GROUP BY.
        """
        wanted = key.expression
        if not isinstance(wanted, Name) or any(
            wanted.matches(each.text) for column in columns for each in names_in(column.expression)
        ):
            return key
        for column in columns:
            if column.name is None or not wanted.matches(column.name.text):
                continue
            parts = own_parts(column.expression, Aggregate), own_parts(column.expression, Window)
            if any(map(any, parts)):
                return key
            own, *outer = scope.levels
            fieldless = [tuple([replace(each, has_fields=False) for each in level]) for level in outer]
            with self.steps.left_out():
                try:
                    self.compile(column.expression, replace(scope, levels=(own, *fieldless)))
                except QueryInvalid:
                    return replace(key, expression=column.expression, name=key.name or column.name)
        return key

    # Set operators.

    def _set_operation(self, node: SetOperation, scope: Scope) -> Query:
        sides = node.left, node.right
        left, right = (self.collection(each, scope) for each in sides)
        if self.strict is not None:
            left, right = (self.strict.collection(*each) for each in zip((left, right), sides, strict=True))
        if not node.is_bag:
            right = self._renamed(right, node)
        combine = _COMBINED[node.operator]
        names_of_columns = _names(node) or ()
        compared = names_of_columns if self.is_writing and node.operator != "union" else ()

        def combined(row: Row) -> Iterable[Value]:
            lefts, rights = _listed(left(row)), _listed(right(row))
            if not self.are_exact:
                lefts, rights = _alike(lefts, rights)
            for name in compared:
                self.check_one_type([each.get(name) for each in (*lefts, *rights)], node)
            return combine(lefts, rights, keep_all=node.keep_all)

        inner = scope.nested().bound(Variable("_1", scope.width))
        own = Name("_1", True, text="_1")
        names = [Name(name, True, text=name) for name in names_of_columns]
        columns = tuple([Column(Path(own, (Field(name),)), name) for name in names])
        values_of = [each.expression for each in columns]
        order = [_sorted_by(self._with_column(each, values_of), columns) for each in node.order]
        sorts = [self.compile(each.expression, inner) for each in order]
        rows: Rows = lambda row: ((*row, each) for each in combined(row))  # noqa: E731
        slot = scope.width
        bounds = self._bounds(node, scope)
        values = _ordered(rows, lambda row: row[slot], sorts, node.order, bounds) if sorts else combined
        if sorts:
            self.steps.sort(node.order, keeps_all=node.limit is None)
        return Query(_between(values, bounds), bool(sorts))

    def _renamed(self, right: Evaluate, node: SetOperation) -> Evaluate:
        """Rename the columns of the right side to those of the left one, as in SQL.

        Raises QueryInvalid for another number of columns.
        """
        names, others = _names(node.left), _names(node.right)
        if names is None or others is None:
            return right
        if len(names) != len(others):
            raise self.wrong(
                f"{node.operator.upper()} joins queries with the same columns; these have {len(names)} and "
                f"{len(others)} (OUTER {node.operator.upper()} takes any)",
                node,
            )
        if names == others:
            return right
        pairs = list(zip(names, others, strict=True))
        return lambda row: [
            {name: each[other] for name, other in pairs if other in each} for each in right(row)
        ]


def _names(node: Node) -> list[str] | None:
    """The columns of a query; None if they depend on its rows."""
    if isinstance(node, SetOperation):
        return None if node.is_bag else _names(node.left)
    columns = node.columns if isinstance(node, Select) else None
    names = column_names(columns) if isinstance(columns, tuple) else [None]
    known = [name for name in names if name is not None]
    return known if len(known) == len(names) else None


class _Grouping:
    """Groups rows and computes aggregates.

    `aggregates` are functions of all known values, each with the argument to evaluate; None for COUNT(*).
    """

    def __init__(
        self,
        keys: Sequence[Evaluate],
        aggregates: Sequence[tuple[Callable[[list[Value]], Value], Evaluate | None]],
        members: Sequence[tuple[str, int]] | None,
    ) -> None:
        self._keys = keys
        self._aggregates = aggregates
        self._members = members

    def rows(self, row: Row, rows: Iterable[Row]) -> Iterator[Row]:
        groups: dict[Any, tuple[list[Value], list[list[Value]], Bag]] = {}
        if not self._keys:  # Without GROUP BY there is always one group, possibly empty.
            groups[()] = self._new([])
        for each in rows:
            values = [key(each) for key in self._keys]
            identity = tuple(map(order_key, values))
            group = groups.get(identity)
            if group is None:
                group = groups[identity] = self._new([None if each is MISSING else each for each in values])
            self._take(group, each)
        for values, collected, members in groups.values():
            computed = [
                compute(found) for (compute, _), found in zip(self._aggregates, collected, strict=True)
            ]
            yield (*row, *values, *computed, *([] if self._members is None else [members]))

    def _new(self, values: list[Value]) -> tuple[list[Value], list[list[Value]], Bag]:
        return values, [[] for _ in self._aggregates], Bag()

    def _take(self, group: tuple[list[Value], list[list[Value]], Bag], row: Row) -> None:
        _, collected, members = group
        for (_, argument), found in zip(self._aggregates, collected, strict=True):
            value = 1 if argument is None else argument(row)
            if value is not None and value is not MISSING:
                found.append(value)
        if self._members is not None:
            members.append(object_of((name, row[slot]) for name, slot in self._members))


def _key_names(keys: Sequence[GroupKey]) -> list[str]:
    names: list[str] = []
    unnamed = 0
    for key in keys:
        name = key.name.text if key.name else name_of(key.expression)
        if name is None:
            unnamed += 1
            name = f"_{unnamed}"
        names.append(name)
    return names


def _counted(rows: Rows, table: str, width: int) -> Rows:
    """A row of this width with the number of documents if the table knows it, otherwise `rows`."""

    def counted(row: Row) -> Iterable[Row]:
        found = row[0].tables[table]
        is_known = isinstance(found, Table) and found.is_counted
        return [(*row, *[found.size] * (width - len(row)))] if is_known else rows(row)

    return counted


def _width_before(scope: Scope) -> int:
    """The width of a row of the enclosing query."""
    return min((each.slot for each in scope.levels[0]), default=scope.width)


def _filtered(rows: Rows, condition: Callable[[Row], bool]) -> Rows:
    return lambda row: filter(condition, rows(row))


def _extreme(node: Select, found: Sequence[Aggregate]) -> tuple[Sort, ...]:
    """For `SELECT MAX(a) FROM t`, the order in which the first row has the answer."""
    first = found[0] if found and all(each == found[0] for each in found) else None
    if first is None or first.argument is None or node.group or node.group_name or node.let:
        return ()
    is_extreme = first.function in ("MIN", "MAX")
    return (Sort(first.argument, first.function == "MAX", is_implied=True),) if is_extreme else ()


def _uses(node: object, bindings: Sequence[Binding]) -> bool:
    """Whether an expression contains a name defined by LET."""
    return bool(bindings) and any(
        name.matches(each.name.text) for name in names_in(node) for each in bindings
    )


def _valued(rows: Rows, value: Evaluate) -> Values:
    return lambda row: map(value, rows(row))


def _distinct(values: Values) -> Values:
    def once(row: Row) -> Iterator[Value]:
        seen: set[Any] = set()
        for each in values(row):
            key = order_key(each)
            if key not in seen:
                seen.add(key)
                yield each

    return once


def _between(values: Values, bounds: _Bounds | None) -> Values:
    return values if bounds is None else lambda row: islice(values(row), *bounds(row))


def _sorted_by(sort: Sort, columns: object) -> Sort:
    """Resolve an ORDER BY key that names a column of the result."""
    wanted = sort.expression
    if isinstance(wanted, Name) and isinstance(columns, tuple):
        for column in columns:
            name = column.name.text if column.name else name_of(column.expression)
            if name is not None and not column.spread and wanted.matches(name):
                return replace(sort, expression=column.expression)
    return sort


def _ordered(
    rows: Rows, value: Evaluate, keys: Sequence[Evaluate], order: Sequence[Sort], bounds: _Bounds | None
) -> Values:
    """Sort in memory, keeping little more than the rows that `bounds` needs."""
    return lambda row: ordered(rows(row), value, keys, order, None if bounds is None else bounds(row)[1])


def _or_zero(offset: Evaluate) -> Evaluate:
    """In permissive mode, a computed OFFSET that is no number of rows skips none."""
    return lambda row: found if type(found := offset(row)) is int and found > 0 else 0


def _spread(value: Value, number: int) -> dict[str, Value]:
    """The fields of an object. Any other value becomes a column named by its number."""
    if type(value) is dict:
        return value
    return {} if value is MISSING else {f"_{number}": value}


def _repeated(parts: Iterable[dict[str, Value]]) -> Value:
    """A struct that may have repeated fields."""
    fields = [field for part in parts for field in part.items()]
    merged = dict(fields)
    return merged if len(merged) == len(fields) else Exact(merged, Fields(fields))


def _merged(parts: Iterable[dict[str, Value]], keys: Container[str]) -> dict[str, Value]:
    """Merge objects. Raises EvaluationFailed for a repeated name, because one value would be lost.

    `keys` are the columns with keys of documents. Many documents have a field with their own key, possibly as
    a number, and it may have the same name.
    """
    merged: dict[str, Value] = {}
    for part in parts:
        for name in sorted(merged.keys() & part.keys()):
            if name not in keys:
                raise EvaluationFailed(
                    f"two columns of * are named {name!r}: name the columns, and one of these with AS"
                )
            if str(merged[name]) != str(part[name]):
                raise EvaluationFailed(
                    f"a document has a field {name!r} that differs from its key: give the key another name, "
                    "as in BY key, or leave it out with SELECT t.*"
                )
            if type(merged[name]) is str:
                part = {**part, name: merged[name]}  # The key itself, not the number.
        merged |= part
    return merged


def _listed(value: Value) -> list[Value]:
    return value if isinstance(value, list) else [value]


def _alike(lefts: list[Value], rights: list[Value]) -> Sequence[list[Value]]:
    """The rows of both sides. Texts are converted in columns that have times."""
    rows = [
        each for each in (*lefts, *rights) if type(each) is dict and Timestamp in map(type, each.values())
    ]
    times = {name for each in rows for name, value in each.items() if type(value) is Timestamp}
    if not times:
        return lefts, rights
    return [
        [
            {name: as_time(value) if name in times else value for name, value in each.items()}
            if type(each) is dict
            else each
            for each in side
        ]
        for side in (lefts, rights)
    ]


def _union(left: list[Value], right: list[Value], *, keep_all: bool) -> list[Value]:
    return [*left, *right] if keep_all else _once([*left, *right])


def _intersection(left: list[Value], right: list[Value], *, keep_all: bool) -> list[Value]:
    counts = Counter(map(order_key, right))
    found = []
    for each in left if keep_all else _once(left):
        key = order_key(each)
        if counts[key] > 0:
            counts[key] -= 1
            found.append(each)
    return found


def _difference(left: list[Value], right: list[Value], *, keep_all: bool) -> list[Value]:
    counts = Counter(map(order_key, right))
    if not keep_all:
        return [each for each in _once(left) if order_key(each) not in counts]
    found = []
    for each in left:
        key = order_key(each)
        if counts[key] > 0:
            counts[key] -= 1
        else:
            found.append(each)
    return found


def _once(values: list[Value]) -> list[Value]:
    kept: dict[Any, Value] = {}
    for each in values:
        kept.setdefault(order_key(each), each)
    return list(kept.values())


_COMBINED = {"union": _union, "intersect": _intersection, "except": _difference}
