"""ALTER COLUMN … TYPE: what becomes of a column's values, default, counter and constraints."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC
from itertools import zip_longest
from typing import NamedTuple

from msgspec.structs import replace

from stele.query.postgres import casts, syntax, zones
from stele.query.postgres.checks import RowAnalyzer, row_scope
from stele.query.postgres.columns import default_of
from stele.query.postgres.identity import MAXIMA, counting_in, with_identity
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.schema_steps import VALUELESS, Convert, Redeclare, without_values
from stele.query.postgres.sqlstates import NOT_SUPPORTED, WRONG_TYPE, Invalid, unsupported
from stele.query.postgres.syntax import Identifier
from stele.query.postgres.types import INTEGERS, UNKNOWN, Type, field_of, of_field
from stele.query.syntax.schema import CreateIndex, Table, path_of
from stele.rules.computed_fields import computed_among, inputs_of
from stele.rules.conditions import terms_of
from stele.rules.declaration import Condition, Declaration, Field, field_named
from stele.rules.initial_values import split_not_nulls, with_not_nulls
from stele.rules.keys import fields_named
from stele.rules.labels import columns_by_label
from stele.rules.references import keys_of, unique_of
from stele.rules.sql import NO_SQL, Sql
from stele.rules.table import TableEntry

_SAME_VALUES = (INTEGERS, ("text", "varchar"))


class TypeChange(NamedTuple):
    """A column's change of type. `using` is the text of an expression, which may be a cast of the column."""

    old: Field
    new: Field
    using: str
    is_cast: bool

    @property
    def keeps_values(self) -> bool:
        """Whether a stored value that fits the new type means what its cast gives."""
        old, new = of_field(self.old), of_field(self.new)
        if {old.name, new.name} == {"timestamp", "timestamptz"}:
            return zones.session() is UTC
        if old.element.name == "numeric" and not new.arguments:  # A stored value may lack the old scale.
            return old == new
        is_listed = any(old.name in each and new.name in each for each in _SAME_VALUES)
        return is_listed or old.bare == new.bare or (old.name in INTEGERS and new.name == "numeric")

    @property
    def keeps_initial(self) -> bool:
        """Whether history() can still read the column, and so needs its initial value."""
        return self.old.type == self.new.type or (self.old.type == "INT" and self.keeps_values)


def columns_in(entry: TableEntry) -> dict[str, Field]:
    return columns_by_label(with_not_nulls(entry.declaration or Declaration(), entry.sql), entry.sql)


def indexed_columns(sql: Sql, paths: Iterable[str]) -> list[str]:
    """The columns on which an index of these paths depends."""
    names = [path_of(each)[0] for each in paths]
    return names + inputs_of(computed_among(sql, names))


def is_stored_alike(old: Field, new: Field) -> bool:
    """Whether every stored form of a value in `old` also stands for that value in `new`."""
    if old.items is not None and new.items is not None:
        return is_stored_alike(old.items, new.items)
    return old.type == new.type and (new.subtype != "numeric" or old.subtype == "numeric")


def type_change(
    table: Table, name: Identifier, column: Field, new: Type, using: tuple[syntax.Node, str] | None
) -> TypeChange:
    """Analyze one ALTER COLUMN … TYPE. The new field keeps the default as it is. Raises Invalid."""
    own = syntax.ColumnName(None, name.text, at=name.at)
    node, text = using or (own, quote_ident(name.text))
    analyzer, scope = RowAnalyzer(""), row_scope(table.label, columns_in(table.entry), "USING")
    old, given = analyzer.expression(own, scope).type, analyzer.expression(node, scope)
    if analyzer.parameters:
        raise Invalid("42P02", "USING takes no parameters", name.at)
    if not casts.can_coerce(given.type, new, "assignment"):
        message = f'column "{name.text}" cannot be cast automatically to type {new.bare}: add a cast to USING'
        raise Invalid(WRONG_TYPE, message, name.at)
    while isinstance(node, syntax.Cast) and analyzer.type_of(node.type) == new:
        node = node.operand
    typed = field_of(new, name.at)
    field = replace(typed, name=column.name, not_null=column.not_null, default=column.default)
    if (identity := column.notes.identity) is not None:
        if identity.kind == "serial" and new.name not in MAXIMA:
            raise unsupported("a serial column that is not an integer (DROP DEFAULT first)", name.at)
        if identity.kind != "serial" or identity.most > MAXIMA[new.name]:  # A serial one only shrinks.
            field = with_identity(field, counting_in(identity, new.name, name.at))
    elif column.plain_default and old.bare != new.bare and default_of(column).type == UNKNOWN:
        spelled = old.name if old.element.name == "bpchar" else old.bare  # `character` has the length 1.
        field = field.with_default(f"{column.plain_default}::{spelled}")
    return TypeChange(column, field.with_note("type", typed.notes.type), text, node == own)


