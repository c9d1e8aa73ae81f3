"""Plan SELECT with its clauses, PIVOT and the set operators."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice

from stele.query.bind import clauses, overloads
from stele.query.bind.binder import Binder, Role
from stele.query.bind.clauses import result_names, uses_let, with_column_name
from stele.query.bind.dialect import Rewrite
from stele.query.bind.scope import Scope, Variable, normal
from stele.query.errors import QueryInvalid
from stele.query.execute.columns import excluding, output
from stele.query.execute.compiler import Compiler, Uses
from stele.query.execute.grouping import Aggregation, Grouping, accumulator_of
from stele.query.execute.recursion import levels
from stele.query.execute.run import Evaluate, Row, Rows, Table, Values, once_a_run
from stele.query.execute.sets import alike_rows, combine, row_key
from stele.query.execute.sorting import ROWS_MAX, Bounds, ordered, paged, with_order_check
from stele.query.execute.suspects import clearing_suspects
from stele.query.execute.windows import windowed
from stele.query.plan.aliases import AliasCheck
from stele.query.plan.explain import Steps
from stele.query.plan.index_reading import IndexedTable
from stele.query.plan.join_order import implied_by
from stele.query.plan.key_order import (
    Place,
    aggregated_in_key_order,
    depends_on_order,
    in_key_order,
    place_of,
)
from stele.query.plan.ordered_reading import Ends
from stele.query.plan.rewrites.driver import rewritten
from stele.query.plan.rewrites.early_stop import up_to_first_row
from stele.query.plan.rewrites.failures import is_harmless
from stele.query.plan.rewrites.limit_before_join import Page, by_document
from stele.query.plan.rewrites.narrowed_join import narrowed_join
from stele.query.plan.sources import Needs, SourcePlanner, table_of
from stele.query.plan.used_fields import completed, only_copies, only_reads, used_fields
from stele.query.syntax.schema import Index
from stele.query.syntax.tree import (
    Aggregate,
    Binding,
    Column,
    Field,
    GroupKey,
    Join,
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
    Window,
    has_query,
    own_parts,
    terms_of,
)
from stele.query.values.model import Bag, Value, as_whole, is_known, shown
from stele.query.values.order import Key, order_key, unique
from stele.query.values.static_types import ANY, coercion
from stele.query.values.wrong_types import check_one_type


@dataclass(frozen=True, slots=True)
class Query:
    """A compiled query. `is_ordered`: its values have an order."""

    values: Values
    is_ordered: bool


def collected(query: Query) -> Evaluate:
    collect, values = list if query.is_ordered else Bag, query.values
    return lambda row: collect(values(row))


class QueryPlanner:
    def __init__(
        self,
        binder: Binder,
        steps: Steps,
        indexes: Mapping[str, Sequence[Index]],
        past_tables: Mapping[str, PastTable],
        *,
        reads_former_indexes: bool = False,
        compiler_type: type[Compiler] = Compiler,
    ) -> None:
        """Create a planner for one statement.

        `reads_former_indexes` allows index lookups on AS OF tables. By default, such a query is planned
        twice, with and without those indexes, and one plan is chosen at run time.
        """
        former = {name for name, each in past_tables.items() if each.moments and indexes.get(name)}
        present = {name: each for name, each in indexes.items() if name not in former}
        self._indexes = indexes
        self._former = set() if reads_former_indexes else former
        self.binder = binder
        self.dialect = binder.dialect
        self.steps = steps
        self.compiler = compiler_type(binder, self.subquery)
        self.sources = SourcePlanner(
            self.compiler, steps, indexes if reads_former_indexes else present, past_tables, self._streamed
        )
        self._past_tables = past_tables
        self._new_planner = partial(QueryPlanner, binder, compiler_type=compiler_type)
        self._aliases = AliasCheck(
            binder, lambda *query: self._new_planner(Steps(), present, past_tables).query(*query).values
        )
        self._subqueries: dict[tuple[int, int, bool], tuple[Evaluate, Uses, Node, Scope]] = {}

    def statement(self, node: Select | SetOperation, scope: Scope) -> Query:
        """Plan a query that is a whole statement, so that it reads only the fields that it uses."""
        if not self.dialect.has_exact_values:
            self.sources.used_fields = used_fields(node, scope)
        return self.query(node, scope)

    def subquery(self, node: Select | SetOperation, scope: Scope, is_tested: bool = False) -> Evaluate:
        """Compile a subquery, with caching, because index selection compiles conditions a second time.

        `is_tested`: it is the argument of EXISTS.
        """
        place = id(node), id(scope), is_tested
        if place not in self._subqueries:
            # The entry also holds node and scope, so that their ids cannot be reused.
            query = up_to_first_row(node, self.binder) if is_tested else node
            evaluate, uses = self.compiler.tracked(query, scope, self._subquery)
            self._subqueries[place] = (evaluate, uses, node, scope)
        evaluate, uses, _, _ = self._subqueries[place]
        self.compiler.uses.add(uses)
        return evaluate

    def _subquery(self, node: Select | SetOperation, scope: Scope) -> Evaluate:
        with self.steps.inside("SUBQUERY"):
            query = self.query(node, scope)
        if isinstance(node, Select) and isinstance(node.columns, Pivot):
            pairs = query.values
            found: Evaluate = lambda row: self.compiler.object_of(pairs(row), node)  # noqa: E731
        else:
            found = collected(query)
        is_inside = any(0 < slot < scope.width for slot in self.compiler.uses.certain)
        return found if is_inside or scope.width == 1 else once_a_run(found, scope.width)

    def query(self, node: Select | SetOperation, scope: Scope) -> Query:
        if self._former:
            return self._with_former_indexes(node, scope)
        if isinstance(node, Select):
            # A cosigned answer is sorted unless it has an order, so only the written query may decide that.
            return Query(self._select(rewritten(node, scope, self.sources), scope).values, bool(node.order))
        if node.recursion is not None:
            return self._recursion(node, node.recursion, scope)
        return self._set_operation(node, scope)

    def _with_former_indexes(self, node: Select | SetOperation, scope: Scope) -> Query:
        """Return a query that uses AS OF tables' indexes if they are usable at run time, and else scans."""
        former, self._former = self._former, set()  # Both plans include the subqueries.
        try:
            with self.steps.left_out():
                scanning = self.query(node, scope)
        finally:
            self._former = former
        planner = self._new_planner(self.steps, self._indexes, self._past_tables, reads_former_indexes=True)
        planner.sources.used_fields = self.sources.used_fields
        searching = planner.query(node, scope)
        needed = [(table, index) for table, index in planner.sources.used_indexes if table in former]

        def values(row: Row) -> Iterable[Value]:
            tables = [(row[0].tables[table], index) for table, index in needed]
            are_held = all(
                isinstance(each, IndexedTable) and each.indexes.hold(index) for each, index in tables
            )
            return (searching if are_held else scanning).values(row)

        return Query(values, scanning.is_ordered)

    # SELECT.

    def _select(self, node: Select, scope: Scope) -> Query:
        named = node.columns if isinstance(node.columns, tuple) else ()
        columns = clauses.numbered(node)
        group = node.group and tuple([clauses.with_column(self.binder, each, columns) for each in node.group])
        numbered = tuple([clauses.with_column(self.binder, each, columns) for each in node.order])
        # A column found by its number may have the name of another one.
        order = tuple(
            [
                with_column_name(each, node.columns) if each is given else each
                for given, each in zip(node.order, numbered, strict=True)
            ]
        )
        node = replace(node, group=group, order=numbered)
        inner = scope.nested()
        self.compiler.uses.possible.add(
            scope.width
        )  # A query's own rows begin here, whether it names them or not.
        found = clauses.aggregates_of(node)
        is_grouped = node.group is not None or node.group_name is not None or bool(found)
        windows = tuple(own_parts((node.columns, order), Window))
        rows: Rows = lambda row: [row]  # noqa: E731
        is_ordered = False
        extreme: tuple[Sort, ...] = ()
        totals = entry_count = first_revisions = in_order = place = page = None
        is_single = isinstance(node.source, Source) and bool(self.sources.used_fields)
        sorts_first = is_single and not (is_grouped or windows) and self._sorts_first(node, order)
        filters_first = is_single and not sorts_first and node.where is not None
        if node.source is not None:
            # Skip conditions on LET variables: before LET, their names would resolve to fields.
            terms = tuple([each for each in terms_of(node.where) if not uses_let(each, node.let)])
            terms += (
                implied_by(terms) if isinstance(node.source, Join) and not self.dialect.uses_v1_rules else ()
            )
            extreme = _extreme(node, found)
            may_stop = bool(extreme) or (node.limit is not None and not windows)
            feeds_order = self.compiler.feeds_order
            self.compiler.feeds_order = depends_on_order((*found, *windows)) or (feeds_order and not may_stop)
            if isinstance(node.source, Join) and not windows:
                bounded = partial(self._bounds, node, scope)
                page = Page.of(
                    self.sources, replace(node, order=order), scope, bounded, is_grouped=is_grouped
                )
            leads = () if node.let else narrowed_join(self.sources, node.source, terms, scope)
            ends = Ends(has_let=bool(node.let)) if windows or node.let else self._ends(node, order, found)
            first = (node.let, node.where, order * sorts_first) if sorts_first or filters_first else None
            ranged, inner = self.sources.ordered_source(
                self.sources.keyed(node.source, inner) if self.compiler.feeds_order else node.source,
                inner,
                terms,
                extreme if is_grouped else () if uses_let(order, node.let) else order,
                may_stop=may_stop,
                needs=None if windows else self._needs(node, scope, found),
                first=(node.let, node.where, order) if page else first,
                ends=page.ends if page and is_grouped else ends,
                leads=(*leads, page.planned) if page else leads,
            )
            rows, is_ordered, totals = ranged.rows, ranged.is_ordered, ranged.totals
            entry_count, first_revisions = ranged.entry_count, ranged.first_revisions
            in_order = ranged.in_order
            place = self._place(node.source, inner) if self.compiler.feeds_order else None
            self.compiler.feeds_order = feeds_order
        if node.let:
            rows, inner = self._with_bindings(node.let, rows, inner)
        if node.where is not None:
            where = self.compiler.condition(node.where, inner)
            rows = _filtered(rows, where)
            rows = rows if first_revisions is None else first_revisions.instead_of(rows, where)
        if in_order is not None:
            wanted = None if is_grouped else self._bounds(node, scope)
            identity = self._identity(node, inner) if node.distinct and not is_grouped else None
            rows = in_order.first_rows(rows, lambda row: 1 if wanted is None else wanted(row)[1], identity)
        if filters_first:
            rows = completed(rows, scope.width)
        unchecked = rows
        rows = clearing_suspects(self.binder, rows, inner)
        if place is not None and (self.compiler.feeds_order or depends_on_order(windows)):
            rows, is_ordered, place = in_key_order(rows, place), False, None
        # After GROUP BY, a name that is not grouped is refused anyway.
        sort_keys = tuple([each for each in numbered if with_column_name(each, node.columns) is each])
        rows = self._aliases.checked(node, found if is_grouped else (sort_keys, windows), rows, inner)
        if is_grouped:
            if is_ordered and extreme:
                rows = self._first_known(rows, inner, extreme[0])
            is_ordered = is_ordered and page is not None
            before = rows, inner
            rows, inner = self._grouped(node, *before, found, place, is_paged=is_ordered)
            group = tuple([self._named_by_column(each, named, inner) for each in node.group or ()])
            if group != (node.group or ()):
                rows, inner = self._grouped(
                    replace(node, group=group), *before, found, place, is_paged=is_ordered
                )
            elif totals is not None:
                rows = totals.instead_of(rows, _once_each(found, before[1]).values(), self.dialect)
            elif entry_count is not None and before[0] is unchecked:  # Checks of names need the documents.
                rows = entry_count.instead_of(rows, inner.width)
            counted = self._counted_table(node, scope, found)
            rows = rows if counted is None else _counted(rows, counted, inner.width)
        if node.having is not None:
            rows = _filtered(rows, self.compiler.condition(node.having, replace(inner, columns=named)))
        for each in dict.fromkeys(windows):
            rows, inner = windowed(each, rows, inner, self.compiler)
            if sorted_by := (*[Sort(key) for key in each.partition], *each.order):
                self.steps.sort(sorted_by, keeps_all=True)
        value = output(self.compiler, node.columns, inner)
        if node.exclude:
            value = excluding(self.compiler, node.exclude, value, inner)
        bounds = self._bounds(node, scope)
        sorts = [self.compiler.sort_key(each.expression, inner, rows) for each in order]
        if sorts and not is_ordered:
            self.steps.sort(node.order, keeps_all=node.limit is None or node.distinct)
        elif sorts:
            rows = with_order_check(rows, sorts, order)
        if sorts_first and bounds:
            rows = rows if is_ordered else paged(rows, lambda row: row, sorts, order, bounds)
            return Query(_valued(completed(_between(rows, bounds), scope.width), value), is_ordered=True)
        if sorts and not is_ordered and bounds and not node.distinct and only_reads(node.columns):
            values = paged(rows, value, sorts, order, bounds)
        elif sorts and not is_ordered:
            values = _ordered(rows, value, sorts, order, None if node.distinct else bounds)
        else:
            values = _valued(rows, value)
        if node.distinct:
            values = _distinct(values, self._row_key(node))
        return Query(_between(values, bounds), bool(sorts))

    def _ends(self, node: Select, order: Sequence[Sort], found: Sequence[Aggregate]) -> Ends | None:
        """The orders whose first rows answer a query: ORDER BY with LIMIT, or those of MIN and MAX."""
        if node.group is not None or node.group_name is not None:
            return None
        if found:
            argument = found[0].argument
            if argument is None or any(
                each.function not in ("MIN", "MAX") or each.argument != argument for each in found
            ):
                return None
            directions = dict.fromkeys(each.function == "MAX" for each in found)
            sorts = tuple([Sort(argument, each, is_implied=True) for each in directions])
            return Ends(sorts, (), is_harmless((node.source, node.where), self.binder))
        if not order or node.limit is None or node.having is not None:
            return None
        if has_query(node.limit) or (node.offset is not None and has_query(node.offset)):
            return None
        columns = (
            [each.expression for each in node.columns] if isinstance(node.columns, tuple) else [node.columns]
        )
        computed = (*order, *[each for each in columns if not only_copies(OnlyValue(each))])
        may_skip = is_harmless((node.source, node.where, computed), self.binder)
        allows_distinct = may_skip and not node.exclude and Rewrite.INCREMENTAL_SORT in self.dialect.rewrites
        return Ends((order[0],), computed, may_skip) if allows_distinct or not node.distinct else None

    def _identity(self, node: Select, scope: Scope) -> Evaluate:
        """Compile the key by which DISTINCT compares a row's result."""
        value, key = output(self.compiler, node.columns, scope), self._row_key(node)
        return lambda row: key(value(row))

    def _sorts_first(self, node: Select, order: Sequence[Sort]) -> bool:
        """Whether computing the columns can wait until after ORDER BY and LIMIT."""
        if not order or node.limit is None or node.distinct or node.having is not None:
            return False
        checks_rows = self.dialect.refuses_missing or self.binder.mistakes.suspects
        return not checks_rows and only_copies(node.columns)

    def _place(self, source: Source | Join, scope: Scope) -> Place | None:
        """The sort key that restores scan order; None if the rows already have that order."""
        table = table_of(source, scope)
        is_scanned = table is not None and all(each != table for each, _ in self.sources.used_indexes)
        return None if is_scanned else place_of(scope)

    def _row_key(self, node: Select | SetOperation) -> Key:
        """The key function by which DISTINCT and set operators compare rows."""
        if isinstance(node, Select) and (names := node.distinct_on):
            return lambda row: order_key([row[each] for each in names])
        is_typed = self.binder.declarations and self.dialect.stores_as_texts
        return row_key(node.inferred.items or ANY) if is_typed else order_key

    def _needs(self, node: Select, scope: Scope, found: tuple[Aggregate, ...]) -> Needs | None:
        if not isinstance(node.source, Source) or node.let or node.group_name:
            return None
        if node.group is not None:
            keys = tuple([each.expression for each in node.group])
            return None if self.dialect.uses_v1_rules else Needs(found, group=keys)
        if found:
            return Needs(found)
        # The source of a subquery may be read once for all outer rows.
        if node.limit is None or node.distinct or node.having is not None or scope.width > 1:
            return None
        if has_query(node.limit) or (node.offset is not None and has_query(node.offset)):
            return None
        bounds = self._bounds(node, scope)
        if bounds is None:
            return None
        return Needs(limit=lambda row: bounds(row)[1], only_reads=only_reads(node.columns))

    def _with_bindings(self, let: Sequence[Binding], rows: Rows, scope: Scope) -> tuple[Rows, Scope]:
        """Append the values of LET to each row. Each can use those before it."""
        values: list[Evaluate] = []
        for binding in let:
            values.append(self.compiler.compile(binding.expression, scope))
            scope = scope.with_let(binding)

        def bound(row: Row) -> Iterator[Row]:
            for extended in rows(row):
                for value in values:
                    extended = (*extended, value(extended))
                yield extended

        return bound, scope

    def _bounds(self, node: Select | SetOperation, scope: Scope) -> Bounds | None:
        """Compile OFFSET and LIMIT to a function that returns the start and stop of a slice."""
        if node.limit is None and node.offset is None:
            return None
        limit = None if node.limit is None else self.compiler.compile(node.limit, scope)
        offset = None if node.offset is None else self.compiler.compile(node.offset, scope)

        is_number = isinstance(node.offset, Literal_) and type(node.offset.value) is int
        is_given = is_number or isinstance(node.offset, Parameter)
        if offset is not None and self.compiler.strict is None and not is_given:
            offset = _or_zero(offset, is_checked=self.dialect.refuses_wrong_types)

        def count(value: Value, clause: str, at: Node | None) -> int:
            value = as_whole(value)
            if type(value) is int and value >= 0:
                return min(value, ROWS_MAX)
            message = f"{clause} takes a whole number of 0 or more, and got {shown(value)}"
            raise self.binder.failed(message, at or node)

        def bounds(row: Row) -> tuple[int, int | None]:
            first = 0 if offset is None else count(offset(row), "OFFSET", node.offset)
            return first, None if limit is None else first + count(limit(row), "LIMIT", node.limit)

        return bounds

    # GROUP BY and aggregates.

    def _first_known(self, rows: Rows, scope: Scope, extreme: Sort) -> Rows:
        """Reduce sorted `rows` to the first with a non-null value, which answers MIN or MAX.

        All rows are read if the later ones may have wrong types.
        """
        key = self.compiler.sort_key(extreme.expression, scope)

        def first(row: Row) -> Iterator[Row]:
            known = (each for each in rows(row) if is_known(key(each)))
            yield from islice(known, 1)
            yield from known if key.blame and row[0].doubts_order else ()

        return first

    def _counted_table(self, node: Select, scope: Scope, found: tuple[Aggregate, ...]) -> str | None:
        """The table of `SELECT COUNT(*) FROM table`, whose documents need not be read."""
        if node.source is None or node.where or node.group or node.group_name or self.dialect.counts_reads:
            return None
        table = table_of(node.source, scope)
        is_count = bool(found) and all(each == Aggregate("COUNT", None) for each in found)
        return table if is_count and table not in self._past_tables else None

    def _grouped(
        self,
        node: Select,
        rows: Rows,
        scope: Scope,
        calls: tuple[Aggregate, ...],
        place: Place | None,
        *,
        is_paged: bool = False,
    ) -> tuple[Rows, Scope]:
        """Plan GROUP BY. Each row has a group's keys, its aggregates, and any GROUP AS value."""
        keys = [key.expression for key in node.group or ()]
        base, names = _width_before(scope), clauses.key_names(node.group or ())
        variables = [Variable(name, slot, has_fields=False) for slot, name in enumerate(names, base)]
        wanted = _once_each(calls, scope)
        arguments = [
            None if call.argument is None else self._argument(call, call.argument, scope)
            for call in wanted.values()
        ]
        width = base + len(keys) + len(wanted)
        members = [(variable.name, variable.slot) for variable in scope.levels[0] if variable.is_in_star]
        if node.group_name is not None:
            variables.append(Variable(node.group_name.text, width, has_fields=False))
        after = scope.after_group(variables, width + (node.group_name is not None), [*enumerate(keys, base)])
        slots: dict[Node, int] = {call: slot for slot, call in enumerate(wanted, base + len(keys))}
        computing = [
            self.compiler.aggregating(call, argument, scope, rows)
            for call, argument in zip(wanted.values(), arguments, strict=True)
        ]
        aggregates = [
            Aggregation(*aggregated_in_key_order(compute, argument, place))
            if place and argument and depends_on_order([call])
            else Aggregation(compute, argument, accumulator_of(self.binder, call, compute))
            for call, compute, argument in zip(wanted.values(), computing, arguments, strict=True)
        ]
        grouping = Grouping(
            [self.compiler.compile(key, scope) for key in keys],
            aggregates,
            members if node.group_name is not None else None,
        )
        groups = by_document(grouping, rows, base) if is_paged else lambda row: grouping.rows(row, rows(row))
        return groups, replace(after, aggregates=slots)

    def _argument(self, aggregate: Aggregate, node: Node, scope: Scope) -> Evaluate:
        """Compile an aggregate's argument. For SUM and AVG, only the total is rounded."""
        is_term = aggregate.function in ("SUM", "AVG") and overloads.is_arithmetic(node)
        found = self.compiler.unwrapped(
            self.compiler.compile(node, scope, Role.TERM if is_term else Role.COLUMN)
        )
        if aggregate.function in ("SUM", "AVG"):  # Only a sum that has failed is checked.
            return found
        return self.compiler.aggregated(aggregate.function, found, node, scope)

    def _named_by_column(self, key: GroupKey, columns: Sequence[Column], scope: Scope) -> GroupKey:
        """Replace a GROUP BY key that is a SELECT alias with the aliased expression, if necessary.

        As in SQL, fields and variables of FROM take precedence. Without a schema, any name may be a field, so
        the alias is used only if the aliased column would otherwise be invalid as ungrouped. `scope` is the
        scope after GROUP BY.
        """
        column = clauses.column_named_by(key, columns)
        if column is None:
            return key
        own, *outer = scope.levels
        fieldless = [tuple([replace(each, has_fields=False) for each in level]) for level in outer]
        with self.steps.left_out():
            try:
                self.compiler.compile(column.expression, replace(scope, levels=(own, *fieldless)))
            except QueryInvalid:
                return replace(key, expression=column.expression, name=key.name or column.name)
        return key

    # Set operators.

    def _set_operation(self, node: SetOperation, scope: Scope) -> Query:
        sides = node.left, node.right
        left, right = (self.compiler.collection(each, scope) for each in sides)
        if self.compiler.strict is not None:
            left, right = (
                self.compiler.strict.collection(*each) for each in zip((left, right), sides, strict=True)
            )
        if not node.is_bag:
            right = self._renamed(right, node)
        names_of_columns = result_names(node) or ()
        is_checked = self.dialect.refuses_wrong_types and node.operator != "union"
        row_type, key = node.inferred.items or ANY, self._row_key(node)
        convert = coercion(row_type) if self.dialect.stores_as_texts else None

        def combined(row: Row) -> Iterable[Value]:
            lefts, rights = _listed(left(row)), _listed(right(row))
            if convert is not None:
                lefts, rights = [*map(convert, lefts)], [*map(convert, rights)]
            if self.dialect.stores_as_texts:
                lefts, rights = alike_rows(lefts, rights)
            if is_checked:
                both = [*lefts, *rights]
                for column in [[each.get(name) for each in both] for name in names_of_columns] or [both]:
                    overloads.check_at(self.binder, node, check_one_type, column)
            return combine(node.operator, lefts, rights, keep_all=node.keep_all, key=key)

        source = Source(node, inferred=row_type) if row_type.unseen else None
        inner = scope.nested().bound(Variable("_1", scope.width, source=source))
        own = Name("_1", True, text="_1")
        names = [Name(name, True, text=name) for name in names_of_columns]
        columns = tuple(
            [
                Column(Path(own, (Field(each),), inferred=row_type.fields.get(each.text, ANY)), each)
                for each in names
            ]
        )
        values_of = [each.expression for each in columns]
        order = [
            with_column_name(clauses.with_column(self.binder, each, values_of), columns)
            for each in node.order
        ]
        sorts = [self.compiler.sort_key(each.expression, inner) for each in order]
        rows: Rows = lambda row: ((*row, each) for each in combined(row))  # noqa: E731
        slot = scope.width
        bounds = self._bounds(node, scope)
        values = _ordered(rows, lambda row: row[slot], sorts, node.order, bounds) if sorts else combined
        if sorts:
            self.steps.sort(node.order, keeps_all=node.limit is None)
        return Query(_between(values, bounds), bool(sorts))

    def _recursion(self, node: SetOperation, recursion: int, scope: Scope) -> Query:
        with self.steps.inside("SETUP"):
            first = self._streamed(node.left, scope)
        with self.steps.inside("RECURSIVE STEP"):
            step = self._streamed(node.right, scope.with_working_table(recursion))
        key = None if node.keep_all else self._row_key(node)
        convert = coercion(node.inferred.items or ANY) if self.dialect.stores_as_texts else None
        failed = partial(self.binder.failed, node=node)

        def typed(rows: Iterable[Value]) -> Iterable[Value]:
            return rows if convert is None else map(convert, rows)

        def values(row: Row) -> Iterable[Value]:
            return levels(typed(first(row)), lambda level: typed(step((*row, level))), key, failed)

        return Query(values, is_ordered=False)

    def _streamed(self, node: Node, scope: Scope) -> Values:
        """Compile a query or collection to an iterable. A query's rows are computed lazily."""
        if isinstance(node, SetOperation) or (
            isinstance(node, Select) and not isinstance(node.columns, Pivot)
        ):
            return self.query(node, scope).values
        whole = self.compiler.collection(node, scope)
        return lambda row: _listed(whole(row))

    def _renamed(self, right: Evaluate, node: SetOperation) -> Evaluate:
        """Rename the columns of the right side to those of the left one, as in SQL.

        Raises QueryInvalid for another number of columns.
        """
        names, others = result_names(node.left), result_names(node.right)
        if names is None or others is None:
            return right
        if len(names) != len(others):
            raise self.binder.wrong(
                f"{node.operator.upper()} joins queries with the same columns; these have {len(names)} and "
                f"{len(others)} (OUTER {node.operator.upper()} takes any)",
                node,
            )
        if names == others:
            return right
        if any(len({*each}) < len(each) for each in (names, others)):
            raise self.binder.wrong("two columns have one name: give one another name with AS", node)
        pairs = list(zip(names, others, strict=True))
        return lambda row: [
            {name: each[other] for name, other in pairs if other in each} for each in right(row)
        ]


