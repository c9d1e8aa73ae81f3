"""The properties that PostgreSQL's dialect gives a table, beyond its declaration.

They are the member `sql` of the table's entry, because verifiers before 0.9.0 refuse new members of a
declaration, but skip those of an entry. Every name here is a stored name, except a `label`.
"""

from __future__ import annotations

from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from stele.rules.declaration import Condition, Declaration, Enum, quoted

Action = Literal["no action", "restrict", "cascade", "set null", "set default"]

TYPES_TABLE = "_stele_types"
"""The empty table whose entry lists a ledger's enums."""


class SqlColumn(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The properties of a declared field. With a `label`, the dialect knows the field by that name alone."""

    name: str
    label: str = ""
    comment: str = ""
    sequence: str = ""
    """The name of a serial or identity column's sequence, unless the stored names give it."""
    initial: str = ""
    """The JSON of the value in documents that lack the member (stele.rules.initial_values)."""
    not_null: bool = False
    """NOT NULL of a column with an initial value."""
    type: str | Enum = ""
    """A type that the field cannot name (stele.rules.column_types). For an array, that of the elements."""
    collation: Literal["", "C", "POSIX"] = ""
    """Only the catalogue shows it, because texts have one order."""


class Computed(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A field of an index that is derived from columns (stele.rules.computed_fields)."""

    name: str
    function: Literal["lower", "upper", "length", "where"]
    operand: Condition


class SqlIndex(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The properties of an index, or of the primary key."""

    name: str
    label: str = ""
    comment: str = ""
    constraint_comment: str = ""
    options: tuple[str, ...] = ()
    """For each column, its operator class and direction, as in `text_pattern_ops DESC`. Only the catalogue
    shows them, because an index serves both directions, and texts have one order."""
    computed: tuple[Computed, ...] = ()
    included: tuple[str, ...] = ()
    """The columns of INCLUDE. The index does not store them, but it ends when one of them is dropped."""


class ForeignKey(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Columns that must hold the primary key or the `unique` columns of a row in `table`, unless one is null.

    Unlike a `Reference` of a declaration, it allows deletes in that table.
    """

    name: str
    columns: tuple[str, ...]
    table: str
    on_delete: Action = "no action"
    on_update: Action = "no action"
    deferrable: bool = False
    deferred: bool = False
    """Whether a transaction begins with the key's checks deferred to its commit."""
    unique: tuple[str, ...] = ()

    @property
    def fields(self) -> tuple[tuple[str, ...], ...]:
        """The columns as paths, as in a `Reference`."""
        return tuple([(each,) for each in self.columns])


class Sql(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, cache_hash=True):
    """A table's properties. Only columns and indexes that have a property are listed."""

    label: str = ""
    comment: str = ""
    columns: tuple[SqlColumn, ...] = ()
    indexes: tuple[SqlIndex, ...] = ()
    foreign_keys: tuple[ForeignKey, ...] = ()
    dropped: tuple[str, ...] = ()
    """The dropped columns whose values documents may still have."""
    constraint_comments: tuple[tuple[str, str], ...] = ()
    """The comments of checks and foreign keys, with their names."""
    enums: tuple[Enum, ...] = ()
    """In TYPES_TABLE, the enums of the ledger."""
    is_converting: bool = False
    """Whether rows may still have former types. A later step of the same transaction ends that."""

    @property
    def stored(self) -> Sql | None:
        """The value for `TableEntry.sql`, which is None without any property."""
        return None if self == NO_SQL else self

    @property
    def has_comments(self) -> bool:
        of_indexes = any(each.comment or each.constraint_comment for each in self.indexes)
        return of_indexes or any(
            [self.comment, self.constraint_comments, *[each.comment for each in self.columns]]
        )

    @property
    def computed(self) -> dict[str, Computed]:
        """The computed fields of all indexes, by name."""
        return {each.name: each for index in self.indexes for each in index.computed}

    def shown_path(self, path: tuple[str, ...]) -> tuple[str, ...]:
        """An indexed path as the dialect shows it: the length of an interval stands for its column."""
        found = self.computed.get(path[0])
        return found.operand.path if found and found.function == "length" else path

    def column(self, name: str) -> SqlColumn:
        return next((each for each in self.columns if each.name == name), None) or SqlColumn(name)

    def index(self, name: str) -> SqlIndex:
        return next((each for each in self.indexes if each.name == name), None) or SqlIndex(name)

    def column_label(self, name: str) -> str:
        """The name by which the dialect knows a field."""
        return self.column(name).label or name

    def index_label(self, name: str) -> str:
        """The name by which the dialect knows an index or the primary key."""
        return self.index(name).label or name

    def with_column(self, name: str, **members: Any) -> Sql:
        """Copy the properties, changing some of one column."""
        found = {each.name: each for each in self.columns} | {name: replace(self.column(name), **members)}
        return replace(self, columns=tuple([each for each in found.values() if each != SqlColumn(each.name)]))

    def with_index(self, name: str, **members: Any) -> Sql:
        """Copy the properties, changing some of one index."""
        found = {each.name: each for each in self.indexes} | {name: replace(self.index(name), **members)}
        return replace(self, indexes=tuple([each for each in found.values() if each != SqlIndex(each.name)]))

    def without_index(self, name: str) -> Sql:
        return replace(self, indexes=tuple([each for each in self.indexes if each.name != name]))

    def with_constraint_comment(self, name: str, comment: str) -> Sql:
        found = dict(self.constraint_comments) | {name: comment}
        return replace(self, constraint_comments=tuple([each for each in found.items() if each[1]]))

    def pruned(self, declaration: Declaration | None) -> Sql:
        """Copy the properties without those of the columns and constraints that no longer exist."""
        declared = declaration or Declaration()
        columns, constraints = {each.name for each in declared.fields}, constraint_names(declared, self)
        return replace(
            self,
            columns=tuple([each for each in self.columns if each.name in columns]),
            dropped=tuple([each for each in self.dropped if each not in columns]),
            constraint_comments=tuple([each for each in self.constraint_comments if each[0] in constraints]),
        )


NO_SQL = Sql()


def constraint_names(declaration: Declaration, sql: Sql) -> set[str]:
    """The names of a table's checks and foreign keys."""
    return {
        each.name for kind in (declaration.checks, declaration.references, sql.foreign_keys) for each in kind
    }


def label_texts(table: str, sql: Sql | None) -> list[str]:
    """Each stored name that has a label, for people: `column email as mail`."""
    sql = sql or NO_SQL
    pairs = [("table", table, sql.label)]
    pairs += [("column", each.name, each.label) for each in sql.columns]
    pairs += [("index", each.name, each.label) for each in sql.indexes]
    return [f"{kind} {quoted(name)} as {quoted(label)}" for kind, name, label in pairs if label]
