"""Decide which revisions keep their transaction's context (application metadata) from being erased."""

from __future__ import annotations

from typing import Final

from stele.format.names import table_name

SOURCE_TABLE: Final = "_postgres"
"""The table in which a source for PostgreSQL keeps its state."""

SOURCE_POSITION: Final = "position"
"""The key of the document in which PostgreSQL replication saves its WAL position with every block."""


def is_content(table_id: str, key: str, op: str, *, counts_position: bool = False) -> bool:
    """Whether a revision of a user's table holds user data, as a put does but a deletion does not.

    The put that saves a PostgreSQL source's replication position counts only with `counts_position`.

    While such a revision is unerased, its transaction's context (application metadata) is kept. Separately,
    a hold or retention on any kind of revision protects the context (`system.check_context_free`).
    """
    is_position = key == SOURCE_POSITION and table_name(table_id) == SOURCE_TABLE
    return op == "put" and (counts_position or not is_position)
