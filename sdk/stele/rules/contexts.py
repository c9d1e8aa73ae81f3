"""Which revisions keep the context of their transaction when its other contents are erased."""

from __future__ import annotations

from typing import Final

from stele.format.names import table_name

SOURCE_TABLE: Final = "_postgres"
"""The table in which a source for PostgreSQL keeps its state."""

SOURCE_POSITION: Final = "position"
"""The key of the document that every block of a source writes."""


def is_content(table_id: str, key: str, op: str, *, counts_position: bool = False) -> bool:
    """Whether an unerased revision of a user's table keeps its transaction's context from erasure.

    A hold or retention keeps the context of any revision (`system.check_context_free`).
    """
    is_position = key == SOURCE_POSITION and table_name(table_id) == SOURCE_TABLE
    return op == "put" and (counts_position or not is_position)
