"""What a source of a bulk load can learn about its table."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from stele.rules.declaration import Declaration


class BulkTarget(NamedTuple):
    """The table of a load: its declaration, and its first documents.

    `documents` is None if the caller may not read them.
    """

    table: str
    declaration: Declaration | None = None
    documents: Sequence[dict[str, Any]] | None = ()
