"""Refuse a SELECT alias used where it is not visible, as in `SELECT a + 1 AS b FROM t WHERE b > 0`.

There, `b` means a field. Without a schema, the data must be checked: fail if no document has that field.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial, reduce

from stele.query.bind.binder import Binder, fields_of
from stele.query.bind.scope import Scope, Variable, with_fields
from stele.query.errors import QueryInvalid
from stele.query.execute.resolution import has_field
from stele.query.execute.run import Row, Rows, Values
from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import (
    Field,
    Join,
    Name,
    Node,
    OnlyValue,
    Path,
    Select,
    Source,
    names_in,
    own_references,
)

_ELEMENT = Name("an element", is_quoted=True, scoped=True, text="an element")


class AliasCheck:
    """Refuses a SELECT alias that is used in a clause, such as WHERE, that reads it as a field name.

    `plan` compiles the extra queries that check whether any document has such a field.
    """

    def __init__(self, binder: Binder, plan: Callable[[Select, Scope], Values]) -> None:
        self._binder = binder
        self._plan = plan

    def checked(self, node: Select, others: object, rows: Rows, scope: Scope) -> Rows:
        """Wrap `rows` to refuse SELECT aliases used in ON, LET, WHERE or the expressions `others`.

        A real field may share an alias's name. The tables are searched for it only if the first row lacks it.
        """
        dialect, holders = self._binder.dialect, with_fields(scope.levels[0])
        # In strict mode a missing field is an error already.
        if not dialect.refuses_wrong_types or dialect.refuses_missing:
            return rows
        names = [
            (name, has_field(name, in_any_case=True))
            for name in _aliases_in((*_conditions(node.source), node.let, node.where, others), node, scope)
        ]

        def checked_rows(row: Row) -> Iterator[Row]:
            found = iter(rows(row))
            first = next(found, None)
            for name, is_in in names:
                if (AliasCheck, name.at) not in row[0].built:
                    if first is None or not any(is_in(first[each.slot]) for each in holders):
                        self._check(name, holders, scope, row)
                    row[0].built[AliasCheck, name.at] = True
            if first is not None:
                yield first
                yield from found

        return checked_rows if names else rows

    def _check(self, name: Name, holders: Sequence[Variable], scope: Scope, row: Row) -> None:
        """Fail if the FROM variables `holders` range over documents, but none has the field `name`."""
        is_in, has_documents = has_field(name, in_any_case=True), False
        for holder in holders:
            try:
                elements = self._plan(_all_elements(holder, scope), Scope(scope.tables))
            except QueryInvalid:  # The source depends on a value of LET or GROUP BY.
                return
            for each in elements(row[:1]):
                if is_in(each):
                    return
                has_documents = True
        if has_documents:
            alias = quoted(name.text)
            raise self._binder.failed(
                f"{alias} is the alias of a column, and here it means a field, which no document has: repeat "
                f"the expression, or write LET … AS {alias} after FROM; for the field, write "
                f"{fields_of(holders, name)}",
                name,
            )


def _conditions(source: Source | Join | None) -> Iterator[Node | None]:
    if isinstance(source, Join):
        yield from (*_conditions(source.left), *_conditions(source.right), source.condition)


def _aliases_in(expressions: object, node: Select, scope: Scope) -> list[Name]:
    """The names in `expressions` that match a column alias, except as in `a + 1 AS a`."""
    columns = node.columns if isinstance(node.columns, tuple) else ()
    aliases = [
        column.name.text
        for column in columns
        if column.name
        and not any(each.matches(column.name.text) for each in _fields(column.expression, scope))
    ]
    references = own_references(expressions) if aliases else ()
    roots = dict.fromkeys(each.root if isinstance(each, Path) else each for each in references)
    return [
        each
        for each in roots
        if isinstance(each, Name) and scope.variable(each) is None and any(map(each.matches, aliases))
    ]


def _fields(expression: Node, scope: Scope) -> Iterator[Name]:
    """The top-level fields that an expression reads, with or without a variable before them."""
    for each in own_references(expression):
        root, first = (each.root, each.steps[0]) if isinstance(each, Path) else (each, None)
        if scope.variable(root) is not None and isinstance(first, Field):
            yield first.name
        elif isinstance(root, Name):
            yield root


def _all_elements(holder: Variable, scope: Scope) -> Select:
    """Build a query for all values of the FROM variable `holder`, joining the FROM items that it needs."""
    needed: list[Source] = []
    named: list[Name] = []
    for variable in sorted((each for level in scope.levels for each in level), key=lambda each: -each.slot):
        source = variable.source
        if source is not None and (variable is holder or any(map(variable.is_named, named))):
            named = [each for each in named if not variable.is_named(each)]
            named += () if scope.table(source.expression) else names_in(source.expression)
            if not needed:
                needed.append(replace(source, name=_ELEMENT, is_implied=False))
            elif source is not needed[-1]:
                needed.append(source)
    sources: Source | Join = reduce(partial(Join, "inner"), reversed(needed))  # type: ignore[arg-type]
    return Select(OnlyValue(_ELEMENT), sources)
