"""Reads the names of relations and columns as PostgreSQL does."""

from __future__ import annotations

import re

from stele.rules.declaration import folded

_PART = r"""\s*(?:"(?:[^"]|"")+"|[A-Za-z_\x80-\U0010ffff][\w$\x80-\U0010ffff]*)\s*"""


def is_qualified_name(text: str) -> bool:
    """Whether the text is one or more names with dots between them."""
    return re.fullmatch(rf"{_PART}(?:\.{_PART})*", text, re.ASCII) is not None


def name_parts(text: str) -> tuple[str, ...]:
    """The parts of a name such as `public."Accounts"`."""
    found = re.findall(r'"((?:[^"]|"")+)"|([^."\s][^."]*)', text)
    return tuple([inner.replace('""', '"') or folded(plain.strip()) for inner, plain in found])
