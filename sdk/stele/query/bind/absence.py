"""Find the fields that a statement tests with `IS [NOT] MISSING`, and so expects documents to lack."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import structs

from stele.query.bind.scope import variables
from stele.query.syntax import tree
from stele.query.syntax.tree import Node
from stele.query.values.names import fold
from stele.query.values.static_types import Type

Tested = tuple[str, ...]
"""The folded names of a tested path, beginning with its root. An element's step has an empty name."""


def tested_names(node: Node) -> frozenset[str]:
    """The last names of all tested paths in a statement."""
    tests = [*tree.outermost(node, tree.IsType)]
    names = [tree.name_of(each.operand) for each in tests if each.type == "MISSING"]
    inner = [tested_names(each.operand) for each in tests]
    return frozenset([fold(name) for name in names if name]).union(*inner)


def tested_paths(node: Node) -> Iterator[Tested]:
    """The paths that a query or write tests. Those in a subquery count if they name an outer variable."""
    for each in tree.outermost(tree.parts_of(node), (tree.IsType, tree.Select)):
        if isinstance(each, tree.Select):
            own = {fold(variables(source, 0)[0].name) for source in tree.outermost(each.source, tree.Source)}
            yield from [path for path in tested_paths(each) if len(path) > 1 and path[0] not in own]
            continue
        if each.type == "MISSING":
            yield _names(each.operand)
        yield from tested_paths(each)


def _names(node: Node) -> Tested:
    if not isinstance(node, tree.Path):
        return (fold(node.text) if isinstance(node, tree.Name) else "",)
    steps = [tree.name_of(tree.Path(node.root, (each,))) for each in node.steps]
    return (*_names(node.root), *[fold(each or "") for each in steps])


def expecting_absence(elements: Type, variable: str, paths: Iterable[Tested]) -> Type:
    """The type of a FROM variable, without the refusal of those of its columns that are tested."""
    for path in paths:
        is_qualified = len(path) > 1 and path[0] == fold(variable)
        elements = _without_unseen(elements, path[1:] if is_qualified else path)
    return elements


def _without_unseen(type_: Type, path: Tested) -> Type:
    if len(path) == 1:
        unseen = frozenset([each for each in type_.unseen if fold(each[0]) != path[0]])
        return structs.replace(type_, unseen=unseen)
    fields = {
        name: _without_unseen(each, path[1:]) if fold(name) == path[0] else each
        for name, each in type_.fields.items()
    }
    return structs.replace(type_, fields=fields)
