"""Analyze FROM: tables, their past, subqueries, functions and joins."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import zip_longest

from msgspec import structs

from stele.query.errors import suggestion
from stele.query.postgres import casts, functions, mirrors, operators, syntax
from stele.query.postgres.expressions import ExpressionAnalyzer, joined, shared
from stele.query.postgres.scopes import (
    STORED_KEY,
    Column,
    Lock,
    Namespace,
    Range,
    Relation,
    Scope,
    column_key,
    exact,
    only,
    read,
    renamed,
)
from stele.query.postgres.sqlstates import (
    INVALID_ARGUMENT,
    LIMIT_EXCEEDED,
    Failed,
    Invalid,
    unsupported,
)
from stele.query.postgres.system_relations import is_lacking
from stele.query.postgres.types import (
    INT8,
    INTEGERS,
    JSONB,
    TEXT,
    TIMESTAMPTZ,
    UNKNOWN,
    Type,
    Typed,
    of_field,
)
from stele.query.syntax import tree
from stele.query.syntax.schema import Table
from stele.query.values.documents import read as read_document
from stele.query.values.model import Value
from stele.query.values.names import fold
from stele.query.values.routines import Routine
from stele.query.values.static_types import CHANGE
from stele.rules.declaration import UNFIT, Declaration, Field
from stele.rules.initial_values import filled, initial_values
from stele.rules.labels import columns_by_label
from stele.rules.sql import Sql
from stele.rules.sql_fields import with_sql_types
from stele.rules.table import TableEntry

SERIES_LENGTH_MAX = 1_000_000

From = tree.Source | tree.Join

_METADATA = {"id": TEXT, "version": INT8, "txTime": TIMESTAMPTZ, "txId": TEXT}
_OF_CHANGE = {"INT": INT8, "STRING": TEXT, "TIMESTAMP": TIMESTAMPTZ, "ARRAY": TEXT.array, "ANY": JSONB}


class SourceAnalyzer(ExpressionAnalyzer):
    def __init__(
        self,
        text: str,
        parameter_types: Sequence[str | None],
        tables: Sequence[Table],
        former: Mapping[str, TableEntry | None] | None,
    ) -> None:
        """Prepare to analyze the statement `text`, which may use `tables`.

        `former` has the entries of historical table states, by their names in the plan. It is None while
        these states are still to be found.
        """
        super().__init__(text, parameter_types)
        active = {each.name: each for each in tables if not each.is_dropped}
        self.tables = tuple([name for name, each in active.items() if each.may_read])
        self.writable = tuple([name for name, each in active.items() if each.may_write])
        self.schemas = {name: active[name] for name in (*self.tables, *self.writable)}
        """The active tables that the statement may read or write."""
        self.dropped = [each.name for each in tables if each.may_read and each.is_dropped]
        readable = [each for each in tables if each.may_read]
        self._present = {each.label: each.entry for each in readable if not each.is_dropped}
        self._last = {each.label: each.entry for each in readable if each.is_dropped} | self._present
        self._former = former
        self.declarations = {each.name: each.declaration for each in tables}
        self.declarations |= {
            name: each.declaration if each else None for name, each in (former or {}).items()
        }
        self.past_tables: dict[str, tree.PastTable] = {}
        self.reads: dict[tree.Node, tree.Node] = {}
        """Maps each table column's typed expression to the raw document field that the expression reads."""
        self.locked: tuple[syntax.Locking, ...] = ()
        """The locking clauses of the query whose FROM is being analyzed."""
        self._composites: list[syntax.Node] = []

    def expression(self, node: syntax.Node, scope: Scope) -> Typed:
        found = super().expression(node, scope)
        if found.type.name == "record":
            self._composites.append(node)
        if isinstance(node, syntax.Is) and node.operand in self._composites:  # It would test the attributes.
            raise unsupported("IS NULL of a composite value (cast it to text)", node.at)
        return found

    def each(self, nodes: Sequence[syntax.Node], scope: Scope) -> list[Typed]:
        """Analyze operands or arguments, and reject those of an opaque type."""
        found = super().each(nodes, scope)
        for node, value in zip(nodes, found, strict=True):
            casts.check_transparent(value.type, node.at)
        return found

    def _cast(self, node: syntax.Cast, scope: Scope) -> Typed:
        return mirrors.with_texts_set_aside(super()._cast(node, scope))

    def from_list(self, nodes: Sequence[syntax.Node], scope: Scope) -> tuple[From, Namespace]:
        """Analyze a FROM list as a cross join. `scope` is the scope outside the query."""
        left, names = self._from(nodes[0], scope, Namespace())
        for each in nodes[1:]:
            right, others = self._from(each, scope, names)
            left, names = tree.Join("inner", left, right, at=each.at), names + others
        return left, names

    def _from(self, node: syntax.Node, scope: Scope, earlier: Namespace) -> tuple[From, Namespace]:
        self.grow(1, node)
        match node:
            case syntax.Join():
                return self._join(node, scope, earlier)
            case syntax.Derived():
                return self._query_in_from(node, scope.nested(earlier) if node.is_lateral else scope)
            case syntax.FunctionTable():
                return self._function(node, scope.nested(earlier).within("functions in FROM"))
            case syntax.PastTable():
                return self._past(node)
            case syntax.Table(name=name) if name.text in scope.queries and not node.is_qualified:
                named = scope.queries[name.text]
                if named is None:
                    message = f'"{name.text}" can be named only after its own last UNION, or in later queries'
                    raise Invalid("42P19", message, node.at)
                self.grow(named.size, node)
                return self.derived(named.relation, node.alias or syntax.Alias(name.text))
            case syntax.Table():
                return self.table(self._readable(node.name, self._present), node.name.at, node.alias)
        raise TypeError(f"FROM cannot have {type(node).__name__}")

    def _query_in_from(self, node: syntax.Derived, scope: Scope) -> tuple[From, Namespace]:
        raise NotImplementedError

    def derived(
        self, relation: Relation, alias: syntax.Alias, locks: Sequence[Lock] = ()
    ) -> tuple[tree.Source, Namespace]:
        source, values = self.opened(relation, alias.name)
        columns = [Column(each.name, value) for each, value in zip(relation.columns, values, strict=True)]
        return source, _entry(source, alias, columns, locks=locks)

    # Tables.

    def _readable(self, name: syntax.Identifier, tables: Mapping[str, TableEntry]) -> TableEntry:
        """Find a table among `tables`, which are by label."""
        if name.text in tables:
            return tables[name.text]
        if any(each.label == name.text for each in self.schemas.values()):
            raise Invalid("42501", f"permission denied for table {name.text}", name.at)
        if is_lacking(name.text):
            raise unsupported(f"{name.text} of the system catalogue", name.at)
        others = [f'; write "{each}" in double quotes' for each in tables if fold(each) == name.text]
        hint = others[0] if others else suggestion(name.text, tables)
        raise Invalid("42P01", f'relation "{name.text}" does not exist{hint}', name.at)

    def table(self, entry: TableEntry, at: int, alias: syntax.Alias | None) -> tuple[tree.Source, Namespace]:
        """Build an existing table's source and columns: its declared fields, or else `key` and `data`."""
        alias = alias or syntax.Alias(entry.label)
        declaration = entry.declaration or Declaration()
        has_key = not declaration.fields or STORED_KEY in self.text  # Plans without the key are faster.
        source = self.source(exact(entry.name, at), alias.name, has_key=has_key or bool(self.locked))
        if source.key is not None and not declaration.fields:
            key = replace(source.key, scoped=True)
            columns = [Column("key", Typed(key, TEXT)), Column("data", self._column(read(source), JSONB))]
            return source, _entry(source, alias, columns, (key,))
        fields = columns_by_label(with_sql_types(declaration, entry.sql), entry.sql)
        columns = [Column(label, self._declared(source, each)) for label, each in fields.items()]
        return source, _entry(
            source, alias, columns, [read(source, each) for each in declaration.primary_key]
        )

    def _declared(self, source: tree.Source, field: Field) -> Typed:
        found = self._column(read(source, field.name), of_field(field))
        return mirrors.column(found, field, read(source, UNFIT)) if field.mirrors else found

    def _column(self, field: tree.Node, type_: Type) -> Typed:
        found = casts.column(field, type_)
        if type_.element.name != "interval":  # Equal intervals can have different texts.
            self.reads[found.node] = field
        return found

    # The past.

    def note_past(self, node: syntax.PastTable) -> None:
        """Analyze an AS OF, history() or changes() source, and add it to `past_tables`."""
        is_changes = node.kind == "CHANGES"
        table = None if is_changes else self._past_table(node)
        moments = []
        for each in self.each(node.moments, Scope().within("a moment")):
            is_seq = node.kind == "SEQ" or (
                node.kind in ("HISTORY", "CHANGES") and each.type.name in INTEGERS
            )
            type_ = INT8 if is_seq else TIMESTAMPTZ
            moments.append(casts.coerce(each, type_, "implicit" if is_seq else "explicit").node)
        if any(map(tree.has_query, moments)):
            raise unsupported("a subquery in a moment", node.at)
        self.past_tables[node.text] = tree.PastTable(
            table,
            tuple(moments),
            is_history=node.kind == "HISTORY",
            is_changes=is_changes,
            is_source_time=node.kind == "SOURCE",
            at=node.at,
        )

    def _past_table(self, node: syntax.PastTable) -> tree.Node:
        """The stored name of a historical source's table. AS OF uses the labels of its block."""
        if node.kind not in ("SEQ", "TIME"):
            return exact(self._readable(node.name, self._last).name, node.at)
        if self._former is None:  # The node looks the label up at that block.
            return tree.Literal_(node.name.text, at=node.at)
        then = self._former.get(node.text)
        if then is not None and then.label == node.name.text:
            return exact(then.name, node.at)
        name = self._readable(node.name, self._last).name
        if then is not None or name != node.name.text:
            message = f'relation "{node.name.text}" does not exist at that moment: use the name it had then'
            raise Invalid("42P01", message, node.at)
        return exact(name, node.at)  # The read says why the table has no such state.

    def _past(self, node: syntax.PastTable) -> tuple[From, Namespace]:
        self.note_past(node)
        alias = node.alias or syntax.Alias(node.name.text)
        entry = (self._former or {}).get(node.text) or TableEntry(node.text, "active")
        if node.kind not in ("HISTORY", "CHANGES"):
            if entry.sql is not None and entry.sql.is_converting:
                message = "a transaction was converting the table at that block: use its last block"
                raise Invalid("55000", message, node.at)
            return self.table(structs.replace(entry, name=node.text), node.at, alias)
        source = self.source(exact(node.text, node.at), alias.name)
        if node.kind == "CHANGES":
            columns = [
                Column(name, self._column(read(source, name), _OF_CHANGE[each.kind]))
                for name, each in CHANGE.fields.items()
            ]
            return source, _entry(source, alias, columns)
        fields = columns_by_label(with_sql_types(entry.declaration or Declaration(), entry.sql), entry.sql)
        members = {
            "blockAddress": {"sequenceno": Typed(read(source, "blockAddress", "sequenceNo"), INT8)},
            "hash": {},
            "metadata": {
                fold(name): Typed(read(source, "metadata", name), type_) for name, type_ in _METADATA.items()
            },
            "data": {fold(label): _of_revision(source, each, entry.sql) for label, each in fields.items()},
        }
        columns = [
            Column(name, self._column(read(source, name), TEXT if name == "hash" else JSONB), parts)
            for name, parts in members.items()
        ]
        return source, _entry(source, alias, columns)

    # Functions.

    def _function(self, node: syntax.FunctionTable, scope: Scope) -> tuple[From, Namespace]:
        name, given = node.call.name, self.each(node.call.arguments, scope)
        types = {each.type.name for each in given} - {UNKNOWN.name}
        if name == "unnest" and len(given) > 1 and all(each.type.is_array for each in given):
            return self._side_by_side(node, given)
        if name == "unnest" and len(given) == 1 and given[0].type.is_array:
            type_, rows = given[0].type.element.bare, Routine("unnest", lambda array: array or [], "all")
        elif name == "generate_series" and len(given) in (2, 3) and types - {"int2"} and types <= {*INTEGERS}:
            type_, rows = Type(max(types)), Routine("generate_series", _series, "all")
            given = [casts.coerce(each, type_, "implicit") for each in given]
        else:
            raise unsupported(
                "a function in FROM other than unnest, or generate_series of integers,", node.at
            )
        alias = node.alias or syntax.Alias(name)
        source = self.source(tree.Call.of(rows, tuple([each.node for each in given]), at=node.at), alias.name)
        return source, _entry(source, alias, [Column(alias.name, Typed(read(source), type_))])

    def _side_by_side(self, node: syntax.FunctionTable, arrays: Sequence[Typed]) -> tuple[From, Namespace]:
        """`unnest` of several arrays."""
        alias, rows = node.alias or syntax.Alias("unnest"), Routine("unnest of several", _zipped, "all")
        source = self.source(
            tree.Call.of(rows, tuple([each.node for each in arrays]), at=node.at), alias.name
        )
        columns = [
            Column("unnest", Typed(read(source, column_key(place)), each.type.element.bare))
            for place, each in enumerate(arrays)
        ]
        return source, _entry(source, alias, columns)

    # Joins.

    def _join(self, node: syntax.Join, scope: Scope, earlier: Namespace) -> tuple[From, Namespace]:
        left, lefts = self._from(node.left, scope, earlier)
        right, rights = self._from(node.right, scope, earlier + lefts)
        both, using = lefts + rights, [each.text for each in node.using]
        if node.is_natural:
            others = {each.name for each in rights.columns}
            using = [each.name for each in lefts.columns if each.name in others]
        if len({*using}) < len(using):
            raise Invalid("42701", "a column appears more than once in USING", node.at)
        on = scope.nested(both).within("JOIN conditions")
        conditions = [] if node.condition is None else [self.condition(node.condition, on, "JOIN/ON")]
        merged = []
        for name in using:
            sides = [_used(each, name, node.at) for each in (lefts, rights)]
            merged.append(Column(name, _merged(node, sides)))
            conditions.append(operators.operator("=", sides, node.at).node)
        columns = (*merged, *[each for each in both.columns if each.name not in using])
        condition = mirrors.indexable(joined("AND", conditions)) if conditions else None
        return tree.Join(node.kind, left, right, condition, at=node.at), Namespace(both.ranges, columns)


