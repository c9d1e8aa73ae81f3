"""Analyze queries: SELECT with its clauses, VALUES, set operators and WITH."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from stele.query.bind.scope import Scope as EngineScope
from stele.query.bind.scope import bound
from stele.query.errors import QueryInvalid
from stele.query.execute.sorting import ROWS_MAX
from stele.query.postgres import casts, counter_functions, mirrors, syntax, volatile
from stele.query.postgres.expressions import shared, sort_by, with_base
from stele.query.postgres.grouping import group_keys
from stele.query.postgres.locks import locking, locking_matches
from stele.query.postgres.scopes import (
    Column,
    Lock,
    NamedQuery,
    Namespace,
    Range,
    Relation,
    Scope,
    column_key,
    exact,
    renamed,
    result_columns,
    variables_in,
)
from stele.query.postgres.sources import SourceAnalyzer
from stele.query.postgres.sqlstates import WRONG_TYPE, Failed, Invalid, unsupported
from stele.query.postgres.types import INT8, Typed
from stele.query.syntax import tree
from stele.query.syntax.recursion import Recursion
from stele.query.syntax.unions import balanced
from stele.query.values.routines import Routine

COLUMNS_MAX = 1664
"""The most entries in a select list, as in PostgreSQL."""

_POSITION_DIGITS_MAX = 9
_STAR = (syntax.Target(syntax.ColumnName(None, None)),)


class QueryAnalyzer(SourceAnalyzer):
    def query(self, node: syntax.Query, scope: Scope, *, keeps_unknown: bool = False) -> Relation:
        """Analyze a query. `keeps_unknown` leaves bare strings and parameters for the caller to type."""
        found, locks = self.query_with_keys(node, scope, keeps_unknown=keeps_unknown)
        rows = locking(self.source(found.node, "row"), len(found.columns), locks) if locks else found.node
        return Relation(rows, found.columns)

    def query_with_keys(
        self, node: syntax.Query, scope: Scope, *, keeps_unknown: bool = False
    ) -> tuple[Relation, list[Lock]]:
        """As `query`, but the caller must note the locks on its rows."""
        scope, body = self.with_queries(node.named, scope), node.body
        if isinstance(body, syntax.Select):
            before, self.locked = self.locked, node.locked
            source, own = self.from_list(body.sources, scope) if body.sources else (None, Namespace())
            self.locked = before
            return self._select(node, body, source, scope.nested(own), keeps_unknown=keeps_unknown)
        if node.locked:
            raise unsupported("FOR UPDATE with VALUES or a set operator", node.at)
        if isinstance(body, syntax.Values):
            source, own = self._values(body, scope)
        else:
            found = self._chain(body, scope)
            if not (node.order or node.limit or node.offset):
                return found, []
            for each in node.order:
                if not isinstance(each.expression, syntax.Number) and _bare_name(each.expression) is None:
                    raise unsupported("an expression in ORDER BY of UNION, INTERSECT or EXCEPT", each.at)
            source, own = self.derived(found, syntax.Alias("row"))
        return self._select(node, syntax.Select(_STAR, at=node.at), source, scope.nested(own))

    def _query_in_from(self, node: syntax.Derived, scope: Scope) -> tuple[tree.Source, Namespace]:
        """Analyze a subquery in FROM. The locking clauses around it apply to all its tables."""
        query, name = node.query, node.alias.name
        outer = [each for each in self.locked if each.table is None or each.table.text == name]
        if not isinstance(query.body, syntax.Values):
            query = replace(query, locked=(*query.locked, *[each._replace(table=None) for each in outer]))
        if query.limit or query.offset:
            return self.derived(self.query(query, scope), node.alias)
        found, locks = self.query_with_keys(query, scope)
        return self.derived(found, node.alias, locks)

    def _plain_call(self, node: syntax.Call, scope: Scope) -> Typed:
        if node.name not in counter_functions.FUNCTIONS:
            return super()._plain_call(node, scope)
        arguments = self.each([*map(counter_functions.as_text, node.arguments)], scope)
        return counter_functions.call(self.schemas, node.name, arguments, node.at)

    # SELECT.

    def targets(self, nodes: Sequence[syntax.Target], scope: Scope) -> list[Column]:
        """The columns of a select list. Their types may still be unknown."""
        found: list[Column] = []
        for each in nodes:
            if isinstance(each.expression, syntax.ColumnName) and each.expression.name is None:
                found += scope.star(each.expression)
            else:
                value = self.expression(each.expression, scope)
                found.append(Column(each.name or self.label(each.expression), value))
            if len(found) > COLUMNS_MAX:
                raise Invalid("54011", f"target lists can have at most {COLUMNS_MAX} entries", each.at)
        return found

    def _select(
        self,
        query: syntax.Query,
        node: syntax.Select,
        source: tree.Source | tree.Join | None,
        scope: Scope,
        *,
        keeps_unknown: bool = False,
    ) -> tuple[Relation, list[Lock]]:
        """Analyze a SELECT's clauses in PostgreSQL's order, which decides the types of parameters."""
        scope = self._with_windows(node, scope).within("", allows_aggregates=True)
        columns = self.targets(node.targets, scope)
        where = self.optional(node.where, scope.within("WHERE"), "WHERE")
        of_groups = scope.within("HAVING", allows_aggregates=True)
        having = self.optional(node.having, of_groups, "HAVING")
        sorted_by = [self._key(each.expression, columns, scope, "ORDER BY") for each in query.order]
        grouped_by = [
            self._key(each, columns, scope.within("GROUP BY"), "GROUP BY") for each in node.group or ()
        ]
        distinct_by = [self._key(each, columns, scope, "DISTINCT ON") for each in node.distinct_on]
        for each in (*grouped_by, *distinct_by, *[each.value for each in columns if node.distinct]):
            casts.check_equality(each.type, node.at)
        distinct_on = [each.node for each in distinct_by]
        offset, limit = self._count(query.offset, "OFFSET", scope), self._count(query.limit, "LIMIT", scope)
        if node.distinct or not keeps_unknown:
            columns = [each._replace(value=casts.settled(each.value)) for each in columns]
        values = [each.value.node for each in columns]
        _check_distinct(node, values, [each.node for each in sorted_by], distinct_on)
        for key in (*sorted_by, *grouped_by):
            if volatile.is_volatile(key.node) and key.node in values:
                raise unsupported("sorting or grouping by a column that changes on each call", key.node.at)
        order = tuple(map(sort_by, sorted_by, query.order))
        uses = (*values, *distinct_on, having, order)
        has_aggregates, group = any(tree.own_parts(uses, tree.Aggregate)), None
        is_grouped = has_aggregates or having is not None or node.group is not None
        if is_grouped:
            keys = [self.reads.get(each.node, each.node) for each in grouped_by]
            group = group_keys(keys, uses, scope.own, node.at)
        distinct = node.distinct or bool(distinct_on)
        keyed = [pair for each in scope.own.ranges for pair in each.locks.items()]
        if is_grouped or distinct or any(tree.own_parts(uses, tree.Window)):
            if query.locked:
                raise unsupported("FOR UPDATE with DISTINCT, groups or window functions", node.at)
            where, keyed = locking_matches(where, scope.own), []
        for lock, rows in _locked(query.locked, source, scope.own):
            # Read access must not be enough to delay writers. The commit checks a KEY SHARE.
            if rows.table in self.writable and lock.strength != "KEY SHARE" and rows.stored_key is not None:
                own = Lock("", rows.table, lock.strength == "SHARE", lock.may_wait)
                keyed.append((rows.stored_key.node, own))
        locks = [one._replace(column=column_key(place)) for place, (_, one) in enumerate(keyed, len(values))]
        if not (is_grouped or distinct):
            order = tuple([replace(each, expression=mirrors.stored_key(each.expression)) for each in order])
        found = tree.Select(
            result_columns([*values, *distinct_on, *[key for key, _ in keyed]]),
            source,
            distinct,
            where and mirrors.indexable(where),
            None if has_aggregates and not group else group,
            having=having,
            # The engine would read a literal number as a column position.
            order=tuple([each for each in order if not isinstance(each.expression, tree.Literal_)]),
            limit=limit,
            offset=offset,
            distinct_on=tuple([column_key(len(values) + place) for place in range(len(distinct_on))]),
            at=node.at,
        )
        if distinct_on:
            wider, shown = self.opened(Relation(found, tuple(columns)))
            found = tree.Select(result_columns([each.node for each in shown]), wider, at=node.at)
        return Relation(found, tuple(columns)), locks

    def _with_windows(self, node: syntax.Select, scope: Scope) -> Scope:
        for name, window in node.windows:
            if name.text in scope.windows:
                raise Invalid("42P20", f'window "{name.text}" is already defined', name.at)
            self.window(window, scope.within("a window", allows_aggregates=True))
            scope = replace(scope, windows={**scope.windows, name.text: with_base(window, scope)})
        return scope

    def _key(self, node: syntax.Node, columns: list[Column], scope: Scope, clause: str) -> Typed:
        """Resolve a key of ORDER BY, GROUP BY or DISTINCT ON.

        If the key names a result column of unknown type, that entry of `columns` becomes text.
        """
        place = _place(node, columns, scope, clause)
        if place is None:
            return casts.settled(self.expression(node, scope))
        found = casts.settled(columns[place].value)
        columns[place] = columns[place]._replace(value=found)
        if clause == "GROUP BY" and any(tree.own_parts(found.node, tree.Aggregate)):
            raise Invalid("42803", "aggregate functions are not allowed in GROUP BY", node.at)
        if clause == "GROUP BY" and any(tree.own_parts(found.node, tree.Window)):
            raise Invalid("42P20", "window functions are not allowed in GROUP BY", node.at)
        return found

    def _count(self, node: syntax.Node | None, clause: str, scope: Scope) -> tree.Node | None:
        """Analyze the argument of LIMIT or OFFSET."""
        if node is None:
            return None
        given = self.expression(node, scope.within(clause))
        if not variables_in(given.node).isdisjoint(scope.own.variables):
            raise Invalid("42P10", f"argument of {clause} must not contain variables", node.at)
        found = casts.coerce(given, INT8, "assignment").node
        if isinstance(found, tree.Literal_) and found.value is not None and found.value >= 0:
            return found
        return tree.Call.of(Routine(clause, partial(_checked_count, clause), "all"), (found,), at=node.at)

    # VALUES and set operators.

    def _values(self, node: syntax.Values, scope: Scope) -> tuple[tree.Source, Namespace]:
        if len({*map(len, node.rows)}) > 1:
            raise Invalid("42601", "VALUES lists must all be the same length", node.at)
        inner = scope.nested(Namespace()).within("VALUES")
        given = [self.each(row, inner) for row in node.rows]
        by_column = [casts.unified(each, "VALUES") for each in zip(*given, strict=True)]
        keys = [tree.Literal_(column_key(place)) for place in range(len(by_column))]
        rows = [
            tree.Object(tuple(zip(keys, [each.node for each in row], strict=True)))
            for row in zip(*by_column, strict=True)
        ]
        columns = [
            Column(f"column{place + 1}", Typed(each[0].node, shared(each)))
            for place, each in enumerate(by_column)
        ]
        return self.derived(Relation(tree.Collection(tuple(rows)), tuple(columns)), syntax.Alias("*VALUES*"))

    def _chain(self, node: syntax.SetOperation, scope: Scope) -> Relation:
        """Analyze `a UNION b UNION c …` from left to right, however long it is."""
        links = [node]
        while isinstance(body := links[-1].left.body, syntax.SetOperation) and links[-1].left == syntax.Query(
            body
        ):
            links.append(body)
        found = self.query(links[-1].left, scope, keeps_unknown=True)
        for each in reversed(links):
            found = self._combined(each, found._replace(node=balanced(found.node)), scope)
        return found

    def _combined(self, node: syntax.SetOperation, left: Relation, scope: Scope) -> Relation:
        right, word = self.query(node.right, scope, keeps_unknown=True), node.operator.upper()
        if len(left.columns) != len(right.columns):
            raise Invalid("42601", f"each {word} query must have the same number of columns", node.right.at)
        (first, lefts), (second, rights) = self.opened(left), self.opened(right)
        pairs = [casts.unified(each, word) for each in zip(lefts, rights, strict=True)]
        if node.operator != "union" or not node.keep_all:
            for each, _ in pairs:
                casts.check_equality(each.type, node.at)
        found = tree.SetOperation(
            node.operator,
            self.projected(first, [each for each, _ in pairs]),
            self.projected(second, [each for _, each in pairs]),
            node.keep_all,
            at=node.at,
        )
        columns = [
            Column(each.name, Typed(pair[0].node, shared(pair)))
            for each, pair in zip(left.columns, pairs, strict=True)
        ]
        return Relation(found, tuple(columns))

    # WITH.

    def with_queries(self, node: syntax.With | None, scope: Scope) -> Scope:
        """Analyze a WITH clause, and return a scope in which its queries are visible."""
        if node is None:
            return scope
        names = [each.name.text for each in node.queries]
        if len({*names}) < len(names):
            raise Invalid("42712", "a name of WITH is specified more than once", node.at)
        if node.is_recursive:
            scope = replace(scope, queries={**scope.queries, **dict.fromkeys(names)})
        for each in node.queries:
            before = self.size
            found, columns = (
                self._recursive(each, scope) if node.is_recursive else self.query(each.query, scope)
            )
            named = NamedQuery(Relation(found, renamed(columns, each.columns)), self.size - before)
            scope = replace(scope, queries={**scope.queries, each.name.text: named})
        return scope

    def _recursive(self, node: syntax.NamedQuery, scope: Scope) -> Relation:
        """Analyze one query of WITH RECURSIVE."""
        query, body, name = node.query, node.query.body, node.name.text
        if not isinstance(body, syntax.SetOperation) or query != syntax.Query(body, query.named):
            return self.query(query, scope)
        scope = self.with_queries(query.named, scope)
        first = self.query(body.left, scope)
        recursion = Recursion(exact(name, node.at), self.text, lambda query, names: query)
        level = NamedQuery(Relation(recursion.working_table, renamed(first.columns, node.columns)))
        found, columns = self._combined(body, first, replace(scope, queries={**scope.queries, name: level}))
        try:
            found = recursion.of(found, ())
        except QueryInvalid as error:
            raise Invalid("42P19", error.without_position, node.at) from None
        if isinstance(found, tree.SetOperation) and found.recursion is not None:
            for place, (own, whole) in enumerate(zip(first.columns, columns, strict=True), start=1):
                if own.value.type != whole.value.type:
                    message = (
                        f'recursive query "{name}" column {place} has type {own.value.type} in non-recursive '
                        f"term but type {whole.value.type} overall"
                    )
                    raise Invalid(WRONG_TYPE, message, node.at)
        return Relation(found, columns)


def _bare_name(node: syntax.Node) -> str | None:
    is_bare = isinstance(node, syntax.ColumnName) and node.table is None and not node.members
    return node.name if is_bare and isinstance(node, syntax.ColumnName) else None


def _place(node: syntax.Node, columns: Sequence[Column], scope: Scope, clause: str) -> int | None:
    """The index of the result column that a sort or group key refers to by position or name, or None.

    In GROUP BY, an input column takes precedence over a result column of the same name, which gives None.
    """
    if isinstance(node, syntax.Number | syntax.Constant):
        text = node.text if isinstance(node, syntax.Number) else ""
        if not text.removeprefix("-").isdigit() or len(text) > _POSITION_DIGITS_MAX:
            raise Invalid("42601", f"non-integer constant in {clause}", node.at)
        if not 0 < int(text) <= len(columns):
            raise Invalid("42P10", f"{clause} position {text} is not in select list", node.at)
        return int(text) - 1
    name = _bare_name(node)
    if clause == "GROUP BY" and any(each.name == name for each in scope.own.columns):
        return None
    places = [place for place, each in enumerate(columns) if each.name == name]
    if len({columns[each].value.node for each in places}) > 1:
        raise Invalid("42702", f'{clause} "{name}" is ambiguous', node.at)
    return places[0] if places else None


def _check_distinct(
    node: syntax.Select, values: Sequence[tree.Node], order: Sequence[tree.Node], on: Sequence[tree.Node]
) -> None:
    if node.distinct and not {*order} <= {*values}:
        raise Invalid(
            "42P10", "for SELECT DISTINCT, ORDER BY expressions must appear in select list", node.at
        )
    if on and not {*[*dict.fromkeys(order)][: len({*on})]} <= {*on}:
        raise Invalid(
            "42P10", "SELECT DISTINCT ON expressions must match initial ORDER BY expressions", node.at
        )


def _locked(
    locked: Sequence[syntax.Locking], source: tree.Source | tree.Join | None, own: Namespace
) -> Iterator[tuple[syntax.Locking, Range]]:
    for lock in locked:
        name = lock.table
        ranges = [each for each in own.ranges if name is None or each.name == name.text]
        if name is not None and not ranges:
            raise Invalid("42P01", f'relation "{name.text}" in FOR UPDATE clause not found in FROM', name.at)
        variables = () if source is None else bound(source, EngineScope(()).nested()).levels[0]
        optional = {each.name for each in variables if each.may_be_unmatched}
        if any(optional.intersection(each.variables) for each in ranges):
            raise unsupported("FOR UPDATE of the nullable side of an outer join")
        yield from [(lock, each) for each in ranges]


def _checked_count(clause: str, count: int | None) -> int:
    """Validate a LIMIT or OFFSET at run time. Null acts as if the clause were absent."""
    if count is None:
        return ROWS_MAX if clause == "LIMIT" else 0
    if count < 0:
        raise Failed("2201W" if clause == "LIMIT" else "2201X", f"{clause} must not be negative")
    return count
