"""Name resolution for PostgreSQL statements: the tables and columns in scope, and their expressions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import NamedTuple

from stele.query.errors import suggestion
from stele.query.postgres import syntax
from stele.query.postgres.sqlstates import Invalid
from stele.query.postgres.types import Typed
from stele.query.syntax import tree
from stele.query.values.names import fold

STORED_KEY = "stele$key"
"""A hidden column of every table, with a row's key as it is stored. Writes in batches select rows by it."""


class Column(NamedTuple):
    """A named column and the expression that reads it.

    For a revision's `data` and `metadata`, `members` has the nested fields by lower-case name.
    """

    name: str
    value: Typed
    members: Mapping[str, Typed] = MappingProxyType({})


class Relation(NamedTuple):
    """A query in the engine's tree, with its result columns. Rows are objects keyed by `column_key`.

    Do not use a column's expression outside the query, unless its type is unknown: then it is a constant.
    """

    node: tree.Node
    columns: tuple[Column, ...]


class Lock(NamedTuple):
    """A lock on each row of a query. The hidden `column` has the row's key in `table`."""

    column: str
    table: str
    is_shared: bool
    may_wait: bool


class Range(NamedTuple):
    """One table, subquery or function in FROM.

    `variables` are its unique names in the engine's tree. `key` has the expressions that read its primary
    key, on which its other columns depend.
    """

    name: str
    columns: tuple[Column, ...]
    variables: tuple[str, ...] = ()
    key: tuple[tree.Node, ...] = ()
    row: tree.Node | None = None
    """The whole row, which is null only where an outer join lacks it."""
    stored_key: Typed | None = None
    table: str = ""
    """The stored name of a table."""
    locks: Mapping[tree.Node, Lock] = MappingProxyType({})
    """The locks that a subquery hands over, by the expressions that read their keys."""


@dataclass(frozen=True, slots=True)
class Namespace:
    """The entries of one FROM clause. `columns` are those that `*` and unqualified names see."""

    ranges: tuple[Range, ...] = ()
    columns: tuple[Column, ...] = ()

    def __add__(self, other: Namespace) -> Namespace:
        for each in other.ranges:
            if any(each.name == own.name for own in self.ranges):
                raise Invalid("42712", f'table name "{each.name}" specified more than once')
        return Namespace((*self.ranges, *other.ranges), (*self.columns, *other.columns))

    @property
    def variables(self) -> dict[str, Range]:
        return {name: each for each in self.ranges for name in each.variables}


class NamedQuery(NamedTuple):
    """A common table expression (WITH). `size` counts its expressions, which are inlined at each use."""

    relation: Relation
    size: int = 0


@dataclass(frozen=True, slots=True)
class Scope:
    """The names visible to an expression, and whether it may use aggregates and window functions.

    `clause` names the enclosing clause for errors. It is empty where window functions are allowed.
    """

    own: Namespace = Namespace()
    outer: Scope | None = None
    queries: Mapping[str, NamedQuery | None] = field(default_factory=dict)
    """The WITH queries by name. None marks a query that cannot be referenced yet."""

    windows: Mapping[str, syntax.Window] = field(default_factory=dict)
    clause: str = "this clause"
    allows_aggregates: bool = False

    def nested(self, own: Namespace) -> Scope:
        """The scope of a subquery whose FROM entries are `own`."""
        return Scope(own, self, self.queries)

    def within(self, clause: str, *, allows_aggregates: bool = False) -> Scope:
        return replace(self, clause=clause, allows_aggregates=allows_aggregates)

    def levels(self) -> Iterator[Namespace]:
        scope: Scope | None = self
        while scope is not None:
            yield scope.own
            scope = scope.outer

    def range(self, name: str) -> Range | None:
        return next((each for level in self.levels() for each in level.ranges if each.name == name), None)

    def star(self, node: syntax.ColumnName) -> tuple[Column, ...]:
        """The columns of `*` or `table.*`."""
        if node.table is not None:
            return self._range(node.table, node).columns
        if not self.own.ranges:
            raise Invalid("42601", "SELECT * with no tables specified is not valid", node.at)
        return self.own.columns

    def value(self, node: syntax.ColumnName) -> Typed:
        """Resolve a column reference. Raises Invalid unless it names exactly one column."""
        table: str | None = node.table
        name, members = node.name or "", node.members
        if not name or (table is None and self._bare(name, node) is None and self.range(name)):
            raise Invalid("0A000", "a whole row as a value is not supported: name its columns", node.at)
        if table is not None and self.range(table) is None:
            holder = self._bare(table, node)
            if holder is not None and holder.members:
                name, members = table, (name, *members)
                table = None
        if table is not None and name == STORED_KEY and (key := self._range(table, node).stored_key):
            return key
        columns = self.own.columns if table is None else self._range(table, node).columns
        found = self._bare(name, node) if table is None else only(columns, name, node.at)
        if found is None:
            hint = suggestion(name, [each.name for each in columns])
            shown = f'"{name}"' if table is None else f"{table}.{name}"
            raise Invalid("42703", f"column {shown} does not exist{hint}", node.at)
        if members and (len(members) > 1 or fold(members[0]) not in found.members):
            member = ".".join(members)
            message = f'column "{name}" has no member "{member}" of one declared type; read it with -> or ->>'
            raise Invalid("42703", message, node.at)
        return found.members[fold(members[0])] if members else found.value

    def _bare(self, name: str, node: syntax.Node) -> Column | None:
        return next(filter(None, (only(each.columns, name, node.at) for each in self.levels())), None)

    def _range(self, name: str, node: syntax.Node) -> Range:
        found = self.range(name)
        if found is None:
            raise Invalid("42P01", f'missing FROM-clause entry for table "{name}"', node.at)
        return found


def only(columns: Sequence[Column], name: str, at: int) -> Column | None:
    """The column with this name. Raises Invalid if there are several."""
    found = [each for each in columns if each.name == name]
    if len(found) > 1:
        raise Invalid("42702", f'column reference "{name}" is ambiguous', at)
    return found[0] if found else None


def renamed(columns: Sequence[Column], names: Sequence[syntax.Identifier]) -> tuple[Column, ...]:
    """Give the first columns other names."""
    if len(names) > len(columns):
        message = f"{len(columns)} columns are available, but {len(names)} are specified"
        raise Invalid("42P10", message, names[0].at)
    first = [each._replace(name=name.text) for each, name in zip(columns, names, strict=False)]
    return *first, *columns[len(names) :]


def exact(text: str, at: int = 0) -> tree.Name:
    """Build a case-sensitive name for the engine's tree."""
    return tree.Name(text, is_quoted=True, text=text, at=at)


def column_key(place: int) -> str:
    """The field name of a result column in the engine's rows: position 0 is "1"."""
    return str(place + 1)


def result_columns(nodes: Sequence[tree.Node]) -> tuple[tree.Column, ...]:
    return tuple([tree.Column(each, exact(column_key(place))) for place, each in enumerate(nodes)])


def read(source: tree.Source, *fields: str) -> tree.Node:
    """Build the expression that reads a source's current row, or the path `fields` in that row."""
    name = source.name.text if source.name else ""
    root = tree.Name(name, is_quoted=True, scoped=True, text=name, origin=source.at)
    # No two fields differ only in case, and an index answers a name without quotes more cheaply.
    steps = tuple([tree.Field(tree.Name(fold(each), text=each)) for each in fields])
    return tree.Path(root, steps) if steps else root


def variables_in(node: object) -> set[str]:
    """The variables that an expression reads, also in its subqueries."""
    return {each.text for each in tree.names_in(node) if each.scoped}
