"""Markdown that GitHub and the manual's site render alike."""

import inspect
import re
from collections.abc import Iterable, Sequence


def prose(text: str | None) -> str:
    """A docstring as Markdown, with `<name>` and `*` escaped outside code."""
    parts = re.split(r"(`[^`]*`|^    .*)", inspect.cleandoc(text or "").strip(), flags=re.MULTILINE)
    parts[::2] = [each.replace("<", "&lt;").replace("*", r"\*") for each in parts[::2]]
    return "".join(parts)


def code(names: Iterable[object]) -> str:
    return ", ".join(f"`{each}`" for each in names)


def link(text: str, heading: str) -> str:
    """A link to a heading of the same page."""
    anchor = re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
    return f"[{text}](#{anchor})"


def bullets(items: Iterable[str]) -> str:
    """A Markdown list; empty without items."""
    return "\n".join(f"- {' '.join(each.split())}" for each in items)


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A Markdown table; empty without rows."""
    body = [[" ".join(cell.split()).replace("|", r"\|") for cell in row] for row in rows]
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *body)) if body else ""
