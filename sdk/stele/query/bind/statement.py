"""Bind a statement: resolve its names and infer its types, once and before it is planned.

The result is a copy of the tree. Planner, warnings and result columns all read the types in it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from difflib import get_close_matches
from typing import NamedTuple, TypeVar

from msgspec import structs

from stele.query.bind import absence, clauses, inference
from stele.query.bind.binder import Binder, Role
from stele.query.bind.expressions import ExpressionBinder
from stele.query.bind.inference import common, member, rows_of, type_of
from stele.query.bind.mistakes import misspelt
from stele.query.bind.scope import Scope, Variable, variables
from stele.query.syntax import tree
from stele.query.syntax.tree import Node
from stele.query.values.static_types import ANY, BOOL, CHANGE, INT, STRING, Type, of_declaration
from stele.rules.declaration import quoted
from stele.rules.initial_values import WithUnseen

_Columns = tuple[tree.Column, ...] | tree.Star | tree.OnlyValue | tree.Pivot
_Write = TypeVar("_Write", tree.Insert, tree.Update, tree.Delete)

_ALMOST_SAME = 0.8
"""How similar (0 to 1) an inserted field's name must be to a declared name to be reported as a typo.

Queries can use a lower threshold, because they withdraw the warning if some document has the field.
"""

WIDENINGS_MAX = 32
"""Maximum times that a statement's recursive queries are bound again to widen their column types."""

_METADATA = Type("OBJECT", fields={"id": STRING, "version": INT, "txTime": Type("TIMESTAMP"), "txId": STRING})


class Bound(NamedTuple):
    """A statement, the type of its rows, and the types of its parameters by their numbers."""

    tree: Node
    rows: Type
    parameters: Mapping[int, Type]


def bind(node: Node, binder: Binder, scope: Scope, past_tables: Mapping[str, tree.PastTable]) -> Bound:
    """Resolve a statement's names and infer its types. Raises QueryInvalid.

    The tables of `scope` must include `past_tables`.
    """
    if binder.dialect.uses_v1_rules:
        return Bound(node, ANY, {})
    binder.mistakes.optional_names = absence.tested_names(node)
    statements = _StatementBinder(binder, past_tables)
    found = statements.statement(node, scope)
    return Bound(found, rows_of(found), statements.expressions.parameters)


