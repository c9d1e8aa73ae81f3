"""Tables and indexes as seen by statements, and the statements that change them."""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from stele.format.limits import NAME_LENGTH_MAX
from stele.query.syntax.tokens import RESERVED
from stele.query.values.indexed import Contents
from stele.rules.declaration import Declaration, folded
from stele.rules.initial_values import initials_among, with_unseen
from stele.rules.sql import NO_SQL, Sql
from stele.rules.sql_fields import with_sql_types
from stele.rules.table import TableEntry

COMPUTED = "\0"


class Index(msgspec.Struct, frozen=True):
    """An index. `fields` are paths in the document, such as `address.city`.

    `contents` says which kinds of values each field has, if known. `is_watched` is set when the index is read
    inside a transaction, which tracks the ranges read. A `provable` index has the count of each range, and
    the total of the field `sum`. If it `is_pending`, the transaction's commit builds it: constraints use the
    index, but reads do not.
    """

    name: str
    fields: tuple[str, ...]
    unique: bool = False
    contents: tuple[Contents, ...] | None = None
    is_watched: bool = False
    provable: bool = False
    sum: str | None = None
    is_pending: bool = False


def path_of(field: str) -> tuple[str, ...]:
    """Parse a path such as `address.city` or `"a.b".city`."""
    return tuple([plain or quoted.replace('""', '"') for quoted, plain in _NAME.findall(field)])


_NAME = re.compile(r'"((?:[^"]|"")+)"|([^".]+)')


def computed_path(function: str, path: tuple[str, ...]) -> tuple[str, ...]:
    """The path under which plans know a function of a column."""
    return (COMPUTED, function, *path)


def create_index(table: str, fields: Sequence[str], *, provable: bool = False, sum: str | None = None) -> str:
    """The statement that creates an index. `fields` are paths such as `address.city`."""
    kind = "PROVABLE INDEX" if provable else "INDEX"
    summed = "" if sum is None else f" SUM ({quoted_path(sum)})"
    return f"CREATE {kind} ON {quoted(table)} ({', '.join(map(quoted_path, fields))}){summed}"


def quoted_path(field: str) -> str:
    return ".".join(map(quoted, path_of(field)))


def quoted(text: str) -> str:
    """Quote a name if necessary."""
    return text if _PLAIN(text) and text.upper() not in RESERVED else '"' + text.replace('"', '""') + '"'


_PLAIN = re.compile(r"[^\W\d]\w*").fullmatch


class Table(msgspec.Struct, frozen=True, array_like=True, cache_hash=True):
    """A table that the sender may read, write or both, and its indexes that are ready.

    `documents` is the approximate number of documents, or the exact one if `is_counted`. A dropped table can
    only be read as of the past. Workers get these with each statement, so the encoding has no names.
    """

    entry: TableEntry
    indexes: tuple[Index, ...] = ()
    may_read: bool = True
    may_write: bool = True
    documents: int = 0
    is_counted: bool = False
    is_beside_source: bool = False
    """Whether the table's ledger mirrors a source database (stele.source)."""
    is_unused: bool = False
    """Whether the table has never had a row. Only definitions are told."""
    is_blank: bool = False
    """Whether it is unused, and also has no advanced counter, retention, hold or approval rule."""
    converted: TableEntry | None = None
    """For the UPDATE that converts rows, the entry with the new types. `entry` has the old ones."""

    @classmethod
    def new(cls, name: str, declaration: Declaration | None = None) -> Table:
        """A table that is not in the catalogue, or not yet."""
        return cls(TableEntry(name, "active", declaration=declaration))

    @property
    def name(self) -> str:
        return self.entry.name

    @property
    def label(self) -> str:
        return self.entry.label

    @property
    def declaration(self) -> Declaration | None:
        return self.entry.declaration

    @property
    def typed_declaration(self) -> Declaration | None:
        """The declaration with the types, labels and initial values that only `sql` names."""
        sql = self.entry.sql
        return self.declaration and with_unseen(with_sql_types(self.declaration, sql), sql)

    @property
    def sql(self) -> Sql:
        return self.entry.sql or NO_SQL

    @property
    def readable_indexes(self) -> tuple[Index, ...]:
        """The indexes that plans can read. A computed field has a path that no column can have."""
        found = [each for each in self.indexes if not each.is_pending]
        paths = {
            name: ".".join(map(quoted, computed_path(each.function, each.operand.path)))
            for name, each in self.sql.computed.items()
        }
        for place, each in enumerate(found if paths else ()):
            found[place] = replace(
                each, fields=tuple([paths.get(path_of(one)[0], one) for one in each.fields])
            )
        return tuple(found)

    @property
    def indexes_of_stored(self) -> tuple[Index, ...]:
        """The indexes that PartiQL can read. It sees stored documents, without initial values."""
        found = [each for each in self.readable_indexes if each in self.indexes]  # None with computed fields.
        dropped = {*map(folded, self.sql.dropped)}  # Their indexes have values that PartiQL does not see.
        found = [each for each in found if all(folded(path_of(one)[0]) not in dropped for one in each.fields)]
        return tuple([each for each in found if not self.has_initials_in(each.fields)])

    def has_initials_in(self, fields: Sequence[str]) -> bool:
        return bool(initials_among(self.entry.sql, (path_of(each)[0] for each in fields)))

    @property
    def is_dropped(self) -> bool:
        return self.entry.state == "dropped"


def index_name(fields: Sequence[str], *, provable: bool = False, sum: str | None = None) -> str:
    """The default name of an index, such as `by_address_city`.

    Non-ASCII characters become code points, and the name is cut to the maximum length. A provable index gets
    a different name, so that it can replace an ordinary one.
    """
    words = (*["provable"] * provable, *([] if sum is None else [sum]), "by", *fields)
    text = "".join(each if each.isascii() else f"{ord(each):x}" for each in "_".join(words))
    return "".join(each if each.isascii() and each.isalnum() else "_" for each in text)[:NAME_LENGTH_MAX]


class CreateTable(msgspec.Struct, frozen=True, tag=True):
    """CREATE TABLE. `tags` come from clients of Amazon QLDB."""

    table: str
    tags: dict[str, str] = {}
    is_optional: bool = False
    """IF NOT EXISTS"""
    declaration: Declaration | None = None
    write_once: bool = False
    sql: Sql | None = None


class AlterTable(msgspec.Struct, frozen=True, tag=True):
    """An ALTER TABLE statement, kept as text because resolving field names needs the table's schema.

    It is parsed again once the schema is known. `write_once` is None if the statement does not set it.
    """

    table: str
    statement: str
    write_once: bool | None = None


class DropTable(msgspec.Struct, frozen=True, tag=True):
    table: str
    is_optional: bool = False
    """IF EXISTS"""


class UndropTable(msgspec.Struct, frozen=True, tag=True):
    """Restores a table.

    `table_id` is as in the catalogue, because the name may be in use again.
    """

    table_id: str


class CreateIndex(msgspec.Struct, frozen=True, tag=True):
    table: str
    name: str
    fields: tuple[str, ...]
    unique: bool = False
    provable: bool = False
    sum: str | None = None
    is_optional: bool = False
    """IF NOT EXISTS"""


class DropIndex(msgspec.Struct, frozen=True, tag=True):
    table: str
    index: str
    is_optional: bool = False
    """IF EXISTS"""


SchemaChange = CreateTable | AlterTable | DropTable | UndropTable | CreateIndex | DropIndex