def _entry(
    source: tree.Source,
    alias: syntax.Alias,
    columns: Sequence[Column],
    key: Sequence[tree.Node] = (),
    locks: Sequence[Lock] = (),
) -> Namespace:
    variables = tuple([each.text for each in (source.name, source.key) if each is not None])
    named = renamed(columns, alias.columns)
    row = None if isinstance(source.expression, tree.Call) else read(source)
    stored_key = None if source.key is None else Typed(replace(source.key, scoped=True), TEXT)
    table = source.expression.text if isinstance(source.expression, tree.Name) else ""
    by_key = {read(source, each.column): each for each in locks}
    return Namespace((Range(alias.name, named, variables, (*key,), row, stored_key, table, by_key),), named)


def _used(side: Namespace, name: str, at: int) -> Typed:
    found = only(side.columns, name, at)
    if found is None:
        raise Invalid("42703", f'column "{name}" specified in USING clause does not exist in both tables', at)
    return found.value


def _merged(node: syntax.Join, sides: Sequence[Typed]) -> Typed:
    """The value of a column of USING."""
    left, right = casts.unified(sides, "JOIN/USING")
    type_ = shared([left, right])
    if node.kind == "full":
        return Typed(functions.call("coalesce", [left, right], node.at).node, type_)
    is_right = node.kind == "right" or (node.kind == "inner" and sides[0].type != type_ == sides[1].type)
    return Typed((right if is_right else left).node, type_)