def check_constraints(entry: TableEntry, others: Sequence[TableEntry], changes: Iterable[TypeChange]) -> None:
    """Raise Invalid if a check or foreign key would compare a column with another kind of value."""
    for change in changes:
        old, new = of_field(change.old), of_field(change.new)
        if change.keeps_values or old.category == new.category in ("N", "S"):
            continue
        rules = [
            (f'check "{each.name}"', each.condition) for each in (entry.declaration or Declaration()).checks
        ]
        for index in (entry.sql or NO_SQL).indexes:
            operands = tuple([each.operand for each in index.computed])
            rules.append((f'index "{index.label or index.name}"', Condition("and", operands)))
        for rule, condition in rules:
            terms = [each for each in terms_of(condition) if each.op != "is-null"]
            if any(one.path[:1] == (change.old.name,) for each in terms for one in each.operands):
                message = f"{rule} does not apply to type {new}: drop it, and add it again"
                is_cast = old.name == "varchar" or old.category == new.category  # PostgreSQL may keep it.
                raise Invalid(NOT_SUPPORTED if is_cast else "42883", message)
    entries = {each.name: each for each in (*others, entry)}
    for child, key in [(each, key) for each in entries.values() for key in keys_of(each)]:
        if entry.name in (child.name, key.table) and key.table in entries:
            own = {each.name: each for each in columns_in(child).values()}
            parent = with_not_nulls(entries[key.table].declaration or Declaration(), entries[key.table].sql)
            referenced = fields_named(parent, unique_of(key) or parent.primary_key)
            for path, wanted in zip(key.fields, referenced, strict=False):
                given, needed = of_field(own[path[0]]).element, of_field(wanted)
                if len(path) == 1 and (given.category, given.enum) != (needed.category, needed.enum):
                    raise Invalid(WRONG_TYPE, f'foreign key constraint "{key.name}" cannot be implemented')


def conversion_step(
    table: Table, final: TableEntry, changes: Mapping[str, TypeChange], dropped_indexes: Sequence[str]
) -> Convert:
    """The step that changes the types, after the statement's drops, and before the rest of `final`."""
    before = with_not_nulls(table.declaration or Declaration(), table.entry.sql)
    wanted = final.declaration or Declaration()
    fields = {each.name: each for each in before.fields}
    for each in wanted.fields:
        if each.name in changes:
            fields[each.name] = replace(each, not_null=each.not_null and fields[each.name].not_null)
    declared = replace(
        before,
        fields=tuple(fields.values()),
        checks=tuple([each for each in before.checks if each in wanted.checks]),
        references=tuple([each for each in before.references if each in wanted.references]),
        primary_key=before.primary_key if before.primary_key == wanted.primary_key else (),
    )
    sql = replace(
        table.sql,
        foreign_keys=tuple([each for each in table.sql.foreign_keys if each in keys_of(final)]),
        indexes=tuple([each for each in table.sql.indexes if each.name not in dropped_indexes]),
    ).pruned(declared)
    ending = [name for name, each in changes.items() if sql.column(name).initial and not each.keeps_initial]
    for name in ending:
        sql = sql.with_column(name, initial="", not_null=False)
    stored, sql = split_not_nulls(declared, sql)
    valueless = [each.new for each in changes.values() if not each.keeps_values]
    checks = (without_values(VALUELESS, valueless), *stored.checks) if valueless else stored.checks
    indexes = [
        CreateIndex(table.name, each.name, each.fields, each.unique)
        for each in table.indexes
        if not each.provable and each.name not in dropped_indexes
        if any(
            field_named([fields[name] for name in changes], one) for one in indexed_columns(sql, each.fields)
        )
    ]
    for index in indexes:
        for path, options in zip_longest(index.fields, sql.index(index.name).options, fillvalue=""):
            new = of_field(changes[name].new).name if (name := path_of(path)[0]) in changes else "text"
            if new == "json" or ("_ops" in options and new not in ("text", "varchar")):
                message = f'index "{sql.index_label(index.name)}" has no operator class for type {new}'
                raise Invalid("42704" if new == "json" else WRONG_TYPE, message)
    inputs = inputs_of(sql.computed.values())
    is_recomputed = any(name in inputs and each.old.type != each.new.type for name, each in changes.items())
    assignments = [
        f"{quote_ident(sql.column_label(name))} = {each.using}\n" for name, each in changes.items()
    ]
    return Convert(
        Redeclare(table.name, table.declaration, stored, replace(stored, checks=checks), sql=sql),
        may_be_free=not (ending or is_recomputed) and all(each.is_cast for each in changes.values()),
        statement=f"UPDATE {quote_ident(table.label)} SET {', '.join(assignments)}",  # noqa: S608
        indexes=tuple(indexes),
    )
