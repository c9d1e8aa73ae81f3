"""Choose among several indexes at run time, by counting their entries.

`status = 'paid' AND created > ?` is planned for the index on `status`, which may select half the table. A run
begins with the planned index, so a short lookup counts nothing. If the documents go on, it counts the entries
of the other indexes up to a cap. If one has far fewer, the remaining documents come from that index.

They are sorted into the order of the planned index, so rows and errors keep their order. Every index finds
all documents that meet the conditions or fail in them (`compiler.of_parts`). A transaction gets the read set
of the planned index, whichever index a run reads, and a count never enters it.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from operator import itemgetter
from typing import NamedTuple

from stele.query.execute.run import LOOKUP_DOCUMENTS, Documents, Row, Table
from stele.query.plan.access_path import Access, by_each
from stele.query.plan.index_reading import IndexedTable, documents_of, in_order_of, instead_of, ranges_of
from stele.query.plan.terms import Term
from stele.query.syntax.schema import Index

UNCOUNTED_DOCUMENTS = 32
"""The documents of the planned index that are read before any count or attempt: its first page."""

ROUNDS = ((UNCOUNTED_DOCUMENTS, 512), (256, 4_096))
"""After so many documents, look for an index with fewer than so many entries, which are sorted in memory."""

RIVALS_MAX = 3

LOOKUP_CAPS_ENTRIES = (512, 4_096, 32_768)


class CountedChoice(NamedTuple):
    """The planned search of an index, and the `rivals` that serve other conditions."""

    planned: Access
    rivals: tuple[Access, ...]

    @classmethod
    def of(cls, planned: Access, indexes: Sequence[Index], terms: Sequence[Term]) -> CountedChoice:
        """Find the rivals. `terms` must not depend on other tables."""
        ranked = sorted(by_each(indexes, terms), key=itemgetter(1), reverse=True)
        rivals: list[Access] = []
        for access, _ in ranked:
            if not any(access.conditions <= each.conditions for each in (planned, *rivals)):
                rivals.append(access)
        return cls(planned, tuple(rivals[:RIVALS_MAX]))

    def fewest_entries(self, table: IndexedTable, row: Row, most: int) -> int:
        """The entries of the smallest search, up to `most`. 0 if they cannot be counted."""
        for access in (self.planned, *self.rivals):
            most = most and (entries_up_to(table, access, row, most) or 0)
        return most

    def documents(self, table: Table, row: Row, planned: Documents) -> Documents:
        """Yield the `planned` documents, or at least those that a rival finds, too."""
        rest, seen = iter(planned), set[str]()
        for read, most in ROUNDS:
            for each in islice(rest, read - len(seen)):
                seen.add(each[0])
                yield each
            if len(seen) < read or not isinstance(table, IndexedTable):
                break
            if (rival := self._smaller(table, row, read, most)) is not None:
                others = documents_of(instead_of(table, self.planned, row), rival, row)
                yield from in_order_of(self.planned, [each for each in others if each[0] not in seen])
                return
        yield from rest

    def looked_up(self, table: Table, lookup: Access, row: Row) -> Documents | None:
        """The documents of a join's `lookup`. None once a run's lookups cost half as much as the search."""
        spent, counted = row[0].built.get(id(self), (0, 0))
        spent += 2 * LOOKUP_DOCUMENTS  # The count is a request, too.
        for most in LOOKUP_CAPS_ENTRIES:
            entries = entries_up_to(table, lookup, row, most)
            if entries is None or not isinstance(table, IndexedTable):
                break
            needed = 2 * (spent + entries)
            if needed > counted and needed > (counted := self.fewest_entries(table, row, 2 * needed)):
                break
            if entries < most:
                row[0].built[id(self)] = spent + entries, counted
                found = documents_of(instead_of(table, self.planned, row), lookup, row)
                return in_order_of(self.planned, found)
        return None

    def _smaller(self, table: IndexedTable, row: Row, read: int, most: int) -> Access | None:
        """The smallest rival, if it has under `most` entries, and under half of those yet to be read."""
        best = None
        for rival in self.rivals:
            if (entries := entries_up_to(table, rival, row, most)) is not None and entries < most:
                best, most = rival, entries
        enough = read + 2 * most + 1
        return best if best and entries_up_to(table, self.planned, row, enough) == enough else None


def entries_up_to(table: Table, access: Access, row: Row, most: int) -> int | None:
    """The index entries that an access would read, up to `most`. None if they cannot be counted."""
    if access.index is None or not isinstance(table, IndexedTable) or table.count_up_to is None:
        return None
    name = access.index.name
    return table.count_up_to(name, ranges_of(access, row, table.indexes.fields(name)), most)