class _StatementBinder:
    """Binds queries and writes. A statement's type is an array of its rows.

    The scopes here track types, whereas the planner's scopes track slots.
    """

    def __init__(self, binder: Binder, past_tables: Mapping[str, tree.PastTable]) -> None:
        self._binder = binder
        self._past_tables = past_tables
        self._widenings = 0
        self.expressions = ExpressionBinder(binder, self._query)

    def statement(self, node: Node, scope: Scope) -> Node:
        match node:
            case tree.Define():
                return node
            case tree.Insert():
                return self._insert(node, scope)
            case tree.Update() | tree.Delete():
                return self._change(node, scope)
        return self.expressions.bound(node, scope)

    # FROM.

    def _documents(self, table: str | None) -> Type:
        declaration = self._binder.declarations.get(table or "")
        found = ANY if declaration is None else of_declaration(declaration)
        past = self._past_tables.get(table or "")
        if past is not None and past.is_changes:
            return CHANGE
        if isinstance(declaration, WithUnseen) and not (past and past.is_history):
            found = structs.replace(found, unseen=declaration.unseen)
        if past is None or not (past.is_history or past.is_committed):
            return found
        return Type("OBJECT", fields={"data": found, "metadata": _METADATA})

    def _as_tested(self, elements: Type, variable: str, statement: Node) -> Type:
        if not self._binder.tables_with_unseen:
            return elements
        return absence.expecting_absence(elements, variable, absence.tested_paths(statement))

    def _from(
        self, node: tree.Source | tree.Join, statement: Node, scope: Scope, lateral: Scope
    ) -> tuple[tree.Source | tree.Join, list[Variable]]:
        """Bind the FROM of `statement`, and return its variables too.

        `lateral` is the scope for LATERAL sources. In that scope, the fields of earlier sources need no
        prefix.
        """
        if isinstance(node, tree.Source):
            if node.ignores_with:
                message = "TABLE reads the stored table, not the query of WITH: write SELECT * FROM instead"
                self._binder.mistakes.refuse(message, node)
            return self._source(node, statement, lateral if node.is_lateral else scope)
        left, lefts = self._from(node.left, statement, scope, lateral)
        sibling = scope.bound(*lefts).for_sibling()
        right, rights = self._from(node.right, statement, sibling, lateral.bound(*lefts))
        condition = self.expressions.optional(node.condition, scope.bound(*lefts, *rights), BOOL)
        return replace(node, left=left, right=right, condition=condition), [*lefts, *rights]

    def _source(self, node: tree.Source, statement: Node, scope: Scope) -> tuple[tree.Source, list[Variable]]:
        table = scope.table(scope.unscoped(node.expression))
        if table is None:
            node = replace(node, expression=self.expressions.bound(node.expression, scope.for_source(node)))
        elements = rows_of(node.expression) if table is None else self._documents(table)
        name = variables(node, scope.width)[0].name
        elements = self._as_tested(elements, name, statement)
        if elements.unseen and not node.unpivot:
            node = replace(node, inferred=elements)
        first, *others = variables(node, scope.width)
        return node, [
            replace(first, type=ANY if node.unpivot else elements),
            *[replace(each, type=STRING if each.is_key or node.unpivot else INT) for each in others],
        ]

    # Queries.

    def _query(self, node: tree.Select | tree.SetOperation, scope: Scope) -> Node:
        found = self._select(node, scope) if isinstance(node, tree.Select) else self._combined(node, scope)
        self.expressions.check_keys("ORDER BY", [each.expression for each in node.order])
        if node.limit is None and node.offset is None:
            return found
        limit, offset = (self.expressions.optional(each, scope, INT) for each in (node.limit, node.offset))
        return replace(found, limit=limit, offset=offset)

    def _select(self, node: tree.Select, scope: Scope) -> tree.Select:
        inner, source, let = scope.nested(), None, []
        if node.source is not None:
            source, own = self._from(node.source, node, inner, inner)
            inner = inner.bound(*own)
        for binding in node.let:
            let.append(replace(binding, expression=self.expressions.bound(binding.expression, inner)))
            inner = inner.with_let(binding, type_of(let[-1].expression))
        where, group = self.expressions.optional(node.where, inner, BOOL), node.group
        if group is not None or node.group_name is not None or clauses.aggregates_of(node):
            group, inner = self._grouped(node, inner)
        columns, rows = self._columns(node.columns, _excluding(inner, node.exclude))
        named = columns if isinstance(columns, tuple) else ()
        having = self.expressions.optional(node.having, replace(inner, columns=named), BOOL)
        order = [
            self.expressions.sorts([sort], inner)[0]
            if clauses.with_column_name(sort, named) is sort
            else sort
            for sort in node.order
        ]
        return replace(
            node,
            source=source,
            let=tuple(let),
            where=where,
            group=group,
            columns=columns,
            having=having,
            order=tuple(order),
            inferred=ANY if isinstance(columns, tree.Pivot) else Type("ARRAY", items=rows),
        )

    def _grouped(self, node: tree.Select, scope: Scope) -> tuple[tuple[tree.GroupKey, ...] | None, Scope]:
        """The keys of GROUP BY, and the scope after it. The planner resolves numbers and names of columns."""
        given, named = node.group or (), node.columns if isinstance(node.columns, tuple) else ()
        shown = [column.expression for column in named]
        unnamed = [key.expression for key in given if key.name is None]
        self.expressions.check_keys("GROUP BY", [key for key in unnamed if not tree.is_among(key, shown)])
        keys = [clauses.with_column(self._binder, key, clauses.numbered(node)) for key in given]
        expressions = [
            key.expression
            if clauses.column_named_by(key, named) is not None
            else self.expressions.bound(key.expression, scope)
            for key in keys
        ]
        first = len(self.expressions.keys)
        slots = [(first + n, form) for n, key in enumerate(keys) for form in (key.expression, expressions[n])]
        self.expressions.keys += expressions
        own = [
            Variable(name, scope.width, has_fields=False, type=type_of(expression))
            for name, expression in zip(clauses.key_names(keys), expressions, strict=True)
        ]
        if node.group_name is not None:
            members = {variable.name: variable.type for variable in scope.levels[0] if variable.is_in_star}
            type_ = Type("ARRAY", items=Type("OBJECT", fields=members))
            own.append(Variable(node.group_name.text, scope.width, has_fields=False, type=type_))
        group = [
            replace(written, expression=expression) if written is key else written
            for written, key, expression in zip(given, keys, expressions, strict=True)
        ]
        return node.group and tuple(group), scope.after_group(own, scope.width + 1, slots)

    def _columns(self, columns: _Columns, scope: Scope) -> tuple[_Columns, Type]:
        """Bind the SELECT list, and return the row type too."""
        bound = self.expressions.bound
        parts: list[tuple[str | None, Type]]
        match columns:
            case tree.Pivot():
                return replace(
                    columns, value=bound(columns.value, scope), name=bound(columns.name, scope)
                ), ANY
            case tree.OnlyValue():
                value = bound(columns.expression, scope, Role.ELEMENT)
                return replace(columns, expression=value), type_of(value)
            case tree.Star():
                own = [each for each in scope.levels[0] if each.is_in_star]
                parts = [(None if each.has_fields else each.name, each.type) for each in own]
            case _:
                names = tree.column_names(columns)
                columns = tuple([self._column(each, scope) for each in columns])
                parts = [(name, type_of(each.expression)) for name, each in zip(names, columns, strict=True)]
        fields: dict[str, Type] = {}
        for name, type_ in parts:
            fields |= type_.fields if name is None else {name: type_}
        return columns, inference.row(fields, [type_ for name, type_ in parts if name is None])

    def _column(self, node: tree.Column, scope: Scope) -> tree.Column:
        value = self.expressions.bound(node.expression, scope, Role.PREFIX if node.spread else Role.COLUMN)
        text = tree.name_of(node.expression)
        if node.name is None and text is not None and text != tree.name_of(value):
            node = replace(
                node, name=tree.Name(text, is_quoted=True, text=text)
            )  # Keep the column's spelling where the GROUP BY key's differs.
        return replace(node, expression=value)

    def _combined(self, node: tree.SetOperation, scope: Scope) -> tree.SetOperation:
        left = self.expressions.bound(node.left, scope, Role.COLLECTION)
        if node.recursion is None:
            return self._with_right(node, left, scope)
        rows = _of_any_level(rows_of(left))
        while True:
            found = self._with_right(node, left, scope.with_working_table(node.recursion, rows))
            before, rows = rows, _of_any_level(rows_of(found))
            if _kinds(before) == _kinds(rows):
                return found
            self._widenings += 1
            if self._widenings > WIDENINGS_MAX:
                message = "the columns of a recursive query change their types: CAST them before UNION"
                raise self._binder.wrong(message, node)

    def _with_right(self, node: tree.SetOperation, left: Node, scope: Scope) -> tree.SetOperation:
        right = self.expressions.bound(node.right, scope, Role.COLLECTION)
        own, other = rows_of(left), rows_of(right)
        names, others = clauses.result_names(node), clauses.result_names(node.right)
        if names is not None and others is not None:
            other = inference.row(dict(zip(names, other.fields.values(), strict=False)))
        rows = self._common(own, other, node)
        if own.kind == other.kind == "OBJECT":
            both = [name for name in own.fields if name in other.fields]
            columns = {name: self._common(own.fields[name], other.fields[name], node) for name in both}
            rows = structs.replace(rows, fields={**rows.fields, **columns})
        return replace(node, left=left, right=right, inferred=Type("ARRAY", items=rows))

    def _common(self, left: Type, right: Type, node: Node) -> Type:
        self.expressions.beside([left, right], node, is_compared=False)
        return common([left, right], converts=True)

    # Statements that write.

    def _insert(self, node: tree.Insert, scope: Scope) -> Node:
        documents = self._as_tested(self._documents(scope.table(node.table)), node.table.text, node)
        value = self.expressions.bound(node.value, scope)
        is_one = not isinstance(value, tree.Collection)
        self.expressions.expect(value, documents if is_one else Type("ARRAY", items=documents))
        self._check_members(rows_of(value), documents, node.table)
        node = replace(node, value=value, key=self.expressions.optional(node.key, scope, STRING))
        variable = Variable(node.table.text, scope.width, is_implied=True, origin=node.at, type=documents)
        return self._returning(node, scope.nested().bound(variable))

    def _change(self, node: tree.Update | tree.Delete, scope: Scope) -> Node:
        for key in filter(clauses.is_constant, [each.expression for each in node.order]):
            raise self._binder.wrong(clauses.constant_key("ORDER BY"), key)  # It would pick arbitrary rows.
        inner, sources = scope.nested(), list[tree.Source]()
        for each in (node.source, *(node.nested if isinstance(node, tree.Update) else ())):
            source, own = self._source(each, node, inner)
            inner, sources = inner.bound(*own), [*sources, source]
        node = replace(node, source=replace(node.source, inferred=sources[0].inferred))
        if node.others is not None:
            others, own = self._from(node.others, node, inner.for_sibling(), inner)
            node, inner = replace(node, others=others), inner.bound(*own)
        node = replace(
            node,
            where=self.expressions.optional(node.where, inner, BOOL),
            order=self.expressions.sorts(node.order, inner),
            limit=self.expressions.optional(node.limit, scope, INT),
        )
        if isinstance(node, tree.Delete):
            return self._returning(node, inner)
        edits = tuple([self._edit(each, inner) for each in node.edits])
        return self._returning(replace(node, edits=edits, nested=tuple(sources[1:])), inner)

    def _edit(
        self, node: tree.Assign | tree.Remove | tree.Put, scope: Scope
    ) -> tree.Assign | tree.Remove | tree.Put:
        if isinstance(node, tree.Remove):
            return node
        value, target = self.expressions.bound(node.value, scope), self._target(node.target, scope)
        if isinstance(node, tree.Assign):
            self.expressions.expect(value, target)
            return replace(node, value=value)
        self.expressions.expect(value, target.items or ANY)
        return replace(node, value=value, place=self.expressions.optional(node.place, scope))

    def _target(self, target: tree.Name | tree.Path, scope: Scope) -> Type:
        """The declared type of the field that an UPDATE changes, or ANY. Notes likely typos.

        If the table forbids undeclared fields, the error comes later, when the document is written.
        """
        root, *steps = (target.root, *target.steps) if isinstance(target, tree.Path) else (target,)
        variable = scope.variable(root)
        if variable is None and isinstance(root, tree.Name):
            steps.insert(0, tree.Field(root))
        variable = variable or scope.levels[0][0]
        found, names = variable.type, []
        for step in steps:
            if not isinstance(step, tree.Field):
                found = found.items or ANY
                continue
            names.append(step.name)
            declared = member(found, step.name)
            if declared is None and not found.is_closed and (message := misspelt(step.name, [found])):
                self._binder.mistakes.suspect([variable.origin], tuple(names), message)
            found = declared or ANY
        return found

    def _check_members(self, given: Type, documents: Type, node: Node) -> None:
        """Warn if an inserted field looks like a misspelling of an omitted declared field."""
        absent = [name for name in documents.fields if name not in given.fields]
        for name in () if documents.is_closed or not absent else given.fields:
            if name not in documents.fields and (near := get_close_matches(name, absent, 1, _ALMOST_SAME)):
                message = f"field {quoted(name)} is not declared; did you mean {quoted(near[0])}?"
                self._binder.mistakes.warn(message, node)

    def _returning(self, node: _Write, scope: Scope) -> _Write:
        if node.returning is None:
            return node
        columns: _Columns = node.returning.columns
        if isinstance(columns, tree.Star):
            own = scope.levels[0][0]
            rows = inference.row({**own.type.fields, **({own.key: STRING} if own.key else {})}, [own.type])
        else:
            columns, rows = self._columns(columns, scope)
        returning = replace(node.returning, columns=columns)  # type: ignore[arg-type]
        return replace(node, returning=returning, inferred=Type("ARRAY", items=rows))


