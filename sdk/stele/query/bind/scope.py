"""The names that are visible at a point of a query.

A row is a tuple that grows as FROM binds variables. Its first slot is the run (stele.query.execute.run),
so that plans contain no state of a single execution.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import (
    Aggregate,
    AsTime,
    Binding,
    Call,
    Case,
    Cast,
    Coerced,
    Collection,
    Column,
    Field,
    In,
    IsType,
    Join,
    Like,
    Literal_,
    Name,
    Node,
    Object,
    Operation,
    Path,
    Source,
    name_of,
)
from stele.query.values.model import plain
from stele.query.values.names import fold
from stele.query.values.static_types import ANY, Type


@dataclass(frozen=True, slots=True)
class Variable:
    """A variable of FROM or LET.

    `has_fields`: it ranges over documents, whose fields can be named without it. `may_be_unmatched`: an outer
    join can make it null; its fields are then null too, not missing. `is_let`: `*` and GROUP AS omit it.
    `is_scalar`: it ranges over literals such as `<< 0 >>`, which have no fields.
    `is_exact`: it has the name of a QLDB table, which is case-sensitive: `status` is a field of `Status`.
    `is_key`: BY binds it to the key of a document. `is_implied`: it has the name of its table, which is not
    given with AS. `table` is the name of that table as written. `key` is the name that BY gives to
    the key of its documents, and `key_slot` is the slot of the key. `source` binds it, in FROM.
    `origin` is the position of that source, by which a bound name finds the variable even if an inner one has
    the same name. Only the binder's scopes know the `type`.
    """

    name: str
    slot: int
    has_fields: bool = True
    may_be_unmatched: bool = False
    is_let: bool = False
    is_exact: bool = False
    is_scalar: bool = False
    is_key: bool = False
    is_implied: bool = False
    table: Name | None = None
    key: str = ""
    key_slot: int | None = None
    source: Source | None = field(default=None, compare=False)
    origin: int | None = None
    type: Type = field(default_factory=lambda: ANY, compare=False)

    @property
    def is_in_star(self) -> bool:
        """Whether `SELECT *` includes this variable."""
        return bool(self.name) and not self.is_let

    def field(self, name: Name) -> str:
        """Format the qualified name `variable.name`, for messages."""
        return f"{quoted(self.name)}.{quoted(name.text)}"

    def is_named(self, name: Name) -> bool:
        return name.text == self.name if self.is_exact and name.origin is None else self.may_be(name)

    def may_be(self, name: Name) -> bool:
        """Whether `name` matches this variable, even if a QLDB table's name differs in case."""
        return name.matches(self.name) if name.origin is None else name.origin == self.origin


