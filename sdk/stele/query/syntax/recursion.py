"""Check the form of a query of WITH RECURSIVE, by PostgreSQL's rules, and name its columns."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from stele.query.errors import QueryInvalid
from stele.query.syntax.tree import (
    Aggregate,
    Join,
    Name,
    Node,
    Select,
    SetOperation,
    Source,
    WorkingTable,
    column_names,
    outermost,
    own_parts,
)

Rename = Callable[[Node, tuple[Name, ...]], Node]


class Recursion:
    """Validates the recursive query `name` in the statement `text`.

    The callback `rename(query, names)` returns `query` with its columns renamed.
    """

    def __init__(self, name: Name, text: str, rename: Rename) -> None:
        self.working_table = WorkingTable(-1 - name.at, at=name.at)
        self._name = name
        self._text = text
        self._rename = rename

    def of(self, query: Node, names: tuple[Name, ...]) -> Node:
        """Name the first columns of `query`, and mark it recursive if it refers to itself.

        Raises QueryInvalid.
        """
        if not self._references(query):
            return self._named(query, names)
        if not isinstance(query, SetOperation) or query.operator != "union" or query.is_bag:
            raise self._invalid("must have the form SELECT … UNION [ALL] SELECT …", query)
        if self._references(query.left):
            raise self._invalid("can name itself only after its last UNION", query.left)
        if query.order or query.limit or query.offset:
            raise self._invalid(
                "takes no ORDER BY, LIMIT or OFFSET: put them in the query that uses it", query
            )
        if self._references(query.right) > 1:
            raise self._invalid("can name itself only once", query.right)
        self._check(query.right)
        first, step = self._named(query.left, names), query.right
        columns = _columns(first) or names
        if columns and (own := _columns(step)):
            if len(own) != len(columns):
                raise self._invalid(f"has {len(columns)} columns before UNION, and {len(own)} after it", step)
            step = self._named(step, columns)
        elif names:
            raise self._invalid("names its columns: select one for each, without *", step)
        return replace(query, left=first, right=step, recursion=self.working_table.recursion)

    def _invalid(self, detail: str, node: Node) -> QueryInvalid:
        return QueryInvalid(f"the recursive query {self._name.text} {detail}", self._text, node.at)

    def _references(self, node: object) -> int:
        return sum(each == self.working_table for each in outermost(node, WorkingTable))

    def _check(self, node: Node | None) -> None:
        """Refuse a self-reference in a forbidden place, such as a scalar subquery."""
        match node:
            case None | WorkingTable():
                return
            case Source():
                inner: Node | None = node.expression
            case Select():
                inner = node.source
                is_own = self.working_table in outermost(inner, (WorkingTable, Select, SetOperation))
                if is_own and any(own_parts((node.columns, node.having, node.order), Aggregate)):
                    raise self._invalid(
                        "cannot aggregate its own rows: do so in the query that uses it", node
                    )
            case Join() | SetOperation():
                is_left = bool(self._references(node.left))
                inner = node.left if is_left else node.right
                if isinstance(node, Join):
                    if node.kind not in ("inner", "left" if is_left else "right") and self._references(inner):
                        raise self._invalid("cannot name itself on the optional side of an outer join", node)
                elif node.operator != "union" and (
                    node.keep_all or (node.operator == "except" and not is_left)
                ):
                    raise self._invalid(f"cannot name itself within {node.operator.upper()}", node)
            case _:
                inner = None
        if node is not None and not self._references(inner):
            raise self._invalid("cannot name itself in a subquery of an expression: write a join", node)
        self._check(inner)

    def _named(self, query: Node, names: tuple[Name, ...]) -> Node:
        """Rename a query's first columns to `names`.

        Changes the column aliases directly if no clause can refer to the old names. The fallback, wrapping
        the query in another, cannot tell columns of the same name apart.
        """
        if names and len(_columns(query)) >= len(names):
            if isinstance(query, SetOperation) and not query.order and _columns(query.right):
                return replace(
                    query, left=self._named(query.left, names), right=self._named(query.right, names)
                )
            is_plain = isinstance(query, Select) and not (query.order or query.group or query.having)
            if is_plain and isinstance(query, Select) and isinstance(query.columns, tuple):
                renamed = [replace(each, name=name) for each, name in zip(query.columns, names, strict=False)]
                return replace(query, columns=(*renamed, *query.columns[len(names) :]))
        return self._rename(query, names)


def _columns(query: Node) -> tuple[Name, ...]:
    """The names of a query's columns; none if they depend on its rows."""
    while isinstance(query, SetOperation):
        query = query.left
    if not isinstance(query, Select) or not isinstance(query.columns, tuple):
        return ()
    names = column_names(query.columns)
    found = tuple([Name(each, is_quoted=True, text=each, at=query.at) for each in names if each is not None])
    return found if len(found) == len(names) else ()
