"""Find the fields of each table that a query can read.

Some names are resolved only at run time, so the result is an overestimate: such a name counts both as a field
of every table and as a reference to every variable with that name.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from stele.query.bind.scope import Scope
from stele.query.execute.routines import shortcut_of
from stele.query.execute.run import Row, Rows
from stele.query.syntax.tree import (
    Binding,
    Call,
    Collection,
    Column,
    Field,
    GroupKey,
    IsType,
    Join,
    Name,
    Node,
    OnlyValue,
    Path,
    Select,
    Source,
    Star,
    name_of,
    outermost,
    sources_in,
)
from stele.query.values.names import fold
from stele.query.values.projection import Paths, complete

_DEPTH = 2
"""The number of components kept of each used field path. Two suffice for `data.price` in history()."""

_USING = Name, Path, Source, Select, Call, IsType, Column, GroupKey, Binding

_NO_MEMBER = ""
"""A last path component meaning that the query needs the field itself, but none of its nested fields."""

_Use = tuple[Name | Source, tuple[str, ...]]
"""One read by a query, as (the identifier or FROM item that is read, the field names that follow it)."""


def used_fields(query: Node, scope: Scope) -> Mapping[str, Paths]:
    """The paths that a query uses, for each table in its FROM clauses."""
    sources: dict[str, list[Source]] = {}
    for each in sources_in(query):
        if isinstance(each.expression, Name) and (
            table := scope.table(replace(each.expression, scoped=False))
        ):
            sources.setdefault(table, []).append(each)
    uses = [*_uses(query, scope)]
    return {table: _paths(uses, own) for table, own in sources.items()}


def used_by(expressions: object, source: Source, scope: Scope) -> Paths:
    """The paths that some expressions of a query use in the documents of one source."""
    return _paths([*_uses(expressions, scope)], [source])


def completed(rows: Rows, slot: int) -> Rows:
    """Decode the remaining fields of the document in `slot`, which was read for some expressions only."""

    def whole(row: Row) -> Iterator[Row]:
        for each in rows(row):
            complete(each[slot])
            yield each

    return whole


def _paths(uses: Sequence[_Use], sources: Sequence[Source]) -> Paths:
    origins = {each.at for each in sources}
    variables = {fold(each.name.text if each.name else name_of(each.expression) or "") for each in sources}
    found: set[tuple[str, ...]] = set()
    for root, fields in uses:
        if isinstance(root, Source):
            found.update([()] if any(root is each for each in sources) else ())
            continue
        if root.origin in origins or fold(root.text) in variables:
            found.add(fields[:_DEPTH])
        if root.origin is None:
            found.add((root.text, *fields)[:_DEPTH])
    return frozenset(found)


def _uses(tree: object, scope: Scope) -> Iterator[_Use]:
    rest = [tree]
    while rest:
        for node in outermost(rest.pop(), _USING):
            match node:
                case Name():
                    yield node, ()
                case Path(root=Name() as root):
                    yield root, _leading_fields(node)
                    rest.append(node.steps)
                case Path():
                    rest += node.root, node.steps
                case Source() if not node.unpivot and scope.table(node.expression) is not None:
                    pass
                case Call(function="EXISTS", arguments=(Select(columns=Star(), source=Source()) as query,)):
                    # Only the number of rows matters, unless DISTINCT with OFFSET changes it.
                    rest.append(query if query.distinct else replace(query, columns=()))
                case Call():
                    rest.append((shortcut_of(node) or node).arguments)
                case IsType(operand=Path(root=Name() as root) as path, type="MISSING") if _is_copy(path):
                    yield root, (*_leading_fields(path), _NO_MEMBER)
                case IsType():
                    rest.append(node.operand)
                case Select() if (uses := _uses_through_variable(node, scope)) is not None:
                    yield from uses
                case Select():
                    if isinstance(node.columns, Star) or node.group_name is not None:
                        yield from ((each, ()) for each in _own_sources(node.source))
                    rest += node.columns, node.source, node.let, node.where, node.group, node.having
                    rest += node.order, node.limit, node.offset
                case _:
                    rest.append(node.expression)


def _uses_through_variable(query: Select, scope: Scope) -> list[_Use] | None:
    """The fields used through an alias for a path, as in `FROM << h.data >> AS d`; else None."""
    match query:
        case Select(
            columns=tuple() | OnlyValue(),
            source=Source(Collection((Path(Name() as root) as path,)), Name() as variable, unpivot=False),
            group_name=None,
        ) if _is_copy(path):
            inner, own = [*_uses(replace(query, source=None), scope)], _leading_fields(path)
            names = [(name.text, fields) for name, fields in inner if isinstance(name, Name)]
            members: set[tuple[str, ...]] = {(_NO_MEMBER,), *[(name,) for name, _ in names]}
            members.update([fields[:1] for name, fields in names if fold(name) == fold(variable.text)])
            return [*inner, *[(root, (*own, *each)) for each in members]]
    return None


def _leading_fields(path: Path) -> tuple[str, ...]:
    names: list[str] = []
    for step in path.steps:
        if not isinstance(step, Field):
            break
        names.append(step.name.text)
    return tuple(names)


def _own_sources(node: Source | Join | None) -> Iterator[Source]:
    if isinstance(node, Join):
        yield from (*_own_sources(node.left), *_own_sources(node.right))
    elif node is not None:
        yield node


def only_copies(columns: object) -> bool:
    """Whether a SELECT list only copies fields. On one table with a schema, it cannot then fail or warn."""
    if isinstance(columns, Star):
        return True
    if isinstance(columns, OnlyValue):
        return _is_copy(columns.expression)
    if not isinstance(columns, tuple):
        return False
    return all(_is_copy(each.expression) and (len(columns) == 1 or not each.spread) for each in columns)


def only_reads(columns: object) -> bool:
    """Like `only_copies`, but PostgreSQL's dialect may give each field the type of its column."""
    if isinstance(columns, tuple):
        columns = tuple([replace(each, expression=_untyped(each.expression)) for each in columns])
    return only_copies(columns)


def _untyped(node: Node) -> Node:
    if isinstance(node, Call) and node.routine is not None and node.routine.reads_column:
        return node.arguments[0]
    return node


def _is_copy(node: Node) -> bool:
    return isinstance(node, Name) or (
        isinstance(node, Path)
        and isinstance(node.root, Name)
        and len(_leading_fields(node)) == len(node.steps)
    )