@dataclass(frozen=True, slots=True)
class Scope:
    """The visible tables and variables. `levels` has each query's variables, innermost first."""

    tables: Sequence[str]
    levels: tuple[tuple[Variable, ...], ...] = ()
    width: int = 1
    in_from: bool = False
    """In FROM, a name is looked up as a table first, elsewhere as a variable first."""

    grouped: Mapping[Node, int] | None = None
    """Slots of GROUP BY expressions, which are constant within a group."""

    aggregates: Mapping[Node, int] = field(default_factory=dict)
    windows: Mapping[Node, int] = field(default_factory=dict)
    columns: Sequence[Column] = ()
    """In HAVING, the columns of the result, which can be named."""

    ungrouped: Scope | None = None
    """The scope before GROUP BY."""

    around: Scope | None = None
    """The post-grouping scope of the nearest enclosing query that groups its rows, if any."""

    def nested(self) -> Scope:
        """The scope of a subquery here."""
        around = self.around if self.grouped is None else self
        return Scope(self.tables, ((), *self.levels), self.width, around=around)

    def groups(self) -> Iterator[tuple[Scope, Mapping[Node, int], Scope]]:
        """Yield each enclosing GROUP BY scope, innermost first, with its keys and its ungrouped scope."""
        group = self.around if self.grouped is None else self
        while group is not None:
            if group.grouped is not None and group.ungrouped is not None:
                yield group, group.grouped, group.ungrouped
            group = group.around

    def binds_within(self, name: Name, outer: Scope, *, or_there: bool = False) -> bool:
        """Whether a query nested in `outer` binds `name`. `or_there` includes `outer` itself."""
        levels = self.levels[: len(self.levels) - len(outer.levels) + or_there]
        return any(each.may_be(name) for level in levels for each in level)

    def is_hidden(self, name: Name) -> bool:
        """Whether GROUP BY hides the variable that the name means."""
        return self.hidden(name) is not None

    def hidden(self, name: Node) -> Variable | None:
        """The variable called `name` that GROUP BY has taken out of scope, or None."""
        for group, _, before in self.groups():
            if not isinstance(name, Name) or self.binds_within(name, group, or_there=True):
                return None
            for each in before.levels[0]:
                if each.may_be(name):
                    return each
        return None

    def bound(self, *variables: Variable) -> Scope:
        """The scope with more variables of the innermost query, in consecutive slots."""
        inner, *outer = self.levels
        return replace(
            self, levels=((*inner, *variables), *outer), width=self.width + len(variables), in_from=False
        )

    def with_let(self, binding: Binding, type_: Type = ANY) -> Scope:
        """The scope after a binding of LET."""
        return self.bound(Variable(binding.name.text, self.width, has_fields=False, is_let=True, type=type_))

    def after_group(self, own: Sequence[Variable], width: int, keys: Sequence[tuple[int, Node]]) -> Scope:
        """The scope after GROUP BY, with the variables `own`. `keys` are (slot, expression) pairs."""
        slots = {
            normal(key, self, is_exact=is_exact): slot for is_exact in (False, True) for slot, key in keys
        }
        levels = tuple(own), *self.levels[1:]
        return Scope(self.tables, levels, width, grouped=slots, ungrouped=self, around=self.around)

    def with_working_table(self, recursion: int, type_: Type = ANY) -> Scope:
        """The scope of the repeated part of a recursive query, with a slot for the previous level."""
        rows = Variable("", self.width, has_fields=False, origin=recursion, type=type_)
        return self.nested().bound(rows)

    def working_table(self, recursion: int) -> Variable:
        return next(each for level in self.levels for each in level if each.origin == recursion)

    def in_from_clause(self) -> Scope:
        return replace(self, in_from=True)

    def for_source(self, node: Source) -> Scope:
        """The scope of a FROM item's expression. If `node.is_closed`, it sees tables but no variables."""
        return Scope(self.tables, width=self.width) if node.is_closed else self.in_from_clause()

    def for_sibling(self) -> Scope:
        """The scope for later FROM items, which must qualify the fields of earlier ones."""
        inner, *outer = self.levels
        return replace(self, levels=(tuple([replace(each, has_fields=False) for each in inner]), *outer))

    def documents(self) -> tuple[tuple[Variable, ...], Scope | None]:
        """The document variables of the innermost query that has any, and its outer scope.

        For a grouped query, these are the variables from before GROUP BY.
        """
        for number, level in enumerate(self.levels):
            is_grouped = not number and self.ungrouped is not None
            found = with_fields(self.ungrouped.levels[0] if self.ungrouped and is_grouped else level)
            if found:
                return found, self._around(number + 1)
        return (), None

    def _around(self, level: int) -> Scope | None:
        """The scope of the query `level` levels further out, if there is one."""
        outer = self.levels[level:]
        group = self.around
        while group is not None and len(group.levels) > len(outer):
            group = group.around
        if group is not None and len(group.levels) == len(outer):
            return group
        return Scope(self.tables, outer, self.width, around=group) if outer else None

    def documents_within(self, variable: Variable) -> list[Variable]:
        """The document variables of the subqueries nested in the query that binds `variable`."""
        found: list[Variable] = []
        for level in self.levels:
            if variable in level:
                break
            found += with_fields(level)
        return found

    def is_key(self, node: Node) -> bool:
        """Whether `node` names a variable bound to a document key, such as `k` after `FROM t BY k`."""
        variable = self.variable(node)
        return variable is not None and variable.is_key

    def variable(self, name: Node) -> Variable | None:
        if not isinstance(name, Name):
            return None
        for level in self.levels:
            for each in reversed(level):
                if each.is_named(name):
                    return each
        return None

    def table(self, name: Node | None) -> str | None:
        if not isinstance(name, Name) or name.scoped:
            return None
        if name.text in self.tables:
            return name.text
        return next((each for each in self.tables if name.matches(each)), None)

    def unscoped(self, name: Node) -> Node:
        """Strip the `@` from `@name` if no variable has that name, so that it can mean a table."""
        if isinstance(name, Name) and name.scoped and not (self.variable(name) or self.is_hidden(name)):
            return replace(name, scoped=False, is_query=False)
        return name


