"""Keep the tree of a long UNION shallow, because all walks of a tree are recursive."""

from __future__ import annotations

from dataclasses import replace

from stele.query.syntax.tree import Node, SetOperation


def balanced(node: Node) -> Node:
    """Regroup `(a UNION b) UNION c`, whose left side is balanced, keeping the order of the parts."""
    if not isinstance(node, SetOperation) or not _is_link(node, node):
        return node
    left = node.left
    if not isinstance(left, SetOperation) or _depth(left, node, "left") <= _depth(left, node, "right"):
        return node
    return replace(left, right=balanced(replace(node, left=left.right)))


def _is_link(node: SetOperation, top: SetOperation) -> bool:
    """Whether `node` is the same kind of UNION as `top`, without further clauses."""
    return node == SetOperation("union", node.left, node.right, top.keep_all, top.is_bag)


def _depth(node: Node, top: SetOperation, side: str) -> int:
    depth = 0
    while isinstance(node, SetOperation) and _is_link(node, top):
        node, depth = getattr(node, side), depth + 1
    return depth
