"""Counts of the revisions in a period, by table and kind."""

from __future__ import annotations

from collections import Counter

import msgspec

from stele.format.names import table_name
from stele.journal.spilled_store import spilled_store
from stele.verify import shape
from stele.verify.store import Map


class TableChanges(msgspec.Struct, frozen=True):
    """A table's write counts in the reporting period. `puts` is `inserts` plus `overwrites`.

    For the catalogue table, `$tables`, the writes are changes to table definitions and rules.
    """

    table: str
    puts: int
    deletes: int
    table_id: str = ""
    """Distinguishes tables that had the same name. Older reports lack this field and the fields below."""
    inserts: int | None = None
    """Puts of a key that was new or deleted."""
    overwrites: int | None = None


class Writes:
    """Counts inserts, overwrites and deletes per table.

    It tracks deleted keys, because a revision alone does not show whether it re-inserts or overwrites.
    """

    def __init__(self) -> None:
        self._deleted = Map(spilled_store().scratch, None, tuple[str, str], bool)
        self._counts: Counter[tuple[str, str]] = Counter()

    def append(self, leaf: shape.Leaf, *, is_counted: bool) -> None:
        """Classify the next revision as insert, overwrite or delete, and count it if `is_counted`."""
        place = leaf.table, leaf.key
        if leaf.op == "delete":
            kind = "delete"
            self._deleted[place] = True
        else:
            kind = "insert" if leaf.version == 0 or self._deleted.swap(place, None) else "overwrite"
        if is_counted:
            self._counts[leaf.table, kind] += 1

    def tables(self) -> list[TableChanges]:
        """The write counts of each table that was written in the reporting period, sorted by table id."""
        return [self._changes_of_table(each) for each in sorted({table for table, _ in self._counts})]

    def _changes_of_table(self, table_id: str) -> TableChanges:
        inserts, overwrites, deletes = (
            self._counts[table_id, kind] for kind in ("insert", "overwrite", "delete")
        )
        name = table_name(table_id)
        return TableChanges(name, inserts + overwrites, deletes, table_id, inserts, overwrites)
