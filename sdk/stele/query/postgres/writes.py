"""Analyze INSERT, UPDATE and DELETE, and lower them to the engine's tree."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from stele.query.execute.run import RunContext
from stele.query.plan.changes import CheckedDelete, CheckedUpdate, Merge
from stele.query.postgres import casts, mirrors, syntax
from stele.query.postgres.columns import assigned, default_of
from stele.query.postgres.conflicts import Insertion, inferred
from stele.query.postgres.constraints import Constraints, Unique
from stele.query.postgres.identity import next_numbers
from stele.query.postgres.locks import locking_matches
from stele.query.postgres.queries import QueryAnalyzer
from stele.query.postgres.relations import table_named
from stele.query.postgres.scopes import Column, Namespace, Relation, Scope, exact, read, result_columns
from stele.query.postgres.sqlstates import WRONG_TYPE, Invalid, unsupported
from stele.query.postgres.syntax import Identifier
from stele.query.postgres.types import Typed, of_field
from stele.query.postgres.write_parser import Assignment, Insert, OnConflict, Update, Write
from stele.query.syntax import tree
from stele.query.syntax.schema import Table
from stele.query.values.model import Value
from stele.query.values.routines import Routine
from stele.rules.declaration import Declaration, Field
from stele.rules.labels import columns_by_label

_GENERATED_ALWAYS = "428C9"
_KEY_AND_DATA = (Field("STRING", "key"), Field("OBJECT", "data"))


def write(analyzer: QueryAnalyzer, node: Insert | Update) -> Relation:
    """Translate a write to a Relation: the engine's tree and the RETURNING columns. Raises QueryInvalid."""
    writes = _WriteAnalyzer(analyzer, node, analyzer.schemas)
    return writes.insert(node) if isinstance(node, Insert) else writes.update(node)


