"""The syntax tree of a query.

Nodes with the same meaning are equal, regardless of their positions.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, fields
from typing import Any, Literal, TypeVar

from stele.query.syntax.schema import SchemaChange
from stele.query.values.names import fold
from stele.query.values.routines import Routine
from stele.query.values.static_types import ANY, Type


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """A node at position `at` of the statement. The binder sets its type, `inferred`."""

    at: int = field(default=0, compare=False)
    inferred: Type = field(default_factory=lambda: ANY, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Literal_(Node):
    """A constant. 1, 1.0 and TRUE are unequal, and so are the decimals 1.0 and 1.00."""

    value: Any

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Literal_):
            return False
        return (self.value, repr(self.value)) == (other.value, repr(other.value))

    def __hash__(self) -> int:
        return hash(repr(self.value))


@dataclass(frozen=True, slots=True)
class Parameter(Node):
    """A question mark: the parameter with this number, from 0."""

    index: int


@dataclass(frozen=True, slots=True)
class Name(Node):
    """An identifier. Unless quoted, it ignores ASCII case (stele.query.values.names).

    `scoped`: written `@name`, which prefers a variable to a table. `is_query`: it names a WITH query.
    `origin`, set by the binder, identifies the variable that the name refers to.
    `outer`, set by the binder, is the enclosing query's field to read if no inner document has this field.
    """

    folded: str
    is_quoted: bool = False
    scoped: bool = False
    text: str = field(default="", compare=False)
    is_query: bool = field(default=False, compare=False)
    origin: int | None = None
    outer: Node | None = field(default=None, compare=False)

    def matches(self, text: str) -> bool:
        return text == self.text if self.is_quoted else fold(text) == self.folded


@dataclass(frozen=True, slots=True)
class Field(Node):
    """`.name`"""

    name: Name


@dataclass(frozen=True, slots=True)
class Index(Node):
    """A subscript in a path, such as the `[0]` of `a[0]`."""

    key: Node


@dataclass(frozen=True, slots=True)
class Each(Node):
    """`[*]`, all elements, or `.*`, the values of all fields."""

    of_object: bool


@dataclass(frozen=True, slots=True)
class Path(Node):
    root: Node
    steps: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Collection(Node):
    """An array, a bag, or with `is_row` a row value as in `(a, b) = (1, 2)`."""

    items: tuple[Node, ...]
    is_bag: bool = False
    is_row: bool = False


@dataclass(frozen=True, slots=True)
class Object(Node):
    pairs: tuple[tuple[Node, Node], ...]


@dataclass(frozen=True, slots=True)
class Operation(Node):
    """An operator with one or two operands; `NOT` and `-` may have one."""

    operator: str
    operands: tuple[Node, ...]


def chain(node: Operation) -> list[Node]:
    """The operands `a`, `b` and `c` of `a AND b AND c`.

    Not recursive, because chains may be long.
    """
    found: list[Node] = []
    left: Node = node
    while isinstance(left, Operation) and left.operator == node.operator:
        left, right = left.operands
        found.append(right)
    return [left, *reversed(found)]


def terms_of(condition: Node | None) -> tuple[Node, ...]:
    """Split a condition at AND."""
    if isinstance(condition, Operation) and condition.operator == "AND":
        return tuple([term for each in chain(condition) for term in terms_of(each)])
    return () if condition is None else (condition,)


@dataclass(frozen=True, slots=True)
class IsType(Node):
    operand: Node
    type: str
    arguments: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Like(Node):
    operand: Node
    pattern: Node
    escape: Node | None = None


@dataclass(frozen=True, slots=True)
class In(Node):
    operand: Node
    collection: Node


@dataclass(frozen=True, slots=True)
class Case(Node):
    """`CASE [subject] WHEN … THEN … [ELSE otherwise] END`"""

    subject: Node | None
    branches: tuple[tuple[Node, Node], ...]
    otherwise: Node | None


@dataclass(frozen=True, slots=True)
class Cast(Node):
    operand: Node
    type: str
    arguments: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class AsTime(Node):
    """An implicit conversion of a time string to a time. Other values are unchanged."""

    operand: Node


@dataclass(frozen=True, slots=True)
class Coerced(Node):
    """An implicit cast to the `inferred` type: a decimal, a time, or a number's text with fixed decimals."""

    operand: Node


