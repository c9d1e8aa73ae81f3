"""A statement of PostgreSQL's dialect as it is written, before names and types are resolved."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal, NamedTuple


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """A node of the syntax tree. `at` is its position in the statement's text."""

    at: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Identifier(Node):
    """A name, in lower case unless it was quoted."""

    text: str


@dataclass(frozen=True, slots=True)
class TypeName(Node):
    """A type as written in a cast or column definition. `name` is as in pg_type: int4 for INTEGER."""

    name: str
    modifiers: tuple[int, ...] = ()
    is_array: bool = False


@dataclass(frozen=True, slots=True)
class Constant(Node):
    """NULL, a boolean, or a quoted text, whose type depends on its use."""

    value: str | bool | None


@dataclass(frozen=True, slots=True)
class Number(Node):
    text: str


@dataclass(frozen=True, slots=True)
class Parameter(Node):
    """A parameter placeholder. `$1` has the index 0."""

    index: int


@dataclass(frozen=True, slots=True)
class ColumnName(Node):
    """`[table.]name`. The name of `*` is None. `members` follow with dots, as in `h.metadata.id`."""

    table: str | None
    name: str | None
    members: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Operator(Node):
    """An operator with one or two operands. LIKE is `~~`, and ILIKE `~~*`."""

    name: str
    operands: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Logic(Node):
    """AND, OR or NOT."""

    name: str
    operands: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Is(Node):
    """`operand IS [NOT] what`, which is NULL, TRUE, FALSE or UNKNOWN."""

    operand: Node
    what: str
    is_negated: bool = False


@dataclass(frozen=True, slots=True)
class IsDistinct(Node):
    left: Node
    right: Node


@dataclass(frozen=True, slots=True)
class InList(Node):
    operand: Node
    items: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Quantified(Node):
    """`operand operator ANY (among)`, or ALL. `among` is an array or a Query."""

    operator: str
    operand: Node
    among: Node
    is_all: bool = False


@dataclass(frozen=True, slots=True)
class Subquery(Node):
    query: Query
    kind: Literal["value", "exists", "array"] = "value"


@dataclass(frozen=True, slots=True)
class Case(Node):
    subject: Node | None
    branches: tuple[tuple[Node, Node], ...]
    otherwise: Node


@dataclass(frozen=True, slots=True)
class Cast(Node):
    operand: Node
    type: TypeName


@dataclass(frozen=True, slots=True)
class Collated(Node):
    """`operand COLLATE name`. All collations sort alike, but only the default has letters beyond ASCII."""

    operand: Node
    is_default: bool


@dataclass(frozen=True, slots=True)
class Array(Node):
    items: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Row(Node):
    items: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Subscript(Node):
    operand: Node
    index: Node


@dataclass(frozen=True, slots=True)
class Sort(Node):
    expression: Node
    descending: bool = False
    nulls_first: bool | None = None

    @property
    def has_nulls_first(self) -> bool:
        return self.descending if self.nulls_first is None else self.nulls_first


@dataclass(frozen=True, slots=True)
class FrameBound(Node):
    """The start or end of a window frame.

    `side` is -1 for PRECEDING, 0 for CURRENT ROW, and 1 for FOLLOWING. `distance` is None for UNBOUNDED.
    """

    side: int
    distance: Node | None = None


@dataclass(frozen=True, slots=True)
class Window(Node):
    """What follows OVER. `base` is a window of the WINDOW clause. A frame is a unit and two bounds."""

    base: str | None = None
    partition: tuple[Node, ...] = ()
    order: tuple[Sort, ...] = ()
    frame: tuple[str, FrameBound, FrameBound] | None = None
    is_enclosed: bool = True


@dataclass(frozen=True, slots=True)
class Call(Node):
    """A function, aggregate or window function."""

    name: str
    arguments: tuple[Node, ...] = ()
    has_star: bool = False
    distinct: bool = False
    order: tuple[Sort, ...] = ()
    filter: Node | None = None
    over: Window | None = None


@dataclass(frozen=True, slots=True)
class Target(Node):
    """An entry of a select list."""

    expression: Node
    name: str | None = None


@dataclass(frozen=True, slots=True)
class Alias(Node):
    name: str
    columns: tuple[Identifier, ...] = ()


@dataclass(frozen=True, slots=True)
class Table(Node):
    """A reference to a table or a WITH query. A name that `is_qualified` by a schema is a table."""

    name: Identifier
    alias: Alias | None = None
    is_qualified: bool = False


@dataclass(frozen=True, slots=True)
class PastTable(Node):
    """A historical FROM item: `history(table, …)`, `changes(…)` or `table AS OF …`.

    `moments` are the arguments that select points in history. The planner uses `text` as the table's name.
    """

    name: Identifier
    kind: Literal["HISTORY", "CHANGES", "SEQ", "TIME", "SOURCE"]
    moments: tuple[Node, ...]
    text: str
    alias: Alias | None = None


@dataclass(frozen=True, slots=True)
class Derived(Node):
    """A subquery in FROM."""

    query: Query
    alias: Alias
    is_lateral: bool = False


@dataclass(frozen=True, slots=True)
class FunctionTable(Node):
    call: Call
    alias: Alias | None = None


@dataclass(frozen=True, slots=True)
class Join(Node):
    kind: Literal["inner", "left", "right", "full"]
    left: Node
    right: Node
    condition: Node | None = None
    using: tuple[Identifier, ...] = ()
    is_natural: bool = False


@dataclass(frozen=True, slots=True)
class Select(Node):
    targets: tuple[Target, ...]
    sources: tuple[Node, ...] = ()
    where: Node | None = None
    group: tuple[Node, ...] | None = None
    having: Node | None = None
    distinct: bool = False
    distinct_on: tuple[Node, ...] = ()
    windows: tuple[tuple[Identifier, Window], ...] = ()


@dataclass(frozen=True, slots=True)
class Values(Node):
    rows: tuple[tuple[Node, ...], ...]


@dataclass(frozen=True, slots=True)
class SetOperation(Node):
    operator: Literal["union", "intersect", "except"]
    left: Query
    right: Query
    keep_all: bool = False


@dataclass(frozen=True, slots=True)
class NamedQuery(Node):
    name: Identifier
    columns: tuple[Identifier, ...]
    query: Query


@dataclass(frozen=True, slots=True)
class With(Node):
    queries: tuple[NamedQuery, ...]
    is_recursive: bool = False


class Locking(NamedTuple):
    """FOR UPDATE or FOR SHARE of one table, or of all. `strength` is UPDATE, SHARE or KEY SHARE."""

    table: Identifier | None
    strength: str
    may_wait: bool


@dataclass(frozen=True, slots=True)
class Query(Node):
    """A query with its WITH, ORDER BY, LIMIT, OFFSET and locking clauses."""

    body: Select | Values | SetOperation
    named: With | None = None
    order: tuple[Sort, ...] = ()
    limit: Node | None = None
    offset: Node | None = None
    locked: tuple[Locking, ...] = ()