class _WriteAnalyzer:
    def __init__(self, analyzer: QueryAnalyzer, node: Write, tables: Mapping[str, Table]) -> None:
        self._analyzer = analyzer
        self._node = node
        self._table = table = table_named(tables, node.table.name)
        self._require(table.may_write)
        self._is_declared = bool(table.declaration and table.declaration.fields)
        declared = (table.typed_declaration or Declaration()).fields
        self._fields = {each.name: each for each in declared or _KEY_AND_DATA}
        self._labelled = columns_by_label(table.typed_declaration, table.sql) or self._fields
        self._identities = {each.name: found for each in declared if (found := each.notes.identity)}
        self._constraints = Constraints(table, tables.values())
        self._related = tuple(map(exact, self._constraints.related))
        self._outer = analyzer.with_queries(node.named, Scope())
        self._source, self._own = analyzer.table(table.entry, node.table.at, node.table.alias)

    def _require(self, is_permitted: bool) -> None:
        if not is_permitted:
            raise Invalid("42501", f"permission denied for table {self._table.label}", self._node.table.at)

    def _columns(self, names: Sequence[Identifier], twice: str) -> list[Field]:
        """Resolve target columns to fields. `twice` is the SQLSTATE for a repeated name."""
        found: dict[str, Field] = {}
        for each in names:
            if each.text not in self._labelled:
                message = f'column "{each.text}" of relation "{self._table.label}" does not exist'
                raise Invalid("42703", message, each.at)
            if each.text in found:
                raise Invalid(twice, f'column "{each.text}" specified more than once', each.at)
            found[each.text] = self._labelled[each.text]
        return [*found.values()]

    def _stored(self, value: Typed | None, field: Field) -> tree.Node:
        """Build the expression that casts a value for storage in `field`. None means DEFAULT."""
        if value is None and field.name in self._identities:
            take = partial(_next_number, self._table.name, field.name)
            return tree.Call.of(Routine(f"nextval({field.name})", take, "context"), ())
        given = default_of(field) if value is None else value
        try:
            return casts.stored(assigned(given, field))
        except Invalid as error:
            if error.sqlstate not in (WRONG_TYPE, "42846"):
                raise
            label = self._table.sql.column_label(field.name)
            message = f'column "{label}" is of type {of_field(field)} but expression is of type {given.type}'
            raise Invalid(WRONG_TYPE, message, error.at) from None

    def _value(self, node: syntax.Node | None, scope: Scope) -> Typed | None:
        return None if node is None else self._analyzer.expression(node, scope)

    def _returning(self, scope: Scope) -> tuple[tree.Returning | None, tuple[Column, ...]]:
        if not self._node.returning:
            return None, ()
        self._require(self._table.may_read)
        given = self._analyzer.targets(self._node.returning, scope.within("RETURNING"))
        columns = tuple([each._replace(value=casts.settled(each.value)) for each in given])
        is_old = isinstance(self._node, Update) and not self._node.assignments
        return tree.Returning(result_columns([each.value.node for each in columns]), is_old, False), columns

    # INSERT.

    def insert(self, node: Insert) -> Relation:
        rows, conflict = self._rows(node), node.on_conflict
        excluded, proposed = self._analyzer.table(self._table.entry, node.table.at, syntax.Alias("excluded"))
        insertion = Insertion(self._constraints)
        updated: tree.Node = tree.Literal_(None)
        if conflict is not None:
            insertion = Insertion(self._constraints, self._arbiters(conflict), bool(conflict.assignments))
        if conflict is not None and conflict.assignments:
            self._require(self._table.may_read)
            updated = self._updated(conflict, self._outer.nested(self._own + proposed))
        returning, columns = self._returning(self._outer.nested(self._own))
        found = Merge(
            exact(self._table.name, node.table.at),
            rows,
            returning=returning,
            target=_with_key(self._source),
            excluded=_with_key(excluded),
            updated=updated,
            resolve=insertion.changes,
            related=self._related,
            at=node.at,
        )
        return Relation(found, columns)

    def _rows(self, node: Insert) -> tree.Node:
        """Build the expression for an INSERT's rows: arrays with a value for each column of the table."""
        fields = self._columns(node.columns, "42701") or [*self._fields.values()]

        def whole(values: Sequence[Typed | None]) -> tree.Node:
            if len(values) > len(fields):
                raise Invalid("42601", "INSERT has more expressions than target columns", node.at)
            if len(values) < len(node.columns):
                raise Invalid("42601", "INSERT has more target columns than expressions", node.at)
            given = {field.name: value for field, value in zip(fields, values, strict=False)}
            self._analyzer.grow((len(self._fields) - len(values)) // 8, node)
            row = {name: self._stored(given.get(name), each) for name, each in self._fields.items()}
            if not self._identities:
                return tree.Collection(tuple(row.values()))
            counted = [name for name in self._identities if self._is_counted(name, given.get(name), node)]
            row |= dict.fromkeys(counted, tree.Literal_(None))
            places = " ".join([str(place) for place, name in enumerate(row) if name in counted])
            return tree.Collection((*row.values(), tree.Literal_(places)))

        if isinstance(node.rows, syntax.Query):
            source, values = self._analyzer.opened(
                self._analyzer.query(node.rows, self._outer, keeps_unknown=True)
            )
            return tree.Select(tree.OnlyValue(whole(values)), source, at=node.at)
        if len({*map(len, node.rows)}) > 1:
            raise Invalid("42601", "VALUES lists must all be the same length", node.at)
        scope = self._outer.nested(Namespace()).within("VALUES")
        return tree.Collection(
            tuple([whole([self._value(each, scope) for each in row]) for row in node.rows])
        )

    def _is_counted(self, column: str, given: Typed | None, node: Insert) -> bool:
        """Whether a serial or identity column gets its value from the counter."""
        kind = self._identities[column].kind
        if given is not None and kind == "always" and not node.overriding:
            message = (
                f'cannot insert a non-DEFAULT value into column "{self._table.sql.column_label(column)}", '
                "which is GENERATED ALWAYS: use OVERRIDING SYSTEM VALUE"
            )
            raise Invalid(_GENERATED_ALWAYS, message)
        return given is None or (node.overriding == "USER" and kind != "serial")

    def _arbiters(self, node: OnConflict) -> list[Unique]:
        found = self._constraints.uniques
        if node.constraint is not None:
            found = [each for each in found if self._table.sql.index_label(each.name) == node.constraint.text]
            if not found:
                message = (
                    f'constraint "{node.constraint.text}" for table "{self._table.label}" does not exist'
                )
                raise Invalid("42704", message, node.constraint.at)
        elif node.elements:
            self._columns([*dict.fromkeys(each.column for each in node.elements)], "42701")
            found = inferred(self._table, node, self._node.table)
            if not found:
                message = "there is no unique or exclusion constraint matching the ON CONFLICT specification"
                raise Invalid("42P10", message, node.at)
        self._require(self._table.may_read or all(each.is_key for each in found))
        return found

    def _updated(self, node: OnConflict, scope: Scope) -> tree.Node:
        document = self._document(node.assignments, scope.within("UPDATE"))
        if node.where is None:
            return document
        condition = self._analyzer.condition(node.where, scope.within("WHERE"), "WHERE")
        return tree.Case(None, ((condition, document),), tree.Literal_(None))

    # UPDATE and DELETE.

    def update(self, node: Update) -> Relation:
        """Analyze UPDATE or DELETE in PostgreSQL's clause order, which decides the parameters' types."""
        self._require(self._table.may_read)
        others, names = (
            self._analyzer.from_list(node.sources, self._outer) if node.sources else (None, Namespace())
        )
        scope = self._outer.nested(self._own + names)
        where = self._analyzer.optional(node.where, scope.within("WHERE"), "WHERE")
        where = locking_matches(where and mirrors.indexable(where), scope.own)
        returning, columns = self._returning(scope)
        assigned_fields = self._columns([name for name, _ in node.assignments], "42601")
        check = partial(self._constraints.checked, columns={each.name for each in assigned_fields})
        common: dict[str, Any] = {"where": where, "returning": returning, "others": others, "check": check}
        if not node.assignments:
            return Relation(CheckedDelete(self._source, **common, related=self._related, at=node.at), columns)
        whole: Any = read(self._source)
        edit = tree.Assign(whole, self._document(node.assignments, scope.within("UPDATE")), at=node.at)
        return Relation(
            CheckedUpdate(self._source, (edit,), **common, related=self._related, at=node.at), columns
        )

    def _document(self, assignments: Sequence[Assignment], scope: Scope) -> tree.Node:
        """The changed document after SET."""
        fields = self._columns([name for name, _ in assignments], "42601")
        given = [self._value(each, scope) for _, each in assignments]
        values = [*map(self._stored, given, fields)]
        names = [each.name for each in fields]
        for name, value in zip(names, given, strict=True):
            if value is not None and name in self._identities and self._identities[name].kind == "always":
                label = self._table.sql.column_label(name)
                raise Invalid(_GENERATED_ALWAYS, f'column "{label}" can only be updated to DEFAULT')
        if self._is_declared:
            return tree.Call.of(
                Routine(f"SET {', '.join(names)}", partial(_with_fields, names), "all"),
                (read(self._source), *values),
            )
        if names != ["data"]:
            raise unsupported("changing the key of a document", assignments[0][0].at)
        return values[0]


def _next_number(table: str, column: str, context: RunContext) -> int:
    return next_numbers(table, column, 1, context)[0]


def _with_key(source: tree.Source) -> tree.Source:
    return source if source.key else replace(source, key=exact(f"{source.at}.key"))


def _with_fields(names: Sequence[str], document: Value, *values: Value) -> Value:
    return document | dict(zip(names, values, strict=True))
