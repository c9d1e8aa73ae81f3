"""Find the texts of the product that tell a user to repeat, resume, delete or skip something."""

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("sdk/stele", "node", "storage")

# A verb counts where an order can stand: at the start of a clause, or after "to", "and" or "or".
_CLAUSE = r"(?:^|[.;:,!?(}] ?|\b(?:and|or|so|then|to|you|can|may|must|not|never|first) )"
_ADVICE = re.compile(
    _CLAUSE + r"(?-i:(?=.[a-z]))"  # Not a keyword of SQL.
    r"(?:repeat|retry|re-?run|resend|resume|continue|go on|start over|skip|undo"
    r"|delete|remove|discard|wipe|drop|erase (?:it|them|the))(?:[ .,;]|$)"
    r"|\b(?:again|anew|afresh|once more|aside|same command|begin with block|new (?:load|folder|position))\b"
    r"|\bmove\b[^.]*\baway\b|--(?:skip|resume|continue|from \{)"
    r"|\bgive `data`|\bwait (?:until|for its)\b|(?-i:\brm )",
    re.IGNORECASE,
)
_HELP = {"help", "description", "epilog"}


def advice_in(source: str) -> Iterator[tuple[str, str]]:
    """Yield each piece of advice with the name of the function or constant that holds it."""
    for scope, text in _texts(ast.parse(source), ()):
        if len(text.split()) > 2 and _ADVICE.search(text.strip()):
            yield ".".join(scope), text


def advice_of_product() -> dict[str, list[str]]:
    """Return all advice, by `module:function`."""
    found = defaultdict(list)
    for package in PACKAGES:
        for path in sorted((ROOT / package).rglob("*.py")):
            module = ".".join(path.relative_to((ROOT / package).parent).with_suffix("").parts)
            for name, text in advice_in(path.read_text(encoding="utf-8")):
                found[f"{module}:{name}"].append(text)
    return dict(found)


def _texts(node: ast.AST, scope: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield every string but docstrings and the help of flags. A formatted value becomes {}."""
    children = list(ast.iter_child_nodes(node))
    match node:
        case ast.Expr(value=ast.Constant()):
            return
        case ast.keyword(arg=name) if name in _HELP:
            return
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            scope = (*scope, node.name)
        case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
            scope = scope or (name,)
        case ast.Constant(value=str(text)):
            yield scope, text
        case ast.JoinedStr(values=parts):
            words = (str(part.value) if isinstance(part, ast.Constant) else "{}" for part in parts)
            yield scope, "".join(words)
            children = [part for part in parts if not isinstance(part, ast.Constant)]
    for child in children:
        yield from _texts(child, scope)
