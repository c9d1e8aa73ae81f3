"""What a node records about statements, for advice on indexes."""

from __future__ import annotations

import msgspec


class Observed(msgspec.Struct, frozen=True):
    """Counts of the statements with one access pattern, and of the documents they read.

    `index` is None for keys and full scans. `conditions` are those that an index can serve, without values:
    `make=? AND year>?`. `missing` are the fields of the index that would have helped.
    """

    table: str
    conditions: str
    index: str | None
    missing: tuple[str, ...]
    statements: int
    documents: int

    @property
    def has_alternatives(self) -> bool:
        return " OR " in self.conditions