def with_fields(level: Sequence[Variable]) -> tuple[Variable, ...]:
    """The variables whose fields can be used unqualified."""
    return tuple([each for each in level if each.has_fields and not each.is_scalar])


def variables(node: Source, width: int) -> list[Variable]:
    """The AS, AT and BY variables of a FROM item, placed in the row after `width` existing values."""
    name = node.name.text if node.name else name_of(node.expression)
    items = node.expression.items if isinstance(node.expression, Collection) else ()
    is_scalar = bool(items) and all(
        isinstance(each, Literal_) and not isinstance(plain(each.value), dict) for each in items
    )
    found = [
        Variable(
            name or f"_{width}",
            width,
            is_exact=node.is_exact and node.name is None,
            is_scalar=is_scalar,
            is_implied=node.is_implied and not isinstance(node.expression, Path),
            table=node.expression if isinstance(node.expression, Name) and not node.unpivot else None,
            key=node.key.text if node.key else "",
            key_slot=None if node.key is None else width + 1 + (node.place is not None),
            source=node,
            origin=node.at,
        )
    ]
    for extra in (node.place, node.key):
        if extra is not None:
            is_key = extra is node.key
            found.append(
                Variable(extra.text, width + len(found), has_fields=False, is_key=is_key, source=node)
            )
    return found


def bound(node: Source | Join, scope: Scope) -> Scope:
    """The scope after a source or join."""
    if isinstance(node, Source):
        return scope.bound(*variables(node, scope.width))
    left = bound(node.left, scope)
    both = bound(node.right, left)
    before, middle = len(scope.levels[0]), len(left.levels[0])
    outer, own, others = both.levels[0][:before], both.levels[0][before:middle], both.levels[0][middle:]
    if node.kind in ("right", "full"):
        own = tuple([replace(each, may_be_unmatched=True) for each in own])
    if node.kind in ("left", "full"):
        others = tuple([replace(each, may_be_unmatched=True) for each in others])
    return replace(both, levels=((*outer, *own, *others), *both.levels[1:]))


def key_slot(node: Node, scope: Scope) -> int | None:
    """The slot of the GROUP BY key equal to `node`, if any. Paths also match outer queries' keys."""
    for group, keys, before in scope.groups():
        if group is not scope:
            root = node.root if isinstance(node, Path) else None
            if not isinstance(root, Name) or scope.binds_within(root, group):
                return None
        slot = keys.get(normal(node, before, is_exact=True), keys.get(normal(node, before)))
        if slot is not None:
            return slot
    return None


def holders(scope: Scope) -> tuple[Variable, ...]:
    """All variables whose fields can be used unqualified, innermost query first."""
    return tuple([each for level in scope.levels for each in with_fields(level)])


def normal(node: Any, scope: Scope, *, is_exact: bool = False) -> Any:
    """Normalize an expression for comparison, by qualifying its field names.

    `a` and `t.a` are then equal in GROUP BY, and so are `a` and `"A"` unless `is_exact`.
    """
    simple = _exact if is_exact else _plain
    if isinstance(node, tuple):
        return tuple([normal(each, scope, is_exact=is_exact) for each in node])
    if isinstance(node, Name):
        variable = scope.variable(node)
        if variable is not None:
            return _name_of(variable)
        possible = holders(scope)
        own = holders(replace(scope, levels=scope.levels[:1]))
        # In a subquery, the field may also be that of an outer document.
        if len(possible) == 1 or (len(own) == 1 and not is_exact):
            return Path(_name_of(possible[0]), (Field(simple(node)),))
        return simple(node)
    if isinstance(node, Path):
        root = normal(node.root, scope, is_exact=is_exact)
        steps = tuple([Field(simple(each.name)) if isinstance(each, Field) else each for each in node.steps])
        return Path(root.root, (*root.steps, *steps)) if isinstance(root, Path) else Path(root, steps)
    if isinstance(node, _COMPOSED):
        parts = {
            each: normal(getattr(node, each), scope, is_exact=is_exact)
            for each in node.__slots__
            if each not in ("at", "inferred")
        }
        return type(node)(**parts)
    return node


_COMPOSED = (Operation, IsType, In, Like, Aggregate, Call, Cast, Case, Collection, Object, AsTime, Coerced)


def _name_of(variable: Variable) -> Name:
    return Name(variable.name, True, text=variable.name)


def _plain(name: Name) -> Name:
    folded = fold(name.text)
    return Name(folded, False, text=folded)


def _exact(name: Name) -> Name:
    return name if name.is_quoted else _plain(name)