def _once_each(aggregates: Sequence[Aggregate], scope: Scope) -> dict[Aggregate, Aggregate]:
    """Deduplicate aggregates by their normal forms, in the order of their slots."""
    return {normal(each, scope, is_exact=True): each for each in aggregates}


def _counted(rows: Rows, table: str, width: int) -> Rows:
    """Answer COUNT(*) from the table's size if that is exact; otherwise use `rows`."""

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


def _valued(rows: Rows, value: Evaluate) -> Values:
    return lambda row: map(value, rows(row))


def _distinct(values: Values, key: Key) -> Values:
    return lambda row: unique(values(row), key)


def _between(values: Values, bounds: Bounds | None) -> Values:
    return values if bounds is None else lambda row: islice(values(row), *bounds(row))


def _ordered(
    rows: Rows, value: Evaluate, keys: Sequence[Evaluate], order: Sequence[Sort], bounds: Bounds | None
) -> Values:
    """Sort in memory, keeping little more than the rows that `bounds` needs."""
    return lambda row: ordered(rows(row), value, keys, order, None if bounds is None else bounds(row)[1])


def _or_zero(offset: Evaluate, *, is_checked: bool) -> Evaluate:
    """Wrap a computed OFFSET so that null counts as 0. Unless it `is_checked`, any invalid value does."""
    if is_checked:
        return lambda row: found if is_known(found := offset(row)) else 0
    return lambda row: found if type(found := offset(row)) is int and found > 0 else 0


def _listed(value: Value) -> list[Value]:
    return value if isinstance(value, list) else [value]
