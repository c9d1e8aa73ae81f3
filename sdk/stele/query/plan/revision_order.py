"""Read only the newest or oldest revisions of one document, for ORDER BY with LIMIT.

The query still sorts these revisions, so ties and further sort keys give the same rows as a whole history.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from stele.query.bind.scope import Scope
from stele.query.execute.run import Documents, Evaluate, Holds, Row, Rows
from stele.query.plan.access_path import Access
from stele.query.plan.index_reading import IndexedTable, RevisionWalk, key_ranges
from stele.query.plan.journal import integer_bounds
from stele.query.plan.terms import KEY, Condition, Term, Terms
from stele.query.syntax.tree import Sort
from stele.query.values.names import fold
from stele.query.values.order import order_key
from stele.query.values.projection import Projection

_VERSION = "metadata", "version"
BLOCK_PATH = "blockaddress", "sequenceno"
TIME_PATH = "metadata", "txtime"


def leading_sort(
    terms: Terms, sorts: Sequence[Sort], scope: Scope, *, is_qldb: bool
) -> tuple[Sort, tuple[str, ...]] | None:
    """The first sort key other than the document's key, and its path, if it rises with the version.

    QLDB's drivers see block numbers and times that may be missing or imported.
    """
    for sort in sorts:
        field = terms.field(sort.expression, scope)
        if field is None or not field.is_exact:
            return None
        path = tuple(map(fold, field.names))
        if path not in (KEY, ("metadata", "id")):
            return (
                (sort, path)
                if path == _VERSION or (path in (BLOCK_PATH, TIME_PATH) and not is_qldb)
                else None
            )
    return None


def uses_only_metadata(terms: Terms, where: Sequence[Condition], sorts: Sequence[Sort], scope: Scope) -> bool:
    """Whether the conditions and sort keys only compare a revision's key or metadata.

    Any other expression could fail or warn at a revision that is not read.
    """
    of_conditions = [terms.of([each]) for each in where]
    fields = [terms.field(each.expression, scope) for each in sorts]
    paths = [term.path for each in of_conditions for term in each] + [each.names for each in fields if each]
    is_metadata = all(not path or fold(path[0]) in (_VERSION[0], BLOCK_PATH[0]) for path in paths)
    return is_metadata and all(of_conditions) and all(fields)


class FirstRevisions(NamedTuple):
    """A read of `history()` that ends once `limit` revisions have met WHERE.

    `value` computes the leading sort key, which is at `path` in a revision. `terms` may bound the version.
    `bind` makes rows of revisions.
    """

    table: str
    access: Access
    projection: Projection | None
    terms: Sequence[Term]
    path: tuple[str, ...]
    value: Evaluate
    descending: bool
    limit: Callable[[Row], int | None]
    bind: Callable[[Row, Documents], Iterable[Row]]

    def instead_of(self, rows: Rows, where: Holds) -> Rows:
        """Yield those of the filtered `rows` that can be within LIMIT, or else all of them."""

        def first(row: Row) -> Iterator[Row]:
            left = self.limit(row)
            revisions = self._revisions(row)
            if left is None or revisions is None:
                yield from rows(row)
                return
            for _, tied in groupby(self.bind(row, revisions), lambda each: order_key(self.value(each))):
                found = [*filter(where, tied)]
                yield from reversed(found) if self.descending else found  # Ties stay oldest first.
                left -= len(found)
                if left <= 0:
                    return

        return first

    def _revisions(self, row: Row) -> Documents | None:
        table, keys = row[0].tables[self.table], [each.equal for each in key_ranges(self.access, row)]
        if not isinstance(table, IndexedTable) or len(keys) != 1 or not keys[0]:
            return None
        if self.projection is not None and table.projected is not None:
            table = table.projected(self.projection._replace(first=self.projection.first | {self.path}))
        if not isinstance(table, IndexedTable) or table.revisions is None:
            return None
        oldest, newest = integer_bounds(self.terms, _VERSION, row, declared="")
        return table.revisions(
            RevisionWalk(keys[0][0], oldest, newest, self.descending, self.path == TIME_PATH)
        )