def _of_any_level(type_: Type) -> Type:
    """Generalize the type of a recursive query's initial rows to all levels of the recursion.

    A Type can record the literal or parameter that its value came from. Later rows have other values.
    """
    return structs.replace(
        type_,
        text=None,
        parameter=None,
        fields={name: _of_any_level(each) for name, each in type_.fields.items()},
        items=type_.items and _of_any_level(type_.items),
    )


def _kinds(rows: Type) -> list[tuple[str, bool]]:
    """Return (kind, is_approximate) for a row type and each of its fields.

    A recursive query is rebound until this list is stable. The decimal scale is left out, because the scale
    of a product grows with each iteration.
    """
    return [(each.kind, each.is_approximate) for each in (rows, *rows.fields.values())]


def _excluding(scope: Scope, paths: Sequence[tree.Path]) -> Scope:
    """Return the scope for the SELECT list, without the types of fields that EXCLUDE removes or changes."""
    own = [*scope.levels[0]]
    for path in paths:
        for place, each in enumerate(own):
            if isinstance(path.root, tree.Name) and each.is_named(path.root):
                step = path.steps[0]
                kept = {
                    name: type_
                    for name, type_ in each.type.fields.items()
                    if isinstance(step, tree.Field) and not step.name.matches(name)
                }
                own[place] = replace(each, type=Type("OBJECT", fields=kept, unseen=each.type.unseen))
    return replace(scope, levels=(tuple(own), *scope.levels[1:])) if paths else scope
