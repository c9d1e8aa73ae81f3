"""Find the sources without which a row of a query's first table cannot reach the result.

These partners are the sources of inner joins, the right side of a LEFT JOIN whose nulls a condition rejects,
and the tables of an EXISTS among the conditions. narrowed_join.py reads them first.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from stele.query.bind.clauses import aggregates_of
from stele.query.bind.dialect import Rewrite
from stele.query.bind.scope import Scope, bound, variables
from stele.query.plan.join_order import SOURCES_MAX
from stele.query.plan.sources import table_of
from stele.query.syntax import tree
from stele.query.syntax.tree import Join, Name, Node, Operation, Path, Select, Source, outermost, terms_of
from stele.query.values.order import MIRRORED


class Partners(NamedTuple):
    """Sources that equalities connect, in that order, and the `conditions` on them alone.

    Each link pairs an expression on the first table with the one on these sources that it must equal.
    """

    sources: list[Source]
    conditions: list[Node]
    links: list[tuple[Node, Node]]


class Required:
    """The sources and conditions that each row of a result has. A source is identified by its position."""

    def __init__(
        self, node: Source | Join, where: Sequence[Node], scope: Scope, rewrites: frozenset[Rewrite]
    ):
        """`scope` has the variables of the FROM clause `node`."""
        self._rewrites = rewrites
        self._sources: list[Source] = []
        self._conditions: list[tuple[Node, set[int]]] = []
        self._equalities: list[tuple[Node, set[int], Node, set[int]]] = []
        self._add(node, where, scope)
        for source, condition in tested(where) if Rewrite.SEMI_JOIN in rewrites else ():
            if all(table_of(each, scope) for each in outermost(source, Source)):
                self._add(source, terms_of(condition), bound(source, scope.nested()))

    def _add(self, node: Source | Join, conditions: Sequence[Node], scope: Scope) -> None:
        for each in conditions:
            if used := sources_of(each, scope):
                self._conditions.append((each, used))
            if used and isinstance(each, Operation) and each.operator == "=":
                left, right = [(side, sources_of(side, scope) or set()) for side in each.operands]
                self._equalities += [(*left, *right), (*right, *left)] if left[1] and right[1] else []
        if isinstance(node, Source):
            self._sources.append(node)
        elif node.kind == "inner" or (node.kind == "left" and self._needs(node.right, scope)):
            self._add(node.left, terms_of(node.condition), scope)
            self._add(node.right, (), scope)
        elif node.kind == "left":
            self._add(node.left, (), scope)

    def _needs(self, node: Source | Join, scope: Scope) -> bool:
        """Whether a condition drops the rows in which an outer join fills `node` with nulls."""
        nulls = _positions([*outermost(node, Source)])
        rejects = any(_rejects(each, nulls, scope) for each, used in self._conditions if used & nulls)
        return rejects and Rewrite.INNER_JOIN in self._rewrites

    def on(self, sources: Sequence[Source]) -> list[Node]:
        """The conditions that read only these sources."""
        return [each for each, used in self._conditions if used <= _positions(sources)]

    def partners(self, first: Source, scope: Scope) -> Iterator[Partners]:
        """Yield each connected group of the other sources. One that is no table leads: it has no index."""
        names = {variables(each, 0)[0].name.lower() for each in self._sources}
        names -= {each.name.lower() for level in scope.levels for each in level}
        if (
            not len(names) == len(self._sources) <= SOURCES_MAX
        ):  # Conditions move, so no name may hide another.
            return
        rest = [each for each in self._sources if each.at != first.at]
        rest.sort(key=lambda each: table_of(each, scope) is not None)
        while rest:
            group = [rest.pop(0)]
            while linked := next((each for each in rest if self._links(each, group)), None):
                group.append(linked)
                rest.remove(linked)
            if links := self._links(first, group):
                yield Partners(group, self.on(group), links)

    def _links(self, source: Source, others: Sequence[Source]) -> list[tuple[Node, Node]]:
        known = _positions(others)
        return [
            (one, other) for one, own, other, used in self._equalities if own == {source.at} and used <= known
        ]


def tested(where: Sequence[Node]) -> Iterator[tuple[Source | Join, Node | None]]:
    """Yield FROM and WHERE of each EXISTS that is false unless they have a row."""
    for each in where:
        match each:
            case tree.Call("EXISTS", (Select(source=source, group=None, having=None, let=()) as query,)):
                if source is not None and query.group_name is None and not aggregates_of(query):
                    yield source, query.where


def sources_of(node: object, scope: Scope) -> set[int] | None:
    """The positions of the sources that expressions read. None with a subquery, or an unresolved name."""
    found = set()
    for each in outermost(node, (Name, Path, Select, tree.SetOperation)):
        root = each.root if isinstance(each, Path) else each
        variable = scope.variable(root)
        if (
            variable is None
            or variable.source is None
            or not (root is not each or root.scoped or variable.is_key)
        ):
            return None
        if isinstance(each, Path) and not all(isinstance(step, tree.Field) for step in each.steps):
            return None
        found.add(variable.source.at)
    return found


def is_closed(node: Source, scope: Scope) -> bool:
    """Whether a source is certain to read no variable of `scope`."""
    tables = {id(each.expression) for each in tree.sources_in(node) if scope.table(each.expression)}
    names = [each for each in tree.names_in(node.expression) if id(each) not in tables]
    may_be_fields = node.is_lateral or any(scope.levels[1:])
    return node.is_closed or not (
        any(
            scope.variable(each) or scope.is_hidden(each) or (may_be_fields and not each.scoped)
            for each in names
        )
        or any(outermost(node.expression, tree.WorkingTable))
    )


def _positions(sources: Sequence[Source]) -> set[int]:
    return {each.at for each in sources}


def _rejects(node: Node, nulls: set[int], scope: Scope) -> bool:
    """Whether a condition cannot be true if the sources `nulls` are null."""
    match node:
        case Operation("AND" | "OR" as operator):
            return (any if operator == "AND" else all)(
                _rejects(each, nulls, scope) for each in tree.chain(node)
            )
        case (
            Operation("NOT", (tree.IsType(value, "NULL"),))
            | Operation("BETWEEN", (value, *_))
            | tree.In(value)
        ):
            return _is_null(value, nulls, scope)
    return _is_null(node, nulls, scope)


def _is_null(node: Node, nulls: set[int], scope: Scope) -> bool:
    match node:
        case Path():
            return bool(nulls.intersection(sources_of(node, scope) or ()))
        case Operation(operator, operands) if operator in (*MIRRORED, "<>", "NOT"):
            return any(_is_null(each, nulls, scope) for each in operands)
        case tree.Call(arguments=operands, routine=routine) if routine and routine.passing == "known":
            return any(_is_null(each, nulls, scope) for each in operands)
    return isinstance(node, tree.Like) and _is_null(node.operand, nulls, scope)