def _of_revision(source: tree.Source, field: Field, sql: Sql | None) -> Typed:
    value = read(source, "data", field.name)
    if field.name in initial_values(sql):
        initial = read_document(filled(sql, b"{}"), Declaration((field,)))[field.name]
        member = Routine(f"{field.name} or {initial!r}", lambda data: data.get(field.name, initial), "known")
        value = tree.Call.of(member, (read(source, "data"),))
    found = casts.column(value, of_field(field), may_be_older=True)
    return mirrors.column(found, field, read(source, "data", UNFIT)) if field.mirrors else found


def _zipped(*arrays: list[Value] | None) -> list[Value]:
    keys = [*map(column_key, range(len(arrays)))]
    return [dict(zip(keys, row, strict=True)) for row in zip_longest(*[each or () for each in arrays])]


def _series(start: int | None, stop: int | None, step: int | None = 1) -> list[int]:
    if start is None or stop is None or step is None:
        return []
    if not step:
        raise Failed(INVALID_ARGUMENT, "step size cannot equal zero")
    if (stop - start) // step >= SERIES_LENGTH_MAX:
        raise Failed(LIMIT_EXCEEDED, f"a series has at most {SERIES_LENGTH_MAX} rows")
    return [*range(start, stop + (1 if step > 0 else -1), step)]