@dataclass(frozen=True, slots=True)
class Call(Node):
    """A function call.

    `option` is a keyword among the arguments, such as LEADING in TRIM or YEAR in EXTRACT. `routine` is the
    implementation, if already resolved; `function` is then its name. Aggregate and Window use it likewise.
    """

    function: str
    arguments: tuple[Node, ...]
    option: str = ""
    routine: Routine | None = field(default=None, compare=False, repr=False)

    @classmethod
    def of(cls, routine: Routine, arguments: tuple[Node, ...], at: int = 0) -> Call:
        return cls(routine.name, arguments, routine=routine, at=at)


@dataclass(frozen=True, slots=True)
class Aggregate(Node):
    """An aggregate call. `argument` is None for COUNT(*).

    For STRING_AGG, `argument` is an array of the value, the delimiter and the ORDER BY keys. `order` tells
    for each key whether it descends, and whether nulls are first.
    """

    function: str
    argument: Node | None
    distinct: bool = False
    order: tuple[tuple[bool, bool], ...] = ()
    routine: Routine | None = field(default=None, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Source(Node):
    """An item of FROM: `expression AS name AT place BY key`.

    The variables hold each element, its position, and its document key. `name` defaults to the expression's
    name, which is case-sensitive if `is_exact`. `is_implied`: no alias was written. `is_closed`: the
    expression cannot refer to the enclosing query. `is_lateral`: it can use the declared fields of earlier
    sources unqualified. `ignores_with`: `TABLE q` reads the stored table, although WITH also defines `q`.
    """

    expression: Node
    name: Name | None = None
    place: Name | None = None
    key: Name | None = None
    unpivot: bool = False
    is_exact: bool = False
    is_implied: bool = False
    is_closed: bool = False
    is_lateral: bool = False
    ignores_with: bool = False


@dataclass(frozen=True, slots=True)
class PastTable(Node):
    """A table as of a moment, or its history between two moments (stele.query.plan.past).

    `table` is a name or an id, None for the table of tables and for `changes()`.
    """

    table: Node | None
    moments: tuple[Node, ...] = ()
    is_committed: bool = False
    is_history: bool = False
    is_changes: bool = False
    is_source_time: bool = False


@dataclass(frozen=True, slots=True)
class Join(Node):
    kind: Literal["inner", "left", "right", "full"]
    left: Source | Join
    right: Source | Join
    condition: Node | None = None


@dataclass(frozen=True, slots=True)
class Column(Node):
    """An item of the SELECT list: `expression AS name`, or `expression.*` if `spread`."""

    expression: Node
    name: Name | None = None
    spread: bool = False


@dataclass(frozen=True, slots=True)
class Star(Node):
    """`SELECT *`"""


@dataclass(frozen=True, slots=True)
class OnlyValue(Node):
    """`SELECT VALUE expression`"""

    expression: Node


@dataclass(frozen=True, slots=True)
class Pivot(Node):
    """`PIVOT value AT name`, which makes one object of all rows."""

    value: Node
    name: Node


@dataclass(frozen=True, slots=True)
class Binding(Node):
    """`LET expression AS name`"""

    expression: Node
    name: Name


@dataclass(frozen=True, slots=True)
class GroupKey(Node):
    expression: Node
    name: Name | None = None


@dataclass(frozen=True, slots=True)
class Sort(Node):
    """An ORDER BY key. `is_implied`: added for MIN or MAX, which need only the first non-null row."""

    expression: Node
    descending: bool = False
    nulls_first: bool | None = None
    is_implied: bool = False


@dataclass(frozen=True, slots=True)
class FrameBound(Node):
    """`distance PRECEDING`, or FOLLOWING if `is_following`.

    None is UNBOUNDED. A distance of 0 is CURRENT ROW.
    """

    distance: Node | None
    is_following: bool = False


@dataclass(frozen=True, slots=True)
class Frame(Node):
    """`ROWS BETWEEN start AND end`, or RANGE or GROUPS."""

    unit: str
    start: FrameBound
    end: FrameBound


@dataclass(frozen=True, slots=True)
class Window(Node):
    """`function(arguments) OVER (PARTITION BY partition ORDER BY order frame)`"""

    function: str
    arguments: tuple[Node, ...] = ()
    partition: tuple[Node, ...] = ()
    order: tuple[Sort, ...] = ()
    frame: Frame | None = None
    routine: Routine | None = field(default=None, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Select(Node):
    columns: tuple[Column, ...] | Star | OnlyValue | Pivot
    source: Source | Join | None = None
    distinct: bool = False
    where: Node | None = None
    group: tuple[GroupKey, ...] | None = None
    group_name: Name | None = None
    having: Node | None = None
    order: tuple[Sort, ...] = ()
    limit: Node | None = None
    offset: Node | None = None
    let: tuple[Binding, ...] = ()
    exclude: tuple[Path, ...] = ()
    """The paths of EXCLUDE, which are removed before the columns are computed."""
    distinct_on: tuple[str, ...] = ()
    """The columns that `distinct` compares, if not all."""


@dataclass(frozen=True, slots=True)
class SetOperation(Node):
    """A UNION, INTERSECT or EXCEPT.

    `is_bag`: written with OUTER, so the operands can be any values, not only queries with columns.
    In WITH RECURSIVE, `recursion` is the id of the WorkingTable on which the right side is run repeatedly.
    """

    operator: Literal["union", "intersect", "except"]
    left: Node
    right: Node
    keep_all: bool = False
    is_bag: bool = False
    order: tuple[Sort, ...] = ()
    limit: Node | None = None
    offset: Node | None = None
    recursion: int | None = None


@dataclass(frozen=True, slots=True)
class WorkingTable(Node):
    """The rows of the previous level of a recursive query.

    `recursion` is the id (`Name.origin`) of the variable with these rows. It is negative, unlike ids in FROM.
    """

    recursion: int


@dataclass(frozen=True, slots=True)
class Returning(Node):
    """`RETURNING ALL NEW columns`: the rows of a statement that writes.

    They show each document before the change if `is_old`, otherwise after it. `only_modified`: without the
    fields that the statement has not changed.
    """

    columns: tuple[Column, ...] | Star | OnlyValue
    is_old: bool
    only_modified: bool


@dataclass(frozen=True, slots=True)
class Insert(Node):
    """`INSERT INTO table value [AT key]`: a document, or a collection of them.

    `on_conflict`: what to do if the key exists. Empty: refuse.
    """

    table: Name
    value: Node
    key: Node | None = None
    on_conflict: Literal["", "NOTHING", "REPLACE", "UPDATE"] = ""
    returning: Returning | None = None
    conflicting: tuple[str, ...] = ()
    """The fields after ON CONFLICT."""


@dataclass(frozen=True, slots=True)
class Assign(Node):
    """`SET target = value`"""

    target: Name | Path
    value: Node


@dataclass(frozen=True, slots=True)
class Remove(Node):
    """`REMOVE target`"""

    target: Name | Path


@dataclass(frozen=True, slots=True)
class Put(Node):
    """`INSERT INTO target VALUE value [AT place]`.

    The target is an array or object in a document.
    """

    target: Name | Path
    value: Node
    place: Node | None = None


@dataclass(frozen=True, slots=True)
class Update(Node):
    """An UPDATE statement, or its form that begins with FROM.

    `edits` are applied to each document of `source` that meets `where`. `nested` are collections in the
    document; their variables can be edited, too. `others` are joined tables, which are read but not changed.
    """

    source: Source
    edits: tuple[Assign | Remove | Put, ...]
    where: Node | None = None
    limit: Node | None = None
    nested: tuple[Source, ...] = ()
    returning: Returning | None = None
    order: tuple[Sort, ...] = ()
    others: Source | Join | None = None


@dataclass(frozen=True, slots=True)
class Delete(Node):
    source: Source
    where: Node | None = None
    limit: Node | None = None
    returning: Returning | None = None
    order: tuple[Sort, ...] = ()
    others: Source | Join | None = None


@dataclass(frozen=True, slots=True)
class Define(Node):
    """CREATE, ALTER, DROP or UNDROP. `table` is the existing table; None for CREATE TABLE and UNDROP."""

    change: SchemaChange
    table: Name | None = None


@dataclass(frozen=True, slots=True)
class Explain(Node):
    """`EXPLAIN statement`"""

    statement: Node


_Part = TypeVar("_Part", Aggregate, Window)


def outermost(node: object, kinds: type | tuple[type, ...]) -> Iterator[Any]:
    """Yield the nodes of `kinds` from left to right, without descending into them."""
    rest = [node]
    while rest:
        each = rest.pop()
        if isinstance(each, kinds):
            yield each
        elif isinstance(each, tuple):
            rest += reversed(each)
        elif isinstance(each, Node) and not isinstance(each, Field):
            rest += [getattr(each, part.name) for part in reversed(fields(each))]


def parts_of(node: Node) -> tuple[object, ...]:
    return tuple([getattr(node, each.name) for each in fields(node)])


def are_alike(left: object, right: object) -> bool:
    """As `==` for trees, but literals are compared by their values: `a + 1` is like `a + 1.0`."""
    if isinstance(left, Literal_) and isinstance(right, Literal_):
        return bool(left.value == right.value)
    if isinstance(left, tuple) and isinstance(right, tuple):
        return len(left) == len(right) and all(map(are_alike, left, right))
    if isinstance(left, Node) and type(left) is type(right):
        names = [part.name for part in fields(left) if part.compare]
        return all(are_alike(getattr(left, name), getattr(right, name)) for name in names)
    return left == right


def is_among(node: Node, others: Iterable[Node]) -> bool:
    return any(are_alike(node, other) for other in others)


def names_in(node: object) -> Iterator[Name]:
    """All names that may refer to variables or tables, including those in subqueries."""
    return outermost(node, Name)


def sources_in(node: object) -> Iterator[Source]:
    """All sources of FROM, including those in subqueries."""
    for each in outermost(node, Source):
        yield each
        yield from sources_in(each.expression)


def own_references(node: object) -> Iterator[Name | Path]:
    """The variables and fields that an expression names, without those in its subqueries."""
    for each in outermost(node, (Name, Path, Select, SetOperation)):
        if isinstance(each, Path) and not isinstance(each.root, Name):
            yield from own_references((each.root, each.steps))
        elif isinstance(each, (Name, Path)):
            yield each


def name_of(node: Node) -> str | None:
    """The default name of an expression's column or variable: the last name in it."""
    match node:
        case Name():
            return node.text
        case Path(steps=(*_, Field() as last)):
            return last.name.text
        case Path(steps=(*_, Index(key=Literal_(value=str() as text)))):
            return text
        case Cast() | Coerced():
            return name_of(node.operand)
    return None


def column_names(columns: tuple[Column, ...]) -> list[str | None]:
    """The names of columns in the result.

    None for `x.*`, which has the names of its fields.
    """
    names: list[str | None] = []
    unnamed = 0
    for column in columns:
        name = column.name.text if column.name else name_of(column.expression)
        if name is None and not column.spread:
            unnamed += 1
            name = f"_{unnamed}"
        names.append(None if column.spread else name)
    return names


def has_query(node: object) -> bool:
    return any(outermost(node, (Select, SetOperation)))


def is_fixed_in_run(node: object) -> bool:
    """Whether an expression has one value for all rows of a run. Volatile functions take the context."""
    varying = (Name, Select, SetOperation, Aggregate, Window, WorkingTable, Call)
    rest = [] if isinstance(node, Literal_ | Parameter) else [node]
    while rest:
        for each in outermost(rest.pop(), varying):
            if not isinstance(each, Call) or (each.routine and each.routine.passing == "context"):
                return False
            rest.append(each.arguments)
    return True


def own_parts(node: object, kind: type[_Part]) -> Iterator[_Part]:
    """The aggregates or windows of a query, without those in its subqueries."""
    return (each for each in outermost(node, (kind, Select, SetOperation)) if isinstance(each, kind))
