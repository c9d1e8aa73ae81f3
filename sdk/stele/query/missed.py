"""Warn of documents that a condition silently misses.

These are unparsed log records, and documents that have `"a.b"` where the query reads `a.b`, or the reverse.
"""

from __future__ import annotations

from collections.abc import Iterator

from stele.query.syntax.schema import quoted
from stele.query.syntax.tree import Field, Index, Literal_, Name, Path, outermost, sources_in
from stele.query.values.names import fold

Names = tuple[str, ...]

UNPARSED = {
    "_raw": "search their text with _raw LIKE '%…%'",
    "_raw_base64": "list them with _raw_base64 IS NOT MISSING, and decode that field",
    "_attachment": "list them with _attachment IS NOT MISSING, and read their attachments",
}
"""The fields in which the receiver of logs keeps a record that it cannot parse, and how to search them."""

DOTTED = "a name with a dot is not a path"


def unparsed_warning(field: str) -> str:
    return f"records without fields, or with only some, have their content in {field}: {UNPARSED[field]}"


def dotted_warning(written: Names, stored: Names) -> str:
    own, other = (".".join(map(quoted, each)) for each in (written, stored))
    return f"{DOTTED}: some documents have {other}, which {own} does not read. Name both to find all"


def named_paths(tree: object) -> frozenset[Names]:
    """The field paths that a statement may read: `t.a.b` gives ("a", "b")."""
    sources = [each.name or each.expression for each in sources_in(tree)]
    variables = {fold(each.text) for each in sources if isinstance(each, Name)}
    return frozenset([each[fold(each[0]) in variables :] for each in _paths(tree)]) - {()}


def _paths(tree: object) -> Iterator[Names]:
    for node in outermost(tree, (Name, Path)):
        root, steps = (node.root, node.steps) if isinstance(node, Path) else (node, ())
        if not isinstance(root, Name):
            yield from _paths(root)
            continue
        names = [root.text]
        for step in steps:
            match step:
                case Field(name=Name(text=name)) | Index(key=Literal_(value=str(name))):
                    names.append(name)
                case _:
                    break
        yield tuple(names)


def spellings_in(value: object, dotted: str) -> Iterator[Names]:
    """Yield each path in `value` that spells the lower-case text `dotted`.

    For "a.b", these can be ("a", "b") and ("a.b",).
    """
    for name, inner in value.items() if isinstance(value, dict) else ():
        if fold(name) == dotted:
            yield (name,)
        elif dotted.startswith(fold(name) + "."):
            yield from ((name, *rest) for rest in spellings_in(inner, dotted[len(name) + 1 :]))
